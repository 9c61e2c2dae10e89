//! A connection that never blocks, with several requests in flight.

use std::io::{self, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, BytesMut};
use kafka_protocol::protocol::{Decodable, Request};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

use crate::bench::client::{Client, frame_into};
use crate::bench::load::wrong;

const READ_BYTES_MIN: usize = 256 << 10;

pub(super) struct Connection {
    stream: TcpStream,
    output: BytesMut,
    input: BytesMut,
    /// The correlation ids of the last request and the last response.
    sent: i32,
    received: i32,
}

impl Connection {
    pub(super) fn new(client: Client) -> io::Result<Connection> {
        let stream = client.into_stream();
        stream.set_nonblocking(true)?;
        Ok(Connection { stream, output: BytesMut::new(), input: BytesMut::new(), sent: 0, received: 0 })
    }

    pub(super) fn in_flight(&self) -> i32 {
        self.sent - self.received
    }

    pub(super) fn is_writing(&self) -> bool {
        !self.output.is_empty()
    }

    /// `version` must not be flexible.
    pub(super) fn send<Q: Request>(&mut self, version: i16, request: &Q) -> io::Result<()> {
        assert!(!self.is_writing(), "a request waits until the one before it has been written");
        self.sent += 1;
        frame_into(&mut self.output, request, version, self.sent)?;
        self.write()
    }

    /// The next response, if [`transfer`] has read all of it.
    pub(super) fn receive<R: Decodable>(&mut self, version: i16) -> io::Result<Option<R>> {
        let length = self.input.first_chunk().map(|length| 4 + u32::from_be_bytes(*length) as usize);
        let Some(length) = length.filter(|length| *length <= self.input.len()) else { return Ok(None) };
        let mut frame = self.input.split_to(length).freeze().split_off(4);
        self.received += 1;
        if frame.try_get_i32() != Ok(self.received) {
            return Err(wrong(format!(
                "the response to request {} has another correlation id",
                self.received
            )));
        }
        R::decode(&mut frame, version).map(Some).map_err(io::Error::other)
    }

    fn write(&mut self) -> io::Result<()> {
        match self.stream.write(&self.output) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            written => written.map(|bytes| self.output.advance(bytes)),
        }
    }

    fn read(&mut self) -> io::Result<()> {
        self.input.reserve(READ_BYTES_MIN);
        let bytes = match rustix::io::read(&self.stream, self.input.spare_capacity_mut()) {
            Ok(([], _)) => return Err(wrong("the broker closed a connection")),
            Err(Errno::AGAIN) => 0,
            read => read?.0.len(),
        };
        // SAFETY: the read has initialised that many bytes of the spare capacity.
        unsafe { self.input.advance_mut(bytes) };
        Ok(())
    }
}

/// Waits for at most `wait` until a connection is ready, and then reads and writes all that are.
pub(super) fn transfer<'a>(
    connections: impl Iterator<Item = &'a mut Connection>,
    wait: Duration,
) -> io::Result<()> {
    let connections: Vec<&mut Connection> = connections.collect();
    let interest =
        |it: &Connection| if it.is_writing() { PollFlags::IN | PollFlags::OUT } else { PollFlags::IN };
    let mut polled: Vec<_> = connections.iter().map(|it| PollFd::new(&it.stream, interest(it))).collect();
    let wait = Timespec::try_from(wait).map_err(io::Error::other)?;
    rustix::io::retry_on_intr(|| poll(&mut polled, Some(&wait)))?;
    let events: Vec<PollFlags> = polled.iter().map(PollFd::revents).collect();
    for (connection, events) in connections.into_iter().zip(events) {
        if events.contains(PollFlags::OUT) {
            connection.write()?;
        }
        if !events.difference(PollFlags::OUT).is_empty() {
            connection.read()?;
        }
    }
    Ok(())
}
