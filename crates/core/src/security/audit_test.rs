#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::*;
use crate::security::acl::ResourceType;
use crate::security::authorizer::{AuthorizationContext, Purpose, Rule};

const HOST: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 7));

/// The writer task does not run until the test yields, so the test decides when the queue is written.
fn audit_log(directory: &Path, bytes_max: u64) -> (AuditLog, PathBuf) {
    let path = directory.join("logs/audit.log");
    let writer =
        AuditWriter::start(&Env::os(), path.clone(), Rotation { bytes_max, backups_max: 2 }).unwrap();
    (AuditLog { writer: Some(writer), ..AuditLog::default() }, path)
}

fn decide(log: &AuditLog, operation: Operation, name: &str, rule: Rule<'_>, purpose: Purpose) {
    let principal = &Principal::user("alice");
    let context =
        AuthorizationContext { principal, address: HOST, api_key: 20, listener: "CLIENT", client_id: "app" };
    log.authorization(&Decision {
        context,
        operation,
        kind: ResourceType::Topic,
        name: Some(name),
        rule,
        purpose,
    });
}

fn events(path: impl AsRef<Path>) -> Vec<Value> {
    std::fs::read_to_string(path).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn names(path: impl AsRef<Path>) -> Vec<String> {
    events(path).iter().map(|event| event["resource_name"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn denials_and_administrative_grants_are_recorded() {
    let directory = tempfile::tempdir().unwrap();
    let (mut log, path) = audit_log(directory.path(), 1 << 20);
    decide(&log, Operation::Read, "denied\n\"", Rule::DefaultDeny, Purpose::Enforce);
    decide(&log, Operation::Read, "filtered", Rule::DefaultDeny, Purpose::Filter);
    decide(&log, Operation::Read, "read", Rule::SuperUser, Purpose::Enforce);
    decide(&log, Operation::Delete, "shortcut", Rule::SuperUser, Purpose::Filter);
    decide(&log, Operation::Delete, "reported", Rule::SuperUser, Purpose::Report);
    log.includes_all_grants = true;
    decide(&log, Operation::Read, "all", Rule::SuperUser, Purpose::Enforce);
    decide(&log, Operation::ClusterAction, "node", Rule::SuperUser, Purpose::Enforce);
    log.flush();
    assert_eq!(names(&path), ["denied\n\"", "shortcut", "all"]);
    let mut denial = events(&path).remove(0);
    assert!(denial["timestamp"].take().is_i64());
    let expected = json!({
        "event": "authorization", "result": "denied", "listener": "CLIENT", "host": "10.0.0.7", "principal": "User:alice",
        "client_id": "app", "request": "DeleteTopics", "operation": "READ", "resource_type": "TOPIC",
        "resource_name": "denied\n\"", "rule": "DefaultDeny", "timestamp": null,
    });
    assert_eq!(denial, expected);
}

#[tokio::test]
async fn terminal_and_bidirectional_controls_are_escaped() {
    let directory = tempfile::tempdir().unwrap();
    let (log, path) = audit_log(directory.path(), 1 << 20);
    let name = "\u{7f}\u{85}\u{9b}\u{61c}\u{200e}\u{200f}\u{2028}\u{202e}\u{2066}";
    decide(&log, Operation::Read, name, Rule::DefaultDeny, Purpose::Enforce);
    log.flush();
    assert!(
        std::fs::read_to_string(&path).unwrap().trim_end().bytes().all(|byte| (b' '..=b'~').contains(&byte))
    );
    assert_eq!(names(&path), [name]);
}

#[tokio::test]
async fn the_task_writes_authentications() {
    let directory = tempfile::tempdir().unwrap();
    let (log, path) = audit_log(directory.path(), 1 << 20);
    let (alice, reason) = (Principal::user("alice"), "é".repeat(5000));
    for outcome in [Ok(&alice), Err(&*reason)] {
        log.authentication(&AuthenticationEvent {
            listener: "CLIENT",
            address: HOST,
            mechanism: "PLAIN",
            outcome,
        });
    }
    while std::fs::read_to_string(&path).unwrap().matches('\n').count() < 2 {
        tokio::task::yield_now().await;
    }
    let events = events(&path);
    assert_eq!((&events[0]["result"], &events[0]["principal"]), (&json!("succeeded"), &json!("User:alice")));
    assert_eq!(events[1]["result"], "failed");
    assert_eq!(events[1]["reason"].as_str().unwrap().len(), TEXT_BYTES_MAX + 3);
}

#[tokio::test]
async fn rotation_keeps_the_newest_whole_lines() {
    let directory = tempfile::tempdir().unwrap();
    let (log, path) = audit_log(directory.path(), 600);
    for number in 0..9 {
        decide(&log, Operation::Read, &number.to_string(), Rule::DefaultDeny, Purpose::Enforce);
    }
    log.flush();
    assert_eq!(names(&path), ["8"]);
    assert_eq!(names(path.with_extension("log.1")), ["6", "7"]);
    assert_eq!(names(path.with_extension("log.2")), ["4", "5"]);
    assert!(!path.with_extension("log.3").exists());
}

#[tokio::test]
async fn a_flood_of_denials_is_counted_and_does_not_displace_administrative_operations() {
    let directory = tempfile::tempdir().unwrap();
    let (log, path) = audit_log(directory.path(), 1 << 30);
    let (name, denials) = ("x".repeat(TEXT_BYTES_MAX), writer::QUEUE_BYTES_MAX / TEXT_BYTES_MAX);
    for _ in 0..denials {
        decide(&log, Operation::Read, &name, Rule::DefaultDeny, Purpose::Enforce);
    }
    decide(&log, Operation::Delete, "orders", Rule::SuperUser, Purpose::Enforce);
    log.flush();
    let events = events(&path);
    let [written @ .., deletion, dropped] = &events[..] else { panic!("too few events") };
    assert_eq!(deletion["resource_name"], "orders");
    assert_eq!((&dropped["event"], &dropped["count"]), (&json!("dropped"), &json!(denials - written.len())));
}

#[tokio::test]
async fn events_that_cannot_be_written_are_counted_and_a_torn_line_is_ended() {
    let directory = tempfile::tempdir().unwrap();
    let (log, path) = audit_log(directory.path(), 1 << 20);
    std::fs::remove_file(&path).unwrap();
    std::fs::create_dir(&path).unwrap();
    decide(&log, Operation::Read, "lost", Rule::DefaultDeny, Purpose::Enforce);
    log.flush();
    std::fs::remove_dir(&path).unwrap();
    std::fs::write(&path, "{\"torn").unwrap();
    log.flush();
    let text = std::fs::read_to_string(&path).unwrap();
    let dropped: Value = serde_json::from_str(text.strip_prefix("{\"torn\n").unwrap()).unwrap();
    assert_eq!(dropped["count"], 1);
}
