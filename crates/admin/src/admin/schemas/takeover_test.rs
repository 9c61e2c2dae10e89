use std::time::Duration;

use futures_util::future::BoxFuture;
use serde_json::{Value, json};

use super::SchemaClient;
use super::takeover::check_takeover;
use super::transport::{Transport, interpret};
use crate::admin::AdminError;

/// Replaces some responses of a registry that has one version in each of two subjects, and lists one subject on a page.
type Override = fn(&str) -> Option<(u16, Value)>;

struct MockRegistry(Override);

fn entry() -> Value {
    json!({"id": 7, "version": 1, "guid": "g", "schema": r#"{"type":"fixed","name":"F","size":1}"#})
}

fn entry_with(field: &str, value: Value) -> Option<(u16, Value)> {
    let mut entry = entry();
    entry[field] = value;
    Some((200, entry))
}

fn error(code: u16) -> Option<(u16, Value)> {
    Some((code / 100, json!({"error_code": code, "message": "No"})))
}

impl Transport for MockRegistry {
    fn send<'a>(
        &'a self,
        method: &'a str,
        path: &'a str,
        _: &'a str,
    ) -> BoxFuture<'a, Result<Value, AdminError>> {
        let is_compatibility_test = path.starts_with("/compatibility/");
        assert!(
            method == "GET" || method == "POST" && (is_compatibility_test || !path.contains("/versions")),
            "{method} {path} may write"
        );
        let usual = match path {
            "/subjects?deleted=true&offset=0" => json!(["a"]),
            _ if is_compatibility_test => json!({"is_compatible": true}),
            _ if path.starts_with("/subjects?") => json!(["b"]),
            _ if path.contains("/versions?") => json!([1]),
            _ if path.starts_with("/config") => json!({"compatibilityLevel": "FULL"}),
            _ if path.starts_with("/mode") => json!({"mode": "READWRITE"}),
            _ => entry(),
        };
        let (status, body) = self.0(path).unwrap_or((200, usual));
        Box::pin(async move { interpret(status, body.to_string().as_bytes(), &[]) })
    }
}

/// The differences, and the unchecked parts after a question mark.
async fn findings(old: Override, new: Override) -> Vec<String> {
    let [old, new] = [old, new].map(|it| SchemaClient::new(Box::new(MockRegistry(it)), Duration::ZERO));
    let report = check_takeover(&old, &new, "", &|_, _| {}).await.unwrap();
    let places = report
        .differences
        .iter()
        .map(|it| ("", &it.place))
        .chain(report.unchecked.iter().map(|it| ("?", &it.place)));
    let lines: Vec<_> = places
        .map(|(mark, it)| format!("{mark}{} {}", it.subject.as_deref().unwrap_or("-"), it.check))
        .collect();
    assert_eq!(report.safe, lines.is_empty());
    lines
}

#[tokio::test]
async fn another_spelling_or_a_request_that_the_old_registry_rejects_is_no_difference() {
    let old: Override = |path| match path {
        "/subjects/a?deleted=true&normalize=true" => error(40403),
        "/schemas/ids/7" => entry_with("schema", json!(r#"{"name": "F", "size": 1, "type": "fixed"}"#)),
        _ => None,
    };
    assert!(findings(old, |_| None).await.is_empty());
}

#[tokio::test]
async fn each_kind_of_difference_is_reported() {
    let cases: [(Override, &[&str]); 7] = [
        (|path| path.starts_with("/config").then(|| (200, json!({}))), &["- config: compatibilityLevel"]),
        (|path| error(40401).filter(|_| path.starts_with("/subjects/b/")), &["b subject"]),
        (|path| path.ends_with("offset=2").then(|| (200, json!(["c"]))), &["c subject"]),
        (
            |path| error(40401).filter(|_| path.starts_with("/subjects/b/versions?deleted=false")),
            &["b live versions"],
        ),
        (
            |path| entry_with("id", json!(8)).filter(|_| path.starts_with("/subjects/b/versions/1")),
            &["b version: id"],
        ),
        (|path| error(40403).filter(|_| path.contains("guids")), &["a GUID", "b GUID"]),
        (
            |path| entry_with("id", json!(8)).filter(|_| path == "/subjects/b?deleted=true&normalize=false"),
            &["b look-up"],
        ),
    ];
    for (new, expected) in cases {
        assert_eq!(findings(|_| None, new).await, expected);
    }
}

#[tokio::test]
async fn a_setting_or_mode_of_only_the_new_registry_is_reported_if_it_can_stop_a_client() {
    let config: Override = |path| {
        let config = json!({"compatibilityLevel": "FULL", "normalize": true, "validateRules": true, "validateNewSchemas": false});
        path.starts_with("/config/b").then_some((200, config))
    };
    assert_eq!(findings(|_| None, config).await, ["b config: normalize", "b config: validateRules"]);
    let importing: Override = |path| path.starts_with("/mode").then(|| (200, json!({"mode": "IMPORT"})));
    assert_eq!(findings(|_| None, importing).await, ["- mode"]);
    assert!(findings(importing, |_| None).await.is_empty());
    let frozen: Override = |path| path.starts_with("/mode/b").then(|| (200, json!({"mode": "READONLY"})));
    assert_eq!(findings(|_| None, frozen).await, ["b mode"]);
}

#[tokio::test]
async fn a_failure_or_an_empty_registry_is_not_agreement() {
    let denied: Override = |path| error(40301).filter(|_| path.starts_with("/subjects/b?"));
    assert_eq!(findings(denied, denied).await, ["?b look-up", "?b look-up, normalized"]);
    let empty: Override = |path| path.starts_with("/subjects?").then(|| (200, json!([])));
    assert_eq!(findings(empty, empty).await, ["?- subjects"]);
    let down: Override =
        |path| error(50001).filter(|_| path.starts_with("/schemas") || path.starts_with("/subjects/a?"));
    assert_eq!(findings(|_| None, down).await.last().unwrap(), "?b subjects");
}

#[tokio::test]
async fn a_subject_that_gets_a_next_version_only_in_the_old_registry_is_reported() {
    let too_deep: Override = |path| error(42209).filter(|_| path.starts_with("/compatibility/subjects/b/"));
    let incompatible: Override =
        |path| path.starts_with("/compatibility/subjects/b/").then(|| (200, json!({"is_compatible": false})));
    let denied: Override = |path| error(40301).filter(|_| path.starts_with("/compatibility/subjects/b/"));
    for new in [too_deep, incompatible] {
        assert_eq!(findings(|_| None, new).await, ["b next version"]);
        assert_eq!(findings(denied, new).await, ["?b next version"]);
        assert!(findings(new, new).await.is_empty());
    }
}

#[tokio::test]
async fn an_id_that_the_old_registry_serves_without_listing_it_is_compared() {
    let missing: Override = |path| error(40403).filter(|_| path == "/schemas/ids/6");
    assert_eq!(findings(|_| None, missing).await, ["- unlisted id 6"]);
    assert!(findings(missing, missing).await.is_empty());
    let reused: Override =
        |path| entry_with("schema", json!(r#""int""#)).filter(|_| path == "/schemas/ids/8");
    assert_eq!(findings(|_| None, reused).await, ["- unlisted id 8: schema"]);
    let down: Override = |path| error(50001).filter(|_| path == "/schemas/ids/6");
    assert_eq!(findings(down, |_| None).await, ["?- unlisted id 6"]);
}
