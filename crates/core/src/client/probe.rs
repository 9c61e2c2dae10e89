//! A question to a place: is anybody there?

use std::io;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::env::Net;

/// How long an answer may take. A system that is up answers at once, whether somebody listens or not.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// Between the looks at a port that may be about to close, in milliseconds.
const LOOK_AGAIN_MS: [u64; 4] = [10, 20, 40, 80];

/// True if the system at `host` says that nobody listens on `port`: the process that did is gone. Silence says nothing.
pub(super) async fn is_refused(net: &dyn Net, host: &str, port: u16) -> bool {
    match timeout(ANSWER_MAX, net.connect(host, port)).await {
        Ok(Err(e)) => e.kind() == io::ErrorKind::ConnectionRefused,
        Ok(Ok(_)) | Err(_) => false,
    }
}

/// The same for a process that has just ended its connections. One that is killed may keep its port for some milliseconds more, until the
/// system has taken all of it down; so a port that is open is tried again.
pub async fn is_gone(net: &dyn Net, host: &str, port: u16) -> bool {
    for again_in_ms in LOOK_AGAIN_MS {
        if is_refused(net, host, port).await {
            return true;
        }
        sleep(Duration::from_millis(again_in_ms)).await;
    }
    is_refused(net, host, port).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::net::SimNet;
    use crate::types::Rng;

    #[tokio::test(start_paused = true)]
    async fn who_closes_its_port_a_moment_after_its_connections_is_gone() {
        let net = SimNet::new(Rng::new(1), 0);
        let listener = net.host("dying").listen("dying", 9092).await.unwrap();
        let _living = net.host("living").listen("living", 9092).await.unwrap();
        let dies = async {
            sleep(Duration::from_millis(15)).await;
            drop(listener);
        };
        let (is_gone_soon, ()) = tokio::join!(is_gone(&net, "dying", 9092), dies);
        assert!(is_gone_soon);
        assert!(!is_gone(&net, "living", 9092).await);
    }
}
