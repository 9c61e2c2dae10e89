//! ReplicaSynced: a follower's disk has caught up, or a new leader has this broker give way. A private call between brokers.

use tokio::time::timeout;

use crate::api::{Api, On, RequestContext};
use crate::replica::leader_messages::synced_told;
use crate::replica::{METADATA_WAIT, ProbeTiming};
use crate::schema::messages::replica_synced::{ReplicaSyncedRequest, ReplicaSyncedResponse};
use crate::types::{ErrorCode, Offset};

/// Key 10010.
pub struct ReplicaSynced;

impl Api for ReplicaSynced {
    type Request = ReplicaSyncedRequest;
    type Response = ReplicaSyncedResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::InterBroker;
    const MAY_BE_ONE_WAY: bool = true;

    /// `BROKER_ID_NOT_REGISTERED` for who is no broker, `STALE_BROKER_EPOCH` for an earlier life of one. Whether it is a
    /// follower, each partition looks at by itself.
    async fn handle(cx: &RequestContext, request: ReplicaSyncedRequest) -> ReplicaSyncedResponse {
        if request.replaced_at >= 0 {
            // Whoever asks may be known there before it is here.
            give_way(cx, request.replaced_at).await;
            return ReplicaSyncedResponse::default();
        }
        let error = match cx.broker.image().brokers().get(request.broker_id) {
            None => ErrorCode::BrokerIdNotRegistered,
            // A later life may be known there before it is here.
            Some(broker) if broker.epoch > request.broker_epoch => ErrorCode::StaleBrokerEpoch,
            Some(broker) if request.promise_ms > 0 => {
                if *request.cluster_id == *cx.broker.cluster_id {
                    if !broker.fenced {
                        cx.broker.controller.note_probe_here();
                    }
                    return cx.broker.replicas.on_probe(&request, ProbeTiming::from(&*cx.broker.config));
                }
                ErrorCode::InconsistentClusterId
            }
            Some(_) => {
                cx.broker.replicas.on_synced(&synced_told(&request));
                ErrorCode::None
            }
        };
        ReplicaSyncedResponse { error_code: error.code(), ..ReplicaSyncedResponse::default() }
    }
}

/// Returns once this broker leads nothing any more that others had taken over by `offset` of the metadata log: it goes by these metadata,
/// or leads nothing at all until it does.
async fn give_way(cx: &RequestContext, offset: Offset) {
    let known = cx.broker.quorum.publisher().wait_for(offset);
    if timeout(METADATA_WAIT, known).await.is_err() {
        tracing::warn!(
            "Stepping down as leader of all partitions: a new leader was elected at metadata offset {offset}, which this broker has not received. Check its connection to the controllers"
        );
        cx.broker.replicas.give_way(offset);
    }
}
