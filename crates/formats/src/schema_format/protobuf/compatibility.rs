//! Whether a reader's schema can read a writer's data. Messages match by name without the package, and fields by number.
//!
//! The rules apply to the text: the entry type of a map and the oneof of a proto3 `optional` field do not count.

use std::collections::{BTreeSet, VecDeque};

use prost_reflect::{
    Cardinality, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, OneofDescriptor, Syntax,
};

use super::index::PLACEHOLDER_SUFFIX;
use crate::schema_format::limits::INCOMPATIBILITIES_MAX;
use crate::schema_format::{Budget, Incompatibility, SchemaError};

const STEPS_PER_DECLARATION: u64 = 60;
/// Messages of different packages can form many more pairs than there are messages, and each pair takes memory.
const STEPS_PER_MOVED_MESSAGE: u64 = 4_000;

pub(super) fn compare(
    reader: &FileDescriptor,
    writer: &FileDescriptor,
    budget: &mut Budget,
) -> Result<Vec<Incompatibility>, SchemaError> {
    let mut comparison = Comparison::default();
    if reader.package_name() != writer.package_name() {
        comparison.changed("PACKAGE_CHANGED", "The package", reader.package_name(), writer.package_name());
        return Ok(comparison.found);
    }
    comparison.declared(reader, writer.messages());
    while let Some((read, written)) = comparison.pending.pop_front()
        && !comparison.is_full()
    {
        budget.spend(STEPS_PER_DECLARATION * (2 + read.fields().len() + written.fields().len()) as u64)?;
        comparison.fields(&read, &written);
        comparison.oneofs(&read, &written);
        if written.parent_file() == *writer && read.full_name() == written.full_name() {
            comparison.declared(reader, written.child_messages());
        }
        budget.spend(STEPS_PER_MOVED_MESSAGE * std::mem::take(&mut comparison.moved))?;
    }
    Ok(comparison.found)
}

#[derive(Default)]
struct Comparison {
    found: Vec<Incompatibility>,
    /// The reader's and the writer's message, for the writer's own messages and the imported ones that both schemas use.
    /// A queue keeps long chains off the stack.
    pending: VecDeque<(MessageDescriptor, MessageDescriptor)>,
    /// The addresses of both full names, which the pools own. Copies would take as much memory as all names.
    seen: BTreeSet<[usize; 2]>,
    /// The pairs from different packages that have not been paid for.
    moved: u64,
}

impl Comparison {
    fn enqueue(&mut self, read: MessageDescriptor, written: MessageDescriptor) {
        if self.seen.insert([&read, &written].map(|it| it.full_name().as_ptr().addr())) {
            self.moved += u64::from(read.full_name() != written.full_name());
            self.pending.push_back((read, written));
        }
    }

    /// Finds the writer's own messages in the reader's file. An index path cannot name a message that has moved to an import.
    fn declared(&mut self, reader: &FileDescriptor, messages: impl Iterator<Item = MessageDescriptor>) {
        let is_placeholder =
            |it: &MessageDescriptor| it.name().ends_with(PLACEHOLDER_SUFFIX) && it.fields().len() == 0;
        for written in messages.filter(|it| !it.is_map_entry() && !is_placeholder(it)) {
            let name = written.full_name();
            match reader.parent_pool().get_message_by_name(name).filter(|it| it.parent_file() == *reader) {
                Some(read) => self.enqueue(read, written),
                None => self.report(
                    "MESSAGE_REMOVED",
                    format!("The reader's schema lacks the message '{name}' of the writer's schema"),
                ),
            }
        }
    }

    fn is_full(&self) -> bool {
        self.found.len() >= INCOMPATIBILITIES_MAX
    }

    fn report(&mut self, kind: &'static str, description: String) {
        if !self.is_full() {
            self.found.push(Incompatibility { kind, description });
        }
    }

    fn changed(&mut self, kind: &'static str, subject: &str, read: &str, written: &str) {
        self.report(
            kind,
            format!("{subject} is '{read}' in the reader's schema, but '{written}' in the writer's schema"),
        );
    }

    fn fields(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        for written in writer.fields() {
            match reader.get_field(written.number()) {
                Some(read) => self.field(&read, &written),
                None if written.is_required() => self.report(
                    "REQUIRED_FIELD_REMOVED",
                    format!(
                        "The reader's schema lacks the required {} of the writer's schema",
                        named(&written)
                    ),
                ),
                None => {}
            }
        }
        for read in reader.fields().filter(FieldDescriptor::is_required) {
            if !writer.get_field(read.number()).is_some_and(|it| it.is_required()) {
                self.report(
                    "REQUIRED_FIELD_ADDED",
                    format!(
                        "The reader's schema requires the {}, but the writer's schema does not",
                        named(&read)
                    ),
                );
            }
        }
    }

    fn field(&mut self, read: &FieldDescriptor, written: &FieldDescriptor) {
        let change = match (map_types(read), map_types(written)) {
            (Some(read), Some(written)) => {
                self.type_change(read.0, written.0).or(self.type_change(read.1, written.1))
            }
            (None, None) if read.is_group() == written.is_group() => {
                self.type_change(read.kind(), written.kind())
            }
            // Karapace stores the entry of a descriptor's map as a plain message, which has the same encoding.
            (Some(_), None) | (None, Some(_)) if are_lists_of_one_type(read, written) => {
                self.type_change(read.kind(), written.kind())
            }
            _ => Some("FIELD_KIND_CHANGED"),
        };
        if let Some(kind) = change {
            self.changed(
                kind,
                &format!("The type of the {}", named(read)),
                &type_name(read),
                &type_name(written),
            );
        } else if let (Some(new), Some(old)) = (explicit_label(read), explicit_label(written))
            && new != old
            && !matches!(read.kind(), Kind::String | Kind::Bytes | Kind::Message(_))
        {
            self.changed(
                "FIELD_NUMERIC_LABEL_CHANGED",
                &format!("The label of the {}", named(read)),
                new,
                old,
            );
        }
    }

    fn type_change(&mut self, read: Kind, written: Kind) -> Option<&'static str> {
        match (read, written) {
            (Kind::Message(read), Kind::Message(written)) if local_name(&read) == local_name(&written) => {
                self.enqueue(read, written);
                None
            }
            (Kind::Message(_), Kind::Message(_)) => Some("FIELD_NAMED_TYPE_CHANGED"),
            (Kind::Message(_), _) | (_, Kind::Message(_)) => Some("FIELD_KIND_CHANGED"),
            (read, written) => {
                (scalar_group(read) != scalar_group(written)).then_some("FIELD_SCALAR_KIND_CHANGED")
            }
        }
    }

    /// Fields that exclude each other for the reader must have done so for the writer. A field may leave its oneof.
    fn oneofs(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        let mut names = BTreeSet::new();
        for oneof in reader.oneofs().filter(|it| !it.is_synthetic()) {
            let name = oneof.full_name();
            names.insert(oneof.name().to_owned());
            let members = oneof.fields().filter_map(|it| writer.get_field(it.number()));
            let (single, grouped): (Vec<_>, Vec<_>) = members.partition(|it| declared_oneof(it).is_none());
            let from_other_oneof =
                grouped.iter().find(|it| declared_oneof(it) != declared_oneof(&grouped[0]));
            match (&single[..], from_other_oneof) {
                ([first, second, ..], _) => self.report(
                    "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
                    format!(
                        "The reader's schema moves the {} and the {} into the oneof '{name}'",
                        named(first),
                        named(second)
                    ),
                ),
                ([moved], _) | ([], Some(moved)) if !grouped.is_empty() => self.report(
                    "FIELD_MOVED_TO_EXISTING_ONEOF",
                    format!(
                        "The reader's schema moves the {} into the existing oneof '{name}'",
                        named(moved)
                    ),
                ),
                _ => {}
            }
        }
        for oneof in writer.oneofs().filter(|it| !it.is_synthetic()) {
            let removed: Vec<_> =
                oneof.fields().filter(|it| reader.get_field(it.number()).is_none()).collect();
            if removed.len() == oneof.fields().len() && !names.contains(oneof.name()) {
                continue;
            }
            for member in removed {
                let (member, name) = (named(&member), oneof.full_name());
                self.report(
                    "ONEOF_FIELD_REMOVED",
                    format!("The reader's schema lacks the {member} of the writer's oneof '{name}'"),
                );
            }
        }
    }
}

/// The full name without the package.
fn local_name(message: &MessageDescriptor) -> &str {
    message.full_name()[message.package_name().len()..].trim_start_matches('.')
}

fn are_lists_of_one_type(read: &FieldDescriptor, written: &FieldDescriptor) -> bool {
    let is_list = |it: &FieldDescriptor| it.cardinality() == Cardinality::Repeated && !it.is_group();
    let name = |it: &FieldDescriptor| it.kind().as_message().map(|it| local_name(it).to_owned());
    is_list(read) && is_list(written) && name(read) == name(written)
}

fn named(field: &FieldDescriptor) -> String {
    format!("field '{}' (number {})", field.full_name(), field.number())
}

fn declared_oneof(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|it| !it.is_synthetic())
}

fn map_types(field: &FieldDescriptor) -> Option<(Kind, Kind)> {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => {
            Some((entry.map_entry_key_field().kind(), entry.map_entry_value_field().kind()))
        }
        _ => None,
    }
}

fn type_name(field: &FieldDescriptor) -> String {
    match map_types(field) {
        Some((key, value)) => format!("map<{key:?}, {value:?}>"),
        None if field.is_group() => format!("group {:?}", field.kind()),
        None => format!("{:?}", field.kind()),
    }
}

fn explicit_label(field: &FieldDescriptor) -> Option<&'static str> {
    match (field.cardinality(), field.containing_oneof()) {
        (Cardinality::Repeated, _) => Some("repeated"),
        (Cardinality::Required, _) => Some("required"),
        (Cardinality::Optional, Some(oneof)) => oneof.is_synthetic().then_some("optional"),
        (Cardinality::Optional, None) => {
            (field.parent_file().syntax() == Syntax::Proto2).then_some("optional")
        }
    }
}

/// One type stands for all those that share its encoding.
fn scalar_group(kind: Kind) -> Kind {
    match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int64,
        Kind::Sint32 => Kind::Sint64,
        Kind::String => Kind::Bytes,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        other => other,
    }
}
