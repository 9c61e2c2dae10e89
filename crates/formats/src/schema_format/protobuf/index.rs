//! The index of each message among its siblings, by which a record names its type.
//!
//! In a descriptor, the entry of a map and the body of a group are nested messages, and have an index. In text, only a `message`
//! declaration has one, because that is what Confluent's Java client counts; what the fields imply comes after the declarations.
//! The text of a descriptor therefore declares each entry that precedes a message, and a placeholder for each such group.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorProto, MessageOptions,
};

use super::literal;
use super::outline::is_map_entry;

/// A placeholder is an empty message with its group's name and this suffix.
pub(super) const PLACEHOLDER_SUFFIX: &str = "_IndexPlaceholder";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Role {
    Message,
    /// A declaration with `option map_entry = true`.
    DeclaredEntry,
    /// The entry of a `map<>` field.
    ImpliedEntry,
    Group,
    /// Holds the index of the group at this position.
    Placeholder(usize),
}

impl Role {
    pub(super) fn is_declared(self) -> bool {
        !matches!(self, Role::ImpliedEntry | Role::Group)
    }

    pub(super) fn is_entry(self) -> bool {
        matches!(self, Role::DeclaredEntry | Role::ImpliedEntry)
    }
}

/// The parser sets the option itself for a `map<>` field, and leaves a written option as text.
fn is_implied_entry(message: &DescriptorProto) -> bool {
    message.options.as_ref().is_some_and(MessageOptions::map_entry)
}

/// The role of each message of a file or message that has these fields and extensions.
pub(super) fn roles(messages: &[DescriptorProto], fields: [&[FieldDescriptorProto]; 2]) -> Vec<Role> {
    let groups = fields.into_iter().flatten().filter(|it| it.r#type() == Type::Group);
    let groups: BTreeSet<&str> = groups.filter_map(|it| it.type_name().rsplit('.').next()).collect();
    let bodies = messages.iter().map(|it| it.name()).zip(0..).filter(|it| groups.contains(it.0));
    let mut bodies: BTreeMap<&str, usize> = bodies.collect();
    let role = |message: &DescriptorProto| {
        let held = message.name().strip_suffix(PLACEHOLDER_SUFFIX).filter(|_| message.field.is_empty());
        match held.and_then(|it| bodies.remove(it)) {
            Some(group) => Role::Placeholder(group),
            None if is_implied_entry(message) => Role::ImpliedEntry,
            None if is_map_entry(message) => Role::DeclaredEntry,
            None if groups.contains(message.name()) => Role::Group,
            None => Role::Message,
        }
    };
    messages.iter().map(role).collect()
}

/// The positions of the messages in the order of their indexes. A group takes the place of its placeholder.
pub(super) fn order(roles: &[Role]) -> Vec<usize> {
    let mut is_placed = vec![false; roles.len()];
    let mut order = Vec::with_capacity(roles.len());
    for (position, role) in roles.iter().enumerate() {
        match *role {
            Role::Placeholder(group) => {
                is_placed[group] = true;
                order.push(group);
            }
            _ if role.is_declared() => order.push(position),
            _ => {}
        }
    }
    order.extend((0..roles.len()).filter(|&it| !roles[it].is_declared() && !is_placed[it]));
    order
}

/// The number of leading messages that affect the index of a declared message.
pub(super) fn counted(roles: &[Role]) -> usize {
    roles.iter().rposition(|it| it.is_declared() && !it.is_entry()).map_or(0, |last| last + 1)
}

/// Whether a declared entry or a placeholder precedes a message, in this scope or below it.
pub(super) fn has_counted_entries(
    messages: &[DescriptorProto],
    fields: [&[FieldDescriptorProto]; 2],
) -> bool {
    let roles = roles(messages, fields);
    roles[..counted(&roles)].iter().any(|it| matches!(it, Role::DeclaredEntry | Role::Placeholder(_)))
        || messages.iter().any(|it| has_counted_entries(&it.nested_type, [&it.field, &it.extension]))
}

/// Puts the messages of a parsed text in the order that a descriptor needs for the same indexes.
pub(super) fn arrange_for_descriptor(file: &mut FileDescriptorProto) {
    for_each_scope(file, &mut |messages, fields| {
        let order = order(&roles(messages, fields));
        *messages = order.into_iter().map(|it| std::mem::take(&mut messages[it])).collect();
    });
}

/// Prepares a descriptor for printing. Text cannot declare the body of a group apart from its field.
pub(super) fn add_placeholders(file: &mut FileDescriptorProto) {
    for_each_scope(file, &mut |messages, fields| {
        let roles = roles(messages, fields);
        for position in (0..counted(&roles)).filter(|&it| roles[it] == Role::Group) {
            let name = Some(format!("{}{PLACEHOLDER_SUFFIX}", messages[position].name()));
            let placeholder = DescriptorProto { name, ..Default::default() };
            let group = std::mem::replace(&mut messages[position], placeholder);
            messages.push(group);
        }
    });
}

/// Takes their indexes from all entries, so that the file is printed with `map<>` fields.
pub(super) fn fold_entries(file: &mut FileDescriptorProto) {
    for_each_scope(file, &mut |messages, [fields, _]| {
        let names: BTreeSet<String> = fields.iter().map(|it| literal::entry_name(it.name())).collect();
        for entry in messages.iter_mut().filter(|it| is_map_entry(it) && names.contains(it.name())) {
            entry.options = Some(MessageOptions { map_entry: Some(true), ..Default::default() });
        }
        // An entry with another name than protoc's stays a declaration.
        messages.sort_by_key(|it| is_map_entry(it) && !is_implied_entry(it));
    });
}

/// Gets the messages of a file or message, and its fields and extensions.
type ScopeVisitor<'a> = dyn FnMut(&mut Vec<DescriptorProto>, [&[FieldDescriptorProto]; 2]) + 'a;

fn for_each_scope(file: &mut FileDescriptorProto, visit: &mut ScopeVisitor<'_>) {
    visit_scope(&mut file.message_type, [&[], &file.extension], visit);
}

fn visit_scope(
    messages: &mut Vec<DescriptorProto>,
    fields: [&[FieldDescriptorProto]; 2],
    visit: &mut ScopeVisitor<'_>,
) {
    visit(messages, fields);
    for message in messages {
        visit_scope(&mut message.nested_type, [&message.field, &message.extension], visit);
    }
}
