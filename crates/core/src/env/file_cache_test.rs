//! Files behave the same whether or not the cache has closed them.

use std::os::unix::fs::FileExt as _;

use super::*;
use crate::env::shortage::Shortage;

const OPTIONS: FileOptions = FileOptions { is_writable: true, tune: |_| {}, sync: |_| Ok(()) };

fn cache() -> (&'static FileCache, tempfile::TempDir) {
    let budget = Box::leak(Box::new(Budget::new(|| usize::MAX)));
    (Box::leak(Box::new(FileCache::new(budget))), tempfile::tempdir().unwrap())
}

fn create(cache: &'static FileCache, path: &Path, byte: u8) -> Arc<CachedFile> {
    let file = cache.insert(path, File::create_new(path).unwrap(), OPTIONS);
    file.modify(|file| file.write_all_at(&[byte], 0)).unwrap();
    file
}

fn read(file: &Arc<CachedFile>) -> u8 {
    let mut byte = [0];
    file.get().unwrap().read_exact_at(&mut byte, 0).unwrap();
    byte[0]
}

#[test]
fn a_closed_file_follows_its_own_and_its_directorys_rename() {
    let (cache, dir) = cache();
    let at = |name: &str| dir.path().join(name);
    let files = [1, 10].map(|index| {
        std::fs::create_dir(at(&format!("t-{index}"))).unwrap();
        create(cache, &at(&format!("t-{index}/a")), index)
    });
    assert!(cache.evict() && cache.evict() && !cache.evict());
    cache.rename(&at("t-1/a"), &at("t-1/b")).unwrap();
    cache.rename(&at("t-1"), &at("moved")).unwrap();
    assert_eq!(files.map(|file| read(&file)), [1, 10]);
    assert!(cache.index.lock().by_path.is_empty());
}

#[test]
fn a_closed_file_stays_readable_after_it_is_removed_or_replaced() {
    let (cache, dir) = cache();
    let at = |name: u8| dir.path().join(name.to_string());
    let files = [1, 2, 3].map(|name| create(cache, &at(name), name));
    while cache.evict() {}
    cache.unlink(&at(1), || std::fs::remove_file(at(1))).unwrap();
    cache.rename(&at(3), &at(2)).unwrap();
    assert!(!cache.evict());
    assert_eq!(files.map(|file| read(&file)), [1, 2, 3]);
}

#[test]
fn a_file_that_another_program_replaced_is_not_reopened() {
    let (cache, dir) = cache();
    let (path, other) = (dir.path().join("a"), dir.path().join("b"));
    let file = create(cache, &path, 1);
    assert!(cache.evict());
    std::fs::write(&other, [2]).unwrap();
    std::fs::rename(other, path).unwrap();
    assert!(file.get().unwrap_err().to_string().contains("was replaced"));
}

#[test]
fn a_failed_sync_before_a_close_fails_every_later_sync() {
    let (cache, dir) = cache();
    let path = dir.path().join("a");
    let failing = FileOptions { sync: |_| Err(rustix::io::Errno::NOMEM.into()), ..OPTIONS };
    let file = cache.insert(&path, File::create_new(&path).unwrap(), failing);
    while cache.evict() {}
    for _ in 0..2 {
        assert_eq!(Shortage::of(&file.sync(|| Ok(())).unwrap_err()), None);
    }
}

#[test]
fn concurrent_evictions_and_renames_lose_no_write() {
    let (cache, dir) = cache();
    std::thread::scope(|scope| {
        for thread in 0..4 {
            let dir = dir.path();
            scope.spawn(move || {
                let at = |round: u8| dir.join(format!("{thread}-{round}"));
                let file = create(cache, &at(0), 0);
                for round in 1..=u8::MAX {
                    file.modify(|file| file.write_all_at(&[round], 0)).unwrap();
                    cache.evict();
                    cache.rename(&at(round - 1), &at(round)).unwrap();
                    assert_eq!(read(&file), round);
                }
            });
        }
    });
}
