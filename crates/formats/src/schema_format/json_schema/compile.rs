//! Builds the [`Graph`] of the subschemas that a schema's root can reach. A work list replaces recursion through references.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::documents::{Documents, Subschema, metaschema_path, parse_types};
use super::graph::{ANY, Bound, CompiledSize, Graph, Keyword, NEVER, NodeId, Rule};
use super::messages::escaped;
use super::pattern::Pattern;
use super::value::{ARRAY, NUMBER, OBJECT, STRING, Value};
use crate::schema_format::limits::SCHEMA_DEPTH_MAX;
use crate::schema_format::{SchemaError, SchemaSource};

/// The outermost dynamic anchor of each name on the way to a subschema. A subschema is compiled once for each scope, which makes
/// `$dynamicRef` an ordinary reference.
type DynamicScope<'a> = BTreeMap<&'a str, Subschema<'a>>;

struct Compiler<'a> {
    documents: Documents<'a>,
    nodes: Vec<Vec<Rule>>,
    /// By the address of a subschema and the number of its scope.
    ids: BTreeMap<(usize, usize), NodeId>,
    /// By the addresses of the anchors. Most schemas have only the empty scope.
    scope_numbers: BTreeMap<Vec<usize>, usize>,
    pending: Vec<(NodeId, Subschema<'a>, DynamicScope<'a>)>,
    patterns: BTreeMap<&'a str, Arc<Pattern>>,
    is_stored: bool,
    /// The scope and the rules of the subschema that is being compiled.
    scope: DynamicScope<'a>,
    rules: Vec<Rule>,
}

/// Returns the graph and the schema's `title`.
pub(super) fn compile(source: SchemaSource<'_>) -> Result<(Graph, Option<String>), SchemaError> {
    let mut parsed_size = CompiledSize(0);
    let root = parse_document("the schema", source.text, &mut parsed_size)?;
    let title = root.get("title").and_then(Value::as_str).map(str::to_owned);
    let mut references = Vec::new();
    for reference in source.references {
        references.push((
            reference.name.as_str(),
            parse_document(&reference.name, &reference.text, &mut parsed_size)?,
        ));
    }
    let documents = Documents::new(&root, &references, !source.is_stored)?;
    let nodes = vec![Vec::new(), vec![Rule::new(Keyword::Type(0), Vec::new())]];
    let (ids, scope_numbers, pending, patterns, scope, rules) = Default::default();
    let mut compiler = Compiler {
        documents,
        nodes,
        ids,
        scope_numbers,
        pending,
        patterns,
        is_stored: source.is_stored,
        scope,
        rules,
    };
    let root = compiler.node(&root)?;
    while let Some((id, schema, scope)) = compiler.pending.pop() {
        compiler.scope = scope;
        compiler.add_rules(schema)?;
        compiler.nodes[id] = std::mem::take(&mut compiler.rules);
        compiler.nodes[id].shrink_to_fit();
    }
    if !source.is_stored && has_in_place_cycle(&compiler.nodes) {
        return Err(SchemaError::Invalid(
            "a $ref leads back to itself without entering a property or an item".to_owned(),
        ));
    }
    for id in 0..compiler.nodes.len() {
        compiler.simplify_unevaluated(id)?;
    }
    Ok((Graph { nodes: compiler.nodes, root, memory_bytes: compiler.documents.size.0 }, title))
}

fn parse_document<'a>(name: &str, text: &'a str, size: &mut CompiledSize) -> Result<Value<'a>, SchemaError> {
    let value = Value::parse(text.trim_start_matches('\u{feff}'), SCHEMA_DEPTH_MAX)
        .map_err(|error| SchemaError::Invalid(format!("invalid JSON in {}: {error}", escaped(name))))?;
    size.add(value.memory_bytes()).map(|()| value)
}

impl<'a> Compiler<'a> {
    fn node(&mut self, value: &Value<'_>) -> Result<NodeId, SchemaError> {
        let Some(schema) = self.documents.subschema(value).filter(|_| !value.members().is_empty()) else {
            return Ok(if *value == Value::Bool(false) { NEVER } else { ANY });
        };
        let (mut scope, mut bytes) = (self.scope.clone(), 64 + 512 * self.scope.len());
        for &(name, anchor) in self.documents.dynamic_anchors(schema) {
            scope.entry(name).or_insert(anchor);
            bytes += 128 + name.len();
        }
        self.documents.size.add(bytes)?;
        let (anchors, next) =
            (scope.values().map(|it| it.value.address()).collect(), self.scope_numbers.len());
        let key = (schema.value.address(), *self.scope_numbers.entry(anchors).or_insert(next));
        let id = *self.ids.entry(key).or_insert(self.nodes.len());
        if id == self.nodes.len() {
            // Only a dynamic scope can make the compiler read the same text again.
            self.documents.size.add(if scope.is_empty() { 0 } else { value.memory_bytes() / 8 })?;
            self.nodes.push(Vec::new());
            self.pending.push((id, schema, scope));
        }
        Ok(id)
    }

    fn add(&mut self, keyword: Keyword, subschemas: &[&Value<'_>]) -> Result<(), SchemaError> {
        let mut rule = Rule::new(keyword, Vec::with_capacity(subschemas.len()));
        // Growing step by step would leave as much memory behind as the list takes.
        self.pending.reserve(subschemas.iter().filter(|it| !it.members().is_empty()).count());
        for subschema in subschemas {
            rule.children.push(self.node(subschema)?);
        }
        self.documents.size.add(rule.memory_bytes())?;
        self.rules.push(rule);
        Ok(())
    }

    fn add_rules(&mut self, schema: Subschema<'a>) -> Result<(), SchemaError> {
        if schema.is_only_reference() {
            return self.add_reference(schema, "$ref");
        }
        self.add_value_rules(schema)?;
        self.add_bounds(schema)?;
        self.add_object_rules(schema)?;
        self.add_array_rules(schema)?;
        for name in ["$ref", "$recursiveRef", "$dynamicRef"] {
            self.add_reference(schema, name)?;
        }
        for (name, keyword) in
            [("allOf", Keyword::AllOf), ("anyOf", Keyword::AnyOf), ("oneOf", Keyword::OneOf)]
        {
            if let Some(list) = schema.keyword(name) {
                self.add(keyword, &Vec::from_iter(list.items()))?;
            }
        }
        if schema.keyword("if").is_some() {
            self.add(
                Keyword::If,
                &["if", "then", "else"].map(|it| schema.keyword(it).unwrap_or(&Value::Bool(true))),
            )?;
        }
        for (name, keyword) in [
            ("not", Keyword::Not),
            ("propertyNames", Keyword::PropertyNames),
            ("unevaluatedItems", Keyword::Unevaluated(ARRAY)),
            ("unevaluatedProperties", Keyword::Unevaluated(OBJECT)),
        ] {
            if let Some(child) = schema.keyword(name) {
                self.add(keyword, &[child])?;
            }
        }
        Ok(())
    }

    fn add_reference(&mut self, schema: Subschema<'a>, keyword: &str) -> Result<(), SchemaError> {
        let Some(reference) = schema.text(keyword) else { return Ok(()) };
        let Some(target) = self.documents.resolve(schema, reference)? else {
            if self.is_stored || metaschema_path(reference).is_some() {
                return self.add(Keyword::UncheckedReference(reference.to_owned()), &[]);
            }
            return Err(SchemaError::Invalid(format!(
                "{keyword} '{}' is not found in the schema or its references",
                escaped(reference)
            )));
        };
        let anchor = reference
            .split_once('#')
            .map(|it| it.1)
            .filter(|it| keyword != "$ref" && target.dynamic_anchor() == Some(it));
        let target = anchor.and_then(|it| self.scope.get(it)).unwrap_or(&target).value;
        self.add(Keyword::AllOf, &[target])
    }

    fn add_value_rules(&mut self, schema: Subschema<'a>) -> Result<(), SchemaError> {
        if let Some(types) = schema.keyword("type").and_then(parse_types) {
            self.add(Keyword::Type(types), &[])?;
        }
        for values in
            [schema.keyword("const").map(std::slice::from_ref), schema.keyword("enum").map(Value::items)]
                .into_iter()
                .flatten()
        {
            let mut values = Vec::from_iter(values);
            values.sort_unstable();
            self.add(Keyword::Enum(values.into_iter().map(Value::to_static).collect()), &[])?;
        }
        if let Some(divisor) = schema.keyword("multipleOf").and_then(Value::as_number) {
            self.add(Keyword::MultipleOf(divisor), &[])?;
        }
        if let Some(source) = schema.text("pattern") {
            let pattern = self.pattern(source)?;
            self.add(Keyword::Pattern(pattern), &[])?;
        }
        Ok(())
    }

    fn add_bounds(&mut self, schema: Subschema<'a>) -> Result<(), SchemaError> {
        for (is_upper, exclusive, names) in [
            (false, "exclusiveMinimum", ["minimum", "minLength", "minItems", "minProperties"]),
            (true, "exclusiveMaximum", ["maximum", "maxLength", "maxItems", "maxProperties"]),
        ] {
            for (name, types) in
                names.into_iter().zip([NUMBER, STRING, ARRAY, OBJECT]).chain([(exclusive, NUMBER)])
            {
                if let Some(limit) = schema.keyword(name).and_then(Value::as_number) {
                    let has_draft_4_flag =
                        types == NUMBER && schema.keyword(exclusive) == Some(&Value::Bool(true));
                    self.add(
                        Keyword::Bound(Bound {
                            types,
                            limit,
                            is_upper,
                            is_exclusive: name == exclusive || has_draft_4_flag,
                        }),
                        &[],
                    )?;
                }
            }
        }
        Ok(())
    }

    fn add_object_rules(&mut self, schema: Subschema<'a>) -> Result<(), SchemaError> {
        let members = |keyword| schema.keyword(keyword).map_or(&[][..], Value::members);
        let (named, patterned) = (members("properties"), members("patternProperties"));
        let children = Vec::from_iter(
            named.iter().chain(patterned).map(|it| &it.1).chain(schema.keyword("additionalProperties")),
        );
        if !children.is_empty() {
            let patterns = patterned.iter().map(|it| self.pattern(&it.0)).collect::<Result<_, _>>()?;
            self.add(
                Keyword::Properties { names: named.iter().map(|it| it.0.to_string()).collect(), patterns },
                &children,
            )?;
        }
        if let Some(names) = schema.keyword("required") {
            self.add(required(names, schema.keyword("properties")), &[])?;
        }
        for (name, dependency) in
            ["dependencies", "dependentRequired", "dependentSchemas"].into_iter().flat_map(members)
        {
            let keyword = Keyword::Dependency(name.to_string());
            if let Value::Array(_) = dependency {
                let (rule, child) = (
                    Rule::new(keyword, vec![self.nodes.len()]),
                    Rule::new(required(dependency, None), Vec::new()),
                );
                self.documents.size.add(rule.memory_bytes() + child.memory_bytes())?;
                self.rules.push(rule);
                self.nodes.push(vec![child]);
            } else {
                self.add(keyword, &[dependency])?;
            }
        }
        Ok(())
    }

    fn add_array_rules(&mut self, schema: Subschema<'a>) -> Result<(), SchemaError> {
        let (tuple, rest) = match schema.keyword("items") {
            Some(Value::Array(tuple)) => (&tuple[..], schema.keyword("additionalItems")),
            items => (schema.keyword("prefixItems").map_or(&[][..], Value::items), items),
        };
        if !tuple.is_empty() || rest.is_some() {
            self.add(Keyword::Items { tuple_len: tuple.len() }, &Vec::from_iter(tuple.iter().chain(rest)))?;
        }
        if let Some(child) = schema.keyword("contains") {
            let count = |name, default| {
                schema.keyword(name).and_then(Value::as_number).map_or(default, |it| it.rounded as usize)
            };
            let (min, max) = (count("minContains", 1), count("maxContains", usize::MAX));
            self.add(Keyword::Contains { min, max, evaluates_items: schema.draft >= 2020 }, &[child])?;
        }
        if schema.keyword("uniqueItems") == Some(&Value::Bool(true)) {
            self.add(Keyword::UniqueItems, &[])?;
        }
        Ok(())
    }

    fn pattern(&mut self, source: &'a str) -> Result<Arc<Pattern>, SchemaError> {
        if let Some(pattern) = self.patterns.get(source) {
            return Ok(pattern.clone());
        }
        let pattern = Arc::new(Pattern::compile(source, &mut self.documents.size)?);
        if !pattern.is_well_formed && !self.is_stored {
            return Err(SchemaError::Invalid(format!(
                "the pattern '{}' has an unbalanced group, class or escape",
                escaped(source)
            )));
        }
        self.patterns.insert(source, pattern.clone());
        Ok(pattern)
    }

    /// Turns `unevaluatedProperties` and `unevaluatedItems` into rules for additional ones, unless the payload decides what is
    /// evaluated. Such schemas can then evolve like any closed object or tuple.
    fn simplify_unevaluated(&mut self, id: NodeId) -> Result<(), SchemaError> {
        'rules: for index in 0..self.nodes[id].len() {
            let Keyword::Unevaluated(types) = self.nodes[id][index].keyword else { continue };
            let (mut names, mut patterns, mut tuple_len) = (BTreeSet::new(), Vec::new(), 0);
            let (mut pending, mut visited) = (vec![(id, true)], BTreeSet::new());
            while let Some((node, always_applies)) = pending.pop() {
                for rule in &self.nodes[node] {
                    self.documents.size.add(rule.memory_bytes())?;
                    match rule.keyword {
                        _ if rule.keyword.constrained_types() & types == 0 => continue,
                        Keyword::Unevaluated(_) if node == id => {}
                        Keyword::Properties { .. }
                            if always_applies && rule.additional_properties().is_none() =>
                        {
                            names.extend(rule.property_names().iter().cloned());
                            patterns.extend(rule.pattern_properties().map(|it| it.0.clone()));
                        }
                        Keyword::Items { tuple_len: len } if always_applies && len == rule.children.len() => {
                            tuple_len = len.max(tuple_len)
                        }
                        Keyword::Properties { .. }
                        | Keyword::Items { .. }
                        | Keyword::Contains { .. }
                        | Keyword::Unevaluated(_)
                        | Keyword::UncheckedReference(_) => continue 'rules,
                        _ => {}
                    }
                    let always_applies = always_applies && rule.keyword == Keyword::AllOf;
                    pending.extend(
                        rule.in_place_children()
                            .iter()
                            .map(|it| (*it, always_applies))
                            .filter(|it| visited.insert(*it)),
                    );
                }
            }
            let rule = &mut self.nodes[id][index];
            rule.children =
                [&vec![ANY; names.len() + patterns.len() + tuple_len][..], &rule.children].concat();
            rule.keyword = if types == ARRAY {
                Keyword::Items { tuple_len }
            } else {
                Keyword::Properties { names: Vec::from_iter(names), patterns }
            };
        }
        Ok(())
    }
}

fn required(names: &Value<'_>, properties: Option<&Value<'_>>) -> Keyword {
    let has_default = |name| properties.and_then(|it| it.get(name)?.get("default")).is_some();
    let mut names = Vec::from_iter(names.items());
    names.sort_unstable();
    Keyword::Required(
        names
            .into_iter()
            .filter_map(Value::as_str)
            .map(|name| (name.to_owned(), has_default(name)))
            .collect(),
    )
}

/// Removes nodes in topological order. Those that remain are on a cycle that no validator would leave.
fn has_in_place_cycle(nodes: &[Vec<Rule>]) -> bool {
    let children = |id: NodeId| nodes[id].iter().flat_map(Rule::in_place_children);
    let mut parents = vec![0usize; nodes.len()];
    (0..nodes.len()).flat_map(children).for_each(|child| parents[*child] += 1);
    let mut removable = Vec::from_iter((0..nodes.len()).filter(|id| parents[*id] == 0));
    while let Some(id) = removable.pop() {
        for &child in children(id) {
            parents[child] -= 1;
            if parents[child] == 0 {
                removable.push(child);
            }
        }
    }
    parents.iter().any(|count| *count > 0)
}
