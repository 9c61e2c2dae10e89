//! Prints a file whose options are text. The output is a schema's identity, so any change to it gives known schemas new ids.
//!
//! Records name their message by its [index](super::index), so messages are never reordered. For protoc, a `map<>` field or a group
//! takes an index too: a nested message is printed after the fields unless that would change its index there.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, ServiceDescriptorProto,
    UninterpretedOption,
};

use super::literal::{self, quote};
use super::outline::{is_map_entry, local_type};
use super::{FIELD_NUMBER_MAX, full_name, index};

/// Ends a text whose messages protoc numbers differently. An earlier ottla printed such texts from descriptors too, and without
/// this line, so it also tells that no descriptor may be matched with the text.
pub(super) const INDEX_NOTE: &str = "// Maps and groups do not count in the message indexes of records.\n";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Order {
    Declared,
    Sorted,
}

/// Each kind of declaration has its own type for its options.
macro_rules! options {
    ($declaration:expr) => {
        $declaration.options.as_ref().map_or(&[][..], |it| &it.uninterpreted_option)
    };
}
pub(super) use options;

pub(super) fn print(file: &FileDescriptorProto, order: Order) -> String {
    let is_proto3 = file.syntax() == "proto3";
    let mut printer =
        Printer { out: String::new(), indent: 0, starts_section: false, needs_note: false, is_proto3, order };
    printer.line(if is_proto3 { "syntax = \"proto3\";" } else { "syntax = \"proto2\";" });
    if !file.package().is_empty() {
        printer.line(&format!("package {};", file.package()));
    }
    printer.imports(file);
    printer.option_statements(options!(file));
    let mut scope = Scope::new(file.package().to_owned(), &file.message_type, &[], &file.extension);
    printer.types(&mut scope, &file.enum_type, &file.extension);
    printer.section();
    file.service.iter().for_each(|it| printer.service(it));
    printer.out + if printer.needs_note { INDEX_NOTE } else { "" }
}

/// The messages directly in a file or a message.
struct Scope<'a> {
    name: String,
    /// The messages by index, with `None` for those that a field declares.
    slots: Vec<Option<&'a DescriptorProto>>,
    next_slot: usize,
    /// Whether a slot before `next_slot` belongs to a field.
    has_passed_field: bool,
    /// The entry of each map and the body of each group, by the field's name.
    implied: BTreeMap<&'a str, &'a DescriptorProto>,
}

impl<'a> Scope<'a> {
    fn new(
        name: String,
        messages: &'a [DescriptorProto],
        fields: &'a [FieldDescriptorProto],
        extensions: &'a [FieldDescriptorProto],
    ) -> Scope<'a> {
        let mut slots: Vec<_> = messages.iter().map(Some).collect();
        let (mut indexes, mut implied) = (BTreeMap::new(), BTreeMap::new());
        indexes.extend(messages.iter().map(|it| it.name()).zip(0..));
        let roles = index::roles(messages, [fields, extensions]);
        let counted = index::counted(&roles);
        for field in fields.iter().chain(extensions) {
            let Some(&index) = indexes.get(local_type(&name, field)) else { continue };
            if index < counted && roles[index] == index::Role::DeclaredEntry {
                continue;
            }
            let declares =
                |message: &mut &DescriptorProto| field.r#type() == Type::Group || is_map(field, message);
            let slot: &mut Option<_> = &mut slots[index];
            implied.extend(slot.take_if(declares).map(|it| (field.name(), it)));
        }
        Scope { name, slots, next_slot: 0, has_passed_field: false, implied }
    }
}

fn is_map(field: &FieldDescriptorProto, entry: &DescriptorProto) -> bool {
    field.label() == Label::Repeated
        && field.extendee.is_none()
        && entry.name() == literal::entry_name(field.name())
        && is_map_entry(entry)
}

/// A proto3 `optional` field has a oneof only in the descriptor.
pub(super) fn oneof_index(field: &FieldDescriptorProto) -> Option<usize> {
    field.oneof_index.filter(|_| !field.proto3_optional()).map(|it| it as usize)
}

pub(super) fn type_name(field: &FieldDescriptorProto) -> String {
    match field.type_name() {
        "" => field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase(),
        name => name.to_owned(),
    }
}

/// What precedes the path in each import statement.
pub(super) fn import_modifiers(file: &FileDescriptorProto) -> Vec<&'static str> {
    let mut modifiers = vec![""; file.dependency.len()];
    for (indexes, modifier) in [(&file.weak_dependency, "weak "), (&file.public_dependency, "public ")] {
        for &index in indexes.iter().filter(|&&it| (it as usize) < file.dependency.len()) {
            modifiers[index as usize] = modifier;
        }
    }
    modifiers
}

fn range(first: i32, last: i32, max: i32) -> String {
    match last {
        _ if last == first => first.to_string(),
        _ if last >= max => format!("{first} to max"),
        _ => format!("{first} to {last}"),
    }
}

/// A sort key, by number and then by text. One type for all declarations compiles one sort.
type SortKey = (i32, String);

fn by_number(number: i32) -> SortKey {
    (number, String::new())
}

impl Order {
    /// Items with equal keys, such as the values of a repeated option, keep their order.
    fn arrange<'a, T>(self, items: &'a [T], key: &dyn Fn(&T) -> SortKey) -> Vec<&'a T> {
        if self == Order::Declared {
            return items.iter().collect();
        }
        let mut keys: Vec<(SortKey, usize)> = items.iter().map(key).zip(0..).collect();
        keys.sort_unstable();
        keys.iter().map(|it| &items[it.1]).collect()
    }
}

struct Printer {
    out: String,
    indent: usize,
    starts_section: bool,
    needs_note: bool,
    is_proto3: bool,
    order: Order,
}

impl Printer {
    /// Puts a blank line before the next line, unless that is the first or the last of its block.
    fn section(&mut self) {
        self.starts_section = !self.out.ends_with("{\n");
    }

    fn line(&mut self, text: &str) {
        if std::mem::take(&mut self.starts_section) {
            self.out.push('\n');
        }
        for line in text.lines() {
            self.out.extend([&"  ".repeat(self.indent), line, "\n"]);
        }
    }

    fn open(&mut self, head: &str) {
        self.line(&format!("{head} {{"));
        self.indent += 1;
    }

    fn close(&mut self) {
        self.indent -= 1;
        self.starts_section = false;
        if self.out.ends_with("{\n") {
            self.out.insert(self.out.len() - 1, '}');
        } else {
            self.line("}");
        }
    }

    fn imports(&mut self, file: &FileDescriptorProto) {
        let imports = file.dependency.iter().zip(import_modifiers(file));
        let lines: Vec<_> =
            imports.map(|(path, modifier)| format!("import {modifier}{};", quote(path.as_bytes()))).collect();
        self.section();
        let mut seen = BTreeSet::new();
        for line in self.order.arrange(&lines, &|it| (0, it.clone())) {
            if seen.insert(line.as_str()) {
                self.line(line);
            }
        }
    }

    fn assignments(&self, options: &[UninterpretedOption]) -> Vec<String> {
        let options = self.order.arrange(options, &|it| (0, literal::option_name(it)));
        options
            .iter()
            .map(|it| format!("{} = {}", literal::option_name(it), literal::option_value(it)))
            .collect()
    }

    fn option_statements(&mut self, options: &[UninterpretedOption]) {
        self.section();
        for assignment in self.assignments(options) {
            self.line(&format!("option {assignment};"));
        }
        self.section();
    }

    fn option_list(&self, mut assignments: Vec<String>, options: &[UninterpretedOption]) -> String {
        assignments.extend(self.assignments(options));
        match &assignments[..] {
            [] => String::new(),
            [only] => format!(" [{only}]"),
            _ => format!(" [\n  {}\n]", assignments.join(",\n  ")),
        }
    }

    fn reserved(&mut self, ranges: &[(i32, i32)], max: i32, names: &[String]) {
        let ranges = self.order.arrange(ranges, &|it| by_number(it.0));
        let ranges: Vec<_> = ranges.iter().map(|it| range(it.0, it.1, max)).collect();
        let names =
            self.order.arrange(names, &|it| (0, it.clone())).iter().map(|it| quote(it.as_bytes())).collect();
        for list in [ranges, names].iter().filter(|it| !it.is_empty()) {
            self.line(&format!("reserved {};", list.join(", ")));
        }
    }

    /// Prints the messages up to the next one that a field declares.
    fn messages(&mut self, scope: &mut Scope<'_>) {
        while let Some(Some(message)) = scope.slots.get(scope.next_slot) {
            scope.next_slot += 1;
            self.needs_note |= scope.has_passed_field;
            self.message(&format!("message {}", message.name()), &scope.name, message);
        }
    }

    /// Prints the messages that must precede those which `fields` declare.
    fn claim_slots(&mut self, scope: &mut Scope<'_>, fields: &[&FieldDescriptorProto]) {
        for field in fields {
            if scope.implied.contains_key(field.name()) {
                self.messages(scope);
                scope.next_slot += 1;
                scope.has_passed_field = true;
            }
        }
    }

    fn types(
        &mut self,
        scope: &mut Scope<'_>,
        enums: &[EnumDescriptorProto],
        extensions: &[FieldDescriptorProto],
    ) {
        self.section();
        self.messages(scope);
        enums.iter().for_each(|it| self.enumeration(it));
        self.section();
        let order =
            if extensions.iter().any(|it| it.r#type() == Type::Group) { Order::Declared } else { self.order };
        let extensions = order.arrange(extensions, &|it| (it.number(), it.extendee().to_owned()));
        for block in extensions.chunk_by(|a, b| a.extendee == b.extendee && b.r#type() != Type::Group) {
            self.claim_slots(scope, block);
            self.open(&format!("extend {}", block[0].extendee()));
            block.iter().for_each(|it| self.field(scope, it));
            self.close();
        }
        self.messages(scope);
    }

    fn message(&mut self, head: &str, parent: &str, message: &DescriptorProto) {
        let mut scope = Scope::new(
            full_name(parent, message.name()),
            &message.nested_type,
            &message.field,
            &message.extension,
        );
        self.open(head);
        let reserved: Vec<_> =
            message.reserved_range.iter().map(|it| (it.start(), it.end().saturating_sub(1))).collect();
        self.reserved(&reserved, FIELD_NUMBER_MAX, &message.reserved_name);
        self.option_statements(options!(message));
        self.fields(&mut scope, message);
        self.section();
        for it in self.order.arrange(&message.extension_range, &|it| by_number(it.start())) {
            let (first, last) = (it.start(), it.end().saturating_sub(1));
            let options = self.option_list(Vec::new(), options!(it));
            self.line(&format!("extensions {}{options};", range(first, last, FIELD_NUMBER_MAX)));
        }
        self.types(&mut scope, &message.enum_type, &message.extension);
        self.close();
    }

    fn fields(&mut self, scope: &mut Scope<'_>, message: &DescriptorProto) {
        // A group can be a record's message, so it must not trade its index with another group or a map.
        let is_fixed = scope.implied.len() > 1 && message.field.iter().any(|it| it.r#type() == Type::Group);
        let order = if is_fixed { Order::Declared } else { self.order };
        let fields = order.arrange(&message.field, &|it| by_number(it.number()));
        let mut members = vec![Vec::new(); message.oneof_decl.len()];
        for &field in &fields {
            if let Some(index) = oneof_index(field) {
                members[index].push(field);
            }
        }
        let (early, late): (Vec<_>, Vec<_>) =
            fields.into_iter().partition(|it| is_fixed || oneof_index(it).is_none());
        for field in early.into_iter().chain(late) {
            let Some(index) = oneof_index(field) else {
                self.claim_slots(scope, &[field]);
                self.field(scope, field);
                continue;
            };
            let (oneof, members) = (&message.oneof_decl[index], std::mem::take(&mut members[index]));
            if !members.is_empty() {
                if self.out.ends_with(";\n") {
                    self.section();
                }
                self.claim_slots(scope, &members);
                self.open(&format!("oneof {}", oneof.name()));
                self.option_statements(options!(oneof));
                members.iter().for_each(|it| self.field(scope, it));
                self.close();
            }
        }
    }

    fn field(&mut self, scope: &Scope<'_>, field: &FieldDescriptorProto) {
        let label = match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            _ if field.proto3_optional() || (!self.is_proto3 && field.oneof_index.is_none()) => "optional ",
            _ => "",
        };
        let default = literal::default_value(field).map(|it| format!("default = {it}"));
        // Some clients send the JSON name of every field, and others only those that the text sets.
        let json_name = field.json_name.as_ref().filter(|it| **it != literal::camel_case(field.name()));
        let json_name = json_name.map(|it| format!("json_name = {}", quote(it.as_bytes())));
        let options = self.option_list(default.into_iter().chain(json_name).collect(), options!(field));
        let (name, number) = (field.name(), field.number());
        match scope.implied.get(name) {
            Some(body) if field.r#type() == Type::Group => {
                self.message(&format!("{label}group {} = {number}{options}", body.name()), &scope.name, body);
            }
            Some(entry) => {
                let types: Vec<_> = entry.field.iter().map(type_name).collect();
                self.line(&format!("map<{}> {name} = {number}{options};", types.join(", ")));
            }
            None => self.line(&format!("{label}{} {name} = {number}{options};", type_name(field))),
        }
    }

    fn enumeration(&mut self, item: &EnumDescriptorProto) {
        self.open(&format!("enum {}", item.name()));
        let reserved: Vec<_> = item.reserved_range.iter().map(|it| (it.start(), it.end())).collect();
        self.reserved(&reserved, i32::MAX, &item.reserved_name);
        self.option_statements(options!(item));
        // The first value is the default, so it stays first.
        let (first, rest) = item.value.split_at(item.value.len().min(1));
        for value in first.iter().chain(self.order.arrange(rest, &|it| by_number(it.number()))) {
            let options = self.option_list(Vec::new(), options!(value));
            self.line(&format!("{} = {}{options};", value.name(), value.number()));
        }
        self.close();
    }

    fn service(&mut self, service: &ServiceDescriptorProto) {
        self.open(&format!("service {}", service.name()));
        self.option_statements(options!(service));
        for method in &service.method {
            let [input, output] = [method.client_streaming(), method.server_streaming()]
                .map(|it| if it { "stream " } else { "" });
            let head = format!(
                "rpc {} ({input}{}) returns ({output}{})",
                method.name(),
                method.input_type(),
                method.output_type()
            );
            if options!(method).is_empty() {
                self.line(&(head + ";"));
            } else {
                self.open(&head);
                self.option_statements(options!(method));
                self.close();
            }
        }
        self.close();
    }
}
