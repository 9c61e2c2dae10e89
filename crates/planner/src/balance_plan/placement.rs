//! The required moves: off the drained brokers, to the replication factor, and over the racks.

use std::cmp::Reverse;

use super::assignment::{Assignment, lowest};
use super::loads::Role;
use super::{Cause, Mobility, Obstacle, Placement};

impl Assignment<'_> {
    /// Empties the drained brokers and meets the replication factors. Returns the partitions for which that is impossible.
    pub(super) fn place(&mut self) -> Vec<(usize, Obstacle)> {
        let (mut order, mut unplaced) = (self.order.clone(), Vec::new());
        // The partitions with the least redundancy come first.
        order.sort_by_key(|index| Reverse(self.partitions[*index].lagging.len()));
        for index in order {
            let partition = &self.partitions[index];
            let is_leaving = partition.replicas.iter().any(|it| self.is_drained(*it));
            let is_placed = !is_leaving && partition.replicas.len() == partition.replication_factor;
            if is_placed || partition.mobility == Mobility::Fixed {
                continue;
            }
            self.select(index);
            let cause = if is_leaving { Cause::Drain } else { Cause::ReplicationFactor };
            match self.place_partition(index, cause) {
                Ok(None) => {}
                Ok(Some(kept)) => {
                    self.planned[index].is_free = false;
                    unplaced.push((index, Obstacle::LastInRack(kept)));
                }
                Err(obstacle) => {
                    self.restore(index);
                    unplaced.push((index, obstacle));
                }
            }
        }
        unplaced.sort_unstable_by_key(|(index, _)| *index);
        unplaced
    }

    fn is_drained(&self, broker: usize) -> bool {
        matches!(self.brokers[broker].placement, Placement::Drained | Placement::Lost)
    }

    /// True if the replica at `position` is on a lost broker, and no other replica stays in its rack. A lower replication factor keeps no
    /// offline replica.
    fn holds_rack(&self, index: usize, position: usize) -> bool {
        let (partition, replicas) = (&self.partitions[index], &self.planned[index].replicas);
        let Some(&broker) = replicas.get(position) else { return false };
        let stays_in_rack = |other: &usize| {
            *other != broker
                && self.brokers[*other].rack == self.brokers[broker].rack
                && self.brokers[*other].placement != Placement::Drained
        };
        self.brokers[broker].placement == Placement::Lost
            && partition.replication_factor >= partition.replicas.len()
            && !replicas.iter().any(stays_in_rack)
    }

    /// A move to a lower replication factor ends only when all its replicas are in sync. One that lags on a broker that is not open, as
    /// on an offline one, may never be.
    fn must_leave(&self, index: usize, broker: usize) -> bool {
        let partition = &self.partitions[index];
        self.is_drained(broker)
            || (partition.replication_factor < partition.replicas.len()
                && partition.lagging.contains(&broker)
                && self.brokers[broker].placement != Placement::Open)
    }

    /// Returns a lost broker whose replica has to stay.
    fn place_partition(&mut self, index: usize, cause: Cause) -> Result<Option<usize>, Obstacle> {
        let factor = self.partitions[index].replication_factor;
        while self.planned[index].replicas.len() > factor
            && let Some(position) = self.surplus_replica(index)
        {
            self.change(index, cause, |replicas| _ = replicas.remove(position));
        }
        let kept = self.planned[index]
            .replicas
            .iter()
            .filter(|it| self.brokers[**it].placement != Placement::Open && !self.must_leave(index, **it));
        let has_brokers = kept.count() + self.open.len() >= factor;
        let mut last_in_rack = None;
        for position in 0..factor {
            let replica = self.planned[index].replicas.get(position).copied();
            if replica.is_none_or(|it| self.must_leave(index, it)) {
                match (self.destination(index, position), replica) {
                    (Some(to), Some(_)) => self.replace(index, cause, position, to),
                    (Some(to), None) => self.change(index, cause, |replicas| replicas.push(to)),
                    (None, _) if self.holds_rack(index, position) => last_in_rack = replica,
                    (None, _) if has_brokers => return Err(Obstacle::NoDiskSpace),
                    (None, _) => return Err(Obstacle::TooFewBrokers),
                }
            }
        }
        let (lagging, replicas) = (&self.partitions[index].lagging, &self.planned[index].replicas);
        if replicas.first() != self.partitions[index].replicas.first()
            && let Some(leader @ 1..) = replicas.iter().position(|it| !lagging.contains(it))
        {
            self.change(index, cause, |replicas| replicas[..=leader].rotate_right(1));
        }
        Ok(last_in_rack)
    }

    /// The position of the replica that a partition with too many loses next.
    fn surplus_replica(&self, index: usize) -> Option<usize> {
        let (partition, replicas) = (&self.partitions[index], &self.planned[index].replicas);
        let offer = self.loads.offer(partition, Role::Follower, 0.0);
        lowest(0..replicas.len(), |&position| {
            let broker = replicas[position];
            (
                !partition.lagging.contains(&broker),
                !self.is_drained(broker),
                self.brokers[broker].placement == Placement::Open,
                Reverse(self.rack_peers(index, position, broker)),
                partition.replicas[0] == broker,
                -offer.relief(broker),
            )
        })
    }

    /// The best broker for a required replica at `position`: by rack, then by disk space, and then by load. A full disk is the
    /// last resort, and only for a small replica. Of the racks without a replica, the leader rack comes first.
    fn destination(&self, index: usize, position: usize) -> Option<usize> {
        let offer = self.loads.offer(&self.partitions[index], Role::at(position), 0.0);
        let (space, bytes, limits) = (&self.space, self.partitions[index].bytes, self.limits);
        let replicas = &self.planned[index].replicas;
        let held_rack = self.holds_rack(index, position).then(|| self.brokers[replicas[position]].rack);
        let keeps_racks = |to: usize| {
            held_rack
                .is_none_or(|rack| self.brokers[to].rack == rack || self.rack_peers(index, position, to) == 0)
        };
        let candidates = self.open.iter().copied().filter(|to| {
            !replicas.contains(to) && keeps_racks(*to) && space.takes_required(*to, bytes, limits)
        });
        lowest(candidates, |&to| {
            let peers = self.rack_peers(index, position, to);
            (
                !space.stays_within(to, bytes, limits.full),
                peers,
                !space.takes_optional(to, bytes, limits),
                peers > 0 || self.partitions[index].leader_rack != Some(self.brokers[to].rack),
                offer.cost(to),
            )
        })
    }

    /// Moves replicas out of the racks that have two more of their partition than another rack.
    pub(super) fn span_racks(&mut self) {
        if self.brokers.iter().all(|it| it.rack == self.brokers[0].rack) {
            return;
        }
        for index in self.order.clone() {
            while self.planned[index].is_free
                && let Some((position, to)) = self.rack_move(index)
            {
                self.replace(index, Cause::Racks, position, to);
            }
        }
    }

    fn rack_move(&mut self, index: usize) -> Option<(usize, usize)> {
        self.select(index);
        let (offer, replicas) =
            (self.loads.offer(&self.partitions[index], Role::Follower, 0.0), &self.planned[index].replicas);
        let peers = |position: usize| self.rack_peers(index, position, replicas[position]);
        let crowded = (0..replicas.len()).filter(|it| peers(*it) > 0);
        let position = lowest(crowded, |&it| (Reverse(peers(it)), -offer.relief(replicas[it])))?;
        let to = self.destination(index, position)?;
        let has_space = self.space.stays_within(to, self.partitions[index].bytes, self.limits.full);
        (has_space && self.rack_peers(index, position, to) < peers(position)).then_some((position, to))
    }
}
