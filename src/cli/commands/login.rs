//! `ottla login` and `ottla logout`.

use std::path::Path;

use super::connection::{ConnectionArgs, Profile};
use super::{CommonArgs, Context, json};
use crate::admin::{AdminError, ClientSettings};
use crate::config::{Props, file};
use crate::env::disk::{read_file, replace_secret_file};
use crate::security::oauth::oidc::SavedLogin;

const SERVERS: &str = "bootstrap.servers";
const PROTOCOL: &str = "security.protocol";

#[derive(clap::Args)]
pub(in crate::cli) struct LoginArgs {
    /// The issuer URL of the OpenID Connect provider; needed only the first time
    #[arg(long, value_name = "URL")]
    issuer: Option<String>,
    /// The id of a client with the device flow at that provider; needed only the first time
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// The scopes to request, separated by spaces [default: openid profile email offline_access]
    #[arg(long, value_name = "SCOPES")]
    scope: Option<String>,
    #[command(flatten)]
    pub(in crate::cli) common: CommonArgs,
}

#[derive(clap::Args)]
pub(in crate::cli) struct LogoutArgs {
    #[command(flatten)]
    pub(in crate::cli) common: CommonArgs,
}

pub(in crate::cli) async fn log_in(cx: &Context<'_>, args: &LoginArgs) -> Result<(), AdminError> {
    let profile = cx.connection.profile(cx.environment)?;
    let existing = match cx.env.disk.exists(&profile.path) {
        true => read_file(&*cx.env.disk, &profile.path, file::FILE_BYTES_MAX)
            .map_err(|e| failed("read", &profile.path, e))?,
        false => Vec::new(),
    };
    let stated = file::parse(&existing).map_err(|error| failed("read", &profile.path, error))?;
    let changes = changes(cx, args, &stated)?;
    // The profile changes only after a login has succeeded with the new values.
    let command_property = changes.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let connection = ConnectionArgs { command_property, ..cx.connection.of_login(&profile) };
    let cx = &Context { connection: &connection, ..*cx };
    let settings = cx.settings()?;
    check_settings(&settings, &profile)?;

    let login = saved_login(cx, &settings, &profile).await?;
    let failure = |why| AdminError::Other(format!("The login failed: {why}"));
    let device = login.begin_login().await.map_err(failure)?;
    cx.out.note(&format!("Open this page in a browser, and confirm the code {}:", device.user_code));
    cx.out.note(&format!("  {}", device.url));
    let token = login.complete_login(&device).await.map_err(failure)?;
    save(cx, &profile, existing, &changes)?;
    if !token.can_refresh {
        cx.out.warn_once("The provider issued no refresh token, so this login ends with its token. Allow the scope offline_access for the client");
    }
    if let Err(error) = cx.connect_with(&settings).await {
        cx.out.note(&format!(
            "The login is saved in the profile {}, but it has not worked at the cluster.",
            profile.name
        ));
        return Err(error);
    }
    let result =
        json::Login { profile: &profile.name, user: token.user.as_deref(), expires_at: token.expires_at };
    cx.out.result(&result, |out| {
        let usage = if profile.is_default() {
            "without -b".to_owned()
        } else {
            format!("with --profile {}", profile.name)
        };
        out.line(&format!(
            "Logged in as {}. Commands {usage} use this login.",
            result.user.unwrap_or("an unnamed user")
        ));
    });
    Ok(())
}

pub(in crate::cli) async fn log_out(cx: &Context<'_>) -> Result<(), AdminError> {
    let profile = cx.connection.profile(cx.environment)?;
    let connection = cx.connection.of_login(&profile);
    let cx = &Context { connection: &connection, ..*cx };
    let revoked = match cx.env.disk.exists(&profile.token_path()) {
        true => {
            saved_login(cx, &cx.settings()?, &profile).await?.log_out().await.map_err(AdminError::Other)?
        }
        false => None,
    };
    let result = json::Logout {
        profile: &profile.name,
        was_logged_in: revoked.is_some(),
        revoked: revoked == Some(true),
    };
    cx.out.result(&result, |out| {
        out.line(&match revoked {
            None => format!("The profile {} is not logged in.", profile.name),
            Some(true) => format!("Logged out of the profile {}.", profile.name),
            Some(false) => format!(
                "Logged out of the profile {}. Its tokens are deleted, but not revoked.",
                profile.name
            ),
        });
    });
    Ok(())
}

/// The properties that the command line adds to those that the profile has `stated`.
fn changes(cx: &Context<'_>, args: &LoginArgs, stated: &Props) -> Result<Props, AdminError> {
    let mut changes = cx.connection.overrides()?;
    let flags =
        [("oidc.issuer", &args.issuer), ("oidc.client.id", &args.client_id), ("oidc.scope", &args.scope)];
    changes.extend(flags.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value.clone()?))));
    let from_environment = cx.environment.get("OTTLA_BOOTSTRAP_SERVER").filter(|servers| !servers.is_empty());
    for (key, default) in [(PROTOCOL, Some("SASL_SSL")), (SERVERS, from_environment.map(String::as_str))] {
        if let Some(default) = default.filter(|_| !stated.contains_key(key)) {
            changes.entry(key.to_owned()).or_insert_with(|| default.to_owned());
        }
    }
    // Later commands may run in another directory.
    for (_, value) in
        changes.iter_mut().filter(|(key, value)| key.ends_with(".location") && Path::new(value).is_relative())
    {
        if let Ok(path) = cx.env.disk.canonicalize(Path::new(value)) {
            *value = path.display().to_string();
        }
    }
    changes.retain(|key, value| stated.get(key) != Some(value));
    Ok(changes)
}

fn check_settings(settings: &ClientSettings, profile: &Profile) -> Result<(), AdminError> {
    let mechanism = settings.get("sasl.mechanism").or(settings.get("sasl.mechanisms"));
    let why = if mechanism.is_some_and(|it| it != "OAUTHBEARER")
        || settings.get("sasl.password").or(settings.get("sasl.jaas.config")).is_some()
    {
        format!("The profile {} has other credentials. Name a new one with --profile", profile.name)
    } else if !settings.get(PROTOCOL).is_some_and(|it| it.to_ascii_uppercase().starts_with("SASL_")) {
        format!("A login needs {PROTOCOL}=SASL_SSL. Pass it with -X, or name a new profile with --profile")
    } else {
        return Ok(());
    };
    Err(AdminError::Usage(why))
}

async fn saved_login(
    cx: &Context<'_>,
    settings: &ClientSettings,
    profile: &Profile,
) -> Result<SavedLogin, AdminError> {
    settings.saved_login(cx.env).await?.ok_or_else(|| {
        AdminError::Usage(format!(
            "The profile {} names no provider. Run `ottla login --issuer URL --client-id ID`",
            profile.name
        ))
    })
}

/// Appends `changes`, which keeps the comments of the file. The last line with a key counts.
fn save(
    cx: &Context<'_>,
    profile: &Profile,
    mut content: Vec<u8>,
    changes: &Props,
) -> Result<(), AdminError> {
    if changes.is_empty() {
        return Ok(());
    }
    let mut expected = file::parse(&content).unwrap_or_default();
    expected.extend(changes.clone());
    if !content.is_empty() {
        // The empty line ends a value whose last line has a backslash.
        content.extend_from_slice(if content.ends_with(b"\n") { b"\n" } else { b"\n\n" });
    }
    content.extend_from_slice(file::write(changes, " Written by ottla login", "").as_bytes());
    if file::parse(&content).ok() != Some(expected) {
        return Err(failed("extend", &profile.path, "save it as UTF-8"));
    }
    // A link to the file stays a link.
    let path = cx.env.disk.canonicalize(&profile.path).unwrap_or_else(|_| profile.path.clone());
    replace_secret_file(&*cx.env.disk, &path, &content).map_err(|error| failed("write", &path, error))
}

fn failed(action: &str, path: &Path, why: impl std::fmt::Display) -> AdminError {
    AdminError::Other(format!("Cannot {action} {}: {why}", path.display()))
}
