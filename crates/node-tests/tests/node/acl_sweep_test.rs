//! A principal without ACLs calls every API at every version on every kind of listener, and changes and learns nothing.

#[path = "acl_sweep_balance_test.rs"]
mod balance;
#[path = "acl_sweep_mirror_test.rs"]
mod mirrors;
#[path = "acl_sweep_requests_test.rs"]
mod requests;
#[path = "acl_sweep_restore_test.rs"]
mod restore;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{sleep, timeout};

use self::requests::{Targets, VARIANTS, Variant, request};
use super::Node;
use super::data_acls::{SECURED, add_acl, allow};
use super::test_node::{make_topic, on_a_node_with};
use crate::admin::user_groups;
use crate::api::registry::{self, APIS, PRIVATE};
use crate::api::{Answer, ConnectionInfo, ListenerInfo, On, Part};
use crate::schema::messages::user_groups::AlterUserGroupsRequest;
use crate::security::Principal;
use crate::security::acl::{Operation, Permission, Resource};
use crate::sim::client::Client;
use crate::types::{ErrorCode, Offset};

/// The prefix of the names of all protected resources.
const SECRET: &str = "secret";
/// A prefix of the same length that no resource has.
const ABSENT: &str = "absent";
/// Long enough for what a request may have started in the background, and shorter than the open transaction's timeout.
const SETTLE: Duration = Duration::from_secs(2);

/// Groups, transactions and share state are stored in logs, and everything else in the metadata log.
#[derive(PartialEq, Debug)]
struct State {
    metadata_offset: Offset,
    controller_epoch: i32,
    /// The start, end and high watermark of every partition.
    logs: BTreeMap<String, Vec<((Offset, Offset), Offset)>>,
}

fn state(node: &Node) -> State {
    let logs = node.broker.replicas.topics().into_iter().map(|topic| {
        (topic.name.to_string(), topic.iter().map(|it| (it.log_offsets(), it.high_watermark())).collect())
    });
    let controller_epoch = node.quorum.leadership().borrow().epoch;
    State { metadata_offset: node.quorum.image().offset(), controller_epoch, logs: logs.collect() }
}

/// One API at one version on the inter-broker listener, which serves all broker APIs, or on a controller listener.
#[derive(Clone, Copy, Debug)]
struct Call {
    is_controller: bool,
    key: i16,
    version: i16,
}

impl Call {
    /// False if the API filters its response, needs no ACL, or needs an authenticated connection before any ACL.
    fn reports_denial(self) -> bool {
        match self.key {
            16..=18 | 36 | 38..=41 | 66 => false,
            // ListDeletedTopics, ListGroupSummaries and ListRejections.
            10_024 | 10_028 | 10_031 => false,
            // SchemaRegistryCall has an HTTP status instead.
            10_050 => false,
            // DescribeLogDirs had no error code of its own.
            35 => self.version >= 3,
            // DescribeCluster.
            60 => self.is_controller,
            _ => true,
        }
    }
}

fn every_call() -> impl DoubleEndedIterator<Item = Call> {
    [false, true].into_iter().flat_map(|is_controller| {
        let served =
            APIS.iter().chain(PRIVATE).filter(move |entry| listener(is_controller, "").serves(entry.on));
        // The APIs of client metrics need no rights, and this node has no receiver for them.
        served.filter(|entry| !registry::CLIENT_METRICS.contains(&entry.key)).flat_map(move |entry| {
            entry.versions.clone().map(move |version| Call { is_controller, key: entry.key, version })
        })
    })
}

fn listener(is_controller: bool, user: &str) -> ListenerInfo {
    let name = if is_controller { "CONTROLLER" } else { "PLAINTEXT" };
    ListenerInfo {
        name: name.into(),
        security_protocol: 0,
        is_controller,
        principal: format!("User:{user}").into(),
    }
}

/// Sends a request on a new connection. With `user+group`, the user's token claims that group. Records that would be sent from a file appear as a protected name.
async fn send(node: &Node, user: &str, is_controller: bool, frame: Bytes) -> Result<Vec<u8>, String> {
    let (user, claimed) = user.split_once('+').map_or((user, None), |(user, group)| (user, Some(group)));
    let (listener, security) =
        (Arc::new(listener(is_controller, user)), Arc::clone(&node.reception.security));
    let connection = Arc::new(ConnectionInfo::secured(
        listener,
        ([127, 0, 0, 1], 1).into(),
        security,
        Arc::clone(&node.services),
    ));
    if claimed.is_some() {
        connection.authenticated.set(Principal::user(user).with_claimed_groups(claimed).unwrap()).unwrap();
    }
    let response = match registry::begin(&node.broker, &connection, frame) {
        Answer::Ready(response) => response,
        Answer::Later { answer, .. } => {
            timeout(Duration::from_secs(60), answer).await.map_err(|_| "timed out")?.ok_or("no response")?
        }
        Answer::Nothing => return Err("no response".to_owned()),
        Answer::Close(why) => return Err(why),
    };
    assert_eq!(connection.sign_of_life.get(), None, "{user} counts as a node");
    let parts = response.into_parts().flat_map(|part| match part {
        Part::Bytes(bytes) => bytes,
        Part::File(_) => Bytes::from_static(SECRET.as_bytes()),
    });
    Ok(parts.collect())
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

/// The requests hold no number that could be echoed and look like one of these codes.
fn has_authorization_error(response: &[u8]) -> bool {
    use ErrorCode::*;
    [
        TopicAuthorizationFailed,
        GroupAuthorizationFailed,
        ClusterAuthorizationFailed,
        TransactionalIdAuthorizationFailed,
    ]
    .iter()
    .any(|error| contains(&response[8..], &error.code().to_be_bytes()))
}

/// Creates a topic with records, a group with offsets, a transactional id, and a user with an ACL, credentials and a quota.
async fn create_resources(node: &Node, admin: &mut Client) -> Targets {
    make_topic(admin, "secret-topic").await;
    let (image, node_id) = (node.broker.image(), node.broker.config.node_id);
    let targets = Targets {
        topic: "secret-topic",
        prefix: SECRET,
        topic_id: image.topics().id_of("secret-topic").0,
        cluster_id: node.broker.cluster_id.to_string(),
        node_id,
        broker_epoch: image.brokers().get(node_id).expect("the broker is registered").epoch,
    };
    let steps = [
        ("Produce", 0, 9, Variant::Topic),
        ("FindCoordinator", 10, 2, Variant::Topic),
        ("FindCoordinator", 10, 2, Variant::Transactional),
        ("OffsetCommit", 8, 8, Variant::Topic),
        ("InitProducerId", 22, 1, Variant::Topic),
        ("CreateAcls", 30, 3, Variant::Topic),
        ("AlterClientQuotas", 49, 1, Variant::Topic),
        ("AlterUserScramCredentials", 51, 0, Variant::Topic),
    ];
    for (name, key, version, variant) in steps {
        let before = state(node);
        let response = send(node, "ANONYMOUS", false, request(&targets, key, version, variant)).await;
        sleep(SETTLE).await;
        // The generated AlterUserScramCredentials deletes and sets one credential, which is invalid.
        assert!(key == 51 || state(node) != before, "{name} had no effect: {response:?}");
    }
    targets
}

/// CVE-2023-50976 (Redpanda): four transaction APIs had no authorization.
#[test]
fn a_principal_without_acls_changes_and_learns_nothing() {
    changes_and_learns_nothing("mallory", false);
}

#[test]
fn a_denial_for_a_listed_group_overrides_every_grant() {
    changes_and_learns_nothing("listed", true);
}

#[test]
fn a_denial_for_a_claimed_group_overrides_every_grant() {
    changes_and_learns_nothing("mallory+team", true);
}

/// Lists the user `listed` in the group `team`.
async fn list_in_team(admin: &mut Client) {
    let changes = vec![user_groups::change("listed", "team", true)];
    let response = admin.call(0, &AlterUserGroupsRequest { changes, validate_only: false }).await.unwrap();
    assert_eq!((response.error_code, response.changed), (0, 1));
}

fn changes_and_learns_nothing(user: &'static str, is_denied_by_group: bool) {
    on_a_node_with(SECURED, move |machine, mut admin| async move {
        let node = machine.node().expect("the node runs");
        let existing = create_resources(node, &mut admin).await;
        if is_denied_by_group {
            use Resource::{Cluster, DelegationToken, Group, Topic, TransactionalId, User};
            list_in_team(&mut admin).await;
            for resource in
                [Cluster, Topic("*"), Group("*"), TransactionalId("*"), DelegationToken("*"), User("*")]
            {
                allow(&mut admin, "*", Operation::All, resource).await;
                add_acl(&mut admin, Permission::Deny, "Group:team", Operation::All, resource).await;
            }
        }
        let missing = Targets { topic: "absent-topic", prefix: ABSENT, ..existing.clone() };
        let (mut before, mut findings) = (state(node), Vec::new());
        for call @ Call { is_controller, key, version } in every_call() {
            let mut is_denied = false;
            for variant in VARIANTS {
                let ask = |targets| send(node, user, is_controller, request(targets, key, version, variant));
                let (of_existing, of_missing) = match (ask(&existing).await, ask(&missing).await) {
                    (Ok(of_existing), Ok(of_missing)) => (of_existing, of_missing),
                    (Err(why), _) | (_, Err(why)) => {
                        findings.push(format!("{call:?} {variant:?} failed: {why}"));
                        continue;
                    }
                };
                is_denied |= has_authorization_error(&of_existing);
                let [of_existing, of_missing] = [of_existing, of_missing]
                    .map(|bytes| bytes.into_iter().map(char::from).collect::<String>());
                if of_missing.contains(SECRET) || of_existing.replace(SECRET, ABSENT) != of_missing {
                    findings.push(format!(
                        "{call:?} {variant:?} reveals something: {of_existing:?}, {of_missing:?}"
                    ));
                }
            }
            if !is_denied && call.reports_denial() {
                findings.push(format!("{call:?} is never denied"));
            }
            let after = state(node);
            if after != before {
                findings.push(format!("{call:?} changes something"));
                before = after;
            }
        }
        sleep(SETTLE).await;
        assert!(findings.is_empty(), "{}", findings.join("\n"));
        assert_eq!(state(node), before);
    });
}

/// Groups and transactions refer to topics, and must not be a way to reach them.
#[test]
fn all_rights_on_groups_and_transactions_give_none_on_topics() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        let node = machine.node().expect("the node runs");
        let existing = create_resources(node, &mut admin).await;
        let missing = Targets { topic: "absent-topic", ..existing.clone() };
        for resource in [Resource::Group("*"), Resource::TransactionalId("*")] {
            allow(&mut admin, "member", Operation::All, resource).await;
        }
        let topics = || {
            let logs = state(node).logs.into_iter().filter(|(name, _)| !name.starts_with("__"));
            logs.collect::<Vec<_>>()
        };
        let before = topics();
        for targets in [&missing, &existing] {
            for call @ Call { is_controller, key, version } in every_call() {
                for variant in VARIANTS {
                    let frame = request(targets, key, version, variant);
                    let response = send(node, "member", is_controller, frame).await.unwrap_or_default();
                    let is_revealed =
                        targets.topic != existing.topic && contains(&response, existing.topic.as_bytes());
                    assert!(!is_revealed, "{call:?} {variant:?} reveals the topic");
                }
            }
        }
        sleep(SETTLE).await;
        assert_eq!(topics(), before);
    });
}

/// The same requests do have effects if they are allowed. They also reach the later checks of each handler, which debug builds
/// compare with the access rules.
#[test]
fn all_rights_on_topics_groups_and_transactions_give_none_on_the_cluster() {
    denied_and_effective("owner", "owner", &[]);
}

#[test]
fn the_grants_of_a_listed_or_claimed_group_have_the_effect_of_the_users_own() {
    for on_cluster in [&[][..], &[Operation::Describe, Operation::Alter, Operation::DescribeConfigs]] {
        let own = denied_and_effective("owner", "owner", on_cluster);
        for user in ["listed", "owner+team"] {
            assert_eq!(denied_and_effective(user, "Group:team", on_cluster), own, "{user}");
        }
    }
}

/// The APIs that deny `user` something, and those that change something, after grants to `grantee`.
fn denied_and_effective(
    user: &'static str,
    grantee: &'static str,
    on_cluster: &'static [Operation],
) -> [BTreeSet<i16>; 2] {
    let result = Arc::new(OnceLock::new());
    let shared = Arc::clone(&result);
    on_a_node_with(SECURED, move |machine, mut admin| async move {
        let node = machine.node().expect("the node runs");
        let targets = create_resources(node, &mut admin).await;
        list_in_team(&mut admin).await;
        for operation in on_cluster {
            allow(&mut admin, grantee, *operation, Resource::Cluster).await;
        }
        for resource in [Resource::Topic("*"), Resource::Group("*"), Resource::TransactionalId("*")] {
            allow(&mut admin, grantee, Operation::All, resource).await;
        }
        let (mut denied, mut effective) = (BTreeSet::new(), BTreeSet::new());
        // The descending order deletes the topic late.
        for Call { is_controller, key, version } in every_call()
            .filter(|call| !call.is_controller)
            .rev()
            .chain(every_call().filter(|call| call.is_controller))
        {
            // These would remove the node or its ACLs.
            if !on_cluster.is_empty() && [31, 64, 81, 94].contains(&key) {
                continue;
            }
            let before = state(node);
            for variant in VARIANTS {
                let response =
                    send(node, user, is_controller, request(&targets, key, version, variant)).await;
                let error = ErrorCode::ClusterAuthorizationFailed.code().to_be_bytes();
                if response.is_ok_and(|response| contains(&response[8..], &error)) {
                    denied.insert(key);
                }
            }
            if state(node) != before {
                effective.insert(key);
            }
        }
        shared.set([denied.clone(), effective.clone()]).unwrap();
        if !on_cluster.is_empty() {
            assert!([29, 30, 10_090].iter().all(|key| !denied.contains(key)), "{denied:?}");
            return;
        }
        let of_cluster = [
            27, 29, 30, 31, 34, 35, 43, 45, 46, 48, 49, 50, 51, 55, 56, 57, 58, 59, 62, 63, 64, 67, 70, 73,
            74,
        ];
        let between_nodes =
            PRIVATE.iter().filter(|entry| matches!(entry.on, On::InterBroker | On::Controller));
        let private = between_nodes.map(|entry| entry.key).chain([
            10_023, 10_027, 10_040, 10_041, 10_042, 10_044, 10_045, 10_060, 10_061, 10_070, 10_071, 10_090,
        ]);
        let of_cluster = of_cluster.into_iter().chain(80..=87).chain([94]).chain(private);
        assert_eq!(of_cluster.filter(|key| !denied.contains(key)).collect::<Vec<_>>(), [0_i16; 0]);
        assert!(
            [0, 19, 20, 21, 22, 26, 28, 37, 44, 47].iter().all(|key| effective.contains(key)),
            "{effective:?}"
        );
    });
    result.get().expect("the sweep has run").clone()
}
