//! `ottla repair --sole-controller`: the last controller that has the metadata goes on alone.
//!
//! Where a majority of the controllers has lost its disks nobody is elected any more, and nobody can tell that from a majority that is
//! away. Only an operator knows that the others do not come back.

use std::io;
use std::sync::Arc;

use super::CliError;
use super::format::java_date;
use crate::config::BrokerConfig;
use crate::config::directories::{DirectoryError, MetaProperties};
use crate::env::Env;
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
    let open = if write { StoppedController::open } else { StoppedController::inspect };
    let stopped = open(Arc::clone(&env.disk), dir, me).map_err(|e| other(&e))?;
    let stopped = stopped
        .ok_or_else(|| refused("the metadata log is empty, so this controller cannot continue alone"))?;

    let (image, written) = (stopped.image(), stopped.last_written().map_err(|e| other(&e))?);
    let written = written.map(|at| format!(", written {}", java_date(at))).unwrap_or_default();
    let (offset, epoch, topics) = (image.offset(), image.epoch(), image.topics().len());
    say(format!("Found metadata up to offset {offset} of epoch {epoch}{written}, with {topics} topics."));
    if let bytes @ 1.. = stopped.bad_tail_bytes() {
        say(format!(
            "The last {bytes} bytes of the log are incomplete or corrupt. The recovery truncates them."
        ));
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
    if !write {
        say("Nothing was changed. Pass --write to make it the only controller.".to_owned());
        return Ok(());
    }
    let voter = Voter { directory: meta.directory_id.unwrap_or_default(), endpoints: vec![place(config)] };
    stopped.go_on_alone(voter, env.clock.now()).map_err(|e| other(&e))?;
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
    use crate::cli::{Environment, read_config};
    use crate::env::disk::{read_file, replace_file};
    use crate::quorum::{METADATA_LOG_DIR, stored_image};
    use crate::sim::disk::SimDisk;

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

        replace_file(&*env.disk, &log.join("00000000000000000000.log"), METADATA_LOG).unwrap();
        let running = env.disk.lock(&data.join(LOCK_FILE)).unwrap();
        assert!(mend(true).unwrap_err().contains("is using this directory"));
        drop(running);

        let before = epochs();
        let said = mend(false).unwrap();
        assert!(said.contains(&format!("of epoch {}, written ", before.0)), "{said}");
        assert_eq!(epochs(), before);
        assert!(!said.contains("incomplete or corrupt"), "{said}");

        // A dry run reports a corrupt last batch, and leaves it in the file.
        let (segment, mut corrupt) = (log.join("00000000000000000000.log"), METADATA_LOG.to_vec());
        *corrupt.last_mut().unwrap() ^= 1;
        replace_file(&*env.disk, &segment, &corrupt).unwrap();
        let files = env.disk.list(&log).unwrap();
        assert!(mend(false).unwrap().contains("incomplete or corrupt"));
        assert_eq!(read_file(&*env.disk, &segment, 1 << 20).unwrap(), corrupt);
        assert_eq!(env.disk.list(&log).unwrap(), files);

        assert!(mend(true).unwrap().contains("incomplete or corrupt"));
        let after = epochs();
        assert!(after.0 > before.0 && after.1 > before.1, "{after:?}");
    }
}
