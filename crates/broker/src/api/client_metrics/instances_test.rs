//! Tests of subscriptions, of the checks of a push, and of the limits.

use super::*;
use crate::metadata::test_image::image_of;
use crate::schema::metadata::{ConfigRecord, MetadataRecord};

fn image(offset: i64, settings: &[(&str, &str)]) -> MetadataImage {
    let record = |(name, value): &(&str, &str)| -> MetadataRecord {
        let (name, value) = ((*name).into(), Some((*value).into()));
        ConfigRecord { resource_type: 16, resource_name: "s".into(), name, value }.into()
    };
    let mut image = image_of(&settings.iter().map(record).collect::<Vec<_>>());
    image.set_position(offset, 1);
    image
}

fn client(number: u128, client_id: &str) -> ClientIdentity {
    ClientIdentity {
        instance_id: Uuid::from_u128(number),
        client_id: client_id.into(),
        software_name: "java".to_owned(),
        software_version: "4".to_owned(),
        peer: ([127, 0, 0, 1], 1).into(),
        principal: "User:a".into(),
    }
}

fn push(subscription_id: i32) -> Push {
    Push { subscription_id, is_terminating: false, is_codec_supported: true, is_too_large: false }
}

fn point(name: &str, kind: PointKind, value: f64) -> Point {
    Point { name: name.into(), attributes: "".into(), kind, value }
}

#[tokio::test(start_paused = true)]
async fn only_matching_clients_are_asked_for_metrics() {
    let image = image(1, &[("metrics", "a.,b."), ("interval.ms", "1000"), ("match", "client_id=app-.*")]);
    let metrics = ClientMetrics::new(Rng::new(1));
    let matching = metrics.subscribe(&image, client(1, "app-1")).unwrap();
    assert_eq!((matching.interval_ms, matching.wants("b.x"), matching.wants("c")), (1000, true, false));
    let other = metrics.subscribe(&image, client(2, "my-app-1")).unwrap();
    assert_eq!((other.interval_ms, other.prefixes.len()), (300_000, 0));
}

#[tokio::test(start_paused = true)]
async fn pushes_are_checked_as_in_kafka() {
    let (first, metrics) =
        (image(1, &[("metrics", "*"), ("interval.ms", "1000")]), ClientMetrics::new(Rng::new(1)));
    let subscribe = |image| metrics.subscribe(image, client(1, "c")).map(|subscription| subscription.id);
    let admit = |image, push| metrics.admit(image, client(1, "c"), push).err();
    let second_passes = || tokio::time::advance(Duration::from_secs(1));
    let id = subscribe(&first).unwrap();
    assert_eq!(subscribe(&first), Err(ErrorCode::ThrottlingQuotaExceeded));
    assert_eq!(admit(&first, push(id)), None);
    assert_eq!(admit(&first, push(id)), Some(ErrorCode::ThrottlingQuotaExceeded));
    second_passes().await;
    assert_eq!(admit(&first, Push { is_too_large: true, ..push(id) }), Some(ErrorCode::TelemetryTooLarge));
    second_passes().await;
    let unsupported = Push { is_codec_supported: false, ..push(id) };
    assert_eq!(admit(&first, unsupported), Some(ErrorCode::UnsupportedCompressionType));
    assert_eq!(subscribe(&first), Ok(id));

    let changed = image(2, &[("metrics", "a"), ("interval.ms", "1000")]);
    assert_eq!(admit(&changed, push(id)), Some(ErrorCode::UnknownSubscriptionId));
    let id = subscribe(&changed).unwrap();
    let impostor = ClientIdentity { principal: "User:b".into(), ..client(1, "c") };
    assert_eq!(metrics.admit(&changed, impostor, push(id)).err(), Some(ErrorCode::InvalidRequest));
    assert_eq!(admit(&changed, Push { is_terminating: true, ..push(id) }), None);
    second_passes().await;
    assert_eq!(admit(&changed, push(id)), Some(ErrorCode::InvalidRequest));
}

#[tokio::test(start_paused = true)]
async fn deltas_add_up_and_series_expire_with_their_client() {
    let (image, metrics) =
        (image(1, &[("metrics", "*"), ("interval.ms", "1000")]), ClientMetrics::new(Rng::new(1)));
    metrics.subscribe(&image, client(1, "c")).unwrap();
    for value in [2.0, 3.0] {
        let points = vec![point("sent", PointKind::Delta, value), point("rate", PointKind::Gauge, value)];
        metrics.store(Uuid::from_u128(1), (points, 0));
    }
    let (_, pushed) = metrics.snapshot();
    assert_eq!((pushed[0].counters[0].1, pushed[0].gauges[0].1), (5.0, 3.0));
    tokio::time::advance(LIFETIME_MIN).await;
    assert_eq!((metrics.snapshot().0, metrics.state.lock().series_count), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn instances_and_series_are_bounded() {
    let (image, metrics) = (image(1, &[]), ClientMetrics::new(Rng::new(1)));
    for number in 1..=60 {
        metrics.subscribe(&image, client(number, "c")).unwrap();
        let points = (0..=SERIES_PER_CLIENT_MAX).map(|at| point(&at.to_string(), PointKind::Delta, 1.0));
        metrics.store(Uuid::from_u128(number), (points.collect(), 0));
    }
    let sizes: Vec<usize> = metrics.snapshot().1.iter().map(|pushed| pushed.counters.len()).collect();
    assert_eq!(sizes, [SERIES_PER_CLIENT_MAX; SERIES_MAX / SERIES_PER_CLIENT_MAX]);
    assert_eq!(metrics.dropped_points.get() as usize, 60 * (SERIES_PER_CLIENT_MAX + 1) - SERIES_MAX);
    (100..200 + INSTANCES_MAX as u128)
        .for_each(|number| drop(metrics.subscribe(&image, client(number, "c"))));
    assert_eq!(metrics.snapshot().0, INSTANCES_MAX);
}
