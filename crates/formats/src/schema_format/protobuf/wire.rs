//! Checks Protobuf's binary encoding in one pass, which allocates only to report an error.
//!
//! Well-formed unknown fields are valid: Protobuf's libraries keep them, so a service that forwards records writes them
//! as soon as its source adds a field. A declared field with another wire type is invalid, because readers lose it.

use prost_reflect::DynamicMessage;

use super::printable;
use super::table::{Encoding, Field, MessageTable, REQUIRED_FIELDS_MAX, Tables};
use crate::schema_format::limits::PAYLOAD_DEPTH_MAX;
use crate::schema_format::{Budget, PayloadError};

/// The memory for the `DynamicMessage`s of one conversion.
const MEMORY_BYTES_MAX: u64 = 128 << 20;

const VARINT: u8 = 0;
const FIXED64: u8 = 1;
const LENGTH: u8 = 2;
const START_GROUP: u8 = 3;
const END_GROUP: u8 = 4;
const FIXED32: u8 = 5;

/// The box keeps results in registers.
type Checked<T> = Result<T, Box<PayloadError>>;

/// What a valid payload contains, and so what decoding it costs.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) messages: u64,
    pub(super) unknown_fields: u64,
    pub(super) depth: usize,
    values: u64,
    decoding_steps: u64,
}

pub(super) fn validate(
    tables: &Tables,
    message: &MessageTable,
    mut payload: &[u8],
    budget: &mut Budget,
) -> Result<Counts, PayloadError> {
    budget.spend(2 + payload.len() as u64 / 2)?;
    let mut validator = Validator { tables, counts: Counts::default() };
    validator.message(message, &mut payload, None, 0).map_err(|it| *it)?;
    Ok(validator.counts)
}

/// An estimate of the memory that prost-reflect has taken for one conversion.
#[derive(Default)]
pub(super) struct MemoryUse(u64);

impl MemoryUse {
    pub(super) fn add(&mut self, messages: u64, values: u64, bytes: usize) -> Result<(), PayloadError> {
        self.0 += 700 * messages + 100 * values + bytes as u64;
        if self.0 > MEMORY_BYTES_MAX {
            return Err(malformed(&format!(
                "the conversion exceeds the limit of {MEMORY_BYTES_MAX} bytes of memory"
            )));
        }
        Ok(())
    }
}

/// Decodes a payload that is `depth` levels inside another, once its depth, work and memory are known to be in bounds.
pub(super) fn decode(
    tables: &Tables,
    message: &MessageTable,
    payload: &[u8],
    depth: usize,
    memory: &mut MemoryUse,
    budget: &mut Budget,
) -> Result<DynamicMessage, PayloadError> {
    let counts = validate(tables, message, payload, budget)?;
    check_depth(depth + counts.depth).map_err(|it| *it)?;
    memory.add(counts.messages, counts.values, payload.len())?;
    // A well-known type is encoded again, which measures each value once for each level above it.
    budget.spend(counts.decoding_steps + counts.values * (10 + counts.depth as u64))?;
    DynamicMessage::decode(message.descriptor.clone(), payload).map_err(|it| malformed(&it.to_string()))
}

pub(super) fn malformed(reason: &str) -> PayloadError {
    PayloadError::Invalid { field: String::new(), reason: printable(reason) }
}

/// Prepends a field's name or an `[index]` to the path of an error.
pub(super) fn within(step: &str, mut error: PayloadError) -> PayloadError {
    if let PayloadError::Invalid { field, .. } = &mut error {
        let separator = if field.is_empty() || field.starts_with('[') { "" } else { "." };
        *field = format!("{step}{separator}{field}");
        // The names in a schema are ASCII.
        field.truncate(600);
    }
    error
}

#[cold]
fn fault(reason: &str) -> Box<PayloadError> {
    Box::new(malformed(reason))
}

struct Validator<'a> {
    tables: &'a Tables,
    counts: Counts,
}

impl Validator<'_> {
    /// Reads to the end of the input, or to the end of the group with the given field number.
    fn message(
        &mut self,
        message: &MessageTable,
        input: &mut &[u8],
        group: Option<u32>,
        depth: usize,
    ) -> Checked<()> {
        check_depth(depth)?;
        let start = *input;
        let mut seen = [0u64; REQUIRED_FIELDS_MAX / 64];
        let (mut values, mut missing) = (0, message.required_fields);
        while let Some((number, wire_type)) = next_tag(input, group)? {
            let offset = start.len() - input.len();
            values += 1;
            let result = if let Some(field) = message.field(number) {
                if let Some(index) = field.required_index {
                    let (word, bit) = (&mut seen[usize::from(index / 64)], 1 << (index % 64));
                    missing -= u16::from(*word & bit == 0);
                    *word |= bit;
                }
                self.value(field, wire_type, input, depth)
            } else {
                skip(number, wire_type, input, depth, &mut self.counts)
            };
            result.map_err(|it| locate(it, message, number, &start[..offset]))?;
        }
        if missing > 0 {
            let is_missing = |index: u16| seen[usize::from(index / 64)] & (1 << (index % 64)) == 0;
            let number = message
                .fields
                .iter()
                .find(|it| it.required_index.is_some_and(is_missing))
                .map_or(0, |it| it.number);
            return Err(locate(fault("the required field is missing"), message, number, &[]));
        }
        self.counts.messages += 1;
        self.counts.values += values;
        self.counts.decoding_steps += values * message.steps_per_field;
        self.counts.depth = self.counts.depth.max(depth);
        Ok(())
    }

    #[inline]
    fn value(&mut self, field: &Field, wire_type: u8, input: &mut &[u8], depth: usize) -> Checked<()> {
        let messages = &self.tables.messages;
        match (field.encoding, wire_type) {
            (Encoding::Varint, VARINT) => varint(input).map(drop),
            (Encoding::Fixed32, FIXED32) => take(input, 4).map(drop),
            (Encoding::Fixed64, FIXED64) => take(input, 8).map(drop),
            (Encoding::Bytes, LENGTH) => delimited(input).map(drop),
            (Encoding::String, LENGTH) => match delimited(input)? {
                bytes if bytes.is_ascii() || str::from_utf8(bytes).is_ok() => Ok(()),
                _ => Err(fault("the string is not valid UTF-8")),
            },
            (Encoding::Message(index), LENGTH) => {
                self.message(&messages[index as usize], &mut delimited(input)?, None, depth + 1)
            }
            (Encoding::Group(index), START_GROUP) => {
                self.message(&messages[index as usize], input, Some(field.number), depth + 1)
            }
            (Encoding::Varint, LENGTH) if field.is_repeated => self.packed_varints(delimited(input)?),
            (Encoding::Fixed32, LENGTH) if field.is_repeated => self.packed_fixed(delimited(input)?, 4),
            (Encoding::Fixed64, LENGTH) if field.is_repeated => self.packed_fixed(delimited(input)?, 8),
            _ => Err(wrong_wire_type(wire_type)),
        }
    }

    fn packed_varints(&mut self, mut values: &[u8]) -> Checked<()> {
        while !values.is_empty() {
            varint(&mut values)?;
            self.counts.values += 1;
        }
        Ok(())
    }

    fn packed_fixed(&mut self, values: &[u8], width: usize) -> Checked<()> {
        self.counts.values += (values.len() / width) as u64;
        if values.len().is_multiple_of(width) {
            Ok(())
        } else {
            Err(fault("the last packed value is truncated"))
        }
    }
}

#[cold]
fn wrong_wire_type(wire_type: u8) -> Box<PayloadError> {
    fault(&format!("the wire type {wire_type} does not match the field's type"))
}

/// Adds the field to the error's path. `before` is the message up to the bad value, and gives the index in a list.
#[cold]
fn locate(
    mut error: Box<PayloadError>,
    message: &MessageTable,
    number: u32,
    mut before: &[u8],
) -> Box<PayloadError> {
    let mut step = message.field_name(number);
    // Numbers can be packed, so counting their tags gives no index.
    let has_index = |it: &Field| {
        it.is_repeated && !matches!(it.encoding, Encoding::Varint | Encoding::Fixed32 | Encoding::Fixed64)
    };
    if message.field(number).is_some_and(has_index) {
        let mut index = 0;
        while let Ok(Some((other, wire_type))) = next_tag(&mut before, None)
            && skip(other, wire_type, &mut before, 0, &mut Counts::default()).is_ok()
        {
            index += usize::from(other == number);
        }
        step = format!("{step}[{index}]");
    }
    *error = within(&step, *error);
    error
}

fn skip(number: u32, wire_type: u8, input: &mut &[u8], depth: usize, counts: &mut Counts) -> Checked<()> {
    counts.unknown_fields += 1;
    // prost-reflect keeps a list for each unknown number.
    counts.values += 2;
    match wire_type {
        VARINT => varint(input).map(drop),
        FIXED64 => take(input, 8).map(drop),
        LENGTH => delimited(input).map(drop),
        FIXED32 => take(input, 4).map(drop),
        START_GROUP => {
            check_depth(depth + 1)?;
            counts.depth = counts.depth.max(depth + 1);
            while let Some((inner, wire_type)) = next_tag(input, Some(number))? {
                skip(inner, wire_type, input, depth + 1, counts)?;
            }
            Ok(())
        }
        _ => Err(fault("the wire type is invalid")),
    }
}

#[inline]
fn check_depth(depth: usize) -> Checked<()> {
    if depth > PAYLOAD_DEPTH_MAX {
        return Err(fault(&format!(
            "the payload exceeds the limit of {PAYLOAD_DEPTH_MAX} levels of nesting"
        )));
    }
    Ok(())
}

/// Returns the field number and the wire type, or `None` at the end of the message or group.
#[inline(always)]
fn next_tag(input: &mut &[u8], group: Option<u32>) -> Checked<Option<(u32, u8)>> {
    if input.is_empty() {
        return if group.is_none() { Ok(None) } else { Err(fault("the group has no end")) };
    }
    let before = input.len();
    match u32::try_from(varint(input)?).map(|tag| (tag >> 3, (tag & 7) as u8)) {
        Ok((number, END_GROUP)) if group == Some(number) => Ok(None),
        Ok(tag @ (1.., _)) if before - input.len() <= 5 => Ok(Some(tag)),
        _ => Err(fault("a field number is invalid")),
    }
}

#[inline(always)]
fn varint(input: &mut &[u8]) -> Checked<u64> {
    if let [byte @ 0..0x80, rest @ ..] = *input {
        *input = rest;
        return Ok(u64::from(*byte));
    }
    let mut value = 0;
    for (index, &byte) in input.iter().take(10).enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 && (index < 9 || byte < 2) {
            *input = &input[index + 1..];
            return Ok(value);
        }
    }
    Err(fault("a varint is truncated or exceeds 64 bits"))
}

#[inline(always)]
fn take<'a>(input: &mut &'a [u8], len: usize) -> Checked<&'a [u8]> {
    input.split_off(..len).ok_or_else(|| fault("the value is truncated"))
}

#[inline(always)]
fn delimited<'a>(input: &mut &'a [u8]) -> Checked<&'a [u8]> {
    let len = varint(input)?;
    take(input, usize::try_from(len).unwrap_or(usize::MAX))
}
