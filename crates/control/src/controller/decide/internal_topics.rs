//! Rejects the changes to internal topics that would make other topics unreadable.

use super::super::command::ApiError;
use super::Facts;
use crate::config::Props;
use crate::config::internal_topics::{
    self, INTERNAL_TOPICS, REMOTE_LOG_METADATA, SCHEMAS_TOPIC, TRANSACTION_STATE,
};
use crate::metadata::{ConfigResource, ResourceType};
use crate::types::ErrorCode;

/// A topic whose name collides with that of an internal topic would prevent its creation.
pub(super) fn check_name(name: &str) -> Result<(), ApiError> {
    let unified = name.replace('.', "_");
    if unified == name || !INTERNAL_TOPICS.contains(&unified.as_str()) {
        return Ok(());
    }
    Err(ApiError::new(
        ErrorCode::InvalidTopicException,
        format!("Topic '{name}' collides with the internal topic {unified}"),
    ))
}

/// A new topic is not checked: a broker creates it from its own file, which the controller does not have.
pub(super) fn check_settings(
    facts: &Facts<'_>,
    resource: &ConfigResource,
    current: &Props,
    values: &Props,
) -> Result<(), ApiError> {
    let name = &*resource.name;
    if resource.kind == ResourceType::Topic
        && INTERNAL_TOPICS.contains(&name)
        && facts.image.topics().get(name).is_some()
    {
        internal_topics::validate_change(&facts.layers(), name, current, values)?;
    }
    Ok(())
}

/// Without `__transaction_state`, open transactions never end. Deleting it is still a last resort, so the operator can allow it.
pub(super) fn is_protected_by_default(topic: &str) -> bool {
    topic == TRANSACTION_STATE
}

pub(super) fn check_deletion(facts: &Facts<'_>, topic: &str) -> Result<(), ApiError> {
    check_unused(facts, topic, ErrorCode::TopicDeletionDisabled, "delete")
}

/// The number of partitions decides in which one the records of a group, a transaction or a segment are looked up.
pub(super) fn check_new_partitions(facts: &Facts<'_>, topic: &str) -> Result<(), ApiError> {
    if topic != REMOTE_LOG_METADATA && INTERNAL_TOPICS.contains(&topic) {
        let message = format!(
            "Cannot add partitions to {topic}: its coordinators would no longer find existing groups or transactions."
        );
        return Err(ApiError::new(ErrorCode::InvalidPartitions, message));
    }
    if is_protected_schemas_topic(facts, topic) {
        let message = format!(
            "Cannot add partitions to {topic}: the schema registry would reject all writes from then on."
        );
        return Err(ApiError::new(ErrorCode::InvalidPartitions, message));
    }
    check_unused(facts, topic, ErrorCode::InvalidPartitions, "add partitions to")
}

/// Without the protection that the schema registry gives it, `_schemas` is an ordinary topic.
fn is_protected_schemas_topic(facts: &Facts<'_>, topic: &str) -> bool {
    let protection =
        facts.image.configs().of(&ConfigResource::topic(topic)).get("deletion.protection.enable");
    topic == SCHEMAS_TOPIC && protection.is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
}

fn check_unused(facts: &Facts<'_>, topic: &str, code: ErrorCode, action: &str) -> Result<(), ApiError> {
    if topic == REMOTE_LOG_METADATA
        && let Some((tiered, ..)) = facts.image.tiered_topics().next()
    {
        let message = format!(
            "Cannot {action} {topic}: the remote records of tiered topics, such as '{tiered}', would be unreadable."
        );
        return Err(ApiError::new(code, message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::test_cluster::{Cluster, topic};
    use super::*;
    use crate::config::internal_topics::{CONSUMER_OFFSETS, SHARE_GROUP_STATE};
    use crate::controller::command::{Command, NewPartitions, Reply, TopicRef};
    use crate::metadata::deleted_topics::config_record;

    fn cluster() -> Cluster {
        let mut cluster = Cluster::new(1);
        for name in INTERNAL_TOPICS.into_iter().chain(["t"]) {
            cluster.create(topic(name, 1, 1)).unwrap();
        }
        cluster
    }

    fn deletes(cluster: &mut Cluster, name: &str) -> bool {
        cluster.run(Command::DeleteTopics(vec![TopicRef::Name(name.into())])).unwrap();
        cluster.image.topics().get(name).is_none()
    }

    #[test]
    fn harmful_settings_are_rejected() {
        let cluster = cluster();
        for (name, key, value) in [
            (REMOTE_LOG_METADATA, "retention.ms", "1000"),
            (REMOTE_LOG_METADATA, "retention.bytes", "1000"),
            (REMOTE_LOG_METADATA, "cleanup.policy", "compact"),
            (REMOTE_LOG_METADATA, "flush.messages", "2"),
            (REMOTE_LOG_METADATA, "unclean.leader.election.enable", "true"),
            (SHARE_GROUP_STATE, "retention.ms", "1000"),
            (TRANSACTION_STATE, "cleanup.policy", "compact,delete"),
            (CONSUMER_OFFSETS, "max.message.bytes", "1"),
        ] {
            let values = Props::from([(key.to_owned(), value.to_owned())]);
            let validate = |name| {
                super::super::configs::validate(&cluster.facts(), &ConfigResource::topic(name), &values)
            };
            assert!(validate(name).unwrap_err().to_string().contains(key));
            assert_eq!(validate("t"), Ok(()));
        }
    }

    #[test]
    fn the_remote_log_metadata_keeps_its_partitions_while_a_topic_is_tiered() {
        let mut cluster = cluster();
        // The setting has no effect on an internal topic.
        for name in ["t", REMOTE_LOG_METADATA] {
            cluster.apply(vec![config_record(
                &ConfigResource::topic(name),
                "remote.storage.enable",
                Some("true"),
            )]);
        }
        let topics = vec![NewPartitions { topic: REMOTE_LOG_METADATA.into(), count: 2, assignments: None }];
        let reply = cluster.run(Command::CreatePartitions { topics, validate_only: false });
        assert!(matches!(reply, Ok(Reply::CreatePartitions(results)) if results[0].1.is_err()));
        assert!(!deletes(&mut cluster, REMOTE_LOG_METADATA));
        assert!(deletes(&mut cluster, "t") && deletes(&mut cluster, REMOTE_LOG_METADATA));
        assert!(cluster.create(topic("__remote.log.metadata", 1, 1)).is_err());
    }

    #[test]
    fn the_transaction_state_is_deleted_only_after_its_protection_is_lifted() {
        let mut cluster = cluster();
        assert!(!deletes(&mut cluster, TRANSACTION_STATE));
        cluster.set(ConfigResource::topic(TRANSACTION_STATE), "deletion.protection.enable", "false");
        assert!(deletes(&mut cluster, TRANSACTION_STATE));
    }

    #[test]
    fn the_topic_of_a_coordinator_gets_no_new_partitions() {
        let mut cluster = cluster();
        for name in [CONSUMER_OFFSETS, TRANSACTION_STATE, SHARE_GROUP_STATE, "t"] {
            let topics = vec![NewPartitions { topic: name.into(), count: 2, assignments: None }];
            let reply = cluster.run(Command::CreatePartitions { topics, validate_only: false });
            assert!(
                matches!(reply, Ok(Reply::CreatePartitions(results)) if results[0].1.is_ok() == (name == "t"))
            );
        }
    }
}
