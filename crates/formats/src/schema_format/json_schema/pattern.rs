//! ECMA-262 patterns on the `regex` crate, with bounds on the cost of compiling and of matching.

use std::sync::OnceLock;

use regex::{Regex, RegexBuilder};
use regex_automata::dfa::onepass;
use regex_automata::nfa::thompson::{Compiler, NFA};
use regex_automata::util::syntax;

use super::graph::CompiledSize;
use super::pattern_nfa;
use crate::schema_format::SchemaError;
use crate::schema_format::limits::{Budget, BudgetExhausted};

/// `regex` does not report the size of a program, so the first of these limits that it fits serves as its size.
const PROGRAM_BYTES: [usize; 5] = [8 << 10, 32 << 10, 128 << 10, 512 << 10, 2 << 20];
/// A syntax tree takes over a hundred times its text, so a longer pattern is compiled only when a value needs it.
const EAGER_TEXT_BYTES_MAX: usize = 128 << 10;
/// The compiler of `regex` recurses.
const NESTING_MAX: u32 = 50;
/// Well below what a payload may cost per byte, because alternatives apply several patterns to one string.
const PREPAID_STEPS_PER_BYTE_MAX: u64 = 16;
/// The time to build a one-pass DFA can be quadratic in the states of the NFA.
const ONE_PASS_STATES_MAX: usize = 256;
const ONE_PASS_BYTES_MAX: usize = 32 << 10;

enum Matcher {
    /// An anchored pattern in which each byte decides the next state, so that its size does not affect the work.
    OnePass(Box<onepass::DFA>),
    /// Its search cannot be interrupted, so the worst case is paid in advance.
    Prepaid {
        regex: Regex,
        steps_per_byte: u64,
    },
    Metered(NFA),
    /// A long pattern can still have a small program, if its alternatives share a prefix.
    Deferred {
        text: String,
        nfa: OnceLock<Option<NFA>>,
    },
}

pub(super) struct Pattern {
    pub(super) source: String,
    /// Whether all groups, classes and escapes are closed. Other syntax differs between the clients' languages.
    pub(super) is_well_formed: bool,
    /// None for an unchecked pattern: one that needs backtracking, has unknown syntax or is too large.
    matcher: Option<Matcher>,
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Pattern) -> bool {
        self.source == other.source
    }
}

impl Pattern {
    pub(super) fn compile(source: &str, size: &mut CompiledSize) -> Result<Pattern, SchemaError> {
        let mut translator = Translator { rest: source, out: String::new(), is_supported: true };
        let states = translator.translate();
        let matcher = match states {
            Some(states) if translator.is_supported => build(&translator.out, states.into(), size)?,
            _ => None,
        };
        Ok(Pattern { source: source.to_owned(), is_well_formed: states.is_some(), matcher })
    }

    /// Returns None if the pattern is unchecked.
    pub(super) fn is_match(&self, text: &str, budget: &mut Budget) -> Result<Option<bool>, BudgetExhausted> {
        budget.spend(5)?;
        match &self.matcher {
            Some(Matcher::OnePass(dfa)) => {
                budget.spend(text.len() as u64 / 2)?;
                Ok(Some(dfa.is_match(&mut dfa.create_cache(), text)))
            }
            Some(Matcher::Prepaid { regex, steps_per_byte }) => {
                budget.spend(steps_per_byte * (text.len() as u64 + 1))?;
                Ok(Some(regex.is_match(text)))
            }
            Some(Matcher::Metered(nfa)) => pattern_nfa::is_match(nfa, text, budget).map(Some),
            Some(Matcher::Deferred { text: pattern, nfa }) => {
                let limit = PROGRAM_BYTES[PROGRAM_BYTES.len() - 1];
                match nfa.get_or_init(|| nfa_compiler(limit).build(pattern).ok()) {
                    Some(nfa) => pattern_nfa::is_match(nfa, text, budget).map(Some),
                    None => Ok(None),
                }
            }
            None => Ok(None),
        }
    }

    /// Whether the literal prefixes show that no text matches both patterns.
    pub(super) fn excludes(&self, other: &Pattern) -> bool {
        self.prefix().bytes().zip(other.prefix().bytes()).any(|(a, b)| a != b)
    }

    fn prefix(&self) -> &str {
        let text = self.source.strip_prefix('^').filter(|it| !it.contains('|')).unwrap_or("");
        let rest = text.trim_start_matches(|it: char| it.is_ascii_alphanumeric() || "_-/:".contains(it));
        &text[..(text.len() - rest.len()).saturating_sub(usize::from(rest.starts_with(['?', '*', '+', '{'])))]
    }
}

fn build(text: &str, steps_per_byte: u64, size: &mut CompiledSize) -> Result<Option<Matcher>, SchemaError> {
    // Unicode tables are expanded and classes are case-folded before the size limit of `regex` applies.
    let tables = text.matches("\\p").count() + text.matches("\\P").count();
    let folded = if text.contains("(?i") { tables + text.matches('[').count() } else { 0 };
    for limit in PROGRAM_BYTES {
        size.add(limit + 64 * text.len() + (tables << 13) + (folded << 18))?;
        if text.len() > EAGER_TEXT_BYTES_MAX {
            // The size that its text has added exceeds that of the largest program.
            return Ok(Some(Matcher::Deferred { text: text.to_owned(), nfa: OnceLock::new() }));
        }
        let nfa = match nfa_compiler(limit).build(text) {
            Ok(nfa) => nfa,
            Err(error) if error.size_limit().is_some() => continue,
            Err(_) => break,
        };
        if let Some(dfa) = build_one_pass(&nfa) {
            return size.add(dfa.memory_usage()).map(|()| Some(Matcher::OnePass(Box::new(dfa))));
        }
        // `regex` also compiles the reversed pattern, which can be too large where the pattern itself fits.
        if steps_per_byte > PREPAID_STEPS_PER_BYTE_MAX || Some(&limit) == PROGRAM_BYTES.last() {
            return Ok(Some(Matcher::Metered(nfa)));
        }
        match RegexBuilder::new(text)
            .size_limit(limit)
            .dfa_size_limit(2 * limit)
            .nest_limit(NESTING_MAX)
            .build()
        {
            Ok(regex) => {
                return size.add(2 * limit).map(|()| Some(Matcher::Prepaid { regex, steps_per_byte }));
            }
            Err(regex::Error::CompiledTooBig(_)) => {}
            Err(_) => break,
        }
    }
    Ok(None)
}

fn nfa_compiler(size_limit: usize) -> Compiler {
    let mut compiler = NFA::compiler();
    compiler.syntax(syntax::Config::new().nest_limit(NESTING_MAX));
    compiler.configure(NFA::config().nfa_size_limit(Some(size_limit)));
    compiler
}

fn build_one_pass(nfa: &NFA) -> Option<onepass::DFA> {
    if !nfa.is_always_start_anchored() || nfa.states().len() > ONE_PASS_STATES_MAX {
        return None;
    }
    let config = onepass::Config::new().size_limit(Some(ONE_PASS_BYTES_MAX));
    onepass::Builder::new().configure(config).build_from_nfa(nfa.clone()).ok()
}

struct Translator<'a> {
    rest: &'a str,
    out: String,
    is_supported: bool,
}

impl Translator<'_> {
    /// Returns how many states a search can be in at once, or None if the pattern is malformed.
    fn translate(&mut self) -> Option<u32> {
        // In `^.{1,1000}` the repetition starts at one known offset, so only one of its states is active at a time.
        let mut is_offset_fixed = self.rest.starts_with('^') && !self.rest.contains('|');
        // `last` counts the states of the term that a quantifier would repeat, and `before` those of the earlier terms in its group.
        let (mut groups, mut before, mut last) = (Vec::new(), 1u32, 0u32);
        while let Some(next) = self.next_char() {
            if let Some(copies) = self.quantifier(next) {
                let is_single = is_offset_fixed && last == 1 && !self.rest.starts_with(['*', '+', '?', '{']);
                last = last.saturating_mul(if is_single { 1 } else { copies.max(1) }).saturating_add(1);
                is_offset_fixed = false;
                continue;
            }
            (before, last) = (before.saturating_add(last), 1);
            match next {
                '(' => {
                    groups.push(std::mem::take(&mut before));
                    is_offset_fixed = false;
                    self.open_group()?;
                }
                ')' => {
                    (last, before) = (before, groups.pop()?);
                    self.out.push(')');
                }
                '[' => self.class()?,
                '\\' => self.escape(false)?,
                '^' | '$' | '.' | '|' => self.out.push(next),
                _ => self.literal(next),
            }
        }
        groups.is_empty().then_some(before.saturating_add(last))
    }

    /// Copies a quantifier, and returns how many copies of its term the program has.
    fn quantifier(&mut self, first: char) -> Option<u32> {
        if matches!(first, '*' | '+' | '?') {
            self.out.push(first);
            return Some(1);
        }
        if first != '{' {
            return None;
        }
        let (counts, rest) =
            self.rest.split_at(self.rest.find(|it: char| !it.is_ascii_digit() && it != ',')?);
        let copies = counts.split(',').filter_map(|it| it.parse().ok()).max()?;
        self.rest = rest.strip_prefix('}')?;
        self.out.extend(["{", counts, "}"]);
        Some(copies)
    }

    /// No group captures, because a search would need memory for each capture in each state.
    fn open_group(&mut self) -> Option<()> {
        if ["?:", "?i)", "?i:", "?s)", "?s:"].iter().any(|it| self.rest.starts_with(it)) {
            self.out.push('(');
            return Some(());
        }
        if self.skip("?<=") || self.skip("?<!") {
            self.is_supported = false;
        } else if self.skip("?<") || self.skip("?P<") {
            self.rest = self.rest.split_once('>')?.1;
        }
        self.is_supported &= !self.skip("?");
        self.out.push_str("(?:");
        Some(())
    }

    fn class(&mut self) -> Option<()> {
        let is_negated = self.skip("^");
        if self.skip("]") {
            self.out.push_str(if is_negated { "(?s:.)" } else { "[a&&b]" });
            return Some(());
        }
        self.out.push_str(if is_negated { "[^" } else { "[" });
        let starts_with_set = |text: &str| {
            text.strip_prefix('\\').is_some_and(|it| it.starts_with(|it| "dDwWsSpP".contains(it)))
        };
        while !self.skip("]") {
            // Java's intersections and POSIX classes mean something else in ECMA-262.
            self.is_supported &= !self.rest.starts_with("&&[") && !self.rest.starts_with("[:");
            let is_set = starts_with_set(self.rest);
            self.class_member()?;
            if !self.rest.starts_with("-]") && self.skip("-") {
                self.out.push_str(if is_set || starts_with_set(self.rest) { "\\-" } else { "-" });
                self.class_member()?;
            }
        }
        self.out.push(']');
        Some(())
    }

    fn class_member(&mut self) -> Option<()> {
        match self.next_char()? {
            '\\' => self.escape(true)?,
            other => self.literal(other),
        }
        Some(())
    }

    fn escape(&mut self, is_in_class: bool) -> Option<()> {
        match self.next_char()? {
            'd' => self.out.push_str("[0-9]"),
            'D' => self.out.push_str("[^0-9]"),
            'w' => self.out.push_str("[0-9A-Za-z_]"),
            'W' => self.out.push_str("[^0-9A-Za-z_]"),
            's' => self.out.push_str("[\\s\u{feff}]"),
            'S' => self.out.push_str("[^\\s\u{feff}]"),
            'b' if is_in_class => self.out.push('\x08'),
            'b' => self.out.push_str("(?-u:\\b)"),
            'B' if !is_in_class => self.out.push_str("(?-u:\\B)"),
            '0' if !self.rest.starts_with(|it: char| it.is_ascii_digit()) => self.out.push('\0'),
            'c' if self.rest.starts_with(|it: char| it.is_ascii_alphabetic()) => {
                let letter = self.next_char()?;
                self.out.push(char::from(letter as u8 % 32));
            }
            letter if letter.is_ascii_alphanumeric() => {
                let length = match letter {
                    'p' | 'P' | 'u' | 'x' if self.rest.starts_with('{') => self.rest.find('}')? + 1,
                    'u' => 4,
                    'x' => 2,
                    _ => 0,
                };
                let (argument, rest) = self.rest.split_at_checked(length)?;
                self.out.extend(['\\', letter]);
                self.out.push_str(argument);
                self.rest = rest;
            }
            other => self.literal(other),
        }
        Some(())
    }

    fn literal(&mut self, character: char) {
        self.out.push_str(&regex::escape(character.encode_utf8(&mut [0; 4])));
    }

    fn next_char(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }
}
