//! The messages of a pool as flat tables, so that checking a payload needs no name, reference count or allocation.

use std::collections::BTreeMap;

use prost::encoding::WireType;
use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use prost_reflect::{Cardinality, FileDescriptor, Kind, MessageDescriptor};
use smallvec::SmallVec;

use super::{check_limit, index, invalid};
use crate::schema_format::SchemaError;

pub(super) const REQUIRED_FIELDS_MAX: usize = 1024;

pub(super) struct Tables {
    pub(super) messages: Vec<MessageTable>,
    /// The largest [`MessageTable::steps_per_field`].
    pub(super) steps_per_field_max: u64,
    by_name: NameIndex,
    top_level: Siblings,
}

/// The indexes of [`Tables::messages`], sorted by full name. A map would hold a copy of each name.
struct NameIndex(Vec<(MessageDescriptor, usize)>);

impl NameIndex {
    fn get(&self, full_name: &str) -> Option<usize> {
        Some(self.0[self.0.binary_search_by(|it| it.0.full_name().cmp(full_name)).ok()?].1)
    }

    fn of(&self, message: MessageDescriptor) -> usize {
        self.get(message.full_name()).expect("the index has all messages of the pool")
    }
}

/// The messages of a file or message, as indexes into [`Tables::messages`].
#[derive(Default)]
struct Siblings {
    /// By their [index](super::index) in the text that is served.
    served: Vec<usize>,
    /// As protoc numbers that text. Clients that take the index from their own generated code write this.
    compiled: Vec<usize>,
    /// As Confluent's JavaScript client numbers them.
    without_maps: Vec<usize>,
}

pub(super) struct MessageTable {
    pub(super) descriptor: MessageDescriptor,
    /// Fields and extensions, sorted by number.
    pub(super) fields: Vec<Field>,
    pub(super) required_fields: u16,
    /// To set a field, prost-reflect scans the field's oneof or the message's extensions.
    pub(super) steps_per_field: u64,
    is_map_entry: bool,
    nested: Siblings,
}

pub(super) struct Field {
    pub(super) number: u32,
    pub(super) encoding: Encoding,
    pub(super) is_repeated: bool,
    /// The field's position among the required fields.
    pub(super) required_index: Option<u16>,
}

/// Messages and groups have their index in [`Tables::messages`].
#[derive(Clone, Copy)]
pub(super) enum Encoding {
    Varint,
    Fixed32,
    Fixed64,
    Bytes,
    String,
    Message(u32),
    Group(u32),
}

impl Tables {
    pub(super) fn new(file: &FileDescriptor) -> Result<Tables, SchemaError> {
        let pool = file.parent_pool();
        let mut by_name = NameIndex(pool.all_messages().zip(0..).collect());
        by_name.0.sort_unstable_by(|a, b| a.0.full_name().cmp(b.0.full_name()));
        let mut messages = Vec::with_capacity(by_name.0.len());
        for message in pool.all_messages() {
            messages.push(MessageTable::new(message, &by_name)?);
        }
        require_map_values(&mut messages);
        let steps_per_field_max = messages.iter().map(|it| it.steps_per_field).max().unwrap_or(0);
        let compiled = file.messages().map(|it| by_name.of(it)).collect();
        let top_level = Siblings { compiled, ..Siblings::default() };
        Ok(Tables { messages, steps_per_field_max, by_name, top_level })
    }

    /// Gives the messages their index paths. `file` is the parsed text of the file that the tables were built for.
    pub(super) fn number(&mut self, file: &FileDescriptorProto) {
        let compiled = std::mem::take(&mut self.top_level.compiled);
        self.top_level = self.siblings(compiled, &file.message_type, [&[], &file.extension]);
    }

    fn siblings(
        &mut self,
        compiled: Vec<usize>,
        messages: &[DescriptorProto],
        fields: [&[FieldDescriptorProto]; 2],
    ) -> Siblings {
        assert_eq!(compiled.len(), messages.len(), "an outline keeps every declaration");
        for (&table, it) in compiled.iter().zip(messages) {
            let nested = std::mem::take(&mut self.messages[table].nested.compiled);
            self.messages[table].nested = self.siblings(nested, &it.nested_type, [&it.field, &it.extension]);
        }
        let served: Vec<_> =
            index::order(&index::roles(messages, fields)).iter().map(|&it| compiled[it]).collect();
        let without_maps = served.iter().copied().filter(|&it| !self.messages[it].is_map_entry).collect();
        Siblings { served, compiled, without_maps }
    }

    pub(super) fn named(&self, full_name: &str) -> Option<&MessageTable> {
        Some(&self.messages[self.by_name.get(full_name)?])
    }

    /// The different messages that clients can mean by an index path. The served text's own numbering comes first.
    pub(super) fn candidates(&self, path: &[u32]) -> SmallVec<&MessageTable, 3> {
        let numberings: [fn(&Siblings) -> &[usize]; 3] =
            [|it| &it.served, |it| &it.compiled, |it| &it.without_maps];
        let (&first, rest) = path.split_first().unwrap_or((&0, &[]));
        let mut candidates = SmallVec::<&MessageTable, 3>::new();
        for numbering in numberings {
            let at = |siblings, index| Some(&self.messages[*numbering(siblings).get(index as usize)?]);
            let found = at(&self.top_level, first)
                .and_then(|top| rest.iter().try_fold(top, |parent, &index| at(&parent.nested, index)));
            if let Some(found) = found
                && !found.is_map_entry
                && !candidates.iter().any(|it| std::ptr::eq(*it, found))
            {
                candidates.push(found);
            }
        }
        candidates
    }

    pub(super) fn at_path(&self, path: &[u32]) -> Option<&MessageTable> {
        self.candidates(path).first().copied()
    }

    /// The index path of one of the file's own messages.
    pub(super) fn path_of(&self, message: &MessageDescriptor) -> Option<Vec<u32>> {
        let (mut path, siblings) = match message.parent_message() {
            Some(parent) => (self.path_of(&parent)?, &self.named(parent.full_name())?.nested),
            None => (Vec::new(), &self.top_level),
        };
        let table = self.by_name.get(message.full_name())?;
        path.push(siblings.served.iter().position(|it| *it == table)? as u32);
        Some(path)
    }
}

/// A map entry without a value stands for an empty message, which is invalid if the message has required fields.
fn require_map_values(messages: &mut [MessageTable]) {
    for entry in 0..messages.len() {
        if messages[entry].is_map_entry
            && let [_, Field { encoding: Encoding::Message(value), .. }] = messages[entry].fields[..]
            && messages[value as usize].required_fields > 0
        {
            messages[entry].fields[1].required_index = Some(0);
            messages[entry].required_fields = 1;
        }
    }
}

impl MessageTable {
    fn new(descriptor: MessageDescriptor, by_name: &NameIndex) -> Result<MessageTable, SchemaError> {
        let index = |message| by_name.of(message);
        let declared =
            descriptor.fields().map(|it| (it.number(), it.kind(), it.cardinality(), it.is_group()));
        let extensions =
            descriptor.extensions().map(|it| (it.number(), it.kind(), it.cardinality(), it.is_group()));
        let mut fields = BTreeMap::new();
        let mut required_fields = 0;
        for (number, kind, cardinality, is_group) in declared.chain(extensions) {
            let encoding = match (kind.wire_type(), kind) {
                (_, Kind::Message(it)) if is_group => Encoding::Group(index(it) as u32),
                (_, Kind::Message(it)) => Encoding::Message(index(it) as u32),
                (_, Kind::String) => Encoding::String,
                (WireType::Varint, _) => Encoding::Varint,
                (WireType::ThirtyTwoBit, _) => Encoding::Fixed32,
                (WireType::SixtyFourBit, _) => Encoding::Fixed64,
                _ => Encoding::Bytes,
            };
            let required_index = (cardinality == Cardinality::Required).then_some(required_fields);
            required_fields += u16::from(required_index.is_some());
            check_limit(required_fields.into(), REQUIRED_FIELDS_MAX, "required fields in a message")?;
            let field =
                Field { number, encoding, is_repeated: cardinality == Cardinality::Repeated, required_index };
            // prost-reflect accepts this, and then panics on a value of the second extension.
            if fields.insert(number, field).is_some() {
                return Err(invalid(&format!(
                    "{} has two extensions with the number {number}",
                    descriptor.full_name()
                )));
            }
        }
        let widest_oneof = descriptor.oneofs().map(|it| it.fields().len()).max().unwrap_or(0);
        let steps_per_field = (20 + widest_oneof + descriptor.extensions().len()) as u64;
        let nested =
            Siblings { compiled: descriptor.child_messages().map(index).collect(), ..Siblings::default() };
        let (fields, is_map_entry) = (fields.into_values().collect(), descriptor.is_map_entry());
        Ok(MessageTable { descriptor, fields, required_fields, steps_per_field, is_map_entry, nested })
    }

    #[inline]
    pub(super) fn field(&self, number: u32) -> Option<&Field> {
        // Most messages number their fields from 1 without gaps.
        match self.fields.get(number.wrapping_sub(1) as usize) {
            Some(field) if field.number == number => Some(field),
            _ => self.fields.get(self.fields.binary_search_by_key(&number, |it| it.number).ok()?),
        }
    }

    pub(super) fn field_name(&self, number: u32) -> String {
        let declared = self.descriptor.get_field(number).map(|it| it.name().to_owned());
        let extension = || Some(self.descriptor.get_extension(number)?.json_name().to_owned());
        declared.or_else(extension).unwrap_or_else(|| format!("#{number}"))
    }
}
