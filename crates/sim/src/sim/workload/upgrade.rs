//! An operator who raises the cluster's feature levels, one after another, while everything else goes on (KIP-584).

use std::io;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use tokio::time::{Instant, sleep};

use super::{BACKOFF, Context, Phase};
use crate::schema::api::UpdateFeaturesRequest;
use crate::schema::api::update_features_request::FeatureUpdateKey;
use crate::sim::options::{Raise, Upgrade};
use crate::types::ErrorCode;

const UPDATE_FEATURES_VERSION: i16 = 2;
/// The kind of change that lowers nothing.
const UPGRADE: i8 = 1;
/// How long the operator waits before he asks again, where there are nodes of an older release: that takes seconds.
const ROLLING: Duration = Duration::from_millis(250);

/// Raises until everything is at its newest level. Once all is healed nothing is waited for.
pub async fn run(cx: Context, upgrade: Upgrade) {
    let began = Instant::now();
    let pause = if upgrade.old_nodes { ROLLING } else { BACKOFF };
    for step in upgrade.raises {
        let due = began + Duration::from_millis(step.at);
        while *cx.phase.borrow() == Phase::Work && Instant::now() < due {
            sleep(BACKOFF).await;
        }
        while let Err(e) = raise(&cx, step).await {
            cx.note_failure(&format!("{} is not at {}", step.feature, step.level), &e);
            sleep(pause).await;
        }
        cx.model.note(format!("{} is at {}", step.feature, step.level));
    }
}

async fn raise(cx: &Context, step: Raise) -> io::Result<()> {
    let Some(mut client) = cx.connect().await else { return Err(io::ErrorKind::NotConnected.into()) };
    let update = FeatureUpdateKey::default()
        .with_feature(StrBytes::from_static_str(step.feature))
        .with_max_version_level(step.level)
        .with_upgrade_type(UPGRADE);
    let request =
        UpdateFeaturesRequest::default().with_timeout_ms(cx.timeout_ms()).with_feature_updates(vec![update]);
    let answer = client.any().await?.call(UPDATE_FEATURES_VERSION, &request).await?;
    match ErrorCode::from_code(answer.error_code) {
        Some(ErrorCode::None) => Ok(()),
        error => Err(io::Error::other(error.map_or("an unknown error", ErrorCode::name))),
    }
}
