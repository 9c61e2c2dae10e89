//! Checks a file and reduces it to its outline: the declarations, without defaults and without the options that do not
//! affect the encoding.
//!
//! prost-reflect gets only outlines, because it can panic on options, defaults and malformed map entries. An outline
//! keeps every declaration at its index.

use std::collections::BTreeSet;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumOptions, EnumValueDescriptorProto, FieldDescriptorProto,
    FieldOptions, FileDescriptorProto, MessageOptions,
};

use super::source::NAME_BYTES_MAX;
use super::{FIELD_NUMBER_MAX, check_limit, full_name, invalid, literal};
use crate::schema_format::SchemaError;

const DECLARATIONS_MAX: usize = 100_000;
const ALL_NAMES_BYTES_MAX: usize = 8 << 20;
/// A type name is looked up once for each part of its scope.
const PACKAGE_PARTS_MAX: usize = 32;
/// prost-reflect compares each field with each range.
const RANGES_MAX: usize = 2_000;
/// The field numbers that Protobuf reserves for itself.
const IMPLEMENTATION_NUMBERS: std::ops::Range<i32> = 19_000..20_000;

/// Applies the limits to a schema and its imports together.
#[derive(Default)]
pub(super) struct Outliner {
    is_stored: bool,
    is_proto3: bool,
    declarations: usize,
    name_bytes: usize,
}

impl Outliner {
    /// An estimate for the pool and the tables of the files so far.
    pub(super) fn memory_bytes(&self) -> usize {
        4096 + 1200 * self.declarations + 4 * self.name_bytes
    }

    pub(super) fn count_name(&mut self, name: &str) -> Result<(), SchemaError> {
        self.name_bytes += name.len() + 8;
        check_limit(name.len(), NAME_BYTES_MAX, "bytes in a name")?;
        check_limit(self.name_bytes, ALL_NAMES_BYTES_MAX, "bytes of full names, with its imports")
    }

    /// Returns the full name.
    fn declare(&mut self, scope: &str, name: &str) -> Result<String, SchemaError> {
        let is_word = name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_');
        if !is_word || name.bytes().next().is_none_or(|it| it.is_ascii_digit()) {
            return Err(invalid(&format!("'{name}' is not a valid name")));
        }
        self.declarations += 1;
        check_limit(self.declarations, DECLARATIONS_MAX, "declarations, with its imports")?;
        let name = full_name(scope, name);
        self.count_name(&name).map(|()| name)
    }

    pub(super) fn file(
        &mut self,
        file: &mut FileDescriptorProto,
        is_stored: bool,
    ) -> Result<(), SchemaError> {
        self.is_stored = is_stored;
        self.is_proto3 = file.syntax() == "proto3";
        file.syntax.take_if(|it| it.is_empty());
        file.options = None;
        check_limit(file.package().split('.').count(), PACKAGE_PARTS_MAX, "parts in a package name")?;
        let mut package = String::new();
        for part in file.package().split_terminator('.') {
            package = self.declare(&package, part)?;
        }
        for service in &mut file.service {
            let name = self.declare(&package, service.name())?;
            service.options = None;
            for method in &mut service.method {
                self.declare(&name, method.name())?;
                self.count_name(method.input_type())?;
                self.count_name(method.output_type())?;
                method.options = None;
            }
        }
        self.scope(&package, [&mut [], &mut file.extension], &mut file.message_type, &mut file.enum_type)
    }

    fn scope(
        &mut self,
        scope: &str,
        fields: [&mut [FieldDescriptorProto]; 2],
        messages: &mut [DescriptorProto],
        enums: &mut [EnumDescriptorProto],
    ) -> Result<(), SchemaError> {
        let bodies: BTreeSet<&str> =
            messages.iter().filter(|it| !is_map_entry(it)).map(|it| it.name()).collect();
        for field in fields.into_iter().flatten() {
            let name = self.declare(scope, field.name())?;
            let body = local_type(scope, field);
            if field.r#type() == Type::Group
                && !(bodies.contains(body) && body.to_lowercase() == field.name())
            {
                return Err(invalid(&format!("the group {name} has no message of its own")));
            }
            self.field(&name, field)?;
        }
        for message in messages {
            self.message(scope, message)?;
        }
        enums.iter_mut().try_for_each(|it| self.enumeration(scope, it))
    }

    fn field(&mut self, name: &str, field: &mut FieldDescriptorProto) -> Result<(), SchemaError> {
        for other in [&field.type_name, &field.extendee, &field.json_name].into_iter().flatten() {
            self.count_name(other)?;
        }
        let has_type = !field.type_name().is_empty() || field.r#type == Some(field.r#type().into());
        if !has_type || (field.oneof_index.is_some() && field.label() != Label::Optional) {
            return Err(invalid(&format!("the field {name} has an invalid type or label")));
        }
        if !self.is_stored && field.default_value.is_some() && literal::default_value(field).is_none() {
            return Err(invalid(&format!("the field {name} has an invalid default")));
        }
        field.default_value = None;
        let packed = field
            .options
            .take()
            .and_then(|it| it.packed.or(literal::flag(&it.uninterpreted_option, "packed")));
        field.options = packed.map(|_| FieldOptions { packed, ..Default::default() });
        Ok(())
    }

    fn message(&mut self, scope: &str, message: &mut DescriptorProto) -> Result<(), SchemaError> {
        let name = self.declare(scope, message.name())?;
        message.options =
            is_map_entry(message).then(|| MessageOptions { map_entry: Some(true), ..Default::default() });
        if message.options.is_some() && !has_key_and_value(message) {
            return Err(invalid(&format!("{name} has the option map_entry, but is not a valid map entry")));
        }
        for oneof in &mut message.oneof_decl {
            self.declare(&name, oneof.name())?;
            oneof.options = None;
        }
        if self.is_stored {
            message.reserved_range.clear();
        }
        let mut ranges: Vec<_> =
            message.reserved_range.iter().map(|it| (it.start(), it.end().saturating_sub(1))).collect();
        for range in &mut message.extension_range {
            ranges.push((range.start(), range.end().saturating_sub(1)));
            range.options = None;
        }
        self.check_ranges(&name, ranges)?;
        self.scope(
            &name,
            [&mut message.field, &mut message.extension],
            &mut message.nested_type,
            &mut message.enum_type,
        )?;
        self.separate_fields(&name, message)
    }

    /// Resolves the conflicts between fields that prost-reflect rejects, but protoc or other registries accept.
    fn separate_fields(&self, scope: &str, message: &mut DescriptorProto) -> Result<(), SchemaError> {
        let reserved = std::mem::take(&mut message.reserved_name);
        let mut names: BTreeSet<String> = reserved.into_iter().filter(|_| !self.is_stored).collect();
        let (mut numbers, mut json_names, mut folded_names) =
            (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for (index, field) in message.field.iter_mut().enumerate() {
            let (name, number) = (field.name().to_owned(), field.number());
            let conflict =
                |what: &str| Err(invalid(&format!("the field {scope}.{name} = {number} has {what}")));
            if !names.insert(name.clone()) && !self.is_stored {
                return conflict("a name that is reserved or already used");
            }
            if !numbers.insert(number) || (self.is_stored && IMPLEMENTATION_NUMBERS.contains(&number)) {
                if !self.is_stored {
                    return conflict("the number of another field");
                }
                field.number = Some(FIELD_NUMBER_MAX - index as i32);
                field.set_label(Label::Optional);
            }
            let json_name = field.json_name.get_or_insert_with(|| literal::camel_case(&name));
            if !json_names.insert(json_name.clone()) {
                if self.is_proto3 && !self.is_stored {
                    return conflict("the JSON name of another field");
                }
                *json_name = format!("{name}#{number}");
            }
            if self.is_proto3 && !folded_names.insert(name.replace('_', "").to_lowercase()) {
                field.name = Some(format!("{name}#{number}"));
            }
        }
        Ok(())
    }

    fn enumeration(&mut self, scope: &str, item: &mut EnumDescriptorProto) -> Result<(), SchemaError> {
        let name = self.declare(scope, item.name())?;
        let allow_alias = item
            .options
            .take()
            .and_then(|it| it.allow_alias.or(literal::flag(&it.uninterpreted_option, "allow_alias")));
        item.options = (self.is_stored || allow_alias == Some(true))
            .then(|| EnumOptions { allow_alias: Some(true), ..Default::default() });
        let reserved: BTreeSet<String> = std::mem::take(&mut item.reserved_name).into_iter().collect();
        for value in &mut item.value {
            self.declare(scope, value.name())?;
            if !self.is_stored && reserved.contains(value.name()) {
                return Err(invalid(&format!("the name {} is reserved in {name}", value.name())));
            }
            value.options = None;
        }
        if self.is_stored {
            item.reserved_range.clear();
            // Other registries accept an enum without values, and one in proto3 that does not start with zero.
            match item.value.iter().position(|it| !self.is_proto3 || it.number() == 0) {
                Some(default) => item.value[..=default].rotate_right(1),
                None => {
                    let name = Some(format!("{}#0", item.name()));
                    item.value.insert(0, EnumValueDescriptorProto { name, number: Some(0), options: None });
                }
            }
        }
        self.check_ranges(&name, item.reserved_range.iter().map(|it| (it.start(), it.end())).collect())
    }

    /// The ranges are inclusive. With overlaps, prost-reflect would collect an error for each pair of field and range.
    fn check_ranges(&mut self, name: &str, mut ranges: Vec<(i32, i32)>) -> Result<(), SchemaError> {
        check_limit(ranges.len(), RANGES_MAX, "reserved and extension ranges in a type")?;
        self.declarations += ranges.len();
        ranges.sort_unstable();
        if ranges.iter().any(|it| it.0 > it.1) || ranges.windows(2).any(|it| it[0].1 >= it[1].0) {
            return Err(invalid(&format!(
                "{name} has reserved or extension ranges that are empty or overlap"
            )));
        }
        Ok(())
    }
}

/// Text that was printed from a descriptor elsewhere can spell out a map's entry with `option map_entry = true`.
pub(super) fn is_map_entry(message: &DescriptorProto) -> bool {
    message.options.as_ref().is_some_and(|it| {
        it.map_entry() || literal::flag(&it.uninterpreted_option, "map_entry") == Some(true)
    })
}

fn has_key_and_value(entry: &DescriptorProto) -> bool {
    let [key, value] = &entry.field[..] else { return false };
    [key, value].map(|it| (it.name(), it.number(), it.label()))
        == [("key", 1, Label::Optional), ("value", 2, Label::Optional)]
        && key.type_name().is_empty()
        && !matches!(key.r#type(), Type::Double | Type::Float | Type::Bytes)
        && entry.nested_type.len()
            + entry.enum_type.len()
            + entry.extension.len()
            + entry.extension_range.len()
            == 0
}

/// The field's type name, which is a simple name if the type is declared directly in `scope`.
pub(super) fn local_type<'a>(scope: &str, field: &'a FieldDescriptorProto) -> &'a str {
    match field.type_name().rsplit_once('.') {
        Some((parent, name)) if parent.trim_start_matches('.') == scope => name,
        _ => field.type_name(),
    }
}
