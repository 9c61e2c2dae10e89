//! Counts the records of a share group that are waiting, in flight, backing off and dead.

use std::collections::BTreeMap;

use serde::Serialize;

use super::group_control::query_coordinator;
use super::group_offsets::Position;
use super::items::Partition;
use super::record::scan::first_timestamps;
use super::{AdminClient, AdminError};
use crate::schema::messages::describe_queue::DescribeQueueRequest;
pub use crate::schema::messages::describe_queue::SharePartitionStatus;
use crate::types::{CollectBTree, ErrorCode, Ms};

const OLDER_COORDINATOR: &str = "the group's coordinator is Apache Kafka or an older ottla release";

/// What the leaders report about a share group.
pub struct QueueReport {
    /// The coordinator's wall clock.
    pub now_ms: Ms,
    pub partitions: BTreeMap<Partition, SharePartitionStatus>,
    pub dead_letters: DeadLetters,
}

/// The group's dead-letter topic, and the records in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeadLetters {
    /// The count is unknown while a partition of the topic has no leader that responds.
    InTopic(String, Option<i64>),
    NoTopic,
    /// The user may not describe the topic.
    Hidden,
    Unreported,
}

impl DeadLetters {
    pub fn topic(&self) -> Option<&str> {
        if let DeadLetters::InTopic(name, _) = self { Some(name) } else { None }
    }

    pub fn count(&self) -> Option<i64> {
        if let DeadLetters::InTopic(_, count) = self { *count } else { None }
    }

    /// Why there is no count.
    pub fn note(&self) -> Option<String> {
        let why: &str = match self {
            DeadLetters::InTopic(_, Some(_)) => return None,
            DeadLetters::InTopic(name, None) => &format!("a leader of {name} does not respond"),
            DeadLetters::NoTopic => "the group has no dead-letter topic, so it discards them",
            DeadLetters::Hidden => "that needs Describe on the dead-letter topic",
            DeadLetters::Unreported => OLDER_COORDINATOR,
        };
        Some(format!("Dead records are not counted: {why}."))
    }
}

/// The records of one partition or of the whole group. `None` stands for an unknown figure. The names are those of the JSON output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct QueueFigures {
    /// The sum of the next four.
    pub unsettled: Option<i64>,
    pub waiting: Option<i64>,
    pub in_flight: Option<i64>,
    pub backing_off: Option<i64>,
    pub awaiting_dead_letter: Option<i64>,
    /// 0 if no record is unsettled.
    pub oldest_unsettled_age_ms: Option<Ms>,
}

#[derive(Default, Serialize)]
pub struct PartitionQueue {
    #[serde(flatten)]
    pub figures: QueueFigures,
    /// Why dead letters cannot be written.
    pub dead_letter_error: Option<String>,
    /// Why the counts by state are unknown.
    pub unknown_because: Option<String>,
}

/// The figures that `groups describe` and the console show.
pub struct Queue {
    pub partitions: BTreeMap<Partition, PartitionQueue>,
    pub dead_letters: DeadLetters,
}

/// Returns `None` if the coordinator is Apache Kafka or an older release.
pub async fn report(client: &AdminClient, group: &str) -> Result<Option<QueueReport>, AdminError> {
    let request = DescribeQueueRequest { group_id: group.to_owned() };
    let Some(response) = query_coordinator(client, group, &request, |it| it.error_code).await? else {
        return Ok(None);
    };
    let dead_letters = match (response.has_dead_letter_topic, &*response.dead_letter_topic) {
        (false, _) => DeadLetters::NoTopic,
        (true, "") => DeadLetters::Hidden,
        (true, name) => {
            DeadLetters::InTopic(name.to_owned(), Some(response.dead_letters).filter(|it| *it >= 0))
        }
    };
    let partitions =
        response.partitions.into_iter().map(|it| ((it.topic.to_string(), it.partition), it.status));
    Ok(Some(QueueReport { now_ms: response.now_ms, partitions: partitions.collect_btree(), dead_letters }))
}

/// Why a leader has not reported the group's state.
pub(crate) fn unknown_because(status: &SharePartitionStatus) -> Option<String> {
    let code = ErrorCode::from_answer(status.error_code);
    let why = match code {
        ErrorCode::None => return None,
        ErrorCode::UnsupportedVersion => "the leader runs an older release",
        ErrorCode::LeaderNotAvailable => "the partition has no leader",
        ErrorCode::BrokerNotAvailable => "the leader does not respond",
        ErrorCode::NotLeaderOrFollower => "the leader is changing, or its log is offline",
        ErrorCode::CoordinatorNotAvailable => "the share coordinator is not available",
        ErrorCode::RequestTimedOut => "the leader reached its limit of time or reads for one request",
        ErrorCode::OffsetNotAvailable => "the group has not fetched yet, and starts by_duration",
        _ => return Some(format!("reading the share state failed with {}", code.name())),
    };
    Some(why.to_owned())
}

impl Queue {
    /// Combines the coordinator's `report` with the group's `positions`, whose lag stands in where no leader has reported.
    pub fn new(report: Option<&QueueReport>, positions: &BTreeMap<Partition, Position<'_>>) -> Queue {
        let mut partitions = BTreeMap::new();
        if let Some(report) = report {
            for (partition, status) in &report.partitions {
                partitions.insert(partition.clone(), PartitionQueue::of(status, report.now_ms));
            }
        }
        let unreported =
            if report.is_some() { "the group's state is being created" } else { OLDER_COORDINATOR };
        for (partition, position) in positions {
            let it = partitions.entry(partition.clone()).or_insert_with(|| PartitionQueue {
                unknown_because: Some(unreported.to_owned()),
                ..PartitionQueue::default()
            });
            if it.unknown_because.is_some() {
                it.figures.unsettled = position.lag;
                it.figures.oldest_unsettled_age_ms = position.lag.filter(|lag| *lag == 0);
            }
        }
        Queue {
            partitions,
            dead_letters: report.map_or(DeadLetters::Unreported, |it| it.dead_letters.clone()),
        }
    }

    /// Fetches the oldest record wherever no leader has reported the group's state. That needs Read on the topic.
    pub async fn fetch_missing_ages(
        &mut self,
        client: &AdminClient,
        positions: &BTreeMap<Partition, Position<'_>>,
    ) -> Result<(), AdminError> {
        let missing = self
            .partitions
            .iter()
            .filter(|(_, it)| it.unknown_because.is_some() && it.figures.unsettled > Some(0));
        let ranges: BTreeMap<_, _> = missing
            .filter_map(|(partition, _)| {
                let position = positions.get(partition)?;
                Some((partition.clone(), position.offset?..position.end_offset?))
            })
            .collect_btree();
        if ranges.is_empty() {
            return Ok(());
        }
        for (partition, timestamp) in first_timestamps(client, ranges).await? {
            if let Some(it) = self.partitions.get_mut(&partition) {
                it.figures.oldest_unsettled_age_ms =
                    timestamp.map(|ms| client.now().saturating_sub(ms).max(0));
            }
        }
        Ok(())
    }

    /// A total is unknown if it is unknown in any partition, because a partial sum would look like progress.
    pub fn total(&self) -> QueueFigures {
        let fold = |pick: fn(&QueueFigures) -> Option<i64>, combine: fn(i64, i64) -> i64| {
            self.partitions.values().try_fold(0, |total, it| Some(combine(total, pick(&it.figures)?)))
        };
        QueueFigures {
            unsettled: fold(|it| it.unsettled, i64::saturating_add),
            waiting: fold(|it| it.waiting, i64::saturating_add),
            in_flight: fold(|it| it.in_flight, i64::saturating_add),
            backing_off: fold(|it| it.backing_off, i64::saturating_add),
            awaiting_dead_letter: fold(|it| it.awaiting_dead_letter, i64::saturating_add),
            oldest_unsettled_age_ms: fold(|it| it.oldest_unsettled_age_ms, i64::max),
        }
    }

    /// One sentence for each cause of unknown figures.
    pub fn unknown_notes(&self) -> Vec<String> {
        self.notes(|it| &it.unknown_because, "The records by state are unknown in")
    }

    /// One sentence for each cause that keeps dead letters from being written.
    pub fn dead_letter_notes(&self) -> Vec<String> {
        self.notes(|it| &it.dead_letter_error, "Dead letters cannot be written for")
    }

    fn notes(&self, pick: fn(&PartitionQueue) -> &Option<String>, lead: &str) -> Vec<String> {
        let mut by_cause = BTreeMap::<&String, (&Partition, usize)>::new();
        for (partition, it) in &self.partitions {
            if let Some(cause) = pick(it) {
                by_cause.entry(cause).or_insert((partition, 0)).1 += 1;
            }
        }
        let note = |(cause, ((topic, index), count)): (&String, (&Partition, usize))| {
            let others = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
            format!("{lead} {topic}-{index}{others}: {cause}.")
        };
        by_cause.into_iter().map(note).collect()
    }
}

impl PartitionQueue {
    fn of(status: &SharePartitionStatus, now_ms: Ms) -> PartitionQueue {
        if !status.is_known() {
            return PartitionQueue { unknown_because: unknown_because(status), ..PartitionQueue::default() };
        }
        PartitionQueue {
            figures: QueueFigures {
                unsettled: Some(status.unsettled()),
                waiting: Some(status.waiting()),
                in_flight: Some(status.acquired),
                backing_off: Some(status.retained_backing_off()),
                awaiting_dead_letter: Some(status.awaiting_dead_letter),
                oldest_unsettled_age_ms: status.oldest_age_ms(now_ms),
            },
            dead_letter_error: (status.dead_letter_failure_ms >= 0)
                .then(|| status.dead_letter_failure.clone()),
            unknown_because: None,
        }
    }
}
