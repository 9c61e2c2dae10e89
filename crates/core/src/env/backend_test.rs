//! The contract of `Disk` and `Net`, checked on every backend of this operating system.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)] // These tests observe the real system from outside `Env`.

use std::future::poll_fn;
use std::io::{self, IoSlice};

use tokio::io::AsyncReadExt as _;

use super::*;
use crate::env::Env;
use crate::env::disk::{OpenMode, read_file, replace_file};

fn every_backend() -> impl Iterator<Item = (&'static str, Env)> {
    IoBackend::ALL.iter().map(|(name, backend)| (*name, Env::os_with(*backend)))
}

#[test]
fn the_backend_is_selected_by_name() {
    assert_eq!(IoBackend::parse("".as_ref()), Ok(IoBackend::ALL[0].1));
    assert_eq!(IoBackend::parse("Portable".as_ref()), Ok(IoBackend::Portable));
    let error = IoBackend::parse("uring\n".as_ref()).unwrap_err();
    assert!(error.starts_with(r#"Invalid value "uring\n" for OTTLA_IO_BACKEND"#), "{error}");
    assert!(error.ends_with("portable"), "{error}");
}

#[test]
fn files_are_written_synced_and_read_back() {
    for (name, env) in every_backend() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        let file = env.disk.open(&path, OpenMode::CreateNew).unwrap();
        let bytes: Vec<u8> = (0..100_000_u32).map(|i| (i % 251) as u8).collect();
        // More slices than one system call takes.
        file.write_at(0, &bytes.chunks(40).map(IoSlice::new).collect::<Vec<_>>()).unwrap();
        let _optional = file.allocate(0, 1 << 20);
        file.sync().unwrap();
        env.disk.sync_dir(dir.path()).unwrap();
        assert_eq!(read_file(&*env.disk, &path, 1 << 20).unwrap(), bytes, "{name}");

        file.prefetch(50_000, u64::from(u32::MAX)).unwrap();
        let mut tail = vec![0; 50_000];
        assert!(file.is_resident(50_000, 50_000), "{name}");
        assert!(file.read_resident(50_000, &mut tail) && tail == bytes[50_000..], "{name}");
        assert!(!file.read_resident(50_001, &mut tail), "{name}: the range passes the end of the file");

        replace_file(&*env.disk, &path, b"new").unwrap();
        assert_eq!(read_file(&*env.disk, &path, 3).unwrap(), b"new", "{name}");
    }
}

#[test]
fn the_portable_backend_claims_nothing_that_it_cannot_know() {
    let (disk, dir) = (Env::os_with(IoBackend::Portable).disk, tempfile::tempdir().unwrap());
    let file = disk.open(&dir.path().join("segment"), OpenMode::CreateNew).unwrap();
    file.mark_intact();
    assert!(!file.is_intact());
    assert!(!disk.sync_all(dir.path()).unwrap());
    assert_eq!(file.allocate(0, 4096).unwrap_err().kind(), io::ErrorKind::Unsupported);
}

#[test]
fn a_portable_lock_excludes_the_default_backend_until_it_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(".lock");
    let other = Env::os_with(IoBackend::default()).disk;
    let held = Env::os_with(IoBackend::Portable).disk.lock(&path).unwrap();
    assert_eq!(other.lock(&path).err().map(|e| e.kind()), Some(io::ErrorKind::WouldBlock));
    drop(held);
    other.lock(&path).unwrap();
}

#[tokio::test]
async fn connections_deliver_slices_in_order_and_report_a_closed_peer() {
    for (name, env) in every_backend() {
        let listener = env.net.listen("127.0.0.1", 0).await.unwrap();
        let mut client = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let conn = listener.accept().await.unwrap();
        poll_fn(|cx| conn.poll_write_ready(cx)).await.unwrap();
        conn.hold_packets(true);
        assert_eq!(conn.try_write(&[IoSlice::new(b"ab"), IoSlice::new(b"cd")], true).unwrap(), 4);
        assert_eq!(conn.try_write(&[IoSlice::new(b"e")], false).unwrap(), 1);
        conn.hold_packets(false);
        let mut received = [0; 5];
        client.read_exact(&mut received).await.unwrap();
        assert_eq!(&received, b"abcde", "{name}");

        drop(client);
        let error = loop {
            poll_fn(|cx| conn.poll_write_ready(cx)).await.unwrap();
            match conn.try_write(&[IoSlice::new(b"more")], false) {
                Err(e) if e.kind() != io::ErrorKind::WouldBlock => break e.kind(),
                _ => tokio::task::yield_now().await,
            }
        };
        assert!(
            matches!(error, io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset),
            "{name}: {error}"
        );
    }
}

#[tokio::test]
async fn portable_connections_leave_files_to_the_caller() {
    let (env, dir) = (Env::os_with(IoBackend::Portable), tempfile::tempdir().unwrap());
    let file = env.disk.open(&dir.path().join("segment"), OpenMode::CreateNew).unwrap();
    let listener = env.net.listen("127.0.0.1", 0).await.unwrap();
    let connected = env.net.connect("127.0.0.1", listener.local_addr().unwrap().port()).await.unwrap();
    for conn in [connected, listener.accept().await.unwrap()] {
        let error = conn.try_send_file(file.as_fd().unwrap(), 0, 1).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::Unsupported);
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_file_that_the_portable_backend_has_opened_is_no_longer_intact() {
    let dir = tempfile::tempdir_in("/dev/shm").unwrap();
    let open =
        |backend| Env::os_with(backend).disk.open(&dir.path().join("segment"), OpenMode::Create).unwrap();
    open(IoBackend::Linux).mark_intact();
    assert!(open(IoBackend::Linux).is_intact());
    open(IoBackend::Portable);
    assert!(!open(IoBackend::Linux).is_intact());
}
