//! Calls to the brokers of the cluster, by their ids.
//!
//! A follower has a call under way to its leader at almost any time, so it hears it die: the call is cut off. That is before the
//! controller has fenced the dead broker, and whoever cares may look whether it is gone.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use kafka_protocol::protocol::Request;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::{CallError, Connection, Peer, Pool};
use crate::metadata::MetadataImage;
use crate::types::NodeId;

/// The way to other brokers, through the listener that they have for each other. Clones share it.
#[derive(Clone)]
pub struct ToBrokers {
    pool: Pool,
    image: Arc<ArcSwap<MetadataImage>>,
    /// `inter.broker.listener.name`.
    listener: Arc<str>,
    /// The last call to each broker that was cut off, if any was.
    cut_off: Arc<Mutex<BTreeMap<NodeId, CutOff>>>,
}

/// A call whose connection ended before its answer.
struct CutOff {
    at: Instant,
    /// Whether nobody listened there afterwards, once somebody has looked.
    is_gone: Arc<OnceCell<bool>>,
}

impl ToBrokers {
    /// Finds brokers in `image` as it is at each call.
    pub fn new(pool: Pool, image: Arc<ArcSwap<MetadataImage>>, inter_broker_listener: Arc<str>) -> ToBrokers {
        pool.prove_membership(&image, &inter_broker_listener);
        ToBrokers { pool, image, listener: inter_broker_listener, cut_off: Arc::default() }
    }

    /// Sends `request` to `broker` in `version`, on [`Peer::lane`] `lane`, and waits for the answer until `deadline`.
    ///
    /// # Errors
    ///
    /// As [`Pool::call`]; a broker that is not known cannot be reached.
    pub async fn call<R: Request>(
        &self,
        broker: NodeId,
        lane: &'static str,
        version: i16,
        request: &R,
        deadline: Instant,
    ) -> Result<R::Response, CallError> {
        let peer = self.peer(broker, lane)?;
        let connection = self.pool.connection_by(Some(broker), &peer, deadline).await?;
        let response = self.pool.call_on(&connection, &peer, version, request, deadline).await;
        response.inspect_err(|error| self.note_failure(broker, error))
    }

    /// Opens a stream on the connection of `lane`, which no call may use until the stream's last response has been received.
    #[doc(hidden)]
    pub async fn open_stream(
        &self,
        broker: NodeId,
        lane: &'static str,
        deadline: Instant,
    ) -> Result<RequestStream, CallError> {
        let peer = self.peer(broker, lane)?;
        let connection = self.pool.connection_by(Some(broker), &peer, deadline).await?;
        Ok(RequestStream { brokers: self.clone(), broker, peer, connection })
    }

    fn note_failure(&self, broker: NodeId, error: &CallError) {
        if matches!(error, CallError::Lost(_)) {
            let cut_off = CutOff { at: Instant::now(), is_gone: Arc::default() };
            self.cut_off.lock().insert(broker, cut_off);
        }
    }

    /// Brokers to which a call was cut off in the last `within`, and when that was. Their processes may have ended.
    pub fn cut_off(&self, within: Duration) -> Vec<(NodeId, Instant)> {
        let calls = self.cut_off.lock();
        let lately = calls.iter().filter(|(_, call)| call.at.elapsed() < within);
        lately.map(|(broker, call)| (*broker, call.at)).collect()
    }

    /// True if a call to `broker` was cut off and nobody listened there afterwards: its process is gone. Only the first who asks after
    /// such a call has to wait until that is known.
    pub async fn is_gone(&self, broker: NodeId) -> bool {
        let is_gone = self.cut_off.lock().get(&broker).map(|call| Arc::clone(&call.is_gone));
        let (Some(is_gone), Ok(peer)) = (is_gone, self.peer(broker, "probe")) else { return false };
        *is_gone.get_or_init(|| self.pool.is_refused(&peer)).await
    }

    /// True if the listener of `broker` refuses a connection now: its process is gone.
    #[doc(hidden)]
    pub async fn refuses_connections(&self, broker: NodeId) -> bool {
        let Ok(peer) = self.peer(broker, "probe") else { return false };
        self.pool.is_refused(&peer).await
    }

    fn peer(&self, broker: NodeId, lane: &'static str) -> Result<Peer, CallError> {
        let image = self.image.load();
        let found = image
            .brokers()
            .get(broker)
            .ok_or_else(|| CallError::Unreachable(format!("broker {broker} is not registered")))?;
        let endpoint = found.endpoint(&self.listener).ok_or_else(|| {
            CallError::Unreachable(format!("broker {broker} has no listener {}", self.listener))
        })?;
        Ok(Peer { host: Arc::clone(&endpoint.host), port: endpoint.port, lane })
    }
}

/// Requests to one broker and its responses, which are not paired. The API decides how many responses there are.
pub struct RequestStream {
    brokers: ToBrokers,
    broker: NodeId,
    peer: Peer,
    connection: Connection,
}

impl RequestStream {
    /// Sends a request without waiting. Fails, and closes the connection, if that [is busy](RequestStream::is_busy).
    pub fn send<R: Request>(&self, version: i16, request: &R) -> Result<(), CallError> {
        let sent = self.connection.send_streamed(version, request, self.brokers.pool.call_totals());
        sent.inspect_err(|error| self.brokers.note_failure(self.broker, error))
    }

    /// Waits for the next response. It is cancel safe. An error closes the connection.
    pub async fn receive<R: Request>(
        &self,
        version: i16,
        deadline: Instant,
    ) -> Result<R::Response, CallError> {
        let pool = &self.brokers.pool;
        let response = pin!(self.connection.receive_streamed::<R>(version, deadline, pool.call_totals()));
        let response = pool.unless_stale(&self.connection, &self.peer, response).await;
        response.inspect_err(|error| self.brokers.note_failure(self.broker, error))
    }

    /// True while the broker has not read the earlier requests.
    pub fn is_busy(&self) -> bool {
        self.connection.is_busy()
    }

    /// False once the stream should end and be opened again: the connection's SASL session nears its end, or the broker has moved.
    pub fn is_current(&self) -> bool {
        self.brokers.peer(self.broker, self.peer.lane).is_ok_and(|peer| peer == self.peer)
            && self.brokers.pool.is_current(self.broker, &self.peer, &self.connection)
    }

    /// Closes the connection, so that no later stream gets the responses that are in flight.
    pub fn abort(&self) {
        self.connection.close("the stream was aborted");
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use tokio::time::sleep;

    use super::*;
    use crate::client::ConnectionSettings;
    use crate::client::conn::tests::{env, request};
    use crate::client::test_server::next_frame;
    use crate::env::Listener;
    use crate::metadata::test_image::image_of;
    use crate::schema::metadata::{BrokerEndpoint, RegisterBrokerRecord};

    const SECOND: Duration = Duration::from_secs(1);

    /// Takes a call and ends the connection in place of an answer.
    async fn cut_off(listener: &dyn Listener) {
        loop {
            let conn = listener.accept().await.unwrap();
            // Who only knocks says nothing.
            if next_frame(&*conn, &mut BytesMut::new()).await.is_some() {
                return;
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn who_cuts_a_call_off_is_gone_if_nobody_listens_there_any_more() {
        let env = env();
        let endpoint =
            BrokerEndpoint { name: "B".into(), host: "node".into(), port: 1, security_protocol: 0 };
        let registration =
            RegisterBrokerRecord { broker_id: 1, end_points: vec![endpoint], ..Default::default() };
        let image = Arc::new(ArcSwap::from_pointee(image_of(&[registration.into()])));
        let brokers = ToBrokers::new(Pool::new(&env, ConnectionSettings::default()), image, "B".into());
        let request = request(1);
        let call = || brokers.call(1, "test", 0, &request, Instant::now() + SECOND);
        let listener = env.net.listen("node", 1).await.unwrap();
        assert!(brokers.cut_off(SECOND).is_empty() && !brokers.is_gone(1).await);

        let (answer, ()) = tokio::join!(call(), cut_off(&*listener));
        assert!(matches!(answer, Err(CallError::Lost(_))), "{answer:?}");
        assert_eq!(brokers.cut_off(SECOND).len(), 1);
        assert!(!brokers.is_gone(1).await, "it lives");

        let (answer, ()) = tokio::join!(call(), cut_off(&*listener));
        assert!(matches!(answer, Err(CallError::Lost(_))), "{answer:?}");
        drop(listener);
        assert!(brokers.is_gone(1).await);
        sleep(SECOND).await;
        assert!(brokers.cut_off(SECOND).is_empty(), "by now the controller has heard of it");
    }
}
