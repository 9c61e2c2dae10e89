//! Finds the schema ids that name one schema at the source and another one here. Copied records carry the source's ids.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::MirrorCoordinator;
use super::source_reads::{high_watermarks, list_originals};
use crate::admin::schemas::read_log;
use crate::admin::{AdminClient, AdminError};
use crate::mirror::source::{SourceError, in_time};
use crate::schema::mirror::{SchemaComparison, TopicState};
use crate::schema_registry::SCHEMAS_TOPIC;
use crate::schema_registry::state::RegistryState;
use crate::types::{CollectBTree, ErrorCode, Offset, TopicId};

/// Bounds the memory of the source's registry, which is held only during a comparison.
const STATE_BYTES_MAX: usize = 128 << 20;
const READ_TIMEOUT: Duration = Duration::from_secs(120);
/// The pause after a comparison, as a multiple of its duration. Each reads the source's whole log.
const PAUSE_FACTOR: u32 = 10;
/// The source logs each denial.
const DENIED_PAUSE: Duration = Duration::from_secs(300);
const LISTED_IDS_MAX: usize = 5;

/// A comparison is repeated only when one of these has changed.
#[derive(PartialEq)]
struct Inputs {
    source_log: (Option<TopicId>, Offset),
    local_log: (TopicId, Offset),
    copies: BTreeSet<String>,
}

enum Outcome {
    Unchanged,
    /// The clusters do not have two registries.
    NotNeeded,
    Denied,
    Compared(Inputs, Vec<i32>),
}

impl MirrorCoordinator {
    pub(super) async fn compare_schemas_periodically(self: Arc<Self>) {
        let mut compared = None;
        loop {
            let began = Instant::now();
            let outcome = Box::pin(self.compare_schemas(compared.as_ref())).await;
            let mut pause = self.refresh_interval();
            {
                let schemas = &mut self.findings.lock().schemas;
                match outcome {
                    Ok(Outcome::Unchanged) => schemas.error = None,
                    Ok(Outcome::NotNeeded) => (*schemas, compared) = (SchemaComparison::default(), None),
                    Ok(Outcome::Denied) => {
                        schemas.error =
                            Some(format!("the mirror's user lacks Read on {SCHEMAS_TOPIC} at the source"));
                        pause = DENIED_PAUSE;
                    }
                    Ok(Outcome::Compared(inputs, ids)) => {
                        if schemas.clashes == 0
                            && let Some(id) = ids.first()
                        {
                            tracing::warn!(
                                "Schema id {id} names another schema here than at the source of mirror {}, so copied records can \
                                 decode wrongly. See docs/runbooks/mirror-schema-clash.md",
                                self.mirror
                            );
                        }
                        let first_ids = ids.iter().copied().take(LISTED_IDS_MAX).collect();
                        *schemas = SchemaComparison { clashes: ids.len(), first_ids, error: None };
                        (compared, pause) = (Some(inputs), pause.max(PAUSE_FACTOR * began.elapsed()));
                    }
                    Err(why) => {
                        schemas.error = Some(why.to_string());
                        pause = pause.max(PAUSE_FACTOR * began.elapsed()).min(DENIED_PAUSE);
                    }
                }
            }
            sleep(pause).await;
        }
    }

    async fn compare_schemas(&self, compared: Option<&Inputs>) -> Result<Outcome, SourceError> {
        let (cluster, image) = (&self.context.cluster, self.context.image());
        let copies =
            self.topics(&image, TopicState::is_copy).iter().map(|it| it.name().to_owned()).collect_btree();
        let local = image.topics().get(SCHEMAS_TOPIC).filter(|it| {
            image.mirror_copy(it.id).is_none_or(|copy| copy.source_cluster_id != self.source_cluster_id)
        });
        let (Some(local), Some(registry), false) =
            (local, &cluster.schema_registry, BTreeSet::is_empty(&copies))
        else {
            return Ok(Outcome::NotNeeded);
        };
        let client = self.source().await?;
        let listing = list_originals(&client, Some(&[SCHEMAS_TOPIC]), &cluster.id).await?;
        let listed = match listing.topics.get(SCHEMAS_TOPIC) {
            None | Some(Err(ErrorCode::UnknownTopicOrPartition)) => return Ok(Outcome::NotNeeded),
            Some(Err(ErrorCode::TopicAuthorizationFailed)) => return Ok(Outcome::Denied),
            Some(Err(code)) => return Err(AdminError::from(*code).into()),
            Some(Ok(listed)) => listed,
        };
        let ends = high_watermarks(&client, &[(SCHEMAS_TOPIC, listed)]).await;
        let end = ends.get(SCHEMAS_TOPIC).and_then(|it| *it.first()?);
        let end = end.ok_or_else(|| {
            SourceError::Other(format!("the source returns no end offset for {SCHEMAS_TOPIC}"))
        })?;
        // In this order, the state is at least as new as the offset.
        let local_log = (local.id, registry.status().next_offset);
        let ours = registry.catch_up().await.map_err(|it| SourceError::Other(it.to_string()))?;
        let inputs = Inputs { source_log: (listed.id, end), local_log, copies };
        if compared == Some(&inputs) {
            return Ok(Outcome::Unchanged);
        }
        // Its own connections keep a long read from delaying the other duties.
        let theirs = match in_time(READ_TIMEOUT, Box::pin(read_registry(&client.sibling()))).await {
            Err(AdminError::Kafka(error)) if error.code.is_denial() => return Ok(Outcome::Denied),
            read => read?,
        };
        let ids = theirs.ids_that_clash_with(&ours, &|topic| inputs.copies.contains(topic));
        Ok(Outcome::Compared(inputs, ids))
    }
}

async fn read_registry(client: &AdminClient) -> Result<RegistryState, AdminError> {
    let mut state = RegistryState::default();
    read_log(client, SCHEMAS_TOPIC, &mut |record| {
        // The source's registry does not serve such a record either.
        let _ignored = state.replay(record.offset, record.key.unwrap_or_default(), record.value);
        state.stored_bytes() <= STATE_BYTES_MAX
    })
    .await?;
    if state.stored_bytes() > STATE_BYTES_MAX {
        return Err(AdminError::Other(format!(
            "the source's schemas take more than {} MiB",
            STATE_BYTES_MAX >> 20
        )));
    }
    Ok(state)
}
