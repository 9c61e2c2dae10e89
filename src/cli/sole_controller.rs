//! `ottla repair --sole-controller`: the last controller that has the metadata goes on alone.
//!
//! Where a majority of the controllers has lost its disks nobody is elected any more, and nobody can tell that from a majority that is
//! away. Only an operator knows that the others do not come back.

use std::io;
use std::sync::Arc;

use super::CliError;
use super::dry_run_disk::DryRunDisk;
use super::format::java_date;
use crate::config::BrokerConfig;
use crate::config::directories::{DirectoryError, MetaProperties};
use crate::env::{Disk, Env};
use crate::metadata::pending_deletions::topics_with_tiering_off;
use crate::quorum::{StoppedController, Voter};
use crate::storage::dir::LOCK_FILE;

/// Says how far the metadata reach that the stopped controller of `config` has. With `write` it is the only controller from then on.
pub fn go_on_alone(
    env: &Env,
    config: &BrokerConfig,
    write: bool,
    say: &mut dyn FnMut(String),
) -> Result<(), CliError> {
    let (me, dir) = (config.node_id, &config.metadata_log_dir);
    let refused = |why: &str| CliError::Other(format!("{}: {why}", dir.display()));
    if !config.is_controller {
        return Err(refused("This node does not have the controller role"));
    }
    let meta = MetaProperties::read(&*env.disk, dir)?;
    let meta = meta
        .filter(|meta| meta.node_id == me)
        .ok_or_else(|| refused("the directory belongs to another node"))?;
    let _lock = env.disk.lock(&dir.join(LOCK_FILE)).map_err(|source| match source.kind() {
        io::ErrorKind::WouldBlock => DirectoryError::InUse(dir.clone()),
        _ => DirectoryError::io("Cannot lock", dir, source),
    })?;
    let other = |error: &dyn std::fmt::Display| CliError::Other(error.to_string());
    let open = |disk: Arc<dyn Disk>| {
        let stopped = StoppedController::open(disk, dir, me).map_err(|e| other(&e))?;
        stopped.ok_or_else(|| refused("the metadata log is empty, so this controller cannot continue alone"))
    };
    // The whole recovery runs in memory first. No file changes until that has succeeded and its losses are reported.
    let stopped = open(DryRunDisk::over(&env.disk))?;

    let (image, written) = (stopped.image(), stopped.last_written().map_err(|e| other(&e))?);
    let written = written.map(|at| format!(", written {}", java_date(at))).unwrap_or_default();
    let (offset, epoch, topics) = (image.offset(), image.epoch(), image.topics().len());
    say(format!("Found metadata up to offset {offset} of epoch {epoch}{written}, with {topics} topics."));
    if let bytes @ 1.. = stopped.bad_tail_bytes() {
        say(format!(
            "The last {bytes} bytes of the log are incomplete or corrupt. The recovery truncates them."
        ));
    }
    if let Some(loss) = stopped.missing_records().map_err(|e| other(&e))? {
        say(loss);
    }
    say("Records that only the other controllers have are lost if this one continues alone.".to_owned());
    for topic in image.deleted_topics() {
        say(format!(
            "Topic {} ({}) is deleted, but may have been restored since. The recovery keeps it until you restore or purge it.",
            topic.name, topic.id
        ));
    }
    for mirror in image.mirrors() {
        say(format!(
            "The topics of mirror {} may have been promoted since. The recovery pauses them until you resume them or fail over.",
            mirror.name
        ));
    }
    for topic in topics_with_tiering_off(image) {
        say(format!(
            "Topic {topic} has tiering turned off, but may have been tiered since. The recovery sets \
             remote.log.delete.on.disable=false to keep its remote segments."
        ));
    }
    let voter = Voter { directory: meta.directory_id.unwrap_or_default(), endpoints: vec![place(config)] };
    stopped.go_on_alone(voter.clone(), env.clock.now()).map_err(|e| other(&e))?;
    if !write {
        say("Nothing was changed. Pass --write to make it the only controller.".to_owned());
        return Ok(());
    }
    open(Arc::clone(&env.disk))?.go_on_alone(voter, env.clock.now()).map_err(|e| other(&e))?;
    say(format!(
        "Controller {me} is now the only voter. Other controllers must join it with empty metadata directories."
    ));
    Ok(())
}

/// Where this controller listens: listener name, host, port. Once it runs it writes down what has changed.
fn place(config: &BrokerConfig) -> (String, String, u16) {
    let listener = config.controller_listener_names.first().cloned().unwrap_or_default();
    if let Some(own) = config.controller_quorum_voters.iter().find(|voter| voter.id == config.node_id) {
        return (listener, own.host.clone(), own.port);
    }
    let (host, port) = config.advertised_controller();
    (listener, host, port)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use uuid::Uuid;

    use super::*;
    use crate::cli::dry_run_disk::tests::files_in;
    use crate::cli::{Environment, read_config};
    use crate::env::disk::replace_file;
    use crate::quorum::{METADATA_LOG_DIR, stored_image};
    use ottla_core::sim::disk::SimDisk;

    /// Of a node of Apache Kafka, which has the topic `alpha`.
    const METADATA_LOG: &[u8] = include_bytes!("../../tests/fixtures/metadata-log/segment.log");

    #[test]
    fn only_a_stopped_controller_that_has_the_metadata_goes_on_alone() {
        let env = Env { disk: Arc::new(SimDisk::new()), ..Env::os() };
        let data = Path::new("/data");
        let (properties, log) = (data.join("server.properties"), data.join(METADATA_LOG_DIR));
        env.disk.create_dir_all(&log).unwrap();
        let text = "process.roles=broker,controller\nnode.id=1\nlog.dirs=/data\n\
                    controller.quorum.voters=1@node-1:9093,2@node-2:9093,3@node-3:9093\n\
                    listeners=PLAINTEXT://node-1:9092,CONTROLLER://node-1:9093\n\
                    controller.listener.names=CONTROLLER\n";
        replace_file(&*env.disk, &properties, text.as_bytes()).unwrap();
        let (config, _) = read_config(&env, &properties, &Environment::new()).unwrap();
        let mend = |write| {
            let mut said = Vec::new();
            let done = go_on_alone(&env, &config, write, &mut |line| said.push(line));
            done.map_err(|e| e.to_string()).map(|()| said.join("\n"))
        };
        let epochs = || {
            let image = stored_image(&env.disk, data).unwrap();
            let partition = image.topics().get("alpha").unwrap().partition(0).unwrap().leader_epoch;
            (image.epoch(), partition)
        };

        assert!(mend(true).unwrap_err().contains("belongs to another node"));
        let directory_id = Some(Uuid::from_u128(4711));
        let meta = MetaProperties { cluster_id: "cluster".to_owned(), node_id: 1, directory_id };
        meta.write(&*env.disk, data, "").unwrap();
        assert!(mend(true).unwrap_err().contains("the metadata log is empty"));

        // A recovery that is rejected truncates nothing.
        replace_file(&*env.disk, &log.join("00000000000000000000.log"), &METADATA_LOG[..70]).unwrap();
        let files = files_in(&*env.disk, &log);
        assert!(mend(true).unwrap_err().contains("the metadata log is empty"));
        assert_eq!(files_in(&*env.disk, &log), files);

        replace_file(&*env.disk, &log.join("00000000000000000000.log"), METADATA_LOG).unwrap();
        let running = env.disk.lock(&data.join(LOCK_FILE)).unwrap();
        assert!(mend(true).unwrap_err().contains("is using this directory"));
        drop(running);

        let before = epochs();
        let said = mend(false).unwrap();
        assert!(said.contains(&format!("of epoch {}, written ", before.0)), "{said}");
        assert_eq!(epochs(), before);
        assert!(!said.contains("incomplete or corrupt"), "{said}");

        assert!(!said.contains("was synced up to"), "{said}");
        let marker = log.join("ottla-synced-offset-999999");
        replace_file(&*env.disk, &marker, b"").unwrap();
        assert!(mend(false).unwrap().contains("but was synced up to offset 999999"));
        env.disk.remove_file(&marker).unwrap();

        // A dry run reports a corrupt last batch, and leaves it in the file.
        let (segment, mut corrupt) = (log.join("00000000000000000000.log"), METADATA_LOG.to_vec());
        *corrupt.last_mut().unwrap() ^= 1;
        replace_file(&*env.disk, &segment, &corrupt).unwrap();
        let dry_run = || {
            let (files, output) = (files_in(&*env.disk, &log), mend(false).unwrap());
            assert!(files_in(&*env.disk, &log) == files, "the dry run changed a file");
            assert!(output.contains("incomplete or corrupt"), "{output}");
            output
        };
        dry_run();

        replace_file(&*env.disk, &log.join("quorum-state"), b"junk").unwrap();
        let files = files_in(&*env.disk, &log);
        for write in [false, true] {
            assert!(mend(write).unwrap_err().contains("quorum-state"));
            assert!(files_in(&*env.disk, &log) == files, "a recovery that failed changed a file");
        }

        // With this file Kafka wrote the log last, so opening it converts it.
        let state = format!(r#"{{"leaderId":1,"leaderEpoch":{},"votedId":-1,"data_version":0}}"#, before.0);
        replace_file(&*env.disk, &log.join("quorum-state"), state.as_bytes()).unwrap();
        let [predicted, done] = [dry_run(), mend(true).unwrap()];
        assert_eq!(predicted.rsplit_once('\n').unwrap().0, done.rsplit_once('\n').unwrap().0);
        assert!(env.disk.metadata(&segment).unwrap().len > corrupt.len() as u64, "the batches are split");
        let after = epochs();
        assert!(after.0 > before.0 && after.1 > before.1, "{after:?}");

        // The recovery also succeeds on a corrupt log that needs no conversion.
        env.disk.remove_dir_all(&log).unwrap();
        env.disk.create_dir_all(&log).unwrap();
        replace_file(&*env.disk, &segment, &corrupt).unwrap();
        assert!(mend(true).unwrap().contains("incomplete or corrupt"));
        assert_eq!(epochs(), after);
    }
}
