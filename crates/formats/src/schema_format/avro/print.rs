//! Prints a schema as Avro's Java library does. The GUID is a hash of this text, so every byte counts.
//!
//! A named type is defined at its first use. That can nest a chain of them to any depth, so the printer keeps its own stack.

use std::collections::BTreeSet;
use std::fmt::Write;

use super::defaults;
use super::model::{Attributes, AvroSchema, Field, Kind, Name, Node, NodeId, expand};
use crate::schema_format::json_text::{Json, write_string};
use crate::schema_format::schema::PrintStyle;

pub(super) fn schema(schema: &AvroSchema, style: PrintStyle) -> String {
    let first = if style == PrintStyle::Resolved { 0 } else { schema.first_own };
    printer(schema, first, style == PrintStyle::Normalized).print(schema.root)
}

/// The normal form with all references inlined, as a serializer sends the schema of a generated class.
pub(super) fn meaning(schema: &AvroSchema) -> String {
    printer(schema, 0, true).print(schema.root)
}

/// The [`meaning`] of the text that Confluent's registry stores when it normalizes this schema. Its references stay as they are.
pub(super) fn meaning_after_confluent(schema: &AvroSchema) -> String {
    Printer { first_lossy: Some(schema.first_own), ..printer(schema, 0, true) }.print(schema.root)
}

/// The named types before `first` stay names.
fn printer(schema: &AvroSchema, first: NodeId, is_normalized: bool) -> Printer<'_> {
    Printer {
        nodes: &schema.nodes,
        to_define: (first..schema.nodes.len()).collect(),
        full_names: schema.nodes.iter().map(Node::tag).collect(),
        is_normalized,
        ..Printer::default()
    }
}

/// Prints one named type for comparison, with the types inside it as names.
pub(super) fn definition(nodes: &[Node], id: NodeId) -> String {
    Printer { nodes, to_define: BTreeSet::from([id]), is_normalized: true, ..Printer::default() }.print(id)
}

/// The strings of `Type` and `Field` are the enclosing namespace. The flag of a field is whether its record is printed with losses.
enum Step<'a> {
    Type(NodeId, &'a str),
    TypeEnd(&'a Node),
    Field(&'a Field, &'a str, bool),
    FieldEnd(&'a Field, bool),
    ListEnd,
}

#[derive(Default)]
struct Printer<'a> {
    nodes: &'a [Node],
    to_define: BTreeSet<NodeId>,
    full_names: BTreeSet<&'a str>,
    is_normalized: bool,
    /// The types from this one on lose what Confluent's normalization drops.
    first_lossy: Option<NodeId>,
    steps: Vec<Step<'a>>,
    out: String,
}

impl<'a> Printer<'a> {
    fn print(mut self, root: NodeId) -> String {
        self.start_type(root, "");
        while let Some(step) = self.steps.pop() {
            match step {
                Step::Type(id, namespace) => self.start_type(id, namespace),
                Step::TypeEnd(node) => {
                    self.properties(&node.attributes);
                    self.aliases(&node.attributes, node.name.as_ref().map_or("", Name::namespace));
                    self.out.push('}');
                }
                Step::Field(field, namespace, is_lossy) => {
                    self.open('{');
                    self.member("name", Some(&field.name));
                    self.key("type");
                    self.steps.extend([Step::FieldEnd(field, is_lossy), Step::Type(field.node, namespace)]);
                }
                Step::FieldEnd(field, is_lossy) => self.end_field(field, is_lossy),
                Step::ListEnd => self.out.push(']'),
            }
        }
        self.out
    }

    fn start_type(&mut self, id: NodeId, mut namespace: &'a str) {
        let node = &self.nodes[id];
        match (&node.name, &node.kind) {
            (Some(name), _) if !self.to_define.remove(&id) => return self.reference(name, namespace),
            (Some(_), _) | (_, Kind::Array(_) | Kind::Map(_)) => {}
            (_, Kind::Union(branches)) => {
                self.open_list();
                return self.steps.extend(branches.iter().rev().map(|id| Step::Type(*id, namespace)));
            }
            (_, kind) if node.attributes.properties.is_empty() => return self.string(kind.keyword()),
            _ => {}
        }
        self.open('{');
        self.steps.push(Step::TypeEnd(node));
        let is_lossy = self.first_lossy.is_some_and(|first| id >= first);
        let is_error = !is_lossy && matches!(node.kind, Kind::Record { is_error: true, .. });
        self.member("type", Some(if is_error { "error" } else { node.kind.keyword() }));
        if let Some(name) = &node.name {
            self.member("name", Some(name.simple()));
            self.member("namespace", Some(name.namespace()).filter(|own| *own != namespace));
            self.member("doc", node.attributes.doc.as_deref().filter(|it| !is_lossy || !it.is_empty()));
            namespace = name.namespace();
        }
        match &node.kind {
            Kind::Fixed(size) => _ = write!(self.out, ",\"size\":{size}"),
            Kind::Enum { symbols, default } => {
                self.key("symbols");
                self.open('[');
                symbols.iter().for_each(|symbol| self.string(symbol));
                self.out.push(']');
                self.member("default", default.as_deref());
            }
            Kind::Array(item) | Kind::Map(item) => {
                self.key(if matches!(node.kind, Kind::Map(_)) { "values" } else { "items" });
                self.steps.push(Step::Type(*item, namespace));
            }
            Kind::Record { fields, .. } => {
                self.key("fields");
                self.open_list();
                self.steps.extend(fields.iter().rev().map(|field| Step::Field(field, namespace, is_lossy)));
            }
            _ => {}
        }
    }

    fn end_field(&mut self, field: &Field, is_lossy: bool) {
        self.member("doc", field.attributes.doc.as_deref());
        let default = match &field.default {
            Some(default) if is_lossy => defaults::after_confluent(self.nodes, field.node, default),
            default => default.clone(),
        };
        if let Some(default) = default {
            self.key("default");
            self.normalized(default).write(&mut self.out);
        }
        self.member("order", field.order);
        self.aliases(&field.attributes, "");
        self.properties(&field.attributes);
        self.out.push('}');
    }

    fn reference(&mut self, name: &Name, namespace: &str) {
        // A type without a namespace needs a leading dot where its bare name would mean another type.
        if name.namespace().is_empty()
            && self.full_names.contains(format!("{namespace}.{}", name.full).as_str())
        {
            self.string(&format!(".{}", name.full));
        } else {
            self.string(relative_name(&name.full, namespace));
        }
    }

    fn aliases(&mut self, attributes: &Attributes, namespace: &str) {
        if attributes.aliases.is_empty() {
            return;
        }
        let mut aliases: Vec<&str> = attributes.aliases.iter().map(String::as_str).collect();
        if self.is_normalized {
            aliases.sort_by(|a, b| {
                if a.contains('.') || b.contains('.') {
                    expand(a, namespace).cmp(&expand(b, namespace))
                } else {
                    a.cmp(b)
                }
            });
        }
        self.key("aliases");
        self.open('[');
        for alias in aliases {
            let alias = &*expand(alias, namespace);
            match (namespace, alias.contains('.')) {
                ("", _) => self.string(alias),
                (_, true) => self.string(relative_name(alias, namespace)),
                // Java omits the dot, but the stored text would then move the alias into the type's namespace.
                (_, false) => self.string(&format!(".{alias}")),
            }
        }
        self.out.push(']');
    }

    fn properties(&mut self, attributes: &Attributes) {
        if let Json::Object(properties) = self.normalized(Json::Object(attributes.properties.clone())) {
            for (key, value) in properties {
                self.key(&key);
                value.write(&mut self.out);
            }
        }
    }

    fn normalized(&self, mut json: Json) -> Json {
        if self.is_normalized {
            json.sort_keys();
        }
        json
    }

    fn member(&mut self, key: &str, value: Option<&str>) {
        if let Some(value) = value {
            self.key(key);
            self.string(value);
        }
    }

    fn key(&mut self, key: &str) {
        self.string(key);
        self.out.push(':');
    }

    fn string(&mut self, text: &str) {
        self.separate();
        write_string(&mut self.out, text);
    }

    fn open_list(&mut self) {
        self.open('[');
        self.steps.push(Step::ListEnd);
    }

    fn open(&mut self, bracket: char) {
        self.separate();
        self.out.push(bracket);
    }

    fn separate(&mut self) {
        if !matches!(self.out.as_bytes().last(), None | Some(b'[' | b'{' | b':')) {
            self.out.push(',');
        }
    }
}

/// Omits the enclosing namespace, unless that leaves a keyword.
fn relative_name<'a>(full: &'a str, namespace: &str) -> &'a str {
    match full.rsplit_once('.') {
        Some((_, "record" | "enum" | "fixed" | "array" | "map" | "union")) => full,
        Some((own, simple)) if own == namespace && Kind::primitive(simple).is_none() => simple,
        _ => full,
    }
}
