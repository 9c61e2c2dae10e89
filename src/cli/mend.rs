//! `ottla repair`: looks for damage in the logs of a stopped node, and mends it if told to.
//!
//! Only the last log that has its records is mended. A mended log looks whole, so its node would be in sync again without the records that
//! are gone, and might lead. One that is left as it is gets them back from the replicas that have them.
//!
//! The node's own metadata says which log is the last one. It may be old, and a controller may have written at its end what was never
//! committed. So where there are other replicas at all somebody has to name the partition.
//!
//! Nor is a log mended that was on its way to another log directory. Its copy there may have what is damaged here, and once the log can be
//! opened the copy is deleted and begun anew.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;
use ottla_storage::storage::checkpoint::is_corrupted_id;
use uuid::Uuid;

use super::dry_run_disk::DryRunDisk;
use super::{CliError, Environment, read_config, sole_controller};
use crate::config::BrokerConfig;
use crate::config::property::one_line;
use crate::env::Env;
use crate::metadata::{MetadataImage, NO_LEADER};
use crate::quorum::{QuorumError, StoppedController, stored_image};
use crate::schema::mirror::TopicState;
use crate::storage::{Examined, StoppedDir, StorageError};
use crate::types::{NodeId, TopicId, TopicPartition};

/// Only `__remote_log_metadata` shows where the remote records end, and a stopped node cannot query it.
const WOULD_HIDE_REMOTE_RECORDS: &str = "its first local segment is missing, and a repair would hide the records in remote storage; \
    follow the steps for tiered partitions in docs/runbooks/files-missing.md";

/// What may be said to `ottla repair`.
#[derive(Args)]
pub(super) struct MendArgs {
    /// The server.properties of the node, which must be stopped
    #[arg(short, long, value_name = "FILE")]
    config: PathBuf,
    /// Only this partition, such as orders-0
    #[arg(short, long, value_name = "TOPIC-PARTITION")]
    partition: Option<String>,
    /// Repair corrupt logs that have no other replica; without this, nothing is changed
    #[arg(short, long)]
    write: bool,
    /// Make this controller the only voter, after the others have permanently lost their metadata
    #[arg(long, conflicts_with = "partition")]
    sole_controller: bool,
}

pub(super) fn run(
    env: &Env,
    args: &MendArgs,
    environment: &Environment,
    say: &mut dyn FnMut(String),
) -> Result<ExitCode, CliError> {
    let (config, layers) = read_config(env, &args.config, environment)?;
    if args.sole_controller {
        sole_controller::go_on_alone(env, &config, args.write, say)?;
        return Ok(ExitCode::SUCCESS);
    }
    let other = |error: &dyn std::fmt::Display| CliError::Other(error.to_string());
    // All of them are locked before the first one is looked at: no node may start meanwhile.
    let (mut dirs, mut copies, mut are_all) = (Vec::new(), BTreeMap::new(), true);
    for path in config.all_directories() {
        let opened = StoppedDir::open(Arc::clone(&env.disk), &path);
        let opened =
            opened.and_then(|dir| if args.write { dir.replay_journal().map(|()| dir) } else { Ok(dir) });
        match opened.and_then(|dir| Ok((dir.logs()?, dir.copies()?, dir))) {
            Ok((logs, found, mut dir)) => {
                if !layers.boolean("remote.log.storage.system.enable") {
                    dir.set_local_only();
                }
                if dir.has_journal() {
                    let path = path.display();
                    say(format!(
                        "{path} has a journal with its newest records; --write or a start replays it first"
                    ));
                }
                copies.extend(found);
                dirs.push((logs, dir));
            }
            Err(locked @ StorageError::Locked { .. }) => return Err(other(&locked)),
            Err(fault) => {
                say(format!("Skipping a log directory: {fault}"));
                are_all = false;
            }
        }
    }
    let known = match args.write {
        true => {
            let image = read_metadata(env, &config, say).map_err(|e| other(&e))?;
            Some(Known { image, me: config.node_id, is_named: args.partition.is_some(), copies })
        }
        false => None,
    };
    let mut rng = env.seeds.rng();
    let (mut logs, mut damaged) = (0, 0);
    for (found, dir) in &dirs {
        let mut missing = dir.missing_logs().map_err(|e| other(&e))?;
        // A log that has moved to another log directory is not missing.
        missing.retain(|tp| found.contains(tp) || dirs.iter().all(|(logs, _)| !logs.contains(tp)));
        for tp in found.iter().filter(|tp| !missing.contains(tp)).chain(&missing) {
            if args.partition.as_ref().is_some_and(|only| *only != tp.to_string()) {
                continue;
            }
            let check = if missing.contains(tp) { replace_missing } else { look_through };
            let is_whole = check(dir, tp, known.as_ref(), rng.uuid(), say).unwrap_or_else(|error| {
                say(format!("{}: {error}", dir.path_of(tp).display()));
                false
            });
            logs += 1;
            damaged += i32::from(!is_whole);
        }
    }
    match &args.partition {
        Some(partition) if logs == 0 => {
            return Err(CliError::Other(format!(
                "No log of {} exists in the log directories",
                one_line(partition)
            )));
        }
        _ => say(format!("{damaged} of {logs} logs are corrupt")),
    }
    if damaged > 0 && !args.write {
        say("Nothing was changed. Pass --write to repair the logs that have no other replica.".to_owned());
    }
    Ok(if damaged == 0 && are_all { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Reads the metadata without changing its log. The next start recovers the log, and reports what that loses.
fn read_metadata(
    env: &Env,
    config: &BrokerConfig,
    say: &mut dyn FnMut(String),
) -> Result<MetadataImage, QuorumError> {
    let (disk, dir) = (DryRunDisk::over(&env.disk), &config.metadata_log_dir);
    let Some(stopped) = StoppedController::open(Arc::clone(&disk), dir, config.node_id)? else {
        // The log has no entry of a leader, but there may be a snapshot.
        return stored_image(&disk, dir);
    };
    if stopped.bad_tail_bytes() > 0 {
        let offset = stopped.image().offset();
        say(format!(
            "The end of the metadata log is incomplete or corrupt. Using the metadata up to offset {offset}"
        ));
    }
    if let Some(loss) = stopped.missing_records()? {
        say(loss);
    }
    Ok(stopped.image().clone())
}

/// What decides whether a damaged log is mended.
struct Known {
    /// The metadata, as this node has it.
    image: MetadataImage,
    /// This node.
    me: NodeId,
    /// Somebody has named the partition.
    is_named: bool,
    /// Where copies lie of logs that were on their way to another log directory.
    copies: BTreeMap<TopicPartition, PathBuf>,
}

impl Known {
    /// True if the node keeps the log offline because its topic id is that of the metadata with corrupt bytes.
    fn is_id_corrupt(&self, tp: &TopicPartition, found: &Examined) -> bool {
        let topic = self.image.topics().get(&tp.topic);
        found.topic.zip(topic).is_some_and(|(id, topic)| is_corrupted_id(id, topic.id))
    }

    /// The topic of a log that is to be mended, or why it is not.
    fn topic_to_mend(&self, tp: &TopicPartition, found: &Examined) -> Result<TopicId, &'static str> {
        let topics = self.image.topics();
        let topic = match found.topic {
            Some(id) => topics.get_by_id(id),
            None => topics.get(&tp.topic),
        };
        let Some(topic) = topic else { return Err("its topic is not in this node's metadata") };
        let Some(partition) = topic.partition(tp.partition).filter(|p| p.is_on(self.me)) else {
            return Err("this node's metadata assigns it no such partition");
        };
        let is_other = |node: &NodeId| *node != self.me && *node != NO_LEADER;
        let mut trusted = partition.isr.iter().chain(&partition.elr).chain(&partition.last_known_elr);
        if is_other(&partition.leader) || trusted.any(is_other) {
            return Err("other replicas have its records, and restore it when the node starts");
        }
        if !self.is_named && partition.replicas.len() > 1 {
            return Err(
                "other replicas may have its records or a newer leader epoch; name it with -p to repair it anyway",
            );
        }
        // Consumers would skip the repaired offsets without asking remote storage.
        if !self.is_named && self.image.is_tiered(&tp.topic) {
            return Err(
                "remote storage may have its records, and the running node then serves them from there; name it with -p to give them up",
            );
        }
        // The mirror would pass over the repaired offsets, and a promotion would not notice.
        if !self.is_named
            && self.image.mirrored_topic(topic.id).is_some_and(|it| it.state != TopicState::Stopped)
        {
            return Err(
                "the mirror's source may have its records, but they are not copied again after a repair; mirror the topic again, \
                 or name it with -p to give them up",
            );
        }
        // Its own topic may have been deleted, and this one made, while the node was away.
        if !self.is_named && found.has_lost_id {
            return Err(
                "it may belong to an earlier topic with that name; name it with -p to assign it to the current topic",
            );
        }
        Ok(topic.id)
    }
}

/// Reports a missing log, and replaces it by one without records if what is `known` allows it. False if it is still missing.
fn replace_missing(
    dir: &StoppedDir,
    tp: &TopicPartition,
    known: Option<&Known>,
    unique: Uuid,
    say: &mut dyn FnMut(String),
) -> Result<bool, StorageError> {
    let path = dir.path_of(tp);
    say(format!("{}: is missing or empty, but had durable records", path.display()));
    let Some(known) = known else { return Ok(false) };
    let topic = match (known.is_named, known.copies.contains_key(tp)) {
        (_, true) => Err("its future replica may have the records"),
        (false, _) => Err("restore the directory, or name it with -p to continue without its records"),
        (true, false) => known.topic_to_mend(tp, &Examined::default()).and_then(|topic| {
            if known.image.is_tiered(&tp.topic) { Err(WOULD_HIDE_REMOTE_RECORDS) } else { Ok(topic) }
        }),
    };
    match topic {
        Ok(topic) => dir.recreate(tp, topic).and_then(|()| look_through(dir, tp, Some(known), unique, say)),
        Err(why) => {
            say(format!("{}: not repaired: {why}", path.display()));
            Ok(false)
        }
    }
}

/// Looks for damage in one log, and mends it if what is `known` allows it. False if it is still damaged.
fn look_through(
    dir: &StoppedDir,
    tp: &TopicPartition,
    known: Option<&Known>,
    unique: Uuid,
    say: &mut dyn FnMut(String),
) -> Result<bool, StorageError> {
    let path = dir.path_of(tp);
    let mut say = |what: String| say(format!("{}: {what}", path.display()));
    let mut found = dir.examine(tp)?;
    if known.is_some_and(|known| known.is_id_corrupt(tp, &found)) {
        (found.topic, found.has_lost_id) = (None, true);
    }
    if found.is_whole() {
        say("no corruption".to_owned());
        return Ok(true);
    }
    if found.has_lost_id {
        say("has lost its topic id".to_owned());
    }
    for damage in &found.damage {
        say(damage.to_string());
        for (producer, offset) in dir.undecided_transactions(tp, damage, &found.damage)? {
            say(format!(
                "the outcome of the transaction of producer {producer} from offset {offset} is lost; a repair aborts it"
            ));
        }
        for (producer, offset) in dir.transactions_left_open(tp, damage, &found.damage)? {
            say(format!(
                "the transaction of producer {producer} from offset {offset} may have lost its marker; the producer's next marker decides it"
            ));
        }
    }
    let Some(known) = known else { return Ok(false) };
    let topic = match known.topic_to_mend(tp, &found) {
        Ok(topic) => topic,
        Err(why) => {
            say(format!("not repaired: {why}"));
            return Ok(false);
        }
    };
    if let Some(copy) = known.copies.get(tp) {
        let copy = copy.display();
        say(format!(
            "not repaired: its future replica {copy} may have the records that are corrupt here; move that directory away first"
        ));
        return Ok(false);
    }
    if known.image.is_tiered(&tp.topic) && dir.fills_head(tp, &found.damage)? {
        say(format!("not repaired: {WOULD_HIDE_REMOTE_RECORDS}"));
        return Ok(false);
    }
    if found.has_lost_id {
        dir.give_id(tp, topic)?;
    }
    if !found.damage.is_empty()
        && let Some(aside) = dir.mend(tp, &found.damage, unique)?
    {
        say(format!("the corrupt bytes are saved in {}", aside.display()));
    }
    say("repaired".to_owned());
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::dry_run_disk::tests::files_in;
    use crate::env::Disk;
    use crate::env::disk::replace_file;
    use crate::metadata::test_image::image_of;
    use crate::quorum::METADATA_LOG_DIR;
    use crate::schema::metadata::{ConfigRecord, PartitionRecord, TopicRecord};
    use crate::storage::checkpoint::{LOG_START, RECOVERY_POINT, read_partition_metadata};
    use crate::storage::test_log::make_log;
    use crate::types::uuid_to_base64;
    use crate::wire::records::BatchBuilder;
    use ottla_core::sim::disk::SimDisk;

    /// Of a node of Apache Kafka, which has the topic `alpha`.
    const METADATA_LOG: &[u8] = include_bytes!("../../tests/fixtures/metadata-log/segment.log");

    #[test]
    fn logs_are_mended_only_by_who_asks_for_it() {
        let (env, root) = (Env::os(), tempfile::tempdir().unwrap());
        let [config, data, other] = ["server.properties", "data", "other"].map(|name| root.path().join(name));
        let write = |path: PathBuf, content: &[u8]| {
            env.disk.create_dir_all(path.parent().unwrap()).unwrap();
            replace_file(&*env.disk, &path, content).unwrap();
        };
        let properties = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@localhost:9093\n\
             listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093\ncontroller.listener.names=CONTROLLER\n\
             log.dirs={},{}\n",
            data.display(),
            other.display()
        );
        write(config.clone(), properties.as_bytes());
        let metadata_dir = data.join(METADATA_LOG_DIR);
        write(metadata_dir.join("00000000000000000000.log"), METADATA_LOG);
        write(data.join(RECOVERY_POINT), b"0\n1\nalpha 0 3\n");
        let batch = |offset| {
            let mut batch = BatchBuilder::new(offset);
            batch.append(0, None, Some(b"value"));
            batch.finish()
        };
        let mut records: Vec<u8> = (0..3).flat_map(batch).collect();
        let middle = records.len() / 2;
        records[middle] ^= 1;
        let log = data.join("alpha-0");
        make_log(&*env.disk, &log, None, &records);

        let mend = |write, partition: Option<&str>| {
            let partition = partition.map(str::to_owned);
            let args = MendArgs { config: config.clone(), partition, write, sole_controller: false };
            let mut said = Vec::new();
            let _ = run(&env, &args, &Environment::new(), &mut |line| said.push(line)).unwrap();
            said.join("\n")
        };
        let copy = other.join(format!("alpha-0.{}-future", Uuid::from_u128(1).simple()));
        env.disk.create_dir_all(&copy).unwrap();
        let said = mend(true, Some("alpha-0"));
        assert!(said.contains(&format!("not repaired: its future replica {}", copy.display())), "{said}");
        assert_eq!(read_partition_metadata(&*env.disk, &log).unwrap(), None);

        // That directory is left out from here on.
        env.disk.remove_dir_all(&other).unwrap();
        for (write, partition) in [(false, None), (true, None), (true, Some("alpha-0"))] {
            let said = mend(write, partition);
            for part in
                ["Skipping a log directory", "has lost its topic id", "offsets 1 up to 2 cannot be read"]
            {
                assert!(said.contains(part), "{said}");
            }
            let id = read_partition_metadata(&*env.disk, &log).unwrap();
            assert_eq!(id.is_some(), partition.is_some(), "{said}");
            assert_eq!(said.contains(": repaired"), partition.is_some(), "{said}");
        }
        assert!(mend(false, None).ends_with("0 of 1 logs are corrupt"));

        let id = read_partition_metadata(&*env.disk, &log).unwrap().unwrap();
        let flipped = uuid_to_base64(Uuid::from_u128(id.0.as_u128() ^ 4));
        write(log.join("partition.metadata"), format!("version: 0\ntopic_id: {flipped}").as_bytes());
        assert!(mend(true, None).contains("name it with -p"));
        assert!(mend(true, Some("alpha-0")).contains(": repaired"));
        assert_eq!(read_partition_metadata(&*env.disk, &log).unwrap(), Some(id));

        write(metadata_dir.join("ottla-synced-offset-999999"), b"");
        assert!(mend(true, None).contains("but was synced up to offset 999999"));

        let mut corrupt = METADATA_LOG.to_vec();
        *corrupt.last_mut().unwrap() ^= 1;
        write(metadata_dir.join("00000000000000000000.log"), &corrupt);
        write(metadata_dir.join("quorum-state"), b"junk");
        let files = files_in(&*env.disk, &metadata_dir);
        assert!(mend(true, None).contains("The end of the metadata log is incomplete or corrupt"));
        assert!(files_in(&*env.disk, &metadata_dir) == files, "the repair changed the metadata log");
    }

    fn with_tiered_topic(is_named: bool) -> Known {
        let topic_id = Uuid::from_u128(7);
        let topic = TopicRecord { name: "orders".into(), topic_id };
        let partition = PartitionRecord {
            partition_id: 0,
            topic_id,
            replicas: vec![1],
            isr: vec![1],
            leader: 1,
            ..Default::default()
        };
        let config = ConfigRecord {
            resource_type: 2,
            resource_name: "orders".into(),
            name: "remote.storage.enable".into(),
            value: Some("true".into()),
        };
        let image = image_of(&[topic.into(), partition.into(), config.into()]);
        Known { image, me: 1, is_named, copies: BTreeMap::new() }
    }

    #[test]
    fn a_repair_does_not_fill_the_remote_offsets_of_a_tiered_log() {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new());
        let (data, tp, known) =
            (PathBuf::from("/data"), TopicPartition::new("orders", 0), with_tiered_topic(true));
        disk.create_dir_all(&data).unwrap();
        replace_file(&*disk, &data.join(RECOVERY_POINT), b"0\n1\norders 0 10\n").unwrap();
        replace_file(&*disk, &data.join(LOG_START), b"0\n1\norders 0 0\n").unwrap();
        let dir = StoppedDir::open(Arc::clone(&disk), &data).unwrap();
        let file = |base: i64, suffix: &str| dir.path_of(&tp).join(format!("{base:020}.{suffix}"));
        let repairs = || look_through(&dir, &tp, Some(&known), Uuid::nil(), &mut |_| {}).unwrap();

        assert!(!replace_missing(&dir, &tp, Some(&known), Uuid::nil(), &mut |_| {}).unwrap());
        assert!(!disk.exists(&dir.path_of(&tp)));
        dir.recreate(&tp, TopicId(Uuid::from_u128(7))).unwrap();
        assert!(!repairs(), "no segment is left");

        let mut batch = BatchBuilder::new(6);
        batch.append(0, None, Some(b"value"));
        replace_file(&*disk, &file(6, "log"), &batch.finish()).unwrap();
        replace_file(&*disk, &file(3, "index"), b"").unwrap();
        assert!(!repairs(), "an earlier segment is missing");
        disk.remove_file(&file(3, "index")).unwrap();
        assert!(repairs() && dir.examine(&tp).unwrap().is_whole());
        assert!(!disk.exists(&file(0, "log")));
    }

    #[test]
    fn a_tiered_log_is_repaired_only_by_name() {
        for is_named in [false, true] {
            let known = with_tiered_topic(is_named);
            assert_eq!(
                known.topic_to_mend(&TopicPartition::new("orders", 0), &Examined::default()).is_ok(),
                is_named
            );
        }
    }

    #[test]
    fn only_the_last_log_that_has_its_records_is_mended() {
        let topic_id = Uuid::from_u128(7);
        let is_mended = |isr: &[NodeId], elr: &[NodeId], leader, is_named| {
            let partition = PartitionRecord {
                partition_id: 0,
                topic_id,
                replicas: vec![1, 2],
                isr: isr.to_vec(),
                leader,
                eligible_leader_replicas: Some(elr.to_vec()),
                ..Default::default()
            };
            let topic = TopicRecord { name: "orders".into(), topic_id };
            let image = image_of(&[topic.into(), partition.into()]);
            let found = Examined { topic: Some(TopicId(topic_id)), ..Examined::default() };
            let known = Known { image, me: 1, is_named, copies: BTreeMap::new() };
            known.topic_to_mend(&TopicPartition::new("orders", 0), &found).is_ok()
        };
        assert!(is_mended(&[1], &[], 1, true));
        assert!(is_mended(&[], &[1], NO_LEADER, true));
        assert!(!is_mended(&[1], &[], 1, false), "the other one may have led since");
        assert!(!is_mended(&[1, 2], &[], 1, true), "the other one is in sync");
        assert!(!is_mended(&[1], &[2], 1, true), "the other one is eligible");
        assert!(!is_mended(&[], &[], 2, true), "the other one leads");
    }
}
