//! Somebody who looks how far the group of the transformers has come, as tools do that show how much there is left to do.

use std::io;
use std::time::Duration;

use tokio::time::sleep;

use super::commit::{coordinator, fetch_stable};
use super::{BACKOFF, Context, Phase, TRANSFORMERS};
use crate::sim::route::Routed;

/// The watcher's number in events.
const WATCHER: u32 = 1001;
/// How long it waits before it looks at the next partition.
const PAUSE: Duration = Duration::from_millis(20);

/// Looks at one partition after another until nobody writes any more.
pub async fn run(cx: Context) {
    while *cx.phase.borrow() != Phase::WorkOff {
        let Some(mut client) = cx.connect().await else { continue };
        // Whatever goes wrong is tried again.
        if let Err(e) = look(&cx, &mut client).await {
            cx.note_failure("watcher", &e);
        }
        sleep(BACKOFF).await;
    }
}

async fn look(cx: &Context, client: &mut Routed) -> io::Result<()> {
    let client = coordinator(client, TRANSFORMERS).await?;
    for slot in cx.slots().into_iter().cycle() {
        if *cx.phase.borrow() == Phase::WorkOff {
            break;
        }
        fetch_stable(cx, WATCHER, TRANSFORMERS, client, slot).await?;
        sleep(PAUSE).await;
    }
    Ok(())
}
