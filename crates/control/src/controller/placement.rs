//! Which brokers get the replicas of new partitions: Kafka's striped placement (pure).
//!
//! Brokers are listed by rack. Each partition begins at the next rack and takes one broker of each rack in turn, so that
//! leaders and replicas spread over racks and brokers evenly. The first replica is never a fenced broker; fenced ones
//! come last in their rack. After as many partitions as there are unfenced brokers the order is shuffled, lest the same
//! assignments repeat.
//!
//! With a [`LeaderRack`], every partition begins at that rack, and only the other racks take turns.

use std::collections::BTreeMap;

use crate::types::{NodeId, Rng};

/// A broker that may get replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsableBroker {
    /// Its id.
    pub id: NodeId,
    /// Its rack.
    pub rack: Option<String>,
    /// True if it may not lead now.
    pub fenced: bool,
}

/// The rack that should lead the new partitions. It has no effect unless it has an unfenced broker.
pub(super) struct LeaderRack<'a> {
    pub(super) name: &'a str,
    /// How many of the topic's existing partitions prefer each broker as their leader.
    pub(super) existing: BTreeMap<NodeId, usize>,
}

/// Brokers that are dealt out in turn; each round begins one further.
#[derive(Default)]
struct Stripe {
    brokers: Vec<NodeId>,
    dealt: usize,
    offset: usize,
    round: usize,
}

impl Stripe {
    fn start(&mut self, rng: &mut Rng) {
        self.brokers.sort_unstable();
        if !self.brokers.is_empty() {
            self.offset = rng.below(self.brokers.len() as u64) as usize;
        }
    }

    fn next(&mut self, round: usize) -> Option<NodeId> {
        let len = self.brokers.len();
        if len == 0 {
            return None;
        }
        if self.round != round {
            (self.round, self.dealt) = (round, 0);
            self.offset = (self.offset + 1) % len;
        }
        if self.dealt == len {
            return None;
        }
        self.dealt += 1;
        Some(self.brokers[(self.dealt - 1 + self.offset) % len])
    }
}

#[derive(Default)]
struct Rack {
    unfenced: Stripe,
    fenced: Stripe,
}

impl Rack {
    fn next(&mut self, round: usize) -> Option<NodeId> {
        self.unfenced.next(round).or_else(|| self.fenced.next(round))
    }
}

fn shuffle<T>(items: &mut [T], rng: &mut Rng) {
    for at in (1..items.len()).rev() {
        items.swap(at, rng.below(at as u64 + 1) as usize);
    }
}

/// Replicas for `partitions` new partitions, `replication_factor` each, the preferred leader first.
///
/// # Errors
///
/// In Kafka's words, if there are too few brokers or all are fenced.
pub fn place(
    brokers: impl IntoIterator<Item = UsableBroker>,
    partitions: usize,
    replication_factor: i16,
    rng: &mut Rng,
) -> Result<Vec<Vec<NodeId>>, String> {
    place_with(brokers, partitions, replication_factor, None, rng)
}

/// [`place`] with the preferred leaders in `leader_rack`.
pub(super) fn place_with(
    brokers: impl IntoIterator<Item = UsableBroker>,
    partitions: usize,
    replication_factor: i16,
    leader_rack: Option<LeaderRack<'_>>,
    rng: &mut Rng,
) -> Result<Vec<Vec<NodeId>>, String> {
    let mut by_rack: BTreeMap<Option<String>, Rack> = BTreeMap::new();
    let mut total = 0usize;
    // How many of the partitions each unfenced broker leads.
    let mut leads: BTreeMap<NodeId, usize> = BTreeMap::new();
    for broker in brokers {
        let rack = by_rack.entry(broker.rack).or_default();
        total += 1;
        if broker.fenced {
            rack.fenced.brokers.push(broker.id);
        } else {
            leads.insert(broker.id, 0);
            rack.unfenced.brokers.push(broker.id);
        }
    }
    let unfenced = leads.len();
    let Some(replicas) = usize::try_from(replication_factor).ok().filter(|r| *r > 0) else {
        return Err(format!(
            "Invalid replication factor {replication_factor}: the replication factor must be positive."
        ));
    };
    if unfenced == 0 {
        return Err(
            "All brokers are currently fenced, or have all their log directories cordoned.".to_owned()
        );
    }
    if replicas > total {
        return Err(format!(
            "The target replication factor of {replicas} cannot be reached because only {total} broker(s) are \
             registered or some brokers have all their log directories cordoned."
        ));
    }
    let leading = leader_rack.and_then(|wanted| {
        let can_lead = |(name, rack): (&Option<String>, &Rack)| {
            name.as_deref() == Some(wanted.name) && !rack.unfenced.brokers.is_empty()
        };
        Some((by_rack.iter().position(can_lead)?, wanted.existing))
    });
    let mut racks: Vec<Rack> = by_rack.into_values().collect();
    for rack in &mut racks {
        rack.unfenced.start(rng);
        rack.fenced.start(rng);
    }
    if let Some((at, existing)) = leading {
        racks.swap(0, at);
        return Ok(place_led_from_first(&mut racks, &existing, partitions, replicas, rng));
    }
    let first = rng.below(racks.len() as u64) as usize;
    let mut placed = Vec::with_capacity(partitions);
    // Kafka counts rounds anew after a shuffle, and passes over whoever had its turn in the round of the same number before.
    for round in 0..partitions {
        if round > 0 && unfenced > 1 && round.is_multiple_of(unfenced) {
            shuffle(&mut racks, rng);
            for rack in &mut racks {
                shuffle(&mut rack.unfenced.brokers, rng);
                shuffle(&mut rack.fenced.brokers, rng);
            }
        }
        let first = (first + round) % racks.len();
        let mut chosen = place_one(&mut racks, first, round, replicas);
        let_the_idlest_lead(&mut chosen, &mut leads);
        placed.push(chosen);
    }
    Ok(placed)
}

/// The unfenced brokers of the first rack lead in turn, beginning with those that lead the fewest `existing` partitions.
fn place_led_from_first(
    racks: &mut [Rack],
    existing: &BTreeMap<NodeId, usize>,
    partitions: usize,
    replicas: usize,
    rng: &mut Rng,
) -> Vec<Vec<NodeId>> {
    racks[0].unfenced.offset = 0;
    shuffle(&mut racks[1..], rng);
    let place_next = |round: usize| {
        let leaders = &mut racks[0].unfenced.brokers;
        if round.is_multiple_of(leaders.len()) {
            shuffle(leaders, rng);
            leaders.sort_by_key(|id| existing.get(id));
        }
        if racks.len() > 1 {
            racks[1..].rotate_left(1);
        }
        let mut chosen = place_one(racks, 0, round, replicas);
        // An election takes the first ISR member in this order, so the leadership stays in the rack when one broker fails.
        chosen.sort_by_key(|id| !racks[0].unfenced.brokers.contains(id));
        chosen
    };
    (0..partitions).map(place_next).collect()
}

/// Puts the replica first whose broker leads least so far. In Kafka the same broker of a rack leads each time where there are as many
/// racks as brokers in each: three of nine lead all.
fn let_the_idlest_lead(replicas: &mut [NodeId], leads: &mut BTreeMap<NodeId, usize>) {
    let counts = replicas.iter().enumerate().filter_map(|(at, id)| Some((*leads.get(id)?, at)));
    if let Some((count, at)) = counts.min() {
        leads.insert(replicas[at], count + 1);
        replicas.swap(0, at);
    }
}

fn place_one(racks: &mut [Rack], first: usize, round: usize, replicas: usize) -> Vec<NodeId> {
    let count = racks.len();
    let mut chosen = Vec::with_capacity(replicas);
    // The leader: the first rack from `first` on with somebody who may lead.
    let mut leader_rack = None;
    for step in 0..count {
        let at = (first + step) % count;
        if let Some(leader) = racks[at].unfenced.next(round) {
            chosen.push(leader);
            leader_rack = Some(at);
            break;
        }
    }
    // The others: one from each rack in turn, passing over the leader's rack the first time.
    let mut at = first;
    let mut passes = 0;
    while chosen.len() < replicas && passes <= replicas * count + count {
        if leader_rack == Some(at) {
            leader_rack = None;
        } else if let Some(follower) = racks[at].next(round) {
            chosen.push(follower);
        }
        at = (at + 1) % count;
        passes += 1;
    }
    chosen
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::types::Rng;

    fn broker(id: NodeId, rack: Option<&str>, fenced: bool) -> UsableBroker {
        UsableBroker { id, rack: rack.map(str::to_owned), fenced }
    }

    #[test]
    fn errors_are_in_kafkas_words() {
        let mut rng = Rng::new(1);
        let mut place = |brokers: Vec<UsableBroker>, rf| place(brokers, 1, rf, &mut rng).unwrap_err();
        assert_eq!(
            place(vec![broker(1, None, true)], 1),
            "All brokers are currently fenced, or have all their log directories cordoned."
        );
        assert_eq!(
            place(vec![broker(1, None, false)], 3),
            "The target replication factor of 3 cannot be reached because only 1 broker(s) are registered or some \
             brokers have all their log directories cordoned."
        );
    }

    proptest! {
        #[test]
        fn replicas_are_distinct_and_in_as_many_racks_as_there_are(
            seed: u64,
            racks in prop::collection::vec(0..3u8, 1..8),
            fenced in prop::collection::vec(any::<bool>(), 8),
            partitions in 0..40usize,
        ) {
            let brokers: Vec<UsableBroker> = racks
                .iter()
                .zip(&fenced)
                .enumerate()
                .map(|(id, (rack, fenced))| broker(id as NodeId, Some(&rack.to_string()), *fenced && id > 0))
                .collect();
            let replicas = brokers.len().min(3);
            let placed =
                place(brokers.clone(), partitions, replicas as i16, &mut Rng::new(seed)).unwrap();
            prop_assert_eq!(placed.len(), partitions);
            let all_racks: BTreeSet<u8> = racks.iter().copied().collect();
            for replicas_of_one in &placed {
                let mut sorted = replicas_of_one.clone();
                sorted.sort_unstable();
                sorted.dedup();
                prop_assert_eq!(sorted.len(), replicas);
                prop_assert!(!brokers[replicas_of_one[0] as usize].fenced, "a fenced broker leads");
                let theirs: BTreeSet<u8> = sorted.iter().map(|id| racks[*id as usize]).collect();
                prop_assert_eq!(theirs.len(), replicas.min(all_racks.len()));
            }
        }

        #[test]
        fn brokers_in_racks_of_their_own_lead_and_hold_the_same(
            seed: u64,
            count in 1..6usize,
            replicas in 1..4usize,
        ) {
            let replicas = replicas.min(count);
            let brokers = (0..count).map(|id| broker(id as NodeId, Some(&id.to_string()), false));
            let placed = place(brokers, 20 * count, replicas as i16, &mut Rng::new(seed)).unwrap();
            for id in 0..count as NodeId {
                let leads = placed.iter().filter(|on| on[0] == id).count();
                let holds = placed.iter().filter(|on| on.contains(&id)).count();
                prop_assert_eq!((leads, holds), (20, 20 * replicas));
            }
        }

        #[test]
        fn brokers_in_racks_of_the_same_size_lead_the_same(
            seed: u64,
            racks in 1..5usize,
            each in 1..5usize,
            replicas in 1..4usize,
            partitions in 1..60usize,
        ) {
            let count = racks * each;
            let brokers = (0..count).map(|id| broker(id as NodeId, Some(&(id % racks).to_string()), false));
            let replicas = replicas.min(count) as i16;
            let placed = place(brokers, partitions, replicas, &mut Rng::new(seed)).unwrap();
            for id in 0..count as NodeId {
                let leads = placed.iter().filter(|on| on[0] == id).count();
                let even = partitions / count..=partitions.div_ceil(count);
                prop_assert!(even.contains(&leads), "{id} leads {leads} of {partitions}");
            }
        }
    }
}
