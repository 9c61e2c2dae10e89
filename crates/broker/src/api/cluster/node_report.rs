//! Builds this node's report for the diagnosis of the cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join3;

use super::{
    client_defaults, controller_report, dead_letters, hanging_transactions, health_trial, peer_access,
    warnings,
};
use crate::admin::health::{
    Code, Conditions, MetadataProblems, NodeReport, ReportQuery, Subject, balance_conditions,
};
use crate::admin::text::duration;
use crate::api::operations::describe_mirrors::hide_denied_names;
use crate::api::stats::RequestStats;
use crate::api::{Broker, RequestContext, Services};
use crate::config::Layers;
use crate::metadata::supported::BACKUP_RESTORE;
use crate::metadata::{ConfigResource, MetadataImage, NO_LEADER};
use crate::schema::mirror::{BrokerMirrorReport, TopicState};
use crate::security::NodeSecurity;
use crate::security::acl::{Operation, Resource};
use crate::types::{CollectBTree, ErrorCode, Ms, TopicName};

pub(super) async fn respond(cx: &RequestContext, query: ReportQuery) -> NodeReport {
    let broker = &*cx.broker;
    // The partitions of a transaction and the settings need more than Describe on the cluster, so only nodes get them.
    let is_for_users = !matches!(
        query,
        ReportQuery::Transactions(_) | ReportQuery::Settings | ReportQuery::AtConnectionLimit(..)
    );
    let is_allowed = (is_for_users && cx.is_allowed(Operation::Describe, Resource::Cluster))
        || cx.is_allowed(Operation::ClusterAction, Resource::Cluster);
    // A caller that is denied must still learn which RPCs it may send without losing its connection.
    let serves_balancing = matches!(query, ReportQuery::Controller) && broker.config.is_broker;
    let serves_restore = matches!(query, ReportQuery::Controller) && supports_restore(&broker.image());
    let mut report = NodeReport { serves_balancing, serves_restore, ..NodeReport::default() };
    match query {
        _ if !is_allowed => report.is_denied = true,
        ReportQuery::Controller => {}
        ReportQuery::Quorum(problem) => report.conditions = controller_report::check(broker, &problem).await,
        ReportQuery::Metadata => report.metadata = metadata_problems(broker).await,
        ReportQuery::Conditions => {
            let user = Some(cx).filter(|it| !it.is_allowed(Operation::ClusterAction, Resource::Cluster));
            let stats = cx.connection.stats.as_ref().map(|it| &*it.node);
            report.conditions = conditions_for(broker, cx.services(), cx.security(), stats, user).await;
            report.notices = notices(broker, cx.services(), user);
        }
        ReportQuery::Warnings => report = Box::pin(warnings::of_cluster(broker)).await,
        ReportQuery::Settings => {
            report.settings = warnings::settings::checksums(&broker.layers.load());
            report.clock_ms = Some(broker.clock.now());
        }
        ReportQuery::AtConnectionLimit(id, cause) => {
            cx.services().connection_waits.on_announcement(broker, id, cause)
        }
        ReportQuery::ConnectionLimitOf(id) => {
            cx.services().connection_waits.add_condition(&mut report.conditions, broker, id)
        }
        ReportQuery::TrialPlan => report.plan = Some(health_trial::plan(cx)),
        ReportQuery::ShareCoordinator => report.failures = health_trial::ask_share_coordinator(broker).await,
        ReportQuery::Replication => report.failures = health_trial::watch_replication(broker).await,
        ReportQuery::TopicCreation => report.failures = health_trial::validate_creation(broker).await,
        ReportQuery::LogLines(topic) => report.log_lines = health_trial::log_lines(broker, topic.as_deref()),
        ReportQuery::Transactions(producers) => {
            report = hanging_transactions::search(broker, &producers).await
        }
    }
    report.has_controller = has_controller(broker);
    report
}

fn supports_restore(image: &MetadataImage) -> bool {
    let mut nodes = image
        .brokers()
        .iter()
        .map(|it| &it.features)
        .chain(image.controllers().iter().map(|it| &it.features));
    nodes.all(|features| features.iter().any(|it| &*it.name == BACKUP_RESTORE))
}

/// Only one broker reports them, so that each is listed once.
fn add_restores(conditions: &mut Conditions, broker: &Broker) {
    let image = broker.image();
    if image.brokers().unfenced().map(|it| it.id).min() != Some(broker.config.node_id) {
        return;
    }
    for entry in image.mirror_entries().filter(|it| it.state != TopicState::Stopped) {
        if let Some((origin, topic)) = entry.restore.as_ref().zip(image.topics().get_by_id(entry.id)) {
            let age = duration(broker.clock.now().saturating_sub(entry.created_at));
            conditions.add(
                Code::RestoreUnfinished,
                &format!("{} (from {}, begun {age} ago)", topic.name, origin.point),
            );
        }
    }
}

pub fn has_controller(broker: &Broker) -> bool {
    let has_heartbeats = broker.config.is_controller || broker.replicas.lease().check().is_ok();
    // A hung disk or a decommission can cost a broker its lease while the controller is healthy.
    broker.quorum.status().leader.is_some()
        && (has_heartbeats || broker.replicas.has_hung_disk() || is_unregistered(broker))
}

pub fn is_unregistered(broker: &Broker) -> bool {
    broker.config.is_broker && broker.image().brokers().get(broker.config.node_id).is_none()
}

/// Takes at most 4 s.
pub async fn conditions(
    broker: &Broker,
    services: &Services,
    security: &NodeSecurity,
    stats: &RequestStats,
) -> Conditions {
    let mut conditions = conditions_for(broker, services, security, Some(stats), None).await;
    conditions.0.extend(notices(broker, services, None).0);
    conditions
}

fn notices(broker: &Broker, services: &Services, user: Option<&RequestContext>) -> Conditions {
    // Only the planning broker has a status.
    let status = services.balancer().and_then(|it| it.latest_status());
    let mut notices = status.map(|it| balance_conditions(&it)).unwrap_or_default();
    warnings::add_own(&mut notices, broker, services);
    dead_letters::check(broker, user, &mut notices);
    notices
}

/// With a `user`, the problems of mirrors name no group that the user may not describe.
async fn conditions_for(
    broker: &Broker,
    services: &Services,
    security: &NodeSecurity,
    stats: Option<&RequestStats>,
    user: Option<&RequestContext>,
) -> Conditions {
    let ((mut conditions, mut idle), mirrors, peers) = join3(
        broker.replicas.check_conditions(broker.image()),
        mirror_report(services),
        Box::pin(peer_access::check(broker)),
    )
    .await;
    for (code, detail) in peers {
        conditions.add(code, &detail);
    }
    match mirrors {
        Some(mut report) => {
            if let Some(cx) = user {
                hide_denied_names(cx, &mut report);
            }
            crate::admin::health::add_mirrors(&mut conditions, report, broker.clock.now());
        }
        None => conditions.add(Code::Incomplete, "the check of its mirrored partitions timed out"),
    }
    add_restores(&mut conditions, broker);
    services.connection_waits.add_condition(&mut conditions, broker, broker.config.node_id);
    #[cfg(feature = "schema-registry")]
    if let Some(registry) = services.schema_registry() {
        let status = registry.status();
        if status.skipped_records > 0 {
            conditions
                .add(Code::SchemaRecordsSkipped, &format!("skipped records: {}", status.skipped_records));
        }
        if let Some(error) = status.error {
            conditions.add(Code::SchemaRegistryUnavailable, &error);
        }
        if let Some(cause) = registry.misconfiguration() {
            conditions.add(Code::SchemasTopicMisconfigured, &cause);
        }
    }
    // The coordinators of a copy's transactions are in the source cluster.
    idle.retain(|it| it.partition.mirrored().is_none());
    hanging_transactions::check(broker, idle, &mut conditions).await;
    if let Some(groups) = stats.and_then(|it| it.lag.lock().omitted.clone()) {
        conditions.add(Code::LagSeriesOmitted, &groups);
    }
    add_certificates(&mut conditions, security, broker.clock.now());
    // The clients and resources need further permissions, which ListRejections checks.
    let reasons: BTreeSet<String> = security
        .rejections
        .recent()
        .into_iter()
        // A producer recovers from a gap itself. It causes one whenever it retries a batch while later ones are in flight.
        .filter(|it| !it.is_report_only() && it.reason != ErrorCode::OutOfOrderSequenceNumber.name())
        .map(|it| it.reason)
        .collect_btree();
    client_defaults::check(&broker.config, &reasons, &mut conditions);
    if !reasons.is_empty() {
        conditions.add(Code::RequestsRejected, &Vec::from_iter(reasons).join(", "));
    }
    conditions
}

fn add_certificates(conditions: &mut Conditions, security: &NodeSecurity, now: Ms) {
    for (name, listener) in &security.listeners {
        for it in listener.tls.iter().flat_map(|tls| tls.expiring_certificates(now / 1000)) {
            let code =
                if it.breaks_handshakes { Code::CertificateExpired } else { Code::CertificateExpiring };
            let (verb, date) = match &it.valid_from {
                Some(start) => ("becomes valid only", start),
                None if it.has_expired => ("expired", &it.date),
                None => ("expires", &it.date),
            };
            let subject = Subject { is_expired_certificate: it.has_expired, ..Subject::default() };
            conditions.add_about(
                code,
                subject,
                &format!("{} of listener {name} {verb} on {date}", it.subject),
            );
        }
    }
}

/// Returns `None` if a disk hangs.
pub async fn mirror_report(services: &Services) -> Option<BrokerMirrorReport> {
    match services.mirroring() {
        Some(mirroring) => mirroring.report_in_time().await,
        None => Some(BrokerMirrorReport::default()),
    }
}

/// Returns `None` if the node stops.
pub async fn metadata_problems(broker: &Broker) -> Option<MetadataProblems> {
    let (image, layers) = (broker.image(), broker.layers.load_full());
    broker.tasks.run_blocking(move || scan_metadata(&image, &layers)).await
}

pub fn min_isr_of(image: &MetadataImage, layers: &Layers, topic: &TopicName) -> usize {
    const KEY: &str = "min.insync.replicas";
    let own = image.configs().of(&ConfigResource::topic(Arc::clone(topic))).get(KEY);
    let own = own.and_then(|value| value.trim().parse().ok());
    own.unwrap_or_else(|| usize::try_from(layers.number(KEY)).unwrap_or(1))
}

fn scan_metadata(image: &MetadataImage, layers: &Layers) -> MetadataProblems {
    let mut problems = MetadataProblems::default();
    problems.brokers_down.extend(image.brokers().iter().filter(|it| it.fenced).map(|it| it.id));
    let mut topics: Vec<_> = image.topics().iter().collect();
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    for topic in topics {
        let min_isr = min_isr_of(image, layers, &topic.name);
        for (index, it) in
            topic.iter().filter(|(_, it)| it.leader == NO_LEADER || it.isr.len() < it.replicas.len())
        {
            let unregistered = it.replicas.iter().copied().filter(|id| image.brokers().get(*id).is_none());
            problems.brokers_down.extend(unregistered);
            problems.classify(
                &format!("{}-{index}", topic.name),
                it.leader != NO_LEADER,
                it.isr.len(),
                it.replication_factor(),
                it.effective_min_isr(min_isr),
            );
        }
    }
    problems
}
