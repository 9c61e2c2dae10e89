//! Topics that exist for one round of a load, so that its data neither fills the disk nor is written back during a later window.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ottla::schema::api::DeleteTopicsRequest;
use ottla::schema::text;

use super::broker::Broker;
use super::client::{Client, Topic, until};
use super::cluster::require;
use super::frames::Shape;

/// Without these settings, the files of a deleted topic remain for up to a minute.
pub(super) const DELETE_PROMPTLY: [(&str, &str); 2] =
    [("log.segment.delete.delay.ms", "100"), ("log.initial.task.delay.ms", "100")];
const DELETE_TOPICS_VERSION: i16 = 3;
const DELETE_TIMEOUT: Duration = Duration::from_mins(2);

/// Single records take little disk space, so their warm-up runs on the measured topic. A deletion empties ottla's journal
/// up to 30 s later, which stalls its commits.
pub(super) fn warms_up_on_measured_topic(shape: &Shape) -> bool {
    shape.batch_bytes == 0
}

/// The brokers of a cluster that has [`DELETE_PROMPTLY`].
pub(super) struct ScratchTopics {
    address: SocketAddr,
    log_dirs: Vec<PathBuf>,
}

impl ScratchTopics {
    pub(super) fn on(brokers: &[Broker]) -> ScratchTopics {
        ScratchTopics { address: brokers[0].address(), log_dirs: brokers.iter().map(Broker::data).collect() }
    }

    /// Runs `load` on the topic that `create` creates with the given name. Afterwards its files are gone, and no page is dirty.
    pub(super) fn with<T>(
        &self,
        create: impl FnOnce(&str) -> io::Result<Topic>,
        load: impl FnOnce(&Topic) -> io::Result<T>,
    ) -> io::Result<T> {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let topic = create(&format!("scratch-{}", COUNT.fetch_add(1, Ordering::Relaxed)))?;
        let result = load(&topic)?;
        self.delete(&topic.name)?;
        sync_file_system(&self.log_dirs[0])?;
        Ok(result)
    }

    fn delete(&self, topic: &str) -> io::Result<()> {
        let request =
            DeleteTopicsRequest::default().with_topic_names(vec![text(topic).into()]).with_timeout_ms(30_000);
        let response = Client::connect(self.address)?.call(DELETE_TOPICS_VERSION, &request)?;
        let (prefix, problem) =
            (format!("{topic}-"), format!("the files of {topic} remain after {response:?}"));
        until(DELETE_TIMEOUT, Duration::from_millis(50), || {
            self.log_dirs.iter().try_for_each(|dir| {
                let mut files = std::fs::read_dir(dir)?.flatten();
                require(!files.any(|it| it.file_name().to_string_lossy().starts_with(&prefix)), &problem)
            })
        })
    }
}

fn sync_file_system(dir: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(std::fs::File::open(dir)?)?)
}

impl Broker {
    /// Writes out the dirty pages of the broker's file system, so that their write-back does not count against the next window.
    pub(super) fn sync_disk(&self) -> io::Result<()> {
        sync_file_system(&self.data())
    }

    /// [`ScratchTopics::with`] on a single node.
    pub(super) fn with_scratch_topic<T>(
        &self,
        partitions: i32,
        configs: &[(&str, &str)],
        load: impl FnOnce(&Topic) -> io::Result<T>,
    ) -> io::Result<T> {
        ScratchTopics::on(std::slice::from_ref(self)).with(|name| self.topic(name, partitions, configs), load)
    }
}
