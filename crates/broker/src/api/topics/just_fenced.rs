//! Brokers that were fenced a moment ago.
//!
//! Clients are told of them for three seconds more, or until they are back. Kafka's controller gives a silent broker up only after nine
//! seconds; ours does so at once, and that is too soon for librdkafka. It drops a broker that an answer lacks, and with it the partitions
//! that the same answer has just given to another one, which it notices a second later. If it waits for that broker as a coordinator
//! meanwhile, it may wait until any of its connections ends, which can take minutes.
//!
//! One that was stopped in order is named no longer than Kafka names it.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::metadata::{MetadataDelta, MetadataImage};
use crate::types::NodeId;

/// How long they are named: until clients that had to wait for an answer of theirs have asked for the next leader.
const NAMED_FOR: Duration = Duration::from_secs(3);

/// When brokers were fenced, as far as that matters still.
#[derive(Default)]
pub struct JustFenced(Mutex<BTreeMap<NodeId, Instant>>);

impl JustFenced {
    /// To be called with every change of the metadata.
    pub fn note(&self, delta: &MetadataDelta, image: &MetadataImage) {
        for &id in &delta.brokers {
            let Some(before) = delta.before.brokers().get(id) else { continue };
            let has_died =
                image.brokers().get(id).is_some_and(|broker| broker.fenced && !broker.in_controlled_shutdown);
            if !has_died {
                self.0.lock().remove(&id);
            } else if !before.fenced {
                self.0.lock().insert(id, Instant::now());
            }
        }
    }

    /// Those that are named still.
    pub(super) fn named(&self) -> Vec<NodeId> {
        let mut fenced = self.0.lock();
        fenced.retain(|_, since| since.elapsed() < NAMED_FOR);
        fenced.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;
    use crate::api::test_image::image;
    use crate::schema::metadata::{BrokerRegistrationChangeRecord, MetadataRecord, RegisterBrokerRecord};

    #[tokio::test(start_paused = true)]
    async fn who_was_fenced_is_named_for_a_moment_or_until_it_is_back() {
        let mut image = image(&[], &[]);
        let just_fenced = JustFenced::default();
        let mut change = |fenced| {
            let mut delta = MetadataDelta::from(&image);
            let record = BrokerRegistrationChangeRecord { broker_id: 1, fenced, ..Default::default() };
            image.apply(&record.into(), &mut delta).unwrap();
            just_fenced.note(&delta, &image);
        };
        assert!(just_fenced.named().is_empty());
        change(1);
        assert_eq!(just_fenced.named(), [1]);
        sleep(NAMED_FOR).await;
        assert!(just_fenced.named().is_empty());
        change(-1);
        change(1);
        change(1);
        assert_eq!(just_fenced.named(), [1]);
        change(-1);
        assert!(just_fenced.named().is_empty());
        change(1);
        // Who has only now heard of the cluster does not know when that was.
        let late = JustFenced::default();
        late.note(&MetadataDelta::of_snapshot(&MetadataImage::empty(), &image), &image);
        assert!(late.named().is_empty());
    }

    #[test]
    fn who_stops_in_order_is_not_named_and_who_begins_anew_is() {
        let named_after = |records: &[MetadataRecord]| {
            let (mut image, just_fenced) = (image(&[], &[]), JustFenced::default());
            for record in records {
                let mut delta = MetadataDelta::from(&image);
                image.apply(record, &mut delta).unwrap();
                just_fenced.note(&delta, &image);
            }
            just_fenced.named()
        };
        let change = |fenced, in_controlled_shutdown| {
            let broker_id = 1;
            let none = BrokerRegistrationChangeRecord::default();
            let record = BrokerRegistrationChangeRecord { broker_id, fenced, in_controlled_shutdown, ..none };
            MetadataRecord::from(record)
        };
        let anew = RegisterBrokerRecord { broker_id: 1, broker_epoch: 7, fenced: true, ..Default::default() };
        let anew = MetadataRecord::from(anew);
        assert_eq!(named_after(&[change(1, 0)]), [1]);
        assert!(named_after(&[change(0, 1), change(1, 0)]).is_empty());
        assert!(named_after(&[change(0, 1), change(1, 0), anew.clone()]).is_empty());
        assert_eq!(named_after(&[change(1, 0), anew.clone()]), [1]);
        assert_eq!(named_after(&[anew]), [1], "it was started again before anybody missed it");
    }
}
