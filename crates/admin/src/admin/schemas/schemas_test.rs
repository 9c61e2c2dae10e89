use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use tokio::time::{Instant, advance};

use super::decoder::{CACHE_ENTRIES_MAX, MISS_LIFETIME, PAGE_WAIT_MAX};
use super::transport::{Transport, interpret};
use super::*;
use crate::admin::AdminError;
use crate::admin::record::conversion::{Decoded, Decoder as _, Encoder, RecordPart};
use crate::admin::record::{StoredRecord, TxnStatus, decoded_format};
use crate::schema_format::SchemaType;
use crate::types::TopicPartition;
use crate::wire::records::Headers;

/// The status and the body for a path, or `None` to never respond.
type Respond = fn(&str) -> Option<(u16, Value)>;

struct MockRegistry(Respond, Arc<AtomicUsize>);

impl Transport for MockRegistry {
    fn send<'a>(&'a self, _: &'a str, path: &'a str, _: &'a str) -> BoxFuture<'a, Result<Value, AdminError>> {
        self.1.fetch_add(1, Relaxed);
        match self.0(path) {
            Some((status, body)) => {
                Box::pin(async move { interpret(status, body.to_string().as_bytes(), &[]) })
            }
            None => Box::pin(std::future::pending()),
        }
    }
}

/// A client, and the number of its requests.
fn mock(respond: Respond) -> (SchemaClient, Arc<AtomicUsize>) {
    let requests = Arc::default();
    (SchemaClient::new(Box::new(MockRegistry(respond, Arc::clone(&requests))), Duration::ZERO), requests)
}

/// Id 1 is the Avro schema `"null"`, in a subject other than the topic's.
fn one_schema(path: &str) -> Option<(u16, Value)> {
    Some(match path {
        "/schemas/ids/1" => (200, json!({"schema": "\"null\""})),
        _ => (404, json!({"error_code": 40403, "message": "Schema not found"})),
    })
}

fn record(value: Option<&[u8]>) -> StoredRecord<'_> {
    let (txn_status, headers) = (TxnStatus::NotTransactional, Headers::NONE);
    StoredRecord { offset: 0, timestamp: 0, is_log_append_time: false, txn_status, key: None, value, headers }
}

async fn decode(decoder: &RecordDecoder, record: &StoredRecord<'_>) -> Result<[Decoded; 2], AdminError> {
    assert!(decoder.is_ready("t", record) || decoder.load().await? && decoder.is_ready("t", record));
    Ok(decoder.decode("t", record))
}

/// The JSON of an empty payload with this id, or why there is none.
async fn decode_id(decoder: &RecordDecoder, id: usize) -> Result<String, AdminError> {
    let [_, value] = decode(decoder, &record(Some(&(id as u64).to_be_bytes()[3..]))).await?;
    Ok(value.json().or(value.error()).unwrap().to_owned())
}

#[tokio::test(start_paused = true)]
async fn misses_expire_and_are_evicted_before_schemas() {
    let (client, requests) = mock(one_schema);
    let decoder = RecordDecoder::for_command(client, &RecordPart::BOTH, "");
    let is_fetched = async |id| decode_id(&decoder, id).await.is_ok() && requests.swap(0, Relaxed) > 0;
    assert!(is_fetched(1).await && is_fetched(2).await && !is_fetched(2).await);
    advance(MISS_LIFETIME).await;
    assert!(!is_fetched(1).await && is_fetched(2).await);
    for id in 3..3 + CACHE_ENTRIES_MAX {
        assert!(is_fetched(id).await);
    }
    assert!(!is_fetched(1).await && is_fetched(2).await);
}

#[tokio::test(start_paused = true)]
async fn a_broken_registry_fails_a_command_and_delays_a_page_once() {
    let command = RecordDecoder::for_command(mock(|_| Some((503, Value::Null))).0, &RecordPart::BOTH, "");
    assert!(decode_id(&command, 1).await.unwrap_err().is_retriable());
    let ((client, requests), started) = (mock(|_| None), Instant::now());
    let page = RecordDecoder::for_page(client, "");
    for id in 1..10 {
        assert!(decode_id(&page, id).await.unwrap().contains("unavailable"));
    }
    assert_eq!((requests.load(Relaxed), started.elapsed()), (1, PAGE_WAIT_MAX));
    assert!(page.problem().is_some());
}

#[tokio::test]
async fn an_endless_chain_of_references_is_an_error_of_the_record() {
    let (client, _) = mock(|path| {
        let next = "x".repeat(path.len());
        let references = json!([{"name": next, "subject": next, "version": 1}]);
        Some((200, json!({"id": 1, "version": 1, "schema": "\"null\"", "references": references})))
    });
    let decoder = RecordDecoder::for_command(client, &RecordPart::BOTH, "");
    assert!(decode_id(&decoder, 1).await.unwrap().contains("32 levels"));
}

#[tokio::test]
async fn a_null_datum_a_tombstone_and_undecodable_bytes_survive_the_json_format() {
    let (client, _) = mock(one_schema);
    let encoders: [Box<dyn Encoder>; 1] =
        [Box::new(RecordEncoder::new(&client, RecordPart::Value, "", "1", None).await.unwrap())];
    let decoder = RecordDecoder::for_command(client, &RecordPart::BOTH, "");
    for value in [Some(&[0, 0, 0, 0, 1][..]), None, Some(b"null"), Some(&[0, 0, 0, 0, 0xff])] {
        let decoded = decode(&decoder, &record(value)).await.unwrap();
        let line = decoded_format::to_line(&TopicPartition::new("t", 0), &record(value), &decoded);
        assert_eq!(
            decoded_format::from_json(line.as_bytes(), &encoders).unwrap().value.as_deref(),
            value,
            "{line}"
        );
    }
}

#[tokio::test]
async fn a_subject_cannot_address_the_whole_registry() {
    let (client, requests) = mock(one_schema);
    for name in ["", " ", ".", ".."] {
        assert!(client.set(Setting::Compatibility, Some(name), "NONE", false).await.is_err());
    }
    assert_eq!(requests.load(Relaxed), 0);
}

#[test]
fn a_context_is_not_taken_for_a_subject_with_a_version() {
    let split = ["a:2", "a:latest", "a:b", ":.c:7", ":.c:a:2"].map(subject::split_version);
    assert_eq!(split, [("a", Some(2)), ("a", None), ("a:b", None), (":.c:7", None), (":.c:a", Some(2))]);
    assert_eq!(
        ["", ".", "c", ".c", ":.c:"].map(|it| subject::qualified(it, "a")),
        ["a", "a", ":.c:a", ":.c:a", ":.c:a"]
    );
}

#[test]
fn an_ambiguous_format_is_not_guessed() {
    let types = [r#"["null"]"#, r#"{"properties":{}}"#, "message A {}", r#"{"type":"string"}"#, "// c\n{}"]
        .map(|it| detect_type(it).ok());
    assert_eq!(
        types,
        [Some(SchemaType::Avro), Some(SchemaType::Json), Some(SchemaType::Protobuf), None, None]
    );
}

#[test]
fn a_diff_includes_the_references() {
    let document = |version| SchemaDocument {
        schema_type: SchemaType::Avro,
        text: "\"A\"".to_owned(),
        references: vec![SchemaReference { name: "A".to_owned(), subject: "a".to_owned(), version }],
    };
    assert!(diff::unified(&document(1), &document(1)).is_empty());
    assert_eq!(
        diff::unified(&document(1), &document(2)),
        ["@@ -1,2 +1,2 @@", " \"A\"", "-// reference A=a:1", "+// reference A=a:2"]
    );
}
