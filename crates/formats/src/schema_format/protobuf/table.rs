//! The messages of a pool as flat tables, so that checking a payload needs no name, reference count or allocation.

use std::collections::BTreeMap;

use prost::encoding::WireType;
use prost_reflect::{Cardinality, FileDescriptor, Kind, MessageDescriptor};

use super::{check_limit, invalid};
use crate::schema_format::SchemaError;

pub(super) const REQUIRED_FIELDS_MAX: usize = 1024;

pub(super) struct Tables {
    pub(super) messages: Vec<MessageTable>,
    /// The largest [`MessageTable::steps_per_field`].
    pub(super) steps_per_field_max: u64,
    by_name: BTreeMap<String, usize>,
    top_level: Vec<usize>,
}

pub(super) struct MessageTable {
    pub(super) descriptor: MessageDescriptor,
    /// Fields and extensions, sorted by number.
    pub(super) fields: Vec<Field>,
    pub(super) required_fields: u16,
    /// To set a field, prost-reflect scans the field's oneof or the message's extensions.
    pub(super) steps_per_field: u64,
    is_map_entry: bool,
    nested: Vec<usize>,
    nested_without_maps: Vec<usize>,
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
        let mut by_name = BTreeMap::new();
        for (index, message) in pool.all_messages().enumerate() {
            by_name.insert(message.full_name().to_owned(), index);
        }
        let mut messages: Vec<_> =
            pool.all_messages().map(|it| MessageTable::new(it, &by_name)).collect::<Result<_, _>>()?;
        require_map_values(&mut messages);
        let steps_per_field_max = messages.iter().map(|it| it.steps_per_field).max().unwrap_or(0);
        let top_level = file.messages().map(|it| by_name[it.full_name()]).collect();
        Ok(Tables { messages, steps_per_field_max, by_name, top_level })
    }

    pub(super) fn named(&self, full_name: &str) -> Option<&MessageTable> {
        Some(&self.messages[*self.by_name.get(full_name)?])
    }

    /// What an index path names if the entry types of maps count as nested messages, as in Confluent's Python client,
    /// and if they do not, as in its JavaScript client.
    pub(super) fn candidates(&self, path: &[u32]) -> [Option<&MessageTable>; 2] {
        let (&first, rest) = path.split_first().unwrap_or((&0, &[]));
        [true, false].map(|counts_maps| {
            let mut message = &self.messages[*self.top_level.get(first as usize)?];
            for &index in rest {
                let nested = if counts_maps { &message.nested } else { &message.nested_without_maps };
                message = &self.messages[*nested.get(index as usize)?];
            }
            (!message.is_map_entry).then_some(message)
        })
    }

    pub(super) fn at_path(&self, path: &[u32]) -> Option<&MessageTable> {
        let [first, second] = self.candidates(path);
        first.or(second)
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
    fn new(
        descriptor: MessageDescriptor,
        by_name: &BTreeMap<String, usize>,
    ) -> Result<MessageTable, SchemaError> {
        let index = |message: MessageDescriptor| by_name[message.full_name()];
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
        let nested = descriptor.child_messages().map(index).collect();
        let nested_without_maps =
            descriptor.child_messages().filter(|it| !it.is_map_entry()).map(index).collect();
        let (fields, is_map_entry) = (fields.into_values().collect(), descriptor.is_map_entry());
        Ok(MessageTable {
            descriptor,
            fields,
            required_fields,
            steps_per_field,
            is_map_entry,
            nested,
            nested_without_maps,
        })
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
