//! `ottla acls`.

use serde_json::Value;

use super::acl_args::{self, EntryArgs, PatternArgs};
use super::output::Confirmation;
use super::report::cell;
use super::{CommonArgs, Context, json};
use crate::admin::acls::{self, Acl};
use crate::admin::items::{ItemResult, item_error};
use crate::admin::{AdminError, doubts};
use crate::telemetry::text::counted;

const COLUMNS: [&str; 7] =
    ["principal", "permission", "operation", "resource_type", "pattern_type", "name", "host"];

#[derive(clap::Args)]
pub(in crate::cli) struct AclsArgs {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    pub(in crate::cli) common: CommonArgs,
}

#[derive(clap::Subcommand)]
enum Action {
    /// List all ACLs, or those of some resources or principals
    List {
        #[command(flatten)]
        resources: PatternArgs,
        /// Only the ACLs of this principal; may be repeated
        #[arg(long, value_parser = acl_args::principal)]
        principal: Vec<String>,
    },
    /// Add ACLs
    Add {
        #[command(flatten)]
        resources: PatternArgs,
        #[command(flatten)]
        entries: EntryArgs,
        /// Show the ACLs, and add none
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove the ACLs that `add` creates with the same flags; without a principal, all ACLs of the resources
    Remove {
        #[command(flatten)]
        resources: PatternArgs,
        #[command(flatten)]
        entries: EntryArgs,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

pub(in crate::cli) async fn run(cx: &Context<'_>, args: &AclsArgs) -> Result<(), AdminError> {
    let client = &cx.connect().await?;
    match &args.action {
        Action::List { resources, principal } => {
            let acls = acls::list(client, &resources.patterns()).await?;
            let acls = acls.iter().filter(|it| principal.is_empty() || principal.contains(&it.principal));
            cx.out.listing("acls", &acls.map(|acl| item(cx, acl, &Ok(()))).collect::<Vec<_>>(), &COLUMNS);
        }
        Action::Add { resources, entries, dry_run } => {
            let acls = entries.to_add(resources)?;
            acls.iter().flat_map(doubts::acl).for_each(|warning| cx.out.warn_once(&warning));
            let results =
                if *dry_run { vec![Ok(()); acls.len()] } else { acls::create(client, &acls).await? };
            let items: Vec<_> =
                acls.iter().zip(&results).map(|(acl, result)| item(cx, acl, result)).collect();
            cx.out.changes("acls", &items, *dry_run, ["add", "Added"], &summary);
        }
        Action::Remove { resources, entries, confirmation } => {
            let acls = entries.to_remove(client, resources).await?;
            if !acls.is_empty() && !confirmation.yes && !confirmation.dry_run {
                acls.iter().for_each(|acl| cx.out.note(&summary(&item(cx, acl, &Ok(())))));
                cx.out.confirm(*confirmation, &format!("Remove {}?", counted(acls.len(), "ACL")))?;
            }
            let mut items = Vec::new();
            for acl in &acls {
                let result = if confirmation.dry_run {
                    Ok(())
                } else {
                    acls::delete(client, acl).await.map_err(item_error)
                };
                items.push(item(cx, acl, &result));
            }
            cx.out.changes("acls", &items, confirmation.dry_run, ["remove", "Removed"], &summary);
        }
    }
    Ok(())
}

fn item(cx: &Context<'_>, acl: &Acl, result: &ItemResult) -> Value {
    let fields = json::Acl {
        resource_type: acl.pattern.resource_type,
        name: &acl.pattern.name,
        pattern_type: acl.pattern.pattern_type,
        principal: &acl.principal,
        host: &acl.host,
        operation: acl.operation,
        permission: acl.permission,
    };
    cx.out.item(fields, result)
}

fn summary(item: &Value) -> String {
    let [principal, permission, operation, resource_type, pattern_type, name, host] =
        COLUMNS.map(|column| cell(&item[column]));
    format!(
        "ACL: {permission} {principal} from {host} to {operation} on {pattern_type} {resource_type} {name}"
    )
}
