//! Compares the ids of two registries.

use super::replay::RegistryState;
use super::subject::split_subject;

impl RegistryState {
    /// The ids that name another schema in `other`, by context. It skips an id whose subjects all belong to topics that `is_read`
    /// rejects. A subject that is not named after a topic may be used in any.
    pub(crate) fn ids_that_clash_with(
        &self,
        other: &RegistryState,
        is_read: &dyn Fn(&str) -> bool,
    ) -> Vec<i32> {
        let mut clashes = Vec::new();
        for (context, versions) in &self.by_context_and_id {
            let clashing = versions.values().filter(|version| {
                let subject = split_subject(&version.subject).1;
                let topic = subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key"));
                let holder = other.versions_with_id(context, version.id).next();
                topic.is_none_or(is_read)
                    && holder.is_some_and(|it| !it.schema.is_same_but_for_layout(&version.schema))
            });
            let mut ids: Vec<i32> = clashing.map(|it| it.id).collect();
            ids.dedup();
            clashes.append(&mut ids);
        }
        clashes
    }
}
