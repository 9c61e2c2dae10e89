//! Checks that `ottla mirror verify` reports exactly the partitions in which the simulator finds a difference.

use std::collections::BTreeSet;

use super::World;
use super::history::covers;
use super::operator::{Cuts, require};
use super::site::Site;
use crate::admin::mirrors::{self, Finding, FindingKind, Progress, VerifyRequest};
use crate::sim::model::{KEPT, Slot, topic_name};
use crate::sim::workload::mirrored::reader::Log;
use crate::types::Offset;

/// True if the source has offsets beyond `cut`, or the logs differ below it. The copy may have local records from `cut` on.
fn differs(slot: Slot, source: &Log, copy: &Log, cut: Offset) -> bool {
    let shared = |log: &Log| {
        let offsets = source.start.max(copy.start)..cut;
        Vec::from_iter(log.records.iter().copied().filter(|it| offsets.contains(&it.0)))
    };
    // A source that has just started may not serve its last records yet.
    let is_complete = source.end == cut && source.open_transaction.is_none();
    match slot.0 {
        _ if !is_complete => source.end > cut,
        KEPT => source.records.iter().any(|it| !covers(slot, &copy.records, it.1)),
        _ => shared(source) != shared(copy),
    }
}

fn is_in(finding: &Finding, slot: Slot) -> bool {
    finding.topic == Some(topic_name(slot.0)) && finding.partition == Some(slot.1)
}

impl World {
    /// Verifies all mirrors of `copy` until only differences in the records are left. A fault or a lag can cause any other finding.
    async fn verify(&self, copy: &Site) -> Result<Vec<Finding>, String> {
        self.retry(&format!("verify the copy at {}", copy.name), async || {
            let (admin, mut found) = (copy.admin(&self.env).await?, Vec::new());
            for mirror in self.mirrors_at(copy) {
                let compares_access = self.plan.copy_acls;
                let request = VerifyRequest { compares_access, ..VerifyRequest::new(mirror) };
                let result = Box::pin(mirrors::verify(&admin, None, &request, &Progress::default())).await?;
                for finding in result.unchecked.iter().chain(&result.differences) {
                    require(is_about_records(finding.kind), &finding.message)?;
                }
                found.extend(result.differences);
            }
            Ok(found)
        })
        .await
    }

    async fn differing_slots(
        &self,
        source: &Site,
        copy: &Site,
        cuts: &Cuts,
    ) -> Result<BTreeSet<Slot>, String> {
        let mut slots = BTreeSet::new();
        for (&slot, &cut) in cuts {
            let name = topic_name(slot.0);
            let (there, here) =
                (self.read(source, &name, slot.1).await?, self.read(copy, &name, slot.1).await?);
            slots.extend(differs(slot, &there, &here, cut).then_some(slot));
        }
        Ok(slots)
    }

    /// While the clients use the source, the copy may be behind, but none of its records may differ.
    pub(super) async fn check_live_verification(&self, copy: &Site) -> Result<(), String> {
        match self.verify(copy).await?.first() {
            Some(finding) => Err(format!("verify finds a difference at {}: {}", copy.name, finding.message)),
            None => Ok(()),
        }
    }

    /// Compares the verdicts after a switch. The source may still abort transactions, so its logs are read before and after.
    pub(super) async fn check_verification(
        &self,
        source: &Site,
        copy: &Site,
        cuts: &Cuts,
    ) -> Result<(), String> {
        let before = self.differing_slots(source, copy, cuts).await?;
        let findings = self.verify(copy).await?;
        let after = self.differing_slots(source, copy, cuts).await?;
        if let Some(slot) = before.iter().find(|slot| !findings.iter().any(|it| is_in(it, **slot))) {
            return Err(format!("{slot:?}: verify misses that {} differs from {}", copy.name, source.name));
        }
        if let Some(finding) = findings.iter().find(|it| !after.iter().any(|slot| is_in(it, *slot))) {
            return Err(format!("verify reports a difference that does not exist: {}", finding.message));
        }
        self.model.note(format!("verify agrees that {} partitions differ", before.len()));
        Ok(())
    }
}

fn is_about_records(kind: FindingKind) -> bool {
    use FindingKind::{RecordsChanged, RecordsExtra, RecordsMissing, TopicReplaced, TransactionOutcome};
    matches!(kind, RecordsMissing | RecordsExtra | RecordsChanged | TransactionOutcome | TopicReplaced)
}
