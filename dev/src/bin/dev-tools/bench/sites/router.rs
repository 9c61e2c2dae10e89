//! Forwards IP packets between the sites' tun devices, through a [`Link`] for each pair and direction.
//!
//! It runs in user space because many kernels lack `sch_netem`.

use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ottla::types::Rng;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, read, write};

use super::link::{Admission, Link, LinkOptions};
use crate::bench::frames::now_ms;
use crate::bench::load::{fire_on_time, sleep_until};
use crate::bench::measure::Histogram;

/// The ids of the sites, which are also those of their nodes.
pub(super) const SITES: [i32; 3] = [1, 2, 3];
pub(super) const MTU: usize = 9000;
/// The shortest time between two passes. Waking for every packet would take CPU time from the brokers.
const PASS_INTERVAL: Duration = Duration::from_micros(200);
/// Limits the reads from one device in a pass, so that a burst does not delay the packets that are due.
const READS_PER_PASS: usize = 128;
/// An idle router checks this often whether it must stop.
const IDLE_WAIT_NS: u64 = 50_000_000;
const NICE: i32 = -15;

pub(super) fn host(site: i32) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, site as u8)
}

/// Returns the index of the site that an IPv4 packet is addressed to.
fn destination(packet: &[u8]) -> Option<usize> {
    let header = packet.first_chunk::<20>().filter(|header| header[0] >> 4 == 4)?;
    let address = Ipv4Addr::new(header[16], header[17], header[18], header[19]);
    SITES.iter().position(|site| host(*site) == address)
}

/// The switches by which other threads control the router.
#[derive(Default)]
pub(super) struct RouterControl {
    pub(super) is_site_1_isolated: AtomicBool,
    pub(super) must_stop: AtomicBool,
}

pub(super) struct RouterStats {
    /// How much later than its arrival time each packet was delivered.
    pub(super) lateness: Histogram,
    pub(super) queue_drops: u64,
}

/// Forwards packets until it is told to stop. `devices` are non-blocking, and in the order of [`SITES`].
pub(super) fn run(
    devices: &[File],
    options: LinkOptions,
    control: &RouterControl,
) -> io::Result<RouterStats> {
    fire_on_time();
    // On Linux this applies to the calling thread only. If it is not permitted, the lateness shows the effect.
    let _ = rustix::process::setpriority_process(None, NICE);
    let (count, mut rng) = (devices.len(), Rng::new(now_ms() as u64));
    let mut links: Vec<Link> = (0..count * count).map(|_| Link::new(options, rng.split())).collect();
    let mut readable: Vec<PollFd<'_>> = devices.iter().map(|it| PollFd::new(it, PollFlags::IN)).collect();
    let mut stats = RouterStats { lateness: Histogram::new(), queue_drops: 0 };
    let (epoch, mut buffer) = (Instant::now(), [0; MTU]);
    let clock = || epoch.elapsed().as_nanos() as u64;
    while !control.must_stop.load(Ordering::Relaxed) {
        let next_arrival = links.iter().filter_map(Link::next_arrival).min();
        let wait = next_arrival.map_or(IDLE_WAIT_NS, |at| at.saturating_sub(clock()).min(IDLE_WAIT_NS));
        match poll(&mut readable, Some(&Timespec { tv_sec: 0, tv_nsec: wait as _ })) {
            Err(Errno::INTR) => continue,
            polled => polled?,
        };
        let (pass_began, now) = (Instant::now(), clock());
        for from in (0..count).filter(|from| !readable[*from].revents().is_empty()) {
            for _ in 0..READS_PER_PASS {
                let length = match read(&devices[from], &mut buffer) {
                    Err(Errno::AGAIN | Errno::INTR) => break,
                    length => length?,
                };
                if let Some(to) = destination(&buffer[..length]) {
                    let admission = links[from * count + to].send(clock(), &buffer[..length]);
                    stats.queue_drops += u64::from(admission == Admission::QueueFull);
                }
            }
        }
        let is_isolated = control.is_site_1_isolated.load(Ordering::Relaxed);
        for (index, link) in links.iter_mut().enumerate() {
            let (from, to) = (index / count, index % count);
            while let Some((arrival, packet)) = link.receive(now) {
                if !(is_isolated && (from == 0 || to == 0)) {
                    stats.lateness.add(Duration::from_nanos(clock() - arrival));
                    write(&devices[to], &packet)?;
                }
            }
        }
        sleep_until(pass_began + PASS_INTERVAL);
    }
    Ok(stats)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ipv4_packets_for_a_site_have_a_destination() {
        let packet = |first: u8, to: [u8; 4]| [&[first][..], &[0; 15], &to].concat();
        assert_eq!(destination(&packet(0x45, [10, 77, 0, 1])), Some(0));
        assert_eq!(destination(&packet(0x45, [10, 77, 0, 3])), Some(2));
        assert_eq!(destination(&packet(0x45, [10, 77, 0, 4])), None);
        assert_eq!(destination(&packet(0x45, [10, 78, 0, 1])), None);
        assert_eq!(destination(&packet(0x60, [10, 77, 0, 1])), None);
        assert_eq!(destination(&packet(0x45, [10, 77, 0, 1])[..19]), None);
    }
}
