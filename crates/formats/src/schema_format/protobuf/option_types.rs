//! The messages that options can contain, with lists in place of maps.
//!
//! prost-reflect encodes a map in a different order each time, which would change a schema's identity.

use std::collections::BTreeSet;

use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};

use super::full_name;
use super::link::{self, Linked};
use super::table::{Encoding, MessageTable, Tables};
use crate::schema_format::SchemaError;

/// Returns None if no option can contain a map, so that the schema's own tables serve.
pub(super) fn without_maps(linked: &Linked) -> Result<Option<Tables>, SchemaError> {
    let names = reachable(&linked.tables);
    if !names.iter().filter_map(|it| linked.tables.named(it)).any(|it| it.descriptor.is_map_entry()) {
        return Ok(None);
    }
    let files = linked.file.parent_pool().file_descriptor_protos().map(|file| FileDescriptorProto {
        name: file.name.clone(),
        package: file.package.clone(),
        syntax: file.syntax.clone(),
        dependency: file.dependency.clone(),
        message_type: messages(file.package(), &file.message_type, &names),
        enum_type: file.enum_type.clone(),
        extension: extensions(&file.extension, &names),
        ..Default::default()
    });
    let mut tables = Tables::new(&link::build_pool(files.collect())?)?;
    // The work limit decides whether a schema has a normal form, so the price of an option must not change.
    tables.steps_per_field_max = linked.tables.steps_per_field_max;
    Ok(Some(tables))
}

/// The full names of the options messages, and of all messages that their fields and extensions lead to.
fn reachable(tables: &Tables) -> BTreeSet<&str> {
    let is_options = |message: &&MessageTable| {
        message
            .descriptor
            .full_name()
            .strip_prefix("google.protobuf.")
            .is_some_and(|it| it.ends_with("Options"))
    };
    let (mut names, mut pending) =
        (BTreeSet::new(), Vec::from_iter(tables.messages.iter().filter(is_options)));
    while let Some(message) = pending.pop() {
        if names.insert(message.descriptor.full_name()) {
            pending.extend(message.fields.iter().filter_map(|it| match it.encoding {
                Encoding::Message(index) | Encoding::Group(index) => Some(&tables.messages[index as usize]),
                _ => None,
            }));
        }
    }
    // The text of an `Any` can name each message of the pool: `[type.googleapis.com/p.M] { a: 1 }`.
    if names.contains("google.protobuf.Any") {
        names.extend(tables.messages.iter().map(|it| it.descriptor.full_name()));
    }
    names
}

/// A message that is not in `names` stays only as the scope of other declarations.
fn messages(scope: &str, outlines: &[DescriptorProto], names: &BTreeSet<&str>) -> Vec<DescriptorProto> {
    let reduce = |outline: &DescriptorProto| {
        let name = full_name(scope, outline.name());
        let mut message = DescriptorProto {
            name: outline.name.clone(),
            nested_type: messages(&name, &outline.nested_type, names),
            enum_type: outline.enum_type.clone(),
            extension: extensions(&outline.extension, names),
            ..Default::default()
        };
        if !names.contains(&*name) {
            let declarations = message.nested_type.len() + message.enum_type.len() + message.extension.len();
            return (declarations > 0).then_some(message);
        }
        message.field.clone_from(&outline.field);
        message.oneof_decl.clone_from(&outline.oneof_decl);
        message.extension_range.clone_from(&outline.extension_range);
        Some(message)
    };
    outlines.iter().filter_map(reduce).collect()
}

fn extensions(outlines: &[FieldDescriptorProto], names: &BTreeSet<&str>) -> Vec<FieldDescriptorProto> {
    outlines.iter().filter(|it| names.contains(it.extendee().trim_start_matches('.'))).cloned().collect()
}
