//! The flags that name a source, configure a mirror and select its topics.

use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::admin::mirrors::TopicView;
use crate::admin::{AdminClient, AdminError, ClientSettings, source_config};
use crate::cli::commands::connection::ConnectionArgs;
use crate::cli::commands::values::{patterns, rate};
use crate::cli::commands::{Context, client_properties};
use crate::schema::mirror::{MirrorOptions, NameFilter, SourceAccess};
use crate::types::CollectBTree;

#[derive(clap::Args)]
pub(super) struct SourceArgs {
    /// Brokers of the cluster to copy from, separated by commas
    #[arg(long, value_name = "HOST:PORT", value_parser = servers)]
    source: Option<String>,
    /// A client properties file with the TLS and SASL settings for that cluster
    #[arg(long, value_name = "FILE")]
    source_config: Option<PathBuf>,
}

/// A blank address would select the default server.
fn servers(text: &str) -> Result<String, &'static str> {
    Some(text.trim().to_owned()).filter(|it| !it.is_empty()).ok_or("use HOST:PORT")
}

impl SourceArgs {
    pub(super) fn is_set(&self) -> bool {
        self.source.is_some() || self.source_config.is_some()
    }

    /// The settings for the brokers, and for this command. Nothing of the local cluster's profile is sent to the source.
    pub(super) fn load(
        &self,
        cx: &Context<'_>,
        stored_servers: &str,
    ) -> Result<(SourceAccess, ClientSettings), AdminError> {
        let bootstrap_servers = self.source.as_deref().unwrap_or(stored_servers).to_owned();
        let connection = ConnectionArgs {
            bootstrap_server: Some(bootstrap_servers.clone()),
            command_config: self.source_config.clone(),
            ignores_environment: true,
            ..ConnectionArgs::default()
        };
        let invalid = |why| AdminError::Usage(format!("Invalid --source-config: {why}"));
        let mut settings = connection.settings(cx.env, cx.environment)?;
        client_properties::warnings(&settings, &[]).iter().for_each(|it| cx.out.warn_once(it));
        client_properties::translate_tls(cx.env, &mut settings).map_err(invalid)?;
        let config = source_config::load(cx.env, &settings).map_err(invalid)?;
        Ok((SourceAccess { bootstrap_servers, config }, settings))
    }

    /// [`SourceArgs::load`], with a connection of this command to the source.
    pub(super) async fn connect(
        &self,
        cx: &Context<'_>,
        stored_servers: &str,
    ) -> Result<(SourceAccess, AdminClient), AdminError> {
        let (source, settings) = self.load(cx, stored_servers)?;
        let client = AdminClient::connect(cx.env, &settings).await.map_err(|error| {
            // The client's advice names the flags for the local cluster.
            AdminError::Other(
                error
                    .to_string()
                    .replace("--bootstrap-server", "--source")
                    .replace("--command-config", "--source-config"),
            )
        })?;
        Ok((source, client))
    }
}

#[derive(clap::Args)]
pub(super) struct SettingsArgs {
    /// The name of the mirror
    pub(super) name: String,
    #[command(flatten)]
    pub(super) source: SourceArgs,
    /// Copy only the topics whose whole name matches one of these regular expressions
    #[arg(long, value_name = "PATTERN")]
    topics: Vec<String>,
    /// Leave these topics out
    #[arg(long, value_name = "PATTERN")]
    exclude_topics: Vec<String>,
    /// Copy the offsets of these groups only
    #[arg(long, value_name = "PATTERN")]
    groups: Vec<String>,
    /// Leave these groups out
    #[arg(long, value_name = "PATTERN")]
    exclude_groups: Vec<String>,
    /// Copy ACLs too
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    acls: Option<bool>,
    /// Bytes per second for the whole mirror, such as 50MB, or none
    #[arg(long, value_name = "RATE", value_parser = rate)]
    throttle: Option<u64>,
    /// Keep records that the source deletes, until they expire here. `configs set` limits a copy
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    keep_deleted: Option<bool>,
    /// Only check the settings
    #[arg(long)]
    pub(super) dry_run: bool,
}

impl SettingsArgs {
    pub(super) fn applied_to(&self, mut options: MirrorOptions) -> Result<MirrorOptions, AdminError> {
        for (flags, stored) in [
            (&self.topics, &mut options.topics.include),
            (&self.exclude_topics, &mut options.topics.exclude),
            (&self.groups, &mut options.groups.include),
            (&self.exclude_groups, &mut options.groups.exclude),
        ] {
            if !flags.is_empty() {
                *stored = patterns(flags).into_iter().filter(|it| !it.is_empty()).collect();
            }
        }
        options.topics.compile().and(options.groups.compile()).map_err(AdminError::Usage)?;
        options.copy_acls = self.acls.unwrap_or(options.copy_acls);
        options.keep_deleted = self.keep_deleted.unwrap_or(options.keep_deleted);
        options.throttle = self.throttle.or(options.throttle).filter(|rate| *rate > 0);
        Ok(options)
    }
}

#[derive(clap::Args)]
pub(super) struct TopicsArg {
    /// Only these topics: names or regular expressions, separated by commas
    #[arg(long, value_name = "PATTERN")]
    topics: Vec<String>,
}

impl TopicsArg {
    /// The sorted names that the flag selects, or `None` without the flag.
    pub(super) fn select(
        &self,
        topics: &mut dyn Iterator<Item = &TopicView>,
    ) -> Result<Option<Vec<String>>, AdminError> {
        self.select_names(&mut topics.map(|it| &it.name))
    }

    pub(super) fn select_names(
        &self,
        names: &mut dyn Iterator<Item = &String>,
    ) -> Result<Option<Vec<String>>, AdminError> {
        let names: BTreeSet<_> = names.collect_btree();
        let mut selected = BTreeSet::new();
        for pattern in patterns(&self.topics) {
            // The name `a.b` must not switch the topic `a-b` too.
            if names.contains(&pattern) {
                selected.insert(pattern);
                continue;
            }
            let filter = NameFilter { include: vec![pattern.clone()], exclude: Vec::new() };
            let matcher = filter.compile().map_err(AdminError::Usage)?;
            let mut matches = names.iter().copied().filter(|name| matcher.matches(name)).cloned().peekable();
            if matches.peek().is_none() {
                return Err(AdminError::Other(format!(
                    "No mirrored topic matches '{pattern}'. A pattern is a regular expression for the whole name, such as 'orders.*'"
                )));
            }
            selected.extend(matches);
        }
        Ok((!self.topics.is_empty()).then(|| selected.into_iter().collect()))
    }
}
