//! Long polls and streams of the REST API that wait at the ends of a topic's partitions, on one thread.
//!
//! Each round appends one record to every partition. Every reader must receive exactly that record, and nothing before it.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use ottla::schema::api::ProduceRequest;
use ottla::wire::records::BatchBuilder;
use rustix::event::{Timespec, epoll};
use rustix::io::Errno;
use serde::Deserialize;

use super::wrong;
use crate::bench::client::{Client, PRODUCE_VERSION, Topic};
use crate::bench::frames::{now_ms, produce_request};
use crate::bench::http;

/// The longest long poll that the API allows.
const POLL_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Deserialize, PartialEq, Eq)]
struct Record {
    partition: i32,
    offset: i64,
    value: String,
}

impl Record {
    /// The record that the round `offset` appends to `partition`. Its value has 100 bytes.
    fn of_round(partition: i32, offset: i64) -> Record {
        Record { partition, offset, value: format!("{partition:050}{offset:050}") }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    LongPoll,
    /// A stream whose response head has not arrived.
    Opening,
    Streaming,
}

struct Reader {
    socket: TcpStream,
    partition: i32,
    state: State,
    /// Received bytes that are not parsed yet.
    received: Vec<u8>,
    /// The start of a stream's next event, without the chunk framing.
    event: Vec<u8>,
    next_offset: i64,
}

impl Reader {
    /// Removes the complete responses or events from the received bytes, and returns their records.
    fn take_records(&mut self) -> io::Result<Vec<Record>> {
        if self.state == State::LongPoll {
            let Some((length, body)) = http::response(&self.received)? else { return Ok(Vec::new()) };
            let records: Vec<Record> = serde_json::from_slice(body)?;
            if records.is_empty() {
                return Err(wrong("a long poll returned without a record"));
            }
            self.received.drain(..length);
            return Ok(records);
        }
        if self.state == State::Opening {
            let Some((length, _)) = http::head(&self.received)? else { return Ok(Vec::new()) };
            self.received.drain(..length);
            self.state = State::Streaming;
        }
        while let Some((length, data)) = http::chunk(&self.received)? {
            if data.is_empty() {
                return Err(wrong("a stream ended"));
            }
            self.event.extend_from_slice(data);
            self.received.drain(..length);
        }
        let mut records = Vec::new();
        while let Some(end) = http::find(&self.event, b"\n\n") {
            let lines = self.event[..end].split(|byte| *byte == b'\n');
            for data in lines.filter_map(|line| line.strip_prefix(b"data:")) {
                let unexpected = |_| wrong(format!("a stream sent {}", String::from_utf8_lossy(data)));
                records.push(serde_json::from_slice(data).map_err(unexpected)?);
            }
            self.event.drain(..end + 2);
        }
        Ok(records)
    }
}

/// Dropping it closes all connections.
pub(crate) struct Readers {
    rest: SocketAddr,
    topic: Topic,
    readers: Vec<Reader>,
    epoll: OwnedFd,
    /// The end offset of every partition, which is also the number of rounds.
    end_offset: i64,
    /// The number of records that all readers have received.
    pub(crate) records: u64,
}

impl Readers {
    /// Connects `count` readers to an empty topic, half of them streams. Returns when every stream is open and every long poll is sent.
    pub(crate) fn open(rest: SocketAddr, topic: &Topic, count: usize) -> io::Result<Readers> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        let mut readers = Vec::new();
        for index in 0..count {
            let partition = (index / 2) as i32 % topic.partitions;
            let mut socket = Client::connect(rest)?.into_stream();
            let state = if index % 2 == 0 { State::LongPoll } else { State::Opening };
            if state == State::Opening {
                let target =
                    format!("/topics/{}/partitions/{partition}/stream?offset=0&format=text", topic.name);
                socket.write_all(&http::get(rest, &target, "text/event-stream"))?;
            }
            epoll::add(&epoll, &socket, epoll::EventData::new_u64(index as u64), epoll::EventFlags::IN)?;
            readers.push(Reader {
                socket,
                partition,
                state,
                received: Vec::new(),
                event: Vec::new(),
                next_offset: 0,
            });
        }
        let mut all = Readers { rest, topic: topic.clone(), readers, epoll, end_offset: 0, records: 0 };
        all.receive_until(|all| all.readers.iter().all(|reader| reader.state != State::Opening))?;
        all.send_long_polls()?;
        Ok(all)
    }

    fn send_long_polls(&mut self) -> io::Result<()> {
        let query = format!("offset={}&timeout={}", self.end_offset, POLL_TIMEOUT.as_millis());
        for reader in self.readers.iter_mut().filter(|reader| reader.state == State::LongPoll) {
            let target =
                format!("/topics/{}/partitions/{}/records?{query}", self.topic.name, reader.partition);
            reader.socket.write_all(&http::get(self.rest, &target, "application/vnd.kafka.text.v2+json"))?;
        }
        Ok(())
    }

    /// Appends a record to every partition with one Produce request, and returns the time from that request until every reader has its
    /// record. The long polls are then sent again.
    pub(crate) fn round(&mut self, producer: &mut Client) -> io::Result<Duration> {
        let request_for = |partition| {
            let mut builder = BatchBuilder::new(0);
            builder.append(
                now_ms(),
                None,
                Some(Record::of_round(partition, self.end_offset).value.as_bytes()),
            );
            produce_request(&self.topic.name, partition, builder.finish())
        };
        let mut request = request_for(0);
        for partition in 1..self.topic.partitions {
            request.topic_data[0]
                .partition_data
                .append(&mut request_for(partition).topic_data[0].partition_data);
        }
        let began = Instant::now();
        producer.send(PRODUCE_VERSION, &request)?;
        self.end_offset += 1;
        self.receive_until(|all| all.records == all.readers.len() as u64 * all.end_offset as u64)?;
        let elapsed = began.elapsed();
        let response = producer.answer::<ProduceRequest>(PRODUCE_VERSION)?;
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        if let Some(failed) = partitions.find(|partition| partition.error_code != 0) {
            return Err(wrong(format!("Produce: error {}", failed.error_code)));
        }
        self.send_long_polls()?;
        Ok(elapsed)
    }

    /// Fails if a reader has received an error or a record since the last round, and so is no longer waiting.
    pub(crate) fn check_waiting(&mut self) -> io::Result<()> {
        while self.receive(0)? > 0 {}
        Ok(())
    }

    fn receive_until(&mut self, is_done: impl Fn(&Readers) -> bool) -> io::Result<()> {
        let began = Instant::now();
        while !is_done(self) {
            if began.elapsed() > POLL_TIMEOUT {
                return Err(wrong(format!(
                    "the readers timed out with {} records in round {}",
                    self.records, self.end_offset
                )));
            }
            self.receive(1)?;
        }
        Ok(())
    }

    /// Waits up to `seconds` for input, checks it, and returns the number of readers that had some.
    fn receive(&mut self, seconds: i64) -> io::Result<usize> {
        let mut events =
            [epoll::Event { flags: epoll::EventFlags::empty(), data: epoll::EventData::new_u64(0) }; 256];
        let timeout = Timespec { tv_sec: seconds, tv_nsec: 0 };
        let ready = match epoll::wait(&self.epoll, &mut events[..], Some(&timeout)) {
            Err(Errno::INTR) => 0,
            ready => ready?,
        };
        let mut buffer = [0; 4096];
        for event in &events[..ready] {
            let data = event.data;
            let reader = &mut self.readers[data.u64() as usize];
            // The socket is readable, so this does not block.
            match reader.socket.read(&mut buffer)? {
                0 => return Err(wrong("the broker closed a reader's connection")),
                length => reader.received.extend_from_slice(&buffer[..length]),
            }
            for record in reader.take_records()? {
                if record != Record::of_round(reader.partition, reader.next_offset) {
                    let (partition, offset) = (reader.partition, reader.next_offset);
                    return Err(wrong(format!(
                        "the reader at offset {offset} of partition {partition} received {record:?}"
                    )));
                }
                reader.next_offset += 1;
                self.records += 1;
            }
        }
        Ok(ready)
    }
}
