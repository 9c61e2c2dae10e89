use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use super::*;
use crate::env::disk::{OpenMode, read_file};
use crate::env::{Disk, File};
use crate::sim::disk::{Call, Fault, SimDisk};
use crate::types::{Rng, Threshold};

const POOL_BYTES: usize = 8 * 1024;

fn small_tail() -> (SimDisk, Arc<TailPool>, Arc<TailedFile>) {
    Threshold::set_all(vec![
        (Threshold::DirectBlockBytes, 512),
        (Threshold::TailChunkBytes, 1024),
        (Threshold::DirectWriteBytes, 700),
    ]);
    let (disk, pool) = (SimDisk::new(), TailPool::new(POOL_BYTES as u64));
    let file = TailedFile::new(disk.open(Path::new("/segment"), OpenMode::Create).unwrap(), &pool);
    (disk, pool, file)
}

fn append(file: &TailedFile, bytes: &[u8]) -> bool {
    file.append(file.len().unwrap(), &[IoSlice::new(bytes)], 0).is_some()
}

fn stored(disk: &dyn Disk, path: impl AsRef<Path>) -> Vec<u8> {
    read_file(disk, path.as_ref(), 1 << 30).unwrap()
}

/// Compares the file with a vector after each of many random steps, which append up to `bytes_max`.
fn check_against_vector(disk: &dyn Disk, path: &Path, file: &TailedFile, bytes_max: u64, steps: usize) {
    let (rng, mut expected) = (&mut Rng::new(7), Vec::new());
    for _ in 0..steps {
        match rng.below(30) {
            0 => {
                expected.truncate(rng.below(expected.len() as u64 + 1) as usize);
                file.set_len(expected.len() as u64).unwrap();
            }
            1 => {
                file.finish().unwrap();
                assert!(stored(disk, path) == expected);
            }
            2..10 => {
                file.flush().unwrap();
                let stored = stored(disk, path);
                let padding = stored.strip_prefix(&expected[..]).unwrap();
                assert!(padding.len() < 4096 && padding.iter().all(|&byte| byte == 0));
            }
            _ => {
                let bytes: Vec<u8> = (0..=rng.below(bytes_max)).map(|_| rng.next_u64() as u8).collect();
                if !append(file, &bytes) {
                    file.write_at(expected.len() as u64, &[IoSlice::new(&bytes)]).unwrap();
                }
                expected.extend(bytes);
            }
        }
        let from = expected.len().saturating_sub(rng.below(8 * bytes_max) as usize);
        let mut read = vec![0; rng.below(8 * bytes_max) as usize];
        let count = file.read_at(from as u64, &mut read).unwrap();
        assert!(read[..count] == expected[from..expected.len().min(from + read.len())]);
    }
}

#[test]
fn a_file_with_a_tail_reads_like_a_plain_one() {
    let (disk, _pool, file) = small_tail();
    check_against_vector(&disk, Path::new("/segment"), &file, 2000, 3000);
}

#[test]
fn direct_writes_and_cached_reads_agree_on_the_real_file_system() {
    let (disk, dir) = (crate::env::Env::os().disk, tempfile::tempdir().unwrap());
    let path = dir.path().join("segment");
    let file = TailedFile::new(disk.open(&path, OpenMode::Create).unwrap(), &TailPool::new(256 << 10));
    check_against_vector(&*disk, &path, &file, 50_000, 300);
}

#[test]
fn memory_is_bounded_and_only_written_bytes_are_evicted() {
    let (disk, pool, file) = small_tail();
    assert_eq!((0..100).take_while(|_| append(&file, &[1; 1024])).count(), 8);
    assert_eq!((pool.used_bytes(), stored(&disk, "/segment").len()), (POOL_BYTES, 0));
    file.flush().unwrap();
    assert!(append(&file, &[2; 5000]) && pool.used_bytes() == POOL_BYTES);
    let calls = disk.calls();
    assert!(file.read_resident(5120, &mut [0; 8000]) && disk.calls() == calls);
}

#[test]
fn an_idle_tail_frees_its_memory_and_disk_space() {
    let (disk, pool, file) = small_tail();
    assert!(append(&file, &[1; 3000]));
    file.sync().unwrap();
    assert!(append(&file, &[1; 10]));
    pool.tick(4999, false);
    assert_eq!((pool.used_bytes(), stored(&disk, "/segment").len()), (3072, 3072));
    pool.tick(5000, false);
    assert_eq!((pool.used_bytes(), stored(&disk, "/segment"), disk.used()), (0, vec![1; 3010], 3010));
}

#[test]
fn a_full_disk_rejects_an_append_and_never_the_write_of_an_accepted_one() {
    let (disk, _pool, file) = small_tail();
    assert!(append(&file, &[1; 1000]));
    disk.set_capacity(Some(disk.used()));
    assert!(append(&file, &[1; 1000]) && !append(&file, &[1; 1000]));
    file.sync().unwrap();
    file.release().unwrap();
    assert_eq!(stored(&disk, "/segment"), [1; 2000]);
}

#[test]
fn a_failed_write_of_a_dropped_segment_is_not_forgotten() {
    let (disk, pool, file) = small_tail();
    file.mark_intact();
    assert!(append(&file, &[1; 100]));
    disk.inject(Fault { path_contains: "segment".to_owned(), call: Call::Write, after: 0, times: 1 });
    drop(TailOwner(Arc::clone(&file)));
    assert!(pool.check().is_err() && file.sync().is_err() && !file.is_intact());
}
