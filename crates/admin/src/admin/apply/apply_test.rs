#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::lockout::{Caller, plan_acls};
use super::plan::differences;
use super::{ApplyError, Manifest, Plan, Secrets};
use crate::env::Env;

fn parse(content: &[u8]) -> Result<Manifest, ApplyError> {
    let environment = BTreeMap::from([("BILLING_PASSWORD".to_owned(), "hunter2\n".to_owned())]);
    let env = Env::os();
    Manifest::parse(
        content,
        &Secrets { environment: &environment, disk: &*env.disk, directory: Path::new("") },
    )
}

fn error(text: &str) -> String {
    let Err(error) = parse(text.as_bytes()) else { panic!("accepted: {text}") };
    format!("{}: {}", error.at.unwrap().line, error.cause)
}

#[test]
fn the_shipped_examples_are_valid() {
    let page = include_str!("../../../../../docs/reference/apply.md");
    let manifest = parse(page.split("```").nth(1).unwrap().trim_start_matches("yaml").as_bytes()).unwrap();
    assert_eq!(manifest.topics.unwrap()["orders"].1.config["retention.ms"].1, "604800000");
    assert_eq!(manifest.users.unwrap()["billing"].1.password, "hunter2");
    assert_eq!((manifest.acls.unwrap().len(), manifest.quotas.unwrap().len()), (3, 1));
    assert!(parse(include_bytes!("../../../../../docker/resources.yaml")).unwrap().topics.is_some());
}

#[test]
fn every_way_to_save_a_file_means_the_same() {
    let yaml = "users:\n  - name: 007\n    password: k\u{e4}se\u{1f511}\n";
    let json = "{\n\t\"users\":[\n\t\t{\"name\":\t\"007\",\"password\":\"k\\u00e4se\\ud83d\\udd11\"}\n\t]\n}";
    for text in [yaml, json] {
        let marked = format!("\u{feff}{text}");
        let variants: [Vec<u8>; 6] = [
            text.trim_end().as_bytes().to_vec(),
            text.replace('\n', " \r\n").into_bytes(),
            text.replace('\n', "\r").into_bytes(),
            marked.as_bytes().to_vec(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ];
        for content in variants {
            assert_eq!(parse(&content).unwrap().users.unwrap()["007"].1.password, "k\u{e4}se\u{1f511}");
        }
    }
}

#[test]
fn anchors_and_documents_combine() {
    let text = "x-base: &base {partitions: 2, config: {retention.ms: 6.048e+08}}\n\
                topics: [{<<: *base, name: a, partitions: 3}]\n---\ntopics: [{name: b}]\nusers:\nacls: []\n---\n";
    let manifest = parse(text.as_bytes()).unwrap();
    let topics = manifest.topics.unwrap();
    assert_eq!((topics.len(), topics["a"].1.partitions.unwrap().1), (2, 3));
    assert_eq!(topics["a"].1.config["retention.ms"].1, "604800000");
    assert!(manifest.users.is_none() && manifest.acls.is_some());
}

#[test]
fn errors_name_the_line_and_no_secret() {
    for (text, expected) in [
        ("# nothing", "1: The file is empty"),
        ("topics: []\ntopics: []", "2: This key is already set on line 1"),
        ("topics:\r\n- name: a\r\n  partition: 1", "3: Unknown key"),
        ("topics:\n- name: a\n  partitions: 1.000", "3: Expected a whole number"),
        ("topics:\n- name: a\n- name: a", "3: This entry duplicates the one on line 2"),
        ("topics:\n- name: a.b\n- name: a_b", "3: Topic a_b collides"),
        ("users: [{name: a, password: x,hunter2}]", "1: Unknown key"),
        ("users: [{name: a, password: *hunter2 }]", "1: Invalid YAML"),
        ("users: [{name: a, password: !hunter2 x}]", "1: This YAML tag"),
        ("users: [{name: a, password: '${hunter2}'}]", "1: Variables are not expanded"),
        ("users: [{name: a, passwordEnv: hunter2}]", "1: The environment variable"),
        ("users: [{name: a, passwordFile: hunter2}]", "1: Cannot read"),
        ("acls: [{principal: a, group: g, operations: Read}]", "1: Invalid principal"),
        ("acls: [{principal: 'User:a', group: g, operations: Write}]", "1: Invalid value"),
        ("acls: [{principal: 'User:a', topic: 'a*', operations: Read}]", "1: This matches no topic"),
        ("acls:\n- topic: a\n  host:\n", "3: This key needs a value"),
        ("quotas: [{user: null, clientId: a, config: {}}]", "1: Expected a name"),
    ] {
        let found = error(text);
        assert!(found.starts_with(expected) && !found.contains("hunter2"), "{text}: {found}");
    }
}

#[test]
fn nesting_and_aliases_are_bounded() {
    let chain = |width: usize| {
        let level = |n: usize| format!("x-{n}: &a{n} [{}]", format!("*a{} ,", n - 1).repeat(width));
        format!("x-0: &a0 a\n{}", (1..30).map(level).collect::<Vec<_>>().join("\n"))
    };
    assert!(error(&chain(10)).contains("expands to more"));
    assert!(error(&chain(1)).contains("levels deep"));
    assert!(error(&"- ".repeat(30)).contains("levels deep"));
    assert!(error("x-a: &a [*a ]").contains("anchor"));
    assert!(error(&"a".repeat(40_000)).contains("longer than"));
}

#[test]
fn settings_are_compared_by_value_and_removed_only_by_pruning() {
    let text = b"topics: [{name: a, config: {min.cleanable.dirty.ratio: 0.50, preallocate: True}}]";
    let topics = parse(text).unwrap().topics.unwrap();
    let current = [
        ("min.cleanable.dirty.ratio", "0.5"),
        ("preallocate", "true"),
        ("retention.ms", "1"),
        ("cleanup.policy", "compact"),
        ("leader.replication.throttled.replicas", "*"),
    ];
    let current = BTreeMap::from(current.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let keys = |prune: bool| -> Vec<String> {
        differences(&topics["a"].1.config, &current, prune).into_iter().map(|it| it.key).collect()
    };
    assert!(keys(false).is_empty());
    assert_eq!(keys(true), ["retention.ms"]);
}

/// Prunes ACLs for Alter on the cluster, each written as `PERMISSION USER`. Returns `None` if the plan is rejected.
fn pruned(caller: Caller<'_>, existing: &[&str], wanted: &[&str]) -> Option<Vec<String>> {
    let acls = |entries: &[&str]| {
        let items = entries.iter().map(|entry| {
            let (permission, user) = entry.split_once(' ').unwrap();
            format!(
                "{{principal: 'User:{user}', permission: {permission}, cluster: true, operations: Alter}}"
            )
        });
        parse(format!("acls: [{}]", items.collect::<Vec<_>>().join(",")).as_bytes()).unwrap().acls.unwrap()
    };
    let existing: BTreeSet<_> = acls(existing).into_keys().collect();
    let mut plan = Plan::default();
    plan_acls(&mut plan, &acls(wanted), &existing, caller, true).ok()?;
    Some(
        plan.changes
            .iter()
            .map(|it| format!("{} {}", it.action, it.subject().1.split(' ').nth(1).unwrap()))
            .collect(),
    )
}

#[test]
fn the_caller_keeps_its_access() {
    let me = Caller::Principal("User:me");
    assert_eq!(pruned(me, &["allow me", "allow a"], &[]).unwrap(), ["delete User:a"]);
    assert!(pruned(me, &["allow *"], &[]).unwrap().is_empty());
    assert_eq!(pruned(me, &["allow *"], &["allow me"]).unwrap(), ["create User:me", "delete User:*"]);
    assert!(pruned(me, &["allow me"], &["allow me", "deny *"]).is_none());
    assert!(pruned(me, &[], &["allow a"]).is_none());
    assert_eq!(pruned(me, &[], &["allow a", "allow me"]).unwrap(), ["create User:me", "create User:a"]);
    assert!(pruned(Caller::Unknown, &["allow a"], &[]).is_none());
    assert_eq!(
        pruned(Caller::SuperUser, &["allow me"], &["deny *"]).unwrap(),
        ["create User:*", "delete User:me"]
    );
}

#[test]
fn a_deny_stays_while_an_allow_that_it_limits_is_kept() {
    let me = Caller::Principal("User:me");
    assert!(pruned(me, &["allow *", "deny a"], &[]).unwrap().is_empty());
    assert_eq!(pruned(me, &["allow me", "deny a"], &[]).unwrap(), ["delete User:a"]);
}
