//! Converts options between their text (`uninterpreted_option`) and their binary form in a descriptor.
//!
//! Options do not affect payloads, so an undeclared one is no error. It stays in the text, and has no binary form.
//! A binary option without a declaration has no name, and is dropped.

use std::collections::BTreeMap;

use prost::{Message, encoding};
use prost_reflect::prost_types::uninterpreted_option::NamePart;
use prost_reflect::prost_types::{FileDescriptorProto, UninterpretedOption};
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor, ReflectMessage, Value};

use super::encoded::split_fields;
use super::link::Linked;
use super::source::BRACKET_DEPTH_MAX;
use super::table::Tables;
use super::wire::{self, MemoryUse};
use super::{builtin, check_limit, full_name, invalid, literal, option_types};
use crate::schema_format::limits::SCHEMA_BYTES_MAX;
use crate::schema_format::{Budget, PayloadError, SchemaError};

const UNINTERPRETED: &str = "uninterpreted_option";
const UNINTERPRETED_NUMBER: u32 = 999;
/// The field of a `DescriptorProto` that has its name.
const NAME_NUMBER: u32 = 1;
const STEPS_MAX: u64 = 100_000_000;

#[derive(Clone, Copy, PartialEq)]
enum Conversion {
    BinaryToText,
    TextToBinary,
    /// Through the binary form, so that all spellings of a value become equal.
    TextToText,
}

/// `descriptor` must have passed `source::parse_descriptor`.
pub(super) fn from_descriptor(descriptor: &[u8], linked: &Linked) -> Result<Vec<u8>, SchemaError> {
    convert(descriptor, linked, Conversion::BinaryToText)
}

pub(super) fn to_descriptor(file: &[u8], linked: &Linked) -> Result<Vec<u8>, SchemaError> {
    convert(file, linked, Conversion::TextToBinary)
}

pub(super) fn normalize(file: &[u8], linked: &Linked) -> Result<Vec<u8>, SchemaError> {
    convert(file, linked, Conversion::TextToText)
}

fn undecodable(error: prost::DecodeError) -> SchemaError {
    invalid(&error.to_string())
}

fn too_expensive() -> SchemaError {
    SchemaError::LimitExceeded("converting the schema's options exceeds the work limit".to_owned())
}

/// Rewrites an encoded file. prost's types would lose custom options, and a `DynamicMessage` takes 1 kB for each declaration.
fn convert(file: &[u8], linked: &Linked, conversion: Conversion) -> Result<Vec<u8>, SchemaError> {
    let without_maps = option_types::without_maps(linked)?;
    let (pool, tables) = (linked.file.parent_pool(), without_maps.as_ref().unwrap_or(&linked.tables));
    let mut converter =
        Converter { conversion, pool, tables, budget: Budget::new(STEPS_MAX), printed_bytes: 0 };
    converter.declaration(&FileDescriptorProto::default().descriptor(), file, linked.file.package_name())
}

struct Converter<'a> {
    conversion: Conversion,
    pool: &'a DescriptorPool,
    /// The messages of `pool` that options can contain, with lists in place of maps.
    tables: &'a Tables,
    budget: Budget,
    printed_bytes: usize,
}

impl Converter<'_> {
    fn declaration(
        &mut self,
        kind: &MessageDescriptor,
        bytes: &[u8],
        scope: &str,
    ) -> Result<Vec<u8>, SchemaError> {
        let fields = split_fields(bytes).map_err(undecodable)?;
        let contents =
            |number| fields.iter().filter(move |it| it.number == number).filter_map(|it| it.content);
        let inner = match contents(NAME_NUMBER).next_back() {
            Some(name) if kind.name() == "DescriptorProto" => {
                full_name(scope, &String::from_utf8_lossy(name))
            }
            _ => scope.to_owned(),
        };
        let (mut out, mut has_options) = (Vec::new(), false);
        for field in &fields {
            let Some(declared) = kind.get_field(field.number) else { continue };
            let converted = match (declared.kind(), field.content) {
                (Kind::Message(child), Some(content)) if declared.is_list() => {
                    self.declaration(&child, content, &inner)?
                }
                (Kind::Message(options), _) if declared.name() == "options" && !has_options => {
                    has_options = true;
                    // The parts of a message that occurs several times are merged.
                    self.options(options, &Vec::from_iter(contents(field.number)).concat(), scope)?
                }
                // This is the source information, or a later part of the options.
                (Kind::Message(_), _) => continue,
                _ => {
                    out.extend_from_slice(field.bytes);
                    continue;
                }
            };
            encoding::bytes::encode(field.number, &converted, &mut out);
        }
        Ok(out)
    }

    fn options(
        &mut self,
        descriptor: MessageDescriptor,
        bytes: &[u8],
        scope: &str,
    ) -> Result<Vec<u8>, SchemaError> {
        let (tables, table) = match self.tables.named(descriptor.full_name()) {
            Some(table) => (self.tables, table),
            None => builtin::descriptor_message(descriptor.full_name())?,
        };
        let (written, set): (Vec<_>, Vec<_>) = split_fields(bytes)
            .map_err(undecodable)?
            .into_iter()
            .partition(|it| it.number == UNINTERPRETED_NUMBER);
        // Only the entry of a `map<>` field has an option that is not text. As text, it would become a declared entry.
        if self.conversion == Conversion::TextToText && !set.is_empty() {
            return Ok(bytes.to_vec());
        }
        let mut binary = Vec::from_iter(set.iter().flat_map(|it| it.bytes).copied());
        let mut undeclared = Vec::new();
        for field in written {
            if self.conversion == Conversion::BinaryToText {
                return Err(invalid("the descriptor has uninterpreted options"));
            }
            let option =
                UninterpretedOption::decode(field.content.unwrap_or_default()).map_err(undecodable)?;
            let fields = option.name.len() + option.aggregate_value().matches([':', '{', '<']).count();
            self.budget
                .spend(fields as u64 * (200 + tables.steps_per_field_max))
                .map_err(|_| too_expensive())?;
            match self.parse_option(&option, &table.descriptor, scope) {
                Some(parsed) => binary.extend(parsed.encode_to_vec()),
                None => undeclared.extend_from_slice(field.bytes),
            }
        }
        if self.conversion == Conversion::TextToBinary {
            return Ok(DynamicMessage::decode(descriptor, &binary[..]).map_err(undecodable)?.encode_to_vec());
        }
        let decoded = wire::decode(tables, table, &binary, 0, &mut MemoryUse::default(), &mut self.budget)
            .map_err(|error| match error {
                PayloadError::BudgetExhausted => too_expensive(),
                PayloadError::Invalid { .. } => invalid(&format!("an option is invalid: {error}")),
            })?;
        let mut out = Vec::new();
        encoding::message::encode_repeated(
            UNINTERPRETED_NUMBER,
            &self.print_options(&decoded, scope)?,
            &mut out,
        );
        out.extend(undeclared);
        Ok(out)
    }

    /// Reads `(a).b = 1` as `[package.a]: {b: 1}` in the text format.
    fn parse_option(
        &self,
        option: &UninterpretedOption,
        options: &MessageDescriptor,
        scope: &str,
    ) -> Option<DynamicMessage> {
        if option.name.len() > BRACKET_DEPTH_MAX || option.name.first()?.name_part == UNINTERPRETED {
            return None;
        }
        let mut names = Vec::new();
        let mut parent = Kind::Message(options.clone());
        for part in &option.name {
            if part.is_extension {
                let extension = self.pool.get_extension_by_name(&self.resolve(scope, &part.name_part)?)?;
                names.push(extension.json_name().to_owned());
                parent = extension.kind();
            } else {
                let field = parent.as_message()?.get_field_by_name(&part.name_part)?;
                names.push(text_name(&field));
                parent = field.kind();
            }
        }
        let mut text = names.join(":{") + ":";
        literal::push_ascii(&mut text, &literal::option_value(option));
        DynamicMessage::parse_text_format(options.clone(), &(text + &"}".repeat(names.len() - 1))).ok()
    }

    /// The full name of the extension that `name` means in `scope`.
    fn resolve(&self, mut scope: &str, name: &str) -> Option<String> {
        loop {
            let candidate = full_name(scope, name);
            match self.pool.get_extension_by_name(&candidate) {
                Some(extension) => return Some(extension.full_name().to_owned()),
                None if scope.is_empty() => return None,
                None => scope = scope.rsplit_once('.').map_or("", |it| it.0),
            }
        }
    }

    fn print_options(
        &mut self,
        options: &DynamicMessage,
        scope: &str,
    ) -> Result<Vec<UninterpretedOption>, SchemaError> {
        let mut printed = Vec::new();
        for (name, kind, value) in set_fields(options) {
            let is_extension = name.starts_with('[');
            let mut name_part = name.trim_matches(['[', ']']).to_owned();
            // An inner declaration or a part of the scope can hide the start of a full name.
            let start = name_part.split('.').next();
            if is_extension
                && (self.resolve(scope, &name_part).as_ref() != Some(&name_part)
                    || scope.split('.').skip(1).any(|it| Some(it) == start))
            {
                name_part.insert(0, '.');
            }
            for value in self.print_values(&name, value, &kind)? {
                let mut option = UninterpretedOption::default();
                option.name = vec![NamePart { name_part: name_part.clone(), is_extension }];
                match value.strip_prefix("{ ").and_then(|it| it.strip_suffix('}')) {
                    Some(tokens) => option.aggregate_value = Some(tokens.to_owned()),
                    None if matches!(kind, Kind::Float | Kind::Double) => {
                        option.double_value = value.parse().ok()
                    }
                    None => option.identifier_value = Some(value),
                }
                printed.push(option);
            }
        }
        Ok(printed)
    }

    /// Prints a value, or each value of a list, in the form that the parser gives to the same text.
    fn print_values(&mut self, name: &str, value: &Value, kind: &Kind) -> Result<Vec<String>, SchemaError> {
        let mut printed = Vec::new();
        for value in value.as_list().unwrap_or(std::slice::from_ref(value)) {
            let text = match value {
                Value::Message(message) => self.print_message(message)?,
                _ => scalar(value, kind),
            };
            self.printed_bytes += name.len() + if value.as_message().is_some() { 2 } else { text.len() };
            check_limit(self.printed_bytes, SCHEMA_BYTES_MAX, "bytes when it is printed")?;
            printed.push(text);
        }
        let entry = kind.as_message().and_then(|it| self.pool.get_message_by_name(it.full_name()));
        if let Some(entries) = value.as_list()
            && entry.is_some_and(|it| it.is_map_entry())
        {
            let keys = entries.iter().map(|it| Some(it.as_message()?.get_field_by_number(1)?.to_string()));
            let mut by_key = BTreeMap::new();
            by_key.extend(keys.map(Option::unwrap_or_default).zip(printed));
            printed = by_key.into_values().collect();
        }
        Ok(printed)
    }

    fn print_message(&mut self, message: &DynamicMessage) -> Result<String, SchemaError> {
        let mut fields = Vec::new();
        for (name, kind, value) in set_fields(message) {
            let values = self.print_values(&name, value, &kind)?.join(" , ");
            fields.push(if value.as_list().is_some() {
                format!("{name} : [ {values} ] ")
            } else {
                format!("{name} : {values} ")
            });
        }
        Ok(format!("{{ {}}}", fields.join(", ")))
    }
}

/// The fields and extensions that have a value, with their names in the text format.
fn set_fields(message: &DynamicMessage) -> Vec<(String, Kind, &Value)> {
    let fields = message.fields().map(|(field, value)| (text_name(&field), field.kind(), value));
    let extensions =
        message.extensions().map(|(field, value)| (field.json_name().to_owned(), field.kind(), value));
    fields.chain(extensions).collect()
}

fn text_name(field: &prost_reflect::FieldDescriptor) -> String {
    match field.kind() {
        Kind::Message(group) if field.is_group() => group.name().to_owned(),
        _ => field.name().to_owned(),
    }
}

fn scalar(value: &Value, kind: &Kind) -> String {
    match (value, kind) {
        (Value::String(text), _) => literal::quote(text.as_bytes()),
        (Value::Bytes(bytes), _) => literal::quote(bytes),
        (Value::F32(_) | Value::F64(_), _) => value.to_string().to_lowercase(),
        (Value::EnumNumber(number), Kind::Enum(it)) => {
            it.get_value(*number).map_or_else(|| number.to_string(), |it| it.name().to_owned())
        }
        _ => value.to_string(),
    }
}
