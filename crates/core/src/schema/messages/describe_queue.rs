//! The private RPCs that report a share group's records.
//!
//! A client sends [`DescribeQueueRequest`] to the group's coordinator, which sends [`DescribeSharePartitionsRequest`] to the leaders.

use std::sync::Arc;

use uuid::Uuid;

message! {
    /// The share group to describe.
    DescribeQueueRequest [0] flexible [0+] {
        group_id: String, [0+];
    }
}

message! {
    /// Every partition of the topics in which the group has a position. `now_ms` is the coordinator's wall clock.
    /// `dead_letter_topic` is empty if the client may not describe it. `dead_letters` counts its records, and is -1 if that is unknown.
    DescribeQueueResponse [0] flexible [0+] {
        error_code: i16, [0+];
        now_ms: i64, [0+];
        partitions: Vec<DescribedQueuePartition>, [0+];
        has_dead_letter_topic: bool, [0+];
        dead_letter_topic: Arc<str>, [0+];
        dead_letters: i64, [0+], default -1;
    }
}

structure! {
    /// A part of [`DescribeQueueResponse`].
    DescribedQueuePartition {
        topic: Arc<str>, [0+];
        partition: i32, [0+];
        status: SharePartitionStatus, [0+];
    }
}

message! {
    /// A leader limits its reads for one request, and spends them on the first partitions.
    DescribeSharePartitionsRequest [0] flexible [0+] {
        groups: Vec<Arc<str>>, [0+];
        partitions: Vec<SharePartitionQuery>, [0+];
    }
}

structure! {
    /// `group` is an index into the request's groups. `is_added` marks a partition that the topic has gained since the group's last
    /// heartbeat, which the group will read from its first record. `last_oldest` is the oldest unsettled offset that the sender knows
    /// of, or -1. With `has_timestamp`, the leader does not look that offset up again.
    SharePartitionQuery {
        group: i32, [0+];
        topic_id: Uuid, [0+];
        partition: i32, [0+];
        is_added: bool, [0+];
        last_oldest: i64, [0+], default -1;
        has_timestamp: bool, [0+];
    }
}

message! {
    /// One status for each partition of the request, in the same order.
    DescribeSharePartitionsResponse [0] flexible [0+] {
        error_code: i16, [0+];
        partitions: Vec<SharePartitionStatus>, [0+];
    }
}

structure! {
    /// With an error the group's state is unknown, and only the offsets of the log and the timestamp may be set.
    ///
    /// `log_end` is the high watermark, and `readable_end` is where an open transaction or `log_end` stops this group. The group has
    /// settled everything before `start`, and was never given anything from `end` on. Until it `has_started`, both are where
    /// `share.auto.offset.reset` would start it now. The counts are of the records between them.
    SharePartitionStatus {
        error_code: i16, [0+];
        log_start: i64, [0+], default -1;
        log_end: i64, [0+], default -1;
        readable_end: i64, [0+], default -1;
        oldest_timestamp: i64, [0+], default -1;
        has_started: bool, [0+];
        start: i64, [0+], default -1;
        end: i64, [0+], default -1;
        available: i64, [0+];
        acquired: i64, [0+];
        backing_off: i64, [0+];
        awaiting_dead_letter: i64, [0+];
        is_at_lock_limit: bool, [0+];
        is_at_backoff_limit: bool, [0+];
        is_oldest_backing_off: bool, [0+];
        next_redelivery_in_ms: i64, [0+], default -1;
        holders: Vec<RecordHolder>, [0+];
        dead_letter_failure_ms: i64, [0+], default -1;
        dead_letter_failure: String, [0+];
    }
}

structure! {
    /// One of the members that hold the most records of a partition.
    RecordHolder {
        member_id: Arc<str>, [0+];
        records: i64, [0+];
    }
}

impl SharePartitionStatus {
    pub fn is_known(&self) -> bool {
        self.error_code == 0
    }

    /// The offset from which the oldest unsettled record is searched.
    pub fn oldest_offset(&self) -> i64 {
        self.start.max(self.log_start)
    }

    /// The records that were released or never delivered, and that retention has not deleted.
    pub fn waiting(&self) -> i64 {
        self.waiting_before(self.log_end)
    }

    /// The waiting records that no open transaction holds back.
    pub fn deliverable(&self) -> i64 {
        self.waiting_before(self.readable_end)
    }

    fn waiting_before(&self, offset: i64) -> i64 {
        let undelivered = offset.saturating_sub(self.end.max(self.log_start)).max(0);
        self.retained(self.available).saturating_add(undelivered)
    }

    pub fn retained_backing_off(&self) -> i64 {
        self.retained(self.backing_off)
    }

    /// The state follows the log start offset only when a member fetches, so it can still count deleted records.
    fn retained(&self, count: i64) -> i64 {
        count.min(self.end.saturating_sub(self.log_start)).max(0)
    }

    pub fn unsettled(&self) -> i64 {
        [self.acquired, self.retained_backing_off(), self.awaiting_dead_letter]
            .into_iter()
            .fold(self.waiting(), i64::saturating_add)
    }

    /// The age of the oldest unsettled record: 0 if there is none, and `None` if its timestamp is unknown.
    pub fn oldest_age_ms(&self, now_ms: i64) -> Option<i64> {
        if self.unsettled() == 0 {
            return Some(0);
        }
        (self.oldest_timestamp >= 0).then(|| now_ms.saturating_sub(self.oldest_timestamp).max(0))
    }
}

wire_message! { request DescribeQueueRequest, key 10032, response DescribeQueueResponse }
wire_message! { response DescribeQueueResponse }
wire_message! { request DescribeSharePartitionsRequest, key 10033, response DescribeSharePartitionsResponse }
wire_message! { response DescribeSharePartitionsResponse }

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_records_and_open_transactions_are_not_deliverable() {
        let status = |log_start| SharePartitionStatus {
            log_start,
            log_end: 100,
            readable_end: 90,
            start: 10,
            end: 20,
            available: 6,
            backing_off: 4,
            ..Default::default()
        };
        let figures = |it: SharePartitionStatus| (it.waiting(), it.deliverable(), it.unsettled());
        assert_eq!(figures(status(0)), (86, 76, 90));
        assert_eq!(figures(status(50)), (50, 40, 50));
        assert_eq!(figures(status(100)), (0, 0, 0));
        assert_eq!((status(0).oldest_age_ms(7), status(100).oldest_age_ms(7)), (None, Some(0)));
    }
}
