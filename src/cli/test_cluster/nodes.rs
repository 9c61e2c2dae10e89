//! The processes of a test cluster's nodes, and their logs.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::rc::Rc;
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use rustix::process::{Signal, WaitId, WaitIdOptions, waitid};
use tokio::process::Child;
use tokio::signal::unix::{self, SignalKind};
use tokio::time::timeout;

use super::settings::ClusterSettings;
use crate::cli::local_cluster::process::{pid, send_signal, start_command};
use crate::env::Env;
use crate::env::disk::{OpenMode, read_exact_at};
use crate::schema::message_text;
use crate::telemetry::text::escaped;
use crate::types::NodeId;

/// How long a node may take to act on a signal.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(30);
/// How much of the end of a log is read.
const LOG_BYTES_MAX: u64 = 1 << 20;

enum State {
    Running(Child),
    Paused(Child),
    Stopped,
    /// The node has exited without a command. The text has the cause.
    Failed(String),
}

pub(super) struct Nodes {
    env: Env,
    settings: Rc<ClusterSettings>,
    states: BTreeMap<NodeId, State>,
    /// SIGCHLD: a node has exited, stopped or continued.
    changes: unix::Signal,
}

/// The variables that the nodes inherit. Those of Kafka and ottla belong to the application under test.
pub(super) fn environment() -> impl Iterator<Item = (OsString, OsString)> {
    std::env::vars_os().filter(|(name, _)| {
        let name = name.to_string_lossy();
        name == "OTTLA_LOG" || !(name.starts_with("KAFKA_") || name.starts_with("OTTLA_"))
    })
}

impl Nodes {
    pub(super) fn new(env: &Env, settings: Rc<ClusterSettings>) -> Result<Nodes, String> {
        let changes = unix::signal(SignalKind::child()).map_err(|e| format!("cannot handle signals: {e}"))?;
        let states = settings.layout.topology.node_ids().map(|id| (id, State::Stopped)).collect();
        Ok(Nodes { env: env.clone(), settings, states, changes })
    }

    /// The nodes that are running and not paused.
    pub(super) fn running(&self) -> Vec<NodeId> {
        self.states.iter().filter(|(_, it)| matches!(it, State::Running(_))).map(|(id, _)| *id).collect()
    }

    /// True if the node is running or paused.
    pub(super) fn has_process(&self, id: NodeId) -> bool {
        matches!(self.states[&id], State::Running(_) | State::Paused(_))
    }

    /// Describes each node that is not running.
    pub(super) fn outages(&self) -> impl Iterator<Item = String> {
        self.states
            .iter()
            .filter(|(_, it)| !matches!(it, State::Running(_)))
            .map(|(id, _)| self.describe(*id))
    }

    fn describe(&self, id: NodeId) -> String {
        match &self.states[&id] {
            State::Running(_) => format!("node {id} is running"),
            State::Paused(_) => format!("node {id} is paused"),
            State::Stopped => format!("node {id} is not running"),
            State::Failed(cause) => format!("node {id} is not running: it {cause}"),
        }
    }

    fn state(&mut self, id: NodeId) -> Result<&mut State, String> {
        self.settings.layout.topology.check_node(id)?;
        Ok(self.states.entry(id).or_insert(State::Stopped))
    }

    pub(super) fn start(&mut self, id: NodeId) -> Result<(), String> {
        match self.state(id)? {
            State::Running(_) => return Err(format!("node {id} is already running")),
            State::Paused(_) => return Err(format!("node {id} is paused: resume it")),
            State::Stopped | State::Failed(_) => {}
        }
        let child = self.spawn(id).map_err(|e| format!("cannot start node {id}: {e}"))?;
        self.states.insert(id, State::Running(child));
        Ok(())
    }

    fn spawn(&self, id: NodeId) -> io::Result<Child> {
        let (layout, node) = (&self.settings.layout, self.settings.node(id));
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::APPEND | OFlags::CLOEXEC;
        let log = rustix::fs::open(&node.log_file, flags, Mode::RUSR | Mode::WUSR)?;
        // A paused node would not act on SIGTERM.
        let mut command = start_command(&layout.cluster_id, Signal::KILL)?;
        command.arg("--data-dir").arg(layout.node_dir(id));
        command.args(node.args.overrides.iter().map(|setting| format!("--override={setting}")));
        command.env_clear().envs(environment()).stdout(log.try_clone()?).stderr(log).spawn()
    }

    /// Sends SIGTERM or SIGKILL, and waits until the node has exited.
    pub(super) async fn terminate(&mut self, id: NodeId, signal: Signal) -> Result<(), String> {
        let (State::Running(child) | State::Paused(child)) = self.state(id)? else {
            return Err(self.describe(id));
        };
        send_signal(child, signal);
        send_signal(child, Signal::CONT);
        let exit = timeout(SIGNAL_TIMEOUT, child.wait()).await;
        if exit.is_err() {
            send_signal(child, Signal::KILL);
            let _ = timeout(SIGNAL_TIMEOUT, child.wait()).await;
        }
        self.states.insert(id, State::Stopped);
        match exit {
            // A node that has just been started has no signal handler yet.
            Ok(Ok(status)) if status.success() || status.signal() == Some(signal.as_raw()) => Ok(()),
            Ok(Ok(status)) => Err(format!("node {id} {}", self.exit_cause(id, status))),
            Ok(Err(error)) => Err(format!("cannot wait for node {id}: {error}")),
            Err(_) => Err(format!("node {id} did not exit within {SIGNAL_TIMEOUT:?}, and was killed")),
        }
    }

    /// Returns when every thread of the node has stopped.
    pub(super) async fn pause(&mut self, id: NodeId) -> Result<(), String> {
        let child = match std::mem::replace(self.state(id)?, State::Stopped) {
            State::Running(child) => child,
            other => return Err(self.restore(id, other)),
        };
        send_signal(&child, Signal::STOP);
        let pid = pid(&child).ok_or_else(|| self.describe(id))?;
        self.states.insert(id, State::Paused(child));
        let stopped = async {
            let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG;
            while !matches!(waitid(WaitId::Pid(pid), options), Ok(Some(_))) {
                self.changes.recv().await;
                self.reap().map_or(Ok(()), Err)?;
            }
            Ok(())
        };
        let timed_out = |_| format!("node {id} did not pause within {SIGNAL_TIMEOUT:?}");
        timeout(SIGNAL_TIMEOUT, stopped).await.map_err(timed_out)?
    }

    pub(super) fn resume(&mut self, id: NodeId) -> Result<(), String> {
        let child = match std::mem::replace(self.state(id)?, State::Stopped) {
            State::Paused(child) => child,
            other => return Err(self.restore(id, other)),
        };
        send_signal(&child, Signal::CONT);
        self.states.insert(id, State::Running(child));
        Ok(())
    }

    /// Puts back a state in which a command is not possible, and describes it.
    fn restore(&mut self, id: NodeId, state: State) -> String {
        self.states.insert(id, state);
        self.describe(id)
    }

    /// Kills all nodes, and waits for them so that none writes to a directory that is being deleted.
    pub(super) async fn kill_all(mut self) -> Result<(), String> {
        let mut killed = Vec::new();
        for (id, state) in &mut self.states {
            if let State::Running(child) | State::Paused(child) = state {
                send_signal(child, Signal::KILL);
                killed.push((id, child));
            }
        }
        for (id, child) in killed {
            if !matches!(timeout(SIGNAL_TIMEOUT, child.wait()).await, Ok(Ok(_))) {
                return Err(format!("node {id} did not exit after SIGKILL"));
            }
        }
        Ok(())
    }

    /// Waits until a node exits without a command, and returns the cause.
    pub(super) async fn unexpected_exit(&mut self) -> String {
        loop {
            if let Some(cause) = self.reap() {
                return cause;
            }
            self.changes.recv().await;
        }
    }

    fn reap(&mut self) -> Option<String> {
        let (id, status) = self.states.iter_mut().find_map(|(id, state)| match state {
            State::Running(child) | State::Paused(child) => Some((*id, child.try_wait().ok()??)),
            State::Stopped | State::Failed(_) => None,
        })?;
        let cause = self.exit_cause(id, status);
        let report = format!("node {id} {cause}");
        self.states.insert(id, State::Failed(cause));
        Some(report)
    }

    fn exit_cause(&self, id: NodeId, status: ExitStatus) -> String {
        let log = self.log_tail(id, 5);
        match log.lines().last().and_then(message_text::exit_cause) {
            Some(cause) if status.code().is_some() => format!("failed: {cause}"),
            _ => match self.check_writable() {
                Ok(()) => format!("exited unexpectedly ({status}). Its log ends with:\n{}", log.trim_end()),
                Err(error) => {
                    let directory = self.settings.layout.data_dir().display();
                    format!(
                        "exited ({status}), and {directory} is not writable: {error}. Free space there, or set TMPDIR"
                    )
                }
            },
        }
    }

    /// A node cannot log that the disk with its log is full.
    fn check_writable(&self) -> io::Result<()> {
        tempfile::tempfile_in(self.settings.layout.data_dir())?.write_all(&[0; 4096])
    }

    /// The last `lines` lines of each node's log, under a heading with the node's state.
    pub(super) fn logs(&self, lines: usize) -> String {
        let section = |id: &NodeId| {
            let state = self.describe(*id);
            let heading = state.lines().next().unwrap_or_default();
            format!("--- {heading} ---\n{}", self.log_tail(*id, lines))
        };
        self.states.keys().map(section).collect()
    }

    fn log_tail(&self, id: NodeId, lines: usize) -> String {
        let path = &self.settings.node(id).log_file;
        let read = || -> io::Result<String> {
            let file = self.env.disk.open(path, OpenMode::Read)?;
            let length = file.len()?;
            let start = length.saturating_sub(LOG_BYTES_MAX);
            let mut bytes = vec![0; (length - start) as usize];
            read_exact_at(&*file, start, &mut bytes)?;
            let text = String::from_utf8_lossy(&bytes);
            // The first line is incomplete unless the whole log was read.
            let all: Vec<&str> = text.lines().skip(usize::from(start > 0)).collect();
            Ok(all[all.len().saturating_sub(lines)..].iter().map(|it| escaped(it) + "\n").collect())
        };
        read().unwrap_or_else(|error| format!("cannot read {}: {error}\n", path.display()))
    }
}
