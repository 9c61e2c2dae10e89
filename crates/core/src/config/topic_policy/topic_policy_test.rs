use super::*;
use crate::config::test_props::props;
use crate::schema::message_text::is_policy_verdict;

type Pairs<'a> = &'a [(&'a str, &'a str)];

fn layers(settings: Pairs<'_>) -> Layers {
    Layers::default().with_cluster(props(settings))
}

fn policy(settings: Pairs<'_>) -> TopicPolicy {
    assert_eq!(invalid_settings(&layers(settings)), []);
    TopicPolicy::new(&layers(settings))
}

fn configured<'a>(name: &'a str, settings: &'a Props) -> TopicShape<'a> {
    TopicShape { settings: Some(settings), ..TopicShape::named(name) }
}

fn create(policy: &TopicPolicy, name: &str, settings: Pairs<'_>) -> Result<(), String> {
    policy.check(None, &configured(name, &props(settings)), 0)
}

fn may_change(policy: &TopicPolicy, before: Pairs<'_>, after: Pairs<'_>) -> bool {
    policy.check(Some(&configured("t", &props(before))), &configured("t", &props(after)), 0).is_ok()
}

#[test]
fn the_defaults_of_all_keys_are_no_rules() {
    let defaults: Vec<_> = TOPIC_POLICY_KEYS.iter().map(|it| (it.name, it.default_text().unwrap())).collect();
    assert!(policy(&defaults).is_empty());
}

#[test]
fn every_numeric_key_is_a_rule() {
    let own = props(&[("retention.ms", "5"), ("segment.ms", "5"), ("segment.bytes", "1048576")]);
    let topic = TopicShape { partitions: Some(3), replication_factor: Some(1), ..configured("t", &own) };
    for key in keys().filter(|it| it.contains(".min.") || it.contains(".max.")) {
        let bound = match key {
            "topic.policy.min.segment.bytes" => "2000000",
            _ if key.contains(".min.") => "9",
            _ => "2",
        };
        let message = policy(&[(key, bound)]).check(None, &topic, 0).unwrap_err();
        assert!(is_policy_verdict(&message) && message.contains(key) && message.contains(bound), "{message}");
    }
}

#[test]
fn a_message_has_every_rule_with_its_allowed_value() {
    let policy = policy(&[(NAME_PATTERN, r"a\..+"), (MAX_PARTITIONS, "2"), (MAX_RETENTION_MS, "1000")]);
    let none = Props::new();
    assert_eq!(
        policy.check(None, &TopicShape { partitions: Some(3), ..configured("b", &none) }, 0).unwrap_err(),
        "Topic 'b' would violate the topic policy: topic.policy.name.pattern allows names that match a\\..+ (requested name: b); \
         topic.policy.max.partitions allows at most 2 (requested partitions: 3); \
         topic.policy.max.retention.ms allows at most 1000 (requested retention.ms: 604800000, the broker default)."
    );
}

#[test]
fn a_pattern_matches_whole_names() {
    let policy = policy(&[(NAME_PATTERN, r"a|b\.\w+"), (EXEMPT_PATTERN, "old-.*")]);
    for name in ["a", "b.x", "old-1", "__consumer_offsets", "_schemas", "ottla-probe-0000000000000001"] {
        assert_eq!(create(&policy, name, &[]), Ok(()));
    }
    for name in ["ab", "xa", "b.x-", "x-old-1", "__mine", "_schemas2", "ottla-probe-x"] {
        assert!(create(&policy, name, &[]).is_err(), "{name}");
    }
}

#[test]
fn retention_is_judged_as_it_takes_effect() {
    let policy = policy(&[(MIN_RETENTION_MS, "10"), (MAX_RETENTION_MS, "1000")]);
    for (name, cleanup, retention, is_allowed) in [
        ("t", "delete", "10", true),
        ("t", "delete", "1000", true),
        ("t", "delete", "9", false),
        ("t", "delete", "1001", false),
        ("t", "delete", "-1", false),
        ("t", "compact", "-1", true),
        ("t", "compact,compact", "1", true),
        ("t", "compact,delete", "-1", false),
        ("t", "", "1000", false),
        ("app-x-repartition", "delete", "-1", true),
        ("app-x-repartition", "delete", "9", false),
        ("app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic", "delete", "-1", true),
        ("app-x-changelog", "delete", "-1", false),
    ] {
        let result = create(&policy, name, &[("cleanup.policy", cleanup), ("retention.ms", retention)]);
        assert_eq!(result.is_ok(), is_allowed, "{name} {cleanup} {retention}: {result:?}");
    }
    let forever = [("retention.ms", "-1")];
    assert_eq!(create(&self::policy(&[(MIN_RETENTION_MS, "10")]), "t", &forever), Ok(()));
}

#[test]
fn a_violation_may_stay_or_shrink_but_not_grow_or_appear() {
    let policy = policy(&[(MIN_RETENTION_MS, "10"), (MAX_RETENTION_MS, "1000")]);
    let retention = |ms| [("retention.ms", ms)];
    for (before, after, is_allowed) in [
        ("-1", "-1", true),
        ("-1", "5000", true),
        ("5000", "4000", true),
        ("5000", "5001", false),
        ("5000", "-1", false),
        ("5000", "9", false),
        ("1000", "1001", false),
    ] {
        assert_eq!(
            may_change(&policy, &retention(before), &retention(after)),
            is_allowed,
            "{before} {after}"
        );
    }
    assert!(!may_change(&policy, &retention("1000"), &[]), "the default is a week");
    assert!(may_change(&policy, &[], &[("compression.type", "zstd")]));
    assert!(!may_change(&policy, &[("cleanup.policy", "compact")], &[]));
}

#[test]
fn other_settings_cannot_undercut_a_bound() {
    let policy = policy(&[(MIN_ISR, "2"), ("topic.policy.min.segment.bytes", "2000000")]);
    let own = props(&[("min.insync.replicas", "2")]);
    let with = |factor| TopicShape { replication_factor: Some(factor), ..configured("t", &own) };
    assert_eq!(policy.check(None, &with(2), 0), Ok(()));
    assert!(policy.check(None, &with(1), 0).unwrap_err().contains("replication factor: 1"));
    assert!(!may_change(&policy, &[], &[("internal.segment.bytes", "100")]));
}

#[test]
fn only_added_partitions_are_held_against_the_cluster_limit() {
    let policy = policy(&[(MAX_CLUSTER_PARTITIONS, "10"), (EXEMPT_PATTERN, "x")]);
    let sized = |name, count| TopicShape { partitions: Some(count), ..TopicShape::named(name) };
    assert_eq!(policy.check(None, &sized("t", 2), 8), Ok(()));
    assert!(policy.check(None, &sized("t", 3), 8).unwrap_err().contains("in the cluster: 11"));
    assert_eq!(policy.check(Some(&sized("t", 5)), &sized("t", 7), 8), Ok(()));
    assert_eq!(policy.check(Some(&sized("t", 5)), &sized("t", 5), 20), Ok(()));
    assert_eq!(policy.check(None, &sized("x", 5), 20), Ok(()));
}

#[test]
fn allowed_values_are_compared_in_one_spelling() {
    let list = "unclean.leader.election.enable:FALSE, compression.type:producer,compression.type:zstd,cleanup.policy:delete";
    let policy = policy(&[(ALLOWED_VALUES, list)]);
    let fine = [("unclean.leader.election.enable", " False"), ("compression.type", "zstd")];
    assert_eq!(create(&policy, "t", &fine), Ok(()));
    let (gzip, lz4) = ([("compression.type", "gzip")], [("compression.type", "lz4")]);
    assert!(create(&policy, "t", &gzip).unwrap_err().contains("only producer or zstd"));
    assert!(may_change(&policy, &gzip, &gzip) && !may_change(&policy, &gzip, &lz4));
    for cleanup in ["compact,delete", ""] {
        assert!(create(&policy, "t", &[("cleanup.policy", cleanup)]).is_err());
    }
}

#[test]
fn a_default_may_not_move_away_from_a_bound() {
    let with = |ms| layers(&[(MAX_RETENTION_MS, "1000"), ("log.retention.ms", ms)]);
    assert_eq!(TopicPolicy::new(&with("5000")).check_defaults(&Layers::default()), Ok(()));
    assert!(TopicPolicy::new(&with("-1")).check_defaults(&with("5000")).is_err());
}

#[test]
fn bad_settings_are_reported_and_are_no_rules() {
    let (long, many) = ("a".repeat(4097), ["preallocate:true"; 65].join(","));
    for (key, value, cause) in [
        (NAME_PATTERN, "(a", "unclosed group"),
        (NAME_PATTERN, "a)|(b", "unopened group"),
        (NAME_PATTERN, "(?!a).*", "look-around"),
        (NAME_PATTERN, "a\nb", "printable ASCII"),
        (NAME_PATTERN, &long, "4096 bytes"),
        (EXEMPT_PATTERN, "((a{100}){100}){100}", "too expensive"),
        (ALLOWED_VALUES, "preallocate=true", "KEY:VALUE"),
        (ALLOWED_VALUES, "nonsense:1", "not a topic setting"),
        (ALLOWED_VALUES, "preallocate:maybe", "true or false"),
        (ALLOWED_VALUES, "retention.ms:1", MAX_RETENTION_MS),
        (ALLOWED_VALUES, "leader.replication.throttled.replicas:*", "cannot be restricted"),
        (ALLOWED_VALUES, &many, "64 entries"),
    ] {
        let layers = layers(&[(key, value)]);
        let message = invalid_settings(&layers)[0].to_string();
        assert!(message.contains(key) && message.contains(cause) && !message.contains('\n'), "{message}");
        assert!(TopicPolicy::new(&layers).is_empty());
    }
    assert_eq!(invalid_settings(&layers(&[(MIN_RETENTION_MS, "2"), (MAX_RETENTION_MS, "1")])).len(), 1);
}

#[test]
fn only_a_pattern_with_a_huge_automaton_is_too_expensive() {
    let errors = |pattern: &str| invalid_settings(&layers(&[(NAME_PATTERN, pattern)]));
    assert!(errors(".*a.{200}")[0].to_string().contains("too expensive"));
    let teams: Vec<String> = (0..300).map(|n| format!("{:08x}", n * 2_654_435_761_u64 % (1 << 32))).collect();
    let of_teams = format!(r"(dlq\.)?({})\.[a-z0-9._-]{{1,200}}", teams.join("|"));
    for pattern in ["(a+)+b", r"\w{1,60}\.\w{1,60}\.[\w-]{1,120}(\.v\d+)?", &of_teams] {
        assert_eq!(errors(pattern), []);
    }
}
