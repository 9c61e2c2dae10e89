//! Matches clients against the CLIENT_METRICS resources of the cluster.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use uuid::Uuid;

use crate::config::property::split_list;
use crate::metadata::MetadataImage;
use crate::metadata::configs::{ConfigMap, ResourceType};
use crate::security::java_regex::WholeMatch;
use crate::types::{CollectBTree, uuid_to_base64};

const DEFAULT_INTERVAL_MS: i32 = 300_000;
const ALL_METRICS: &str = "*";

/// What a subscription can select a client by, and its principal.
pub(super) struct ClientIdentity {
    pub(super) instance_id: Uuid,
    pub(super) client_id: Arc<str>,
    pub(super) software_name: String,
    pub(super) software_version: String,
    pub(super) peer: SocketAddr,
    pub(super) principal: Arc<str>,
}

impl ClientIdentity {
    fn attribute(&self, selector: &str) -> Option<String> {
        Some(match selector {
            "client_instance_id" => uuid_to_base64(self.instance_id),
            "client_id" => self.client_id.to_string(),
            "client_software_name" => self.software_name.clone(),
            "client_software_version" => self.software_version.clone(),
            "client_source_address" => self.peer.ip().to_canonical().to_string(),
            "client_source_port" => self.peer.port().to_string(),
            _ => return None,
        })
    }
}

/// What one client is asked to push: the union of the resources that match it.
pub(super) struct Subscription {
    pub(super) id: i32,
    pub(super) interval_ms: i32,
    pub(super) prefixes: BTreeSet<String>,
}

impl Subscription {
    pub(super) fn wants(&self, metric: &str) -> bool {
        self.prefixes.iter().any(|prefix| prefix == ALL_METRICS || metric.starts_with(prefix))
    }
}

struct Rule {
    config: Arc<ConfigMap>,
    /// A pattern that does not compile matches no client.
    selectors: Vec<(String, Option<WholeMatch>)>,
}

impl Rule {
    fn new(config: &Arc<ConfigMap>) -> Rule {
        let entries = config.get("match").map(|list| split_list(list)).unwrap_or_default();
        let selectors = entries.iter().filter_map(|entry| entry.split_once('='));
        let selectors =
            selectors.map(|(name, pattern)| (name.trim().to_owned(), WholeMatch::new(pattern.trim()).ok()));
        Rule { config: Arc::clone(config), selectors: selectors.collect() }
    }

    fn matches(&self, client: &ClientIdentity) -> bool {
        self.selectors.iter().all(|(selector, pattern)| {
            pattern
                .as_ref()
                .zip(client.attribute(selector))
                .is_some_and(|(pattern, value)| pattern.is_match(&value))
        })
    }
}

/// The compiled CLIENT_METRICS resources.
#[derive(Default)]
pub(super) struct Rules {
    /// The offset of the image that they were last compared with.
    offset: Option<i64>,
    rules: Vec<Rule>,
}

impl Rules {
    pub(super) fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Returns true if the resources have changed.
    pub(super) fn update(&mut self, image: &MetadataImage) -> bool {
        if self.offset.replace(image.offset()) == Some(image.offset()) {
            return false;
        }
        let resources =
            image.configs().iter().filter(|(resource, _)| resource.kind == ResourceType::ClientMetrics);
        let configs: Vec<_> = resources.map(|(_, config)| config).collect();
        let has_changed = !configs.iter().copied().eq(self.rules.iter().map(|rule| &rule.config));
        if has_changed {
            self.rules = configs.into_iter().map(Rule::new).collect();
        }
        has_changed
    }

    pub(super) fn subscription(&self, client: &ClientIdentity) -> Subscription {
        let matching = || self.rules.iter().filter(|rule| rule.matches(client)).map(|rule| &rule.config);
        let interval =
            |config: &Arc<ConfigMap>| config.get("interval.ms").and_then(|ms| ms.trim().parse().ok());
        let interval_ms = matching().map(|it| interval(it).unwrap_or(DEFAULT_INTERVAL_MS)).min();
        let interval_ms = interval_ms.unwrap_or(DEFAULT_INTERVAL_MS);
        let mut prefixes: BTreeSet<String> = matching()
            .filter_map(|config| config.get("metrics"))
            .flat_map(|list| split_list(list))
            .collect_btree();
        if prefixes.contains(ALL_METRICS) {
            prefixes = [ALL_METRICS.to_owned()].into();
        }
        // Every broker computes the same id, so a client can push to another broker without asking again.
        let checksum = crc32c::crc32c(format!("{prefixes:?}{interval_ms}").as_bytes());
        Subscription {
            id: (checksum ^ crc32c::crc32c(client.instance_id.as_bytes())) as i32,
            interval_ms,
            prefixes,
        }
    }
}
