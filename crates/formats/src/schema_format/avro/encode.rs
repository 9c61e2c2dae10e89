//! Converts JSON to a payload. A union's value may be plain or tagged, and a missing field takes its default.

use super::defaults::index_members;
use super::error::{PayloadResult, descend, in_field, in_item, invalid};
use super::java_json::is_non_finite_name;
use super::logical::{CONVERSION_STEPS, STEPS_PER_BYTE};
use super::model::{AvroSchema, Field, JsonKind, Kind, Node, NodeId};
use crate::schema_format::json_text::Json;
use crate::schema_format::limits::{Budget, DECODED_BYTES_MAX, PAYLOAD_DEPTH_MAX};
use crate::schema_format::schema::PayloadError;

/// Each level of a payload, and its innermost value, can have a tag around it.
const JSON_DEPTH_MAX: usize = 2 * PAYLOAD_DEPTH_MAX + 1;
const LISTED_BRANCHES_MAX: usize = 8;

pub(super) fn encode(schema: &AvroSchema, text: &str, budget: &mut Budget) -> PayloadResult<Vec<u8>> {
    budget.spend(text.len() as u64)?;
    let json = Json::parse_to_depth(text, JSON_DEPTH_MAX).map_err(|error| invalid(&error.to_string()))?;
    let mut encoder = Encoder { nodes: &schema.nodes, budget, out: Vec::new(), is_in_default: false };
    if schema.is_raw_bytes() {
        let root = &schema.nodes[schema.root];
        return encoder.to_bytes(root, &json, 0).ok_or_else(|| encoder.mismatch(root));
    }
    encoder.value(schema.root, &json, 0)?;
    Ok(encoder.out)
}

struct Encoder<'a> {
    nodes: &'a [Node],
    budget: &'a mut Budget,
    out: Vec<u8>,
    /// A default has no tags and no text form of logical types, and may have unknown fields.
    is_in_default: bool,
}

impl Encoder<'_> {
    fn value(&mut self, id: NodeId, json: &Json, depth: usize) -> PayloadResult {
        self.budget.spend(3)?;
        // Defaults can make the payload far larger than the JSON.
        if self.out.len() > DECODED_BYTES_MAX {
            return Err(invalid(&format!("the payload exceeds the limit of {DECODED_BYTES_MAX} bytes")));
        }
        let node = &self.nodes[id];
        match (&node.kind, json) {
            (Kind::Union(branches), _) => self.union(node, branches, json, depth),
            (Kind::Record { fields, .. }, Json::Object(members)) => {
                self.record(fields, members, descend(depth)?)
            }
            (Kind::Array(item), Json::Array(values)) => {
                self.items(*item, &mut values.iter().map(|value| (None, value)), depth)
            }
            (Kind::Map(item), Json::Object(members)) => {
                self.items(*item, &mut members.iter().map(|(key, value)| (Some(key.as_str()), value)), depth)
            }
            _ => {
                let (start, length) = (self.out.len(), scalar_text(json).map_or(0, str::len) as u64);
                self.budget.spend(match &node.kind {
                    Kind::Enum { symbols, .. } => symbols.len() as u64 * (1 + length / 128) / 4,
                    _ if node.logical.is_some() => CONVERSION_STEPS + STEPS_PER_BYTE * length,
                    _ => length / 4,
                })?;
                self.scalar(node, json).ok_or_else(|| self.mismatch(node))?;
                Ok(self.budget.spend((self.out.len() - start) as u64)?)
            }
        }
    }

    fn scalar(&mut self, node: &Node, json: &Json) -> Option<()> {
        match (&node.kind, json) {
            (Kind::Null, Json::Null) => {}
            (Kind::Boolean, Json::Bool(value)) => self.out.push((*value).into()),
            (Kind::Int, _) => self.long(i32::try_from(self.to_integer(node, json)?).ok()?.into()),
            (Kind::Long, _) => self.long(self.to_integer(node, json)?),
            (Kind::Float | Kind::Double, Json::String(text)) if !is_non_finite_name(text) => return None,
            (Kind::Float, _) => {
                let value: f32 = scalar_text(json)?.parse().ok()?;
                self.out
                    .extend((value.is_finite() || json.as_str().is_some()).then_some(value)?.to_le_bytes());
            }
            (Kind::Double, _) => {
                let value: f64 = scalar_text(json)?.parse().ok()?;
                self.out
                    .extend((value.is_finite() || json.as_str().is_some()).then_some(value)?.to_le_bytes());
            }
            (Kind::String, Json::String(text)) => self.bytes(text.as_bytes()),
            (Kind::Bytes, _) => self.bytes(&self.to_bytes(node, json, 0)?),
            (Kind::Fixed(size), _) => {
                self.out.extend(self.to_bytes(node, json, *size).filter(|it| it.len() == *size)?)
            }
            (Kind::Enum { symbols, .. }, Json::String(text)) => {
                self.long(symbols.iter().position(|it| it == text)? as i64)
            }
            _ => return None,
        }
        Some(())
    }

    fn to_integer(&self, node: &Node, json: &Json) -> Option<i64> {
        match json {
            Json::Number(text) => text.parse().ok(),
            _ => node.logical.filter(|_| !self.is_in_default)?.parse_integer(json.as_str()?),
        }
    }

    fn to_bytes(&self, node: &Node, json: &Json, size: usize) -> Option<Vec<u8>> {
        match node.logical {
            Some(logical) if !self.is_in_default => logical.parse_bytes(scalar_text(json)?, size),
            _ => json.as_str()?.chars().map(|character| character.try_into().ok()).collect(),
        }
    }

    fn items(
        &mut self,
        item: NodeId,
        entries: &mut dyn ExactSizeIterator<Item = (Option<&str>, &Json)>,
        depth: usize,
    ) -> PayloadResult {
        let depth = descend(depth)?;
        if entries.len() > 0 {
            self.long(entries.len() as i64);
        }
        for (index, (key, value)) in (0..).zip(entries) {
            if let Some(key) = key {
                self.budget.spend(key.len() as u64)?;
                self.bytes(key.as_bytes());
            }
            self.value(item, value, depth).map_err(|error| in_item(error, index))?;
        }
        self.long(0);
        Ok(())
    }

    fn record(&mut self, fields: &[Field], members: &[(String, Json)], depth: usize) -> PayloadResult {
        self.budget.spend(5 * fields.len() as u64)?;
        let mut unused = index_members(members, self.budget)?;
        let values: Vec<_> = fields.iter().map(|field| unused.remove(field.name.as_str())).collect();
        let was_in_default = self.is_in_default;
        if !was_in_default && let Some(name) = unused.keys().next() {
            return Err(in_field(invalid("the schema has no such field"), name));
        }
        for (field, value) in fields.iter().zip(values) {
            self.is_in_default |= value.is_none();
            let result = match value.or(field.default.as_ref()) {
                Some(value) => self.value(field.node, value, depth),
                None => Err(invalid("the field is missing and has no default")),
            };
            self.is_in_default = was_in_default;
            result.map_err(|error| in_field(error, &field.name))?;
        }
        Ok(())
    }

    /// Tries the branch that a tag names, then the branches of the value's kind, then the others. The likeliest one gives the error.
    fn union(&mut self, node: &Node, branches: &[NodeId], json: &Json, depth: usize) -> PayloadResult {
        self.budget.spend(branches.len() as u64)?;
        let (nodes, start, kind, is_in_default) =
            (self.nodes, self.out.len(), kind_of(json), self.is_in_default);
        let tagged = match json {
            Json::Object(members) if members.len() == 1 && !is_in_default => {
                branches.iter().position(|&id| nodes[id].tag() == members[0].0).zip(Some(&members[0].1))
            }
            _ => None,
        };
        let is_likely = |index: &usize| is_in_default || nodes[branches[*index]].json_kind() == kind;
        let likely = (0..branches.len()).filter(is_likely).map(|index| (index, json));
        let mut first_error = None;
        for (index, value) in tagged.into_iter().chain(likely) {
            self.long(index as i64);
            let Err(error) = self.value(branches[index], value, depth) else { return Ok(()) };
            let PayloadError::Invalid { field, reason } = &*error else { return Err(error) };
            self.budget.spend((2 * field.len() + reason.len()) as u64)?;
            self.out.truncate(start);
            first_error.get_or_insert(error);
        }
        // Only scalars have a second kind, such as a timestamp's number or a double's "NaN".
        if let Some(text) = scalar_text(json) {
            for index in (0..branches.len()).filter(|index| !is_likely(index)) {
                self.budget.spend(CONVERSION_STEPS + STEPS_PER_BYTE * text.len() as u64)?;
                self.long(index as i64);
                if self.scalar(&nodes[branches[index]], json).is_some() {
                    return Ok(());
                }
                self.out.truncate(start);
            }
        }
        Err(first_error.unwrap_or_else(|| self.mismatch(node)))
    }

    fn mismatch(&self, node: &Node) -> Box<PayloadError> {
        let expected = match (&node.kind, node.logical) {
            _ if self.is_in_default => return invalid("the schema's default does not fit the field's type"),
            (_, Some(logical)) => logical.describe(),
            (Kind::Int, _) => "an integer of 32 bits".to_owned(),
            (Kind::Long, _) => "an integer of 64 bits".to_owned(),
            (Kind::Bytes, _) => "bytes, as a string of characters up to U+00FF".to_owned(),
            (Kind::Fixed(size), _) => format!("{size} bytes, as a string of characters up to U+00FF"),
            (Kind::Enum { .. }, _) => format!("a symbol of {}", node.describe()),
            (Kind::Union(branches), _) if (1..=LISTED_BRANCHES_MAX).contains(&branches.len()) => {
                branches.iter().map(|&id| self.nodes[id].describe()).collect::<Vec<_>>().join(" or ")
            }
            (Kind::Union(_), _) => "a branch of the union".to_owned(),
            _ => node.describe(),
        };
        invalid(&format!("expected {expected}"))
    }

    fn long(&mut self, value: i64) {
        prost::encoding::encode_varint(((value << 1) ^ (value >> 63)) as u64, &mut self.out);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.long(bytes.len() as i64);
        self.out.extend_from_slice(bytes);
    }
}

fn scalar_text(json: &Json) -> Option<&str> {
    match json {
        Json::Number(text) => Some(text),
        _ => json.as_str(),
    }
}

fn kind_of(json: &Json) -> JsonKind {
    match json {
        Json::Null => JsonKind::Null,
        Json::Bool(_) => JsonKind::Bool,
        Json::Number(_) => JsonKind::Number,
        Json::String(_) => JsonKind::String,
        Json::Array(_) => JsonKind::Array,
        Json::Object(_) => JsonKind::Object,
    }
}
