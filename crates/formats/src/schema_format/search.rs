//! The keys by which a request finds a stored schema that another program printed differently.
//!
//! A request has a list of keys, best match first, and a stored schema has one key for each level. The order matters because a
//! subject can hold several spellings of one schema, each with the id that its clients expect.

use super::schema::Schema;

/// Why a request's schema is normalized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Normalization {
    Off,
    /// By the subject's configuration, of which the client knows nothing.
    Configured,
    /// By `normalize=true`. Confluent's Java serializer then numbers Protobuf messages without the entries of maps.
    Requested,
}

/// What a key leaves out. Each level up to `Normalized` leaves out more than the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyLevel {
    /// Nothing: the key is compared with the stored text itself.
    Text,
    /// Layout, comments and punctuation.
    Spelling,
    /// How names and values are written, and whether referenced Avro types are inlined.
    Meaning,
    /// The order of Protobuf fields and enum values.
    Normalized,
    /// The `Normalized` key of a Protobuf text that an earlier ottla may have printed from a schema with other message indexes.
    Unmarked,
}

impl KeyLevel {
    pub const COUNT: usize = KeyLevel::Unmarked as usize + 1;
}

/// Which registry printed a stored text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Own,
    Foreign,
}

#[derive(Clone, Copy)]
pub struct Search {
    pub normalization: Normalization,
    /// A look-up cannot store a more exact version, and its client stops if it finds none. It therefore accepts weaker matches.
    pub is_lookup: bool,
}

pub struct SearchKey {
    pub level: KeyLevel,
    pub key: String,
    /// The key applies only to versions of this origin, or without one, to all.
    pub origin: Option<Origin>,
}

/// The keys of a format whose request and stored schema have the same key on each level.
pub(super) fn symmetric_keys<S: Schema + ?Sized>(
    schema: &S,
    search: Search,
) -> Box<dyn Iterator<Item = SearchKey> + '_> {
    let levels = [KeyLevel::Text, KeyLevel::Spelling, KeyLevel::Meaning];
    Box::new(levels.into_iter().filter_map(move |level| {
        let key = match level {
            KeyLevel::Text | KeyLevel::Spelling => schema.stored_text(search.normalization),
            _ => schema.key(level)?,
        };
        Some(SearchKey { level, key, origin: None })
    }))
}
