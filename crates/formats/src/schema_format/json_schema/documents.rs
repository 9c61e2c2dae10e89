//! The documents of a schema: checks the form of their keywords, and resolves `$ref` among them. A URL is only ever a name.

use std::collections::BTreeMap;
use std::rc::Rc;

use url::Url;

use super::graph::CompiledSize;
use super::messages::escaped;
use super::value::{BOOLEAN, NUMBER, OBJECT, TYPE_NAMES, Types, Value};
use crate::schema_format::SchemaError;

/// The base of a schema without an `$id`.
const ROOT_URL: &str = "schema:///";
const DRAFTS: [(&str, u16); 5] = [
    ("draft-04/", 4),
    ("draft-06/", 6),
    ("draft-07/", 7),
    ("draft/2019-09/", 2019),
    ("draft/2020-12/", 2020),
];
const DEFAULT_DRAFT: u16 = 7;

/// What the value of a keyword must be.
#[derive(Clone, Copy)]
enum Form {
    Schema,
    SchemaList,
    SchemaOrList,
    SchemaMap,
    Dependencies,
    Names,
    TypeNames,
    Count,
    Positive,
    Number,
    NumberOrBoolean,
    Boolean,
    String,
    Array,
    Any,
}

impl Form {
    /// Returns None for annotations, and for keywords that the draft does not have.
    fn of(keyword: &str, draft: u16) -> Option<Form> {
        Some(match (keyword, draft) {
            ("not" | "additionalProperties", _)
            | ("additionalItems", ..2020)
            | ("contains" | "propertyNames", 6..)
            | ("if" | "then" | "else", 7..)
            | ("unevaluatedProperties" | "unevaluatedItems", 2019..)
            | ("items", 2020) => Form::Schema,
            ("items", _) => Form::SchemaOrList,
            ("allOf" | "anyOf" | "oneOf", _) | ("prefixItems", 2020) => Form::SchemaList,
            ("properties" | "patternProperties" | "definitions" | "$defs", _)
            | ("dependentSchemas", 2019..) => Form::SchemaMap,
            ("dependencies", _) | ("dependentRequired", 2019..) => Form::Dependencies,
            ("required", _) => Form::Names,
            ("type", _) => Form::TypeNames,
            ("minLength" | "maxLength" | "minItems" | "maxItems" | "minProperties" | "maxProperties", _)
            | ("minContains" | "maxContains", 2019..) => Form::Count,
            ("multipleOf", _) => Form::Positive,
            ("minimum" | "maximum", _) => Form::Number,
            ("exclusiveMinimum" | "exclusiveMaximum", _) => Form::NumberOrBoolean,
            ("uniqueItems", _) | ("$recursiveAnchor", 2019) => Form::Boolean,
            ("$ref" | "$schema" | "pattern" | "title", _)
            | ("id", 4)
            | ("$id", 6..)
            | ("$anchor", 2019..)
            | ("$recursiveRef", 2019) => Form::String,
            ("$dynamicRef" | "$dynamicAnchor", 2020) => Form::String,
            ("enum", _) => Form::Array,
            ("const", 6..) => Form::Any,
            _ => return None,
        })
    }

    /// The error says what is expected.
    fn check(self, value: &Value<'_>) -> Result<(), &'static str> {
        let (is_array, type_bit) = (matches!(value, Value::Array(_)), value.type_bit());
        let (is_valid, expected) = match self {
            Form::SchemaOrList if is_array => return Ok(()),
            Form::Schema | Form::SchemaOrList => {
                (type_bit & (OBJECT | BOOLEAN) != 0, "an object or a boolean")
            }
            Form::SchemaList => (!value.items().is_empty(), "an array of at least one schema"),
            Form::SchemaMap | Form::Dependencies => (type_bit == OBJECT, "an object"),
            Form::Names => {
                (is_array && value.items().iter().all(|it| it.as_str().is_some()), "an array of strings")
            }
            Form::TypeNames => (
                parse_types(value).is_some(),
                "object, array, string, integer, number, boolean, null, or an array of these",
            ),
            Form::Count => (
                value.as_number().is_some_and(|it| it.is_integer() && it.rounded >= 0.0),
                "an integer of at least 0",
            ),
            Form::Positive => (value.as_number().is_some_and(|it| it.rounded > 0.0), "a number above 0"),
            Form::Number => (type_bit & NUMBER != 0, "a number"),
            Form::NumberOrBoolean => (type_bit & (NUMBER | BOOLEAN) != 0, "a number"),
            Form::Boolean => (type_bit == BOOLEAN, "a boolean"),
            Form::String => (value.as_str().is_some(), "a string"),
            Form::Array => (is_array, "an array"),
            Form::Any => return Ok(()),
        };
        if is_valid { Ok(()) } else { Err(expected) }
    }
}

pub(super) fn parse_types(value: &Value<'_>) -> Option<Types> {
    let names = if value.items().is_empty() { std::slice::from_ref(value) } else { value.items() };
    names
        .iter()
        .try_fold(0, |types, name| Some(types | TYPE_NAMES.iter().find(|it| Some(it.0) == name.as_str())?.1))
}

/// The part of a metaschema's URL after the host.
pub(super) fn metaschema_path(url: &str) -> Option<&str> {
    url.split_once("://")?.1.strip_prefix("json-schema.org/")
}

#[derive(Clone, Copy)]
pub(super) struct Subschema<'a> {
    pub(super) value: &'a Value<'a>,
    pub(super) draft: u16,
    resource: usize,
}

impl<'a> Subschema<'a> {
    /// The value of a keyword that this draft has. Only a stored schema can have malformed keywords, which are ignored.
    pub(super) fn keyword(&self, name: &str) -> Option<&'a Value<'a>> {
        self.value
            .get(name)
            .filter(|value| Form::of(name, self.draft).is_some_and(|form| form.check(value).is_ok()))
    }

    pub(super) fn text(&self, name: &str) -> Option<&'a str> {
        self.keyword(name)?.as_str()
    }

    /// Before draft 2019-09, the keywords beside a `$ref` have no effect.
    pub(super) fn is_only_reference(&self) -> bool {
        self.draft < 2019 && self.text("$ref").is_some()
    }

    /// `$recursiveAnchor` acts as a dynamic anchor with an empty name.
    pub(super) fn dynamic_anchor(&self) -> Option<&'a str> {
        self.text("$dynamicAnchor")
            .or((self.keyword("$recursiveAnchor") == Some(&Value::Bool(true))).then_some(""))
    }
}

/// A document, or a subschema with its own `$id`.
struct Resource<'a> {
    url: Rc<Url>,
    root: &'a Value<'a>,
}

pub(super) struct Documents<'a> {
    resources: Vec<Resource<'a>>,
    by_name: BTreeMap<&'a str, Subschema<'a>>,
    by_url: BTreeMap<Rc<Url>, Subschema<'a>>,
    /// By resource and name. A map in each resource would take 500 bytes for its first anchor.
    anchors: BTreeMap<(usize, &'a str), Subschema<'a>>,
    dynamic_anchors: BTreeMap<usize, Vec<(&'a str, Subschema<'a>)>>,
    by_address: BTreeMap<usize, Subschema<'a>>,
    /// Whether a malformed keyword is an error.
    is_strict: bool,
    /// Where the scan is, for errors.
    path: String,
    pub(super) size: CompiledSize,
}

impl<'a> Documents<'a> {
    pub(super) fn new(
        root: &'a Value<'a>,
        references: &'a [(&'a str, Value<'a>)],
        is_strict: bool,
    ) -> Result<Documents<'a>, SchemaError> {
        let (by_name, by_url, anchors, dynamic_anchors, by_address) = Default::default();
        let mut documents = Documents {
            resources: Vec::new(),
            by_name,
            by_url,
            anchors,
            dynamic_anchors,
            by_address,
            is_strict,
            path: "#".to_owned(),
            size: CompiledSize(0),
        };
        let root_url = Url::parse(ROOT_URL).expect("the constant is a URL");
        let root = documents.add_document(root, root_url.clone(), DEFAULT_DRAFT)?;
        // The references are registered already, possibly by a registry with other checks.
        documents.is_strict = false;
        for (name, value) in references {
            let name = name.trim_end_matches('#');
            let url = documents
                .join(root, name)?
                .or_else(|| root_url.join(name).ok())
                .unwrap_or_else(|| root_url.clone());
            let document = documents.add_document(value, url, root.draft)?;
            documents.by_name.insert(name, document);
        }
        documents.is_strict = is_strict;
        Ok(documents)
    }

    /// Returns None for a value that is not a schema.
    pub(super) fn subschema(&self, value: &Value<'_>) -> Option<Subschema<'a>> {
        self.by_address.get(&value.address()).copied()
    }

    pub(super) fn dynamic_anchors(&self, schema: Subschema<'a>) -> &[(&'a str, Subschema<'a>)] {
        self.dynamic_anchors.get(&schema.resource).map_or(&[], Vec::as_slice)
    }

    /// A reference's name matches as it is written, or as a URL relative to the enclosing `$id`.
    pub(super) fn resolve(
        &mut self,
        from: Subschema<'a>,
        reference: &str,
    ) -> Result<Option<Subschema<'a>>, SchemaError> {
        self.size.add(reference.len())?;
        let (name, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let document = if name.is_empty() {
            self.subschema(self.resources[from.resource].root)
        } else if let Some(document) = self.by_name.get(name).or(self.by_name.get(reference)) {
            Some(*document)
        } else {
            self.join(from, name)?.and_then(|url| self.by_url.get(&url).copied())
        };
        let Some(mut target) = document else { return Ok(None) };
        let fragment = percent_encoding::percent_decode_str(fragment).decode_utf8_lossy();
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return Ok(self.anchors.get(&(target.resource, &*fragment)).copied());
        }
        for token in fragment.split('/').skip(1) {
            let member = target.value.get(&token.replace("~1", "/").replace("~0", "~"));
            let Some(value) = member.or_else(|| target.value.items().get(token.parse::<usize>().ok()?))
            else {
                return Ok(None);
            };
            target = self.subschema(value).unwrap_or(Subschema { value, ..target });
        }
        // A pointer can lead where no keyword does, such as to OpenAPI's `#/components/schemas`.
        reference.clone_into(&mut self.path);
        self.scan(target).map(Some)
    }

    fn join(&mut self, base: Subschema<'a>, name: &str) -> Result<Option<Url>, SchemaError> {
        let base = &self.resources[base.resource].url;
        self.size.add(2 * base.as_str().len() + 6 * name.len())?;
        Ok(base.join(name).ok())
    }

    fn add_document(
        &mut self,
        value: &'a Value<'a>,
        url: Url,
        draft: u16,
    ) -> Result<Subschema<'a>, SchemaError> {
        let url = Rc::new(url);
        let resource = self.add_resource(value, url.clone());
        let document = self.scan(Subschema { value, draft, resource })?;
        self.by_url.entry(url).or_insert(document);
        Ok(document)
    }

    fn add_resource(&mut self, root: &'a Value<'a>, url: Rc<Url>) -> usize {
        self.resources.push(Resource { url, root });
        self.resources.len() - 1
    }

    /// Records a subschema's draft, `$id` and anchors. Generators repeat ids, so the first use of an id wins.
    fn identify(&mut self, mut schema: Subschema<'a>) -> Result<Subschema<'a>, SchemaError> {
        if let Some(path) = schema.text("$schema").and_then(metaschema_path) {
            schema.draft = DRAFTS.iter().find(|it| path.starts_with(it.0)).map_or(schema.draft, |it| it.1);
        }
        let is_document = self.resources[schema.resource].root.address() == schema.value.address();
        let id = schema
            .text("$id")
            .or(schema.text("id"))
            .filter(|_| is_document || !schema.is_only_reference())
            .unwrap_or("");
        let (name, fragment) = id.split_once('#').unwrap_or((id, ""));
        if !name.is_empty()
            && let Some(url) = self.join(schema, name)?
            && url != *self.resources[schema.resource].url
        {
            let url = Rc::new(url);
            schema.resource = self.add_resource(schema.value, url.clone());
            self.by_url.entry(url).or_insert(schema);
        }
        for anchor in [Some(fragment), schema.text("$anchor"), schema.dynamic_anchor()]
            .into_iter()
            .flatten()
            .filter(|it| !it.is_empty())
        {
            self.anchors.entry((schema.resource, anchor)).or_insert(schema);
        }
        if let Some(name) = schema.dynamic_anchor() {
            self.dynamic_anchors.entry(schema.resource).or_default().push((name, schema));
        }
        self.by_address.insert(schema.value.address(), schema);
        self.size.add(64).map(|()| schema)
    }

    /// Visits each subschema once. The recursion is as deep as the JSON text.
    fn scan(&mut self, schema: Subschema<'a>) -> Result<Subschema<'a>, SchemaError> {
        if let Some(known) = self.subschema(schema.value) {
            return Ok(known);
        }
        self.check(Form::Schema, schema.value)?;
        let schema = self.identify(schema)?;
        for (keyword, value) in schema.value.members() {
            if let Some(form) = Form::of(keyword, schema.draft) {
                self.scan_part(keyword, form, value, schema)?;
            }
        }
        Ok(schema)
    }

    fn scan_part(
        &mut self,
        token: &str,
        form: Form,
        value: &'a Value<'a>,
        parent: Subschema<'a>,
    ) -> Result<(), SchemaError> {
        let path_len = self.path.len();
        self.path.extend(["/", token]);
        self.check(form, value)?;
        match (form, value) {
            (Form::SchemaList | Form::SchemaOrList, Value::Array(items)) => {
                for (index, item) in items.iter().enumerate() {
                    self.scan_part(&index.to_string(), Form::Schema, item, parent)?;
                }
            }
            (Form::SchemaMap | Form::Dependencies, Value::Object(members)) => {
                for (name, member) in members {
                    let is_names = matches!((form, member), (Form::Dependencies, Value::Array(_)));
                    self.scan_part(name, if is_names { Form::Names } else { Form::Schema }, member, parent)?;
                }
            }
            (Form::Schema | Form::SchemaOrList, _) => _ = self.scan(Subschema { value, ..parent })?,
            _ => {}
        }
        self.path.truncate(path_len);
        Ok(())
    }

    fn check(&self, form: Form, value: &Value<'_>) -> Result<(), SchemaError> {
        match form.check(value) {
            Err(expected) if self.is_strict => {
                Err(SchemaError::Invalid(format!("the value at {} must be {expected}", escaped(&self.path))))
            }
            _ => Ok(()),
        }
    }
}
