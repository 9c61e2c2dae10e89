//! Readers of what transactions wrote, as clients that want only what is committed (KIP-98): they leave out markers, and
//! what was taken back.

use std::collections::BTreeSet;
use std::io;

use super::fetch::{Answer, Fetch, Sessions, sources_of, unreadable};
use super::transactional::decode_output;
use super::{BACKOFF, Context, EARLIEST, LATEST, Phase, VERIFIER, list_offset};
use crate::schema::api::fetch_response::PartitionData;
use crate::sim::model::{Event, Slot};
use crate::sim::route::Routed;
use crate::types::{ErrorCode, Offset};
use crate::wire::batch::batches;
use crate::wire::records::Records;

/// What the key of a marker ends with that takes a transaction back.
const ABORT: [u8; 2] = [0, 0];

struct Reader<'a> {
    cx: &'a Context,
    id: u32,
    positions: Vec<(Slot, Offset)>,
    sessions: Sessions,
}

/// Reads everything as it comes, until nobody writes any more.
pub async fn run(cx: Context, id: u32) {
    let positions = cx.outputs().into_iter().map(|slot| (slot, 0)).collect();
    let mut reader = Reader { cx: &cx, id, positions, sessions: Sessions::new() };
    while *cx.phase.borrow() != Phase::WorkOff {
        let Some(mut client) = cx.connect().await else { continue };
        while *cx.phase.borrow() != Phase::WorkOff && reader.fetch(&mut client, 200).await.is_ok() {}
        tokio::time::sleep(BACKOFF).await;
    }
}

/// Reads all that is there, when nobody writes any more; waits until every transaction is decided.
pub(super) async fn read_all(cx: &Context, client: &mut Routed) -> io::Result<()> {
    if cx.outputs().is_empty() {
        return Ok(());
    }
    cx.model.see(Event::OutputsBegin);
    let mut reader = Reader { cx, id: VERIFIER, positions: Vec::new(), sessions: Sessions::new() };
    let mut ends = Vec::new();
    for slot in cx.outputs() {
        reader.positions.push((slot, list_offset(client, slot, EARLIEST).await?));
        ends.push(list_offset(client, slot, LATEST).await?);
    }
    let starts = reader.positions.clone();
    while reader.positions.iter().zip(&ends).any(|((_, position), end)| position < end) {
        reader.fetch(client, 100).await?;
    }
    for ((slot, start), end) in starts.into_iter().zip(ends) {
        cx.model.see(Event::Whole { slot, start, end });
    }
    cx.model.see(Event::OutputsEnd);
    Ok(())
}

impl Reader<'_> {
    async fn fetch(&mut self, client: &mut Routed, wait_ms: i32) -> io::Result<()> {
        let sources = sources_of(client, &self.positions)?;
        let wait_ms = wait_ms / sources.len() as i32;
        for source in sources {
            let rack = self.cx.rack_of(self.id);
            let fetch = Fetch { cx: self.cx, positions: &self.positions, committed: true, wait_ms, rack };
            let sessions = self.cx.keeps_sessions(self.id).then_some(&mut self.sessions);
            for Answer { slot, leader, data } in fetch.read_from(client, source, sessions).await? {
                match ErrorCode::from_code(data.error_code) {
                    Some(ErrorCode::None) => {
                        let from = self.position(slot);
                        let next = self.take(slot, &data);
                        self.cx.model.see(Event::Stable {
                            reader: self.id,
                            slot,
                            leader,
                            high_watermark: data.high_watermark,
                            stable: data.last_stable_offset,
                            came: (from, next),
                        });
                    }
                    // A follower may not be there yet.
                    Some(ErrorCode::OffsetOutOfRange) if leader.is_some() => self.reset(client, slot).await?,
                    error => return Err(unreadable(self.cx, slot, error)),
                }
            }
        }
        Ok(())
    }

    fn position(&self, slot: Slot) -> Offset {
        self.positions.iter().find(|(at, _)| *at == slot).map_or(0, |(_, position)| *position)
    }

    /// -> the next offset
    fn take(&mut self, slot: Slot, data: &PartitionData) -> Offset {
        let Some((_, position)) = self.positions.iter_mut().find(|(at, _)| *at == slot) else { return 0 };
        let mut taken_back = data.aborted_transactions.clone().unwrap_or_default();
        taken_back.sort_by_key(|aborted| aborted.first_offset);
        let mut taken_back = taken_back.into_iter().peekable();
        let mut aborted = BTreeSet::new();
        for batch in batches(data.records.as_deref().unwrap_or_default()).map_while(Result::ok) {
            let header = batch.header();
            while let Some(next) = taken_back.next_if(|next| next.first_offset <= header.last_offset()) {
                aborted.insert(next.producer_id.0);
            }
            let mut records = Records::of(&batch).into_iter().flatten().map_while(Result::ok);
            if header.is_control() {
                if records.next().and_then(|marker| marker.key).is_some_and(|key| key.ends_with(&ABORT)) {
                    aborted.remove(&header.producer_id());
                }
            } else if !(header.is_transactional() && aborted.contains(&header.producer_id())) {
                for record in records {
                    let offset = record.offset(header.base_offset());
                    let Some((txn, source)) = record.value.and_then(decode_output) else {
                        self.cx.model.violated(format!("{slot:?}: the record at {offset} was never sent"));
                        return *position;
                    };
                    if offset >= *position {
                        self.cx.model.see(Event::Output { reader: self.id, slot, offset, txn, source });
                    }
                }
            }
            *position = header.next_offset().max(*position);
        }
        *position
    }

    async fn reset(&mut self, client: &mut Routed, slot: Slot) -> io::Result<()> {
        let start = list_offset(client, slot, EARLIEST).await?;
        let end = list_offset(client, slot, LATEST).await?;
        if let Some((_, position)) = self.positions.iter_mut().find(|(at, _)| *at == slot) {
            self.cx.model.see(Event::OutOfRange { reader: self.id, slot, position: *position, start, end });
            *position = start;
        }
        Ok(())
    }
}
