//! The compatibility rule of each keyword.

use std::collections::BTreeSet;
use std::mem::discriminant;

use super::compare::{Compared, Comparison, Finding, Written, finding};
use super::graph::{ANY, Bound, Keyword, NEVER, NodeId, Rule};
use super::messages::{error_type, escaped, expectation, join_path, type_names};
use super::pattern::Pattern;
use super::validate::Limit;
use super::value::{ALL_TYPES, ARRAY, INTEGER, NUMBER, Number, OBJECT, STRING, Types};

impl<'a> Written<'a> {
    pub(super) fn declared_names(&self) -> impl Iterator<Item = &'a String> {
        self.rules.iter().flat_map(|it| it.property_names())
    }

    pub(super) fn declares(&self, name: &str) -> bool {
        self.rules.iter().any(|it| it.declared_property(name).is_some())
    }

    pub(super) fn requires(&self, name: &str) -> bool {
        self.rules.iter().any(|it| matches!(&it.keyword, Keyword::Required(names) if names.binary_search_by(|it| it.0.as_str().cmp(name)).is_ok()))
    }

    /// Whether all written values of the bound's type are within it.
    pub(super) fn is_within(&self, bound: Bound) -> bool {
        let size = |types, count: usize, is_upper| Bound {
            types,
            limit: Number::from_float(count as f64),
            is_upper,
            is_exclusive: false,
        };
        let known = self.rules.iter().filter_map(|rule| match rule.keyword {
            Keyword::Bound(known) => Some(known),
            Keyword::Items { tuple_len } if rule.item_schema(tuple_len) == Some(NEVER) => {
                Some(size(ARRAY, tuple_len, true))
            }
            _ => None,
        });
        known
            .chain([size(bound.types & !NUMBER, 0, false)])
            .filter(|it| (it.types, it.is_upper) == (bound.types, bound.is_upper))
            .any(|known| match known.limit.as_integer() {
                Some(limit) if known.is_exclusive && self.types & NUMBER == INTEGER => {
                    bound.admits(Number::from_integer(limit + if known.is_upper { -1 } else { 1 }))
                }
                _ => bound.admits(known.limit) || (known.is_exclusive && known.limit == bound.limit),
            })
    }

    fn has_at_most(&self, types: Types, count: usize) -> bool {
        self.is_within(Bound {
            types,
            limit: Number::from_float(count as f64),
            is_upper: true,
            is_exclusive: false,
        })
    }

    /// The subschemas of the rules with this keyword.
    fn children_of(&self, keyword: &Keyword) -> Vec<NodeId> {
        self.rules.iter().filter(|it| it.keyword == *keyword).map(|it| it.children[0]).collect()
    }
}

fn under(segment: &str, mut findings: Vec<Finding>) -> Vec<Finding> {
    findings.iter_mut().for_each(|it| it.path = join_path(segment, &it.path));
    findings
}

/// Names the keyword that makes the reader's subschema apply.
fn because_of(cause: &str, mut findings: Vec<Finding>) -> Vec<Finding> {
    findings.iter_mut().filter(|it| !it.text.ends_with(')')).for_each(|it| it.text += &format!(" ({cause})"));
    findings
}

fn unproven(written: &Written<'_>, keyword: &Keyword) -> Vec<Finding> {
    let expected = expectation(keyword);
    if let Keyword::Type(types) = keyword {
        let kind = if types & written.types == 0 { "TYPE_CHANGED" } else { "TYPE_NARROWED" };
        let allowed =
            if written.types == ALL_TYPES { "any type".to_owned() } else { type_names(written.types) };
        return finding(
            kind,
            "",
            format!("the reader's schema expects {expected}, but the writer's allows {allowed}"),
        );
    }
    let is_added = !written.rules.iter().any(|it| {
        discriminant(&it.keyword) == discriminant(keyword)
            && error_type(&it.keyword, true) == error_type(keyword, true)
    });
    finding(
        error_type(keyword, is_added),
        "",
        format!("the reader's schema expects {expected}, which the writer's does not guarantee"),
    )
}

/// The schemas that a written property can have if it matches `pattern`, or else is additional for `reader`, and is declared by neither.
fn undeclared_schemas(written: &Written<'_>, reader: &Rule, pattern: Option<&Pattern>) -> Vec<NodeId> {
    if let Some((_, &same)) =
        written.rules.iter().flat_map(|it| it.pattern_properties()).find(|it| Some(&**it.0) == pattern)
    {
        return vec![same];
    }
    let Some(rule) = written.rules.iter().find(|it| it.additional_properties().is_some_and(|it| it != ANY))
    else {
        return vec![ANY];
    };
    let can_apply = |other: &Pattern| match pattern {
        Some(pattern) => !pattern.excludes(other),
        None => reader.pattern_properties().all(|it| **it.0 != *other),
    };
    rule.pattern_properties()
        .filter(|it| can_apply(it.0))
        .map(|it| *it.1)
        .chain(rule.additional_properties())
        .collect()
}

impl<'a> Comparison<'a> {
    /// Pays for looking up each part of the reader's rule in each rule of the writer.
    pub(super) fn spend_on(&mut self, written: &Written<'a>, rule: &Rule) -> Result<(), Limit> {
        self.spend((1 + written.rules.len()) * (rule.memory_bytes() / 16))
    }

    pub(super) fn keyword(&mut self, written: &Written<'a>, rule: &'a Rule) -> Compared {
        self.spend_on(written, rule)?;
        match &rule.keyword {
            Keyword::AllOf => self.all_of(written, rule),
            Keyword::AnyOf | Keyword::OneOf => self.alternatives(written, rule),
            Keyword::If => self.conditional(written, rule),
            Keyword::Properties { .. } => self.properties(written, rule),
            Keyword::Required(names) => self.required(written, names),
            Keyword::PropertyNames => self.property_names(written, rule),
            Keyword::Dependency(name) => self.dependency(written, rule, name),
            Keyword::Items { tuple_len } => self.items(written, rule, *tuple_len),
            keyword => self
                .is_implied(written, rule)
                .map(|is_implied| if is_implied { Vec::new() } else { unproven(written, keyword) }),
        }
    }

    fn is_implied(&mut self, written: &Written<'a>, rule: &Rule) -> Result<bool, Limit> {
        let mut known = written.rules.iter().map(|it| &it.keyword);
        Ok(match rule.keyword {
            Keyword::Bound(bound) => written.is_within(bound),
            Keyword::MultipleOf(divisor) => {
                self.spend(50 * written.rules.len())?;
                (written.types & NUMBER == INTEGER && Number::from_integer(1).is_multiple_of(divisor))
                    || known.any(|it| matches!(it, Keyword::MultipleOf(step) if step.is_multiple_of(divisor)))
            }
            Keyword::Not => {
                self.is_disjoint(written, rule.children[0], false)?
                    || self.is_excluded(written, rule.children[0])?
            }
            Keyword::Contains { min, max, .. } => {
                let (mut has_min, mut has_max) =
                    (min == 0, max == usize::MAX || written.has_at_most(ARRAY, max));
                for other in &written.rules {
                    if let Keyword::Contains { min: written_min, max: written_max, .. } = other.keyword {
                        has_min = has_min
                            || (written_min >= min
                                && self.compare(&other.children, rule.children[0])?.is_empty());
                        has_max = has_max
                            || (written_max <= max
                                && self.is_reader_within(rule.children[0], other.children[0])?);
                    }
                }
                has_min && has_max
            }
            // The payload decides which parts this applies to, so the same keyword in a changed schema proves nothing.
            Keyword::Unevaluated(_) => self.compare(&[], rule.children[0])?.is_empty(),
            _ => known.any(|it| *it == rule.keyword),
        })
    }

    fn all_of(&mut self, written: &Written<'a>, rule: &Rule) -> Compared {
        let mut findings = Vec::new();
        for &child in &rule.children {
            let more = self.node(written, child)?;
            self.append(&mut findings, more)?;
        }
        Ok(findings)
    }

    fn conditional(&mut self, written: &Written<'a>, rule: &Rule) -> Compared {
        let (mut if_true, mut if_false, mut findings) = (Vec::new(), Vec::new(), Vec::new());
        for other in written.rules.iter().filter(|it| it.keyword == Keyword::If) {
            if self.is_identical(other.children[0], rule.children[0])? {
                if_true.extend(&other.children[..2]);
                if_false.push(other.children[2]);
            }
        }
        if !self.is_disjoint(written, rule.children[0], false)? {
            let case = self.narrow(written, &if_true)?;
            findings = because_of("under 'then'", self.node(&case, rule.children[1])?);
        }
        if self.is_lenient || !self.node(written, rule.children[0])?.is_empty() {
            let case = self.narrow(written, &if_false)?;
            findings.extend(because_of("under 'else'", self.node(&case, rule.children[2])?));
        }
        Ok(findings)
    }

    /// The writer's subschemas that are certain to apply to a property.
    pub(super) fn written_property(
        &mut self,
        written: &Written<'a>,
        name: &str,
    ) -> Result<Vec<NodeId>, Limit> {
        let mut nodes = Vec::new();
        for rule in &written.rules {
            nodes.extend(
                rule.property_schemas(name, self.budget)?
                    .iter()
                    .filter(|it| it.1 && it.0 != ANY)
                    .map(|it| it.0),
            );
        }
        Ok(nodes)
    }

    fn properties(&mut self, written: &Written<'a>, rule: &'a Rule) -> Compared {
        let mut findings = Vec::new();
        for name in BTreeSet::from_iter(written.declared_names().chain(rule.property_names())) {
            let writers = self.written_property(written, name)?;
            let (is_added, is_removed) = (!written.declares(name), rule.declared_property(name).is_none());
            if self.is_lenient && (is_added || is_removed) {
                continue;
            }
            for &(reader, _) in &rule.property_schemas(name, self.budget)? {
                let mut more = self.compare(&writers, reader)?;
                if !more.is_empty() && (is_added || is_removed) {
                    more = content_model_change(
                        is_added,
                        if is_added { writers.is_empty() } else { reader == NEVER },
                    );
                }
                self.append(&mut findings, under(name, more))?;
            }
        }
        self.undeclared_properties(written, rule, findings)
    }

    fn undeclared_properties(
        &mut self,
        written: &Written<'a>,
        rule: &Rule,
        mut findings: Vec<Finding>,
    ) -> Compared {
        let written_patterns = written.rules.iter().flat_map(|it| it.pattern_properties());
        let (count, steps) =
            written_patterns.fold((0, 0), |(count, steps), it| (count + 1, steps + 5 + it.0.source.len()));
        self.spend(steps)?;
        let patterns = rule.pattern_properties().map(|it| (Some(&**it.0), *it.1));
        for (pattern, reader) in patterns.chain(rule.additional_properties().map(|it| (None, it))) {
            let segment = pattern.map_or("*".to_owned(), |it| format!("/{}/", it.source));
            self.spend(steps + count * segment.len())?;
            for writer in undeclared_schemas(written, rule, pattern) {
                let mut more = self.compare(&[writer], reader)?;
                if !more.is_empty() && reader == NEVER {
                    more = finding(
                        "ADDITIONAL_PROPERTIES_REMOVED",
                        "",
                        "the writer's schema allows undeclared properties that the reader's forbids"
                            .to_owned(),
                    );
                }
                self.append(&mut findings, under(&segment, more))?;
            }
        }
        Ok(findings)
    }

    fn required(&mut self, written: &Written<'a>, names: &[(String, bool)]) -> Compared {
        let mut findings = Vec::new();
        for (name, has_default) in names.iter().filter(|it| !written.requires(&it.0)) {
            let (kind, text) =
                match (written.declares(name), self.written_property(written, name)?.contains(&NEVER)) {
                    (false, is_closed) if *has_default && (is_closed || self.is_lenient) => continue,
                    (false, true) => (
                        "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL",
                        "has no default for it, and the writer's lacks it",
                    ),
                    _ => ("REQUIRED_ATTRIBUTE_ADDED", "the writer's does not"),
                };
            self.append(
                &mut findings,
                finding(kind, name, format!("the reader's schema requires the property but {text}")),
            )?;
        }
        Ok(findings)
    }

    fn property_names(&mut self, written: &Written<'a>, rule: &Rule) -> Compared {
        let names = self.narrow(&Written::any(STRING), &written.children_of(&rule.keyword))?;
        Ok(because_of("under propertyNames", self.node(&names, rule.children[0])?))
    }

    fn dependency(&mut self, written: &Written<'a>, rule: &Rule, name: &str) -> Compared {
        if self.written_property(written, name)?.contains(&NEVER) {
            return Ok(Vec::new());
        }
        let case = self.narrow(&written.only(OBJECT), &written.children_of(&rule.keyword))?;
        let findings = self.node(&case, rule.children[0])?;
        Ok(because_of(&format!("as a dependency of '{}'", escaped(name)), findings))
    }

    fn items(&mut self, written: &Written<'a>, rule: &Rule, tuple_len: usize) -> Compared {
        let lengths = written
            .rules
            .iter()
            .map(|it| if let Keyword::Items { tuple_len } = it.keyword { tuple_len } else { 0 });
        // The index after the longest tuple stands for all further items.
        let (rest, mut findings) = (lengths.fold(tuple_len, usize::max), Vec::new());
        for index in (0..=rest).take_while(|index| !written.has_at_most(ARRAY, *index)) {
            let Some(reader) = rule.item_schema(index) else { break };
            self.spend(written.rules.len())?;
            let writers = Vec::from_iter(written.rules.iter().filter_map(|it| it.item_schema(index)));
            let more = self.compare(&writers, reader)?;
            self.append(
                &mut findings,
                under(&if index == rest { "[]".to_owned() } else { format!("[{index}]") }, more),
            )?;
        }
        Ok(findings)
    }
}

/// Reports a property that only one schema declares. `is_total` means that the other schema is entirely open or entirely closed.
fn content_model_change(is_added: bool, is_total: bool) -> Vec<Finding> {
    let (kind, text) = match (is_added, is_total) {
        (true, true) => (
            "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
            "only the reader's schema declares the property, and the writer's allows any value for it because additionalProperties is not false",
        ),
        (true, false) => (
            "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
            "only the reader's schema declares the property, and the writer's additionalProperties or patternProperties allow other values",
        ),
        (false, true) => (
            "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
            "only the writer's schema declares the property, and the reader's forbids additional properties",
        ),
        (false, false) => (
            "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
            "only the writer's schema declares the property, and the reader's additionalProperties or patternProperties reject some of its values",
        ),
    };
    finding(kind, "", format!("{text}; compatibilityPolicy=LENIENT allows this"))
}
