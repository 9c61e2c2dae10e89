//! Checks a payload against its schema. This runs for every produced record, and allocates only to report an error.
//!
//! Every value costs a step, because the payload's size does not bound the work: nulls and empty records take no bytes.

use super::error::{PayloadResult, descend, in_field, in_item, invalid};
use super::model::{AvroSchema, Field, Kind, Node, NodeId};
use super::reader::Reader;
use crate::schema_format::limits::Budget;

/// The cost of checking UTF-8.
const BYTES_PER_STEP: u64 = 16;

pub(super) fn validate(schema: &AvroSchema, payload: &[u8], budget: &mut Budget) -> PayloadResult {
    if schema.is_raw_bytes() {
        return Ok(());
    }
    budget.spend(1 + payload.len() as u64 / BYTES_PER_STEP)?;
    let mut validator = Validator { nodes: &schema.nodes, reader: Reader { rest: payload }, budget };
    validator.value(schema.root, 0)?;
    match validator.reader.rest.len() {
        0 => Ok(()),
        rest => Err(invalid(&format!(
            "the value ends after {} of the payload's {} bytes",
            payload.len() - rest,
            payload.len()
        ))),
    }
}

struct Validator<'a> {
    nodes: &'a [Node],
    reader: Reader<'a>,
    budget: &'a mut Budget,
}

impl Validator<'_> {
    #[inline(always)]
    fn value(&mut self, mut id: NodeId, depth: usize) -> PayloadResult {
        loop {
            return match &self.nodes[id].kind {
                Kind::Null => Ok(()),
                Kind::Boolean => self.reader.boolean().map(drop),
                Kind::Int => self.reader.int().map(drop),
                Kind::Long => self.reader.long().map(drop),
                Kind::Float => self.reader.take(4).map(drop),
                Kind::Double => self.reader.take(8).map(drop),
                Kind::Bytes => self.reader.bytes().map(drop),
                Kind::String => self.reader.skip_string(),
                Kind::Fixed(size) => self.reader.take(*size).map(drop),
                Kind::Enum { symbols, .. } => self.reader.symbol(symbols).map(drop),
                Kind::Array(item) => self.items(*item, false, depth),
                Kind::Map(item) => self.items(*item, true, depth),
                Kind::Record { fields, .. } => self.record(fields, depth),
                Kind::Union(branches) => {
                    id = self.reader.branch(branches)?;
                    continue;
                }
            };
        }
    }

    fn record(&mut self, fields: &[Field], depth: usize) -> PayloadResult {
        let depth = descend(depth)?;
        self.budget.spend(fields.len() as u64)?;
        for field in fields {
            self.value(field.node, depth).map_err(|error| in_field(error, &field.name))?;
        }
        Ok(())
    }

    fn items(&mut self, item: NodeId, has_keys: bool, depth: usize) -> PayloadResult {
        let depth = descend(depth)?;
        let mut index = 0;
        while let Some(block) = self.reader.block()? {
            let (bytes_before, steps_before) = (self.reader.rest.len(), self.budget.remaining());
            for _ in 0..block.count {
                self.budget.spend(1)?;
                if has_keys {
                    self.reader.skip_string().map_err(|error| in_item(error, index))?;
                }
                self.value(item, depth).map_err(|error| in_item(error, index))?;
                index += 1;
                // If one item takes no bytes, all are equal. They are still paid for, because a consumer builds each of them.
                if self.reader.rest.len() == bytes_before {
                    let item_steps = steps_before - self.budget.remaining();
                    self.budget.spend(item_steps.saturating_mul(block.count - 1))?;
                    break;
                }
            }
            if block.bytes.is_some_and(|bytes| bytes != bytes_before - self.reader.rest.len()) {
                return Err(invalid("a block's stated size differs from the size of its items"));
            }
        }
        Ok(())
    }
}
