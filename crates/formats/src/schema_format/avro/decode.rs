//! Converts a payload to JSON from which `encode` restores the same value, with the same branch of each union.

use std::fmt::{Debug, Write};

use super::error::{PayloadResult, invalid};
use super::java_json::non_finite_name;
use super::logical::{CONVERSION_STEPS, STEPS_PER_BYTE, hex_digits};
use super::model::{AvroSchema, Field, JsonKind, Kind, Node, NodeId};
use super::reader::Reader;
use super::validate::validate;
use crate::schema_format::json_text::write_string;
use crate::schema_format::limits::{Budget, DECODED_BYTES_MAX};

pub(super) fn decode(schema: &AvroSchema, payload: &[u8], budget: &mut Budget) -> PayloadResult<String> {
    // The validator names the field of an error, and bounds the depth of the recursion below.
    validate(schema, payload, budget)?;
    let mut decoder = Decoder {
        nodes: &schema.nodes,
        reader: Reader { rest: payload },
        budget,
        out: String::new(),
        paid_bytes: 0,
    };
    if schema.is_raw_bytes() {
        decoder.bytes(&schema.nodes[schema.root], payload)?;
    } else {
        decoder.value(schema.root)?;
    }
    decoder.pay(0)?;
    Ok(decoder.out)
}

struct Decoder<'a> {
    nodes: &'a [Node],
    reader: Reader<'a>,
    budget: &'a mut Budget,
    out: String,
    /// The length of `out` for which the budget is already spent.
    paid_bytes: usize,
}

impl<'a> Decoder<'a> {
    /// Pays for the new output, and checks that `next_bytes` more fit its limit.
    fn pay(&mut self, next_bytes: usize) -> PayloadResult {
        if self.out.len() + next_bytes > DECODED_BYTES_MAX {
            return Err(invalid(&format!("the JSON text exceeds the limit of {DECODED_BYTES_MAX} bytes")));
        }
        self.budget.spend(2 + (self.out.len() - self.paid_bytes) as u64 / 8)?;
        self.paid_bytes = self.out.len();
        Ok(())
    }

    /// Returns the key of an object that has only one, since that could be mistaken for the tag of a union.
    fn value(&mut self, id: NodeId) -> PayloadResult<Option<&'a str>> {
        self.pay(0)?;
        let node = &self.nodes[id];
        match &node.kind {
            Kind::Null => self.out.push_str("null"),
            Kind::Boolean => self.out.push_str(if self.reader.boolean()? { "true" } else { "false" }),
            Kind::Int | Kind::Long => self.integer(node)?,
            Kind::Float => {
                let value = f32::from_le_bytes(self.reader.array()?);
                self.float(value.into(), &value);
            }
            Kind::Double => {
                let value = f64::from_le_bytes(self.reader.array()?);
                self.float(value, &value);
            }
            Kind::Bytes => self.reader.bytes().and_then(|bytes| self.bytes(node, bytes))?,
            Kind::Fixed(size) => self.reader.take(*size).and_then(|bytes| self.bytes(node, bytes))?,
            Kind::String => _ = self.string()?,
            Kind::Enum { symbols, .. } => write_string(&mut self.out, self.reader.symbol(symbols)?),
            Kind::Union(branches) => self.union(branches)?,
            Kind::Array(item) => return self.items(*item, false),
            Kind::Map(item) => return self.items(*item, true),
            Kind::Record { fields, .. } => return self.record(fields),
        }
        Ok(None)
    }

    fn integer(&mut self, node: &Node) -> PayloadResult {
        let value = self.reader.long()?;
        self.budget.spend(node.logical.map_or(2, |_| CONVERSION_STEPS))?;
        match node.logical.and_then(|logical| logical.format_integer(value)) {
            Some(text) => write_string(&mut self.out, &text),
            None => _ = write!(self.out, "{value}"),
        }
        Ok(())
    }

    /// `original` has the value's own width, so that a float's 0.1 does not print as 0.10000000149011612.
    fn float(&mut self, value: f64, original: &dyn Debug) {
        match non_finite_name(value) {
            Some(name) => write_string(&mut self.out, name),
            None => _ = write!(self.out, "{original:?}"),
        }
    }

    fn string(&mut self) -> PayloadResult<&'a str> {
        let text = self.reader.string()?;
        self.pay(text.bytes().map(|byte| if byte < b' ' { 6 } else { 1 }).sum())?;
        write_string(&mut self.out, text);
        Ok(text)
    }

    /// As in Avro's JSON encoding, each byte is the character with its number.
    fn bytes(&mut self, node: &Node, bytes: &[u8]) -> PayloadResult {
        if let Some(logical) = node.logical {
            self.pay(2 * bytes.len())?;
            self.budget.spend(CONVERSION_STEPS + STEPS_PER_BYTE * bytes.len() as u64)?;
            write_string(&mut self.out, &logical.format_bytes(bytes));
            return Ok(());
        }
        self.out.push('"');
        for chunk in bytes.chunks(4_096) {
            self.pay(chunk.len())?;
            for &byte in chunk {
                match byte {
                    b'"' | b'\\' => self.out.extend(['\\', byte.into()]),
                    b' '..=b'~' => self.out.push(byte.into()),
                    _ => {
                        self.out.push_str("\\u00");
                        self.out.extend(hex_digits(byte));
                    }
                }
            }
        }
        self.out.push('"');
        Ok(())
    }

    fn record(&mut self, fields: &'a [Field]) -> PayloadResult<Option<&'a str>> {
        self.out.push('{');
        for field in fields {
            self.separate();
            write_string(&mut self.out, &field.name);
            self.out.push(':');
            self.value(field.node)?;
        }
        self.out.push('}');
        Ok((fields.len() == 1).then(|| fields[0].name.as_str()))
    }

    fn items(&mut self, item: NodeId, has_keys: bool) -> PayloadResult<Option<&'a str>> {
        let (mut first_key, mut has_other_key) = (None, false);
        self.out.push(if has_keys { '{' } else { '[' });
        while let Some(block) = self.reader.block()? {
            for _ in 0..block.count {
                self.separate();
                if has_keys {
                    let key = self.string()?;
                    has_other_key |= *first_key.get_or_insert(key) != key;
                    self.out.push(':');
                }
                self.value(item)?;
            }
        }
        self.out.push(if has_keys { '}' } else { ']' });
        Ok(first_key.filter(|_| !has_other_key))
    }

    fn separate(&mut self) {
        if !self.out.ends_with(['[', '{']) {
            self.out.push(',');
        }
    }

    /// Writes the plain value if that determines the branch, and `{"tag":value}` otherwise.
    fn union(&mut self, branches: &[NodeId]) -> PayloadResult {
        let (nodes, start) = (self.nodes, self.out.len());
        let branch = self.reader.branch(branches)?;
        let only_key = self.value(branch)?;
        let kind = match self.out.as_bytes()[start] {
            b'n' | b't' | b'f' | b'[' => return Ok(()),
            b'"' => JsonKind::String,
            b'{' => JsonKind::Object,
            _ => JsonKind::Number,
        };
        // An exception such as "NaN" does not have its branch's kind, so any other branch but null might accept it.
        let is_exception = kind != nodes[branch].json_kind();
        let is_rival = |other: JsonKind| other == kind || is_exception && other != JsonKind::Null;
        let conflict = branches.iter().position(|&id| {
            id != branch && is_rival(nodes[id].json_kind()) || only_key == Some(nodes[id].tag())
        });
        self.budget.spend(conflict.unwrap_or(branches.len()) as u64)?;
        if conflict.is_some() {
            self.budget.spend(5 + (self.out.len() - start) as u64 / 64)?;
            let mut opening = "{".to_owned();
            write_string(&mut opening, nodes[branch].tag());
            self.out.insert_str(start, &(opening + ":"));
            self.out.push('}');
        }
        Ok(())
    }
}
