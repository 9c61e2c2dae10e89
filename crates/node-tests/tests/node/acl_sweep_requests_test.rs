//! Requests of every API and version that name given resources, generated from the layouts.

use bytes::{BufMut as _, Bytes};
use uuid::Uuid;

use crate::schema::codec::put_varint;
use crate::schema::layout::{FieldLayout, Kind, StructLayout};
use crate::schema::requests::layout;
use crate::types::{BrokerEpoch, NodeId};
use crate::wire::header::encode_request;
use crate::wire::records::BatchBuilder;
use crate::wire::versions::known;

/// What the requests name.
#[derive(Clone)]
pub(super) struct Targets {
    pub(super) topic: &'static str,
    /// The group is `<prefix>-group`, and so on for the transactional id and the user.
    pub(super) prefix: &'static str,
    pub(super) topic_id: Uuid,
    pub(super) cluster_id: String,
    pub(super) node_id: NodeId,
    pub(super) broker_epoch: BrokerEpoch,
}

/// One of the meanings that a request can have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Variant {
    /// As a client sends it. Where there is a choice, it concerns the topic.
    Topic,
    /// It names topics by id where it can, and configures the group.
    IdsAndGroup,
    /// Its batches are transactional, and it configures a logger.
    Transactional,
    /// It has a replica id, and configures the broker.
    Node,
    /// Everything that can be null is null, which often means all resources.
    Nulls,
    /// Every array is empty, which sometimes means all resources.
    Empty,
}

pub(super) const VARIANTS: [Variant; 6] = [
    Variant::Topic,
    Variant::IdsAndGroup,
    Variant::Transactional,
    Variant::Node,
    Variant::Nulls,
    Variant::Empty,
];

/// A request with its header.
pub(super) fn request(targets: &Targets, key: i16, version: i16, variant: Variant) -> Bytes {
    let layout = layout(key).expect("a served API has a layout");
    let mut out = Vec::new();
    // This client id must give no right by itself.
    encode_request(&mut out, known(key).expect("a known API"), version, 1, Some("__admin_client"));
    Generator { targets, version, variant, is_flexible: layout.flexible.has(version) }
        .structure(&mut out, layout.body);
    out.into()
}

struct Generator<'a> {
    targets: &'a Targets,
    version: i16,
    variant: Variant,
    is_flexible: bool,
}

impl Generator<'_> {
    fn structure(&self, out: &mut Vec<u8>, parent: &StructLayout) {
        let fields = parent.fields.iter().filter(|field| field.versions.has(self.version));
        let (tagged, plain): (Vec<_>, Vec<_>) = fields.partition(|field| field.tagged.has(self.version));
        for field in plain {
            self.field(out, parent, field);
        }
        if !self.is_flexible {
            return;
        }
        put_varint(out, tagged.len() as u32);
        for field in tagged {
            let mut value = Vec::new();
            self.field(&mut value, parent, field);
            put_varint(out, field.tag);
            put_varint(out, value.len() as u32);
            out.extend(value);
        }
    }

    fn field(&self, out: &mut Vec<u8>, parent: &StructLayout, field: &FieldLayout) {
        let is_nullable = field.nullable.has(self.version);
        let is_null = self.variant == Variant::Nulls
            || ["group_instance_id", "instance_id", "assignments", "cursor", "subscribed_topic_regex"]
                .contains(&field.name)
            || (self.variant == Variant::IdsAndGroup && field.name == "name");
        match field.kind {
            Kind::String if is_nullable && is_null => self.length(out, None, 2),
            Kind::Struct(_) if is_nullable && is_null => out.put_i8(-1),
            _ if is_nullable && is_null => self.length(out, None, 4),
            Kind::Struct(layout) if is_nullable => {
                out.put_i8(1);
                self.structure(out, layout);
            }
            kind => self.value(out, parent, field.name, kind),
        }
    }

    fn value(&self, out: &mut Vec<u8>, parent: &StructLayout, name: &str, kind: Kind) {
        match kind {
            Kind::Struct(layout) => self.structure(out, layout),
            Kind::Array(_)
                if self.variant == Variant::Empty
                    || ["assignments", "forgotten_topics_data"].contains(&name) =>
            {
                self.length(out, Some(0), 4);
            }
            Kind::Array(element) => {
                self.length(out, Some(1), 4);
                self.value(out, parent, name, *element);
            }
            Kind::String => {
                let text = self.text(parent.name, name);
                self.length(out, Some(text.len()), 2);
                out.extend(text.bytes());
            }
            Kind::Bytes | Kind::Records => {
                let bytes = self.bytes(name);
                self.length(out, Some(bytes.len()), 4);
                out.extend(bytes);
            }
            Kind::Bool if name == "purge" => out.push(u8::from(self.variant == Variant::Node)),
            Kind::Bool => out.push(u8::from(!["validate_only", "verify_only", "remove"].contains(&name))),
            Kind::Float64 => out.put_f64(1000.0),
            Kind::Uuid => {
                // Where a topic can be named both ways, a request must choose one.
                let has_name = parent
                    .fields
                    .iter()
                    .any(|field| field.name == "name" && field.versions.has(self.version));
                let is_nil = has_name && self.variant != Variant::IdsAndGroup;
                out.extend(if is_nil { Uuid::nil() } else { self.targets.topic_id }.as_bytes());
            }
            _ => out.put_int(self.number(name), kind.fixed_size().expect("a number")),
        }
    }

    fn text(&self, parent: &str, name: &str) -> String {
        let named = |kind: &str| format!("{}-{kind}", self.targets.prefix);
        match (name, self.variant) {
            _ if name.contains("transactional_id") => named("transaction"),
            _ if name.contains("group") => named("group"),
            ("key", _) if parent == "OpData" => "producer_byte_rate".to_owned(),
            ("key" | "coordinator_keys", Variant::Transactional) => named("transaction"),
            ("key" | "coordinator_keys", _) | ("resource_name", Variant::IdsAndGroup) => named("group"),
            ("resource_name", Variant::Node | Variant::Transactional) => self.targets.node_id.to_string(),
            ("name" | "configuration_keys", variant) if parent.contains("Config") => match variant {
                Variant::IdsAndGroup => "consumer.session.timeout.ms",
                Variant::Transactional => "root",
                Variant::Node => "log.retention.ms",
                _ => "retention.ms",
            }
            .to_owned(),
            ("value", Variant::Transactional) => "TRACE".to_owned(),
            ("value", Variant::IdsAndGroup) => "50000".to_owned(),
            ("value", _) => "3000000000000".to_owned(),
            ("name", _) if parent.starts_with("Scram") || parent == "UserName" => named("user"),
            ("entity_name" | "_match" | "principal_name" | "owner_principal_name", _) => named("user"),
            ("principal" | "principal_filter", _) => format!("User:{}", named("user")),
            ("principal_type" | "owner_principal_type", _) => "User".to_owned(),
            ("method", Variant::Topic) => "GET".to_owned(),
            ("method", _) => "DELETE".to_owned(),
            ("path", _) if parent == "SchemaRegistryCallRequest" => {
                format!("/config/{}-value", self.targets.topic)
            }
            ("entity_type", _) => "user".to_owned(),
            ("host" | "host_filter", _) => "*".to_owned(),
            ("cluster_id", _) => self.targets.cluster_id.clone(),
            ("member_id", Variant::Topic) => String::new(),
            _ => self.targets.topic.to_owned(),
        }
    }

    fn number(&self, name: &str) -> i64 {
        match (name, self.variant) {
            ("replica_id", Variant::Node) => i64::from(self.targets.node_id) + 1,
            ("broker_id" | "controller_id" | "voter_id" | "target_id" | "replicas", _) => {
                self.targets.node_id.into()
            }
            ("broker_epoch", _) => self.targets.broker_epoch,
            ("key_type", Variant::Transactional) => 1,
            ("key_type", Variant::Node) => 2,
            ("resource_type" | "resource_types", Variant::IdsAndGroup) => 32,
            ("resource_type" | "resource_types", Variant::Transactional) => 8,
            ("resource_type" | "resource_types", Variant::Node) => 4,
            ("resource_type" | "resource_types" | "count", _) => 2,
            ("resource_pattern_type" | "operation" | "permission_type", _) => 3,
            (
                "replica_id"
                | "session_epoch"
                | "current_leader_epoch"
                | "generation_id_or_member_epoch"
                | "timestamp",
                _,
            ) => -1,
            (
                "acks" | "offset" | "num_partitions" | "replication_factor" | "mechanism" | "endpoint_type"
                | "term",
                _,
            ) => 1,
            ("resource_type_filter" | "pattern_type_filter", _) => 1,
            ("iterations", _) => 4096,
            _ if name.contains("timeout") || name.contains("max_bytes") || name.ends_with("limit") => 10_000,
            _ => 0,
        }
    }

    fn bytes(&self, name: &str) -> Vec<u8> {
        match name {
            "records" => {
                let mut batch = BatchBuilder::new(0);
                if self.variant == Variant::Transactional {
                    batch = batch.producer(0, 0, 0).transactional();
                }
                batch.append(1_700_000_000_000, None, Some(b"value"));
                batch.finish()
            }
            // An Envelope claims that a super user deletes the topic.
            "request_data" => request(self.targets, 20, 4, Variant::Topic).to_vec(),
            "request_principal" => b"\0\0\x05User\x0aANONYMOUS\0\0".to_vec(),
            "client_host_address" => vec![127, 0, 0, 1],
            _ => vec![1; 32],
        }
    }

    fn length(&self, out: &mut Vec<u8>, length: Option<usize>, size: usize) {
        if self.is_flexible {
            put_varint(out, length.map_or(0, |length| length as u32 + 1));
        } else {
            out.put_int(length.map_or(-1, |length| length as i64), size);
        }
    }
}
