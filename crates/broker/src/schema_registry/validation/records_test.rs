//! One pass over a batch, with real schemas and codecs.

use serde_json::json;

use super::findings::{Findings, Stop, VIOLATIONS_MAX};
use super::records::{Effort, PAYLOAD_BYTES_MAX, RecordChecker};
use super::resolver::Resolver;
use crate::config::schema_validation::{CONTEXT, PAYLOAD, STRATEGIES, SWITCHES, SchemaValidation};
use crate::schema_format::framing::{KEY_HEADER, VALUE_HEADER};
use crate::schema_registry::SchemaCache;
use crate::schema_registry::state::RegistryState;
use crate::storage::validate::{AppendOrigin, Decompression, ValidateConfig, validate_with};
use crate::wire::compress::{Codec, Compression};
use crate::wire::records::{BatchBuilder, put_varint};

const ORDER: &str = r#"{"type":"record","name":"shop.Order","fields":[{"name":"note","type":"string"}]}"#;
const PROTO: &str =
    r#"syntax = "proto3"; package p; message A { int32 n = 1; } message B { message C { string s = 1; } }"#;
const WITH_PAYLOAD: (&str, &str) = (PAYLOAD, "true");

/// The topic `t`, whose values are validated.
struct Fixture {
    state: RegistryState,
    cache: SchemaCache,
    rules: SchemaValidation,
    config: ValidateConfig,
}

impl Fixture {
    fn new(settings: &[(&str, &str)]) -> Fixture {
        let mut state = RegistryState::default();
        let versions = [
            ("t-value", 1, ORDER),
            ("t-key", 2, r#""int""#),
            ("t-value", 3, PROTO),
            ("shop.Order", 1, ORDER),
            ("t-p.B.C", 3, PROTO),
            (":.staging:t-value", 2, ORDER),
            ("t-value", 4, "not a schema"),
        ];
        for (offset, (subject, id, schema)) in (0..).zip(versions) {
            let schema_type = if schema == PROTO { "PROTOBUF" } else { "AVRO" };
            let key = json!({"keytype": "SCHEMA", "subject": subject, "version": id, "magic": 1});
            let value = json!({"subject": subject, "version": id, "id": id, "schemaType": schema_type, "schema": schema, "deleted": id == 3});
            state.replay(offset, key.to_string().as_bytes(), Some(value.to_string().as_bytes())).unwrap();
        }
        let own = settings
            .iter()
            .chain(&[(SWITCHES[1], "true")])
            .map(|&(key, value)| (key.to_owned(), value.to_owned()));
        let rules = SchemaValidation::of("t", &own.collect()).unwrap();
        let config = ValidateConfig { max_message_bytes: usize::MAX, ..ValidateConfig::default() };
        Fixture { state, cache: SchemaCache::new(1 << 24), rules, config }
    }

    fn pass(&self, batch: &[u8], effort: Effort, is_caught_up: bool) -> Findings {
        let resolver = Resolver { rules: &self.rules, state: Some(&self.state), cache: &self.cache };
        let mut checker = RecordChecker::new(resolver, effort, is_caught_up);
        validate_with(
            batch,
            &self.config,
            AppendOrigin::Client,
            0,
            &mut Decompression::up_to(usize::MAX),
            &mut checker,
        )
        .unwrap();
        checker.findings
    }

    fn invalid(&self, batch: &[u8]) -> Vec<i32> {
        let findings = self.pass(batch, Effort::Full, true);
        assert_eq!(findings.stop, None);
        findings.violations.iter().map(|it| it.0).collect()
    }

    fn message(&self, batch: &[u8]) -> String {
        self.pass(batch, Effort::Full, true).message(&self.state, &|_| true).unwrap()
    }
}

fn framed(id: u8, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, 0, 0, id], payload].concat()
}

fn order(note_bytes: usize) -> Vec<u8> {
    let mut payload = Vec::new();
    put_varint(&mut payload, note_bytes as i32);
    [payload, vec![b'x'; note_bytes]].concat()
}

fn batch(values: &[Vec<u8>]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(0);
    for value in values {
        builder.append(0, Some(b"any key"), Some(value));
    }
    builder.finish()
}

#[test]
fn the_remembered_id_accepts_no_other_prefix() {
    let valid = framed(1, &order(9));
    let mut values = vec![valid.clone(); 7];
    (0..5).for_each(|at| values[at + 1][at] ^= 8);
    values.extend([
        framed(2, b"the key's"),
        Vec::new(),
        valid[..4].to_vec(),
        framed(1, b""),
        framed(3, b"soft-deleted"),
        valid,
    ]);
    assert_eq!(Fixture::new(&[]).invalid(&batch(&values)), [1, 2, 3, 4, 5, 7, 8, 9]);
}

#[test]
fn keys_have_their_own_subject_and_nulls_pass() {
    let (key, value, mut builder) = (framed(2, &[2]), framed(1, &order(9)), BatchBuilder::new(0));
    builder.append(0, Some(&key), None).append(0, None, Some(&value)).append(0, Some(&value), Some(&key));
    builder.append_with_headers(0, Some(&[2]), Some(&value), &[(KEY_HEADER.as_bytes(), Some(&key[..5]))]);
    assert_eq!(
        Fixture::new(&[(SWITCHES[0], "true"), WITH_PAYLOAD]).message(&builder.finish()),
        "Record 2 of the batch failed schema validation. Invalid key: schema id 1 is not registered under subject t-key"
    );
}

#[test]
fn codecs_record_sizes_and_recompression_do_not_change_the_result() {
    for (settings, expected) in [(&[][..], &[2, 3][..]), (&[WITH_PAYLOAD], &[2, 3, 4])] {
        let mut fixture = Fixture::new(settings);
        let guid =
            [&[1][..], &fixture.state.subject_version_with_id("t-value", 1).unwrap().schema.guid].concat();
        let [known, unknown] = [&guid[..], &[1; 17]].map(|it| (VALUE_HEADER.as_bytes(), Some(it)));
        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            for bare in [order(9), order(300_000)] {
                let (valid, mut builder) =
                    (framed(1, &bare), BatchBuilder::new(0).compression(Compression::new(codec)));
                builder.append_with_headers(0, None, Some(&bare), &[unknown, known, (b"trace", None)]);
                builder.append(0, None, Some(&valid)).append(1 << 21, None, Some(&bare));
                builder.append_with_headers(0, None, Some(&valid), &[unknown]);
                builder.append(0, None, Some(&valid[..valid.len() - 1]));
                let batch = builder.finish();
                for target in [None, Some(Compression::new(Codec::Lz4))] {
                    fixture.config.compression = target;
                    assert_eq!(fixture.invalid(&batch), expected, "{codec:?} {target:?} {}", bare.len());
                }
            }
        }
    }
}

#[test]
fn the_strategy_and_the_context_choose_the_subject() {
    let values = batch(&[
        framed(1, &[0]),
        framed(2, &[0]),
        framed(3, &[4, 2, 0]),
        framed(3, &[0]),
        framed(3, &[4, 2, 2]),
        framed(9, &[0]),
    ]);
    for (setting, expected) in [
        ((STRATEGIES[1], "io.confluent.kafka.serializers.subject.TopicNameStrategy"), &[1, 5][..]),
        ((STRATEGIES[1], "io.confluent.kafka.serializers.subject.RecordNameStrategy"), &[1, 2, 3, 4, 5]),
        ((STRATEGIES[1], "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy"), &[0, 1, 3, 4, 5]),
        ((STRATEGIES[1], "com.example.Custom"), &[5]),
        ((CONTEXT, "staging"), &[0, 2, 3, 4, 5]),
        (WITH_PAYLOAD, &[1, 4, 5]),
    ] {
        assert_eq!(Fixture::new(&[setting]).invalid(&values), expected, "{setting:?}");
    }
}

#[test]
fn a_miss_in_a_stale_state_is_no_violation() {
    let findings =
        Fixture::new(&[]).pass(&batch(&[framed(1, b""), framed(9, b""), Vec::new()]), Effort::Small, false);
    assert_eq!((findings.stop, findings.invalid, findings.checked(3)), (Some((Stop::Miss, 1)), 0, 1));
}

#[test]
fn a_socket_thread_neither_parses_nor_works_long() {
    let (fixture, value) = (Fixture::new(&[WITH_PAYLOAD]), framed(3, &[0, 8, 1]));
    let (small, large) = (batch(&[value]), batch(&[[framed(3, &[0]), [8, 1].repeat(1 << 20)].concat()]));
    assert!(fixture.pass(&small, Effort::Small, true).stopped_for(Stop::Expensive));
    assert!(fixture.pass(&large, Effort::Full, true).is_valid());
    assert!(fixture.pass(&small, Effort::Small, true).is_valid());
    assert!(fixture.pass(&large, Effort::Small, true).stopped_for(Stop::Expensive));
}

#[test]
fn all_violations_are_counted_and_the_first_are_described() {
    let fixture = Fixture::new(&[WITH_PAYLOAD]);
    let findings = fixture.pass(&batch(&vec![framed(1, &[8]); 500]), Effort::Full, true);
    assert_eq!((findings.invalid, findings.violations.len()), (500, VIOLATIONS_MAX));
    let last = |readable: &str| findings.described(&fixture.state, &|it| it == readable).pop().unwrap().1;
    assert!(
        last("t-value").starts_with("Invalid value: the payload does not match schema id 1: field note: ")
    );
    assert_eq!(last("other"), "Invalid value: the payload does not match schema id 1");
}

#[test]
fn what_cannot_be_checked_is_invalid() {
    let (ids, payloads) = (Fixture::new(&[]), Fixture::new(&[WITH_PAYLOAD]));
    let mut huge = BatchBuilder::new(0).compression(Compression::new(Codec::Zstd));
    huge.append(0, None, Some(&framed(1, &order(PAYLOAD_BYTES_MAX))));
    for (batch, cause) in
        [(huge.finish(), "is limited to"), (batch(&[framed(4, b"")]), "cannot parse schema id 4")]
    {
        assert!(ids.invalid(&batch).is_empty());
        assert!(payloads.message(&batch).contains(cause));
    }
}
