//! Checks a value against a [`Graph`], and stops at the first violation.
//!
//! An unchecked pattern or reference never causes a rejection, not even under `not` or `oneOf`. A violation is therefore certain, and
//! a match can be [`Outcome::Assumed`].

use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::graph::{Graph, Keyword, NodeId, Rule, lookup_steps};
use super::invalid_payload;
use super::messages::{expectation, join_path, path_to, type_names};
use super::value::{Number, Value};
use crate::schema_format::PayloadError;
use crate::schema_format::limits::{Budget, BudgetExhausted};

/// Subschemas that are being applied at once: six for each level of the deepest payload.
pub(super) const NESTING_MAX: usize = 600;
/// Outcomes that took this many steps are cached, so that the alternatives of a recursive schema do not multiply at each level.
const CACHED_STEPS_MIN: u64 = 500;
const CACHED_OUTCOMES_MAX: usize = 50_000;

#[derive(Clone, Copy)]
pub(super) struct Violation<'a> {
    pub(super) keyword: &'a Keyword,
    value: &'a Value<'a>,
    /// How far `value` is below the value that was checked.
    depth: u32,
}

#[derive(Clone, Copy)]
pub(super) enum Outcome<'a> {
    Match,
    Assumed,
    Violation(Violation<'a>),
}

pub(super) enum Limit {
    Budget,
    Nesting,
}

impl From<BudgetExhausted> for Limit {
    fn from(_: BudgetExhausted) -> Limit {
        Limit::Budget
    }
}

type Checked<'a> = Result<Outcome<'a>, Limit>;

impl<'a> Outcome<'a> {
    fn of(is_match: bool, rule: &'a Rule, value: &'a Value<'a>) -> Outcome<'a> {
        if is_match {
            Outcome::Match
        } else {
            Outcome::Violation(Violation { keyword: &rule.keyword, value, depth: 0 })
        }
    }

    pub(super) fn is_violation(self) -> bool {
        matches!(self, Outcome::Violation(_))
    }

    /// Adds the outcome of one more condition, and returns whether it is a violation.
    fn fails_with(&mut self, other: Outcome<'a>) -> bool {
        if !matches!(other, Outcome::Match) {
            *self = other;
        }
        self.is_violation()
    }
}

impl Violation<'_> {
    /// The alternative that got furthest is the one that the producer meant. A wrong type or tag shows that it meant another one.
    fn relevance(&self) -> u32 {
        match (self.keyword, self.depth) {
            (Keyword::Type(_), 0) => 0,
            (Keyword::Enum(values), 0 | 1) if values.len() == 1 => 1,
            (Keyword::Type(0), 1) => 1,
            (_, depth) => 2 + depth,
        }
    }
}

pub(super) fn validate(graph: &Graph, root: &Value<'_>, budget: &mut Budget) -> Result<(), PayloadError> {
    let Violation { keyword, value, .. } = match evaluate(graph, &graph.nodes[graph.root], root, 0, budget) {
        Ok(Outcome::Violation(violation)) => violation,
        Ok(_) => return Ok(()),
        Err(Limit::Budget) => return Err(PayloadError::BudgetExhausted),
        Err(Limit::Nesting) => {
            return Err(invalid_payload(format!(
                "checking the payload nests more subschemas than the limit of {NESTING_MAX}"
            )));
        }
    };
    let mut field = path_to(root, value).unwrap_or_default();
    let reason = match keyword {
        Keyword::Type(0) => "the schema allows no value here".to_owned(),
        Keyword::Type(types) => {
            format!("expected {}, found {}", type_names(*types), type_names(value.type_bit()))
        }
        Keyword::Required(names) => {
            field =
                join_path(&field, names.iter().find(|it| value.get(&it.0).is_none()).map_or("", |it| &it.0));
            "the required property is missing".to_owned()
        }
        _ => format!("expected {}", expectation(keyword)),
    };
    Err(PayloadError::Invalid { field, reason })
}

/// `nesting` is the part of [`NESTING_MAX`] that the caller's stack has used.
pub(super) fn evaluate<'a>(
    graph: &'a Graph,
    rules: &'a [Rule],
    value: &'a Value<'a>,
    nesting: usize,
    budget: &mut Budget,
) -> Checked<'a> {
    Validator { graph, budget, nesting, cache: BTreeMap::new() }.rules(rules, value, &mut [])
}

/// In the methods, `evaluated` has a flag for each item or member of the value. It is empty unless an `unevaluated` keyword needs it.
struct Validator<'a, 'b> {
    graph: &'a Graph,
    budget: &'b mut Budget,
    nesting: usize,
    /// By the addresses of the rules and of the value.
    cache: BTreeMap<(usize, usize), Outcome<'a>>,
}

impl<'a> Validator<'a, '_> {
    fn node(&mut self, id: NodeId, value: &'a Value<'a>, evaluated: &mut [bool]) -> Checked<'a> {
        self.rules(&self.graph.nodes[id], value, evaluated)
    }

    fn rules(&mut self, rules: &'a [Rule], value: &'a Value<'a>, evaluated: &mut [bool]) -> Checked<'a> {
        let (type_bit, steps_before) = (value.type_bit(), self.budget.remaining());
        let key = (rules.as_ptr().addr(), value.address());
        let needs_flags =
            !evaluated.is_empty() || rules.iter().any(|it| matches!(it.keyword, Keyword::Unevaluated(_)));
        let flag_count = if needs_flags { value.child_count() } else { 0 };
        // The flags are held during the recursion, so their price also bounds memory.
        self.budget.spend((2 + rules.len() + 2 * flag_count) as u64)?;
        let is_cacheable = value.is_container() && evaluated.is_empty();
        if is_cacheable && let Some(outcome) = self.cache.get(&key) {
            return Ok(*outcome);
        }
        if self.nesting >= NESTING_MAX {
            return Err(Limit::Nesting);
        }
        self.nesting += 1;
        let (mut outcome, mut flags) = (Outcome::Match, vec![false; flag_count]);
        for rule in rules {
            if rule.keyword.constrained_types() & type_bit != 0
                && outcome.fails_with(self.rule(rule, value, &mut flags)?)
            {
                break;
            }
        }
        self.nesting -= 1;
        if !outcome.is_violation() {
            evaluated.iter_mut().zip(flags).for_each(|(outer, inner)| *outer |= inner);
        }
        if is_cacheable && steps_before - self.budget.remaining() >= CACHED_STEPS_MIN {
            if self.cache.len() == CACHED_OUTCOMES_MAX {
                self.cache.clear();
            }
            self.cache.insert(key, outcome);
        }
        Ok(outcome)
    }

    fn rule(&mut self, rule: &'a Rule, value: &'a Value<'a>, evaluated: &mut [bool]) -> Checked<'a> {
        match rule.keyword {
            Keyword::Properties { .. } => self.properties(rule, value, evaluated),
            Keyword::PropertyNames => self.property_names(rule, value),
            Keyword::Items { .. } | Keyword::Unevaluated(_) => self.by_position(rule, value, evaluated),
            Keyword::Contains { min, max, evaluates_items } => {
                self.contains(rule, (min, max), value, if evaluates_items { evaluated } else { &mut [] })
            }
            Keyword::AllOf | Keyword::Dependency(_) => self.all_of(rule, value, evaluated),
            Keyword::AnyOf | Keyword::OneOf => self.alternatives(rule, value, evaluated),
            Keyword::If => self.conditional(rule, value, evaluated),
            Keyword::Not => self.node(rule.children[0], value, &mut []).map(|outcome| match outcome {
                Outcome::Assumed => outcome,
                _ => Outcome::of(outcome.is_violation(), rule, value),
            }),
            Keyword::UncheckedReference(_) => {
                evaluated.fill(true);
                Ok(Outcome::Assumed)
            }
            _ => self.assertion(rule, value),
        }
    }

    /// Checks a keyword without subschemas, on a value of a type that it constrains.
    fn assertion(&mut self, rule: &'a Rule, value: &'a Value<'a>) -> Checked<'a> {
        let search_steps = |count: usize| (value.memory_bytes() / 32) as u64 * u64::from((count + 2).ilog2());
        let is_match = match (&rule.keyword, value) {
            (Keyword::Enum(values), _) => {
                self.budget.spend(search_steps(values.len()))?;
                values.binary_search(value).is_ok()
            }
            (Keyword::Bound(bound), Value::Number(number)) => bound.admits(*number),
            (Keyword::Bound(bound), Value::String(text)) => {
                self.budget.spend(text.len() as u64 / 32)?;
                bound.admits(Number::from_float(text.chars().count() as f64))
            }
            (Keyword::Bound(bound), _) => bound.admits(Number::from_float(value.child_count() as f64)),
            (Keyword::MultipleOf(divisor), Value::Number(number)) => {
                self.budget.spend(50)?;
                number.is_multiple_of(*divisor)
            }
            (Keyword::Pattern(pattern), Value::String(text)) => match pattern.is_match(text, self.budget)? {
                Some(is_match) => is_match,
                None => return Ok(Outcome::Assumed),
            },
            (Keyword::Required(names), _) => {
                self.budget.spend(names.iter().map(|it| lookup_steps(&it.0)).sum())?;
                names.iter().all(|it| value.get(&it.0).is_some())
            }
            (Keyword::UniqueItems, Value::Array(items)) => {
                self.budget.spend(2 * search_steps(items.len()))?;
                let mut items = Vec::from_iter(items);
                items.sort_unstable();
                items.windows(2).all(|pair| pair[0] != pair[1])
            }
            // `type` constrains only the types that it forbids.
            _ => false,
        };
        Ok(Outcome::of(is_match, rule, value))
    }

    /// Checks an item or a member.
    fn part(&mut self, id: NodeId, part: &'a Value<'a>) -> Checked<'a> {
        let mut checked = self.node(id, part, &mut []);
        if let Ok(Outcome::Violation(violation)) = &mut checked {
            violation.depth += 1;
        }
        checked
    }

    fn properties(&mut self, rule: &'a Rule, value: &'a Value<'a>, evaluated: &mut [bool]) -> Checked<'a> {
        self.budget.spend(value.child_count() as u64 / 4)?;
        let mut outcome = Outcome::Match;
        // Scalars come first, because one of them is usually the tag that rules out an alternative.
        for is_container in [false, true] {
            for (index, (name, member)) in value.members().iter().enumerate() {
                if member.is_container() != is_container {
                    continue;
                }
                for &(child, is_certain) in &rule.property_schemas(name, self.budget)? {
                    if outcome.fails_with(if is_certain {
                        self.part(child, member)?
                    } else {
                        Outcome::Assumed
                    }) {
                        return Ok(outcome);
                    }
                    set_flag(evaluated, index);
                }
            }
        }
        Ok(outcome)
    }

    fn property_names(&mut self, rule: &'a Rule, value: &'a Value<'a>) -> Checked<'a> {
        let mut outcome = Outcome::Match;
        for (name, member) in value.members() {
            match evaluate(
                self.graph,
                &self.graph.nodes[rule.children[0]],
                &Value::String((**name).into()),
                self.nesting,
                self.budget,
            )? {
                Outcome::Match => {}
                Outcome::Assumed => outcome = Outcome::Assumed,
                Outcome::Violation(_) => return Ok(Outcome::of(false, rule, member)),
            }
        }
        Ok(outcome)
    }

    fn by_position(&mut self, rule: &'a Rule, value: &'a Value<'a>, evaluated: &mut [bool]) -> Checked<'a> {
        let mut outcome = Outcome::Match;
        for index in 0..value.child_count() {
            let child = match (&rule.keyword, rule.item_schema(index)) {
                (Keyword::Unevaluated(_), _) if evaluated[index] => continue,
                (Keyword::Unevaluated(_), _) => rule.children[0],
                (_, Some(child)) => child,
                (_, None) => break,
            };
            let part = value.items().get(index).unwrap_or_else(|| &value.members()[index].1);
            if outcome.fails_with(self.part(child, part)?) {
                break;
            }
            set_flag(evaluated, index);
        }
        Ok(outcome)
    }

    fn contains(
        &mut self,
        rule: &'a Rule,
        (min, max): (usize, usize),
        value: &'a Value<'a>,
        evaluated: &mut [bool],
    ) -> Checked<'a> {
        let (mut certain, mut assumed) = (0, 0);
        for (index, item) in value.items().iter().enumerate() {
            match self.part(rule.children[0], item)? {
                Outcome::Match => certain += 1,
                Outcome::Assumed => assumed += 1,
                Outcome::Violation(_) => continue,
            }
            set_flag(evaluated, index);
        }
        let is_possible = certain + assumed >= min && certain <= max;
        Ok(if is_possible && assumed > 0 { Outcome::Assumed } else { Outcome::of(is_possible, rule, value) })
    }

    fn all_of(&mut self, rule: &'a Rule, value: &'a Value<'a>, evaluated: &mut [bool]) -> Checked<'a> {
        let mut outcome = Outcome::Match;
        if let Keyword::Dependency(name) = &rule.keyword {
            self.budget.spend(lookup_steps(name))?;
            if value.get(name).is_none() {
                return Ok(outcome);
            }
        }
        for &child in &rule.children {
            if outcome.fails_with(self.node(child, value, evaluated)?) {
                break;
            }
        }
        Ok(outcome)
    }

    fn alternatives(&mut self, rule: &'a Rule, value: &'a Value<'a>, evaluated: &mut [bool]) -> Checked<'a> {
        let is_exclusive = matches!(rule.keyword, Keyword::OneOf);
        let (mut is_matched, mut is_assumed) = (false, false);
        let (mut reported, mut relevance) = (Violation { keyword: &rule.keyword, value, depth: 0 }, 0);
        for &child in &rule.children {
            match self.node(child, value, evaluated)? {
                Outcome::Match if !is_exclusive && evaluated.is_empty() => return Ok(Outcome::Match),
                Outcome::Match if is_exclusive && is_matched => return Ok(Outcome::of(false, rule, value)),
                Outcome::Match => is_matched = true,
                Outcome::Assumed => is_assumed = true,
                Outcome::Violation(violation) => match violation.relevance().cmp(&relevance) {
                    Ordering::Greater => (reported, relevance) = (violation, violation.relevance()),
                    Ordering::Equal if relevance == 1 => reported.keyword = &rule.keyword,
                    _ => {}
                },
            }
        }
        Ok(match (is_assumed, is_matched) {
            (true, _) => Outcome::Assumed,
            (_, true) => Outcome::Match,
            _ => Outcome::Violation(reported),
        })
    }

    fn conditional(&mut self, rule: &'a Rule, value: &'a Value<'a>, evaluated: &mut [bool]) -> Checked<'a> {
        let condition = self.node(rule.children[0], value, evaluated)?;
        let outcome =
            self.node(rule.children[if condition.is_violation() { 2 } else { 1 }], value, evaluated)?;
        if !matches!(condition, Outcome::Assumed) {
            return Ok(outcome);
        }
        let otherwise = self.node(rule.children[2], value, evaluated)?;
        Ok(if outcome.is_violation() && otherwise.is_violation() { outcome } else { Outcome::Assumed })
    }
}

fn set_flag(evaluated: &mut [bool], index: usize) {
    if let Some(flag) = evaluated.get_mut(index) {
        *flag = true;
    }
}
