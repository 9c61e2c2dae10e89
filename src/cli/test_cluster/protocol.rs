//! The commands on standard input and the responses on standard output, each a line of JSON.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, Read as _, Write as _};
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use crate::env::{Env, Tasks};
use crate::types::NodeId;

const LINE_BYTES_MAX: usize = 64 << 10;
/// Input is read ahead, so that its end is noticed during a long command.
const QUEUED_COMMANDS_MAX: usize = 256;
/// How long a client that does not read its responses can delay the exit.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Deserialize)]
#[serde(tag = "command", rename_all = "snake_case", deny_unknown_fields)]
#[serde(expecting = r#"an object such as {"command":"kill","node":1}"#)]
pub(super) enum Command {
    Stop { node: NodeId },
    Kill { node: NodeId },
    Start { node: NodeId },
    Pause { node: NodeId },
    Resume { node: NodeId },
    StopRegistry { node: Option<NodeId> },
    StartRegistry { node: Option<NodeId> },
    Leader { topic: String, partition: Option<i32> },
    CreateTopic(TopicSpec),
    Logs { lines: Option<usize> },
    Close {},
}

/// A topic to create. The broker's defaults apply to what is not set.
#[derive(Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TopicSpec {
    pub(super) topic: String,
    pub(super) partitions: Option<i32>,
    pub(super) replication_factor: Option<i16>,
    pub(super) config: Option<BTreeMap<String, String>>,
}

impl TopicSpec {
    /// Parses `NAME[:PARTITIONS]`.
    pub(super) fn parse(text: &str) -> Result<TopicSpec, String> {
        let (topic, count) = text.split_once(':').map_or((text, None), |(topic, count)| (topic, Some(count)));
        let partitions =
            count.map(str::parse).transpose().map_err(|_| "the partition count is not a number")?;
        Ok(TopicSpec { topic: topic.to_owned(), partitions, ..TopicSpec::default() })
    }
}

pub(super) type Response = Result<Value, String>;

/// Standard input and output. Both are used on other threads, so that a blocked pipe cannot delay the cleanup.
pub(super) struct Channel {
    tasks: Tasks,
    commands: mpsc::Receiver<Result<Command, String>>,
    /// Its sender is dropped at the end of the input.
    input: watch::Receiver<()>,
}

impl Channel {
    pub(super) fn open(env: &Env) -> Channel {
        let (sender, commands) = mpsc::channel(QUEUED_COMMANDS_MAX);
        let (is_open, input) = watch::channel(());
        let read = move || {
            // A read error ends the input too.
            let _ = read_commands(&sender);
            drop(is_open);
        };
        let tasks = env.tasks.clone();
        env.tasks.spawn("stdin", async move { _ = tasks.run_blocking(read).await });
        Channel { tasks: env.tasks.clone(), commands, input }
    }

    /// The next command, or the reason why its line is invalid. `None` at the end of the input.
    pub(super) async fn receive(&mut self) -> Option<Result<Command, String>> {
        self.commands.recv().await
    }

    /// Runs `work`, unless the input ends first.
    pub(super) async fn while_open(&mut self, work: impl Future<Output = Response>) -> Response {
        tokio::select! {
            biased;
            response = work => response,
            _ = self.input.changed() => Err("standard input was closed, which ends the cluster".to_owned()),
        }
    }

    /// Returns false if the client no longer reads.
    pub(super) async fn send(&self, response: Response) -> bool {
        let line = response.unwrap_or_else(|cause| json!({"error": cause}));
        let mut input = self.input.clone();
        tokio::select! {
            biased;
            written = self.tasks.run_blocking(move || write_line(&line)) => matches!(written, Some(Ok(()))),
            () = async { _ = input.changed().await; sleep(LAST_WRITE_TIMEOUT).await } => false,
        }
    }

    pub(super) async fn send_last(&self, response: Response) {
        let _ = timeout(LAST_WRITE_TIMEOUT, self.send(response)).await;
    }
}

fn read_commands(commands: &mpsc::Sender<Result<Command, String>>) -> io::Result<()> {
    let mut stdin = io::stdin().lock();
    loop {
        let mut line = Vec::new();
        if (&mut stdin).take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut line)? == 0 {
            return Ok(());
        }
        let command = if line.len() > LINE_BYTES_MAX && !line.ends_with(b"\n") {
            stdin.skip_until(b'\n')?;
            Err(format!("invalid command: the line is longer than {LINE_BYTES_MAX} bytes"))
        } else {
            serde_json::from_slice(line.trim_ascii_end()).map_err(|e| format!("invalid command: {e}"))
        };
        if commands.blocking_send(command).is_err() {
            return Ok(());
        }
    }
}

/// Writes only ASCII, so that the encoding with which the client reads does not matter.
pub(super) fn write_line(value: &Value) -> io::Result<()> {
    let mut line = Vec::new();
    for unit in value.to_string().encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ ..0x7f) => line.push(byte),
            _ => write!(line, "\\u{unit:04x}")?,
        }
    }
    line.push(b'\n');
    let mut stdout = io::stdout().lock();
    stdout.write_all(&line).and_then(|()| stdout.flush())
}
