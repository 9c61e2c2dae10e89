use ottla_core::sim::store::{Effect, Method};

use super::*;
use crate::backup::series_test::{Series, World};
use crate::env::Env;

async fn check(world: &World, at: Option<Ms>) -> VerifyReport {
    verify(&world.store, VerifyOptions { at }, None, &Progress::default()).await.unwrap()
}

/// Each bad object's key, with the points that it affects.
fn faults(world: &World, report: &VerifyReport) -> Vec<(String, Vec<String>)> {
    assert!(report.faults.iter().all(|it| it.error.contains(&it.object)));
    let key = |fault: &Fault| fault.object.strip_prefix(world.store.url()).unwrap().to_owned();
    report.faults.iter().map(|it| (key(it), it.points.clone())).collect()
}

/// The records of b in the first data object are only in the first two points.
async fn three_points(world: &World) -> [PointId; 3] {
    let mut series = Series::default();
    let (first, second) = (series.add(world, &["ab"]).await, series.add(world, &["a"]).await);
    series.expire("b", 0);
    [first.id, second.id, series.add(world, &["a"]).await.id]
}

#[tokio::test(start_paused = true)]
async fn each_data_object_is_read_once() {
    let world = World::new();
    let ids = three_points(&world).await;
    let report = check(&world, None).await;
    assert!(report.is_ok());
    assert_eq!((report.points, report.objects), (3, world.keys("").len() as u64));
    assert_eq!(report.last_intact_point, Some(ids[2].to_string()));
    let reads =
        world.bucket.requests().into_iter().filter(|it| it.0 == Method::Get && it.1.contains("data/"));
    assert_eq!(Vec::from_iter(reads.map(|it| it.1["b/".len()..].to_owned())), world.keys("data"));
}

#[tokio::test(start_paused = true)]
async fn every_corruption_of_an_object_is_reported_with_its_name() {
    let world = World::new();
    let manifest = Series::default().add(&world, &["a"]).await;
    for key in world.keys("") {
        let intact = world.object(&key);
        let flipped =
            |at: usize| [&intact[..at], &[intact[at] ^ (1 << (at % 8))], &intact[at + 1..]].concat();
        let resized = [0, 19, intact.len() - 1].map(|size| intact[..size].to_vec());
        for bad in (0..intact.len()).map(flipped).chain(resized) {
            world.set_object(&key, Some(bad));
            assert_eq!(
                faults(&world, &check(&world, None).await),
                [(key.clone(), vec![manifest.id.to_string()])]
            );
            let restored = async { world.read_back(&world.store.manifest(manifest.id).await?).await };
            let error = restored.await.unwrap_err();
            assert!(
                matches!(&error, BackupError::Corrupt { object, .. } if object.ends_with(&key)),
                "{error}"
            );
        }
        world.set_object(&key, Some([&intact[..], b"x"].concat()));
        assert!(!check(&world, None).await.is_ok());
        world.set_object(&key, Some(intact));
    }
}

#[tokio::test(start_paused = true)]
async fn a_bad_chunk_affects_only_the_points_that_need_it() {
    let world = World::new();
    let ids = three_points(&world).await;
    let (times, data) = (ids.map(|it| it.to_string()), world.keys("data"));
    world.flip(&data[0], 0);
    let report = check(&world, None).await;
    assert_eq!(faults(&world, &report), [(data[0].clone(), times[..2].to_vec())]);
    assert_eq!((report.broken_points, report.last_intact_point), (2, Some(times[2].clone())));

    world.set_object(&data[2], None);
    let expected = [(data[0].clone(), times[..2].to_vec()), (data[2].clone(), times[2..].to_vec())];
    assert_eq!(faults(&world, &check(&world, None).await), expected);
    assert_eq!(
        faults(&world, &check(&world, Some(ids[0].time)).await),
        [(data[0].clone(), times[..1].to_vec())]
    );
}

#[tokio::test(start_paused = true)]
async fn a_hole_and_an_exchanged_object_are_faults() {
    let (world, mut series) = (World::new(), Series::default());
    let mut manifest = series.add(&world, &["a"]).await;
    manifest.topics[0].partitions[0].end += 1;
    world.store.put_manifest(&manifest).await.unwrap();
    let point = vec![manifest.id.to_string()];
    assert_eq!(faults(&world, &check(&world, None).await), [(manifest.id.key(), point)]);

    let later = series.add(&world, &[]).await.id;
    world.set_object(&later.key(), Some(world.object(&manifest.id.key())));
    let report = check(&world, None).await;
    assert!(report.faults[1].error.ends_with(&format!("it has the content of {}", manifest.id.key())));
}

#[tokio::test(start_paused = true)]
async fn an_outage_fails_the_check_and_is_no_corruption() {
    let world = World::new();
    three_points(&world).await;
    world.fail(Method::Get, "", 8, Effect::Hang);
    assert!(check(&world, None).await.is_ok());
    let fault = ottla_core::sim::store::StoreFault {
        method: None,
        key_contains: "data/",
        one_in: 1,
        effect: Effect::Fail,
    };
    world.bucket.set_faults(vec![fault]);
    let result = verify(&world.store, VerifyOptions::default(), None, &Progress::default()).await;
    assert!(matches!(result, Err(BackupError::Store(_))));
}

/// Every release must read this backup. Never regenerate it.
#[tokio::test]
async fn the_stored_backup_of_format_1_is_intact() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/backup-1");
    let store = BackupStore::open(&Env::os(), path, &[], false).unwrap();
    let report = verify(&store, VerifyOptions::default(), None, &Progress::default()).await.unwrap();
    assert!(report.is_ok(), "{report:?}");
    assert_eq!((report.points, report.objects), (2, 8));

    let point = &select(&store, None).await.unwrap().manifests[0];
    assert_eq!(point.id.to_string(), "2027-01-02T21:49:20.949Z");
    let (orders, prices) = (point.topic("orders").unwrap(), point.topic("prices").unwrap());
    assert_eq!(Vec::from_iter(orders.partitions.iter().map(|it| it.start..it.end)), [0..5, 0..0]);
    assert_eq!(Vec::from_iter(orders.partitions[0].open.iter().map(|it| it.first_offset)), [4]);
    assert_eq!((prices.configs["cleanup.policy"].as_str(), prices.partitions[0].end), ("compact", 7));
    let offset = &point.groups["billing"]["orders"][&0];
    assert_eq!((offset.offset, offset.metadata.as_str()), (1, "m\0"));
    assert_eq!(point.quotas.as_ref().unwrap()[0].entity["user"].as_deref(), Some("alice"));
}
