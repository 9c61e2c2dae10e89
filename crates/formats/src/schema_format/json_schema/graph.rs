//! A compiled schema: subschemas as lists of rules, with references resolved and the differences between drafts removed.

use std::sync::Arc;

use super::pattern::Pattern;
use super::value::{ALL_TYPES, ARRAY, NUMBER, Number, OBJECT, STRING, Types, Value};
use crate::schema_format::SchemaError;
use crate::schema_format::limits::{Budget, BudgetExhausted};

const COMPILED_BYTES_MAX: usize = 64 << 20;

pub(super) type NodeId = usize;
/// The schema `true`.
pub(super) const ANY: NodeId = 0;
/// The schema `false`.
pub(super) const NEVER: NodeId = 1;

pub(super) struct Graph {
    /// A value matches a node if it satisfies all of the node's rules.
    pub(super) nodes: Vec<Vec<Rule>>,
    pub(super) root: NodeId,
    pub(super) memory_bytes: usize,
}

pub(super) struct Rule {
    pub(super) keyword: Keyword,
    /// The subschemas, in the order that the keyword states.
    pub(super) children: Vec<NodeId>,
}

#[derive(PartialEq)]
pub(super) enum Keyword {
    Type(Types),
    /// `enum` or `const`, sorted.
    Enum(Vec<Value<'static>>),
    Bound(Bound),
    MultipleOf(Number),
    Pattern(Arc<Pattern>),
    /// The children belong to the sorted names, then to the patterns, then to `additionalProperties` if it is present.
    Properties {
        names: Vec<String>,
        patterns: Vec<Arc<Pattern>>,
    },
    /// Sorted names, and whether each property has a default.
    Required(Vec<(String, bool)>),
    PropertyNames,
    /// An object with this property must match the child.
    Dependency(String),
    /// The children belong to the items of the tuple, then to all other items if those have a schema.
    Items {
        tuple_len: usize,
    },
    Contains {
        min: usize,
        max: usize,
        evaluates_items: bool,
    },
    UniqueItems,
    /// `allOf`, or a reference.
    AllOf,
    AnyOf,
    OneOf,
    Not,
    /// The children are `if`, `then` and `else`.
    If,
    /// `unevaluatedProperties` or `unevaluatedItems`. It follows all other rules of its node for that type.
    Unevaluated(Types),
    /// A reference to a metaschema, or one that another registry resolved over the network.
    UncheckedReference(String),
}

/// A limit on a number, or on the size of a string, an array or an object.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Bound {
    pub(super) types: Types,
    pub(super) limit: Number,
    pub(super) is_upper: bool,
    pub(super) is_exclusive: bool,
}

impl Bound {
    pub(super) fn admits(&self, number: Number) -> bool {
        if number == self.limit { !self.is_exclusive } else { (number < self.limit) == self.is_upper }
    }
}

impl Keyword {
    /// Values of other types satisfy the keyword.
    pub(super) fn constrained_types(&self) -> Types {
        match self {
            Keyword::Type(types) => ALL_TYPES & !types,
            Keyword::Bound(Bound { types, .. }) | Keyword::Unevaluated(types) => *types,
            Keyword::MultipleOf(_) => NUMBER,
            Keyword::Pattern(_) => STRING,
            Keyword::Properties { .. }
            | Keyword::Required(_)
            | Keyword::PropertyNames
            | Keyword::Dependency(_) => OBJECT,
            Keyword::Items { .. } | Keyword::Contains { .. } | Keyword::UniqueItems => ARRAY,
            _ => ALL_TYPES,
        }
    }
}

impl Rule {
    pub(super) fn new(keyword: Keyword, children: Vec<NodeId>) -> Rule {
        Rule { keyword, children }
    }

    /// The subschemas that apply to the value itself, and not to a part of it.
    pub(super) fn in_place_children(&self) -> &[NodeId] {
        match self.keyword {
            Keyword::AllOf
            | Keyword::AnyOf
            | Keyword::OneOf
            | Keyword::Not
            | Keyword::If
            | Keyword::Dependency(_) => &self.children,
            _ => &[],
        }
    }

    pub(super) fn property_names(&self) -> &[String] {
        if let Keyword::Properties { names, .. } = &self.keyword { names } else { &[] }
    }

    pub(super) fn declared_property(&self, name: &str) -> Option<NodeId> {
        self.property_names()
            .binary_search_by(|it| it.as_str().cmp(name))
            .ok()
            .map(|index| self.children[index])
    }

    pub(super) fn pattern_properties(&self) -> impl Iterator<Item = (&Arc<Pattern>, &NodeId)> {
        let patterns =
            if let Keyword::Properties { patterns, .. } = &self.keyword { &patterns[..] } else { &[] };
        patterns.iter().zip(&self.children[self.property_names().len()..])
    }

    pub(super) fn additional_properties(&self) -> Option<NodeId> {
        let Keyword::Properties { names, patterns } = &self.keyword else { return None };
        self.children.get(names.len() + patterns.len()).copied()
    }

    /// The subschemas for a property, and whether each is certain to apply. An unchecked pattern leaves that open.
    pub(super) fn property_schemas(
        &self,
        name: &str,
        budget: &mut Budget,
    ) -> Result<smallvec::SmallVec<(NodeId, bool), 2>, BudgetExhausted> {
        budget.spend(lookup_steps(name))?;
        let mut schemas = smallvec::SmallVec::new();
        if let Some(child) = self.declared_property(name) {
            schemas.push((child, true));
        }
        for (pattern, &child) in self.pattern_properties() {
            let is_match = pattern.is_match(name, budget)?;
            if is_match != Some(false) {
                schemas.push((child, is_match.is_some()));
            }
        }
        if let Some(child) = self.additional_properties()
            && !schemas.iter().any(|it: &(NodeId, bool)| it.1)
        {
            schemas.push((child, schemas.is_empty()));
        }
        Ok(schemas)
    }

    pub(super) fn item_schema(&self, index: usize) -> Option<NodeId> {
        let Keyword::Items { tuple_len } = self.keyword else { return None };
        self.children.get(index.min(tuple_len)).copied()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let keyword = match &self.keyword {
            Keyword::Enum(values) => values.iter().map(Value::memory_bytes).sum(),
            Keyword::Properties { names, patterns } => {
                names.iter().chain(patterns.iter().map(|it| &it.source)).map(|it| 32 + it.len()).sum()
            }
            Keyword::Required(names) => names.iter().map(|it| 40 + it.0.len()).sum(),
            Keyword::Pattern(pattern) => pattern.source.len(),
            Keyword::Dependency(text) | Keyword::UncheckedReference(text) => text.len(),
            _ => 0,
        };
        size_of::<Rule>() + size_of_val(&self.children[..]) + keyword
    }
}

/// The cost of a binary search for a name.
pub(super) fn lookup_steps(name: &str) -> u64 {
    5 + name.len() as u64 / 16
}

/// The bytes that compiling a schema has allocated or scanned. One limit bounds both its memory and its time.
pub(super) struct CompiledSize(pub(super) usize);

impl CompiledSize {
    pub(super) fn add(&mut self, bytes: usize) -> Result<(), SchemaError> {
        self.0 += bytes;
        if self.0 > COMPILED_BYTES_MAX {
            return Err(SchemaError::LimitExceeded(format!(
                "the compiled subschemas and patterns exceed the limit of {COMPILED_BYTES_MAX} bytes"
            )));
        }
        Ok(())
    }
}
