//! Commits of offsets as fast as they are answered, each connection with one on its way.
//!
//! A connection sends the same request again and again, built before the clock starts. Its first answer is read and checked; each
//! one after that must be the same, byte by byte.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ottla::schema::api::OffsetCommitRequest;

use super::wrong;
use crate::bench::client::{Client, OFFSET_COMMIT_VERSION, frame};
use crate::bench::measure::{Usage, Window};

/// Each sends for all of its connections, then takes their answers.
const THREADS: usize = 4;

/// A connection that commits.
pub(crate) struct Committer {
    stream: TcpStream,
    request: Vec<u8>,
    answer: Vec<u8>,
}

impl Committer {
    /// Commits once.
    pub(crate) fn new(mut client: Client, request: &OffsetCommitRequest) -> io::Result<Committer> {
        client.commit(request)?;
        let request = frame(request, OFFSET_COMMIT_VERSION, 0)?;
        let body = client.exchange(&request, 0)?;
        let length = (body.len() as i32 + 4).to_be_bytes();
        let answer = [&length[..], &[0; 4], &body[..]].concat();
        Ok(Committer { stream: client.into_stream(), request, answer })
    }
}

/// What was done within the window.
pub(crate) struct Committed {
    pub(crate) requests: u64,
    pub(crate) usage: Usage,
}

/// Runs the load. `pid` is the broker's process.
pub(crate) fn run(pid: u32, committers: &mut [Committer], window: Duration) -> io::Result<Committed> {
    let (answered, ended) = (&AtomicU64::new(0), &AtomicBool::new(false));
    let share = committers.len().div_ceil(THREADS).max(1);
    std::thread::scope(|scope| {
        let threads: Vec<_> = committers
            .chunks_mut(share)
            .map(|mine| scope.spawn(move || commit(mine, answered, ended)))
            .collect();
        let (before, measured) = (answered.load(Ordering::Relaxed), Window::begin(pid));
        std::thread::sleep(window);
        let (requests, usage) = (answered.load(Ordering::Relaxed) - before, measured.end());
        ended.store(true, Ordering::Relaxed);
        threads.into_iter().try_for_each(|it| it.join().map_err(|_| wrong("a committer panicked"))?)?;
        Ok(Committed { requests, usage })
    })
}

fn commit(committers: &mut [Committer], answered: &AtomicU64, ended: &AtomicBool) -> io::Result<()> {
    let mut answer = Vec::new();
    while !ended.load(Ordering::Relaxed) {
        for of in &mut *committers {
            of.stream.write_all(&of.request)?;
        }
        for of in &mut *committers {
            answer.resize(of.answer.len(), 0);
            of.stream.read_exact(&mut answer)?;
            if answer != of.answer {
                return Err(wrong("a commit was answered otherwise than the first"));
            }
            answered.fetch_add(1, Ordering::Relaxed);
        }
    }
    Ok(())
}
