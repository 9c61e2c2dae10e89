#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;

use super::*;

fn report(settings: &[(&str, &str)], holds: impl Iterator<Item = Hold>) -> LeaderReport {
    let replicas = (0..).zip(holds).map(|(partition, hold)| ReplicaActivity {
        partition,
        is_leader: true,
        local_bytes: hold.bytes,
        holds: vec![hold],
        ..ReplicaActivity::default()
    });
    let settings =
        Settings(settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect());
    LeaderReport { broker: 1, settings, replicas: replicas.collect(), ..LeaderReport::default() }
}

#[test]
fn a_thousand_partitions_give_a_short_answer_that_names_the_largest() {
    let holds =
        (0..1000).map(|size| Hold { age_ms: 60_000, ..Hold::new(HoldReason::RetentionNotReached, size) });
    let settings = [("cleanup.policy", "delete"), ("retention.ms", "3600000"), ("retention.bytes", "2000")];
    let [held, limit] = &findings("t", 1000, &[report(&settings, holds)])[..] else { panic!() };
    assert_eq!(held.evidence.len(), DETAILS_MAX + 2);
    assert!(
        held.evidence[0].starts_with("487.8 KiB in 1000 of 1000 partitions")
            && held.evidence[0].ends_with("9 and 990 more")
    );
    assert!(
        held.evidence[1].starts_with("t-999 on broker 1: 999 B")
            && held.evidence[1].ends_with("it expires in 59 min")
    );
    assert!(limit.evidence[0].contains("1000 partitions may keep 1.9 MiB"));
}

#[test]
fn what_was_not_checked_is_not_called_empty() {
    assert_eq!(findings("t", 1, &[report(&[], std::iter::empty())])[0].code, "EMPTY");
    let newer = report(&[], [Hold { reason: 99, ..Hold::default() }].into_iter());
    assert_eq!(findings("t", 1, &[newer])[0].code, "INCOMPLETE");
}

#[test]
fn every_reason_has_its_own_documented_code() {
    let found =
        findings("t", 21, &[report(&[], HoldReason::ALL.into_iter().map(|reason| Hold::new(reason, 1)))]);
    let codes: BTreeSet<_> = found.iter().map(|finding| finding.code).collect();
    assert_eq!(codes.len(), HoldReason::ALL.len());
    let page = include_str!("../../../../../docs/reference/explain.md");
    assert!(codes.iter().all(|code| page.contains(&format!("| `{code}` |"))));
}
