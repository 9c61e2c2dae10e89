//! Shows, confirms and carries out replica moves, for `cluster balance`, `cluster drain` and `reassign start`.

use std::collections::BTreeSet;
use std::time::Duration;

use indicatif::HumanBytes;
use tokio::time::sleep;

use super::Context;
use super::interrupt::interrupted;
use super::json;
use super::output::{Confirmation, Output};
use crate::admin::partition_states::{partition_states, replica_sizes};
use crate::admin::reassignment::{self, Move, PartitionErrors};
use crate::admin::throttles::Throttles;
use crate::admin::{AdminClient, AdminError, KafkaError};
use crate::telemetry::text::{counted, id_list};
use crate::types::{ErrorCode, TopicPartition};

const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);

pub(super) struct MoveOptions {
    pub(super) confirmation: Confirmation,
    /// Bytes per second and broker; 0 means no throttle.
    pub(super) throttle: u64,
    pub(super) waits: bool,
    /// Also elects the preferred leaders of partitions that do not move.
    pub(super) elects_all: bool,
}

/// Parses bytes per second, with an optional K, M or G.
pub(super) fn parse_rate(text: &str) -> Result<u64, &'static str> {
    let rate =
        text.parse::<u64>().ok().or_else(|| crate::admin::units::parse_bytes(text).map(i64::unsigned_abs));
    rate.ok_or("use bytes per second, such as 500K or 50M")
}

pub(super) async fn execute(
    context: &Context<'_>,
    client: &AdminClient,
    moves: &[Move],
    options: MoveOptions,
) -> Result<(), AdminError> {
    let (out, dry_run) = (context.out, options.confirmation.dry_run);
    let (_, bytes) = copied_bytes(client, moves).await?;
    if !moves.is_empty() {
        let copies = counted(moves.iter().flat_map(Move::adding).count(), "replica");
        let summary =
            format!("{}, copying {copies} ({})", counted(moves.len(), "partition"), HumanBytes(bytes));
        if !out.is_json() {
            out.table(
                &["PARTITION", "FROM", "TO"],
                moves.iter().map(|it| vec![it.partition.to_string(), id_list(&it.from), id_list(&it.to)]),
            );
            out.line(&format!("The plan reassigns {summary}."));
        }
        out.confirm(options.confirmation, &format!("Reassign {summary}?"))?;
    }
    let (mut errors, mut elected) = (PartitionErrors::new(), 0);
    if !dry_run {
        let (interrupted, mut throttles) = (interrupted()?, Throttles::default());
        let work = async {
            if options.throttle > 0 {
                throttles.apply(client, moves, options.throttle).await?;
            }
            errors = reassignment::alter(
                client,
                &moves.iter().map(|it| (&it.partition, Some(it.to.as_slice()))).collect::<Vec<_>>(),
            )
            .await?;
            if options.waits { wait(out, client, moves, &errors).await } else { Ok(()) }
        };
        let mut result = tokio::select! {
            biased;
            () = interrupted => Err(AdminError::Other("Interrupted".to_owned())),
            result = work => result,
        };
        if let Err(error) = result {
            // Without their throttles, the remaining moves would run at full speed.
            let state = match reassignment::alter(
                client,
                &moves.iter().map(|it| (&it.partition, None)).collect::<Vec<_>>(),
            )
            .await
            {
                Ok(_) => "Unfinished moves were cancelled; run the command again to continue",
                Err(_) => "Moves may still be running; check `ottla reassign list`",
            };
            result = Err(AdminError::Other(format!("{error}. {state}")));
        }
        let restored = throttles.restore(client).await;
        if let (Err(_), Err(error)) = (&result, &restored) {
            out.note(&error.to_string());
        }
        result.and(restored)?;
        if options.waits {
            let started: Vec<_> = moves.iter().filter(|it| !errors.contains_key(&it.partition)).collect();
            elected = elect_leaders(client, &started, options.elects_all).await?;
        }
    }
    let items = moves.iter().map(|it| {
        let error = out.item_error(errors.get(&it.partition));
        json::Move {
            topic: &it.partition.topic,
            partition: it.partition.partition,
            from: &it.from,
            to: &it.to,
            error,
        }
    });
    let json = json::Moves { dry_run, moves: items.collect(), bytes, leaders_elected: elected };
    out.result(&json, |out| {
        errors.iter().for_each(|(partition, error)| out.note(&format!("{partition}: {error}")));
        let (moved, leaders) =
            (counted(moves.len() - errors.len(), "partition"), counted(elected, "preferred leader"));
        out.line(&match () {
            () if moves.is_empty() && elected == 0 => "Nothing to move.".to_owned(),
            () if dry_run => "Dry run: nothing was changed.".to_owned(),
            () if options.waits => format!("Reassigned {moved} and elected {leaders}."),
            () => format!("Started to reassign {moved}. Follow it with `ottla reassign list`."),
        });
    });
    Ok(())
}

/// The bytes that the new replicas have, and the bytes that they need.
async fn copied_bytes(client: &AdminClient, moves: &[Move]) -> Result<(u64, u64), AdminError> {
    let involved: BTreeSet<_> = moves.iter().flat_map(|it| it.from.iter().chain(&it.to)).collect();
    let mut brokers = client.retrying(async || client.broker_ids().await).await?;
    brokers.retain(|broker| involved.contains(broker));
    let (sizes, mut done, mut total) = (replica_sizes(client, brokers).await, 0, 0);
    for it in moves {
        let size_on = |broker| sizes.get(&(it.partition.clone(), broker)).copied().unwrap_or(0);
        let size = it.from.iter().chain(&it.to).map(|broker| size_on(*broker)).max().unwrap_or(0);
        it.adding().for_each(|broker| (done, total) = (done + size_on(broker), total + size));
    }
    Ok((done, total))
}

async fn wait(
    out: &Output,
    client: &AdminClient,
    moves: &[Move],
    errors: &PartitionErrors,
) -> Result<(), AdminError> {
    let (progress, mut interval) = (out.progress("Copying replicas", 1), Duration::from_millis(50));
    loop {
        let ongoing = reassignment::list(client).await?;
        if moves.iter().all(|it| errors.contains_key(&it.partition) || !ongoing.contains_key(&it.partition)) {
            return Ok(());
        }
        let (done, total) = copied_bytes(client, moves).await?;
        progress.set(done, total);
        sleep(interval).await;
        interval = POLL_INTERVAL_MAX.min(interval * 3 / 2);
    }
}

/// Waits until the metadata shows the new replicas with their preferred leaders, and returns the number of elections.
async fn elect_leaders(client: &AdminClient, moves: &[&Move], elects_all: bool) -> Result<usize, AdminError> {
    let (moved, mut elected): (BTreeSet<_>, BTreeSet<TopicPartition>) =
        (moves.iter().map(|it| &it.partition).collect(), BTreeSet::new());
    let settled = client.retrying(async || {
        let pending = |why: String| Err(KafkaError::new(ErrorCode::RequestTimedOut, why).into());
        let states = partition_states(client).await?;
        if let Some(it) =
            moves.iter().find(|it| states.get(&it.partition).is_some_and(|state| state.replicas != it.to))
        {
            return pending(format!(
                "{} did not move to {}; another client may have cancelled the move",
                it.partition,
                id_list(&it.to)
            ));
        }
        let misled = states.iter().filter(|(partition, state)| {
            (elects_all || moved.contains(partition))
                && state
                    .replicas
                    .first()
                    .is_some_and(|first| *first != state.leader && state.isr.contains(first))
        });
        let partitions: Vec<_> = misled.map(|(partition, _)| partition).collect();
        let Some(first) = partitions.first() else { return Ok(()) };
        reassignment::elect_preferred(client, &partitions).await?;
        elected.extend(partitions.iter().copied().cloned());
        pending(format!("The preferred replica of {first} did not become its leader"))
    });
    settled.await.map(|()| elected.len())
}
