//! `ottla users`.

use std::path::PathBuf;

use serde_json::Value;

use super::output::Confirmation;
use super::report::cell;
use super::{CommonArgs, Context, json, password};
use crate::admin::items::item_error;
use crate::admin::users::{self, DEFAULT_ITERATIONS, ScramMechanism};
use crate::admin::{AdminError, KafkaError, user_groups};
use crate::security::principal::USER_PREFIX;
use crate::telemetry::text::json_value;
use crate::types::ErrorCode;

#[derive(clap::Args)]
pub(in crate::cli) struct UsersArgs {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    pub(in crate::cli) common: CommonArgs,
}

#[derive(clap::Subcommand)]
enum Action {
    /// List SCRAM credentials
    List {
        /// The users [default: all]
        users: Vec<String>,
    },
    /// Create a SCRAM user or change its password, which is read from a prompt or from stdin
    Set {
        /// The user
        user: String,
        /// SCRAM-SHA-256 or SCRAM-SHA-512; may be repeated [default: those that the user has, or SCRAM-SHA-512]
        #[arg(short, long, value_parser = ScramMechanism::parse)]
        mechanism: Vec<ScramMechanism>,
        /// The iteration count of the password hash
        #[arg(long, value_name = "COUNT", default_value_t = DEFAULT_ITERATIONS)]
        iterations: i32,
        /// Read the password from the first line of this file
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
    },
    /// Delete the SCRAM credentials of users. Their ACLs, groups and quotas remain
    Delete {
        /// The users
        #[arg(required = true)]
        users: Vec<String>,
        /// Delete only the credential for this mechanism
        #[arg(short, long, value_parser = ScramMechanism::parse)]
        mechanism: Option<ScramMechanism>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// List the users in groups. The groups that OAuth tokens claim are not listed
    Groups {
        /// The users [default: all]
        users: Vec<String>,
    },
    /// Add a user to groups, whose ACLs (Group:NAME) then apply to it
    Join(MembershipArgs),
    /// Remove a user from groups
    Leave(MembershipArgs),
}

#[derive(clap::Args)]
struct MembershipArgs {
    /// The user, as its principal names it
    user: String,
    /// The groups
    #[arg(required = true)]
    groups: Vec<String>,
}

pub(in crate::cli) async fn run(cx: &Context<'_>, args: &UsersArgs) -> Result<(), AdminError> {
    let client = &cx.connect().await?;
    let mut items = Vec::new();
    match &args.action {
        Action::List { users } => {
            for user in users::list(client, users).await? {
                if let Some(error) = &user.error {
                    items.push(json_value(&json::Credential {
                        user: &user.name,
                        mechanism: None,
                        iterations: None,
                        error: cx.out.item_error(Some(error)),
                    }));
                }
                let item = |(mechanism, iterations): &(ScramMechanism, i32)| {
                    json_value(&json::Credential {
                        user: &user.name,
                        mechanism: Some(mechanism.name()),
                        iterations: Some(*iterations),
                        error: None,
                    })
                };
                items.extend(user.credentials.iter().map(item));
            }
            cx.out.listing("credentials", &items, &["user", "mechanism", "iterations"]);
        }
        Action::Set { user, mechanism, iterations, password_file } => {
            let password = password::read(cx.env, password_file.as_deref())?;
            let mut mechanisms = mechanism.clone();
            if mechanisms.is_empty() {
                // A credential that is left out would keep accepting the old password.
                let existing = users::list(client, std::slice::from_ref(user)).await?;
                mechanisms.extend(existing.iter().flat_map(|it| &it.credentials).map(|it| it.0));
            }
            for mechanism in if mechanisms.is_empty() { vec![ScramMechanism::Sha512] } else { mechanisms } {
                let result = match users::set(client, cx.env, user, mechanism, *iterations, &password).await {
                    Err(error @ AdminError::Usage(_)) => return Err(error),
                    result => result.map_err(item_error),
                };
                items.push(
                    cx.out.item(json::CredentialChange { user, mechanism: Some(mechanism.name()) }, &result),
                );
            }
            cx.out.changes("credentials", &items, false, ["set", "Set"], &credential_name);
        }
        Action::Delete { users, mechanism, confirmation } => {
            cx.out
                .confirm(*confirmation, &format!("Delete the SCRAM credentials of {}?", users.join(", ")))?;
            for mut user in users::list(client, users).await? {
                user.credentials.retain(|it| mechanism.is_none_or(|wanted| wanted == it.0));
                if user.credentials.is_empty() {
                    let error = user.error.unwrap_or_else(|| {
                        KafkaError::new(ErrorCode::ResourceNotFound, "The user has no such credential")
                    });
                    items.push(cx.out.item::<()>(
                        json::CredentialChange {
                            user: &user.name,
                            mechanism: mechanism.map(ScramMechanism::name),
                        },
                        &Err(error),
                    ));
                }
                for (mechanism, _) in user.credentials {
                    let result = if confirmation.dry_run {
                        Ok(())
                    } else {
                        users::delete(client, &user.name, mechanism).await.map_err(item_error)
                    };
                    items.push(cx.out.item(
                        json::CredentialChange { user: &user.name, mechanism: Some(mechanism.name()) },
                        &result,
                    ));
                }
            }
            cx.out.changes(
                "credentials",
                &items,
                confirmation.dry_run,
                ["delete", "Deleted"],
                &credential_name,
            );
        }
        Action::Groups { users } => {
            let groups = user_groups::list(client).await?;
            let is_wanted = |user: &str| {
                users.is_empty() || users.iter().any(|it| it.strip_prefix(USER_PREFIX).unwrap_or(it) == user)
            };
            for (user, group) in user_groups::memberships(&groups).filter(|it| is_wanted(it.0)) {
                items.push(cx.out.item(json::Membership { user, group }, &Ok(())));
            }
            cx.out.listing("memberships", &items, &["group", "user"]);
        }
        Action::Join(MembershipArgs { user, groups }) | Action::Leave(MembershipArgs { user, groups }) => {
            let joins = matches!(args.action, Action::Join(_));
            for change in groups.iter().map(|group| user_groups::change(user, group, joins)) {
                let result = user_groups::alter_one(client, &change).await.map_err(item_error);
                items.push(
                    cx.out.item(json::Membership { user: &change.user, group: &change.group }, &result),
                );
            }
            let (verbs, preposition) =
                if joins { (["add", "Added"], "to") } else { (["remove", "Removed"], "from") };
            let name = |item: &Value| {
                format!("user {} {preposition} Group:{}", cell(&item["user"]), cell(&item["group"]))
            };
            cx.out.changes("memberships", &items, false, verbs, &name);
        }
    }
    Ok(())
}

fn credential_name(item: &Value) -> String {
    format!(
        "the {} credential of user {}",
        item["mechanism"].as_str().unwrap_or("SCRAM"),
        cell(&item["user"])
    )
}
