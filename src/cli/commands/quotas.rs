//! `ottla quotas`.

use super::output::Confirmation;
use super::report::cell;
use super::{CommonArgs, Context, json, values};
use crate::admin::items::item_error;
use crate::admin::quotas::{self, DEFAULT_ENTITY, QuotaEntity};
use crate::admin::{AdminClient, AdminError, doubts};
use crate::telemetry::text::json_value;
use crate::types::CollectBTree;

#[derive(clap::Args)]
pub(in crate::cli) struct QuotasArgs {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    pub(in crate::cli) common: CommonArgs,
}

#[derive(clap::Subcommand)]
enum Action {
    /// List all quotas, or those of a user, client id or IP address
    List(EntityArgs),
    /// Set producer_byte_rate, consumer_byte_rate, request_percentage, controller_mutation_rate or connection_creation_rate
    Set {
        #[command(flatten)]
        entity: EntityArgs,
        /// The quotas
        #[arg(required = true, value_name = "KEY=VALUE")]
        quotas: Vec<String>,
        /// Only validate the request
        #[arg(long)]
        dry_run: bool,
    },
    /// Delete quotas
    Delete {
        #[command(flatten)]
        entity: EntityArgs,
        /// The quotas to delete [default: all of the entity]
        keys: Vec<String>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(clap::Args)]
struct EntityArgs {
    /// A user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Every user without a quota of its own
    #[arg(long, conflicts_with = "user")]
    user_defaults: bool,
    /// A client id
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Every client id without a quota of its own
    #[arg(long, conflicts_with = "client_id")]
    client_defaults: bool,
    /// An IP address
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["user", "user_defaults", "client_id", "client_defaults"])]
    ip: Option<String>,
    /// Every IP address without a quota of its own
    #[arg(long, conflicts_with_all = ["user", "user_defaults", "client_id", "client_defaults", "ip"])]
    ip_defaults: bool,
}

impl EntityArgs {
    fn entity(&self) -> QuotaEntity {
        let parts = [
            ("user", &self.user, self.user_defaults),
            ("client-id", &self.client_id, self.client_defaults),
            ("ip", &self.ip, self.ip_defaults),
        ];
        parts
            .into_iter()
            .filter(|(_, name, is_default)| name.is_some() || *is_default)
            .map(|(kind, name, _)| (kind.to_owned(), name.clone()))
            .collect_btree()
    }

    fn required(&self) -> Result<QuotaEntity, AdminError> {
        let missing = "Name an entity with --user, --client-id or --ip, or with --user-defaults, --client-defaults or --ip-defaults";
        Some(self.entity()).filter(|it| !it.is_empty()).ok_or_else(|| AdminError::Usage(missing.to_owned()))
    }
}

fn entity_name(entity: &QuotaEntity) -> String {
    entity
        .iter()
        .rev()
        .map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or(DEFAULT_ENTITY)))
        .collect::<Vec<_>>()
        .join(",")
}

pub(in crate::cli) async fn run(cx: &Context<'_>, args: &QuotasArgs) -> Result<(), AdminError> {
    let client = &cx.connect().await?;
    match &args.action {
        Action::List(entity) => {
            let found = quotas::list(client, &entity.entity(), &[], false).await?;
            let items =
                found.iter().map(|(entity, values)| json_value(&json::Quota { entity, values, error: None }));
            cx.out.result(&json::Listing::new("quotas", &items.collect::<Vec<_>>()), |out| {
                let rows = found.iter().flat_map(|(entity, values)| {
                    values
                        .iter()
                        .map(move |(key, value)| vec![entity_name(entity), key.clone(), value.to_string()])
                });
                out.table(&["ENTITY", "KEY", "VALUE"], rows);
            });
        }
        Action::Set { entity, quotas, dry_run } => {
            if let Some(warning) = doubts::quota_entity(&entity.entity()) {
                cx.out.warn_once(&warning);
            }
            let mut changes = Vec::new();
            for (key, value) in values::settings(cx.out, quotas)? {
                changes.push((key.clone(), Some(quotas::parse_value(&key, &value)?)));
            }
            alter(cx, client, &entity.required()?, &changes, *dry_run, ["set", "Set"]).await;
        }
        Action::Delete { entity, keys, confirmation } => {
            let (entity, mut keys) = (entity.required()?, keys.clone());
            if keys.is_empty() {
                keys.extend(
                    quotas::list(client, &entity, &[], true)
                        .await?
                        .into_values()
                        .flat_map(|values| values.into_keys()),
                );
            }
            if !keys.is_empty() {
                cx.out.confirm(
                    *confirmation,
                    &format!("Delete {} of {}?", keys.join(", "), entity_name(&entity)),
                )?;
            }
            let changes: Vec<_> = keys.into_iter().map(|key| (key, None)).collect();
            alter(cx, client, &entity, &changes, confirmation.dry_run, ["delete", "Deleted"]).await;
        }
    }
    Ok(())
}

async fn alter(
    cx: &Context<'_>,
    client: &AdminClient,
    entity: &QuotaEntity,
    changes: &[(String, Option<f64>)],
    dry_run: bool,
    verbs: [&str; 2],
) {
    let mut items = Vec::new();
    if !changes.is_empty() {
        let result = quotas::alter(client, entity, changes, dry_run).await.map_err(item_error);
        items.push(cx.out.item(
            json::QuotaChange { entity, keys: changes.iter().map(|it| it.0.as_str()).collect() },
            &result,
        ));
    }
    cx.out.changes("quotas", &items, dry_run, verbs, &|item| {
        format!("{} of {}", cell(&item["keys"]), entity_name(entity))
    });
}
