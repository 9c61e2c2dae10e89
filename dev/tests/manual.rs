//! Checks the Markdown pages: links and source paths resolve, every page is reachable, quoted log lines exist, and no page
//! records a dated run.
//!
//! `compat-tests/test_manual.py` runs the examples.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, clippy::unwrap_used)] // Tests are outside of `Env`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use regex::Regex;

fn root() -> PathBuf {
    ottla_dev::process::root().canonicalize().unwrap()
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap()
}

/// The Markdown files in the root directory and under `docs/`.
fn pages() -> Vec<PathBuf> {
    let (mut pages, mut directories) = (Vec::new(), vec![root()]);
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() && path.starts_with(root().join("docs")) {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "md") {
                pages.push(path);
            }
        }
    }
    assert!(pages.contains(&root().join("docs/guides/getting-started.md")), "{pages:?}");
    pages
}

/// The lines of a page that are outside of fenced code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut in_code = false;
    page.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        in_code ^= is_fence;
        !in_code && !is_fence
    })
}

/// The anchors that GitHub generates for the headings of a page.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in prose(page).filter(|line| line.starts_with('#')) {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        let slug: String = title.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect();
        let (mut anchor, mut repeats) = (slug.clone(), 0);
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    anchors
}

/// The targets of the relative links and images on a page.
fn links(page: &str) -> Vec<String> {
    let code = Regex::new("`[^`]*`").unwrap();
    let link = Regex::new(r"\]\(([^)\s]+)[^)]*\)").unwrap();
    let text = prose(page).map(|line| code.replace_all(line, "")).collect::<Vec<_>>().join("\n");
    link.captures_iter(&text).map(|found| found[1].to_owned()).filter(|to| !to.contains("://")).collect()
}

/// The file that a link on `page` points to, or why the link is broken.
fn resolve(page: &Path, link: &str) -> Result<PathBuf, &'static str> {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    let target = target.canonicalize().map_err(|_| "no such file")?;
    if anchor.is_empty() || anchors(&read(&target)).contains(anchor) {
        Ok(target)
    } else {
        Err("no such heading")
    }
}

/// The calendar dates on a page.
fn dates(page: &str) -> Vec<&str> {
    let month = "January|February|March|April|May|June|July|August|September|October|November|December";
    let date = Regex::new(&format!(r"\b20\d\d-\d\d-\d\d\b|\b({month})( \d\d?,)? 20\d\d\b")).unwrap();
    date.find_iter(page).map(|found| found.as_str()).collect()
}

/// The product's code below `directory`, without comments and test files, and with continued string literals joined.
fn product_source(directory: &Path) -> String {
    let mut source = String::new();
    for path in std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        let name = path.to_string_lossy();
        if path.is_dir() {
            source += &product_source(&path);
        } else if name.ends_with(".rs") && !name.ends_with("_test.rs") {
            let text = read(&path);
            let code = text.lines().map(str::trim_start).filter(|line| !line.starts_with("//"));
            source.extend(code.flat_map(|line| line.strip_suffix('\\').map_or([line, "\n"], |it| [it, ""])));
        }
    }
    source
}

/// The fixed phrases of a quoted log line. They end at `…`, at a word with a number or a path, and at punctuation that may join two messages.
fn phrases(line: &str) -> Vec<&str> {
    let variable = Regex::new(r"\S*[…/\d]\S*|[:.;] |[()]").unwrap();
    variable.split(line).map(str::trim).filter(|phrase| phrase.split(' ').count() >= 3).collect()
}

/// A runbook quotes log lines in `text` blocks, and the index in the first column of its table.
#[test]
fn every_log_line_in_a_runbook_is_in_the_source() {
    let source = product_source(&root().join("src")) + &product_source(&root().join("crates"));
    let (mut missing, mut checked) = (Vec::new(), 0);
    for page in pages().iter().filter(|page| page.starts_with(root().join("docs/runbooks"))) {
        let text = read(page);
        let lines: Vec<&str> = if page.ends_with("README.md") {
            let symptoms = text.lines().filter_map(|row| row.split('|').nth(1));
            symptoms.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect()
        } else {
            text.split("```").filter_map(|block| block.strip_prefix("text\n")).flat_map(str::lines).collect()
        };
        for phrase in lines.into_iter().flat_map(phrases) {
            checked += 1;
            if !source.contains(phrase) {
                missing.push(format!("{}: {phrase}", page.display()));
            }
        }
    }
    assert!(checked > 50, "only {checked} phrases were found");
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn every_link_and_anchor_resolves() {
    let mut broken = Vec::new();
    for page in pages() {
        for link in links(&read(&page)) {
            if let Err(why) = resolve(&page, &link) {
                broken.push(format!("{}: {link}: {why}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn every_page_is_reachable_from_the_readme() {
    let (mut reached, mut pending) = (BTreeSet::new(), vec![root().join("README.md")]);
    let pages = pages();
    while let Some(page) = pending.pop() {
        if pages.contains(&page) && reached.insert(page.clone()) {
            pending.extend(links(&read(&page)).iter().filter_map(|link| resolve(&page, link).ok()));
        }
    }
    let orphans: Vec<_> = pages.iter().filter(|page| !reached.contains(*page)).collect();
    assert!(orphans.is_empty(), "no page links to {orphans:#?}");
}

#[test]
fn every_source_path_on_a_page_exists() {
    let path =
        Regex::new(r"`((?:src|crates|dev|tests|compat-tests|benches|docs|docker|fuzz)/[\w./-]*)`").unwrap();
    let mut missing = Vec::new();
    for page in pages().iter().filter(|page| !page.ends_with("CHANGELOG.md")) {
        for found in path.captures_iter(&read(page)).filter(|found| !root().join(&found[1]).exists()) {
            missing.push(format!("{}: {}", page.display(), &found[1]));
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn no_page_has_a_date() {
    for page in pages() {
        let text = read(&page);
        let dates = dates(&text);
        assert!(dates.is_empty(), "{} has {dates:?}: state the present, and name the build", page.display());
    }
}

#[test]
fn broken_links_are_detected() {
    let readme = root().join("README.md");
    assert_eq!(resolve(&readme, "LICENSE"), Ok(root().join("LICENSE")));
    assert_eq!(resolve(&readme, "#ottla"), Ok(readme.clone()));
    assert_eq!(resolve(&readme, "docs/missing.md"), Err("no such file"));
    assert_eq!(resolve(&readme, "CHANGELOG.md#missing"), Err("no such heading"));
}

#[test]
fn links_anchors_and_dates_are_parsed() {
    let page = "# `ottla start`, again\n[a](a.md#b) ![c](c.svg) [d](https://example.com) `[e](e.md)`\n\
                ```sh\n# comment [f](f.md)\n```\n## Steps\n## Steps\n";
    assert_eq!(links(page), ["a.md#b", "c.svg"]);
    assert_eq!(Vec::from_iter(anchors(page)), ["ottla-start-again", "steps", "steps-1"]);
    let dated = "On 2026-12-18, in December 2026 and on May 3, 2026; Kafka 4.3.1 may take 2000 ms.";
    assert_eq!(dates(dated), ["2026-12-18", "December 2026", "May 3, 2026"]);
}
