//! Whether a reader's schema can read a writer's data. Messages match by name, and fields by number.
//!
//! The rules apply to the text: the entry type of a map and the oneof of a proto3 `optional` field do not count.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost_reflect::{
    Cardinality, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, OneofDescriptor, Syntax,
};

use crate::schema_format::limits::INCOMPATIBILITIES_MAX;
use crate::schema_format::{Budget, Incompatibility, SchemaError};

const STEPS_PER_DECLARATION: u64 = 60;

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
    writer.messages().for_each(|it| comparison.enqueue(it));
    while let Some(written) = comparison.pending.pop_front()
        && !comparison.is_full()
    {
        // An index path cannot name a message that has moved to an import.
        let is_own = written.parent_file() == *writer;
        let read = reader.parent_pool().get_message_by_name(written.full_name());
        let Some(read) = read.filter(|it| !is_own || it.parent_file() == *reader) else {
            comparison.report(
                "MESSAGE_REMOVED",
                format!(
                    "The reader's schema lacks the message '{}' of the writer's schema",
                    written.full_name()
                ),
            );
            continue;
        };
        budget.spend(STEPS_PER_DECLARATION * (2 + read.fields().len() + written.fields().len()) as u64)?;
        comparison.fields(&read, &written);
        comparison.oneofs(&read, &written);
        if is_own {
            written.child_messages().filter(|it| !it.is_map_entry()).for_each(|it| comparison.enqueue(it));
        }
    }
    Ok(comparison.found)
}

#[derive(Default)]
struct Comparison {
    found: Vec<Incompatibility>,
    /// The writer's own messages, and the imported ones that both schemas use. A queue keeps long chains off the stack.
    pending: VecDeque<MessageDescriptor>,
    seen: BTreeSet<String>,
}

impl Comparison {
    fn enqueue(&mut self, written: MessageDescriptor) {
        if self.seen.insert(written.full_name().to_owned()) {
            self.pending.push_back(written);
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
            (Kind::Message(read), Kind::Message(written)) if read.full_name() == written.full_name() => {
                self.enqueue(written);
                None
            }
            (Kind::Message(_), Kind::Message(_)) => Some("FIELD_NAMED_TYPE_CHANGED"),
            (Kind::Message(_), _) | (_, Kind::Message(_)) => Some("FIELD_KIND_CHANGED"),
            (read, written) => {
                (scalar_group(read) != scalar_group(written)).then_some("FIELD_SCALAR_KIND_CHANGED")
            }
        }
    }

    fn oneofs(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        let mut by_name = BTreeMap::new();
        by_name.extend(writer.oneofs().filter(|it| !it.is_synthetic()).map(|it| (it.name().to_owned(), it)));
        for oneof in reader.oneofs().filter(|it| !it.is_synthetic()) {
            if self.is_full() {
                return;
            }
            let name = oneof.full_name();
            let mut moved: Vec<_> = oneof.fields().filter_map(|it| writer.get_field(it.number())).collect();
            // A renamed oneof is recognised by its members.
            let existing =
                by_name.get(oneof.name()).cloned().or_else(|| moved.iter().find_map(declared_oneof));
            moved.retain(|it| existing.is_none() || declared_oneof(it) != existing);
            match &moved[..] {
                [first, second, ..] => self.report(
                    "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
                    format!(
                        "The reader's schema moves the {} and the {} into the oneof '{name}'",
                        named(first),
                        named(second)
                    ),
                ),
                [only] if existing.is_some() => self.report(
                    "FIELD_MOVED_TO_EXISTING_ONEOF",
                    format!("The reader's schema moves the {} into the existing oneof '{name}'", named(only)),
                ),
                _ => {}
            }
            for member in existing.iter().flat_map(OneofDescriptor::fields) {
                if reader.get_field(member.number()).and_then(|it| it.containing_oneof()).as_ref()
                    != Some(&oneof)
                {
                    self.report(
                        "ONEOF_FIELD_REMOVED",
                        format!(
                            "The reader's oneof '{name}' lacks the {} of the writer's schema",
                            named(&member)
                        ),
                    );
                }
            }
        }
    }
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
