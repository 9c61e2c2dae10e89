use super::*;
use crate::types::Rng;

#[test]
fn sessions_end_except_the_local_one() {
    let mut live = Liveness::new(100, 900);
    live.heard(1, 5, 0, true);
    assert_eq!(live.next_deadline(), None);
    assert!(live.has_session(1, 99), "another process with its id has to wait as for any other");
    live.heard(2, 6, 50, false);
    assert_eq!(live.next_deadline(), Some(150));
    assert!(live.has_session(2, 149));
    assert!(live.expired(149).is_empty());
    assert_eq!(live.expired(1000), [(2, 6)]);
    live.expect(3, 7, 1020, false);
    assert!(live.has_session(3, 1019) && !live.has_session(3, 1020));
    live.heard(3, 7, 1010, false);
    assert!(live.has_session(3, 1109), "heard, it has a session like any other");
    live.forget(3);
    live.forget(2);
    assert!(live.expired(1000).is_empty());
}

const BROKER: NodeId = 2;
const EPOCH: BrokerEpoch = 5;
const LEASE: Ms = 100;
const PATIENCE: Ms = 600;
const BEAT_EVERY: Ms = 25;

/// A broker that applies the metadata log late, and is heard all the time.
struct Late {
    live: Liveness,
    rng: Rng,
    now: Ms,
    /// When each entry of the log was committed, and whether it took a leadership from the broker.
    log: Vec<(Ms, bool)>,
    /// The last entry that the broker has applied.
    applied: Offset,
    /// A heartbeat on its way: when it arrives, when it was sent, and what the broker knew then.
    beat: Option<(Ms, Ms, Offset)>,
    lease_ends: Ms,
}

impl Late {
    fn new(seed: u64) -> Late {
        let mut live = Liveness::new(LEASE, PATIENCE);
        live.heard(BROKER, EPOCH, 0, false);
        Late {
            live,
            rng: Rng::new(seed),
            now: 0,
            log: Vec::new(),
            applied: -1,
            beat: None,
            lease_ends: LEASE,
        }
    }

    /// One millisecond, in which something is written one time in `every`. The broker applies what is `lag` old.
    fn tick(&mut self, every: u64, lag: Ms) {
        self.now += 1;
        if self.rng.chance(every) {
            let takes = self.rng.chance(2);
            self.log.push((self.now, takes));
            if takes {
                let newest = BTreeMap::from([(BROKER, self.log.len() as Offset - 1)]);
                self.live.note_taken(&newest, self.now + LEASE);
            }
        }
        while self.log.get((self.applied + 1) as usize).is_some_and(|(at, _)| at + lag <= self.now) {
            self.applied += 1;
        }
        if self.now % BEAT_EVERY == 0 {
            self.beat = Some((self.now + self.rng.below(5) as Ms, self.now, self.applied));
        }
        if let Some((arrives, sent, applied)) = self.beat
            && arrives == self.now
        {
            self.beat = None;
            let lease_ms = self.live.lease_ms(BROKER, applied, self.now);
            self.lease_ends = self.lease_ends.max(sent + lease_ms);
            self.live.heard(BROKER, EPOCH, self.now, false);
            self.live.applied(BROKER, applied);
        }
        let unknown = self.log.iter().skip((self.applied + 1) as usize).find(|(_, takes)| *takes);
        if let Some((at, _)) = unknown {
            let leads = self.now < self.lease_ends;
            assert!(
                !leads || self.lease_ends <= at + LEASE,
                "it leads at {} what was taken at {at}",
                self.now
            );
        }
    }

    fn holds(&self) -> bool {
        self.now < self.lease_ends && self.live.expired(self.now).is_empty()
    }
}

#[test]
fn who_is_a_little_late_leads_on_however_much_is_taken_from_it() {
    for seed in 0..60 {
        let mut late = Late::new(seed);
        // Where something is taken all the time, it is never up to date.
        let (every, lag) = (1 + seed % 30, (seed % 20) as Ms);
        for _ in 0..3000 {
            late.tick(every, lag);
            assert!(late.holds(), "seed {seed}, at {}", late.now);
        }
    }
}

#[test]
fn who_stands_still_leads_for_one_lease_and_is_given_up() {
    for seed in 0..60 {
        let mut late = Late::new(seed);
        (0..500).for_each(|_| late.tick(1 + seed % 30, 3));
        let still = late.now;
        while late.live.expired(late.now).is_empty() {
            assert!(late.now < still + 5000, "seed {seed}: it is believed for ever");
            let lag = late.now - still + 3;
            late.tick(1 + seed % 30, lag);
        }
        let mut unknown = late.log.iter().skip((late.applied + 1) as usize);
        let (lost, _) = unknown.find(|(_, takes)| *takes).unwrap();
        // What is taken in quick succession counts as taken with what came before.
        let earlier = lost + LEASE + PATIENCE - late.now;
        assert!((0..=LEASE / TAKINGS_PER_LEASE).contains(&earlier), "seed {seed}: {lost}, {}", late.now);
    }
}

#[test]
fn who_comes_back_leads_on_however_much_it_has_missed() {
    let mut late = Late::new(1);
    for _ in 0..400 {
        let lag = late.now + 1;
        late.tick(1, lag);
    }
    assert!(!late.holds(), "it knows nothing of what was taken from it");
    (0..100).for_each(|_| late.tick(1, 5));
    assert!(late.holds());
}

#[test]
fn a_new_controller_lengthens_no_lease_of_who_does_not_know_what_the_one_before_took() {
    let mut live = Liveness::new(LEASE, PATIENCE);
    live.expect(BROKER, EPOCH, 50, false);
    live.note_taken(&BTreeMap::from([(BROKER, 7)]), 0);
    assert!(live.expired(49).is_empty(), "it was not heard yet");
    assert_eq!((live.lease_ms(BROKER, 6, 10), live.lease_ms(BROKER, 7, 10)), (0, LEASE));
}

#[test]
fn who_is_fenced_is_waited_for_as_long_as_it_is_heard() {
    let mut live = Liveness::new(LEASE, PATIENCE);
    live.heard(BROKER, EPOCH, 0, false);
    live.note_taken(&BTreeMap::from([(BROKER, 7)]), LEASE);
    live.heard(BROKER, EPOCH, 1000, false);
    assert_eq!(live.expired(1000), [(BROKER, EPOCH)]);
    live.news.insert(BROKER, 7);
    assert!(live.expired(1000).is_empty());
}

#[test]
fn a_controller_that_is_about_to_be_away_gives_nobody_up_and_leaves_those_alone_who_know_everything() {
    let mut live = Liveness::new(LEASE, PATIENCE);
    live.heard(BROKER, EPOCH, 0, false);
    live.heard(3, EPOCH, 0, false);
    live.note_taken(&BTreeMap::from([(3, 7)]), LEASE);
    live.rest();
    assert_eq!((live.lease_ms(BROKER, 6, 10), live.lease_ms(3, 7, 10)), (LEASE_ALONE_MS, LEASE_ALONE_MS));
    assert_eq!(live.lease_ms(3, 6, 10), LEASE - 10, "others lead what it leads");
    assert_eq!((live.next_deadline(), live.expired(Ms::MAX)), (None, Vec::new()));
}

#[test]
fn who_may_have_a_long_lease_is_believed_in_for_as_long_though_it_was_heard_since() {
    let mut live = Liveness::new(LEASE, LEASE_ALONE_MS);
    live.expect(BROKER, EPOCH, LEASE_ALONE_MS, false);
    live.heard(BROKER, EPOCH, 10, false);
    assert!(live.expired(LEASE_ALONE_MS - 1).is_empty() && live.has_session(BROKER, LEASE_ALONE_MS - 1));
    assert_eq!(live.expired(LEASE_ALONE_MS), [(BROKER, EPOCH)]);
    live.heard(BROKER, EPOCH + 1, 20, false);
    assert_eq!(live.expired(20 + LEASE), [(BROKER, EPOCH + 1)], "its next process has no such lease");
}

#[test]
fn a_controller_that_resumes_twice_lengthens_only_the_sessions_of_brokers_that_sent_a_heartbeat() {
    let resume = |before: &Liveness, now| {
        let mut live = Liveness::new(1500, 9000);
        (1..=2).for_each(|id| live.expect(id, 7, now + 500, false));
        live.resume_after(before, 0, now);
        live
    };
    let mut elected = Liveness::new(1500, 9000);
    elected.expect(2, 7, 500, false);
    let mut first = resume(&elected, 0);
    first.heard(1, 7, 1000, false);
    let second = resume(&first, 5000);
    assert_eq!([8999, 9000, 14_000].map(|now| second.expired(now).len()), [0, 1, 2]);
    assert_eq!(second.expired(9000), [(2, 7)]);
}

#[test]
fn a_silent_broker_expires_although_each_active_period_is_shorter_than_the_time_to_reconnect() {
    let mut live = Liveness::new(1500, 9000);
    let expired_at = (0..60_000).step_by(2700).find(|&now| {
        let before = std::mem::replace(&mut live, Liveness::new(1500, 9000));
        live.expect(1, 7, now + 2000, false);
        live.resume_after(&before, 1200, now);
        !live.expired(now + 1200).is_empty()
    });
    assert_eq!(expired_at, Some(8100));
}
