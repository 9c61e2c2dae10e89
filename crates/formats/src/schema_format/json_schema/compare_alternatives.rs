//! Compatibility with a reader's `anyOf`, `oneOf` and `not`, which needs proofs that a written value does not match a subschema.

use super::compare::{Compared, Comparison, Finding, NESTING_PER_LEVEL, Written, finding};
use super::graph::{Bound, Keyword, NEVER, NodeId, Rule, lookup_steps};
use super::messages::{error_type, type_names};
use super::validate::Limit;
use super::value::{ALL_TYPES, OBJECT, Types};

impl<'a> Comparison<'a> {
    /// Each type that is written needs an alternative that reads it, and under `oneOf` no second one.
    pub(super) fn alternatives(&mut self, written: &Written<'a>, rule: &'a Rule) -> Compared {
        for type_bit in (0..Types::BITS).map(|bit| written.types & (1 << bit)).filter(|it| *it != 0) {
            let written = written.only(type_bit);
            let (mut candidates, mut closest) = (Vec::new(), None::<(usize, Vec<Finding>)>);
            for (index, &child) in rule.children.iter().enumerate() {
                if self.is_disjoint(&written, child, false)? {
                    continue;
                }
                candidates.push(index);
                if closest.as_ref().is_none_or(|it| !it.1.is_empty()) {
                    let findings = self.node(&written, child)?;
                    closest = closest.filter(|it| it.1.len() <= findings.len()).or(Some((index, findings)));
                }
            }
            let findings = match closest {
                Some((chosen, findings)) if findings.is_empty() => {
                    self.overlap(&written, rule, chosen, &candidates)?
                }
                Some((_, findings)) => findings,
                None => self.without_alternative(&written, rule)?,
            };
            if !findings.is_empty() {
                return Ok(findings);
            }
        }
        Ok(Vec::new())
    }

    fn without_alternative(&mut self, written: &Written<'a>, rule: &Rule) -> Compared {
        // A difference within the value names a property, which tells more than a missing alternative.
        let text = format!(
            "the writer's schema allows a value of type {} that no alternative of the reader's accepts",
            type_names(written.types)
        );
        let mut closest = None::<Vec<Finding>>;
        for &child in &rule.children {
            let findings = self.node(written, child)?;
            if findings.iter().all(|it| !it.path.is_empty()) {
                closest = closest.filter(|it| it.len() <= findings.len()).or(Some(findings));
            }
        }
        Ok(closest.unwrap_or_else(|| finding(error_type(&rule.keyword, false), "", text)))
    }

    fn overlap(
        &mut self,
        written: &Written<'a>,
        rule: &Rule,
        chosen: usize,
        candidates: &[usize],
    ) -> Compared {
        if rule.keyword == Keyword::OneOf && !self.is_lenient {
            for &other in candidates.iter().filter(|it| **it != chosen) {
                if !self.is_disjoint(written, rule.children[other], true)?
                    && !self.is_excluded(written, rule.children[other])?
                    && !self.is_excluded(written, rule.children[chosen])?
                {
                    let text = format!(
                        "a value of the writer's schema can match both oneOf/{chosen} and oneOf/{other} of the reader's; anyOf allows that"
                    );
                    return Ok(finding("COMBINED_TYPE_SUBSCHEMAS_CHANGED", "", text));
                }
            }
        }
        Ok(Vec::new())
    }

    /// Whether the writer's `not` or `oneOf` rules out all values of the reader's node.
    pub(super) fn is_excluded(&mut self, written: &Written<'a>, reader: NodeId) -> Result<bool, Limit> {
        for &writer in written.excluded.iter().copied().flatten() {
            if self.is_reader_within(reader, writer)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether types, constants, bounds or properties show that no written value matches the reader's node.
    /// With `as_declared`, a written object is taken to have exactly the properties that its schema declares.
    pub(super) fn is_disjoint(
        &mut self,
        written: &Written<'a>,
        reader: NodeId,
        as_declared: bool,
    ) -> Result<bool, Limit> {
        if let Some(outcomes) = self.evaluate_constants(written, &self.reader.nodes[reader])? {
            return Ok(outcomes.iter().all(|it| it.1.is_violation()));
        }
        self.descend()?;
        let mut is_disjoint = false;
        for rule in &self.reader.nodes[reader] {
            is_disjoint = is_disjoint || self.always_violates(written, rule, as_declared)?;
        }
        self.nesting -= NESTING_PER_LEVEL;
        Ok(is_disjoint)
    }

    /// Whether no written value satisfies the reader's rule. See [`Comparison::is_disjoint`].
    fn always_violates(
        &mut self,
        written: &Written<'a>,
        rule: &'a Rule,
        as_declared: bool,
    ) -> Result<bool, Limit> {
        self.spend_on(written, rule)?;
        if written.types & !rule.keyword.constrained_types() != 0 {
            return Ok(false);
        }
        let (mut any, mut all) = (false, true);
        match &rule.keyword {
            Keyword::Type(_) => return Ok(true),
            Keyword::Bound(bound) => {
                return Ok(written.is_within(Bound {
                    is_upper: !bound.is_upper,
                    is_exclusive: !bound.is_exclusive,
                    ..*bound
                }));
            }
            Keyword::Enum(values) => {
                for value in values {
                    all = all && !self.can_write(written, value)?;
                }
                return Ok(all);
            }
            Keyword::AnyOf | Keyword::OneOf => {
                for &child in &rule.children {
                    all = all && self.is_disjoint(written, child, as_declared)?;
                }
                return Ok(all);
            }
            Keyword::AllOf => {
                for &child in &rule.children {
                    any = any || self.is_disjoint(written, child, as_declared)?;
                }
            }
            Keyword::Required(names) => {
                let is_closed = as_declared && written.declared_names().next().is_some();
                for (name, _) in names.iter().filter(|it| !written.requires(&it.0)) {
                    any = any
                        || (is_closed && !written.declares(name))
                        || self.written_property(written, name)?.contains(&NEVER);
                }
            }
            Keyword::Properties { .. } => return self.has_conflicting_property(written, rule, as_declared),
            _ => {}
        }
        Ok(any)
    }

    /// Searches for a tag: a property that is always written, with a value that the reader's rule rejects.
    fn has_conflicting_property(
        &mut self,
        written: &Written<'a>,
        rule: &Rule,
        as_declared: bool,
    ) -> Result<bool, Limit> {
        for name in written.declared_names() {
            self.budget.spend(lookup_steps(name) * written.rules.len() as u64)?;
            if !as_declared && !written.requires(name) {
                continue;
            }
            for &(reader, _) in rule.property_schemas(name, self.budget)?.iter().filter(|it| it.1) {
                let writers = self.written_property(written, name)?;
                let property = self.narrow(&Written::any(ALL_TYPES), &writers)?;
                // Nested objects are not searched, because they can be recursive.
                if reader == NEVER
                    || (property.types != OBJECT && self.is_disjoint(&property, reader, false)?)
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}
