use ottla_core::sim::store::Method;
use proptest::prelude::*;

use crate::backup::series_test::{Series, World, batch, run, steps};
use crate::backup::{ChunkReader, needed_bytes};
use crate::types::Threshold;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn every_point_has_its_chunks_and_a_merged_page_has_no_others(steps in steps(), page_chunks in 2..30_u16) {
        Threshold::set_all(vec![(Threshold::BackupPageChunks, page_chunks)]);
        run(async {
            let (world, mut series) = (World::new(), Series::default());
            for step in &steps {
                let Some(manifest) = series.apply(&world, step).await else { continue };
                world.read_back(&manifest).await.unwrap();
                // Nothing expires within a run, so its own pages have only needed chunks.
                for page in manifest.pages.iter().filter(|it| it.object.run == manifest.id.run) {
                    let objects = world.store.page(page).await.unwrap().objects;
                    let chunks = Vec::from_iter(objects.iter().flat_map(|it| &it.chunks));
                    assert_eq!(chunks.len(), page.chunk_count as usize);
                    assert!(chunks.iter().all(|it| it.is_in(&manifest.ranges())));
                }
            }
        });
    }
}

#[tokio::test(start_paused = true)]
async fn small_increments_leave_few_pages() {
    let (world, mut series) = (World::new(), Series::default());
    for count in 1..=100_u32 {
        assert!(series.add(&world, &["a"]).await.pages.len() as u32 <= count.ilog2() + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn the_index_does_not_grow_with_expired_records() {
    Threshold::set_all(vec![(Threshold::BackupPageChunks, 2)]);
    let (world, mut series) = (World::new(), Series::default());
    for _ in 0..100 {
        series.expire("a", 18);
        // The records need 6 pages.
        assert!(series.add(&world, &["aa", "aa", "aa"]).await.pages.len() < 30);
    }
}

#[tokio::test(start_paused = true)]
async fn a_point_without_new_records_writes_only_its_manifest() {
    let (world, mut series) = (World::new(), Series::default());
    series.add(&world, &["ab"]).await;
    series.expire("a", 0);
    let before = world.bucket.requests().len();
    let key = format!("b/{}", series.add(&world, &[]).await.id.key());
    assert_eq!(world.bucket.requests()[before..], [(Method::Put, key, 0..0)]);
}

#[tokio::test(start_paused = true)]
async fn a_reader_downloads_only_the_wanted_range() {
    let (world, mut series) = (World::new(), Series::default());
    let manifest = series.add(&world, &["ab", "ab", "ab", "ab"]).await;
    let stream = series.topics["b"].stream;
    let wanted = [(stream, 4..7)].into();
    let expected = [batch(stream, 3..6), batch(stream, 6..9)];
    let bytes = needed_bytes(&world.store, &manifest, &wanted).await.unwrap();
    assert_eq!(bytes, [(stream, expected.concat().len() as u64)].into());
    let (mut reader, mut found) = (ChunkReader::new(&world.store, &manifest, wanted), Vec::new());
    while let Some(chunks) = reader.next().await.unwrap() {
        found.extend(chunks.into_iter().map(|it| it.1));
    }
    assert_eq!(found, expected);
    let reads =
        world.bucket.requests().into_iter().filter(|it| it.0 == Method::Get && it.1.contains("data/"));
    assert_eq!(reads.count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_hole_in_the_index_is_an_error_that_names_the_manifest() {
    Threshold::set_all(vec![(Threshold::BackupPageChunks, 1)]);
    let (world, mut series) = (World::new(), Series::default());
    let whole = series.add(&world, &["a", "a", "a"]).await;
    for (page, offsets) in ["0..3", "3..6", "6..9"].into_iter().enumerate() {
        let mut manifest = whole.clone();
        manifest.pages.remove(page);
        let error = world.read_back(&manifest).await.unwrap_err().to_string();
        assert!(error.contains(&whole.id.key()) && error.contains(offsets), "{error}");
    }
}
