//! Precedence, throttle times and the bounds on budgets.
#![allow(clippy::unwrap_used)]

use std::net::IpAddr;

use tokio::time::advance;

use super::budgets::BUDGETS_MAX;
use super::*;
use crate::metadata::MetadataDelta;
use crate::schema::metadata::{ClientQuotaRecord, EntityData};

const MB: u64 = 1_000_000;

/// An entity such as `user=alice,client-id`, where a type without a name is the default; a key; a value.
type Quota<'a> = (&'a str, &'a str, f64);

fn image(quotas: &[Quota<'_>]) -> MetadataImage {
    let mut image = MetadataImage::empty();
    for &(entity, key, value) in quotas {
        let part = |part: &str| {
            let (kind, name) = part.split_once('=').map_or((part, None), |(kind, name)| (kind, Some(name)));
            EntityData { entity_type: kind.into(), entity_name: name.map(Into::into) }
        };
        let entity = entity.split(',').map(part).collect();
        let record = ClientQuotaRecord { entity, key: key.into(), value, remove: false };
        image.apply(&record.into(), &mut MetadataDelta::default()).unwrap();
    }
    image
}

fn layers(properties: &[(&str, &str)]) -> Layers {
    Layers::new(properties.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect())
}

fn quotas_with(properties: &[(&str, &str)], quotas: &[Quota<'_>]) -> Arc<ClientQuotas> {
    let created = ClientQuotas::new(&Env::os(), &layers(properties));
    created.update(&image(quotas));
    created
}

/// The quotas of a node with one quota for the default user, and the limits of a client.
fn one_quota(key: &str, value: f64) -> (Arc<ClientQuotas>, ClientLimits) {
    let quotas = quotas_with(&[], &[("user", key, value)]);
    let limits = quotas.limits_of("alice", "app").unwrap();
    (quotas, limits)
}

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[test]
fn the_most_specific_entity_wins() {
    let (both, user) = (BudgetOwner::UserAndClientId("alice", "app"), BudgetOwner::User("alice"));
    let ranks = [
        ("user=alice,client-id=app", both),
        ("user=alice,client-id", both),
        ("user=alice", user),
        ("user,client-id=app", both),
        ("user,client-id", both),
        ("user", user),
        ("client-id=app", BudgetOwner::ClientId("app")),
        ("client-id", BudgetOwner::ClientId("app")),
    ];
    let others =
        ["user=bob", "client-id=other", "user=alice,client-id=other", "user=bob,client-id=app", "ip"];
    for defined in 0..1u32 << ranks.len() {
        let chosen = (0..ranks.len()).filter(|rank| defined & (1 << rank) != 0);
        let mut quotas: Vec<_> =
            chosen.map(|rank| (ranks[rank].0, "producer_byte_rate", rank as f64)).collect();
        quotas.extend(others.map(|entity| (entity, "producer_byte_rate", 99.0)));
        // Each key is resolved by itself.
        quotas.push((ranks[0].0, "consumer_byte_rate", 99.0));
        let table = QuotaTable::new(image(&quotas).quotas());
        let best = defined.trailing_zeros() as usize;
        let expected = ranks.get(best).map(|&(_, owner)| (best as f64, owner));
        assert_eq!(table.resolve(QuotaKind::Produce, "alice", "app"), expected, "{quotas:?}");
    }
}

#[test]
fn a_client_without_an_id_has_only_user_quotas() {
    let key = "producer_byte_rate";
    let table = QuotaTable::new(
        image(&[("client-id", key, 1.0), ("user,client-id", key, 2.0), ("user=bob", key, 3.0)]).quotas(),
    );
    assert_eq!(table.resolve(QuotaKind::Produce, "alice", ""), None);
    assert_eq!(table.resolve(QuotaKind::Produce, "bob", ""), Some((3.0, BudgetOwner::User("bob"))));
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_twenty_seconds_is_throttled_for_ten() {
    let (quotas, limits) = one_quota("producer_byte_rate", MB as f64);
    assert_eq!(quotas.record_produce(&limits, 10 * MB), ms(0));
    assert_eq!(quotas.record_produce(&limits, 10 * MB), ms(10_000));
    advance(ms(10_500)).await;
    assert_eq!(quotas.record_produce(&limits, 0), ms(9_500), "the sample is kept for 11 windows");
    advance(ms(500)).await;
    assert_eq!(quotas.record_produce(&limits, MB), ms(0));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_obeys_its_throttle_times_gets_its_quota() {
    let (quotas, limits) = one_quota("producer_byte_rate", MB as f64);
    let (start, mut sent) = (tokio::time::Instant::now(), 0);
    while start.elapsed() < Duration::from_secs(600) {
        sent += 50_000;
        advance(quotas.record_produce(&limits, 50_000).max(ms(1))).await;
    }
    assert!((570 * MB..640 * MB).contains(&sent), "{sent}");
}

#[tokio::test(start_paused = true)]
async fn budgets_are_shared_as_the_entity_says() {
    for (entity, shares_with_same_user, shares_with_same_id) in
        [("user", true, false), ("client-id", false, true), ("user,client-id", false, false)]
    {
        let quotas =
            quotas_with(&[], &[(entity, "producer_byte_rate", 1.0), (entity, "consumer_byte_rate", 1.0)]);
        let limits = |user, client_id| quotas.limits_of(user, client_id).unwrap();
        assert_eq!(quotas.record_produce(&limits("alice", "app"), 11), ms(1000));
        let is_throttled = |user, client_id| !quotas.record_produce(&limits(user, client_id), 0).is_zero();
        assert_eq!(is_throttled("alice", "other"), shares_with_same_user, "{entity}");
        assert_eq!(is_throttled("bob", "app"), shares_with_same_id, "{entity}");
        assert_eq!(quotas.record_fetch(&limits("alice", "app"), 0), ms(0), "each kind has its own budget");
    }
}

#[tokio::test(start_paused = true)]
async fn a_changed_quota_keeps_the_usage_and_a_removed_one_ends_throttling() {
    let (quotas, limits) = one_quota("producer_byte_rate", 100.0);
    assert_eq!(quotas.record_produce(&limits, 1000), ms(0));
    quotas.update(&image(&[("user", "producer_byte_rate", 50.0)]));
    assert_eq!(quotas.record_produce(&quotas.limits_of("alice", "app").unwrap(), 0), ms(10_000));
    quotas
        .update(&image(&[("ip", "connection_creation_rate", 1.0), ("user", "request_percentage", f64::NAN)]));
    assert!(!quotas.is_enabled() && quotas.limits_of("alice", "app").is_none());
    assert_eq!(quotas.of_users.rates.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_throttled_fetch_is_not_recorded() {
    let (quotas, limits) = one_quota("consumer_byte_rate", 100.0);
    assert_eq!(quotas.fetch_bytes_max(&limits), 1000);
    assert_eq!(quotas.try_record_fetch(&limits, 600), Ok(()));
    assert_eq!(quotas.try_record_fetch(&limits, 600), Err(ms(2000)));
    assert_eq!(quotas.try_record_fetch(&limits, 400), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn the_request_throttle_is_at_most_one_window() {
    let (quotas, limits) = one_quota("request_percentage", 10.0);
    assert_eq!(quotas.record_request_time(&limits, ms(1050)), ms(500));
    assert_eq!(quotas.record_request_time(&limits, ms(60_000)), ms(1000));
    assert_eq!(quotas.try_record_fetch(&limits, 1), Err(ms(1000)));
}

#[tokio::test(start_paused = true)]
async fn mutations_are_admitted_until_the_bucket_is_in_debt() {
    let (quotas, limits) = one_quota("controller_mutation_rate", 2.0);
    assert_eq!(quotas.try_record_mutations(&limits, 30), Ok(()), "22 tokens admit any amount");
    assert_eq!(quotas.try_record_mutations(&limits, 1), Err(ms(4000)));
    assert_eq!(quotas.record_mutations(&limits, 2), ms(5000));
    advance(ms(5000)).await;
    assert_eq!(quotas.try_record_mutations(&limits, 0), Ok(()));
    advance(ms(600_000)).await;
    assert_eq!(quotas.record_mutations(&limits, 24), ms(1000), "the bucket holds 11 seconds");
}

#[tokio::test(start_paused = true)]
async fn the_windows_are_configurable() {
    let properties = [
        ("quota.window.num", "3"),
        ("quota.window.size.seconds", "2"),
        ("controller.quota.window.num", "5"),
        ("controller.quota.window.size.seconds", "4"),
    ];
    let all = QuotaKind::ALL.map(|kind| ("user", kind.key(), 1.0));
    let quotas = quotas_with(&properties, &all);
    let limits = quotas.limits_of("alice", "").unwrap();
    assert_eq!(quotas.record_produce(&limits, 5), ms(1000));
    assert_eq!(quotas.record_request_time(&limits, ms(1000)), ms(2000));
    assert_eq!(quotas.record_mutations(&limits, 23), ms(3000));
    let quotas = quotas_with(&[("quota.window.num", "1")], &all);
    assert_eq!(quotas.fetch_bytes_max(&quotas.limits_of("alice", "").unwrap()), 1);
}

#[tokio::test(start_paused = true)]
async fn extreme_quotas_give_throttle_times_that_fit_the_protocol() {
    for (quota, expected) in [(0.0, i32::MAX as u64), (f64::MIN_POSITIVE, i32::MAX as u64), (f64::MAX, 0)] {
        let (quotas, limits) = one_quota("producer_byte_rate", quota);
        assert_eq!(quotas.record_produce(&limits, 0), ms(0));
        assert_eq!(quotas.record_produce(&limits, u64::MAX), ms(expected));
        let (quotas, limits) = one_quota("controller_mutation_rate", quota);
        assert_eq!(quotas.record_mutations(&limits, i64::MAX), ms(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_client_ids_is_bounded_and_spares_users_and_active_clients() {
    let key = "producer_byte_rate";
    let quotas = quotas_with(&[], &[("client-id", key, 1.0), ("user=bob", key, 1.0)]);
    let produce = |user, client_id: &str, bytes| {
        quotas.record_produce(&quotas.limits_of(user, client_id).unwrap(), bytes)
    };
    assert_eq!([produce("bob", "", 11), produce("alice", "active", 11)], [ms(1000); 2]);
    for id in 0..BUDGETS_MAX * 3 / 2 {
        produce("mallory", &id.to_string(), 1);
        if id % 1000 == 0 {
            assert_eq!(produce("alice", "active", 0), ms(1000));
        }
    }
    assert!(quotas.of_client_ids.rates.len() <= BUDGETS_MAX);
    assert_eq!(produce("bob", "", 0), ms(1000));
}

#[tokio::test(start_paused = true)]
async fn idle_budgets_expire() {
    let budgets = Budgets::<u32>::default();
    let count = |id: u32| {
        budgets.with(BudgetKey::new(0, id), Windows::default(), |uses, _| {
            *uses += 1;
            *uses
        })
    };
    assert!((0..1000).all(|id| count(id) == 1));
    for uses in 2..8 {
        advance(Duration::from_secs(3500)).await;
        assert!((0..200).all(|id| count(id) == uses));
    }
    assert_eq!(budgets.len(), 200);
    budgets.expire(Windows::default());
    assert_eq!(budgets.len(), 200);
    advance(Duration::from_secs(7200)).await;
    assert_eq!(count(0), 1);
    budgets.expire(Windows::default());
    assert_eq!(budgets.len(), 1, "also in shards that are not used");
}

#[tokio::test(start_paused = true)]
async fn an_address_over_its_connection_rate_is_rejected() {
    let key = "connection_creation_rate";
    let quotas =
        quotas_with(&[], &[("ip", key, 1.0), ("ip=10.0.0.2", key, 2.0), ("ip=0:0:0:0:0:0:0:1", key, 3.0)]);
    let connect =
        |address: &str| quotas.record_connection(&layers(&[]), &"A".into(), false, address.parse().unwrap());
    let admitted = |address| (0..99).filter(|_| connect(address) == ConnectionThrottle::Delay(ms(0))).count();
    assert_eq!(["10.0.0.1", "::ffff:10.0.0.2", "::1", "10.0.0.3"].map(admitted), [10, 20, 30, 10]);
    assert_eq!(connect("10.0.0.2"), ConnectionThrottle::Reject(ms(500)), "rejected ones are not recorded");
    let of_node = quotas.record_connection(&layers(&[]), &"B".into(), true, IpAddr::from([10, 0, 0, 2]));
    assert_eq!(of_node, ConnectionThrottle::Delay(ms(0)), "listeners for nodes count apart");
    advance(ms(11_000)).await;
    assert_eq!(admitted("10.0.0.1"), 10);
}

#[tokio::test(start_paused = true)]
async fn the_broker_and_its_listeners_delay_connections() {
    let rates = layers(&[
        ("max.connection.creation.rate", "4"),
        ("listener.name.b.max.connection.creation.rate", "1"),
    ]);
    let (quotas, address) = (quotas_with(&[], &[]), IpAddr::from([10, 0, 0, 1]));
    let connect = |listener: &str, is_for_nodes| {
        quotas.record_connection(&rates, &listener.into(), is_for_nodes, address)
    };
    let undelayed = |listener, is_for_nodes| {
        (0..99).take_while(|_| connect(listener, is_for_nodes) == ConnectionThrottle::Delay(ms(0))).count()
    };
    assert_eq!([undelayed("B", false), undelayed("A", false), undelayed("C", true)], [10, 29, 99]);
    assert_eq!(connect("A", false), ConnectionThrottle::Delay(ms(500)));
    assert_eq!(connect("B", true), ConnectionThrottle::Delay(ms(1000)), "at most one window");
}
