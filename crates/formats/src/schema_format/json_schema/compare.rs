//! Compatibility: proves that every value of the writer's schema satisfies each rule of the reader's, and reports what it cannot prove.
//!
//! This file handles references and the writer's alternatives. Ignoring a rule of the writer is always safe, and ignoring one of the reader never is.

use std::collections::{BTreeMap, BTreeSet};

use super::graph::{Graph, Keyword, NodeId, Rule};
use super::messages::{constant, error_type, escaped, expectation};
use super::validate::{Limit, NESTING_MAX, Outcome, evaluate};
use super::value::{ALL_TYPES, BOOLEAN, NULL, Types, Value};
use crate::schema_format::limits::{BudgetExhausted, INCOMPATIBILITIES_MAX};
use crate::schema_format::{Budget, CompatibilityPolicy, Incompatibility, SchemaError};

/// A level of a comparison takes as much stack as this many levels of validation.
pub(super) const NESTING_PER_LEVEL: usize = 3;
/// The price of memory that a comparison holds, which keeps it under 100 MB.
const STEPS_PER_BYTE: usize = 2;

#[derive(Clone, PartialEq)]
pub(super) struct Finding {
    pub(super) kind: &'static str,
    /// Relative to the subschemas that were compared.
    pub(super) path: String,
    pub(super) text: String,
}

pub(super) type Compared = Result<Vec<Finding>, Limit>;

pub(super) fn finding(kind: &'static str, path: &str, text: String) -> Vec<Finding> {
    vec![Finding { kind, path: escaped(path), text }]
}

/// What is known about a written value.
#[derive(Clone)]
pub(super) struct Written<'a> {
    pub(super) types: Types,
    /// The value matches these nodes, and so satisfies their rules.
    nodes: BTreeSet<NodeId>,
    pub(super) rules: Vec<&'a Rule>,
    /// `anyOf` and `oneOf` rules whose alternative is not known.
    undecided: Vec<&'a Rule>,
    /// The value matches none of these nodes.
    pub(super) excluded: Vec<&'a [NodeId]>,
}

impl<'a> Written<'a> {
    pub(super) fn any(types: Types) -> Written<'a> {
        Written {
            types,
            nodes: BTreeSet::new(),
            rules: Vec::new(),
            undecided: Vec::new(),
            excluded: Vec::new(),
        }
    }

    pub(super) fn only(&self, types: Types) -> Written<'a> {
        Written { types: self.types & types, ..self.clone() }
    }
}

/// The writer's nodes, the reader's node, and whether the two schemas have swapped roles.
type Goal = (Vec<NodeId>, NodeId, bool);

pub(super) struct Comparison<'a> {
    pub(super) reader: &'a Graph,
    writer: &'a Graph,
    is_swapped: bool,
    pub(super) is_lenient: bool,
    pub(super) budget: &'a mut Budget,
    pub(super) nesting: usize,
    /// A goal in progress counts as proven, which ends the recursion of recursive schemas. The flag says whether the entry was used.
    results: BTreeMap<Goal, (Vec<Finding>, bool)>,
    /// Proven goals in order. Those that may rest on a goal that then fails are withdrawn.
    proven: Vec<Goal>,
    /// It can have a million entries, so its keys are [`packed`].
    identical: BTreeMap<u64, bool>,
}

/// The limit on a graph's size keeps its ids below 2^31.
fn packed((writer, reader, is_swapped): (NodeId, NodeId, bool)) -> u64 {
    assert!(writer.max(reader) < 1 << 31);
    ((writer as u64) << 32) | ((reader as u64) << 1) | u64::from(is_swapped)
}

pub(super) fn incompatibilities(
    reader: &Graph,
    writer: &Graph,
    policy: CompatibilityPolicy,
    budget: &mut Budget,
) -> Result<Vec<Incompatibility>, SchemaError> {
    let (results, proven, identical) = Default::default();
    let is_lenient = policy == CompatibilityPolicy::Lenient;
    let mut comparison = Comparison {
        reader,
        writer,
        is_swapped: false,
        is_lenient,
        budget,
        nesting: 0,
        results,
        proven,
        identical,
    };
    let findings = comparison.compare(&[writer.root], reader.root).map_err(|limit| match limit {
        Limit::Budget => BudgetExhausted.into(),
        Limit::Nesting => SchemaError::LimitExceeded(format!(
            "comparing the schemas nests more subschemas than the limit of {}",
            NESTING_MAX / NESTING_PER_LEVEL
        )),
    })?;
    let describe = |Finding { kind, path, text }| {
        let place = if path.is_empty() { "the top level".to_owned() } else { format!("property '{path}'") };
        Incompatibility { kind, description: format!("At {place}, {text}") }
    };
    Ok(findings.into_iter().map(describe).collect())
}

impl<'a> Comparison<'a> {
    pub(super) fn spend(&mut self, steps: usize) -> Result<(), Limit> {
        Ok(self.budget.spend(steps as u64)?)
    }

    pub(super) fn append(&mut self, findings: &mut Vec<Finding>, more: Vec<Finding>) -> Result<(), Limit> {
        for finding in more {
            self.spend(STEPS_PER_BYTE * (size_of::<Finding>() + finding.path.len() + finding.text.len()))?;
            if findings.len() < INCOMPATIBILITIES_MAX && !findings.contains(&finding) {
                findings.push(finding);
            }
        }
        Ok(())
    }

    /// The caller restores `nesting`, unless a limit ends the comparison.
    pub(super) fn descend(&mut self) -> Result<(), Limit> {
        self.nesting += NESTING_PER_LEVEL;
        if self.nesting > NESTING_MAX { Err(Limit::Nesting) } else { self.spend(10) }
    }

    /// Adds the knowledge that the value matches `nodes`.
    pub(super) fn narrow(&mut self, written: &Written<'a>, nodes: &[NodeId]) -> Result<Written<'a>, Limit> {
        let (mut written, mut pending) = (written.clone(), nodes.to_vec());
        while let Some(node) = pending.pop() {
            self.spend(5)?;
            if !written.nodes.insert(node) {
                continue;
            }
            for rule in &self.writer.nodes[node] {
                match rule.keyword {
                    Keyword::Type(types) => written.types &= types,
                    Keyword::AllOf => pending.extend(&rule.children),
                    Keyword::AnyOf | Keyword::OneOf => written.undecided.push(rule),
                    Keyword::Not => written.excluded.push(&rule.children),
                    _ => written.rules.push(rule),
                }
            }
        }
        self.spend(STEPS_PER_BYTE * 16 * (written.nodes.len() + written.rules.len()))?;
        Ok(written)
    }

    /// Compares a value that matches all of `writers` with the reader's node.
    pub(super) fn compare(&mut self, writers: &[NodeId], reader: NodeId) -> Compared {
        self.spend(STEPS_PER_BYTE * (150 + 16 * writers.len()))?;
        let goal = (Vec::from_iter(BTreeSet::from_iter(writers.iter().copied())), reader, self.is_swapped);
        if let Some((findings, is_used)) = self.results.get_mut(&goal) {
            *is_used = true;
            self.budget.spend(20 * findings.len() as u64)?;
            return Ok(findings.clone());
        }
        self.results.insert(goal.clone(), (Vec::new(), false));
        let proven_before = self.proven.len();
        let written = self.narrow(&Written::any(ALL_TYPES), writers)?;
        let findings = self.node(&written, reader)?;
        if findings.is_empty() {
            self.proven.push(goal);
        } else if self.results.insert(goal, (findings.clone(), false)).is_some_and(|it| it.1) {
            self.proven.drain(proven_before..).for_each(|goal| _ = self.results.remove(&goal));
        }
        Ok(findings)
    }

    /// Whether every value of the reader's node matches the writer's.
    pub(super) fn is_reader_within(&mut self, reader: NodeId, writer: NodeId) -> Result<bool, Limit> {
        (self.reader, self.writer, self.is_swapped) = (self.writer, self.reader, !self.is_swapped);
        let is_within = self.compare(&[reader], writer)?.is_empty();
        (self.reader, self.writer, self.is_swapped) = (self.writer, self.reader, !self.is_swapped);
        Ok(is_within)
    }

    pub(super) fn node(&mut self, written: &Written<'a>, reader: NodeId) -> Compared {
        if let Some(findings) = self.decide_directly(written, reader)? {
            return Ok(findings);
        }
        self.descend()?;
        let mut findings = Vec::new();
        for rule in &self.reader.nodes[reader] {
            let more = self.rule(written, rule)?;
            self.append(&mut findings, more)?;
        }
        self.nesting -= NESTING_PER_LEVEL;
        Ok(findings)
    }

    /// Handles an unchanged subschema, and a writer whose values can be listed.
    fn decide_directly(
        &mut self,
        written: &Written<'a>,
        reader: NodeId,
    ) -> Result<Option<Vec<Finding>>, Limit> {
        for &writer in &written.nodes {
            if self.is_identical(writer, reader)? {
                return Ok(Some(Vec::new()));
            }
        }
        self.compare_constants(written, &self.reader.nodes[reader])
    }

    /// Returns None if the writer has no list of values, or an unchecked pattern leaves the result open.
    fn compare_constants(
        &mut self,
        written: &Written<'a>,
        rules: &'a [Rule],
    ) -> Result<Option<Vec<Finding>>, Limit> {
        let Some(outcomes) = self.evaluate_constants(written, rules)? else { return Ok(None) };
        let mut findings = Vec::new();
        for (value, outcome) in outcomes {
            match outcome {
                Outcome::Match => {}
                Outcome::Assumed => return Ok(None),
                Outcome::Violation(violation) => {
                    let text = format!(
                        "the writer's schema allows {}, but the reader's expects {}",
                        constant(value),
                        expectation(violation.keyword)
                    );
                    self.append(&mut findings, finding(error_type(violation.keyword, true), "", text))?;
                }
            }
        }
        Ok(Some(findings))
    }

    /// Checks each value that the writer allows, if it has a list of them.
    pub(super) fn evaluate_constants(
        &mut self,
        written: &Written<'a>,
        rules: &'a [Rule],
    ) -> Result<Option<Vec<(&'a Value<'a>, Outcome<'a>)>>, Limit> {
        self.spend(written.rules.len())?;
        let listed = written
            .rules
            .iter()
            .find_map(|it| if let Keyword::Enum(values) = &it.keyword { Some(&values[..]) } else { None });
        let values = match listed {
            Some(values) => values,
            None if written.types & !(NULL | BOOLEAN) == 0 => {
                &[Value::Null, Value::Bool(false), Value::Bool(true)]
            }
            None => return Ok(None),
        };
        let mut outcomes = Vec::new();
        for value in values {
            if self.can_write(written, value)? {
                outcomes.push((value, evaluate(self.reader, rules, value, self.nesting, self.budget)?));
            }
        }
        Ok(Some(outcomes))
    }

    /// Whether two nodes, and all that they reach, have the same rules. The search is breadth-first and needs no stack.
    pub(super) fn is_identical(&mut self, writer: NodeId, reader: NodeId) -> Result<bool, Limit> {
        // Each pair has the index of the pair that led to it.
        let mut pairs = vec![((writer, reader, self.is_swapped), usize::MAX)];
        let (mut visited, mut index) = (BTreeSet::new(), 0);
        while let Some(&(pair, _)) = pairs.get(index) {
            self.spend(STEPS_PER_BYTE * 48)?;
            let known = self.identical.get(&packed(pair)).copied();
            let mut is_different = known == Some(false);
            if known.is_none() && visited.insert((pair.0, pair.1)) {
                let (written, read) = (&self.writer.nodes[pair.0], &self.reader.nodes[pair.1]);
                is_different = written.len() != read.len();
                for (written, read) in written.iter().zip(read) {
                    self.spend(
                        written.memory_bytes() / 16
                            + STEPS_PER_BYTE * 32 * written.children.len().min(read.children.len()),
                    )?;
                    is_different |=
                        written.keyword != read.keyword || written.children.len() != read.children.len();
                    pairs.extend(
                        written.children.iter().zip(&read.children).map(|it| ((*it.0, *it.1, pair.2), index)),
                    );
                }
            }
            if is_different {
                while let Some(&(pair, parent)) = pairs.get(index) {
                    self.identical.insert(packed(pair), false);
                    index = parent;
                }
                return Ok(false);
            }
            index += 1;
        }
        self.identical.extend(pairs.into_iter().map(|it| (packed(it.0), true)));
        Ok(true)
    }

    /// Adds the knowledge that the value matches this alternative of the last undecided rule.
    fn choose(
        &mut self,
        written: &Written<'a>,
        choice: &'a Rule,
        index: usize,
    ) -> Result<Written<'a>, Limit> {
        let mut case = self.narrow(written, &[choice.children[index]])?;
        case.undecided.remove(written.undecided.len() - 1);
        if choice.keyword == Keyword::OneOf {
            case.excluded.extend([&choice.children[..index], &choice.children[index + 1..]]);
        }
        Ok(case)
    }

    /// Proves a rule from what is known, or else for each of the writer's alternatives.
    fn rule(&mut self, written: &Written<'a>, rule: &'a Rule) -> Compared {
        self.spend(1 + written.nodes.len() + written.rules.len())?;
        if written.types & rule.keyword.constrained_types() == 0 {
            return Ok(Vec::new());
        }
        let Some(&choice) = written.undecided.last().filter(|_| rule.keyword != Keyword::AllOf) else {
            return self.keyword(written, rule);
        };
        let is_choice = matches!(rule.keyword, Keyword::AnyOf | Keyword::OneOf);
        // A lenient comparison would skip the properties that only the alternatives declare.
        let needs_cases = is_choice || (self.is_lenient && !rule.children.is_empty());
        if self.matches_by_position(written, rule)?
            || (!needs_cases && self.keyword(written, rule)?.is_empty())
        {
            return Ok(Vec::new());
        }
        self.descend()?;
        let mut findings = Vec::new();
        for index in 0..choice.children.len() {
            let case = self.choose(written, choice, index)?;
            findings = match self.compare_constants(&case, std::slice::from_ref(rule))? {
                Some(findings) => findings,
                None => self.rule(&case, rule)?,
            };
            if !findings.is_empty() {
                break;
            }
        }
        self.nesting -= NESTING_PER_LEVEL;
        Ok(findings)
    }

    /// Compares alternatives by position, which saves comparing all pairs when none was removed or moved.
    fn matches_by_position(&mut self, written: &Written<'a>, rule: &Rule) -> Result<bool, Limit> {
        let may_overlap = rule.keyword == Keyword::AnyOf || self.is_lenient;
        let fits = |count| count == rule.children.len() || (may_overlap && count < rule.children.len());
        'choices: for choice in
            written.undecided.iter().filter(|it| it.keyword == rule.keyword && fits(it.children.len()))
        {
            for (&writer, &reader) in choice.children.iter().zip(&rule.children) {
                let is_read = if may_overlap {
                    self.compare(&[writer], reader)?.is_empty()
                } else {
                    self.is_identical(writer, reader)?
                };
                if !is_read {
                    continue 'choices;
                }
            }
            return Ok(true);
        }
        Ok(false)
    }

    /// Whether the writer allows this value.
    pub(super) fn can_write(&mut self, written: &Written<'a>, value: &Value<'_>) -> Result<bool, Limit> {
        self.spend(2)?;
        if value.type_bit() & written.types == 0 {
            return Ok(false);
        }
        for &node in &written.nodes {
            if evaluate(self.writer, &self.writer.nodes[node], value, self.nesting, self.budget)?
                .is_violation()
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
