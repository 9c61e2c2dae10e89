//! Collects the records of one command, item by item, until a metadata batch is full.
//!
//! The records of one item are never split. Each item is decided on an image that has the earlier ones, so a command may name a topic twice.

use crate::controller::command::ApiError;
use crate::controller::decide::{BYTES_PER_COMMAND_MAX, Facts, RECORDS_PER_COMMAND_MAX, encoded_size};
use crate::metadata::{ApplyError, MetadataDelta, MetadataImage, Topic};
use crate::schema::metadata::MetadataRecord;
use crate::schema::mirror::MirrorCommandResult;
use crate::telemetry::text::shortened;
use crate::types::{ErrorCode, TopicId};

/// A reason may quote a foreign name or value.
pub(super) const REASON_BYTES_MAX: usize = 1000;

/// The records of one topic, group or ACL, or the reason for its rejection.
pub(super) type ItemResult = Result<Vec<MetadataRecord>, String>;

pub(super) struct Batch<'a> {
    /// The facts before the command.
    pub(super) before: Facts<'a>,
    image: MetadataImage,
    validate_only: bool,
    records: Vec<MetadataRecord>,
    bytes: usize,
    result: MirrorCommandResult,
    error: Option<ApplyError>,
}

impl<'a> Batch<'a> {
    pub(super) fn new(facts: &Facts<'a>, validate_only: bool) -> Batch<'a> {
        Batch {
            before: *facts,
            image: facts.image.clone(),
            validate_only,
            records: Vec::new(),
            bytes: 0,
            result: MirrorCommandResult::default(),
            error: None,
        }
    }

    pub(super) fn has_rejections(&self) -> bool {
        !self.result.rejected.is_empty()
    }

    /// Decides the item that the result reports as `name`.
    pub(super) fn item(&mut self, name: &str, decide: &mut dyn FnMut(&Facts<'_>) -> ItemResult) {
        if self.result.has_more {
            return;
        }
        match decide(&Facts { image: &self.image, ..self.before }).map(|records| self.push(records)) {
            Ok(true) => self.result.changed.push(name.to_owned()),
            Ok(false) => {}
            Err(why) => {
                self.result.rejected.insert(name.to_owned(), shortened(&why, REASON_BYTES_MAX).into_owned());
            }
        }
    }

    /// [`Batch::item`] for a local topic. An unknown topic is reported by its id.
    pub(super) fn topic(&mut self, id: TopicId, decide: &mut dyn FnMut(&Facts<'_>, &Topic) -> ItemResult) {
        match self.image.topics().get_by_id(id).cloned() {
            Some(topic) => self.item(&topic.name, &mut |facts| decide(facts, &topic)),
            None => self.item(&id.to_string(), &mut |_| Err("The topic does not exist.".to_owned())),
        }
    }

    /// Returns true if records were added. Once some did not fit, no later ones are added, so their order holds across batches.
    pub(super) fn push(&mut self, records: Vec<MetadataRecord>) -> bool {
        if records.is_empty() {
            return false;
        }
        self.bytes += encoded_size(&records);
        let fits = self.records.len() + records.len() <= RECORDS_PER_COMMAND_MAX
            && self.bytes <= BYTES_PER_COMMAND_MAX;
        self.result.has_more |= !fits && !self.records.is_empty();
        if self.result.has_more {
            return false;
        }
        let mut delta = MetadataDelta::default();
        if let Err(error) = records.iter().try_for_each(|record| self.image.apply(record, &mut delta)) {
            self.error = Some(error);
        }
        // A dry run keeps no records, so it reports every item at once.
        if !self.validate_only {
            self.records.extend(records);
        }
        true
    }

    pub(super) fn finish(self) -> Result<(Vec<MetadataRecord>, MirrorCommandResult), ApiError> {
        match self.error {
            Some(error) => Err(ApiError::new(ErrorCode::UnknownServerError, error.to_string())),
            None => Ok((self.records, self.result)),
        }
    }
}
