//! Runs a cluster with SASL on every listener and with the StandardAuthorizer.
//!
//! The nodes and the operator are super users. The workload has ACLs for what it does, but not CLUSTER_ACTION, so a request that a
//! node sends under a client's principal, or rejects because it has not loaded its ACLs, shows as an error in the workload. A user
//! without ACLs checks the opposite: no node may ever serve it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use kafka_protocol::protocol::Request;
use sha2::{Sha256, Sha512};
use tokio::time::{sleep, timeout};

use super::episodes::RECOVERY;
use super::{Cluster, LOOK};
use crate::client::connector::SaslLogin;
use crate::config::Layers;
use crate::env::{Env, Seeds, Tasks};
use crate::metadata::scram::{SHA_256, SHA_512};
use crate::schema::api::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use crate::schema::api::create_acls_request::AclCreation;
use crate::schema::api::metadata_request::MetadataRequestTopic;
use crate::schema::api::{AlterUserScramCredentialsRequest, CreateAclsRequest, MetadataRequest};
use crate::schema::text;
use crate::security::acl::{Operation, PatternType, Permission, ResourceType};
use crate::security::{ListenerConfig, sasl};
use crate::sim::client::Client;
use crate::sim::clock::SimClock;
use crate::sim::cluster_options::ClusterOptions;
use crate::sim::disk::SimDisk;
use crate::sim::model::Model;
use crate::sim::net::SimNet;
use crate::sim::node::{Machine, PORT, host_name};
use crate::sim::workload::kafka_topic;
use crate::types::{ErrorCode, NodeId};

/// The first seed that may be secured. Tests pin earlier seeds for the runs that they produce without.
const SECURED_FROM: u64 = 400_000;
/// It has no divisor in common with the number of episode kinds, so every kind is covered.
const SECURED_ONE_IN: u64 = 3;

const NODE: &str = "node";
pub(super) const OPERATOR: &str = "operator";
pub(super) const WORKLOAD: &str = "workload";
const OUTSIDER: &str = "outsider";
const PASSWORD: &str = "simulated";
const SALT: &[u8] = b"simulated salt";
const ITERATIONS: u32 = 4096;
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
/// The lifetime of the sessions between brokers that use SCRAM.
const SESSION_MS: u64 = 10_000;
const OUTSIDER_INTERVAL: Duration = Duration::from_millis(150);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

const WORKLOAD_ACLS: [(ResourceType, &str, Operation); 4] = [
    (ResourceType::Topic, "*", Operation::All),
    (ResourceType::Group, "*", Operation::All),
    (ResourceType::TransactionalId, "*", Operation::All),
    // For reassignments, elections and feature updates.
    (ResourceType::Cluster, "kafka-cluster", Operation::Alter),
];

/// Returns true if the cluster of a seed runs with SASL and an authorizer.
pub(in crate::sim) fn is_secured(seed: u64) -> bool {
    seed >= SECURED_FROM && seed.is_multiple_of(SECURED_ONE_IN)
}

/// How a cluster is secured.
#[derive(Clone, Copy)]
pub(super) struct SecurityPlan {
    /// Brokers and the workload use SCRAM. The controller listener and the operator always use PLAIN, because an emptied controller
    /// has no SCRAM credentials.
    uses_scram: bool,
}

impl SecurityPlan {
    /// `None` for a plaintext cluster.
    pub(super) fn of(options: &ClusterOptions) -> Option<SecurityPlan> {
        let seed = options.base.seed;
        // An old `metadata.version` cannot store SCRAM credentials.
        let uses_scram = seed.is_multiple_of(2) && options.base.upgrade.is_none();
        is_secured(seed).then_some(SecurityPlan { uses_scram })
    }

    fn mechanism(self, user: &str) -> &'static str {
        match user {
            NODE if self.uses_scram => "SCRAM-SHA-512",
            WORKLOAD if self.uses_scram => "SCRAM-SHA-256",
            _ => "PLAIN",
        }
    }

    /// Applies the settings to a machine that has never started.
    pub(super) fn configure(self, machine: &mut Machine) {
        let users =
            [NODE, OPERATOR, WORKLOAD, OUTSIDER].map(|user| format!("user_{user}={PASSWORD}")).join(" ");
        let login = format!("username={NODE} password={PASSWORD}");
        machine.set(&[
            "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
            "inter.broker.listener.name=PLAINTEXT",
            "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
            "sasl.mechanism.controller.protocol=PLAIN",
            &format!("sasl.mechanism.inter.broker.protocol={}", self.mechanism(NODE)),
            &format!("listener.name.controller.plain.sasl.jaas.config={PLAIN_MODULE} {login} {users};"),
            &format!("listener.name.plaintext.plain.sasl.jaas.config={PLAIN_MODULE} {login} {users};"),
            &format!("listener.name.plaintext.scram-sha-512.sasl.jaas.config={SCRAM_MODULE} {login};"),
            &format!("listener.name.plaintext.scram-sha-512.connections.max.reauth.ms={SESSION_MS}"),
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            &format!("super.users=User:{NODE};User:{OPERATOR}"),
        ]);
        machine.net = self.logged_in(&machine.net, OPERATOR);
    }

    /// The settings with which the product's own client logs in as the operator.
    pub(super) fn operator_login(self) -> [(String, String); 4] {
        [
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", self.mechanism(OPERATOR)),
            ("sasl.username", OPERATOR),
            ("sasl.password", PASSWORD),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
    }

    /// The same host, whose simulated clients log in as `user`.
    pub(super) fn logged_in(self, net: &SimNet, user: &str) -> SimNet {
        with_login(net, self.mechanism(user), user, PASSWORD)
    }
}

/// The same host, whose simulated clients log in with the mechanism `name`.
pub(super) fn with_login(net: &SimNet, name: &str, user: &str, password: &str) -> SimNet {
    let module = if name == "PLAIN" { PLAIN_MODULE } else { SCRAM_MODULE };
    let key = format!("listener.name.client.{}.sasl.jaas.config", name.to_ascii_lowercase());
    let layers = Layers::new([(key, format!("{module} username={user} password={password};"))].into());
    let env = Env {
        clock: Arc::new(SimClock::new()),
        disk: Arc::new(SimDisk::new()),
        net: Arc::new(net.clone()),
        seeds: Seeds::from_seed(0),
        tasks: Tasks::simulated(),
    };
    let mechanism = sasl::client(&env, &ListenerConfig::new(Arc::new(layers), "CLIENT"), name).now_or_never();
    let mechanism = mechanism.expect("no file is read").expect("the JAAS configuration is valid");
    net.with_login(Some(SaslLogin { name: name.to_owned(), mechanism }))
}

impl Cluster {
    /// Creates the workload's credentials and ACLs, and starts the clients that must be denied.
    pub(super) async fn secure(&self, plan: SecurityPlan) -> Result<(), String> {
        let brokers = || self.members.iter().filter(|member| self.options.is_broker(member.id));
        for member in brokers() {
            let net = plan.logged_in(&member.machine.net, OUTSIDER);
            self.tasks.spawn("outsider", expect_denials(member.id, net, self.model.clone()));
        }
        let users = if plan.uses_scram { scram_users() } else { Vec::new() };
        let is_applied = || {
            let mut images = self.members.iter().filter_map(|member| Some(member.machine.node()?.image()));
            images.all(|image| {
                (image.acls().iter().count(), image.scram().iter().count())
                    == (WORKLOAD_ACLS.len(), users.len())
            })
        };
        let create = async {
            // Both requests are idempotent, so the result is read from the images.
            while !is_applied() {
                if plan.uses_scram {
                    let request = AlterUserScramCredentialsRequest::default().with_upsertions(users.clone());
                    drop(call(&self.admin, 1, 0, &request).await);
                }
                drop(call(&self.admin, 1, 3, &workload_acls()).await);
                sleep(LOOK).await;
            }
            self.model.note(format!("secured: the workload logs in with {}", plan.mechanism(WORKLOAD)));
        };
        timeout(RECOVERY, create).await.map_err(|_| "the users and ACLs do not reach every node".to_owned())
    }
}

pub(super) async fn call<R: Request>(
    net: &SimNet,
    node: NodeId,
    version: i16,
    request: &R,
) -> io::Result<R::Response> {
    let call = async { Client::connect_to(net, &host_name(node), PORT).await?.call(version, request).await };
    timeout(REQUEST_TIMEOUT, call).await?
}

pub(super) fn scram_user(name: &str, mechanism: i8, password: &str) -> ScramCredentialUpsertion {
    let salted_password = match mechanism {
        SHA_512 => pbkdf2::pbkdf2_hmac_array::<Sha512, 64>(password.as_bytes(), SALT, ITERATIONS).to_vec(),
        _ => pbkdf2::pbkdf2_hmac_array::<Sha256, 32>(password.as_bytes(), SALT, ITERATIONS).to_vec(),
    };
    ScramCredentialUpsertion::default()
        .with_name(text(name))
        .with_mechanism(mechanism)
        .with_iterations(ITERATIONS.cast_signed())
        .with_salt(Bytes::from_static(SALT))
        .with_salted_password(salted_password.into())
}

fn scram_users() -> Vec<ScramCredentialUpsertion> {
    vec![scram_user(NODE, SHA_512, PASSWORD), scram_user(WORKLOAD, SHA_256, PASSWORD)]
}

fn workload_acls() -> CreateAclsRequest {
    let creations = WORKLOAD_ACLS.map(|(kind, name, operation)| {
        AclCreation::default()
            .with_resource_type(kind as i8)
            .with_resource_name(text(name))
            .with_resource_pattern_type(PatternType::Literal as i8)
            .with_principal(text(&format!("User:{WORKLOAD}")))
            .with_host(text("*"))
            .with_operation(operation as i8)
            .with_permission_type(Permission::Allow as i8)
    });
    CreateAclsRequest::default().with_creations(creations.into())
}

/// Asks a broker for a topic's metadata without any ACL, from the broker's own host, until the task is killed. A new connection
/// follows every restart at once, so that it also meets a broker that has not loaded its ACLs.
async fn expect_denials(node: NodeId, net: SimNet, model: Model) {
    let topic = MetadataRequestTopic::default().with_name(Some(kafka_topic(0)));
    let request = MetadataRequest::default().with_topics(Some(vec![topic]));
    loop {
        // Errors are expected: the node may be down or paused.
        if let Ok(mut client) = Client::connect(&net, PORT).await {
            let mut is_noted = false;
            while let Ok(response) = client.call(12, &request).await {
                let codes: Vec<_> =
                    response.topics.iter().map(|t| ErrorCode::from_code(t.error_code)).collect();
                if codes != [Some(ErrorCode::TopicAuthorizationFailed)] {
                    model.violated(format!("node {node} responds with {codes:?} to a user without ACLs"));
                } else if !std::mem::replace(&mut is_noted, true) {
                    model.note(format!("node {node} denies a user without ACLs"));
                }
                sleep(10 * OUTSIDER_INTERVAL).await;
            }
        }
        sleep(OUTSIDER_INTERVAL).await;
    }
}
