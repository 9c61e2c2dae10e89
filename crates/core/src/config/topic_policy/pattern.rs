//! Regular expressions for topic names, with limits that keep the controller responsive.

use std::collections::BTreeSet;

use regex::bytes::{Regex, RegexBuilder};
use regex_automata::hybrid::dfa::DFA;
use regex_automata::util::{start, syntax};
use regex_automata::{Anchored, MatchKind};

const PATTERN_BYTES_MAX: usize = 4096;
const COMPILED_BYTES_MAX: usize = 256 << 10;
/// The `regex` crate caches 2 MiB of states, so it never has to evict one of an automaton of this size.
const AUTOMATON_BYTES_MAX: usize = 1 << 20;
const NAME_ALPHABET: &[u8] = b"-.0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz";
const TOO_COMPLEX: &str = "the pattern is too expensive to match; use fewer or smaller counted repetitions";

/// Matches whole names. Classes such as `\w` are ASCII, as topic names are.
pub(super) struct NamePattern {
    pub(super) source: String,
    regex: Regex,
}

fn anchored(source: &str) -> String {
    format!(r"\A(?:{source})\z")
}

fn compile(source: &str) -> Result<Regex, String> {
    RegexBuilder::new(source).unicode(false).size_limit(COMPILED_BYTES_MAX).build().map_err(|error| {
        let regex::Error::Syntax(report) = error else { return TOO_COMPLEX.to_owned() };
        // The lines before the last repeat the pattern.
        let cause = report.lines().last().unwrap_or_default().trim_start_matches("error: ");
        format!("not a regular expression: {cause}")
    })
}

impl NamePattern {
    pub(super) fn new(source: &str) -> Result<NamePattern, String> {
        if source.len() > PATTERN_BYTES_MAX {
            return Err(format!("a pattern has at most {PATTERN_BYTES_MAX} bytes"));
        }
        if !source.bytes().all(|it| it.is_ascii_graphic()) {
            return Err("topic names have no spaces, and only printable ASCII characters".to_owned());
        }
        // An unbalanced pattern such as `a)|(b` would become valid inside the group, and escape the anchors.
        compile(source)?;
        Ok(NamePattern { source: source.to_owned(), regex: compile(&anchored(source))? })
    }

    pub(super) fn matches(&self, name: &str) -> bool {
        self.regex.is_match(name.as_bytes())
    }

    /// Rejects a pattern whose deterministic automaton is too large to cache. With such a pattern every character of a name can cost a
    /// pass over the whole pattern, and one request may have 10,000 names.
    pub(super) fn check_cost(&self) -> Result<(), String> {
        self.visit_all_states().ok_or_else(|| TOO_COMPLEX.to_owned())
    }

    fn visit_all_states(&self) -> Option<()> {
        let limits = DFA::config()
            .match_kind(MatchKind::All)
            .cache_capacity(AUTOMATON_BYTES_MAX)
            .minimum_cache_clear_count(Some(0));
        let syntax = syntax::Config::new().unicode(false).utf8(false);
        let dfa = DFA::builder().configure(limits).syntax(syntax).build(&anchored(&self.source)).ok()?;
        let mut cache = dfa.create_cache();
        let first = dfa.start_state(&mut cache, &start::Config::new().anchored(Anchored::Yes)).ok()?;
        let (mut seen, mut pending) = (BTreeSet::from([first]), vec![first]);
        while let Some(state) = pending.pop() {
            for byte in NAME_ALPHABET {
                let next = dfa.next_state(&mut cache, state, *byte).ok()?;
                if seen.insert(next) {
                    pending.push(next);
                }
            }
        }
        Some(())
    }
}
