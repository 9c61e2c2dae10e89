//! The series of the schema registry and of record validation.

use std::fmt;

use crate::monitoring::catalog as metric;
use crate::monitoring::exposition::Exposition;
use crate::monitoring::exposition::Label::Text;
use crate::monitoring::snapshot::Snapshot;
use crate::replica::Traffic;

const RESULTS: [(&str, Traffic); 3] = [
    ("valid", Traffic::ValidRecords),
    ("invalid", Traffic::InvalidRecords),
    ("unchecked", Traffic::UncheckedRecords),
];

pub(super) fn write(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    write_validation(snapshot, out)?;
    let Some(registry) = snapshot.monitor.services.schema_registry() else { return Ok(()) };
    let (status, state) = (registry.status(), registry.snapshot());
    if !status.is_started {
        return Ok(());
    }
    out.single(metric::REGISTRY_HEALTHY, u64::from(status.error.is_none() && state.is_some()))?;
    out.single(metric::REGISTRY_LEADER, u64::from(status.is_leader))?;
    out.single(metric::REGISTRY_OFFSET, status.next_offset)?;
    out.single(metric::REGISTRY_CACHE_BYTES, status.cache_bytes)?;
    out.single(metric::REGISTRY_WRITES, status.writes)?;
    out.single(metric::REGISTRY_FAILED_WRITES, status.failed_writes)?;
    out.single(metric::REGISTRY_RELOADS, status.reloads)?;
    out.single(metric::REGISTRY_SKIPPED_RECORDS, status.skipped_records)?;
    let Some(state) = state else { return Ok(()) };
    out.single(metric::REGISTRY_SUBJECTS, state.subject_count())?;
    out.single(metric::REGISTRY_VERSIONS, state.version_count())?;
    out.single(metric::REGISTRY_STORED_BYTES, state.stored_bytes())
}

fn write_validation(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    let (_, mut topics) = snapshot.broker.replicas.stats().traffic();
    topics.retain(|(_, totals)| RESULTS.iter().any(|(_, kind)| totals[*kind as usize] > 0));
    if topics.is_empty() {
        return Ok(());
    }
    let mut family = out.family(metric::VALIDATED_RECORDS)?;
    for (topic, totals) in &topics {
        for (result, kind) in RESULTS {
            family.sample(&[Text(topic), Text(result)], totals[kind as usize])?;
        }
    }
    Ok(())
}
