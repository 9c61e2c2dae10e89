//! Lists and replays the dead letters of share groups, Kafka Streams, Kafka Connect and Spring Kafka.
//!
//! A replay uses no transaction, because most consumers also read aborted records. It stores each batch in a [state topic](state)
//! first, then [delivers](delivery) it in a way that the broker deduplicates, and then marks it as done.

mod delivery;
mod letter;
mod origin;
mod reader;
mod replay;
mod retention;
mod state;
mod summary;

use std::ops::Range;

use self::letter::Letter;
pub use self::letter::{Kind, Unreadable};
pub use self::replay::{Event, Failure, ReplayOptions, Report, replay};
pub use self::summary::{Budget, LetterGroup, Summary, summarize};
use super::{AdminError, KafkaError};
use crate::types::{ErrorCode, Ms, Offset, PartitionIndex};

/// How often a record is replayed before its next letter is stopped.
pub const DEFAULT_REPLAYS_MAX: u32 = 3;

/// The name has the prefix of the dead-letter topic, so the ACLs and topic policies of a team usually cover it.
pub fn default_state_topic(topic: &str) -> String {
    format!("{topic}.replays")
}

/// The letters that a command works on.
pub struct Selection {
    /// The dead-letter topic.
    pub topic: String,
    pub state_topic: String,
    pub replays_max: u32,
    /// A replay of an earlier round does not count. An ordinary replay is round 0.
    pub round: u32,
    /// A partition of the dead-letter topic.
    pub partition: Option<PartitionIndex>,
    /// Offsets of the dead-letter topic.
    pub offsets: Range<Offset>,
    /// Timestamps of letters.
    pub times: Range<Ms>,
    /// All origin topics if empty.
    pub origins: Vec<String>,
    pub group: Option<String>,
    /// A part of the exception's class or message, in any case.
    pub error: Option<String>,
}

impl Selection {
    pub fn all(topic: &str) -> Selection {
        Selection {
            topic: topic.to_owned(),
            state_topic: default_state_topic(topic),
            replays_max: DEFAULT_REPLAYS_MAX,
            round: 0,
            partition: None,
            offsets: 0..Offset::MAX,
            times: Ms::MIN..Ms::MAX,
            origins: Vec::new(),
            group: None,
            error: None,
        }
    }

    fn matches(&self, letter: &Letter) -> bool {
        let has_text = |wanted: &String| {
            let wanted = wanted.to_lowercase();
            [&letter.exception, &letter.reason]
                .into_iter()
                .flatten()
                .any(|it| it.to_lowercase().contains(&wanted))
        };
        (self.origins.is_empty() || self.origins.iter().any(|it| **it == *letter.origin.topic))
            && (self.group.is_none() || self.group == letter.group)
            && self.error.as_ref().is_none_or(has_text)
    }
}

/// The records of a dead-letter topic that are no letters.
#[derive(Default)]
pub struct Unrecognized {
    pub count: u64,
    pub first: Option<(PartitionIndex, Offset, Unreadable)>,
}

impl Unrecognized {
    fn add(&mut self, partition: PartitionIndex, offset: Offset, why: Unreadable) {
        self.count += 1;
        self.first.get_or_insert((partition, offset, why));
    }

    pub fn warning(&self) -> Option<String> {
        let (partition, offset, why) = self.first?;
        let subject = if self.count == 1 { "record is" } else { "records are" };
        Some(format!(
            "{} {subject} not recognized, and cannot be replayed. The first, at offset {offset} of partition {partition}, {why}",
            self.count
        ))
    }
}

/// Names the permission on `topic` that a denied request has needed.
fn needing(operation: &str, topic: &str) -> impl Fn(AdminError) -> AdminError {
    move |error| match error {
        AdminError::Kafka(error) if error.code == ErrorCode::TopicAuthorizationFailed => {
            denial(operation, topic)
        }
        other => other,
    }
}

fn denial(operation: &str, topic: &str) -> AdminError {
    let why = format!("The {operation} permission on topic {topic} is missing");
    KafkaError::new(ErrorCode::TopicAuthorizationFailed, why).into()
}
