//! Soft and permanent deletion.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde_json::json;

use super::command::{CommandResult, LATEST};
use super::error::{RegistryError, quoted};
use super::query::Deleted;
use super::record::{Key, KeyType};
use super::subject::split_subject;
use super::version::SchemaVersion;
use super::writer::RecordWriter;

impl RecordWriter<'_> {
    pub(super) fn delete_version(
        &mut self,
        subject: &str,
        number: i32,
        permanent: bool,
    ) -> Result<CommandResult, RegistryError> {
        let version =
            self.state.version(subject, number, Deleted::included_if(permanent || number != LATEST))?;
        self.state.check_writable(subject)?;
        if version.deleted != permanent {
            let code = if permanent {
                RegistryError::VERSION_NOT_SOFT_DELETED
            } else {
                RegistryError::VERSION_SOFT_DELETED
            };
            return Err(wrong_step(
                code,
                &format!("{} Version {}", quoted(subject), version.version),
                permanent,
            ));
        }
        self.check_unreferenced(version, permanent, &|it| Key::of(it) == Key::of(version))?;
        if permanent {
            self.remove_version(version);
            if self.state.versions(subject, Deleted::Include).nth(1).is_none() {
                self.remove_remains(subject);
            }
        } else {
            self.soft_delete(version);
        }
        Ok(version.version.into())
    }

    pub(super) fn delete_subject(
        &mut self,
        subject: &str,
        permanent: bool,
    ) -> Result<CommandResult, RegistryError> {
        let state = self.state;
        let highest = state.version(subject, LATEST, Deleted::Include)?.version;
        state.check_writable(subject)?;
        if state.versions(subject, Deleted::Exclude).next().is_none() != permanent {
            let code = if permanent {
                RegistryError::SUBJECT_NOT_SOFT_DELETED
            } else {
                RegistryError::SUBJECT_SOFT_DELETED
            };
            return Err(wrong_step(code, &quoted(subject), permanent));
        }
        let versions: Vec<_> = state.versions(subject, Deleted::included_if(permanent)).collect();
        for version in &versions {
            self.check_unreferenced(version, permanent, &|it| it.subject == version.subject)?;
        }
        if permanent {
            // Only a cycle, which another registry may have stored, is left over.
            for version in self.remove_unreferenced(&versions) {
                self.remove_version(version);
            }
            self.remove_remains(subject);
        } else {
            // Replay would take such a version for one that the CLEAR_SUBJECT dropped, unless its record is newer.
            for version in versions.iter().rev().filter(|it| state.precedes_clear(&Key::of(it))) {
                self.soft_delete(version);
            }
            // This replaces the subject's earlier DELETE_SUBJECT, so it covers the deleted versions too.
            self.put(
                &KeyType::DeleteSubject.key(subject),
                json!({"subject": subject, "version": highest}).to_string(),
            );
        }
        Ok(versions.iter().map(|it| it.version).collect())
    }

    /// Removes each version after its referrers, so that a partial write leaves no dangling reference. Returns those still referenced.
    pub(super) fn remove_unreferenced<'v>(
        &mut self,
        versions: &[&'v Arc<SchemaVersion>],
    ) -> Vec<&'v Arc<SchemaVersion>> {
        let (mut referrer_counts, mut targets) =
            (vec![0usize; versions.len()], BTreeMap::<Key, Vec<usize>>::new());
        for (at, version) in versions.iter().enumerate() {
            for referrer in self.state.referrers(version) {
                referrer_counts[at] += 1;
                targets.entry(Key::of(referrer)).or_default().push(at);
            }
        }
        let mut ready: VecDeque<usize> = (0..versions.len()).filter(|at| referrer_counts[*at] == 0).collect();
        while let Some(at) = ready.pop_front() {
            self.remove_version(versions[at]);
            for target in targets.remove(&Key::of(versions[at])).unwrap_or_default() {
                referrer_counts[target] -= 1;
                if referrer_counts[target] == 0 {
                    ready.push_back(target);
                }
            }
        }
        versions.iter().zip(referrer_counts).filter(|(_, count)| *count > 0).map(|(it, _)| *it).collect()
    }

    fn soft_delete(&mut self, version: &SchemaVersion) {
        self.put_version(&SchemaVersion { deleted: true, ..version.clone() });
    }

    /// The SCHEMA records that are not served go first: without the markers, replay would serve them again.
    fn remove_remains(&mut self, subject: &str) {
        for (key, _) in self.state.records.range(KeyType::Schema.all_numbers(subject)) {
            self.remove(key);
        }
        // The settings under a migrated subject with an empty name are those of its whole context.
        if !split_subject(subject).1.is_empty() {
            for key_type in [KeyType::Config, KeyType::Mode, KeyType::DeleteSubject, KeyType::ClearSubject] {
                self.remove(&key_type.key(subject));
            }
        }
    }

    /// A soft-deleted referrer prevents permanent deletion: its id still resolves, and would change meaning if the version number were reused.
    fn check_unreferenced(
        &self,
        version: &SchemaVersion,
        permanent: bool,
        is_deleted_too: &dyn Fn(&SchemaVersion) -> bool,
    ) -> Result<(), RegistryError> {
        let Some(referrer) =
            self.state.referrers(version).find(|it| (permanent || !it.deleted) && !is_deleted_too(it))
        else {
            return Ok(());
        };
        let message = format!(
            "One or more references exist to version {} of subject {}. First delete the schema with id {}{}{}",
            version.version,
            quoted(&version.subject),
            referrer.id,
            if referrer.context() == version.context() { "" } else { " of another context" },
            if permanent { " permanently" } else { "" },
        );
        Err(RegistryError::new(RegistryError::STILL_REFERENCED, message))
    }
}

fn wrong_step(code: i32, what: &str, permanent: bool) -> RegistryError {
    let reason = if permanent {
        "was not deleted first before being permanently deleted"
    } else {
        "was soft deleted. Set permanent=true to delete permanently"
    };
    RegistryError::new(code, format!("Subject {what} {reason}"))
}
