//! Producers that share a name, random requests, random crashes: a transaction ends as one, as its producer was told, and
//! nobody writes after another has begun.

use proptest::prelude::*;

use super::*;
use crate::coordinator::txn::pending::remove;

const CLIENTS: usize = 3;

/// One step; numbers choose among what there is when it is taken.
///
/// Who `Init`s begins anew, or says who it was and goes on. `Again` is a request that arrives once more, however late. A
/// `Marker` is written to a partition, and the coordinator hears of it or does not; it is `ToldAgain` of markers that it does
/// not wait for any longer.
#[derive(Clone, Debug)]
enum Op {
    Init { client: usize, goes_on: bool, fate: Fate },
    Add { client: usize, partition: i32, fate: Fate },
    End { client: usize, commit: bool, fate: Fate },
    Again { which: usize },
    Marker { which: usize, is_told: bool },
    ToldAgain { which: usize },
    After { ms: Ms },
    FailOver,
}

/// What becomes of a request.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fate {
    Answered,
    /// Its answer does not arrive.
    Unheard,
    /// What it leads to cannot be written.
    Unwritten,
}

fn op() -> impl Strategy<Value = Op> {
    let client = 0..CLIENTS;
    let fate = prop_oneof![8 => Just(Fate::Answered), 1 => Just(Fate::Unheard), 1 => Just(Fate::Unwritten)];
    prop_oneof![
        2 => (client.clone(), any::<bool>(), fate.clone())
            .prop_map(|(client, goes_on, fate)| Op::Init { client, goes_on, fate }),
        8 => (client.clone(), 0..3i32, fate.clone())
            .prop_map(|(client, partition, fate)| Op::Add { client, partition, fate }),
        6 => (client, any::<bool>(), fate).prop_map(|(client, commit, fate)| Op::End { client, commit, fate }),
        3 => any::<usize>().prop_map(|which| Op::Again { which }),
        8 => (any::<usize>(), proptest::bool::weighted(0.9))
            .prop_map(|(which, is_told)| Op::Marker { which, is_told }),
        1 => any::<usize>().prop_map(|which| Op::ToldAgain { which }),
        3 => prop_oneof![3 => 0..300i64, 1 => 0..100_000i64].prop_map(|ms| Op::After { ms }),
        1 => Just(Op::FailOver),
    ]
}

/// What a producer knows.
#[derive(Clone, Debug, Default)]
struct Client {
    version: TransactionVersion,
    /// Who it is; none before it begins.
    producer: Option<Producer>,
    /// Its transaction, by number.
    open: Option<usize>,
    /// There is something in it.
    has_added: bool,
    /// It has asked for its end, and does nothing else until it knows of that.
    ends: Option<bool>,
}

#[derive(Clone, Copy, Debug)]
struct Asked {
    client: usize,
    producer: Option<Producer>,
    what: What,
    is_heard: bool,
}

#[derive(Clone, Copy, Debug)]
enum What {
    Init,
    Add { transaction: usize, partition: i32 },
    End { transaction: usize, commit: bool },
}

/// How a transaction ends.
#[derive(Debug, Default)]
struct Outcome {
    may_commit: bool,
    committed: Option<bool>,
}

impl Outcome {
    /// Its producer was told so, or a partition was.
    fn ends(&mut self, committed: bool) {
        assert!(self.may_commit || !committed, "nobody wanted it committed");
        assert_eq!(*self.committed.get_or_insert(committed), committed, "it ends as one, and as was told");
    }
}

struct World {
    machine: Machine,
    clients: Vec<Client>,
    transactions: Vec<Outcome>,
    /// Partitions that wait for the marker of a transaction.
    open: BTreeMap<i32, usize>,
    /// Who was the last to begin.
    owner: usize,
    asked: BTreeMap<Ticket, Asked>,
    /// What may come again: without epochs of its own a transaction is not safe from that, and clients see to it.
    sent: Vec<(Command, Asked)>,
    /// Markers that were handed out.
    markers: Vec<Markers>,
}

impl World {
    /// The first of the clients has begun; its producer id has `epochs_left` epochs left, or all of them.
    fn new(level: i16, versions: &[TransactionVersion], epochs_left: Option<i16>) -> World {
        let mut machine = Machine::new(level);
        machine.init(None).unwrap();
        if let Some(left) = epochs_left {
            machine.rewrite(|transaction| transaction.producer.epoch = EPOCH_LAST - left);
        }
        let clients = versions.iter().map(|&version| Client { version, ..Client::default() });
        let mut clients: Vec<_> = clients.collect();
        clients[0].producer = Some(machine.transaction().producer);
        World {
            machine,
            clients,
            transactions: Vec::new(),
            open: BTreeMap::new(),
            owner: 0,
            asked: BTreeMap::new(),
            sent: Vec::new(),
            markers: Vec::new(),
        }
    }

    fn take(&mut self, op: Op) {
        match op {
            Op::Init { client, goes_on, fate } => self.init(client, goes_on, fate),
            Op::Add { client, partition, fate } => self.add(client, partition, fate),
            Op::End { client, commit, fate } => self.end(client, commit, fate),
            Op::Again { which } => {
                if let Some((command, asked)) = pick(&self.sent, which) {
                    self.send(command, Asked { is_heard: false, ..asked }, Fate::Answered);
                }
            }
            Op::Marker { which, is_told } => self.write_marker(which, is_told),
            Op::ToldAgain { which } => {
                let owed = self.machine.work.iter().filter_map(|work| match work {
                    Work::WriteMarkers(markers) => Some(markers.token),
                    Work::GetProducerIds(_) => None,
                });
                let owed: BTreeSet<u64> = owed.collect();
                let over = self.markers.iter().filter(|markers| !owed.contains(&markers.token));
                if let Some(markers) = pick(&over.cloned().collect::<Vec<_>>(), which) {
                    self.machine.written(&markers, &markers.partitions);
                }
            }
            Op::After { ms } => self.machine.pass(ms),
            Op::FailOver => {
                self.machine.fail_over();
                self.asked.clear();
            }
        }
        self.machine.run_due();
        self.machine.give_ids();
        for (ticket, reply) in std::mem::take(&mut self.machine.replies) {
            if let Some(asked) = self.asked.remove(&ticket) {
                self.answered(asked, reply);
            }
        }
        self.check();
    }

    fn init(&mut self, client: usize, goes_on: bool, fate: Fate) {
        let producer = self.clients[client].producer.filter(|_| goes_on);
        let command = InitProducerId { id: ID.into(), timeout_ms: 60_000, expected: producer };
        self.ask(client, producer, Command::InitProducerId(command), What::Init, fate);
    }

    fn add(&mut self, index: usize, partition: i32, fate: Fate) {
        let client = self.clients[index].clone();
        let Some(producer) = client.producer else { return self.init(index, false, fate) };
        if let Some(commit) = client.ends {
            return self.end(index, commit, fate);
        }
        let transaction = self.begun(index);
        let command = add(producer, partition, client.version);
        self.ask(index, Some(producer), command, What::Add { transaction, partition }, fate);
    }

    fn end(&mut self, index: usize, commit: bool, fate: Fate) {
        let client = self.clients[index].clone();
        let Some(producer) = client.producer else { return self.init(index, false, fate) };
        // Where nothing is known to be in it there is nothing to commit.
        let commit = client.ends.unwrap_or(commit && client.has_added);
        let transaction = self.begun(index);
        self.clients[index].ends = Some(commit);
        self.transactions[transaction].may_commit |= commit;
        let command = end(producer, commit, client.version);
        self.ask(index, Some(producer), command, What::End { transaction, commit }, fate);
    }

    /// The transaction of a client, which begins if there is none.
    fn begun(&mut self, client: usize) -> usize {
        let next = self.transactions.len();
        let transaction = *self.clients[client].open.get_or_insert(next);
        if transaction == next {
            self.transactions.push(Outcome::default());
        }
        transaction
    }

    fn ask(&mut self, client: usize, producer: Option<Producer>, command: Command, what: What, fate: Fate) {
        let asked = Asked { client, producer, what, is_heard: fate != Fate::Unheard };
        if self.clients[client].version.bumps_epoch() {
            self.sent.push((command.clone(), asked));
        }
        self.send(command, asked, fate);
    }

    fn send(&mut self, command: Command, asked: Asked, fate: Fate) {
        self.machine.is_full = fate == Fate::Unwritten;
        let ticket = self.machine.begin(command);
        self.machine.is_full = false;
        if fate == Fate::Unwritten {
            // Who does the work was refused as well, and begins anew.
            self.machine.take_up_work(true);
            let is_answered = self.machine.replies.iter().any(|(of, _)| *of == ticket);
            if !is_answered && matches!(asked.what, What::End { .. }) {
                // The runtime has refused it. What it still waits for here is nobody's answer.
                return;
            }
        }
        self.asked.insert(ticket, asked);
    }

    fn answered(&mut self, asked: Asked, reply: Reply) {
        let client = &mut self.clients[asked.client];
        let version = client.version;
        let is_owner = self.owner == asked.client;
        let refusal = match (asked.what, reply) {
            (What::Init, Reply::InitProducerId(Ok(producer))) => {
                assert!(is_owner || asked.producer.is_none(), "it goes on after another has begun");
                self.owner = asked.client;
                if asked.is_heard && client.producer != Some(producer) {
                    *client = Client { version, producer: Some(producer), ..Client::default() };
                }
                None
            }
            (What::Add { transaction, partition }, Reply::Added(Ok(()))) => {
                assert!(is_owner, "it writes after another has begun");
                self.open.insert(partition, transaction);
                let is_one = self.open.values().all(|of| *of == transaction);
                assert!(is_one, "one at a time, and nothing late gets into the next: {:?}", self.open);
                client.has_added |= asked.is_heard && client.open == Some(transaction);
                None
            }
            (What::End { transaction, commit }, Reply::Ended(Ok(producer))) => {
                assert!(is_owner, "it ends something after another has begun");
                self.transactions[transaction].ends(commit);
                if asked.is_heard && client.open == Some(transaction) {
                    *client = Client { version, producer: Some(producer), ..Client::default() };
                }
                None
            }
            (_, Reply::InitProducerId(Err(error)) | Reply::Added(Err(error)) | Reply::Ended(Err(error))) => {
                Some(error)
            }
            (_, other) => panic!("{asked:?}: {other:?}"),
        };
        let asks_again = [ErrorCode::ConcurrentTransactions, ErrorCode::CoordinatorLoadInProgress];
        if refusal.is_some_and(|error| !asks_again.contains(&error))
            && asked.is_heard
            && client.producer == asked.producer
        {
            *client = Client { version, ..Client::default() };
        }
    }

    fn write_marker(&mut self, which: usize, is_told: bool) {
        let Some(Work::WriteMarkers(markers)) = self.machine.work.first().cloned() else { return };
        let left: Vec<i32> = markers.partitions.values().flatten().copied().collect();
        let Some(partition) = pick(&left, which) else { return };
        if let Some(transaction) = self.open.remove(&partition) {
            self.transactions[transaction].ends(markers.committed);
        }
        if !is_told {
            return;
        }
        let written = partitions(&[partition]);
        let mut rest = Partitions::clone(&markers.partitions);
        remove(&mut rest, &written);
        self.machine.work.remove(0);
        if !rest.is_empty() {
            let rest = Markers { partitions: Arc::new(rest), ..markers.clone() };
            self.machine.work.insert(0, Work::WriteMarkers(rest));
        }
        self.machine.written(&markers, &written);
        self.markers.push(markers);
    }

    /// The coordinator knows of each partition that waits for a marker, and begins nothing before all have theirs.
    fn check(&self) {
        let transaction = self.machine.transaction();
        let open: BTreeSet<i32> = self.open.keys().copied().collect();
        let known: BTreeSet<i32> = transaction.partitions.values().flatten().copied().collect();
        match transaction.state {
            State::Ongoing => assert_eq!(open, known),
            State::PrepareCommit | State::PrepareAbort => assert!(open.is_subset(&known), "{open:?}"),
            State::Empty | State::CompleteCommit | State::CompleteAbort => assert_eq!(open, BTreeSet::new()),
        }
    }

    /// Nobody asks any more: what is open ends by itself, and the next one can begin.
    fn finish(&mut self) {
        for _ in 0..4 {
            self.take(Op::After { ms: 100_000 });
            while !self.machine.work.is_empty() {
                self.take(Op::Marker { which: 0, is_told: true });
            }
        }
        assert!(self.machine.state().is_at_rest(), "{:?}", self.machine.transaction());
        let producer = self.machine.init(None).unwrap();
        assert_eq!(self.machine.add(producer, 0, V0), ADDED);
    }
}

fn pick<T: Clone>(from: &[T], which: usize) -> Option<T> {
    from.get(which.checked_rem(from.len())?).cloned()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn transactions_are_whole_and_of_who_began_last(
        ops in proptest::collection::vec(op(), 1..100),
        level in 1..3i16,
        are_new in proptest::collection::vec(any::<bool>(), CLIENTS),
        epochs_left in proptest::option::of(0..4i16),
    ) {
        let version = |&is_new: &bool| if is_new && level == 2 { V2 } else { V0 };
        let versions: Vec<_> = are_new.iter().map(version).collect();
        let mut world = World::new(level, &versions, epochs_left);
        for op in ops {
            world.take(op);
        }
        world.finish();
    }
}
