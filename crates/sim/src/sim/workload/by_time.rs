//! Somebody who looks whether leaders find records by their timestamps, as consumers do that begin at a point in time.

use std::io;

use super::{Context, EARLIEST, LATEST, list_offset};
use crate::sim::model::Slot;
use crate::sim::route::Routed;
use crate::types::{Ms, Offset};

/// How many of the timestamps in a partition are looked for, spread over it.
const LOOKED_FOR: usize = 8;
/// The answer where there is no such record.
const NOWHERE: Offset = -1;

/// Looks for some of the records in a partition, for the latest, and for later ones. `read` has the offset and timestamp of each, in
/// order; nobody writes any more.
pub(super) async fn look(
    cx: &Context,
    client: &mut Routed,
    slot: Slot,
    read: &[(Offset, Ms)],
) -> io::Result<()> {
    let Some(latest) = read.iter().map(|(_, timestamp)| *timestamp).max() else { return Ok(()) };
    let some = read.iter().step_by(read.len().div_ceil(LOOKED_FOR)).map(|(_, timestamp)| *timestamp);
    for timestamp in some.chain([latest, latest + 1]) {
        let (first, found) = (first_since(read, timestamp), list_offset(client, slot, timestamp).await?);
        // A record that was produced without acks=all may have been committed since the read.
        let is_unread = first == NOWHERE && read.last().is_some_and(|(last, _)| found > *last);
        if is_unread && found < list_offset(client, slot, LATEST).await? {
            continue;
        }
        // Retention may have taken it meanwhile.
        if found != first && (first == NOWHERE || list_offset(client, slot, EARLIEST).await? <= first) {
            let why =
                format!("{slot:?}: {first} is the first record since {timestamp}, and {found} was found");
            cx.model.violated(why);
        }
    }
    Ok(())
}

fn first_since(read: &[(Offset, Ms)], since: Ms) -> Offset {
    read.iter().find(|(_, timestamp)| *timestamp >= since).map_or(NOWHERE, |(offset, _)| *offset)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::sim::model::Model;
    use crate::sim::node::{Machine, PORT};
    use crate::sim::options::Options;
    use crate::sim::runner::{Clients, runtime};

    #[test]
    fn clocks_that_were_set_back_do_not_matter() {
        let read = [(3, 10), (4, 8), (5, 12), (6, 11)];
        assert_eq!([8, 9, 11, 12, 13].map(|since| first_since(&read, since)), [3, 3, 5, 5, NOWHERE]);
    }

    #[test]
    fn a_record_that_is_not_found_by_its_timestamp_is_missed() {
        let options = Options::from_seed(1).with_few_kinds_of_clients();
        runtime(1).block_on(async {
            let mut machine = Machine::new(&options);
            machine.start().await.expect("it starts");
            let model = Model::new(&options, Arc::clone(&machine.clock), false);
            let places = vec![("localhost".to_owned(), PORT)];
            let clients = Clients::start(&machine.net, places, &model, &options);
            clients.kill().await;
            // Nobody has written anything.
            let read = [(0, 1)];
            loop {
                let Some(mut client) = clients.cx.connect().await else { continue };
                if look(&clients.cx, &mut client, (0, 0), &read).await.is_ok() {
                    break;
                }
            }
            assert!(model.violation().is_some());
            machine.kill().await;
        });
    }
}
