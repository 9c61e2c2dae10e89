//! The simple assignor, which shares as Kafka's does: each partition has as many readers as it takes for nobody to be idle, and
//! members have equally many partitions, give or take one. Who has something keeps it where that fits in. Members that do not all
//! want the same topics share each topic by itself.
//!
//! The cost is that of the members' subscriptions and of the partitions, with a logarithm at most: not of every member with
//! every partition, for share groups have many of both.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use crate::coordinator::group::modern::quota::Quota;
use crate::coordinator::group::modern::{Partitions, TopicIdPartition};
use crate::types::{CollectBTree, PartitionIndex, TopicId};

/// A member, as the assignor sees it.
pub(super) struct Reader {
    /// The topics that it subscribes to.
    pub(super) topics: Vec<TopicId>,
    /// What it was to read until now.
    pub(super) had: Partitions,
}

/// The partitions that can be read, by topic.
pub(super) type Ready = BTreeMap<TopicId, Vec<PartitionIndex>>;

/// What each of `readers`, in their order, is to read.
pub(super) fn assign(readers: &[Reader], ready: &Ready) -> Vec<Partitions> {
    let Some(first) = readers.first() else { return Vec::new() };
    let given = if readers.iter().all(|reader| reader.topics == first.topics) {
        let all: Vec<&Reader> = readers.iter().collect();
        share_out(&first.topics, &all, ready)
    } else {
        let mut subscribers: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
        for (at, reader) in readers.iter().enumerate() {
            for &id in &reader.topics {
                subscribers.entry(id).or_default().push(at);
            }
        }
        let mut given = vec![Vec::new(); readers.len()];
        for (&id, of) in &subscribers {
            let all: Vec<&Reader> = of.iter().map(|&at| &readers[at]).collect();
            for (&at, share) in of.iter().zip(share_out(&[id], &all, ready)) {
                given[at].extend(share);
            }
        }
        given
    };
    given.into_iter().map(|share| share.into_iter().collect()).collect()
}

/// Shares the partitions of `topics` out to `readers`, who all want all of them.
fn share_out(topics: &[TopicId], readers: &[&Reader], ready: &Ready) -> Vec<Vec<TopicIdPartition>> {
    let mut shares: Vec<Vec<TopicIdPartition>> = vec![Vec::new(); readers.len()];
    let of_topic = |&id: &TopicId| ready.get(&id).into_iter().flatten().map(move |&index| (id, index));
    let mut read_by: BTreeMap<TopicIdPartition, usize> =
        topics.iter().flat_map(of_topic).map(|one| (one, 0)).collect_btree();
    if read_by.is_empty() {
        return shares;
    }
    let readers_each = readers.len().div_ceil(read_by.len());
    let mut quota = Quota::new(readers_each * read_by.len(), readers.len());
    for (reader, share) in readers.iter().zip(&mut shares) {
        for one in topics.iter().flat_map(|&id| reader.had.of(id)) {
            let Some(count) = read_by.get_mut(&one) else { continue };
            if *count < readers_each && quota.take(share.len()) {
                *count += 1;
                share.push(one);
            }
        }
    }

    // What too few read goes to who has least; the first of them, so that it is the same every time.
    let mut least: BinaryHeap<Reverse<(usize, usize)>> =
        shares.iter().enumerate().map(|(at, share)| Reverse((share.len(), at))).collect();
    let mut asked = Vec::new();
    for (&one, &count) in &read_by {
        let mut missing = readers_each - count;
        while missing > 0 {
            let Some(Reverse((has, at))) = least.pop() else { break };
            // Where there is one reader for each nobody has it yet, and shares may be long; otherwise they are short.
            let reads = count > 0 && shares[at].contains(&one);
            if !reads {
                shares[at].push(one);
                missing -= 1;
            }
            asked.push(Reverse((has + usize::from(!reads), at)));
        }
        least.extend(asked.drain(..));
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(id: u128) -> TopicId {
        TopicId(uuid::Uuid::from_u128(id))
    }

    fn ready(sizes: &[(u128, PartitionIndex)]) -> Ready {
        sizes.iter().map(|&(id, size)| (topic(id), (0..size).collect())).collect()
    }

    /// Members that read these topics and had nothing.
    fn new(subscriptions: &[&[u128]]) -> Vec<Reader> {
        let reader = |of: &&[u128]| Reader {
            topics: of.iter().map(|&id| topic(id)).collect(),
            had: Partitions::none(),
        };
        subscriptions.iter().map(reader).collect()
    }

    /// Assigns, checks what always holds, and leaves everybody with what it got. -> how many partitions each has
    fn sizes(readers: &mut [Reader], ready: &Ready) -> Vec<usize> {
        let assigned = assign(readers, ready);
        for (reader, own) in readers.iter().zip(&assigned) {
            assert!(own.iter().all(|one| reader.topics.contains(&one.0)), "only what it wants");
            let could = reader.topics.iter().any(|id| ready.get(id).is_some_and(|of| !of.is_empty()));
            assert_eq!(own.is_empty(), !could, "nobody is idle who need not be");
        }
        for (&id, partitions) in ready {
            let read_by =
                |&index: &PartitionIndex| assigned.iter().filter(|own| own.contains((id, index))).count();
            let counts: Vec<usize> = partitions.iter().map(read_by).collect();
            assert!(counts.iter().all(|count| *count == counts[0]), "partitions have equally many readers");
            let is_wanted = readers.iter().any(|reader| reader.topics.contains(&id));
            assert!(counts.iter().all(|count| (*count > 0) == is_wanted), "what is wanted is read");
        }
        for (reader, own) in readers.iter_mut().zip(&assigned) {
            reader.had = own.clone();
        }
        assigned.iter().map(Partitions::len).collect()
    }

    #[test]
    fn partitions_are_spread_and_nobody_is_idle() {
        assert_eq!(sizes(&mut new(&[&[1][..]; 3]), &ready(&[(1, 6)])), [2, 2, 2]);
        assert_eq!(sizes(&mut new(&[&[1, 2][..]; 3]), &ready(&[(1, 1), (2, 2)])), [1, 1, 1]);
        assert_eq!(sizes(&mut new(&[&[], &[1]]), &ready(&[(1, 2)])), [0, 2]);
        assert_eq!(sizes(&mut new(&[&[1], &[2]]), &ready(&[(1, 0)])), [0, 0]);
        assert!(assign(&[], &ready(&[(1, 2)])).is_empty());
    }

    #[test]
    fn each_partition_has_as_many_readers_as_the_others() {
        assert_eq!(sizes(&mut new(&[&[1][..]; 3]), &ready(&[(1, 2)])), [2, 1, 1]);
        assert_eq!(sizes(&mut new(&[&[1][..]; 5]), &ready(&[(1, 4)])), [2, 2, 2, 1, 1]);
    }

    #[test]
    fn who_wants_other_topics_shares_each_by_itself() {
        assert_eq!(sizes(&mut new(&[&[1], &[1, 2]]), &ready(&[(1, 1), (2, 2)])), [1, 3]);
        assert_eq!(sizes(&mut new(&[&[1], &[2], &[1, 2]]), &ready(&[(1, 4), (2, 4)])), [2, 2, 4]);
    }

    /// How many partitions members had and lost.
    fn lost(had: &[Partitions], now: &[Reader]) -> usize {
        let of_one = |(had, reader): (&Partitions, &Reader)| {
            had.iter().filter(|&one| !reader.had.contains(one)).count()
        };
        had.iter().zip(now).map(of_one).sum()
    }

    #[test]
    fn who_has_something_keeps_it_when_others_come_and_go() {
        let all =
            |readers: &[Reader]| -> Vec<Partitions> { readers.iter().map(|one| one.had.clone()).collect() };
        for (members, partitions) in [(50, 7), (7, 50), (14, 12)] {
            let ready = ready(&[(1, partitions)]);
            let mut readers = new(&vec![&[1][..]; members]);
            sizes(&mut readers, &ready);
            let had = all(&readers);
            readers.insert(0, new(&[&[1]]).remove(0));
            sizes(&mut readers, &ready);
            assert!(lost(&had, &readers[1..]) <= readers[0].had.len(), "only what the new one gets moves");
            readers.remove(0);
            let had = all(&readers);
            sizes(&mut readers, &ready);
            assert_eq!(lost(&had, &readers), 0, "there is more for each");
        }
    }
}
