use std::path::Path;

use ottla_core::sim::store::{Effect, Method};

use super::*;
use crate::backup::dump::{self, Dump};
use crate::backup::format::{ObjectKind, Quota, seal, series_of};
use crate::backup::series_test::{Series, World, batch, options};
use crate::schema::mirror::NameFilter;

const RUN: RunId = RunId { began: 1_700_000_000_000, random: 0xabc };

#[test]
fn keys_are_stable_and_only_exact_ones_parse() {
    let id = PointId { time: 1_700_000_000_123, series: 0x1f, run: RUN, is_partial: false };
    let key = "points/1700000000123-0000001f-1700000000000-00000000000abc.point";
    assert_eq!((id.key().as_str(), id.to_string().as_str()), (key, "2023-11-14T22:13:20.123Z"));
    assert_eq!(PointId::parse(key), Some(id));
    assert_eq!(
        PointId::parse(&key.replace(".point", ".checkpoint")),
        Some(PointId { is_partial: true, ..id })
    );
    for other in [format!("{key}.partial"), key.replace("abc", "ABC"), key.replace("points", "points/old")] {
        assert_eq!(PointId::parse(&other), None);
    }
    let key = "data/1700000000000-00000000000abc-0000000007";
    assert_eq!(ObjectId::parse(key, Directory::Data), Some(ObjectId { run: RUN, number: 7 }));
    assert_eq!(ObjectId::parse(key, Directory::Index), None);
}

#[test]
fn a_series_depends_on_the_patterns_and_not_on_their_order() {
    let list = |text: &str| text.split_whitespace().map(str::to_owned).collect();
    let series = |include, exclude| series_of(&NameFilter { include: list(include), exclude: list(exclude) });
    assert_eq!(series("b a a", "c"), crc32c::crc32c(b"+a\0+b\0-c\0"));
    assert_eq!(series("", ""), 0);
}

#[tokio::test(start_paused = true)]
async fn bad_urls_and_options_name_their_cause() {
    let env = World::new().env;
    let error = |url, options: &[_]| BackupStore::open(&env, url, options, false).err().unwrap().to_string();
    assert!(error("ftp://host/b", &[]).starts_with("invalid backup URL ftp://host/b: use s3://"));
    assert!(error("s3:/bucket", &[]).starts_with("invalid backup URL"));
    assert!(!error("s3://key:secret@bucket", &options(&[])).contains("key:secret"));
    assert!(error("s3://bucket", &options(&[("endpoit", "x")])).starts_with("remote.storage.endpoit is not"));
    assert!(error("s3://bucket", &options(&[("request.timeout.ms", "0")])).contains("positive"));
    assert_eq!(error("/absent", &[]), "there is no backup at /absent: the directory does not exist");
    assert!(!env.disk.exists(Path::new("/absent")));
}

#[tokio::test(start_paused = true)]
async fn only_the_given_environment_variables_apply() {
    let (env, variables) =
        (World::new().env, [("AWS_CA_BUNDLE".to_owned(), "/absent.pem".to_owned())].into());
    let result = BackupStore::open_with_variables(&env, "s3://bucket", &options(&[]), &variables, false);
    assert!(result.err().unwrap().to_string().starts_with("cannot load /absent.pem"));
}

#[tokio::test(start_paused = true)]
async fn a_directory_that_vanishes_is_an_outage_and_is_not_recreated() {
    let mut world = World::new();
    world.store = BackupStore::open(&world.env, "/mnt/backup", &[], true).unwrap();
    let manifest = Series::default().add(&world, &["ab"]).await;
    world.read_back(&manifest).await.unwrap();
    assert_eq!(world.store.points().await.unwrap(), [manifest.id]);
    world.env.disk.remove_dir_all(Path::new("/mnt/backup")).unwrap();
    let store = &world.store;
    let errors = [
        store.points().await.unwrap_err(),
        store.has_manifest(manifest.id).await.unwrap_err(),
        store.manifest(manifest.id).await.unwrap_err(),
        store.put_manifest(&manifest).await.unwrap_err(),
    ];
    for error in errors {
        assert!(matches!(&error, BackupError::Store(why) if why.contains("no longer exists")), "{error}");
    }
    assert!(!world.env.disk.exists(Path::new("/mnt/backup")));
}

#[tokio::test(start_paused = true)]
async fn a_listing_has_all_its_pages_and_survives_failed_requests() {
    let world = World::new();
    let ids = Vec::from_iter((0..2000).map(|time| PointId { time, series: 0, run: RUN, is_partial: false }));
    ids.iter().for_each(|id| world.set_object(&id.key(), Some(Vec::new())));
    world.fail(Method::List, "", 3, Effect::Fail);
    assert_eq!(world.store.points().await.unwrap(), ids);
    world.fail(Method::Size, "", 1, Effect::Hang);
    assert!(matches!(world.store.has_manifest(ids[0]).await, Err(BackupError::Store(_))));
}

#[tokio::test(start_paused = true)]
async fn near_chunks_share_a_request_and_any_header_size_works() {
    let (world, large) = (World::new(), vec![7; GAP_BYTES_MAX as usize + 1]);
    for small_chunks in [1, 5000] {
        let mut builder = DataBuilder::default();
        let small = (0..small_chunks).map(|stream| batch(stream, 0..1));
        let contents = Vec::from_iter(small.chain([large.clone(), Vec::new(), vec![1]]));
        for (stream, content) in (0..).zip(&contents) {
            builder.push("t", 0, stream, 0..1, content);
        }
        let object = world.store.put_data(RUN, small_chunks as u32, builder).await.unwrap();
        assert_eq!(world.store.read_chunks(&object, &object.chunks).await.unwrap(), contents);
        assert_eq!(plan_reads(&object, &object.chunks), [(0..object.object.bytes, contents.len())]);
        let apart = [object.chunks[0], object.chunks[contents.len() - 2]];
        assert_eq!(plan_reads(&object, &apart).len(), 2);
        assert_eq!(world.store.read_chunks(&object, &apart).await.unwrap(), [&contents[0][..], &[]]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_newer_format_is_not_called_corrupt() {
    let world = World::new();
    let id = Series::default().add(&world, &[]).await.id;
    let mut bytes = world.object(&id.key());
    bytes[9] = 2;
    let crc = crc32c::crc32c(&[&bytes[..16], &bytes[20..]].concat());
    bytes[16..20].copy_from_slice(&crc.to_be_bytes());
    world.set_object(&id.key(), Some(bytes));
    let error = world.store.manifest(id).await.unwrap_err();
    assert!(matches!(&error, BackupError::Rejected(why) if why.contains("format version 2")), "{error}");
}

#[tokio::test(start_paused = true)]
async fn an_infinite_quota_leaves_the_manifest_readable() {
    let world = World::new();
    let mut manifest = Series::default().add(&world, &[]).await;
    let quota = |value| Some(vec![Quota { entity: [].into(), values: [("rate".to_owned(), value)].into() }]);
    manifest.quotas = quota(f64::INFINITY);
    world.store.put_manifest(&manifest).await.unwrap();
    assert_eq!(world.store.manifest(manifest.id).await.unwrap().quotas, quota(f64::MAX));
}

#[test]
fn sizes_in_a_header_are_bounded() {
    let error = |kind, json: &str| {
        let bytes = seal(kind, json.as_bytes()).unwrap().0;
        dump::decode("x", bytes.into()).unwrap_err().to_string()
    };
    let page = r#"{"objects":[{"object":{"run":{"began":1,"random":1},"number":0,"bytes":SIZE,"crc":0},"body_at":50,
        "chunks":[{"stream":1,"from":0,"to":1,"position":0,"bytes":51,"crc":0}]}]}"#;
    assert!(error(ObjectKind::IndexPage, &page.replace("SIZE", "100")).contains("invalid chunk"));
    assert!(error(ObjectKind::IndexPage, &page.replace("SIZE", "9000000000")).contains("9000000000 bytes"));

    // Concatenated frames decompress to more than a writer would seal.
    let (frame, mut bytes) =
        seal(ObjectKind::Data, &vec![b' '; 1 << 20]).map(|(it, _)| (it[20..].to_vec(), it)).unwrap();
    bytes.extend(frame.repeat(64));
    let length = (bytes.len() as u32 - 20).to_be_bytes();
    bytes[12..16].copy_from_slice(&length);
    let crc = crc32c::crc32c(&[&bytes[..16], &bytes[20..]].concat());
    bytes[16..20].copy_from_slice(&crc.to_be_bytes());
    assert!(dump::decode("x", bytes.into()).unwrap_err().to_string().contains("exceeds the limit"));
}

#[tokio::test(start_paused = true)]
async fn a_dump_decodes_each_kind_and_passes_a_corrupt_chunk() {
    let (world, mut series) = (World::new(), Series::default());
    let manifest = series.add(&world, &["ba"]).await;
    let decode = |directory| {
        let bytes = world.object(&world.keys(directory)[0]);
        assert!(dump::is_backup_object(&bytes[..8]));
        dump::decode("x", bytes.into()).unwrap()
    };
    assert!(matches!(decode("points"), Dump::Manifest(it) if *it == manifest));
    assert!(matches!(decode("index"), Dump::IndexPage(it) if it.objects[0].chunks.len() == 2));
    world.flip(&world.keys("data")[0], 0);
    let Dump::Data { chunks } = decode("data") else { panic!("it is a data object") };
    assert_eq!((chunks[0].entry.topic.as_str(), &chunks[0].error), ("b", &None));
    assert_eq!(chunks[0].batches, batch(series.topics["b"].stream, 0..3));
    assert!(chunks[1].error.as_ref().unwrap().contains("checksum"));
}
