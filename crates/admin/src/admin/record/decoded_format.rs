//! The JSON record format with decoded keys and values.
//!
//! A decoded part is embedded as JSON, and has `key_schema` or `value_schema` beside it. That tells a null datum from a tombstone.
//! A part that could not be decoded keeps its lossless form, and has `key_error` or `value_error`.

use std::collections::BTreeMap;

use serde_json::Value;

use super::conversion::{Decoded, Encoder, RecordPart};
use super::{NewRecord, StoredRecord, format};
use crate::telemetry::text::{json_escaped, json_value};
use crate::types::{CollectBTree, TopicPartition};

pub fn to_line(partition: &TopicPartition, record: &StoredRecord<'_>, decoded: &[Decoded; 2]) -> String {
    let kept = |part: RecordPart| part.of(record).filter(|_| decoded[part as usize].json().is_none());
    let [key, value] = RecordPart::BOTH.map(kept);
    let plain = format::to_value(partition, &StoredRecord { key, value, ..*record });
    // The fields are joined as text, because a `Value` would sort the decoded keys and round the numbers.
    let mut fields: BTreeMap<String, String> = plain
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, it)| (name.clone(), it.to_string()))
        .collect_btree();
    for (name, decoded) in RecordPart::BOTH.map(RecordPart::name).into_iter().zip(decoded) {
        if let Decoded::Json(json, label) = decoded {
            fields.insert(name.to_owned(), json.clone());
            fields.insert(format!("{name}_schema"), json_value(label).to_string());
        } else if let Some(why) = decoded.error() {
            fields.insert(format!("{name}_error"), Value::from(why).to_string());
        }
    }
    let fields: Vec<String> = fields.iter().map(|(name, json)| format!("\"{name}\":{json}")).collect();
    json_escaped(format!("{{{}}}", fields.join(",")))
}

/// Parses a line of the JSON format, and encodes the parts that have an encoder.
pub fn from_json(line: &[u8], encoders: &[Box<dyn Encoder>]) -> Result<NewRecord, String> {
    let (mut fields, mut encoded) = (format::parse_fields(line)?, Vec::new());
    for encoder in encoders {
        let name = encoder.part().name();
        let mut take = |suffix| fields.remove(&format!("{name}_{suffix}")).unwrap_or_default();
        let (label, error) = (take("schema"), take("error"));
        if error.is_null() && fields.remove(name).is_some_and(|it| !it.is_null() || !label.is_null()) {
            encoded.push((encoder, label));
        }
    }
    let mut record = format::from_fields(line, &fields)?;
    for (encoder, label) in encoded {
        let part = encoder.part();
        *part.of_new(&mut record) = format::member(line, part.name()).map(<[u8]>::to_vec);
        encoder.encode(&mut record, label["name"].as_str())?;
    }
    Ok(record)
}
