//! `ottla configs`.

use super::output::Confirmation;
use super::report::elements;
use super::{CommonArgs, Context, json, values};
use crate::admin::configs::{self, ConfigChange, ConfigKind, ConfigOperation};
use crate::admin::data_loss::LossCheck;
use crate::admin::items::item_error;
use crate::admin::{AdminClient, AdminError};
use crate::config::{Props, broker, remote_storage};
use crate::metadata::racks::MIN_RACKS;
use crate::types::{CollectBTree, NodeId};

#[derive(clap::Args)]
pub(in crate::cli) struct ConfigsArgs {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    pub(in crate::cli) common: CommonArgs,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Show the configuration that is set on a resource
    Describe {
        #[command(flatten)]
        resource: ResourceArgs,
        /// Show these keys, whether they are set or inherited
        keys: Vec<String>,
        /// Include inherited values and defaults
        #[arg(long)]
        all: bool,
    },
    /// Set configuration values; all of them take effect, or none
    Set {
        #[command(flatten)]
        resource: ResourceArgs,
        /// The values
        #[arg(required = true, value_name = "KEY=VALUE")]
        settings: Vec<String>,
        /// Add the values to lists
        #[arg(long)]
        append: bool,
        /// Remove the values from lists
        #[arg(long, conflicts_with = "append")]
        subtract: bool,
        /// Only validate the request
        #[arg(long)]
        dry_run: bool,
    },
    /// Delete configuration values, so that the inherited ones apply
    Delete {
        #[command(flatten)]
        resource: ResourceArgs,
        /// The keys
        #[arg(required = true)]
        keys: Vec<String>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
struct ResourceArgs {
    /// A topic
    #[arg(short, long, value_name = "NAME")]
    topic: Option<String>,
    /// One broker
    #[arg(long, value_name = "ID")]
    broker: Option<NodeId>,
    /// The defaults of all brokers
    #[arg(long)]
    broker_defaults: bool,
    /// The log levels of one broker
    #[arg(long, value_name = "ID")]
    broker_logger: Option<NodeId>,
    /// A group
    #[arg(short, long, value_name = "NAME")]
    group: Option<String>,
    /// A client metrics subscription
    #[arg(long, value_name = "NAME")]
    client_metrics: Option<String>,
}

struct Resource {
    kind: ConfigKind,
    type_name: &'static str,
    name: String,
}

impl ResourceArgs {
    fn resource(&self) -> Resource {
        let named = [
            (ConfigKind::Topic, "topic", self.topic.clone()),
            (ConfigKind::Broker, "broker", self.broker.map(|id| id.to_string())),
            (ConfigKind::BrokerLogger, "broker-logger", self.broker_logger.map(|id| id.to_string())),
            (ConfigKind::Group, "group", self.group.clone()),
            (ConfigKind::ClientMetrics, "client-metrics", self.client_metrics.clone()),
        ];
        let named = named
            .into_iter()
            .find_map(|(kind, type_name, name)| Some(Resource { kind, type_name, name: name? }));
        named.unwrap_or(Resource {
            kind: ConfigKind::Broker,
            type_name: "broker-defaults",
            name: String::new(),
        })
    }
}

impl std::fmt::Display for Resource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(format!("{} {}", self.type_name, self.name).trim_end())
    }
}

pub(in crate::cli) async fn run(cx: &Context<'_>, args: &ConfigsArgs) -> Result<(), AdminError> {
    match &args.action {
        Action::Describe { resource, keys, all } => describe(cx, &resource.resource(), keys, *all).await,
        Action::Set { resource, settings, append, subtract, dry_run } => {
            let operation = match (append, subtract) {
                (true, _) => ConfigOperation::Append,
                (_, true) => ConfigOperation::Subtract,
                _ => ConfigOperation::Set,
            };
            let settings = values::settings(cx.out, settings)?;
            warn_of_broker_keys(cx, resource.resource().kind, settings.iter().cloned().collect_btree());
            let changes =
                settings.into_iter().map(|(key, value)| ConfigChange { key, operation, value: Some(value) });
            let changes: Vec<_> = changes.collect();
            let (client, resource) = (cx.connect().await?, resource.resource());
            warn_of_data_loss(cx, &client, &resource, &changes).await;
            alter(cx, &client, &resource, changes, *dry_run, ["set", "Set"]).await
        }
        Action::Delete { resource, keys, confirmation } => {
            warn_of_broker_keys(
                cx,
                resource.resource().kind,
                keys.iter().map(|key| (key.clone(), String::new())).collect_btree(),
            );
            let changes = keys.iter().map(|key| ConfigChange {
                key: key.clone(),
                operation: ConfigOperation::Delete,
                value: None,
            });
            let changes: Vec<_> = changes.collect();
            let (client, resource) = (cx.connect().await?, resource.resource());
            warn_of_data_loss(cx, &client, &resource, &changes).await;
            if resource.kind == ConfigKind::Broker && keys.iter().any(|it| it == MIN_RACKS) {
                cx.out.warn_once(
                    "If a running node has min.insync.racks in its file, the controller stores that value again. To turn it off, set it to 1",
                );
            }
            cx.out.confirm(*confirmation, &format!("Delete {} of {resource}?", keys.join(", ")))?;
            alter(cx, &client, &resource, changes, confirmation.dry_run, ["delete", "Deleted"]).await
        }
    }
}

async fn warn_of_data_loss(
    cx: &Context<'_>,
    client: &AdminClient,
    resource: &Resource,
    changes: &[ConfigChange],
) {
    let losses = LossCheck::new(client).resource(resource.kind, &resource.name, changes).await;
    // A change that the broker rejects deletes nothing.
    if !losses.is_empty()
        && configs::alter(client, resource.kind, &resource.name, changes, true).await.is_ok()
    {
        for (key, loss) in losses {
            cx.out.warn_once(&format!("Changing {key} of {resource} can delete data. {loss}"));
        }
    }
}

/// A broker stores any key, because in Kafka it may belong to a plugin. Other resources reject unknown keys.
pub(super) fn warn_of_broker_keys(cx: &Context<'_>, kind: ConfigKind, mut props: Props) {
    if kind == ConfigKind::Broker {
        props.retain(|key, _| {
            // The warnings for these keys depend on the node's file, which is not known here.
            let is_static = broker::PLUGIN_KEYS.iter().any(|it| it.0 == key.as_str())
                || remote_storage::is_prefixed_key(&Props::new(), key);
            if is_static {
                cx.out.warn_once(&format!("Configuration {key} belongs in server.properties."));
            }
            !is_static && !broker::DYNAMIC_ONLY.contains(&key.as_str())
        });
        for warning in crate::cli::warnings(&props) {
            cx.out.warn_once(&warning.to_string());
        }
    }
}

async fn describe(
    cx: &Context<'_>,
    resource: &Resource,
    keys: &[String],
    all: bool,
) -> Result<(), AdminError> {
    let described =
        configs::describe(&cx.connect().await?, resource.kind, std::slice::from_ref(&resource.name))
            .await?
            .remove(0);
    let entries = described.as_deref().unwrap_or_default();
    if let Some(key) = keys.iter().find(|key| described.is_ok() && !entries.iter().any(|it| it.key == **key))
    {
        return Err(AdminError::Other(format!(
            "There is no configuration {key} for {resource}. List the keys with --all"
        )));
    }
    let shown = entries
        .iter()
        .filter(|it| if keys.is_empty() { all || it.is_override } else { keys.contains(&it.key) });
    let shown = shown.map(|it| json::Config {
        key: &it.key,
        value: it.value.as_deref(),
        source: it.source,
        sensitive: it.is_sensitive,
        read_only: it.is_read_only,
    });
    let shown: Vec<_> = shown.collect();
    let items = [cx.out.item(
        json::ResourceConfigs { r#type: resource.type_name, name: &resource.name, configs: shown },
        &described,
    )];
    cx.out.result(&json::Listing::new("resources", &items), |out| match &described {
        Ok(_) => out.item_table(elements(&items[0]["configs"]), &["key", "value", "source"]),
        Err(error) => out.note(&format!("ottla: {resource}: {error}")),
    });
    Ok(())
}

/// The output has no values, because they may be passwords.
async fn alter(
    cx: &Context<'_>,
    client: &AdminClient,
    resource: &Resource,
    changes: Vec<ConfigChange>,
    dry_run: bool,
    verbs: [&str; 2],
) -> Result<(), AdminError> {
    let result = configs::alter(client, resource.kind, &resource.name, &changes, dry_run).await;
    let keys: Vec<_> = changes.iter().map(|it| it.key.as_str()).collect();
    let item = cx.out.item(
        json::ConfigChange { r#type: resource.type_name, name: &resource.name, keys: &keys },
        &result.map_err(item_error),
    );
    cx.out.changes("resources", &[item], dry_run, verbs, &|_| format!("{} of {resource}", keys.join(", ")));
    Ok(())
}
