//! Checks the keys and values of one batch, record by record.

use smallvec::SmallVec;

use super::findings::{Findings, Stop};
use super::resolver::{Failure, Resolved, Resolver};
use crate::config::schema_validation::SubjectRule;
use crate::schema_format::framing::{FRAMING_BYTES_MAX, KEY_HEADER, VALUE_HEADER};
use crate::schema_format::{Budget, PayloadError};
use crate::storage::validate::RecordVisitor;
use crate::wire::record_stream::{FieldsPresent, StreamError, StreamedRecord};
use crate::wire::records::{Headers, Record};

/// The largest key or value whose payload is checked. A compressed one is copied into memory for that.
pub(super) const PAYLOAD_BYTES_MAX: usize = 16 << 20;
/// The schemas that a pass remembers, for keys and for values.
const RESOLVED_MAX: usize = 16;
/// The work of describing an invalid payload.
const PAYLOAD_ERROR_STEPS: u64 = 50;

/// Something of a record's key, and the same of its value.
type KeyAndValue<'r> = [Option<&'r [u8]>; 2];

/// How much work a pass may do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effort {
    /// Where it delays other topics: on a thread that serves sockets, or in a decompression queue. It parses no schema.
    Small,
    /// On the registry's threads.
    Medium,
    /// The last attempt: a batch that needs more is invalid.
    Full,
}

impl Effort {
    /// About 2 ms, 100 ms and 5 s.
    fn steps_max(self) -> u64 {
        match self {
            Effort::Small => 200_000,
            Effort::Medium => 10_000_000,
            Effort::Full => 500_000_000,
        }
    }
}

/// The first bytes of the keys or values that need no further check. One comparison covers nearly every record.
#[derive(Clone, Copy)]
struct AcceptedPrefix {
    mask: u64,
    bits: u64,
}

impl AcceptedPrefix {
    const ALL: AcceptedPrefix = AcceptedPrefix { mask: 0, bits: 0 };
    const NONE: AcceptedPrefix = AcceptedPrefix { mask: 0, bits: 1 };

    fn of(framing: &[u8]) -> AcceptedPrefix {
        if framing.len() > size_of::<u64>() {
            return AcceptedPrefix::NONE;
        }
        let prepend = |it: AcceptedPrefix, byte: &u8| AcceptedPrefix {
            mask: it.mask << 8 | 0xff,
            bits: it.bits << 8 | u64::from(*byte),
        };
        framing.iter().rev().fold(AcceptedPrefix::ALL, prepend)
    }

    #[inline(always)]
    fn matches(self, data: Option<&[u8]>) -> bool {
        data.is_none_or(|data| match data.first_chunk() {
            Some(first) => u64::from_le_bytes(*first) & self.mask == self.bits,
            None => self.mask | self.bits == 0,
        })
    }
}

pub(super) struct RecordChecker<'a> {
    resolver: Resolver<'a>,
    effort: Effort,
    /// The state is newer than the batch, so a miss is a violation.
    is_caught_up: bool,
    /// For keys and for values, like `resolved`.
    accepted: [AcceptedPrefix; 2],
    resolved: [SmallVec<Resolved<'a>, 1>; 2],
    /// What payloads may still cost. It grows with their size, so a small batch cannot take long.
    payload_steps: u64,
    /// The work so far.
    pub(super) steps: u64,
    pub(super) findings: Findings,
}

impl<'a> RecordChecker<'a> {
    pub(super) fn new(resolver: Resolver<'a>, effort: Effort, is_caught_up: bool) -> RecordChecker<'a> {
        let subjects = resolver.rules.subjects.each_ref();
        RecordChecker {
            accepted: subjects
                .map(|rule| if rule.is_some() { AcceptedPrefix::NONE } else { AcceptedPrefix::ALL }),
            resolver,
            effort,
            is_caught_up,
            resolved: [SmallVec::new(), SmallVec::new()],
            payload_steps: Budget::for_payload(0).remaining(),
            steps: 0,
            findings: Findings::default(),
        }
    }

    /// Leaves the records from `index` on unchecked.
    pub(super) fn stop(&mut self, cause: Stop, index: i32) {
        self.findings.stop = Some((cause, index));
        self.accepted = [AcceptedPrefix::ALL; 2];
    }

    #[inline(never)]
    fn check_with_headers(&mut self, index: i32, data: KeyAndValue<'_>, headers: Headers<'_>) {
        let mut ids = [None; 2];
        for (name, value) in headers {
            if let Some(part) = part_of_header(name) {
                ids[part] = value;
            }
        }
        self.check(index, data, ids);
    }

    #[inline(always)]
    fn check(&mut self, index: i32, data: KeyAndValue<'_>, headers: KeyAndValue<'_>) {
        for (part, rule) in self.resolver.rules.subjects.iter().enumerate() {
            if let (Some(rule), Some(data), None) = (rule, data[part], self.findings.stop)
                && (headers[part].is_some() || !self.accepted[part].matches(Some(data)))
                && let Err(failure) = self.check_part(part, rule, data, headers[part])
            {
                return self.fail(index, part, &failure);
            }
        }
    }

    fn check_part(
        &mut self,
        part: usize,
        rule: &'a SubjectRule,
        data: &[u8],
        header: Option<&[u8]>,
    ) -> Result<(), Failure<'a>> {
        let framed = header.unwrap_or(data);
        let at = match self.resolved[part].iter().position(|it| framed.starts_with(&it.framing)) {
            Some(at) => at,
            None => self.resolve(part, rule, framed)?,
        };
        let Resolved { id, version, framing, payload_schema: Some((schema, message)) } =
            &self.resolved[part][at]
        else {
            return Ok(());
        };
        if data.len() > PAYLOAD_BYTES_MAX {
            return Err(Failure::TooLarge { bytes_max: PAYLOAD_BYTES_MAX });
        }
        let payload = if header.is_some() { data } else { &data[framing.len()..] };
        self.payload_steps += Budget::for_payload(framing.len() + payload.len()).remaining()
            - Budget::for_payload(0).remaining();
        let granted = self.payload_steps.min(self.effort.steps_max().saturating_sub(self.steps));
        let mut budget = Budget::new(granted);
        let result = schema.validate(message, payload, &mut budget);
        let spent = granted - budget.remaining();
        self.payload_steps -= spent;
        self.steps += spent;
        result.map_err(|error| match error {
            PayloadError::BudgetExhausted => Failure::WorkLimit,
            PayloadError::Invalid { .. } => Failure::Payload(*id, version, error),
        })
    }

    /// Returns the schema's position in `resolved`.
    #[cold]
    fn resolve(&mut self, part: usize, rule: &'a SubjectRule, framed: &[u8]) -> Result<usize, Failure<'a>> {
        if self.steps > self.effort.steps_max() {
            return Err(Failure::WorkLimit);
        }
        let may_parse = matches!(self.effort, Effort::Medium | Effort::Full);
        let found = self.resolver.resolve(rule, framed, may_parse, &mut self.steps)?;
        if found.payload_schema.is_none() {
            self.accepted[part] = AcceptedPrefix::of(&found.framing);
        }
        let resolved = &mut self.resolved[part];
        resolved.truncate(RESOLVED_MAX - 1);
        resolved.push(found);
        Ok(resolved.len() - 1)
    }

    #[cold]
    fn fail(&mut self, index: i32, part: usize, failure: &Failure<'_>) {
        match failure {
            // A reference that is missing from a stale state makes a schema unparsable.
            Failure::Unregistered(..) | Failure::Unparsable(_) if !self.is_caught_up => {
                return self.stop(Stop::Miss, index);
            }
            Failure::WorkLimit if self.effort != Effort::Full => return self.stop(Stop::Expensive, index),
            Failure::WorkLimit | Failure::Unparsable(_) => {
                self.stop(Stop::Abandoned, index.saturating_add(1))
            }
            Failure::Payload(..) => self.steps += PAYLOAD_ERROR_STEPS,
            Failure::Framing(_) | Failure::Unregistered(..) | Failure::TooLarge { .. } => {}
        }
        let detail =
            if let Failure::Payload(_, version, error) = failure { Some((*version, error)) } else { None };
        self.findings.add_violation(
            index,
            format_args!("Invalid {}: {failure}", ["key", "value"][part]),
            detail,
        );
    }
}

#[inline]
fn part_of_header(name: &[u8]) -> Option<usize> {
    [KEY_HEADER, VALUE_HEADER].iter().position(|it| it.as_bytes() == name)
}

/// A record's offset delta serves as its index: a batch in which they differ is rejected anyway.
impl RecordVisitor for &mut RecordChecker<'_> {
    #[inline(always)]
    fn visit(&mut self, record: &Record<'_>) {
        let [keys, values] = self.accepted;
        if !(record.headers.is_empty() && values.matches(record.value) && keys.matches(record.key)) {
            // The loop over the records must not save its registers for this call.
            std::hint::cold_path();
            self.check_with_headers(record.offset_delta, [record.key, record.value], record.headers);
        }
    }

    fn visit_streamed(
        &mut self,
        record: &mut StreamedRecord<'_, '_, '_>,
    ) -> Result<FieldsPresent, StreamError> {
        let needs_payload = self.resolver.rules.checks_payload && self.findings.stop.is_none();
        let subjects = self.resolver.rules.subjects.each_ref();
        // The additional byte shows that a payload exceeds the limit.
        let bytes_max = subjects.map(|rule| {
            if needs_payload && rule.is_some() { PAYLOAD_BYTES_MAX + 1 } else { FRAMING_BYTES_MAX }
        });
        let mut ids = [None, None];
        let data = record.read_prefixes(bytes_max, FRAMING_BYTES_MAX, |name, value| {
            if let Some(part) = part_of_header(name) {
                ids[part] = value.map(<[u8]>::to_vec);
            }
        })?;
        self.check(
            record.offset_delta,
            data.each_ref().map(Option::as_deref),
            ids.each_ref().map(Option::as_deref),
        );
        Ok(FieldsPresent { has_key: data[0].is_some(), has_value: data[1].is_some() })
    }
}
