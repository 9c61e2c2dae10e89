//! One file per Kafka API; the folder is its table of contents.
//!
//! A handler authorises, validates, calls one subsystem and shapes the answer, in this order. What goes wrong with one
//! partition, topic or group is part of the answer; only a request that cannot be understood ends the connection. The
//! list of what is served is [`registry`]; the meaning of an internal error on the wire is [`errors`].

pub mod access;
mod access_rules;
mod answer_budget;
mod authorization;
mod authorized;
pub mod auto_create;
pub(crate) mod client_metrics;
pub mod cluster;
mod completion;
pub mod configs;
mod controller_gate;
pub mod data;
mod errors;
mod forwarding;
mod freshness;
pub mod groups;
pub mod internal_topics;
mod large_json;
mod large_requests;
mod membership;
pub(crate) mod memory_gauge;
mod mutation_quota;
pub mod operations;
pub(crate) mod peer_kind;
mod producer_ids;
pub mod registry;
pub(crate) mod rejections;
mod request;
mod response;
mod services;
pub(crate) mod session;
pub mod share;
mod signs_of_life;
pub mod stats;
#[cfg(test)]
mod test_image;
#[cfg(test)]
mod test_wire;
mod throttle;
pub mod topics;
pub mod transactions;

use std::future::Future;
use std::ops::RangeInclusive;
use std::pin::Pin;

use bytes::Bytes;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};

use crate::client::ONE_WAY_ID;
pub use crate::telemetry::rate_limit::RateLimit;
pub use auto_create::remote_log_metadata_topic;
pub use large_requests::LargeRequests;
pub use producer_ids::ProducerIdStock;
pub use request::{Broker, ConnectionInfo, ListenerInfo, RequestContext};
pub use response::{Part, Response};
pub use services::Services;
pub use signs_of_life::{SignOfLife, connection_ended};

use crate::schema::text;

/// Where an API is served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum On {
    /// On listeners of the broker.
    Broker,
    /// On listeners of the broker and of the controller.
    Both,
    /// On listeners of the controller.
    Controller,
    /// On the listener that brokers use among themselves, `inter.broker.listener.name`, and to nodes that prove their
    /// membership on another listener of the broker.
    InterBroker,
}

/// An API: how one kind of request is handled that is answered by one message.
pub trait Api: 'static {
    /// What comes in.
    type Request: Request + Send + 'static;
    /// What goes out.
    type Response: Encodable + HeaderVersion + Send + 'static;
    /// Kafka's number of it.
    const KEY: i16 = <Self::Request as Request>::KEY;
    /// The versions that are served, all of them in full. What we do, not what some decoder can read.
    const VERSIONS: RangeInclusive<i16>;
    /// Where it is served.
    const ON: On;
    /// True if an answer may be a long time coming for reasons that have nothing to do with its client. Such a request
    /// is given up once the client is gone.
    const PARKS: bool = false;
    /// True if a short request may ask for a long answer. Its handler only reads, and has counted what it says, with
    /// `RequestContext::said`: when that becomes much, it is called again once the request has its turn among the large ones.
    const DESCRIBES: bool = false;
    /// True if a request with the correlation id [`ONE_WAY_ID`] gets no response.
    #[doc(hidden)]
    const MAY_BE_ONE_WAY: bool = false;

    /// True if the response is taken from the broker's copy of the cluster metadata. `api::freshness` then guards the request.
    #[doc(hidden)]
    fn reads_metadata(_request: &Self::Request) -> bool {
        false
    }

    /// True if the client had better ask another broker next time: its connection is closed after the answer.
    fn sends_away(_cx: &RequestContext) -> bool {
        false
    }

    /// Handles a request. The answer is complete: errors are inside.
    fn handle(cx: &RequestContext, request: Self::Request) -> impl Future<Output = Self::Response> + Send;
}

/// An API as the registry has it. Every [`Api`] is one; those that answer in other ways than by one encoded message, or
/// that must do something before the next request of the connection begins, are one by themselves.
pub trait Served: 'static {
    /// See [`Api::KEY`].
    const KEY: i16;
    /// See [`Api::VERSIONS`].
    const VERSIONS: RangeInclusive<i16>;
    /// See [`Api::ON`].
    const ON: On;

    /// Begins a request whose body is `body`, already guarded.
    fn begin(cx: RequestContext, body: Bytes) -> Answer;
}

impl<A: Api> Served for A {
    const KEY: i16 = <A as Api>::KEY;
    const VERSIONS: RangeInclusive<i16> = <A as Api>::VERSIONS;
    const ON: On = <A as Api>::ON;

    fn begin(mut cx: RequestContext, mut body: Bytes) -> Answer {
        let wait = if A::PARKS { Wait::Parked } else { Wait::Alone };
        if A::PARKS {
            // It is a part of the request, whose memory would be kept for as long as the answer takes.
            cx.client_id = text(&cx.client_id);
        }
        if cx.cost >= large_requests::LARGE {
            return Answer::Later { answer: Box::pin(large_requests::answer::<A>(cx, body)), wait };
        }
        let again = A::DESCRIBES.then(|| body.clone());
        let request = match A::Request::decode(&mut body, cx.version) {
            Ok(request) => request,
            Err(e) => return Answer::Close(format!("cannot decode the request: {e:#}")),
        };
        // A branch on the constant itself is not compiled for the APIs that never take it.
        if A::DESCRIBES
            && let Some(body) = again
        {
            return Answer::Later {
                answer: Box::pin(large_requests::answer_if_short::<A>(cx, request, body)),
                wait,
            };
        }
        let answer: FutureResponse = Box::pin(async move { answer::<A>(&cx, request).await });
        Answer::Later { answer, wait }
    }
}

async fn answer<A: Api>(cx: &RequestContext, request: A::Request) -> Option<Response> {
    if A::reads_metadata(&request) && !Box::pin(cx.admit_metadata_read()).await {
        return Some(Response::nothing().and_close());
    }
    let response = A::handle(cx, request).await;
    if A::MAY_BE_ONE_WAY && cx.correlation_id == ONE_WAY_ID {
        return Some(Response::nothing());
    }
    let response = Response::encode(cx, &response)?;
    Some(if A::sends_away(cx) { response.and_close() } else { response })
}

/// What else may happen on a connection while a request of it waits for its answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wait {
    /// Nothing: the next request begins when this one is answered.
    Alone,
    /// The next produce may begin.
    Overlaps,
    /// Nothing, and the client may go away before the answer comes: then the request is dropped.
    Parked,
}

/// An answer that is on its way. `None` if the broker failed to make one: the connection ends, as it must, since later
/// answers cannot overtake it.
pub type FutureResponse = Pin<Box<dyn Future<Output = Option<Response>> + Send>>;

/// What becomes of a request once it is begun.
pub enum Answer {
    /// It is answered.
    Ready(Response),
    /// It will be.
    Later {
        /// Gives the answer.
        answer: FutureResponse,
        /// What may happen meanwhile.
        wait: Wait,
    },
    /// The client wants no answer: a produce with acks=0.
    Nothing,
    /// It cannot be answered: the connection ends. Says why, for the log.
    Close(String),
}

impl Answer {
    /// What comes of a request that began late, to be given as the answer to it.
    async fn late(self) -> Option<Response> {
        match self {
            Answer::Ready(response) => Some(response),
            Answer::Later { answer, .. } => answer.await,
            Answer::Nothing => Some(Response::nothing()),
            Answer::Close(why) => {
                tracing::debug!("Closing a connection without a response: {why}");
                None
            }
        }
    }
}

/// The state of a request after its synchronous part.
pub(crate) enum Begun {
    Answer(Answer),
    /// A produce that has batches left to append. No other request of its connection may begin until this resolves.
    Appending(FutureAnswer),
}

/// See [`Begun::Appending`].
pub(crate) type FutureAnswer = Pin<Box<dyn Future<Output = Answer> + Send>>;

impl From<Answer> for Begun {
    fn from(answer: Answer) -> Begun {
        Begun::Answer(answer)
    }
}

impl Begun {
    /// Makes the connection wait for the whole response.
    fn into_answer(self) -> Answer {
        match self {
            Begun::Answer(answer) => answer,
            Begun::Appending(appending) => Answer::Later {
                answer: Box::pin(async move { appending.await.late().await }),
                wait: Wait::Alone,
            },
        }
    }
}
