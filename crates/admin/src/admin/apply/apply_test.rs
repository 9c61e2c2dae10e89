#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::lockout::{Caller, plan_acls};
use super::manifest::UserSpec;
use super::settings::differences;
use super::{ApplyError, Export, Manifest, Plan, Secrets, Sources, export, prune};
use crate::admin::acls::{Acl, Pattern};
use crate::admin::quotas::QuotaEntity;
use crate::env::Env;

fn parse(content: &[u8]) -> Result<Manifest, ApplyError> {
    let environment = BTreeMap::from([("BILLING_PASSWORD".to_owned(), "hunter2\n".to_owned())]);
    let (env, mut sources) = (Env::os(), Sources::default());
    sources.add_text("test", content.to_vec());
    Manifest::parse(&sources, &Secrets { environment: &environment, disk: &*env.disk })
}

fn password<'a>(manifest: &'a Manifest, user: &str) -> Option<&'a str> {
    match &manifest.users.as_ref().unwrap()[user].1 {
        UserSpec::Scram { password, .. } => password.as_deref(),
        UserSpec::External => None,
    }
}

fn acl(principal: &str, topic: &str) -> Acl {
    Acl {
        pattern: Pattern { resource_type: "TOPIC", name: topic.to_owned(), pattern_type: "LITERAL" },
        principal: principal.to_owned(),
        host: "*".to_owned(),
        operation: "READ",
        permission: "ALLOW",
    }
}

fn entity(kind: &str, name: Option<&str>) -> QuotaEntity {
    QuotaEntity::from([(kind.to_owned(), name.map(str::to_owned))])
}

fn error(text: &str) -> String {
    let Err(error) = parse(text.as_bytes()) else { panic!("accepted: {text}") };
    format!("{}: {}", error.at.unwrap().line, error.cause)
}

#[test]
fn the_shipped_examples_are_valid() {
    let page = include_str!("../../../../../docs/reference/apply.md");
    let manifest = parse(page.split("```").nth(1).unwrap().trim_start_matches("yaml").as_bytes()).unwrap();
    assert_eq!(password(&manifest, "billing"), Some("hunter2"));
    assert_eq!(manifest.topics.unwrap()["orders"].1.config["retention.ms"].1, "604800000");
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
            assert_eq!(password(&parse(&content).unwrap(), "007"), Some("k\u{e4}se\u{1f511}"));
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
fn json_objects_may_follow_one_another() {
    let text = "{\"topics\": [{\"name\": \"a\"}]}\n{\n  \"topics\": [{\"name\": \"b\"}]\n}\n{}";
    let topics = parse(text.as_bytes()).unwrap().topics.unwrap();
    assert_eq!((topics["a"].0.line, topics["b"].0.line), (1, 3));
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
        ("users: [{name: a, password: }]", "1: This entry needs exactly one"),
        (
            "users: [{name: a, authentication: tls, password: hunter2}]",
            "1: A user that logs in by certificate",
        ),
        ("topics:\n- name: a\n  description:\n    partitions: 2", "4: Expected a single value"),
        ("brokerDefaults: {}\n---\nbrokerDefaults: {}", "3: This entry duplicates the one on line 1"),
        ("scope: {groups: a-*}\ngroups: [{name: b}]", "2: b is outside the scope"),
        ("scope:\ntopics: []", "1: This key needs a value"),
        ("scope:\n  topics:\n", "2: This key needs a value"),
        ("scope: {topics: ['*-a']}", "1: Use a name, or a prefix"),
        ("scope:\n  exclude:\n    topics: a, b", "3: No topic can have this name"),
        ("scope: {topics: a-*}\ntopics: [{name: b}]", "2: b is outside the scope"),
        ("scope: {exclude: {users: a}}\nquotas: [{user: a, config: {}}]", "2: a is excluded"),
        ("apiVersion: kafka.strimzi.io/v1\nkind: KafkaTopik", "2: Unknown kind"),
        ("apiVersion: platform.confluent.io/v1beta1\nkind: KafkaTopic", "1: Only an apiVersion"),
        (
            "apiVersion: kafka.strimzi.io/v1\nkind: KafkaTopic\nmetadata: {name: a}\nspec: {replica: 1}",
            "4: Unknown key",
        ),
    ] {
        let found = error(text);
        assert!(found.starts_with(expected) && !found.contains("hunter2"), "{text}: {found}");
    }
}

#[test]
fn nesting_and_aliases_are_bounded() {
    let chain = |width: usize| {
        let level = |n: usize| format!("x-{n}: &a{n} [{}]", format!("*a{} ,", n - 1).repeat(width));
        format!("x-0: &a0 a\n{}", (1..70).map(level).collect::<Vec<_>>().join("\n"))
    };
    assert!(error(&chain(10)).contains("expands to more"));
    assert!(error(&chain(1)).contains("levels deep"));
    assert!(error(&"- ".repeat(70)).contains("levels deep"));
    assert!(error("x-a: &a [*a ]").contains("anchor"));
    assert!(error(&format!("topics: [{{name: {}}}]", "a".repeat(40_000))).contains("longer than"));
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
        ("deletion.protection.enable", "true"),
        ("deletion.grace.ms", "1"),
        ("min.insync.replicas", "2"),
        ("flush.messages", "1"),
        ("confluent.value.schema.validation", "true"),
        ("unclean.leader.election.enable", "true"),
        ("leader.replication.throttled.replicas", "*"),
    ];
    let current = BTreeMap::from(current.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let keys = |prune: bool| -> Vec<String> {
        differences(&topics["a"].1.config, &current, prune).into_iter().map(|it| it.key).collect()
    };
    assert!(keys(false).is_empty());
    assert_eq!(keys(true), ["retention.ms", "unclean.leader.election.enable"]);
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
    plan_acls(&mut plan, &acls(wanted), &existing, caller, &|_| true).ok()?;
    Some(
        plan.changes
            .iter()
            .map(|it| format!("{} {}", it.action, it.subject().1.split(' ').nth(1).unwrap()))
            .collect(),
    )
}

#[test]
fn the_caller_keeps_its_access() {
    let me = Caller::Principal("User:me", &[]);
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
    let me = Caller::Principal("User:me", &[]);
    assert!(pruned(me, &["allow *", "deny a"], &[]).unwrap().is_empty());
    assert_eq!(pruned(me, &["allow me", "deny a"], &[]).unwrap(), ["delete User:a"]);
}

#[test]
fn a_deny_stays_while_the_file_has_an_allow_that_it_limits() {
    assert!(pruned(Caller::SuperUser, &["allow *", "deny a"], &["allow *"]).unwrap().is_empty());
}

#[test]
fn every_internal_topic_of_streams_is_known() {
    for end in [
        "totals-changelog",
        "totals-repartition",
        "KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-0000000006-topic",
        "KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic",
        "enrich-subscription-registration-topic",
        "enrich-subscription-response-topic",
    ] {
        assert!(prune::is_streams_topic(&format!("shop-{end}")), "{end}");
    }
    assert!(!prune::is_streams_topic("shop-7-topic"));
}

#[test]
fn a_kafka_user_owns_both_of_its_names() {
    let scope = parse(RESOURCES.as_bytes()).unwrap().scope;
    assert!(scope.owns_user("shop") && scope.owns_quota(&entity("user", Some("shop"))));
    assert!(scope.owns_acl(&acl("User:shop", "a")) && scope.owns_acl(&acl("User:CN=stated", "a")));
    for other in [
        "users: [{name: shop, keepPassword: true}]",
        "scope: {users: [CN=shop, generated, stated]}",
        "scope: {exclude: {users: shop}}",
    ] {
        let scope = parse(format!("{other}\n---{RESOURCES}").as_bytes()).unwrap().scope;
        assert!(!scope.owns_acl(&acl("User:shop", "a")), "{other}");
    }
}

#[test]
fn a_scope_limits_what_is_owned() {
    let sections = "topics: []\nusers: []\nacls: []\nquotas: []\n";
    let text = format!(
        "{sections}scope: {{topics: [a-*, b], users: a-*, exclude: {{topics: a-old*, users: a-ops}}}}"
    );
    let scope = parse(text.as_bytes()).unwrap().scope;
    assert_eq!(["a-1", "b", "b2", "a-old-1"].map(|it| scope.owns_topic(it)), [true, true, false, false]);
    assert_eq!(["a-1", "b", "a-ops"].map(|it| scope.owns_user(it)), [true, false, false]);
    let acls = [acl("User:a-1", "c"), acl("User:c", "a-1"), acl("User:a-1", "a-old"), acl("User:*", "b")];
    assert_eq!(acls.map(|it| scope.owns_acl(&it)), [true, false, false, false]);
    let quotas = [entity("user", Some("a-1")), entity("user", None), entity("client-id", Some("a-1"))];
    assert_eq!(quotas.map(|it| scope.owns_quota(&it)), [true, false, false]);

    let scope = parse(format!("{sections}scope: {{users: '*'}}").as_bytes()).unwrap().scope;
    assert!(scope.owns_acl(&acl("User:a", "b")) && !scope.owns_acl(&acl("User:*", "b")));

    let scope = parse(format!("{sections}scope: {{exclude: {{topics: b}}}}").as_bytes()).unwrap().scope;
    assert!(scope.owns_topic("a") && !scope.owns_topic("b") && scope.owns_quota(&entity("ip", None)));
}

const RESOURCES: &str = "
apiVersion: v1
kind: list
items:
- apiVersion: kafka.strimzi.io/v1beta2
  kind: KafkaTopic
  metadata: {name: orders, uid: 7}
  spec: {topicName: Orders_V1, partitions: 3, replicas: 2, config: {retention.ms: 7200000}}
  status: {topicName: Orders_V1}
- apiVersion: kafka.strimzi.io/v1beta2
  kind: KafkaTopic
  metadata: {name: foreign, annotations: {strimzi.io/managed: 'false'}}
- {apiVersion: v1, kind: Secret, metadata: {name: generated}, data: {password: aHVudGVyMg==}}
- {apiVersion: v1, kind: Secret, metadata: {name: own}, stringData: {word: hunter3}}
- {apiVersion: kafka.strimzi.io/v1, kind: Kafka}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata: {name: shop}
spec:
  authentication: {type: tls}
  authorization:
    type: simple
    acls:
    - {resource: {type: topic, name: a}, operation: Read}
    - {resource: {type: group, name: a, patternType: prefix}, operations: [Read, Write], type: deny}
  quotas: {producerByteRate: 1024}
---
{apiVersion: kafka.strimzi.io/v1, kind: KafkaUser, metadata: {name: generated}, spec: {authentication: {type: scram-sha-512}}}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata: {name: stated}
spec:
  authentication: {type: scram-sha-512, password: {valueFrom: {secretKeyRef: {name: own, key: word}}}}
";

fn kafka_topic(rest: &str) -> String {
    format!("apiVersion: kafka.strimzi.io/v1\nkind: KafkaTopic\n{rest}")
}

#[test]
fn values_mean_what_they_mean_in_kubernetes() {
    for (key, written, expected) in [
        ("retention.ms", "604_800_000", Some("604800000")),
        ("retention.ms", "604800000.00", Some("604800000")),
        ("retention.ms", "604.000", Some("604.000")),
        ("retention.bytes", "-1_0", Some("-10")),
        ("segment.bytes", "0x4000_0000", Some("1073741824")),
        ("segment.ms", "0o17", Some("15")),
        ("segment.ms", "010", Some("8")),
        ("segment.ms", "'010'", Some("010")),
        ("segment.ms", "089", Some("089")),
        ("preallocate", "Yes", Some("true")),
        ("preallocate", "off", Some("false")),
        ("compression.type", "no", Some("no")),
        ("retention.ms", "null", None),
        ("retention.ms", "!!null ''", None),
        ("retention.ms", "", None),
    ] {
        let text = kafka_topic(&format!(
            "metadata: {{name: a}}\nspec:\n  topicName: 010\n  partitions: 1_0\n  replicas:\n  config:\n    {key}: {written}"
        ));
        let manifest = parse(text.as_bytes()).unwrap();
        let spec = &manifest.topics.as_ref().unwrap()["010"].1;
        assert_eq!(spec.partitions.unwrap().1, 10);
        assert_eq!(spec.config.get(key).map(|it| it.1.as_str()), expected, "{written}");
        assert_eq!(manifest.warnings.len(), usize::from(written == "010"), "{written}");
    }
    let own = parse(b"topics: [{name: a, partitions: 010}]").unwrap().topics.unwrap();
    assert_eq!(own["a"].1.partitions.unwrap().1, 10);
    assert!(error("topics: [{name: a, config: {retention.ms: null}}]").contains("needs a value"));
}

#[test]
fn an_empty_host_of_a_kafka_user_is_every_host_with_a_warning() {
    let text = RESOURCES.replace("operation: Read}", "operation: Read, operations: null, host: null}\n    -");
    let manifest = parse(text.as_bytes()).unwrap();
    assert!(manifest.acls.unwrap().contains_key(&acl("User:CN=shop", "a")));
    assert!(manifest.warnings.iter().any(|it| it.1.contains("empty host")));
}

#[test]
fn what_surrounds_a_resource_does_not_reject_it() {
    let (long, deep) = ("a".repeat(200_000), format!("{}{}", "[".repeat(40), "]".repeat(40)));
    let topic =
        kafka_topic(&format!("metadata: {{name: a, labels: {{b: c, b: c}}, annotations: {{b: {long}}}}}"));
    let others = format!(
        "{{apiVersion: kafka.strimzi.io/v1, kind: KafkaUserList, items: null}}\n---\n\
         {{apiVersion: v1, kind: ConfigMap, spec: {deep}, data: {{a: \"{long}\\nkind: KafkaTopic\"}}}}"
    );
    let manifest = parse(format!("{topic}\n---\n{others}").as_bytes()).unwrap();
    assert!(manifest.topics.unwrap().contains_key("a") && manifest.wrapped.is_some());
    assert!(error(&format!("{topic}\nkind: Kafka")).contains("already set"));
}

#[test]
fn an_unmanaged_topic_does_not_keep_a_revoked_acl() {
    let scope = parse(RESOURCES.as_bytes()).unwrap().scope;
    assert!(scope.owns_acl(&acl("User:stated", "foreign")));
}

#[test]
fn strimzi_resources_describe_only_themselves() {
    let manifest = parse(RESOURCES.as_bytes()).unwrap();
    let passwords = ["CN=shop", "generated", "stated"].map(|it| password(&manifest, it));
    assert_eq!(passwords, [None, Some("hunter2"), Some("hunter3")]);
    let Manifest { topics, acls, quotas, scope, warnings, .. } = manifest;
    let (topics, acls) = (topics.unwrap(), acls.unwrap());
    assert_eq!((topics.len(), topics["Orders_V1"].1.replication_factor.unwrap().1), (1, 2));
    assert!(acls.contains_key(&acl("User:CN=shop", "a")));
    assert_eq!(
        acls.keys().filter(|it| (it.permission, it.pattern.pattern_type) == ("DENY", "PREFIXED")).count(),
        2
    );
    assert_eq!(quotas.unwrap()[&entity("user", Some("CN=shop"))].1["producer_byte_rate"].1, 1024.0);
    assert_eq!(warnings.len(), 3, "{warnings:?}");
    assert!(scope.owns_acl(&acl("User:stated", "b")) && !scope.owns_acl(&acl("User:other", "a")));
    assert!(!scope.owns_topic("other") && !scope.owns_user("other"));

    let scope = parse(format!("scope: {{topics: '*'}}\n---{RESOURCES}").as_bytes()).unwrap().scope;
    assert!(scope.owns_topic("other") && !scope.owns_topic("foreign"));
}

#[test]
fn a_secret_sets_only_a_real_and_unambiguous_password() {
    let user = "apiVersion: kafka.strimzi.io/v1\nkind: KafkaUser\nmetadata: {name: a}\n\
                spec: {authentication: {type: scram-sha-512}}\n";
    let secret = |field: &str, value: &str| {
        format!(
            "---\napiVersion: v1\nkind: Secret\nmetadata: {{name: a}}\n{field}: {{password: '{value}'}}\n"
        )
    };
    for (field, value) in [
        ("stringData", "ENC[AES256_GCM,data:abc=,type:str]"),
        ("data", "ENC[AES256_GCM,data:abc=,type:str]"),
        ("stringData", "${PASSWORD}"),
        ("stringData", "<path:kafka#password>"),
        ("data", "JHtQV30="),
    ] {
        let manifest = parse(format!("{user}{}", secret(field, value)).as_bytes()).unwrap();
        assert_eq!((password(&manifest, "a"), manifest.warnings.len()), (None, 1), "{value}");
    }
    let first = format!("{user}{}", secret("stringData", "hunter2"));
    let same = parse(format!("{first}{}", secret("data", "aHVudGVyMg==")).as_bytes()).unwrap();
    assert_eq!(password(&same, "a"), Some("hunter2"));
    assert!(error(&format!("{first}{}", secret("stringData", "hunter3"))).contains("different password"));
}

#[test]
fn an_export_keeps_every_name() {
    let names = [
        "0123",
        "2024.10",
        "no",
        "null",
        "~",
        "<default>",
        "a*",
        " a",
        "a: \"b\\\n#",
        "k\u{e4}\u{1f511}\u{feff}",
    ];
    let mut acls = BTreeSet::from(names.map(|it| acl(&format!("User:{it}"), it)));
    acls.insert(Acl {
        host: "app.example".to_owned(),
        operation: "CLUSTER_ACTION",
        permission: "DENY",
        ..acl("User:", "a")
    });
    let mut entities = BTreeSet::from(names.map(|it| entity("user", Some(it))));
    entities.extend([entity("user", None), entity("client-id", Some(""))]);
    let values = BTreeMap::from([("request_percentage".to_owned(), 0.125)]);
    let mut export = Export::default();
    export.sections.insert("acls".to_owned(), export::acl_entries(&acls).unwrap().into());
    export
        .sections
        .insert("quotas".to_owned(), entities.iter().map(|it| export::quota(it, &values).unwrap()).collect());
    let yaml = export.to_yaml();
    assert!(yaml.is_ascii() && yaml.contains("user: \"no\"") && yaml.contains("user: \"0123\""), "{yaml}");
    for text in [yaml, Value::Object(export.sections).to_string()] {
        let manifest = parse(text.as_bytes()).unwrap();
        assert!(manifest.acls.unwrap().keys().eq(&acls), "{text}");
        assert!(manifest.quotas.unwrap().keys().eq(&entities), "{text}");
    }
}
