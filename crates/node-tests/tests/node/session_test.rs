//! SASL sessions and the limits on unauthenticated connections, on a simulated node.
#![allow(clippy::unwrap_used)]

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};

use super::test_node::on_a_node_with;
use crate::env::{Conn, Net as _};
use crate::schema::api::{
    ApiVersionsRequest, MetadataRequest, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest,
};
use crate::schema::text;
use crate::sim::client::Client;
use crate::sim::node::{Machine, PORT};
use crate::types::ErrorCode;

const SASL_PORT: u16 = 9500;
const ALICE: &[u8] = b"\0alice\0alice-secret";
const BOB: &[u8] = b"\0bob\0bob-secret";

fn on_a_sasl_node<F: Future<Output = ()>>(more: &[&str], test: impl FnOnce(Machine) -> F) {
    let listeners = format!(
        "listeners=PLAINTEXT://127.0.0.1:{PORT},CONTROLLER://127.0.0.1:{},SASL_PLAINTEXT://127.0.0.1:{SASL_PORT}",
        PORT + 1
    );
    let properties = [
        &listeners,
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
         required user_alice=\"alice-secret\" user_bob=\"bob-secret\";",
    ];
    on_a_node_with(&[&properties, more].concat(), |machine, _| test(machine));
}

async fn connect(machine: &Machine) -> Client {
    Client::connect(&machine.net, SASL_PORT).await.unwrap()
}

fn handshake(mechanism: &str) -> SaslHandshakeRequest {
    SaslHandshakeRequest::default().with_mechanism(text(mechanism))
}

async fn log_in(client: &mut Client, message: &'static [u8]) -> SaslAuthenticateResponse {
    assert_eq!(client.call(1, &handshake("PLAIN")).await.unwrap().error_code, 0);
    let request = SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from_static(message));
    client.call(2, &request).await.unwrap()
}

async fn is_served(client: &mut Client) -> bool {
    client.call(12, &MetadataRequest::default()).await.is_ok()
}

async fn write(conn: &dyn Conn, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        poll_fn(|cx| conn.poll_write_ready(cx)).await?;
        match conn.try_write(&[IoSlice::new(bytes)], false) {
            Ok(written) => bytes = &bytes[written..],
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

/// The next frame, or `None` once the connection is closed.
async fn read_frame(conn: &dyn Conn) -> Option<Vec<u8>> {
    let (mut bytes, mut byte) = (Vec::new(), [0]);
    while bytes.first_chunk().is_none_or(|length| bytes.len() < 4 + u32::from_be_bytes(*length) as usize) {
        poll_fn(|cx| conn.poll_read_ready(cx)).await.ok()?;
        match conn.try_read(&mut byte) {
            Ok(1) => bytes.extend(byte),
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
            _ => return None,
        }
    }
    Some(bytes.split_off(4))
}

fn framed(message: &[u8]) -> Vec<u8> {
    [&(message.len() as u32).to_be_bytes(), message].concat()
}

#[test]
fn requests_are_served_only_after_authentication() {
    on_a_sasl_node(&[], |machine| async move {
        assert!(!is_served(&mut connect(&machine).await).await);

        let mut halfway = connect(&machine).await;
        halfway.call(1, &handshake("PLAIN")).await.unwrap();
        assert!(!is_served(&mut halfway).await);

        let mut client = connect(&machine).await;
        assert_eq!(client.call(0, &ApiVersionsRequest::default()).await.unwrap().error_code, 0);
        let response = log_in(&mut client, ALICE).await;
        assert_eq!((response.error_code, response.session_lifetime_ms), (0, 0));
        assert!(is_served(&mut client).await);
        // A session without a limit cannot be renewed, and stays usable.
        let again = client.call(1, &handshake("PLAIN")).await.unwrap();
        assert_eq!(again.error_code, ErrorCode::IllegalSaslState.code());
        assert!(is_served(&mut client).await);
    });
}

#[test]
fn a_failed_authentication_is_delayed_and_closes_the_connection() {
    on_a_sasl_node(&["connection.failed.authentication.delay.ms=3000"], |machine| async move {
        let (mut client, began) = (connect(&machine).await, Instant::now());
        let response = log_in(&mut client, b"\0alice\0wrong").await;
        assert_eq!(response.error_code, ErrorCode::SaslAuthenticationFailed.code());
        assert!(began.elapsed() >= Duration::from_secs(3));
        assert!(client.call(1, &handshake("PLAIN")).await.is_err());

        let mut client = connect(&machine).await;
        let response = client.call(1, &handshake("SCRAM-SHA-512")).await.unwrap();
        assert_eq!(response.error_code, ErrorCode::UnsupportedSaslMechanism.code());
        assert_eq!(response.mechanisms, [text("PLAIN")]);
        assert!(client.call(1, &handshake("PLAIN")).await.is_err());
    });
}

#[test]
fn handshake_v0_is_followed_by_messages_without_a_header() {
    on_a_sasl_node(&[], |machine| async move {
        let encoder = connect(&machine).await;
        for (message, is_right) in [(ALICE, true), (&b"\0alice\0wrong"[..], false)] {
            let conn = machine.net.connect("localhost", SASL_PORT).await.unwrap();
            write(&*conn, &encoder.encode(0, &handshake("PLAIN")).unwrap()).await.unwrap();
            read_frame(&*conn).await.unwrap();
            write(&*conn, &framed(message)).await.unwrap();
            assert_eq!(read_frame(&*conn).await, is_right.then(Vec::new));
            if is_right {
                write(&*conn, &encoder.encode(12, &MetadataRequest::default()).unwrap()).await.unwrap();
                assert!(read_frame(&*conn).await.is_some());
            }
        }
    });
}

#[test]
fn a_session_expires_unless_the_client_reauthenticates() {
    on_a_sasl_node(&["connections.max.reauth.ms=10000"], |machine| async move {
        let (mut renewing, mut idle) = (connect(&machine).await, connect(&machine).await);
        assert_eq!(log_in(&mut renewing, ALICE).await.session_lifetime_ms, 10_000);
        log_in(&mut idle, ALICE).await;
        sleep(Duration::from_secs(11)).await;
        assert_eq!(log_in(&mut renewing, ALICE).await.error_code, 0);
        assert!(is_served(&mut renewing).await);
        assert!(!is_served(&mut idle).await);
    });
}

/// CVE-2017-12610.
#[test]
fn reauthentication_cannot_change_the_principal() {
    on_a_sasl_node(&["connections.max.reauth.ms=10000"], |machine| async move {
        let mut client = connect(&machine).await;
        log_in(&mut client, ALICE).await;
        assert_eq!(log_in(&mut client, BOB).await.error_code, ErrorCode::SaslAuthenticationFailed.code());
        assert!(!is_served(&mut client).await);
    });
}

/// CVE-2022-34917.
#[test]
fn lengths_are_not_trusted_before_authentication() {
    on_a_sasl_node(&[], |machine| async move {
        let encoder = connect(&machine).await;
        let login = encoder.encode(1, &handshake("PLAIN")).unwrap().to_vec();
        let header = |key: u8, version: u8| vec![0, key, 0, version, 0, 0, 0, 1, 0xff, 0xff];
        let lies = [
            (Vec::new(), (524_288_u32 + 1).to_be_bytes().to_vec()),
            (Vec::new(), framed(&[header(17, 1), vec![0x7f, 0xff]].concat())),
            (Vec::new(), framed(&[header(18, 3), vec![0, 0xff, 0xff, 0xff, 0xff, 0x07]].concat())),
            (login, framed(&[header(36, 1), vec![0x7f, 0xff, 0xff, 0xff]].concat())),
        ];
        for (before, lie) in lies {
            let (conn, began) = (machine.net.connect("localhost", SASL_PORT).await.unwrap(), Instant::now());
            if !before.is_empty() {
                write(&*conn, &before).await.unwrap();
                read_frame(&*conn).await.unwrap();
            }
            write(&*conn, &lie).await.unwrap();
            assert_eq!(read_frame(&*conn).await, None);
            assert!(began.elapsed() < Duration::from_secs(10), "the timeout closed it, not the length check");
        }
    });
}

#[test]
fn the_frame_limit_of_the_login_ends_with_it() {
    on_a_sasl_node(&["sasl.server.max.receive.size=100"], |machine| async move {
        let mut client = connect(&machine).await;
        log_in(&mut client, ALICE).await;
        let request = super::test_node::produce("t", 1, super::test_node::records(100));
        assert_eq!(client.call(9, &request).await.unwrap().responses[0].partition_responses[0].error_code, 0);
    });
}

#[test]
fn a_login_request_out_of_order_gets_an_error_and_ends_the_connection() {
    on_a_sasl_node(&[], |machine| async move {
        for repeats_handshake in [false, true] {
            let mut client = connect(&machine).await;
            client.call(1, &handshake("PLAIN")).await.unwrap();
            let error = if repeats_handshake {
                client.call(1, &handshake("PLAIN")).await.unwrap().error_code
            } else {
                client.call(0, &ApiVersionsRequest::default()).await.unwrap().error_code
            };
            assert_eq!(error, ErrorCode::IllegalSaslState.code());
            let login = SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from_static(ALICE));
            assert!(client.call(2, &login).await.is_err());
        }
    });
}

#[test]
fn a_stalled_login_is_closed_and_an_authenticated_connection_is_not() {
    on_a_sasl_node(&["connection.authentication.timeout.ms=5000"], |machine| async move {
        let mut client = connect(&machine).await;
        log_in(&mut client, ALICE).await;
        let (stalled, began) = (machine.net.connect("localhost", SASL_PORT).await.unwrap(), Instant::now());
        assert_eq!(read_frame(&*stalled).await, None);
        assert!((4..10).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
        assert!(is_served(&mut client).await);
    });
}

#[test]
fn a_client_cannot_stay_in_the_handshake_by_sending_requests() {
    on_a_sasl_node(&[], |machine| async move {
        let mut client = connect(&machine).await;
        for _ in 0..16 {
            client.call(0, &ApiVersionsRequest::default()).await.unwrap();
        }
        assert!(client.call(0, &ApiVersionsRequest::default()).await.is_err());
    });
}

#[test]
fn incomplete_sasl_messages_share_a_memory_budget() {
    on_a_sasl_node(&["connection.authentication.timeout.ms=3600000"], |machine| async move {
        let incomplete = &framed(&vec![0; 512 << 10])[..512 << 10];
        let mut conns = Vec::new();
        for _ in 0..70 {
            let conn = machine.net.connect("localhost", SASL_PORT).await.unwrap();
            // The connections beyond the budget are closed while they write.
            let _ = write(&*conn, incomplete).await;
            conns.push(conn);
        }
        sleep(Duration::from_secs(10)).await;
        let is_open =
            |conn: &dyn Conn| conn.try_read(&mut [0]).is_err_and(|e| e.kind() == io::ErrorKind::WouldBlock);
        assert_eq!(conns.iter().filter(|conn| is_open(&***conn)).count(), 64);
        assert_eq!(log_in(&mut connect(&machine).await, ALICE).await.error_code, 0);
    });
}

#[test]
fn requests_that_wait_for_the_failure_delay_count_towards_the_memory_budget() {
    let settings =
        ["connection.authentication.timeout.ms=3600000", "connection.failed.authentication.delay.ms=100000"];
    on_a_sasl_node(&settings, |machine| async move {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(vec![b'x'; 500 << 10].into());
        let mut clients = Vec::new();
        for _ in 0..20 {
            let mut client = connect(&machine).await.with_patience(Duration::from_secs(200));
            client.call(1, &handshake("PLAIN")).await.unwrap();
            if let Ok(id) = client.send(2, &request).await {
                clients.push((client, id));
            }
        }
        assert_eq!(log_in(&mut connect(&machine).await, ALICE).await.error_code, 0);
        let mut responses = 0;
        for (mut client, id) in clients {
            responses += usize::from(client.receive::<SaslAuthenticateRequest>(2, id).await.is_ok());
        }
        assert_eq!(responses, 16, "each is charged almost 2 MiB");
    });
}

#[test]
fn many_unknown_tagged_fields_are_accepted_only_after_the_login() {
    on_a_sasl_node(&[], |machine| async move {
        let with_tags = |count| {
            kafka_protocol::messages::ApiVersionsRequest::default()
                .with_unknown_tagged_fields((0..count).map(|tag| (tag, Bytes::new())).collect())
        };
        assert!(connect(&machine).await.call(3, &with_tags(17)).await.is_err());
        let mut client = connect(&machine).await;
        client.call(3, &with_tags(16)).await.unwrap();
        log_in(&mut client, ALICE).await;
        client.call(3, &with_tags(17)).await.unwrap();
    });
}
