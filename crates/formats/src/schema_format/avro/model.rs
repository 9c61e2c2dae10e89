//! A parsed schema. Types refer to each other by index, so recursive types need no pointers and dropping a long chain does not recurse.

use std::borrow::Cow;
use std::sync::Arc;

use super::error::quoted;
use super::logical::Logical;
use crate::schema_format::json_text::Json;

/// An index into [`AvroSchema::nodes`].
pub(super) type NodeId = usize;

pub(super) struct AvroSchema {
    pub(super) nodes: Vec<Node>,
    pub(super) root: NodeId,
    /// The named types before this index are defined by referenced schemas.
    pub(super) first_own: NodeId,
}

impl AvroSchema {
    /// Confluent's serializers write a top-level `bytes` value as it is, without a length.
    pub(super) fn is_raw_bytes(&self) -> bool {
        matches!(self.nodes[self.root].kind, Kind::Bytes)
    }
}

pub(super) struct Node {
    pub(super) kind: Kind,
    /// Records, enums and fixed types have a name.
    pub(super) name: Option<Name>,
    pub(super) logical: Option<Logical>,
    pub(super) attributes: Attributes,
}

/// The explicit tag spares the validator the decoding of a niche for every value.
#[repr(u8)]
pub(super) enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Fixed(usize),
    Enum { symbols: Vec<String>, default: Option<String> },
    Array(NodeId),
    Map(NodeId),
    Union(Vec<NodeId>),
    Record { fields: Vec<Field>, is_error: bool },
}

const PRIMITIVES: [Kind; 8] =
    [Kind::Null, Kind::Boolean, Kind::Int, Kind::Long, Kind::Float, Kind::Double, Kind::Bytes, Kind::String];

pub(super) struct Field {
    pub(super) name: String,
    pub(super) node: NodeId,
    pub(super) default: Option<Json>,
    /// The sort order, unless it is `ascending`.
    pub(super) order: Option<&'static str>,
    pub(super) attributes: Attributes,
}

#[derive(Default)]
pub(super) struct Attributes {
    pub(super) doc: Option<String>,
    /// A type's aliases are [`shorten`]ed, because each would otherwise hold a copy of its namespace.
    pub(super) aliases: Vec<String>,
    pub(super) properties: Vec<(String, Json)>,
}

pub(super) struct Name {
    pub(super) full: Arc<str>,
    simple_at: usize,
}

impl Name {
    pub(super) fn new(full: Arc<str>) -> Name {
        Name { simple_at: full.rfind('.').map_or(0, |dot| dot + 1), full }
    }

    pub(super) fn simple(&self) -> &str {
        &self.full[self.simple_at..]
    }

    pub(super) fn namespace(&self) -> &str {
        &self.full[..self.simple_at.saturating_sub(1)]
    }
}

/// The only spelling of a full name in a namespace. A leading dot marks a name without a namespace.
pub(super) fn shorten<'a>(full: &'a str, namespace: &str) -> Cow<'a, str> {
    match full.rsplit_once('.') {
        _ if namespace.is_empty() => full.into(),
        Some((own, simple)) if own == namespace => simple.into(),
        Some(_) => full.into(),
        None => format!(".{full}").into(),
    }
}

/// The inverse of [`shorten`].
pub(super) fn expand<'a>(short: &'a str, namespace: &str) -> Cow<'a, str> {
    match short.rsplit_once('.') {
        _ if namespace.is_empty() => short.into(),
        Some(("", simple)) => simple.into(),
        Some(_) => short.into(),
        None => [namespace, short].join(".").into(),
    }
}

impl Kind {
    pub(super) fn keyword(&self) -> &'static str {
        match self {
            Kind::Null => "null",
            Kind::Boolean => "boolean",
            Kind::Int => "int",
            Kind::Long => "long",
            Kind::Float => "float",
            Kind::Double => "double",
            Kind::Bytes => "bytes",
            Kind::String => "string",
            Kind::Fixed(_) => "fixed",
            Kind::Enum { .. } => "enum",
            Kind::Array(_) => "array",
            Kind::Map(_) => "map",
            Kind::Union(_) => "union",
            Kind::Record { .. } => "record",
        }
    }

    pub(super) fn primitive(keyword: &str) -> Option<Kind> {
        PRIMITIVES.into_iter().find(|kind| kind.keyword() == keyword)
    }
}

/// The kinds of JSON value, which tell the branches of most unions apart.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum JsonKind {
    Null,
    Bool,
    Number,
    String,
    Array,
    Object,
}

impl Node {
    pub(super) fn new(kind: Kind) -> Node {
        Node { kind, name: None, logical: None, attributes: Attributes::default() }
    }

    /// The name of the type as a branch of a union, in which it is unique.
    pub(super) fn tag(&self) -> &str {
        self.name.as_ref().map_or(self.kind.keyword(), |name| &name.full)
    }

    /// Names the type in a message.
    pub(super) fn describe(&self) -> String {
        match &self.name {
            Some(name) => format!("{} {}", self.kind.keyword(), quoted(&name.full)),
            None => self.kind.keyword().to_owned(),
        }
    }

    /// What a value is converted to, apart from exceptions such as NaN.
    pub(super) fn json_kind(&self) -> JsonKind {
        match self.kind {
            _ if self.logical.is_some() => JsonKind::String,
            Kind::Null => JsonKind::Null,
            Kind::Boolean => JsonKind::Bool,
            Kind::Int | Kind::Long | Kind::Float | Kind::Double => JsonKind::Number,
            Kind::Bytes | Kind::String | Kind::Fixed(_) | Kind::Enum { .. } => JsonKind::String,
            Kind::Array(_) => JsonKind::Array,
            Kind::Map(_) | Kind::Union(_) | Kind::Record { .. } => JsonKind::Object,
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let field_bytes = |field: &Field| {
            field.name.len() + field.default.as_ref().map_or(0, json_bytes) + field.attributes.memory_bytes()
        };
        let content_bytes = match &self.kind {
            Kind::Enum { symbols, .. } => strings_bytes(symbols),
            Kind::Union(branches) => size_of_val(&branches[..]),
            Kind::Record { fields, .. } => {
                size_of_val(&fields[..]) + fields.iter().map(field_bytes).sum::<usize>()
            }
            _ => 0,
        };
        size_of::<Node>() + self.tag().len() + self.attributes.memory_bytes() + content_bytes
    }
}

impl Attributes {
    fn memory_bytes(&self) -> usize {
        strings_bytes(self.doc.as_slice()) + strings_bytes(&self.aliases) + members_bytes(&self.properties)
    }
}

fn strings_bytes(strings: &[String]) -> usize {
    strings.iter().map(|text| size_of::<String>() + text.len()).sum()
}

fn members_bytes(members: &[(String, Json)]) -> usize {
    members.iter().map(|(key, value)| size_of::<String>() + key.len() + json_bytes(value)).sum()
}

fn json_bytes(json: &Json) -> usize {
    let content_bytes = match json {
        Json::Null | Json::Bool(_) => 0,
        Json::Number(text) => text.len(),
        Json::String(text) => text.len(),
        Json::Array(items) => items.iter().map(json_bytes).sum(),
        Json::Object(members) => members_bytes(members),
    };
    size_of::<Json>() + content_bytes
}
