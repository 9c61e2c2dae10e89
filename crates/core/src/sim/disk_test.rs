use super::*;
use crate::env::disk::{read_file, replace_file};

fn path(text: &str) -> &Path {
    Path::new(text)
}

#[test]
fn what_was_synced_survives_every_crash() {
    for seed in 0..200 {
        let (disk, mut rng) = (SimDisk::new(), Rng::new(seed));
        disk.create_dir_all(path("/a")).unwrap();
        disk.sync_dir(path("/")).unwrap();
        let file = disk.open(path("/a/f"), OpenMode::CreateNew).unwrap();
        file.write_at(0, &[IoSlice::new(&[1; 3000])]).unwrap();
        file.sync().unwrap();
        disk.sync_dir(path("/a")).unwrap();
        file.write_at(3000, &[IoSlice::new(&[2; 3000])]).unwrap();
        disk.crash(&mut rng);
        assert!(file.sync().is_err(), "handles die");
        let back = read_file(&disk, path("/a/f"), 10_000).unwrap();
        assert_eq!(&back[..3000], &[1; 3000][..]);
        assert!(back[3000..].iter().all(|&b| b == 2 || b == 0));
    }
}

#[test]
fn unsynced_writes_and_names_are_lost_kept_and_torn() {
    let (mut lost, mut whole, mut torn) = (0, 0, 0);
    for seed in 0..300 {
        let (disk, mut rng) = (SimDisk::new(), Rng::new(seed));
        let file = disk.open(path("/f"), OpenMode::CreateNew).unwrap();
        file.write_at(0, &[IoSlice::new(&[7; 4000])]).unwrap();
        disk.crash(&mut rng);
        match read_file(&disk, path("/f"), 10_000) {
            Err(_) => lost += 1,
            Ok(back) if back == [7; 4000] => whole += 1,
            Ok(_) => torn += 1,
        }
    }
    assert!(lost > 20 && whole > 20 && torn > 20, "{lost} {whole} {torn}");
}

#[test]
fn a_replaced_file_is_old_or_new_at_every_call() {
    for call in 1.. {
        let (disk, mut rng) = (SimDisk::new(), Rng::new(call));
        replace_file(&disk, path("/c"), b"old").unwrap();
        disk.lose_power_at(disk.calls() + call);
        let done = replace_file(&disk, path("/c"), b"newer").is_ok();
        if done {
            break;
        }
        disk.crash(&mut rng);
        let back = read_file(&disk, path("/c"), 100).unwrap();
        assert!(back == b"old" || back == b"newer", "{back:?}");
    }
}

#[test]
fn a_full_disk_takes_a_part() {
    let disk = SimDisk::new();
    disk.set_capacity(Some(10));
    let file = disk.open(path("/f"), OpenMode::CreateNew).unwrap();
    let error = file.write_at(0, &[IoSlice::new(&[1; 12])]).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    assert_eq!(file.len().unwrap(), 10);
    file.set_len(0).unwrap();
    file.write_at(0, &[IoSlice::new(&[1; 10])]).unwrap();
}

#[test]
fn what_goes_gives_its_room_back() {
    let disk = SimDisk::new();
    disk.create_dir_all(path("/d")).unwrap();
    replace_file(&disk, path("/d/a"), &[1; 100]).unwrap();
    replace_file(&disk, path("/d/a"), &[2; 60]).unwrap();
    assert_eq!(disk.used(), 60);
    let file = disk.open(path("/d/b"), OpenMode::CreateNew).unwrap();
    file.write_at(0, &[IoSlice::new(&[3; 30])]).unwrap();
    file.set_len(20).unwrap();
    disk.remove_file(path("/d/b")).unwrap();
    assert_eq!(disk.used(), 80, "somebody has it open");
    drop(file);
    assert_eq!(disk.used(), 60);
    disk.remove_dir_all(path("/d")).unwrap();
    assert_eq!(disk.used(), 0);
}

#[test]
fn what_is_reserved_takes_room_until_the_file_is_cut() {
    let disk = SimDisk::new();
    disk.set_capacity(Some(100));
    let file = disk.open(path("/f"), OpenMode::CreateNew).unwrap();
    disk.sync_dir(path("/")).unwrap();
    file.set_len(1000).unwrap();
    assert_eq!(disk.used(), 0, "nothing was written there");
    file.set_len(0).unwrap();
    file.allocate(0, 80).unwrap();
    assert!(file.allocate(80, 21).is_err());
    file.sync().unwrap();
    disk.crash(&mut Rng::new(1));
    assert_eq!(disk.used(), 80, "it outlives the power");
    disk.open(path("/f"), OpenMode::Write).unwrap().set_len(0).unwrap();
    assert_eq!(disk.used(), 0);
}

#[test]
fn room_is_given_out_in_blocks() {
    let disk = SimDisk::new();
    disk.set_block_bytes(1000);
    disk.set_capacity(Some(2500));
    let file = disk.open(path("/f"), OpenMode::CreateNew).unwrap();
    file.write_at(0, &[IoSlice::new(&[1; 1001])]).unwrap();
    assert_eq!(disk.used(), 2000);
    let other = disk.open(path("/g"), OpenMode::CreateNew).unwrap();
    assert!(other.write_at(0, &[IoSlice::new(b"x")]).is_err());
    assert!(file.write_at(1001, &[IoSlice::new(&[1; 1000])]).is_err());
    assert_eq!((file.len().unwrap(), other.len().unwrap()), (2000, 0));
}

#[test]
fn a_power_loss_brings_back_nothing_whose_room_others_have() {
    let mut is_back = 0;
    for seed in 0..100 {
        let disk = SimDisk::new();
        replace_file(&disk, path("/old"), &[1; 80]).unwrap();
        disk.set_capacity(Some(100));
        disk.remove_file(path("/old")).unwrap();
        let file = disk.open(path("/new"), OpenMode::CreateNew).unwrap();
        file.write_at(0, &[IoSlice::new(&[2; 90])]).unwrap();
        file.sync().unwrap();
        disk.crash(&mut Rng::new(seed));
        assert!(disk.used() <= 100, "seed {seed}");
        is_back += u64::from(disk.exists(path("/old")));
    }
    assert!(is_back > 5, "the removal was not durable");
}

#[test]
fn after_a_failed_sync_the_next_one_lies() {
    let (disk, mut rng) = (SimDisk::new(), Rng::new(1));
    let file = disk.open(path("/f"), OpenMode::CreateNew).unwrap();
    disk.sync_dir(path("/")).unwrap();
    disk.inject(Fault { path_contains: "/f".into(), call: Call::Sync, after: 0, times: 1 });
    file.write_at(0, &[IoSlice::new(b"x")]).unwrap();
    assert!(file.sync().is_err());
    assert!(file.sync().is_ok());
    disk.crash(&mut rng);
    assert_eq!(read_file(&disk, path("/f"), 10).unwrap(), b"\0");
}

#[test]
fn sectors_of_a_failed_sync_are_readable_after_a_restart_and_durable_only_if_rewritten() {
    for evicts in [false, true] {
        let disk = SimDisk::new();
        let file = disk.open(path("/f"), OpenMode::CreateNew).unwrap();
        file.write_at(0, &[IoSlice::new(&[2; 1024])]).unwrap();
        disk.settle();
        disk.inject(Fault { path_contains: "/f".into(), call: Call::Sync, after: 0, times: 1 });
        file.write_at(0, &[IoSlice::new(&[1; 2048])]).unwrap();
        assert!(file.sync().is_err());
        disk.kill();
        assert_eq!(read_file(&disk, path("/f"), 2048).unwrap(), [1; 2048]);
        let file = disk.open(path("/f"), OpenMode::Write).unwrap();
        // The first sector is not written again. The last two are new to the device, and only one of them is evicted.
        assert!(file.evict(1536, 512).unwrap());
        file.write_at(600, &[IoSlice::new(&[1; 1448])]).unwrap();
        file.sync().unwrap();
        disk.settle();
        match evicts {
            true => disk.evict_clean_pages(),
            false => disk.crash(&mut Rng::new(1)),
        }
        let expected = [[2; 512], [1; 512], [0; 512], [1; 512]].concat();
        assert_eq!(read_file(&disk, path("/f"), 2048).unwrap(), expected);
    }
}

#[test]
fn a_failed_sync_does_not_affect_sectors_that_were_truncated_before_it() {
    let disk = SimDisk::new();
    let file = disk.open(path("/f"), OpenMode::CreateNew).unwrap();
    disk.settle();
    file.write_at(0, &[IoSlice::new(&[1; 2048])]).unwrap();
    file.set_len(600).unwrap();
    disk.inject(Fault { path_contains: "/f".into(), call: Call::Sync, after: 0, times: 1 });
    assert!(file.sync().is_err());
    file.write_at(600, &[IoSlice::new(&[2; 1448])]).unwrap();
    file.sync().unwrap();
    disk.crash(&mut Rng::new(1));
    // The truncation leaves the first two sectors dirty, so the failed sync loses them.
    assert_eq!(read_file(&disk, path("/f"), 2048).unwrap(), [[0; 1024], [2; 1024]].concat());
}

#[test]
fn one_lock_until_the_process_dies() {
    let disk = SimDisk::new();
    let held = disk.lock(path("/.lock")).unwrap();
    assert_eq!(disk.lock(path("/.lock")).err().unwrap().kind(), io::ErrorKind::WouldBlock);
    disk.kill();
    let again = disk.lock(path("/.lock")).unwrap();
    drop(held);
    assert!(disk.lock(path("/.lock")).is_err());
    drop(again);
}

#[test]
fn a_sector_with_a_later_write_has_those_before_it() {
    let (mut both, mut first, mut none) = (0, 0, 0);
    for seed in 0..200 {
        let (disk, mut rng) = (SimDisk::new(), Rng::new(seed));
        let file = disk.open(path("/f"), OpenMode::CreateNew).unwrap();
        disk.sync_dir(path("/")).unwrap();
        file.write_at(0, &[IoSlice::new(&[1; 600])]).unwrap();
        file.write_at(600, &[IoSlice::new(&[2; 200])]).unwrap();
        disk.crash(&mut rng);
        let mut found = read_file(&disk, path("/f"), 1000).unwrap();
        found.resize(800, 0);
        match (found[599], found[600]) {
            (1, 2) => both += 1,
            (1, 0) => first += 1,
            (0, 0) => none += 1,
            other => panic!("seed {seed}: {other:?}"),
        }
        assert!(found[..512].iter().all(|&b| b == found[0]), "one sector of one write");
    }
    assert!(both > 20 && first > 5 && none > 20, "{both} {first} {none}");
}

#[test]
fn only_the_file_reports_a_write_error_that_syncfs_has_missed() {
    let (disk, root) = (SimDisk::new(), Path::new("/"));
    disk.set_syncs_all(true);
    disk.let_syncfs_miss_errors();
    let files = ["/kept", "/lost"].map(|path| disk.open(Path::new(path), OpenMode::Create).unwrap());
    files.iter().for_each(|file| file.write_at(0, &[IoSlice::new(b"x")]).unwrap());
    disk.inject(Fault { path_contains: "lost".to_owned(), call: Call::Sync, after: 0, times: 1 });
    assert!(disk.sync_all(root).unwrap());
    assert_eq!(files.map(|file| file.confirm_sync(root).is_ok()), [true, false]);
    disk.crash(&mut Rng::new(1));
    let content = |path| crate::env::disk::read_file(&disk, Path::new(path), 1).unwrap();
    assert_eq!(["/kept", "/lost"].map(content), [b"x", b"\0"]);
}

#[test]
fn a_mounted_directory_has_its_own_capacity() {
    let disk = SimDisk::new();
    disk.set_capacity(Some(100));
    disk.mount(path("/a"), 10);
    disk.create_dir_all(path("/a")).unwrap();
    let write =
        |name| disk.open(path(name), OpenMode::CreateNew).unwrap().write_at(0, &[IoSlice::new(&[1; 30])]);
    assert_eq!(write("/a/f").unwrap_err().kind(), io::ErrorKind::StorageFull);
    write("/ab").unwrap();
    let space = |dir| (disk.free_space(path(dir)).unwrap(), disk.total_space(path(dir)).unwrap());
    assert_eq!([space("/a"), space("/")], [(0, 10), (70, 100)]);
    assert_eq!(disk.rename(path("/a/f"), path("/f")).unwrap_err().kind(), io::ErrorKind::CrossesDevices);
}
