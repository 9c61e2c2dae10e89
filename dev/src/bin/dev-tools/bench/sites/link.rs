//! One direction of the link between two sites: a rate limit, a bounded queue, a delay and random loss.
//!
//! The caller supplies the time, in nanoseconds since any fixed instant.

use std::collections::VecDeque;

use ottla::types::Rng;

/// A link drops a packet that would wait longer than this for its transmission.
const QUEUE_MAX_NS: u64 = 100_000_000;

/// The properties that all links share.
#[derive(clap::Args, Clone, Copy, Debug, serde::Serialize)]
pub(super) struct LinkOptions {
    /// sites: the round-trip time between any two sites
    #[arg(long, value_name = "MS", default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(super) rtt_ms: u32,
    /// sites: the rate of each link in each direction, in Mbit/s
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(super) mbit: u32,
    /// sites: the packets that a link loses at random, per million
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(..1_000_000))]
    pub(super) loss_ppm: u32,
}

impl LinkOptions {
    /// Returns the fraction of a link's capacity that `bytes` in `seconds` amount to.
    pub(super) fn share(&self, bytes: u64, seconds: f64) -> f64 {
        bytes as f64 * 8.0 / seconds / (f64::from(self.mbit) * 1e6)
    }

    pub(super) fn round_trips(&self, ms: f64) -> f64 {
        ms / f64::from(self.rtt_ms)
    }
}

/// What a link did with a packet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Admission {
    Queued,
    Lost,
    QueueFull,
}

pub(super) struct Link {
    options: LinkOptions,
    rng: Rng,
    /// The time at which the last queued packet has been transmitted.
    busy_until: u64,
    /// The packets with their arrival times, which ascend.
    in_flight: VecDeque<(u64, Vec<u8>)>,
}

impl Link {
    pub(super) fn new(options: LinkOptions, rng: Rng) -> Link {
        Link { options, rng, busy_until: 0, in_flight: VecDeque::new() }
    }

    pub(super) fn send(&mut self, now: u64, packet: &[u8]) -> Admission {
        if self.rng.below(1_000_000) < u64::from(self.options.loss_ppm) {
            return Admission::Lost;
        }
        if self.busy_until > now + QUEUE_MAX_NS {
            return Admission::QueueFull;
        }
        let transmission = (packet.len() as u64 * 8_000).div_ceil(self.options.mbit.into());
        self.busy_until = self.busy_until.max(now) + transmission;
        let delay = u64::from(self.options.rtt_ms) * 500_000;
        self.in_flight.push_back((self.busy_until + delay, packet.to_vec()));
        Admission::Queued
    }

    pub(super) fn next_arrival(&self) -> Option<u64> {
        self.in_flight.front().map(|(arrival, _)| *arrival)
    }

    /// Removes the next packet if it has arrived, and returns it with its arrival time.
    pub(super) fn receive(&mut self, now: u64) -> Option<(u64, Vec<u8>)> {
        self.in_flight.pop_front_if(|(arrival, _)| *arrival <= now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;
    /// At 8 Mbit/s, 1,000 bytes take one millisecond.
    const OPTIONS: LinkOptions = LinkOptions { rtt_ms: 60, mbit: 8, loss_ppm: 0 };

    #[test]
    fn packets_arrive_in_order_after_their_transmission_and_half_a_round_trip() {
        let mut link = Link::new(OPTIONS, Rng::new(1));
        link.send(0, &[1; 1000]);
        link.send(0, &[2; 2000]);
        assert_eq!(link.receive(31 * MS - 1), None);
        assert_eq!(link.receive(31 * MS), Some((31 * MS, vec![1; 1000])));
        assert_eq!(link.receive(40 * MS), Some((33 * MS, vec![2; 2000])));
        assert_eq!(link.next_arrival(), None);
    }

    #[test]
    fn an_idle_link_saves_no_capacity_for_a_burst() {
        let mut link = Link::new(OPTIONS, Rng::new(1));
        link.send(500 * MS, &[0; 1000]);
        assert_eq!(link.next_arrival(), Some(531 * MS));
    }

    #[test]
    fn a_packet_that_would_queue_for_over_100_ms_is_dropped() {
        let mut link = Link::new(OPTIONS, Rng::new(1));
        let mut queued = |now| (0..200).filter(|_| link.send(now, &[0; 1000]) == Admission::Queued).count();
        assert_eq!(queued(0), 101);
        assert_eq!(queued(10 * MS), 10, "dropped packets use no capacity");
    }

    #[test]
    fn a_packet_shorter_than_a_microsecond_uses_capacity() {
        let mut link = Link::new(LinkOptions { mbit: 1000, ..OPTIONS }, Rng::new(1));
        link.send(0, &[0; 52]);
        assert_eq!(link.next_arrival(), Some(30 * MS + 416));
    }

    #[test]
    fn loss_has_the_configured_rate() {
        let mut link = Link::new(LinkOptions { loss_ppm: 10_000, ..OPTIONS }, Rng::new(1));
        let lost = (0..100_000).filter(|_| link.send(0, &[]) == Admission::Lost).count();
        assert!((900..1100).contains(&lost), "{lost}");
    }

    #[test]
    fn figures_are_relative_to_the_link() {
        assert_eq!(OPTIONS.share(1_000_000, 2.0), 0.5);
        assert_eq!(OPTIONS.round_trips(90.0), 1.5);
    }
}
