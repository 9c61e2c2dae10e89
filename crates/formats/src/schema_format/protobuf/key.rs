//! Writes the key of a file whose options are text. Keys are compared and never stored, so their syntax can change.
//!
//! A key always has each field's number, label and type, and the index of each message, unless [`Rules`] asks for a loss.

use std::collections::BTreeMap;
use std::fmt::Write;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
};

use super::index::{self, Role};
use super::outline::local_type;
use super::print::{import_modifiers, oneof_index, options, type_name};
use super::{FIELD_NUMBER_MAX, full_name, literal, option_key};

#[derive(Clone, Copy)]
pub(super) struct Rules {
    pub(super) form: Form,
    /// Gives no index to entries and groups, as if the file were text with `map<>` fields.
    pub(super) is_folded: bool,
    pub(super) loss: Loss,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Form {
    /// Keeps the order of imports and reserved numbers, and every declared entry.
    Text,
    /// As `Text`, for the text that other registries print from a descriptor: it declares all entries.
    Descriptor,
    /// Keeps the order of fields and enum values.
    Meaning,
    Normalized,
}

/// What a registry loses when it stores a request. The key of a request with this loss is that of the stored text without one.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Loss {
    None,
    /// Weak imports. Normalization also rounds numbers and sorts all values of an enum. A descriptor also loses its custom options,
    /// and its groups become messages.
    Confluent {
        is_descriptor: bool,
        is_normalized: bool,
    },
    /// Up to 7.0.0, a descriptor kept only its types and a few options, and a proto3 `optional` field became a oneof.
    /// `extends_ranges` takes the exclusive end of a reserved range as inclusive.
    EarlyConfluent {
        extends_ranges: bool,
        keeps_deprecated: bool,
    },
    /// A descriptor keeps little more than its types and fields. `keeps_encoding` excepts defaults and `packed` from the loss.
    Karapace {
        keeps_encoding: bool,
    },
}

/// The built-in options that Confluent's registry does not read from a descriptor.
const UNKNOWN_TO_CONFLUENT: [&str; 6] = [
    "deprecated_legacy_json_field_conflicts",
    "lazy",
    "message_set_wire_format",
    "php_generic_services",
    "unverified_lazy",
    "weak",
];

const KNOWN_TO_EARLY_CONFLUENT: [&str; 6] =
    ["allow_alias", "java_multiple_files", "java_outer_classname", "java_package", "map_entry", "packed"];

/// The kind of declaration that has an option.
#[derive(Clone, Copy, PartialEq)]
enum Owner {
    File,
    Oneof,
    EnumValue,
    Other,
}

impl Loss {
    fn keeps(self, owner: Owner, option: &UninterpretedOption) -> bool {
        let Some(first) = option.name.first() else { return true };
        let name = first.name_part.trim_start_matches('.');
        match self {
            Loss::None | Loss::Confluent { is_descriptor: false, .. } => true,
            Loss::Confluent { .. } | Loss::EarlyConfluent { .. } if owner == Owner::Oneof => false,
            Loss::Confluent { .. } | Loss::EarlyConfluent { .. } if first.is_extension => {
                name.starts_with("confluent.") && literal::option_value(option) != "{}"
            }
            Loss::Confluent { .. } => !UNKNOWN_TO_CONFLUENT.contains(&name),
            Loss::EarlyConfluent { keeps_deprecated, .. } => {
                KNOWN_TO_EARLY_CONFLUENT.contains(&name) || (keeps_deprecated && name == "deprecated")
            }
            Loss::Karapace { .. } if first.is_extension => false,
            Loss::Karapace { keeps_encoding } => match owner {
                Owner::File => true,
                Owner::EnumValue => name == "deprecated" && option.identifier_value() == "true",
                Owner::Oneof | Owner::Other => keeps_encoding && name == "packed",
            },
        }
    }

    fn is_karapace(self) -> bool {
        matches!(self, Loss::Karapace { .. })
    }

    /// Whether services, extensions, their ranges and the reservations of enums are lost.
    fn keeps_only_types(self) -> bool {
        matches!(self, Loss::EarlyConfluent { .. } | Loss::Karapace { .. })
    }

    fn oneof_index(self, field: &FieldDescriptorProto) -> Option<usize> {
        match self {
            Loss::EarlyConfluent { .. } => field.oneof_index.map(|it| it as usize),
            _ => oneof_index(field),
        }
    }

    fn is_rounded(self) -> bool {
        matches!(self, Loss::Confluent { is_normalized: true, .. })
    }

    fn keeps_groups(self) -> bool {
        matches!(self, Loss::None | Loss::Confluent { is_descriptor: false, .. })
    }
}

pub(super) fn key(file: &FileDescriptorProto, rules: Rules) -> String {
    let syntax = if file.syntax() == "proto3" { 3 } else { 2 };
    let mut writer =
        Writer { out: format!("proto{syntax} {}", file.package()), rules, is_proto3: syntax == 3 };
    writer.options(Owner::File, options!(file));
    writer.imports(file);
    writer.scope(file.package(), &file.message_type, [&[], &file.extension], &[], &file.enum_type);
    for service in file.service.iter().filter(|_| !rules.loss.keeps_only_types()) {
        _ = write!(writer.out, "\nservice {}", service.name());
        writer.options(Owner::Other, options!(service));
        for it in &service.method {
            let streams = (it.client_streaming(), it.server_streaming());
            _ = write!(
                writer.out,
                "\nrpc {} {} {} {streams:?}",
                it.name(),
                it.input_type(),
                it.output_type()
            );
            writer.options(Owner::Other, options!(it));
        }
    }
    writer.out
}

struct Writer {
    out: String,
    rules: Rules,
    is_proto3: bool,
}

impl Writer {
    fn is_as_written(&self) -> bool {
        matches!(self.rules.form, Form::Text | Form::Descriptor)
    }

    fn options(&mut self, owner: Owner, options: &[UninterpretedOption]) {
        let loss = self.rules.loss;
        option_key::write(
            &mut self.out,
            options.iter().filter(|it| loss.keeps(owner, it)),
            loss.is_rounded(),
        );
    }

    fn imports(&mut self, file: &FileDescriptorProto) {
        let mut imports: Vec<_> = import_modifiers(file).into_iter().zip(&file.dependency).collect();
        match self.rules.loss {
            Loss::None => {}
            Loss::Confluent { .. } => imports.retain(|it| it.0 != "weak "),
            Loss::EarlyConfluent { .. } | Loss::Karapace { .. } => {
                imports.iter_mut().filter(|it| it.0 == "weak ").for_each(|it| it.0 = "");
            }
        }
        if self.is_as_written() {
            imports.sort_by_key(|it| it.0);
        } else {
            imports.sort();
            imports.dedup();
        }
        for (modifier, path) in imports {
            _ = write!(self.out, "\nimport {modifier}{path:?}");
        }
    }

    /// The ranges are inclusive. Parsers disagree about the value of `max` in an enum.
    fn reserved(&mut self, ranges: impl Iterator<Item = (i32, i32)>, names: &[String]) {
        let mut ranges: Vec<_> = ranges.map(|it| (it.0, it.1.min(FIELD_NUMBER_MAX.max(it.0)))).collect();
        let mut names: Vec<_> = names.iter().collect();
        if !self.is_as_written() {
            ranges.sort_unstable();
            names.sort_unstable();
        }
        if !ranges.is_empty() || !names.is_empty() {
            _ = write!(self.out, "\nreserved {ranges:?} {names:?}");
        }
    }

    fn message(&mut self, parent: &str, message: &DescriptorProto) {
        _ = write!(self.out, "\nmessage {}", message.name());
        self.options(Owner::Other, options!(message));
        let past_end =
            i32::from(!matches!(self.rules.loss, Loss::EarlyConfluent { extends_ranges: true, .. }));
        let ranges = message.reserved_range.iter().map(|it| (it.start(), it.end().saturating_sub(past_end)));
        self.reserved(ranges, &message.reserved_name);
        let mut ranges: Vec<_> =
            message.extension_range.iter().filter(|_| !self.rules.loss.keeps_only_types()).collect();
        ranges.sort_by_key(|it| it.start());
        for it in ranges {
            _ = write!(self.out, "\nextensions {} {}", it.start(), it.end().min(FIELD_NUMBER_MAX + 1));
            self.options(Owner::Other, options!(it));
        }
        let mut oneofs: Vec<_> = message.oneof_decl.iter().filter(|it| it.options.is_some()).collect();
        oneofs.sort_by_key(|it| it.name());
        for it in oneofs {
            if options!(it).iter().any(|it| self.rules.loss.keeps(Owner::Oneof, it)) {
                _ = write!(self.out, "\noneof {}", it.name());
                self.options(Owner::Oneof, options!(it));
            }
        }
        let oneofs: Vec<_> = message.oneof_decl.iter().map(|it| it.name()).collect();
        let (name, fields) = (full_name(parent, message.name()), [&message.field[..], &message.extension]);
        self.scope(&name, &message.nested_type, fields, &oneofs, &message.enum_type);
        self.out.push_str("\nend");
    }

    /// Writes the content of a file or message. `declared` has its fields and its extensions.
    fn scope(
        &mut self,
        name: &str,
        messages: &[DescriptorProto],
        declared: [&[FieldDescriptorProto]; 2],
        oneofs: &[&str],
        enums: &[EnumDescriptorProto],
    ) {
        let (roles, loss) = (index::roles(messages, declared), self.rules.loss);
        let is_inlined = |&(_, position): &(&str, usize)| match roles[position] {
            Role::Group => loss.keeps_groups(),
            role => role.is_entry() && !loss.is_karapace(),
        };
        let bodies: BTreeMap<_, _> =
            messages.iter().map(|it| it.name()).zip(0..).filter(is_inlined).collect();
        let mut is_message = vec![true; messages.len()];
        let mut extensions: Vec<_> = declared[1].iter().filter(|_| !loss.keeps_only_types()).collect();
        extensions.sort_by_key(|it| (it.extendee(), it.number()));
        for field in self.arrange(declared[0]).into_iter().chain(extensions) {
            let oneof = loss.oneof_index(field).and_then(|it| oneofs.get(it)).unwrap_or(&"");
            self.field(field, oneof);
            // A second field of the same type is written with the type's name, so that no body is written twice.
            let body = bodies.get(local_type(name, field)).copied().filter(|&it| is_message[it]);
            match body.map(|it| (it, roles[it])) {
                Some((body, Role::Group)) if field.r#type() == Type::Group => {
                    is_message[body] = false;
                    self.out.push_str("\ngroup");
                    self.message(name, &messages[body]);
                }
                Some((body, role)) if role.is_entry() && field.label() == Label::Repeated => {
                    is_message[body] = false;
                    let types: Vec<_> = messages[body].field.iter().map(type_name).collect();
                    _ = write!(self.out, "\nmap {}", types.join(" "));
                }
                _ => _ = write!(self.out, "\nof {}", type_name(field)),
            }
        }
        self.messages(name, messages, &roles, &is_message);
        enums.iter().for_each(|it| self.enumeration(it));
    }

    /// Writes the messages in the order of their indexes. Where `is_message` is false, a field has already written the content.
    fn messages(&mut self, scope: &str, messages: &[DescriptorProto], roles: &[Role], is_message: &[bool]) {
        let mut order = index::order(roles);
        if self.rules.is_folded {
            order.sort_by_key(|&it| !is_message[it]);
        }
        let count = match self.rules.form {
            Form::Text => roles.iter().filter(|it| it.is_declared()).count(),
            Form::Descriptor => order.len(),
            Form::Meaning | Form::Normalized => {
                order.iter().rposition(|&it| is_message[it] || !roles[it].is_entry()).map_or(0, |it| it + 1)
            }
        };
        for &position in &order[..count] {
            match roles[position] {
                _ if is_message[position] => self.message(scope, &messages[position]),
                Role::Group => _ = write!(self.out, "\nindex of {}", messages[position].name()),
                _ => self.out.push_str("\nindex of an entry"),
            }
        }
    }

    /// Every registry prints plain fields, then oneofs, then groups.
    fn arrange<'a>(&self, fields: &'a [FieldDescriptorProto]) -> Vec<&'a FieldDescriptorProto> {
        let mut fields: Vec<_> = fields.iter().collect();
        if self.rules.form == Form::Normalized {
            fields.sort_by_key(|it| it.number());
        }
        let is_group =
            |it: &FieldDescriptorProto| it.r#type() == Type::Group && self.rules.loss.keeps_groups();

        let mut ranks = BTreeMap::new();
        for oneof in fields.iter().filter_map(|it| self.rules.loss.oneof_index(it)) {
            let next = ranks.len() + 1;
            ranks.entry(oneof).or_insert(next);
        }
        fields.sort_by_key(|it| match self.rules.loss.oneof_index(it) {
            Some(oneof) => (ranks[&oneof], is_group(it)),
            None => (if is_group(it) { usize::MAX } else { 0 }, false),
        });
        fields
    }

    /// Writes all but the type.
    fn field(&mut self, field: &FieldDescriptorProto, oneof: &str) {
        let label =
            if field.proto3_optional() && oneof.is_empty() { "present" } else { field.label().as_str_name() };
        _ = write!(
            self.out,
            "\n{label} {} {} ({oneof}) ({})",
            field.name(),
            field.number(),
            field.extendee()
        );
        let loss = self.rules.loss;
        if let Some(default) = literal::default_value(field)
            && loss != (Loss::Karapace { keeps_encoding: false })
        {
            _ = write!(self.out, " default={}", option_key::number(&default, loss.is_rounded()));
        }
        if let Some(name) = &field.json_name
            && *name != literal::camel_case(field.name())
            && !loss.is_karapace()
        {
            _ = write!(self.out, " json={name:?}");
        }
        self.options(Owner::Other, options!(field));
    }

    fn enumeration(&mut self, item: &EnumDescriptorProto) {
        _ = write!(self.out, "\nenum {}", item.name());
        self.options(Owner::Other, options!(item));
        if !self.rules.loss.keeps_only_types() {
            self.reserved(item.reserved_range.iter().map(|it| (it.start(), it.end())), &item.reserved_name);
        }
        let mut values: Vec<_> = item.value.iter().collect();
        if self.rules.loss.is_rounded() {
            values.sort_by_key(|it| (it.number(), it.name()));
        }
        if self.rules.form == Form::Normalized && !values.is_empty() {
            // The default stays first. In proto3 it is zero, even where Confluent has sorted negative values before it.
            let default = values.iter().position(|it| self.is_proto3 && it.number() == 0).unwrap_or(0);
            values[..=default].rotate_right(1);
            values[1..].sort_by_key(|it| it.number());
        }
        for value in values {
            _ = write!(self.out, "\nvalue {} {}", value.name(), value.number());
            self.options(Owner::EnumValue, options!(value));
        }
    }
}
