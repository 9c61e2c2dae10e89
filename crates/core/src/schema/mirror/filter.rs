//! Matches topic and group names against a [`NameFilter`].

use regex::{RegexSet, RegexSetBuilder};

use super::NameFilter;

const PATTERNS_MAX: usize = 10_000;
const TEXT_BYTES_MAX: usize = 256 << 10;
const COMPILED_BYTES_MAX: usize = 16 << 20;

/// A compiled [`NameFilter`].
#[derive(Clone, Debug)]
pub struct NameMatcher {
    include: RegexSet,
    exclude: RegexSet,
}

impl NameFilter {
    pub fn compile(&self) -> Result<NameMatcher, String> {
        Ok(NameMatcher { include: whole_names(&self.include)?, exclude: whole_names(&self.exclude)? })
    }
}

impl NameMatcher {
    pub fn matches(&self, name: &str) -> bool {
        (self.include.is_empty() || self.include.is_match(name)) && !self.exclude.is_match(name)
    }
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
}
