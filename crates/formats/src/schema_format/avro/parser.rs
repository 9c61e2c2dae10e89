//! Parses a schema and its references by the rules of Avro's Java library.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::error::quoted;
use super::logical::Logical;
use super::model::{Attributes, AvroSchema, Field, Kind, Name, Node, NodeId, expand, shorten};
use super::{defaults, java_json, print};
use crate::schema_format::json_text::Json;
use crate::schema_format::schema::{PrintStyle, SchemaError, SchemaSource};

pub(super) const NAME_BYTES_MAX: usize = 1_024;
/// All uses of full names together. A short text can inherit a long namespace many times.
const TOTAL_NAME_BYTES_MAX: usize = 16 << 20;

/// These keys never become properties, not even of a type that has no use for them.
const TYPE_KEYS: &[&str] =
    &["type", "name", "namespace", "doc", "aliases", "fields", "symbols", "size", "items", "values"];
const FIELD_KEYS: &[&str] = &["name", "type", "doc", "default", "order", "aliases"];

type ParseResult<T> = Result<T, SchemaError>;

pub(super) fn parse(source: SchemaSource<'_>) -> ParseResult<AvroSchema> {
    let mut parser = Parser::default();
    for reference in source.references {
        parser.document(&reference.text).map_err(|error| match error {
            SchemaError::Invalid(reason) => {
                SchemaError::Invalid(format!("reference {}: {reason}", quoted(&reference.name)))
            }
            limit => limit,
        })?;
    }
    parser.is_strict = !source.is_stored;
    let root = parser.document(source.text)?;
    parser.nodes.shrink_to_fit();
    let schema = AvroSchema { nodes: parser.nodes, root, first_own: parser.first_own };
    if parser.is_strict {
        defaults::check(&schema)?;
        // The canonical text defines each type at its first use, which can nest it too deeply to be parsed again.
        if parser.has_forward_reference {
            Json::parse(&print::schema(&schema, PrintStyle::Canonical)).map_err(|error| {
                SchemaError::LimitExceeded(format!("with each type defined at its first use, {error}"))
            })?;
        }
    }
    Ok(schema)
}

#[derive(Default)]
struct Parser {
    nodes: Vec<Node>,
    /// The named types by full name, and the primitives without properties by keyword.
    ids: BTreeMap<Arc<str>, NodeId>,
    /// The types that are used but not yet defined.
    undefined: BTreeSet<NodeId>,
    has_forward_reference: bool,
    /// The first node of the current text.
    first_own: NodeId,
    name_bytes: usize,
    is_strict: bool,
    /// The innermost field or type in which parsing failed.
    failed_in: Option<String>,
}

impl Parser {
    fn document(&mut self, text: &str) -> ParseResult<NodeId> {
        self.first_own = self.nodes.len();
        let root =
            self.node(&java_json::parse(text)?, "").map_err(|error| match (error, &self.failed_in) {
                (SchemaError::Invalid(reason), Some(place)) => {
                    SchemaError::Invalid(format!("{place}: {reason}"))
                }
                (error, _) => error,
            })?;
        match self.undefined.first() {
            Some(&id) => invalid(format!(
                "type {} is not defined by the schema or its references",
                quoted(self.nodes[id].tag())
            )),
            None => Ok(root),
        }
    }

    fn node(&mut self, json: &Json, namespace: &str) -> ParseResult<NodeId> {
        let keyword = match json {
            Json::String(name) => return self.resolve(name, namespace),
            Json::Array(branches) => return self.union(branches, namespace),
            Json::Object(_) => string(json, "type")?,
            _ => return invalid("a type must be a string, an array or an object".to_owned()),
        };
        let kind = match keyword {
            "record" | "error" | "enum" | "fixed" => return self.definition(keyword, json, namespace),
            "array" => Kind::Array(self.node(member(json, "items")?, namespace)?),
            "map" => Kind::Map(self.node(member(json, "values")?, namespace)?),
            _ => match Kind::primitive(keyword) {
                Some(kind) => kind,
                None => return self.resolve(keyword, namespace),
            },
        };
        let attributes = Attributes { properties: properties(json, TYPE_KEYS), ..Attributes::default() };
        Ok(self.push(Node { logical: Logical::of(&kind, json), kind, name: None, attributes }))
    }

    fn push(&mut self, node: Node) -> NodeId {
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    fn resolve(&mut self, name: &str, namespace: &str) -> ParseResult<NodeId> {
        let primitive = Kind::primitive(name);
        let full = self.full_name(name, if primitive.is_some() { "" } else { namespace })?;
        if let Some(&id) = self.ids.get(&full).or_else(|| self.ids.get(name)) {
            return Ok(id);
        }
        let Some(kind) = primitive else {
            self.has_forward_reference = true;
            return Ok(self.declare(full));
        };
        self.ids.insert(full, self.nodes.len());
        Ok(self.push(Node::new(kind)))
    }

    /// Reserves the node of a named type.
    fn declare(&mut self, full: Arc<str>) -> NodeId {
        let id = self.push(Node { name: Some(Name::new(full.clone())), ..Node::new(Kind::Null) });
        self.ids.insert(full, id);
        self.undefined.insert(id);
        id
    }

    fn union(&mut self, items: &[Json], namespace: &str) -> ParseResult<NodeId> {
        let (mut branches, mut tags) = (Vec::with_capacity(items.len()), BTreeSet::new());
        for item in items {
            if matches!(item, Json::Array(_)) {
                return invalid("a union cannot directly contain a union".to_owned());
            }
            let id = self.node(item, namespace)?;
            let Node { name, kind, .. } = &self.nodes[id];
            if !tags.insert(name.as_ref().map_or_else(|| kind.keyword().into(), |it| it.full.clone())) {
                return invalid(format!("the union has {} twice", quoted(self.nodes[id].tag())));
            }
            branches.push(id);
        }
        Ok(self.push(Node::new(Kind::Union(branches))))
    }

    fn definition(&mut self, keyword: &str, json: &Json, namespace: &str) -> ParseResult<NodeId> {
        let namespace = json.get("namespace").and_then(Json::as_str).unwrap_or(namespace);
        let full = self.full_name(string(json, "name")?, namespace)?;
        full.split('.').try_for_each(|part| self.check_name(part))?;
        if Kind::primitive(&full).is_some() {
            return invalid(format!("{} is the name of a primitive type", quoted(&full)));
        }
        let id = self.ids.get(&full).copied().unwrap_or_else(|| self.declare(full.clone()));
        // The node shares its name with the key in `ids`.
        let full = self.nodes[id].name.as_ref().map_or(full, |it| it.full.clone());
        // Schemas that refer to each other can each hold a copy of a common type.
        let previous = (!self.undefined.remove(&id)).then(|| print::definition(&self.nodes, id));
        if previous.is_some() && self.is_strict && id >= self.first_own {
            return invalid(format!("type {} is defined twice; use its name the second time", quoted(&full)));
        }
        self.nodes[id] = self.named_node(keyword, json, Name::new(full.clone())).inspect_err(|_| {
            self.failed_in.get_or_insert_with(|| format!("{keyword} {}", quoted(&full)));
        })?;
        if previous.is_some_and(|previous| previous != print::definition(&self.nodes, id)) {
            return invalid(format!("type {} has two different definitions", quoted(&full)));
        }
        Ok(id)
    }

    fn named_node(&mut self, keyword: &str, json: &Json, name: Name) -> ParseResult<Node> {
        let mut attributes = self.attributes(json, TYPE_KEYS, Some(name.namespace()))?;
        for alias in &attributes.aliases {
            expand(alias, name.namespace()).split('.').try_for_each(|part| self.check_name(part))?;
        }
        let kind = match keyword {
            "enum" => {
                attributes.properties.retain(|(key, _)| key != "default");
                self.enumeration(json)?
            }
            "fixed" => match java_json::natural(json, "size") {
                Some(size) => Kind::Fixed(size),
                None => return invalid(format!("\"size\" must be an integer from 0 to {}", i32::MAX)),
            },
            _ => Kind::Record { fields: self.fields(json, &name)?, is_error: keyword == "error" },
        };
        Ok(Node { logical: Logical::of(&kind, json), kind, name: Some(name), attributes })
    }

    fn enumeration(&self, json: &Json) -> ParseResult<Kind> {
        let (symbols, mut seen) = (strings(json, "symbols")?, BTreeSet::new());
        for symbol in &symbols {
            self.check_name(symbol)?;
            if !seen.insert(symbol.as_str()) {
                return invalid(format!("symbol {} is defined twice", quoted(symbol)));
            }
        }
        let default = json.get("default").and_then(Json::as_str);
        if self.is_strict
            && let Some(default) = default
            && !seen.contains(default)
        {
            return invalid(format!("the default {} is not one of the symbols", quoted(default)));
        }
        Ok(Kind::Enum { symbols, default: default.map(str::to_owned) })
    }

    fn fields(&mut self, json: &Json, record: &Name) -> ParseResult<Vec<Field>> {
        let items = array(json, "fields")?;
        let (mut fields, mut seen) = (Vec::with_capacity(items.len()), BTreeSet::new());
        for item in items {
            let name = string(item, "name")?;
            self.check_name(name)?;
            if !seen.insert(name) {
                return invalid(format!("field {} is defined twice", quoted(name)));
            }
            fields.push(self.field(name, item, record.namespace()).inspect_err(|_| {
                self.failed_in.get_or_insert_with(|| {
                    format!("field {} of record {}", quoted(name), quoted(&record.full))
                });
            })?);
        }
        Ok(fields)
    }

    fn field(&mut self, name: &str, json: &Json, namespace: &str) -> ParseResult<Field> {
        let node = self.node(member(json, "type")?, namespace)?;
        let mut default = json.get("default").cloned();
        if let (Kind::Float | Kind::Double, Some(Json::String(text))) = (&self.nodes[node].kind, &default)
            && let Ok(value) = text.parse()
        {
            default = Some(java_json::double(value));
        }
        let order =
            match json.get("order").map(|it| it.as_str().unwrap_or("").to_ascii_lowercase()).as_deref() {
                Some("descending") => Some("descending"),
                Some("ignore") => Some("ignore"),
                Some(other) if other != "ascending" && self.is_strict => {
                    return invalid("\"order\" must be ascending, descending or ignore".to_owned());
                }
                _ => None,
            };
        Ok(Field {
            name: name.to_owned(),
            node,
            default,
            order,
            attributes: self.attributes(json, FIELD_KEYS, None)?,
        })
    }

    /// `namespace` qualifies the aliases of a type. A field has none.
    fn attributes(
        &mut self,
        json: &Json,
        reserved: &[&str],
        namespace: Option<&str>,
    ) -> ParseResult<Attributes> {
        let mut aliases = match json.get("aliases").map(|_| strings(json, "aliases")) {
            Some(Ok(aliases)) => aliases,
            // Karapace's parser does not check aliases.
            Some(Err(error)) if self.is_strict => return Err(error),
            _ => Vec::new(),
        };
        for alias in &mut aliases {
            match namespace {
                Some(namespace) => {
                    *alias = shorten(&self.full_name(alias, namespace)?, namespace).into_owned()
                }
                None => check_length(alias)?,
            }
        }
        let mut seen = BTreeSet::new();
        let mut is_first =
            Vec::from_iter(aliases.iter().map(|alias| seen.insert(alias.as_str()))).into_iter();
        aliases.retain(|_| is_first.next() == Some(true));
        let doc = json.get("doc").and_then(Json::as_str).map(str::to_owned);
        Ok(Attributes { doc, aliases, properties: properties(json, reserved) })
    }

    fn full_name(&mut self, name: &str, namespace: &str) -> ParseResult<Arc<str>> {
        let full: Arc<str> = match name.rsplit_once('.').unwrap_or((namespace, name)) {
            ("", simple) => simple.into(),
            (namespace, simple) => [namespace, simple].join(".").into(),
        };
        check_length(&full)?;
        self.name_bytes += full.len();
        if self.name_bytes > TOTAL_NAME_BYTES_MAX {
            return Err(SchemaError::LimitExceeded(format!(
                "the schema's full names exceed the limit of {TOTAL_NAME_BYTES_MAX} bytes in total"
            )));
        }
        Ok(full)
    }

    /// Like Java, and unlike the specification, this accepts the letters of every script.
    fn check_name(&self, name: &str) -> ParseResult<()> {
        let is_valid = name.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && name.chars().all(|it| it.is_alphanumeric() || it == '_');
        if self.is_strict && !is_valid {
            return invalid(format!(
                "{} is not a valid name: use letters, digits and '_', and do not start with a digit",
                quoted(name)
            ));
        }
        check_length(name)
    }
}

fn check_length(name: &str) -> ParseResult<()> {
    if name.len() > NAME_BYTES_MAX {
        return Err(SchemaError::LimitExceeded(format!(
            "the name {} has {} bytes; the limit is {NAME_BYTES_MAX}",
            quoted(name),
            name.len()
        )));
    }
    Ok(())
}

fn invalid<T>(reason: String) -> ParseResult<T> {
    Err(SchemaError::Invalid(reason))
}

fn member<'a>(json: &'a Json, key: &str) -> ParseResult<&'a Json> {
    json.get(key).ok_or_else(|| SchemaError::Invalid(format!("\"{key}\" is missing")))
}

fn string<'a>(json: &'a Json, key: &str) -> ParseResult<&'a str> {
    member(json, key)?.as_str().ok_or_else(|| SchemaError::Invalid(format!("\"{key}\" must be a string")))
}

fn array<'a>(json: &'a Json, key: &str) -> ParseResult<&'a [Json]> {
    match member(json, key)? {
        Json::Array(items) => Ok(items),
        _ => invalid(format!("\"{key}\" must be an array")),
    }
}

fn strings(json: &Json, key: &str) -> ParseResult<Vec<String>> {
    let strings: Option<_> = array(json, key)?.iter().map(|item| item.as_str().map(str::to_owned)).collect();
    strings.ok_or_else(|| SchemaError::Invalid(format!("\"{key}\" must contain only strings")))
}

fn properties(json: &Json, reserved: &[&str]) -> Vec<(String, Json)> {
    let Json::Object(members) = json else { return Vec::new() };
    members.iter().filter(|(key, _)| !reserved.contains(&key.as_str())).cloned().collect()
}
