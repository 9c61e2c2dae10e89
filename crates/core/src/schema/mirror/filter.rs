//! Matches topic and group names against a [`NameFilter`].

use regex::{RegexSet, RegexSetBuilder};

use super::{MirrorOptions, NameFilter};

const PATTERNS_MAX: usize = 10_000;
const TEXT_BYTES_MAX: usize = 256 << 10;
const COMPILED_BYTES_MAX: usize = 16 << 20;
/// The parser expands each Unicode class to several kilobytes, before [`COMPILED_BYTES_MAX`] applies.
const CLASSES_MAX: usize = 2000;
/// This many `\d` take the memory of one `\w`.
const DIGIT_CLASSES_PER_CLASS: usize = 10;

/// A pattern selects a topic with this prefix only if it starts with it.
const RESERVED_PREFIX: &str = "__";
const PROBE_PREFIX: &str = "ottla-probe-";

/// A compiled [`NameFilter`].
#[derive(Clone, Debug)]
pub struct NameMatcher {
    include: RegexSet,
    exclude: RegexSet,
    /// The included alternatives that start with [`RESERVED_PREFIX`].
    reserved: RegexSet,
    /// The included alternatives that end with `.*`.
    open_ended: RegexSet,
    /// Each excluded name starts with one of these.
    excluded_prefixes: Vec<String>,
}

/// The name of the topic that a health probe creates, and deletes moments later.
#[doc(hidden)]
pub fn probe_topic(id: u64) -> String {
    format!("{PROBE_PREFIX}{id:016x}")
}

/// True for the topics that hold a cluster's own state, and those of health probes. No mirror or backup copies them.
pub fn is_internal_topic(name: &str) -> bool {
    let probe_id = name.strip_prefix(PROBE_PREFIX).and_then(|id| u64::from_str_radix(id, 16).ok());
    probe_id.is_some_and(|id| probe_topic(id) == name)
        || matches!(
            name,
            "__cluster_metadata"
                | "__consumer_offsets"
                | "__remote_log_metadata"
                | "__share_group_state"
                | "__transaction_state"
        )
}

impl MirrorOptions {
    /// Rejects the filters of a request that would take too much memory to compile. Stored filters are not checked.
    #[doc(hidden)]
    pub fn check_filter_size(&self) -> Result<(), String> {
        let lists = [&self.topics.include, &self.topics.exclude, &self.groups.include, &self.groups.exclude];
        let cost = |patterns: &[String]| patterns.iter().map(|it| class_cost(it)).sum::<usize>();
        if lists.into_iter().any(|it| cost(it) > CLASSES_MAX * DIGIT_CLASSES_PER_CLASS) {
            return Err(format!(
                "A filter takes at most {CLASSES_MAX} Unicode classes such as \\w. Use ASCII ranges such as [a-z0-9], without flags."
            ));
        }
        Ok(())
    }
}

/// The size of the pattern's expanded classes, in units of one `\d`. Case folding can expand any class in brackets.
fn class_cost(pattern: &str) -> usize {
    let (mut bytes, has_flags, mut cost) = (pattern.bytes(), !is_plain(pattern), 0);
    while let Some(byte) = bytes.next() {
        cost += match byte {
            b'\\' => match bytes.next() {
                Some(b'w' | b'W' | b'p' | b'P') => DIGIT_CLASSES_PER_CLASS,
                Some(b'd' | b'D') => 1,
                _ => 0,
            },
            b'[' if has_flags => DIGIT_CLASSES_PER_CLASS,
            _ => 0,
        };
    }
    cost
}

impl NameFilter {
    pub fn compile(&self) -> Result<NameMatcher, String> {
        let (include, exclude) = (whole_names(&self.include)?, whole_names(&self.exclude)?);
        // Stored filters must keep compiling. An empty set selects less, which is safe.
        let subset = |is_wanted: fn(&str) -> bool| {
            let wanted = self.include.iter().flat_map(|it| alternatives(it)).filter(|it| is_wanted(it));
            whole_names(&Vec::from_iter(wanted.map(str::to_owned))).unwrap_or_default()
        };
        Ok(NameMatcher {
            include,
            exclude,
            reserved: subset(|it| it.trim_start_matches('^').starts_with(RESERVED_PREFIX)),
            open_ended: subset(is_open_ended),
            excluded_prefixes: self.exclude.iter().flat_map(|it| literal_prefixes(it)).collect(),
        })
    }
}

impl NameMatcher {
    pub fn matches(&self, name: &str) -> bool {
        (self.include.is_empty() || self.include.is_match(name)) && !self.exclude.is_match(name)
    }

    /// True if a mirror with this topic filter copies the topic.
    pub fn selects_topic(&self, name: &str) -> bool {
        self.matches(name)
            && !is_internal_topic(name)
            && (!name.starts_with(RESERVED_PREFIX) || self.reserved.is_match(name))
    }

    /// True only if every name that starts with `prefix` matches. It is false where the syntax of the patterns does not show that.
    pub fn matches_all_with_prefix(&self, prefix: &str) -> bool {
        (self.include.is_empty() || self.open_ended.is_match(prefix))
            && !self.excluded_prefixes.iter().any(|it| it.starts_with(prefix) || prefix.starts_with(it))
    }
}

/// Splits a pattern at each `|` outside of groups and classes.
fn alternatives(pattern: &str) -> Vec<&str> {
    let (mut found, mut start, mut groups, mut classes) = (Vec::new(), 0, 0_usize, 0_usize);
    let mut bytes = pattern.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'[' => classes += 1,
            b']' => classes = classes.saturating_sub(1),
            b'(' if classes == 0 => groups += 1,
            b')' if classes == 0 => groups = groups.saturating_sub(1),
            b'|' if groups + classes == 0 => found.push(&pattern[std::mem::replace(&mut start, at + 1)..at]),
            _ => {}
        }
    }
    found.push(&pattern[start..]);
    found
}

/// Flags, and a `]` that begins a class, change what the characters after them mean.
fn is_plain(pattern: &str) -> bool {
    !pattern.replace("(?:", "").contains("(?") && !pattern.contains("[]") && !pattern.contains("[^]")
}

/// True if the alternative matches every continuation of a name that it matches.
fn is_open_ended(alternative: &str) -> bool {
    let head = alternative.trim_end_matches('$').strip_suffix(".*");
    head.is_some_and(|it| {
        is_plain(it)
            && !it.ends_with('\\')
            && !["$", r"\b", r"\B", r"\z", r"\<", r"\>"].iter().any(|end| it.contains(end))
    })
}

/// Every name that the pattern matches starts with one of the results.
fn literal_prefixes(pattern: &str) -> Vec<String> {
    if !is_plain(pattern) {
        return vec![String::new()];
    }
    let prefix_of = |alternative: &str| {
        let (mut prefix, mut chars) = (String::new(), alternative.trim_start_matches('^').chars());
        loop {
            match chars.next() {
                Some(it) if it.is_alphanumeric() || "_-".contains(it) => prefix.push(it),
                Some('\\') if chars.as_str().starts_with(['.', '-']) => prefix.extend(chars.next()),
                // These make the last character optional, and `+` can precede them.
                Some('*' | '?' | '{' | '+') => {
                    prefix.pop();
                    return prefix;
                }
                _ => return prefix,
            }
        }
    };
    alternatives(pattern).into_iter().map(prefix_of).collect()
}

impl PartialEq for NameMatcher {
    fn eq(&self, other: &NameMatcher) -> bool {
        self.include.patterns() == other.include.patterns()
            && self.exclude.patterns() == other.exclude.patterns()
    }
}

fn whole_names(patterns: &[String]) -> Result<RegexSet, String> {
    if patterns.len() > PATTERNS_MAX || patterns.iter().map(String::len).sum::<usize>() > TEXT_BYTES_MAX {
        return Err(format!(
            "a filter takes at most {PATTERNS_MAX} patterns of {TEXT_BYTES_MAX} bytes in all"
        ));
    }
    // A pattern such as `a)|(b` is only valid inside the group, whose anchors it would escape.
    build(patterns.iter().filter(|pattern| pattern.contains(')')).cloned().collect())?;
    build(patterns.iter().map(|pattern| format!("^(?:{pattern})$")).collect())
}

fn build(patterns: Vec<String>) -> Result<RegexSet, String> {
    RegexSetBuilder::new(patterns).size_limit(COMPILED_BYTES_MAX).build().map_err(|error| {
        let error = error.to_string();
        let cause = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
        format!("invalid regular expression: {cause}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_names() {
        let filter = |include: &str| NameFilter { include: vec![include.into()], exclude: vec!["b2".into()] };
        let matcher = filter("a|b.").compile().unwrap();
        assert_eq!(["a", "b1", "b2", "ab1"].map(|name| matcher.matches(name)), [true, true, false, false]);
        assert!(NameFilter::default().compile().unwrap().matches("a"));
        assert!(filter("a)|(b").compile().is_err() && filter("*").compile().is_err());
    }

    #[test]
    fn the_classes_of_a_new_filter_are_bounded() {
        let is_accepted = |pattern: &str, count: usize| {
            let groups = NameFilter { include: Vec::new(), exclude: vec![pattern.repeat(count)] };
            MirrorOptions { groups, ..MirrorOptions::default() }.check_filter_size().is_ok()
        };
        assert!([r"\w", r"\PL", r"(?i)[\x00-\x{10FFFF}]"].iter().all(|it| !is_accepted(it, 2001)));
        assert!(is_accepted(r"\w", 2000) && !is_accepted(r"\d", 100_000));
        assert!(is_accepted(r"orders\.[a-z]+-\d+|", 10_000) && is_accepted(r"\\w", 10_000));
    }

    fn matcher(include: &str, exclude: &str) -> NameMatcher {
        let patterns = |words: &str| words.split_whitespace().map(str::to_owned).collect();
        NameFilter { include: patterns(include), exclude: patterns(exclude) }.compile().unwrap()
    }

    #[test]
    fn a_reserved_topic_must_be_named_and_an_internal_one_is_never_selected() {
        for include in ["__connect-offsets", "__.*", "a|__connect.*"] {
            assert!(matcher(include, "").selects_topic("__connect-offsets"), "{include}");
            assert!(!matcher(include, "").selects_topic("__consumer_offsets"), "{include}");
        }
        for (include, exclude) in
            [("", ""), (".*", ""), ("_.*", ""), (".*|__other", ""), ("__.*", ".*offsets")]
        {
            assert!(!matcher(include, exclude).selects_topic("__connect-offsets"), "{include}");
        }
    }

    #[test]
    fn the_topic_of_a_health_probe_is_never_selected() {
        let names = [&probe_topic(7), "ottla-probe-7", "ottla-probe-results"];
        assert_eq!(names.map(|it| matcher("", "").selects_topic(it)), [false, true, true]);
    }

    #[test]
    fn a_prefix_is_covered_only_if_no_continuation_is_left_out() {
        let covers = |(include, exclude, prefix)| matcher(include, exclude).matches_all_with_prefix(prefix);
        for case in
            [("", "", ""), ("app.*|one", "", "app1"), ("", r"hr\..*|tmp", "hr2"), ("(a|b)-.*", "c.*", "b-")]
        {
            assert!(covers(case), "{case:?}");
        }
        for case in [
            ("", "hr.*", ""),
            ("", "hr.*", "hr.pay"),
            ("", "app-secret", "app"),
            ("", ".*-tmp", "app"),
            ("", "x|apps?1", "app1"),
            ("", "(?i)APP", "app"),
            ("app.", "", "app"),
            ("[^x]*", "", "app"),
            (r"app\.*", "", "app"),
            ("one|app.*", "", "one"),
        ] {
            assert!(!covers(case), "{case:?}");
        }
    }
}
