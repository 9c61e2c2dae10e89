//! Somebody who asks a node how far the partitions go that it leads by its own word, as consumers do that begin at the end.

use std::io;

use super::{Context, end_of};
use crate::sim::route::{Place, Routed};

/// Asks the node at `place`, by a connection of its own: what others say of who leads is not heard.
pub async fn ask(cx: &Context, place: &Place) -> io::Result<()> {
    let mut client = Routed::connect(&cx.net, place.clone(), cx.patience()).await?;
    let topics: Vec<u32> = (0..cx.options.topics).collect();
    client.ask(&topics, false).await?;
    for slot in cx.slots() {
        if client.place_of(slot).is_ok_and(|leader| leader == *place) {
            end_of(cx, &mut client, slot).await?;
        }
    }
    Ok(())
}
