//! Protobuf schemas: protox-parse reads the text, and prost-reflect resolves names and converts payloads.
//!
//! Both crates trust their input, so `source`, `outline` and `wire` check it first. A descriptor is printed and parsed
//! again, so that a schema behaves the same before and after it is stored as text.

mod builtin;
mod compatibility;
mod encoded;
mod index;
mod json;
mod key;
mod link;
mod literal;
mod option_key;
mod option_types;
mod options;
mod outline;
mod print;
mod reconcile;
mod repair;
mod search;
mod source;
mod table;
#[cfg(test)]
mod tests;
mod wire;

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use prost_reflect::prost_types::FileDescriptorProto;

use self::encoded::{decode_file, encode_file};
use self::link::Linked;
use self::print::{INDEX_NOTE, Order};
pub(super) use self::source::count_declarations;
use self::table::MessageTable;
use super::limits::SCHEMA_BYTES_MAX;
use super::{
    Budget, CompatibilityPolicy, Incompatibility, KeyLevel, Normalization, PayloadError, PrintStyle, Schema,
    SchemaError, SchemaSource, SchemaType, Search, SearchKey,
};

const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

struct ProtobufSchema {
    /// The text as it was written. A descriptor has none.
    text: Option<String>,
    canonical: String,
    /// The whole file, encoded, with qualified type names and with its options as written.
    file: Vec<u8>,
    /// The file with its type names as written. Parsing the text again would take up to 2 kB for each declaration.
    unqualified: Vec<u8>,
    has_counted_entries: bool,
    has_weak_imports: bool,
    linked: Linked,
    /// Whether `file` differs from the text in more than spelling, so that it must not be printed.
    is_repaired: bool,
}

pub(super) fn parse(source: SchemaSource<'_>) -> Result<Arc<dyn Schema>, SchemaError> {
    let printed = source::decode_base64(source.text).map(|it| descriptor_to_text(&it, source)).transpose()?;
    let text = printed.as_deref().unwrap_or(source.text);
    let (file, is_repaired) =
        if source.is_stored { source::parse_leniently(text)? } else { (source::parse_text(text)?, false) };
    let unqualified = encode_file(file);
    let mut linked = link::link(&unqualified, source)?;
    let mut file = decode_file(&unqualified)?;
    linked.tables.number(&file);
    let canonical = if is_repaired { text.to_owned() } else { print::print(&file, Order::Declared) };
    if !source.is_stored {
        check_printed(&canonical)?;
    }
    link::qualify(&mut file, &linked, source.is_stored)?;
    let text = printed.is_none().then(|| source.text.to_owned());
    let has_counted_entries = index::has_counted_entries(&file.message_type, [&[], &file.extension]);
    let has_weak_imports = !file.weak_dependency.is_empty();
    let file = encode_file(file);
    Ok(Arc::new(ProtobufSchema {
        text,
        canonical,
        file,
        unqualified,
        has_counted_entries,
        has_weak_imports,
        linked,
        is_repaired,
    }))
}

fn descriptor_to_text(descriptor: &[u8], source: SchemaSource<'_>) -> Result<String, SchemaError> {
    let encoded = encode_file(source::parse_descriptor(descriptor)?);
    let converted = options::from_descriptor(descriptor, &link::link(&encoded, source)?)?;
    let mut file = decode_file(&converted)?;
    index::add_placeholders(&mut file);
    Ok(print::print(&file, Order::Declared))
}

/// Printing can enlarge a schema, and a stored text beyond the limits could not be parsed again.
fn check_printed(text: &str) -> Result<(), SchemaError> {
    check_limit(text.len(), SCHEMA_BYTES_MAX, "bytes when it is printed")?;
    source::prepare_text(text).map(drop)
}

fn check_limit(count: usize, limit: usize, unit: &str) -> Result<(), SchemaError> {
    if count > limit {
        return Err(SchemaError::LimitExceeded(format!("the schema exceeds the limit of {limit} {unit}")));
    }
    Ok(())
}

fn invalid(message: &str) -> SchemaError {
    SchemaError::Invalid(printable(message))
}

/// Shortens and escapes a message that quotes foreign text.
fn printable(message: &str) -> String {
    let mut out = String::new();
    for c in message.chars().take(600) {
        match c {
            '\'' | '"' | '\\' => out.push(c),
            _ => out.extend(c.escape_debug()),
        }
    }
    out
}

fn full_name(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}

impl ProtobufSchema {
    fn file(&self) -> FileDescriptorProto {
        decode_file(&self.file).expect("the file was decoded when it was parsed")
    }

    /// A schema stays usable if only its normal form, or the work on its options, exceeds a limit.
    fn normalized(&self, is_folded: bool) -> String {
        let is_printable = !self.is_repaired && !self.linked.is_reconciled();
        let file = is_printable.then(|| options::normalize(&self.file, &self.linked).ok()).flatten();
        let text = file.and_then(|it| decode_file(&it).ok()).map(|mut file| {
            if is_folded {
                index::fold_entries(&mut file);
            }
            print::print(&file, Order::Sorted)
        });
        text.filter(|it| check_printed(it).is_ok()).unwrap_or_else(|| self.canonical.clone())
    }

    /// A Java serializer that asks for normalization sends text, and does not count the entries that it declares.
    /// The clients that send descriptors always count them.
    fn is_folded_by(&self, normalization: Normalization) -> bool {
        normalization == Normalization::Requested && self.text.is_some()
    }

    fn serialized(&self) -> Vec<u8> {
        let mut file = self.file();
        index::arrange_for_descriptor(&mut file);
        self.linked.correct_imports(&mut file);
        let encoded = encode_file(file);
        options::to_descriptor(&encoded, &self.linked).unwrap_or(encoded)
    }

    /// The message that an index path names. Where clients disagree about that, the payload decides.
    fn message(
        &self,
        path: &[u32],
        payload: &[u8],
        budget: &mut Budget,
    ) -> Result<&MessageTable, PayloadError> {
        let misfit = |message: &&MessageTable| {
            wire::validate(&self.linked.tables, message, payload, budget)
                .map_or(u64::MAX, |it| it.unknown_fields)
        };
        match self.linked.tables.candidates(path)[..] {
            [only] => Ok(only),
            ref several => several.iter().copied().min_by_key(misfit).ok_or_else(|| no_message(path)),
        }
    }
}

fn no_message(path: &[u32]) -> PayloadError {
    wire::malformed(&format!("the schema has no message with the index path {path:?}"))
}

impl Schema for ProtobufSchema {
    fn schema_type(&self) -> SchemaType {
        SchemaType::Protobuf
    }

    fn print(&self, style: PrintStyle) -> String {
        match style {
            PrintStyle::Canonical | PrintStyle::Resolved => self.canonical.clone(),
            PrintStyle::Normalized => self.normalized(false),
            PrintStyle::Serialized => BASE64_STANDARD.encode(self.serialized()),
        }
    }

    fn stored_text(&self, normalization: Normalization) -> String {
        match normalization {
            Normalization::Off => self.canonical.clone(),
            _ => self.normalized(self.is_folded_by(normalization)),
        }
    }

    fn earlier_text(&self, normalization: Normalization) -> Option<String> {
        self.stored_text(normalization).strip_suffix(INDEX_NOTE).map(str::to_owned)
    }

    fn search_keys(&self, search: Search) -> Box<dyn Iterator<Item = SearchKey> + '_> {
        Box::new(search::request_keys(self, search))
    }

    fn key(&self, level: KeyLevel) -> Option<String> {
        search::stored_key(self, level)
    }

    fn top_level_fields(&self) -> BTreeSet<String> {
        self.file().message_type.iter().flat_map(|it| &it.field).map(|it| it.name().to_owned()).collect()
    }

    fn memory_bytes(&self) -> usize {
        self.linked.memory_bytes + 16 * self.canonical.len() + self.text.as_ref().map_or(0, String::len)
    }

    fn record_name(&self, message: &[u32]) -> Option<&str> {
        Some(self.linked.tables.at_path(message)?.descriptor.full_name())
    }

    fn find_message(&self, name: &str) -> Option<Vec<u32>> {
        let name = name.trim_start_matches('.');
        let suffix = format!(".{name}");
        let found = (self.linked.file.parent_pool().all_messages())
            .filter(|it| it.parent_file() == self.linked.file && !it.is_map_entry())
            .filter(|it| it.full_name() == name || it.full_name().ends_with(&suffix))
            .min_by_key(|it| it.full_name().len())?;
        self.linked.tables.path_of(&found)
    }

    fn incompatibilities(
        &self,
        writer: &dyn Schema,
        _: CompatibilityPolicy,
        budget: &mut Budget,
    ) -> Result<Vec<Incompatibility>, SchemaError> {
        let writer = (writer as &dyn Any).downcast_ref::<ProtobufSchema>();
        let writer = writer.ok_or_else(|| invalid("the writer's schema is not a Protobuf schema"))?;
        compatibility::compare(&self.linked.file, &writer.linked.file, budget)
    }

    fn validate(&self, message: &[u32], payload: &[u8], budget: &mut Budget) -> Result<(), PayloadError> {
        wire::validate(&self.linked.tables, self.message(message, payload, budget)?, payload, budget)
            .map(drop)
    }

    fn decode(&self, message: &[u32], payload: &[u8], budget: &mut Budget) -> Result<String, PayloadError> {
        json::decode(&self.linked.tables, self.message(message, payload, budget)?, payload, budget)
    }

    fn encode(&self, message: &[u32], json: &str, budget: &mut Budget) -> Result<Vec<u8>, PayloadError> {
        json::encode(
            &self.linked.tables,
            self.linked.tables.at_path(message).ok_or_else(|| no_message(message))?,
            json,
            budget,
        )
    }
}
