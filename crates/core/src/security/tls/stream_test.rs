//! The encrypted connection and the limits of a handshake, over loopback sockets.

use std::future::poll_fn;
use std::io::IoSlice;

use super::context_test::sockets;
use super::peers_test::{CLIENT, Peers, SERVER, context, node, trusting};
use super::stream::is_transient;
use super::*;
use crate::env::transport_test::receive;

/// Reads to the end of the stream, `step` bytes at a time.
pub(super) async fn read(conn: &dyn Conn, step: usize) -> io::Result<Vec<u8>> {
    let (mut all, mut buf) = (Vec::new(), vec![0; step]);
    loop {
        poll_fn(|cx| conn.poll_read_ready(cx)).await?;
        match conn.try_read(&mut buf) {
            Ok(0) => return Ok(all),
            Ok(read) => all.extend_from_slice(&buf[..read]),
            Err(e) if is_transient(&e) => {}
            Err(e) => return Err(e),
        }
    }
}

/// Does not flush.
async fn write(conn: &dyn Conn, mut parts: &mut [IoSlice<'_>]) {
    while !parts.is_empty() {
        poll_fn(|cx| conn.poll_write_ready(cx)).await.unwrap();
        match conn.try_write(parts, false) {
            Ok(written) => IoSlice::advance_slices(&mut parts, written),
            Err(e) => assert!(is_transient(&e), "{e}"),
        }
    }
}

async fn pair(protocol: &str) -> (Box<dyn Conn>, Box<dyn Conn>) {
    Peers::new(protocol).secure(sockets().await.into()).await.into()
}

#[tokio::test]
async fn bytes_arrive_unchanged_through_a_full_socket_and_a_half_close() {
    let sizes = [4, 0, 100, 16_280, 16_384, 1, 70_000, 0, 700_000, 3, 16_383, 0];
    let data: Vec<u8> = (0..sizes.iter().sum()).map(|i: usize| (i % 251) as u8).collect();
    for (protocol, step) in [("TLSv1.3", 1000), ("TLSv1.3", 1 << 20), ("TLSv1.2", 20_000)] {
        let (client, server) = pair(protocol).await;
        client.set_send_buffer(32 << 10).unwrap();
        let send = async {
            let mut rest = data.as_slice();
            write(&*client, &mut sizes.map(|size| IoSlice::new(rest.split_off(..size).unwrap()))).await;
            // What is still buffered leaves while the client waits for the response.
            client.shut_down_output().unwrap();
            read(&*client, 100).await.unwrap()
        };
        let receive = async {
            let received = read(&*server, step).await.unwrap();
            write(&*server, &mut [IoSlice::new(b"done")]).await;
            drop(server);
            received
        };
        let (response, received) = tokio::join!(send, receive);
        assert!(received == data, "{protocol} in steps of {step}");
        assert_eq!(response, b"done");
    }
}

#[tokio::test]
async fn a_flush_blocks_until_the_peer_has_taken_everything() {
    let (client, server) = pair("TLSv1.3").await;
    let mut sent = 0;
    while let Ok(written) = server.try_write(&[IoSlice::new(&[7; 100_000])], false) {
        sent += written;
    }
    assert_eq!(server.try_flush().unwrap_err().kind(), io::ErrorKind::WouldBlock);
    let flush = async {
        while server.try_flush().is_err() {
            poll_fn(|cx| server.poll_write_ready(cx)).await.unwrap();
        }
        drop(server);
    };
    assert_eq!(tokio::join!(flush, read(&*client, 1 << 16)).1.unwrap().len(), sent);
}

/// CVE-2026-35554: the connections of a listener encrypt in the same pooled buffer.
#[tokio::test]
async fn a_blocked_or_abandoned_write_shares_no_bytes_with_another_connection() {
    let (clients, listener) = (context(&[trusting("ca.pem")], CLIENT), context(&[node("server")], SERVER));
    let mut connections = Vec::new();
    for byte in 1..=3 {
        let (near, far) = sockets().await;
        let (client, server) = tokio::join!(clients.connect(near, "localhost"), listener.accept(far));
        let (server, mut sent) = (server.unwrap().0, 0);
        while let Ok(written) = server.try_write(&[IoSlice::new(&[byte; 100_000])], false) {
            sent += written;
        }
        connections.push((client.unwrap(), server, vec![byte; sent]));
    }
    drop(connections.remove(1));
    for (client, server, sent) in connections {
        let flush = async move {
            while server.try_flush().is_err() {
                poll_fn(|cx| server.poll_write_ready(cx)).await.unwrap();
            }
        };
        assert!(!sent.is_empty() && tokio::join!(flush, read(&*client, 1 << 16)).1.unwrap() == sent);
    }
}

/// A client that is driven by hand, to send what ottla's own never does.
async fn raw_client() -> (rustls::ClientConnection, Box<dyn Conn>, Box<dyn Conn>) {
    let config = Arc::clone(&context(&[trusting("ca.pem")], CLIENT).configs.load().client);
    let mut tls = rustls::ClientConnection::new(config, "localhost".try_into().unwrap()).unwrap();
    let (server, (near, far)) = (context(&[node("server")], SERVER), sockets().await);
    let connect = async {
        while tls.is_handshaking() {
            write(&*near, &mut [IoSlice::new(&records(&mut tls))]).await;
            poll_fn(|cx| near.poll_read_ready(cx)).await.unwrap();
            let mut buf = [0; 4096];
            if let Ok(read) = near.try_read(&mut buf) {
                tls.read_tls(&mut &buf[..read]).unwrap();
                tls.process_new_packets().unwrap();
            }
        }
        // The first request shares a packet with the end of the handshake.
        io::Write::write_all(&mut tls.writer(), b"first").unwrap();
        write(&*near, &mut [IoSlice::new(&records(&mut tls))]).await;
    };
    let server = tokio::join!(connect, server.accept(far)).1.unwrap().0;
    (tls, near, server)
}

fn records(tls: &mut rustls::ClientConnection) -> Vec<u8> {
    let mut bytes = Vec::new();
    while tls.wants_write() {
        tls.write_tls(&mut bytes).unwrap();
    }
    bytes
}

#[tokio::test]
async fn key_updates_and_a_close_without_close_notify_are_transparent() {
    let (mut tls, socket, server) = raw_client().await;
    tls.refresh_traffic_keys().unwrap();
    io::Write::write_all(&mut tls.writer(), b" second").unwrap();
    write(&*socket, &mut [IoSlice::new(&records(&mut tls))]).await;
    socket.shut_down_output().unwrap();
    assert_eq!(read(&*server, 3).await.unwrap(), b"first second");
    write(&*server, &mut [IoSlice::new(b"response")]).await;
    drop(server);
    tls.read_tls(&mut read(&*socket, 4096).await.unwrap().as_slice()).unwrap();
    tls.process_new_packets().unwrap();
    assert_eq!(io::read_to_string(tls.reader()).unwrap(), "response");
}

#[tokio::test]
async fn a_partial_record_and_the_buffer_of_an_unread_byte_count_as_allocated() {
    let (mut tls, socket, server) = raw_client().await;
    assert_eq!(receive(&*server, 5).await, b"first");
    io::Write::write_all(&mut tls.writer(), &[7; 16_000]).unwrap();
    let record = records(&mut tls);
    write(&*socket, &mut [IoSlice::new(&record[..15_000])]).await;
    let buffered = async {
        while server.allocated_bytes() < 15_000 {
            poll_fn(|cx| server.poll_read_ready(cx)).await.unwrap();
            assert!(server.try_read(&mut [0]).is_err_and(|e| is_transient(&e)));
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), buffered).await.unwrap();
    write(&*socket, &mut [IoSlice::new(&record[15_000..])]).await;
    receive(&*server, 1).await;
    receive(&*server, 15_998).await;
    assert!(server.allocated_bytes() >= 15_999);
    receive(&*server, 1).await;
    assert_eq!(server.allocated_bytes(), 0);
}

#[tokio::test]
async fn a_modified_record_fails_the_connection_for_good() {
    let (mut tls, socket, server) = raw_client().await;
    io::Write::write_all(&mut tls.writer(), b"second").unwrap();
    let mut bytes = records(&mut tls);
    bytes[7] ^= 1;
    write(&*socket, &mut [IoSlice::new(&bytes)]).await;
    assert_eq!(read(&*server, 100).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
    assert!(server.try_read(&mut [0]).is_err() && server.try_write(&[IoSlice::new(b"x")], false).is_err());
}

/// Returns the server's error for a client that sends `bytes` and then waits, and what the client received.
async fn rejection(server: &TlsContext, bytes: &[u8]) -> (String, Vec<u8>) {
    let (near, far) = sockets().await;
    let client = async move {
        write(&*near, &mut [IoSlice::new(bytes)]).await;
        read(&*near, 100).await.unwrap_or_default()
    };
    let (received, accepted) = tokio::join!(client, server.accept(far));
    (accepted.err().expect("the handshake fails").to_string(), received)
}

#[tokio::test]
async fn a_plaintext_client_is_named_and_gets_an_alert() {
    let api_versions = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff];
    let (error, received) = rejection(&context(&[node("server")], SERVER), &api_versions).await;
    assert!(error.contains("plaintext instead of TLS"), "{error}");
    assert_eq!(received.first(), Some(&0x15));
}

#[tokio::test]
async fn stalled_handshakes_share_a_budget_that_ordinary_clients_do_not_need() {
    // The start of a ClientHello of 65,000 bytes, one byte to a record.
    let hello = |len| {
        [1, 0, 0xfd, 0xe8]
            .into_iter()
            .chain(vec![0; len])
            .flat_map(|byte| [0x16, 3, 1, 0, 1, byte])
            .collect::<Vec<u8>>()
    };
    let server = context(&[node("server")], SERVER);
    let (error, _) = rejection(&server, &hello(11_000)).await;
    assert!(error.contains("larger than 65536 bytes"), "{error}");
    let _all = server.stalled_bytes.try_acquire_many(handshake::STALLED_BYTES_MAX as u32).unwrap();
    let (error, _) = rejection(&server, &hello(1000)).await;
    assert!(error.contains("too many large TLS handshakes"), "{error}");
    let (client, (near, far)) = (context(&[trusting("ca.pem")], CLIENT), sockets().await);
    let (client, server) = tokio::join!(client.connect(near, "localhost"), server.accept(far));
    assert!(client.is_ok() && server.is_ok());
}
