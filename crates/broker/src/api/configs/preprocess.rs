//! What a broker says of a change of configurations before the controller sees it.
//!
//! Only the broker that a change is for knows its own file, so changes of brokers are checked there and not again by the
//! controller that they are passed on to. What is left goes to the controller, and its answers are put back in the order
//! of the request.
//!
//! As in Kafka, a caller without rights sees validation errors. Those checks open no file and change nothing: key stores are read and log
//! levels are set only after authorization.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::protocol::StrBytes;
use tokio::time::Instant;

use super::{authorize, current_layers, dead_letters, key_stores, loggers};
use crate::admin::health::{SILENCED_WARNINGS, Silences};
use crate::api::RequestContext;
use crate::api::controller_gate::{DEFAULT_WAIT, submit, unexpected};
use crate::api::errors::{invalid_request, of_config};
use crate::api::forwarding::{Forwardable, forward_part};
use crate::config::alter::{self, Op, Resource};
use crate::config::property::split_list;
use crate::config::{Layers, Props};
use crate::controller::command::{ApiError, Command, ConfigChange, ConfigOp, Reply};
use crate::controller::decide::{racks, topic_policy};
use crate::metadata::{ConfigResource, MetadataImage, ResourceType};
use crate::security::acl::{self, Operation};
use crate::types::{CollectBTree, ErrorCode, NodeId};

/// What became of the resources that the controller was asked for.
type Outcomes = BTreeMap<ConfigResource, Result<(), ApiError>>;

/// A change of one resource as it came; values are checked here, kinds are known.
pub(super) struct Asked {
    /// Number of the kind, as sent.
    pub(super) kind: i8,
    /// Name, as sent.
    pub(super) name: StrBytes,
    /// Key, number of the operation, value. Replacing everything is setting everything.
    pub(super) changes: Vec<(String, i8, Option<String>)>,
}

/// What the broker must know to check a change.
struct Broker<'a> {
    image: &'a MetadataImage,
    layers: &'a Layers,
    node: NodeId,
    /// True if it is asked as a controller, which takes changes of any broker.
    is_controller: bool,
    /// True if the broker that a change is for has checked it and passed it on.
    is_forwarded: bool,
}

/// What AlterConfigs and IncrementalAlterConfigs have in common.
pub(super) trait AlterRequest: Forwardable {
    /// True if keys that are not named are reset (KIP-133).
    const REPLACES: bool;

    fn validate_only(&self) -> bool;

    fn asked(&self) -> Vec<Asked>;

    /// The request with only the resources at these positions.
    fn subset(&self, positions: &[usize]) -> Self;

    /// The results and the throttle time in the controller's response.
    fn reply(response: Self::Response) -> (Reply, i32);
}

/// The changes of one resource that only the controller can apply.
type Pending = (ConfigResource, Vec<ConfigChange>);

/// Returns the result for each resource in the request's order, and the controller's throttle time.
pub(super) async fn alter_all<R: AlterRequest>(
    cx: &RequestContext,
    request: &R,
) -> (Vec<Result<(), ApiError>>, i32) {
    let mut results = Vec::new();
    let (mut positions, mut pending) = (Vec::new(), Vec::new());
    for preprocessed in preprocess(cx, request.asked(), R::REPLACES, request.validate_only()).await {
        let at = results.len();
        results.push(preprocessed.map(|changes| {
            if let Some(changes) = changes {
                positions.push(at);
                pending.push(changes);
            }
        }));
    }
    if pending.is_empty() {
        return (results, 0);
    }
    let resources: Vec<ConfigResource> = pending.iter().map(|(resource, _)| resource.clone()).collect();
    let (controller, started) = (&cx.broker.controller, Instant::now());
    let may_forward = !cx.connection.listener.is_controller && controller.has_remote();
    let mut applied = None;
    if !may_forward || controller.is_local() {
        let outcomes = authorize_and_persist(cx, pending, R::REPLACES, request.validate_only()).await;
        let lost_leadership = outcomes.as_ref().is_err_and(|error| error.code == ErrorCode::NotController);
        applied = (!(may_forward && lost_leadership)).then_some((outcomes, 0));
    }
    let (outcomes, throttle_time_ms) = match applied {
        Some(applied) => applied,
        None => {
            let (reply, throttle_time_ms) =
                R::reply(forward_part(cx, request.subset(&positions), started).await);
            (outcomes_of(reply), throttle_time_ms)
        }
    };
    for (at, resource) in positions.into_iter().zip(resources) {
        results[at] = match &outcomes {
            Err(error) => Err(error.clone()),
            Ok(all) => all.get(&resource).cloned().unwrap_or(Err(ErrorCode::UnknownServerError.into())),
        };
    }
    (results, throttle_time_ms)
}

/// Does this node's part for each resource. `None` stands for a resource that needs no controller.
async fn preprocess(
    cx: &RequestContext,
    asked: Vec<Asked>,
    replaces: bool,
    validate_only: bool,
) -> Vec<Result<Option<Pending>, ApiError>> {
    let (image, layers) = (cx.broker.image(), current_layers(cx));
    let broker = Broker {
        image: &image,
        layers: &layers,
        node: cx.broker.config.node_id,
        is_controller: cx.connection.listener.is_controller,
        is_forwarded: cx.connection.is_forwarded,
    };
    let mut results = Vec::with_capacity(asked.len());
    for checked in check_all(&broker, &asked, replaces) {
        results.push(match checked {
            Ok((resource, changes)) if resource.kind == ResourceType::BrokerLogger => {
                alter_loggers(cx, &resource, &changes, validate_only).map(|()| None)
            }
            Ok((resource, changes)) => {
                let checked = check_key_stores(cx, &broker, &resource, &changes, replaces).await;
                checked.map(|()| Some((resource, changes)))
            }
            Err(error) => Err(error),
        });
    }
    results
}

fn alter_loggers(
    cx: &RequestContext,
    resource: &ConfigResource,
    changes: &[ConfigChange],
    validate_only: bool,
) -> Result<(), ApiError> {
    let on_controller = cx.connection.listener.is_controller;
    let operation = if on_controller { Operation::ClusterAction } else { Operation::AlterConfigs };
    authorize(cx, operation, resource.kind, &resource.name)?;
    check_broker_id(cx.broker.config.node_id, &resource.name)?;
    loggers::alter(changes, validate_only)
}

/// Rejects a change of this node's TLS settings that its listeners could not load.
async fn check_key_stores(
    cx: &RequestContext,
    broker: &Broker<'_>,
    resource: &ConfigResource,
    changes: &[ConfigChange],
    replaces: bool,
) -> Result<(), ApiError> {
    let is_this_node = resource.kind == ResourceType::Broker && resource.name.parse() == Ok(broker.node);
    if !is_this_node || broker.is_forwarded {
        return Ok(());
    }
    // The denial is final: a controller with newer ACLs could accept a change that nobody has validated. A grant is logged there.
    if !cx.is_allowed(Operation::AlterConfigs, acl::Resource::Cluster) {
        authorize(cx, Operation::AlterConfigs, resource.kind, &resource.name)?;
    }
    let current = broker.image.configs().props(resource);
    let next = changed_props(broker, Resource::Broker, &current, changes, replaces)?;
    let removed = current.keys().filter(|key| !next.contains_key(*key));
    let keys: Vec<String> = changes.iter().map(|change| &change.name).chain(removed).cloned().collect();
    key_stores::validate(cx, broker.layers.with_broker(next), &keys).await
}

/// The controller's part.
async fn authorize_and_persist(
    cx: &RequestContext,
    mut pending: Vec<Pending>,
    replaces: bool,
    validate_only: bool,
) -> Result<Outcomes, ApiError> {
    let mut outcomes = Outcomes::new();
    pending.retain(|(resource, changes)| {
        let allowed = authorize(cx, Operation::AlterConfigs, resource.kind, &resource.name);
        match allowed.and_then(|()| dead_letters::authorize(cx, resource, changes, replaces)) {
            Ok(()) => true,
            Err(denial) => {
                outcomes.insert(resource.clone(), Err(denial));
                false
            }
        }
    });
    outcomes.append(&mut persist(cx, pending, replaces, validate_only).await?);
    Ok(outcomes)
}

async fn persist(
    cx: &RequestContext,
    changes: Vec<(ConfigResource, Vec<ConfigChange>)>,
    replaces: bool,
    validate_only: bool,
) -> Result<Outcomes, ApiError> {
    if changes.is_empty() {
        return Ok(Outcomes::new());
    }
    let command = if replaces {
        let configs = changes.into_iter().map(|(resource, keys)| {
            let values = keys.into_iter().map(|key| (key.name, key.value));
            (resource, values.collect())
        });
        Command::AlterConfigs { configs: configs.collect(), validate_only }
    } else {
        Command::IncrementalAlterConfigs { changes, validate_only }
    };
    outcomes_of(submit(cx, command, DEFAULT_WAIT).await?)
}

fn outcomes_of(reply: Reply) -> Result<Outcomes, ApiError> {
    match reply {
        Reply::AlterConfigs(outcomes) => Ok(outcomes.into_iter().collect_btree()),
        other => Err(unexpected(&other)),
    }
}

/// Refuses what can be refused here; gives back what to do otherwise, at the resource's place in the request.
fn check_all(
    broker: &Broker<'_>,
    asked: &[Asked],
    replaces: bool,
) -> Vec<Result<(ConfigResource, Vec<ConfigChange>), ApiError>> {
    let mut times: BTreeMap<(i8, &str), usize> = BTreeMap::new();
    for one in asked {
        *times.entry((one.kind, &one.name)).or_default() += 1;
    }
    let each = asked.iter().map(|one| {
        if times.get(&(one.kind, &*one.name)) != Some(&1) {
            return Err(invalid_request("Each resource must appear at most once."));
        }
        check_one(broker, one, replaces)
    });
    each.collect()
}

fn check_one(
    broker: &Broker<'_>,
    asked: &Asked,
    replaces: bool,
) -> Result<(ConfigResource, Vec<ConfigChange>), ApiError> {
    let mut keys: Vec<&str> = asked.changes.iter().map(|(key, ..)| key.as_str()).collect();
    keys.sort_unstable();
    if keys.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err(invalid_request("Error due to duplicate config keys"));
    }
    let deletes = |op: i8| !replaces && op == ConfigOp::Delete as i8;
    let nulls = asked.changes.iter().filter(|(_, op, value)| value.is_none() && !deletes(*op));
    let nulls: Vec<&str> = nulls.map(|(key, ..)| key.as_str()).collect();
    if !nulls.is_empty() {
        return Err(invalid_request(format!("Null value not supported for : {}", nulls.join(", "))));
    }
    let kind = ResourceType::from_code(asked.kind);
    let Some(kind) = kind.filter(|kind| !(replaces && *kind == ResourceType::BrokerLogger)) else {
        return Err(invalid_request(format!("Unknown resource type {}", asked.kind)));
    };
    let resource = ConfigResource::new(kind, &*asked.name);
    let is_named_broker = kind == ResourceType::Broker && !asked.name.is_empty();
    if is_named_broker && !broker.is_controller {
        check_broker_id(broker.node, &asked.name)?;
    }
    let changes: Vec<ConfigChange> = asked
        .changes
        .iter()
        .map(|(key, op, value)| {
            let op = ConfigOp::from_code(*op)
                .ok_or_else(|| invalid_request(format!("Unknown operations type {op}")))?;
            Ok(ConfigChange { name: key.clone(), op, value: value.clone() })
        })
        .collect::<Result<_, ApiError>>()?;
    if kind == ResourceType::Broker && !broker.is_controller {
        check_broker_change(broker, &resource, &changes, replaces)?;
    }
    if kind == ResourceType::Broker && broker.is_controller && !broker.is_forwarded {
        check_cordons(broker, &resource, &changes)?;
    }
    Ok((resource, changes))
}

/// Lets controllers that are asked themselves only take log directories out of `cordoned.log.dirs` (KIP-1066): which ones there are, the
/// broker alone knows, and one that it does not have would be cordoned in name only.
fn check_cordons(
    broker: &Broker<'_>,
    resource: &ConfigResource,
    changes: &[ConfigChange],
) -> Result<(), ApiError> {
    let key = "cordoned.log.dirs";
    let adds =
        |change: &&ConfigChange| change.name == key && matches!(change.op, ConfigOp::Set | ConfigOp::Append);
    let Some(change) = changes.iter().find(adds) else { return Ok(()) };
    let current = broker.image.configs().props(resource);
    let current: BTreeSet<String> =
        current.get(key).map(|dirs| split_list(dirs)).into_iter().flatten().collect_btree();
    let wanted = split_list(change.value.as_deref().unwrap_or_default());
    if wanted.iter().all(|dir| current.contains(dir)) {
        return Ok(());
    }
    let why = format!("A controller can only take entries out of {key}. Others are set through the broker.");
    Err(ApiError::new(ErrorCode::InvalidConfig, why))
}

fn check_broker_id(node: NodeId, name: &str) -> Result<(), ApiError> {
    match name.parse::<NodeId>() {
        Err(_) => Err(invalid_request(format!("Node id must be an integer, but it is: {name}"))),
        Ok(id) if id != node => {
            Err(invalid_request(format!("Unexpected broker id, expected {node}, but received {name}")))
        }
        Ok(_) => Ok(()),
    }
}

fn check_broker_change(
    broker: &Broker<'_>,
    resource: &ConfigResource,
    changes: &[ConfigChange],
    replaces: bool,
) -> Result<(), ApiError> {
    let kind = if resource.name.is_empty() { Resource::AllBrokers } else { Resource::Broker };
    let current = broker.image.configs().props(resource);
    for change in changes {
        let is_list_op = matches!(change.op, ConfigOp::Append | ConfigOp::Subtract);
        let property = kind.property(&change.name);
        let is_list = property.is_some_and(|property| property.kind == crate::config::property::Kind::List);
        if is_list_op && !is_list {
            let verb = change.op.name().to_ascii_lowercase();
            let why = match property {
                Some(_) => format!("Config value {verb} is not allowed for config key: {}", change.name),
                None => format!("Unknown config name: {}", change.name),
            };
            return Err(ApiError::new(ErrorCode::InvalidConfig, why));
        }
    }
    let next = changed_props(broker, kind, &current, changes, replaces)?;
    if let Some(list) = next.get(SILENCED_WARNINGS).filter(|it| current.get(SILENCED_WARNINGS) != Some(it)) {
        Silences::validate(list).map_err(|why| ApiError::new(ErrorCode::InvalidRequest, why))?;
    }
    topic_policy::check_nodes(broker.image, &current, &next)?;
    racks::check_nodes(broker.image, &current, &next)?;
    alter::validate(broker.layers, kind, &current, &next).map_err(|error| of_config(&error))
}

/// The dynamic settings that a broker resource has after `changes`.
fn changed_props(
    broker: &Broker<'_>,
    kind: Resource,
    current: &Props,
    changes: &[ConfigChange],
    replaces: bool,
) -> Result<Props, ApiError> {
    let ops: Vec<(String, Op)> = changes.iter().map(|change| (change.name.clone(), op(change))).collect();
    let base = if replaces { Props::new() } else { current.clone() };
    alter::apply(broker.layers, kind, &base, &ops).map_err(|error| of_config(&error))
}

fn op(change: &ConfigChange) -> Op {
    let value = || change.value.clone().unwrap_or_default();
    match change.op {
        ConfigOp::Set => Op::Set(value()),
        ConfigOp::Delete => Op::Delete,
        ConfigOp::Append => Op::Append(value()),
        ConfigOp::Subtract => Op::Subtract(value()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::test_image::image;
    use crate::config::test_props::one_node;

    fn check(asked: &[(i8, &'static str, &[(&str, i8, Option<&str>)])], replaces: bool) -> Vec<String> {
        let image = image(&[("t", 1)], &[(4, "", "num.io.threads", "9")]);
        let layers = Layers::new(one_node(&[]));
        let broker =
            Broker { image: &image, layers: &layers, node: 1, is_controller: false, is_forwarded: false };
        let asked = asked.iter().map(|&(kind, name, changes)| {
            let changes =
                changes.iter().map(|&(key, op, value)| (key.to_owned(), op, value.map(str::to_owned)));
            Asked { kind, name: StrBytes::from_static_str(name), changes: changes.collect() }
        });
        let asked: Vec<Asked> = asked.collect();
        let checked = check_all(&broker, &asked, replaces).into_iter();
        checked.map(|one| one.map_or_else(|e| e.message.unwrap_or_default(), |_| "ok".to_owned())).collect()
    }

    #[test]
    fn requests_that_make_no_sense_go_no_further() {
        let set: &[(&str, i8, Option<&str>)] = &[("retention.ms", 0, Some("1"))];
        let one = |kind, name, changes| check(&[(kind, name, changes)], false).remove(0);
        assert_eq!(one(2, "t", set), "ok");
        assert_eq!(one(7, "t", set), "Unknown resource type 7");
        assert_eq!(one(2, "t", &[("a", 0, None)]), "Null value not supported for : a");
        assert_eq!(one(2, "t", &[("a", 1, None)]), "ok");
        assert_eq!(one(2, "t", &[("a", 9, Some(""))]), "Unknown operations type 9");
        assert_eq!(one(2, "t", &[("a", 0, Some("")), ("a", 1, None)]), "Error due to duplicate config keys");
        assert_eq!(
            check(&[(2, "t", set), (2, "u", set), (2, "t", set)], false),
            ["Each resource must appear at most once.", "ok", "Each resource must appear at most once.",]
        );
        assert_eq!(check(&[(8, "1", set)], true), ["Unknown resource type 8"]);
    }

    #[test]
    fn a_broker_changes_only_itself_and_only_what_may_change() {
        let one = |name, changes| check(&[(4, name, changes)], false).remove(0);
        assert_eq!(one("1", &[("num.io.threads", 0, Some("8"))]), "ok");
        assert_eq!(one("", &[("num.io.threads", 0, Some("8"))]), "ok");
        assert_eq!(one("2", &[]), "Unexpected broker id, expected 1, but received 2");
        assert_eq!(one("x", &[]), "Node id must be an integer, but it is: x");
        assert_eq!(
            one("1", &[("num.io.threads", 2, Some("8"))]),
            "Config value append is not allowed for config key: num.io.threads"
        );
        assert_eq!(one("1", &[("num.io.thread", 2, Some("8"))]), "Unknown config name: num.io.thread");
        assert_eq!(one("1", &[("log.cleanup.policy", 2, Some("compact"))]), "ok");
        assert!(
            one("1", &[("log.dirs", 0, Some("/x"))]).starts_with("Cannot update these configs dynamically")
        );
        assert!(one("1", &[("log.segment.bytes", 0, Some("x"))]).starts_with("Invalid value x"));
    }

    #[test]
    fn only_its_broker_says_which_directories_can_be_cordoned() {
        let image = image(&[], &[(4, "2", "cordoned.log.dirs", "/a, /b")]);
        let layers = Layers::new(Props::new());
        let is_taken = |is_forwarded, op: ConfigOp, dirs: &str| {
            let broker =
                Broker { image: &image, layers: &layers, node: 9, is_controller: true, is_forwarded };
            let changes = vec![("cordoned.log.dirs".to_owned(), op as i8, Some(dirs.to_owned()))];
            check_one(&broker, &Asked { kind: 4, name: StrBytes::from_static_str("2"), changes }, false)
                .is_ok()
        };
        for (op, dirs, takes_out) in [
            (ConfigOp::Set, "/b", true),
            (ConfigOp::Set, "", true),
            (ConfigOp::Subtract, "/b", true),
            (ConfigOp::Set, "/b,/c", false),
            (ConfigOp::Set, "*", false),
            (ConfigOp::Append, "/c", false),
        ] {
            assert_eq!(is_taken(false, op, dirs), takes_out, "{op:?} {dirs}");
            assert!(is_taken(true, op, dirs), "the broker has looked at it");
        }
    }

    #[test]
    fn what_is_passed_on_and_its_answer_come_over_the_wire_as_they_are() {
        use crate::api::test_wire::over_the_wire;
        use crate::controller::remote::configs::{
            INCREMENTAL_VERSION, REPLACE_VERSION, incremental_reply, incremental_request, replace_request,
        };
        use crate::schema::api::IncrementalAlterConfigsResponse;
        use crate::schema::api::incremental_alter_configs_response::AlterConfigsResourceResponse;
        let image = image(&[("t", 1)], &[]);
        let layers = Layers::new(Props::new());
        // Another node than the one that the changes are for.
        let controller =
            Broker { image: &image, layers: &layers, node: 9, is_controller: true, is_forwarded: true };
        let (topic, broker) = (ConfigResource::topic("t"), ConfigResource::broker(1));
        let change = |name: &str, op, value: Option<&str>| ConfigChange {
            name: name.to_owned(),
            op,
            value: value.map(str::to_owned),
        };
        let of_topic = vec![
            change("cleanup.policy", ConfigOp::Append, Some("compact")),
            change("retention.ms", ConfigOp::Delete, None),
        ];
        let of_broker = vec![change("num.io.threads", ConfigOp::Set, Some("9"))];
        let changes = vec![(topic.clone(), of_topic), (broker.clone(), of_broker)];
        let request = over_the_wire(INCREMENTAL_VERSION, &incremental_request(&changes, true));
        assert!(request.validate_only);
        let asked: Vec<Asked> = request.resources.into_iter().map(Asked::from).collect();
        let arrived: Result<Vec<_>, ApiError> = check_all(&controller, &asked, false).into_iter().collect();
        assert_eq!(arrived, Ok(changes));

        let values = vec![("retention.ms".to_owned(), Some("5".to_owned()))];
        let configs = vec![(topic.clone(), values.clone()), (broker.clone(), Vec::new())];
        let request = over_the_wire(REPLACE_VERSION, &replace_request(&configs, false));
        let asked: Vec<Asked> = request.resources.into_iter().map(Asked::from).collect();
        let arrived: Result<Vec<_>, ApiError> = check_all(&controller, &asked, true).into_iter().collect();
        let arrived = arrived.map(|all| {
            let values =
                |changes: Vec<ConfigChange>| changes.into_iter().map(|c| (c.name, c.value)).collect();
            all.into_iter().map(|(resource, changes)| (resource, values(changes))).collect::<Vec<_>>()
        });
        assert_eq!(arrived, Ok(configs));

        let answer = |resource: &ConfigResource, code, message: Option<&'static str>| {
            AlterConfigsResourceResponse::default()
                .with_resource_type(resource.kind.code())
                .with_resource_name(StrBytes::from_string(resource.name.to_string()))
                .with_error_code(code)
                .with_error_message(message.map(StrBytes::from_static_str))
        };
        let responses = vec![answer(&topic, 0, None), answer(&broker, 40, Some("why"))];
        let reply = incremental_reply(IncrementalAlterConfigsResponse::default().with_responses(responses));
        let error = ApiError::new(ErrorCode::InvalidConfig, "why");
        assert_eq!(reply, Reply::AlterConfigs(vec![(topic, Ok(())), (broker, Err(error))]));
    }
}
