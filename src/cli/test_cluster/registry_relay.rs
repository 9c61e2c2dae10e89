//! Lets a test stop the schema registry alone.
//!
//! The registry is part of a node's process. Its reported port therefore belongs to a relay in this command, which forwards the bytes of
//! each connection to the node. Closing the relay looks to a client like the exit of a registry server.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::task::Poll;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::listeners::LOOPBACK;
use crate::env::Env;
use crate::env::net::{BoxFuture, Conn, Listener};

const BUFFER_BYTES: usize = 16 << 10;
/// An accept fails for as long as no file descriptor is free.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(10);

#[derive(Clone, Copy)]
pub(super) struct RegistryPorts {
    pub(super) reported: u16,
    pub(super) node: u16,
}

pub(super) struct RegistryRelay {
    ports: RegistryPorts,
    /// The test has stopped the registry. This outlasts a restart of the node.
    pub(super) is_stopped: bool,
    task: Option<JoinHandle<()>>,
}

impl RegistryRelay {
    pub(super) fn new(ports: RegistryPorts) -> RegistryRelay {
        RegistryRelay { ports, is_stopped: false, task: None }
    }

    /// Listens if the node has a process and the registry is not stopped. Otherwise closes the port and all its connections.
    pub(super) async fn update(&mut self, env: &Env, node_has_process: bool) -> Result<(), String> {
        if self.is_stopped || !node_has_process {
            if let Some(task) = self.task.take() {
                task.abort();
                // The task owns every socket, so they are closed when it has ended.
                let _ = task.await;
            }
        } else if self.task.is_none() {
            let RegistryPorts { reported, node } = self.ports;
            let listener = env.net.listen_at_once(LOOPBACK, reported).await;
            let listener = listener
                .map_err(|e| format!("the schema registry cannot listen on {LOOPBACK}:{reported}: {e}"))?;
            self.task = Some(env.tasks.spawn("registry relay", serve(env.clone(), listener, node)));
        }
        Ok(())
    }
}

async fn serve(env: Env, listener: Box<dyn Listener>, node_port: u16) {
    let mut connections: Vec<BoxFuture<'_, io::Result<()>>> = Vec::new();
    loop {
        let accept = async {
            loop {
                match listener.accept().await {
                    Ok(client) => return client,
                    Err(_) => sleep(ACCEPT_BACKOFF).await,
                }
            }
        };
        let drive = poll_fn(|cx| {
            connections.retain_mut(|connection| connection.as_mut().poll(cx).is_pending());
            Poll::Pending
        });
        let client = tokio::select! {
            biased;
            client = accept => client,
            never = drive => never,
        };
        connections.push(Box::pin(relay(&env, client, node_port)));
    }
}

/// An error on either connection closes both.
async fn relay(env: &Env, client: Box<dyn Conn>, node_port: u16) -> io::Result<()> {
    let node = env.net.connect(LOOPBACK, node_port).await?;
    // A node may respond and close before it has read the whole request, and the client must still receive that response.
    let requests = async {
        if forward(&*client, &*node).await.is_err() {
            let _ = node.shut_down_output();
        }
        Ok(())
    };
    tokio::try_join!(requests, forward(&*node, &*client)).map(drop)
}

async fn forward(from: &dyn Conn, to: &dyn Conn) -> io::Result<()> {
    let would_block = |error: &io::Error| error.kind() == io::ErrorKind::WouldBlock;
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        poll_fn(|cx| from.poll_read_ready(cx)).await?;
        let mut unsent = match from.try_read(&mut buffer) {
            Ok(0) => return to.shut_down_output(),
            Ok(length) => &buffer[..length],
            Err(error) if would_block(&error) => continue,
            Err(error) => return Err(error),
        };
        while !unsent.is_empty() {
            poll_fn(|cx| to.poll_write_ready(cx)).await?;
            match to.try_write(&[IoSlice::new(unsent)], false) {
                Ok(length) => unsent = &unsent[length..],
                Err(error) if would_block(&error) => {}
                Err(error) => return Err(error),
            }
        }
    }
}
