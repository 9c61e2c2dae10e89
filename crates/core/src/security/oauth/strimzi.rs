//! Translates the `oauth.*` options of Strimzi's callback handlers.
//!
//! An option without an equivalent stops the start, because ignoring it could admit a token that Strimzi rejects.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::claim_path::ClaimPath;
use super::endpoint::{Authorization, SourceFile};
use super::key_cache::{JWKS_URL, KeyOptions};
use super::naming::{GroupsClaim, UserClaim};
use super::validator::{AUDIENCE, ClaimRules, ISSUER};
use crate::config::property::one_line;
use crate::env::Env;
use crate::security::sasl::mechanism::JaasOptions;
use crate::security::{ListenerConfig, SecurityConfigError};

pub(super) const VALIDATOR_HANDLER: &str =
    "io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler";
pub(super) const LOGIN_HANDLER: &str = "io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler";

/// The options that are translated, or that have no effect in Strimzi either when a key set validates the tokens.
const SUPPORTED: &[&str] = &[
    "oauth.check.access.token.type",
    "oauth.check.audience",
    "oauth.check.issuer",
    "oauth.client.id",
    "oauth.client.secret",
    "oauth.config.id",
    "oauth.connect.timeout.seconds",
    "oauth.crypto.provider.bouncycastle",
    "oauth.crypto.provider.bouncycastle.position",
    "oauth.fail.fast",
    "oauth.fallback.username.claim",
    "oauth.fallback.username.prefix",
    "oauth.force.jsonpath.username.extraction",
    "oauth.groups.claim",
    "oauth.groups.claim.delimiter",
    "oauth.http.retries",
    "oauth.http.retry.pause.millis",
    "oauth.include.accept.header",
    "oauth.introspection.token.param.name",
    "oauth.jwks.endpoint.uri",
    "oauth.jwks.expiry.seconds",
    "oauth.jwks.refresh.min.pause.seconds",
    "oauth.jwks.refresh.seconds",
    "oauth.read.timeout.seconds",
    "oauth.scope",
    "oauth.server.bearer.token",
    "oauth.server.bearer.token.location",
    "oauth.ssl.endpoint.identification.algorithm",
    "oauth.ssl.secure.random.implementation",
    "oauth.ssl.truststore.certificates",
    "oauth.ssl.truststore.location",
    "oauth.ssl.truststore.password",
    "oauth.ssl.truststore.type",
    "oauth.token.endpoint.uri",
    "oauth.userinfo.endpoint.uri",
    "oauth.username.claim",
    "oauth.username.prefix",
    "oauth.valid.issuer.uri",
    "oauth.valid.token.type",
    "oauth.validation.skip.type.check",
];
/// The switches that are supported only with Strimzi's default.
const FIXED: &[(&str, bool)] = &[
    ("oauth.access.token.is.jwt", true),
    ("oauth.enable.metrics", false),
    ("oauth.jwks.ignore.key.use", false),
    ("oauth.tokens.not.jwt", false),
];
/// The unsupported options of a listener, each with what to do instead.
const UNSUPPORTED: &[(&str, &str)] = &[
    ("oauth.custom.claim.check", "Restrict the tokens by their audience, and their users with ACLs"),
    ("oauth.introspection.endpoint.uri", "Have the provider issue JWTs, and set oauth.jwks.endpoint.uri"),
];
/// The unsupported options of a login. They have no effect on a listener that no node logs in on.
const UNSUPPORTED_IN_LOGIN: &[&str] = &[
    "oauth.access.token",
    "oauth.access.token.location",
    "oauth.audience",
    "oauth.client.assertion",
    "oauth.client.assertion.location",
    "oauth.client.assertion.type",
    "oauth.client.credentials.grant.type",
    "oauth.max.token.expiry.seconds",
    "oauth.password.grant.password",
    "oauth.password.grant.username",
    "oauth.refresh.token",
    "oauth.refresh.token.location",
];
const EXTENSION_PREFIX: &str = "oauth.sasl.extension.";

/// The options of one login module.
pub(super) struct Strimzi<'a> {
    config: &'a ListenerConfig,
    jaas: &'a JaasOptions,
}

impl<'a> Strimzi<'a> {
    /// `None` unless the setting `key` names `handler`.
    pub(super) fn of(
        config: &'a ListenerConfig,
        jaas: &'a JaasOptions,
        key: &str,
        handler: &str,
    ) -> Option<Strimzi<'a>> {
        (config.text(key) == Some(handler)).then_some(Strimzi { config, jaas })
    }

    /// As in Strimzi, a system property comes first, then an environment variable, then the login module.
    fn raw(&self, option: &str) -> Option<&'a str> {
        let (layers, variable) = (self.config.layers(), option.to_ascii_uppercase().replace('.', "_"));
        let from_environment = |name: &str| layers.environment().find(|it| it.0 == name).map(|it| it.1);
        layers
            .system_property(option)
            .or_else(|| from_environment(&variable))
            .or_else(|| from_environment(option))
            .or_else(|| self.jaas.get(option).map(String::as_str))
    }

    fn text(&self, option: &str) -> Option<&'a str> {
        self.raw(option).map(str::trim).filter(|value| !value.is_empty())
    }

    fn switch(&self, option: &str) -> Result<Option<bool>, SecurityConfigError> {
        let parse = |value: &str| match value.to_ascii_lowercase().as_str() {
            "true" | "yes" | "y" | "1" => Ok(true),
            "false" | "no" | "n" | "0" => Ok(false),
            _ => Err(SecurityConfigError::new(option, "the value must be true or false")),
        };
        self.text(option).map(parse).transpose()
    }

    fn seconds(&self, option: &str) -> Result<Option<Duration>, SecurityConfigError> {
        let parse = |value: &str| match value.parse::<u32>() {
            Ok(seconds @ 1..) => Ok(Duration::from_secs(seconds.into())),
            _ => Err(SecurityConfigError::new(option, "the value must be a positive number of seconds")),
        };
        self.text(option).map(parse).transpose()
    }

    fn required(&self, option: &str, condition: &str) -> Result<&'a str, SecurityConfigError> {
        self.text(option)
            .ok_or_else(|| SecurityConfigError::new(option, format!("a value is required {condition}")))
    }

    fn check_options(&self) -> Result<(), SecurityConfigError> {
        for (option, default) in FIXED {
            if self.switch(option)?.is_some_and(|value| value != *default) {
                return Err(SecurityConfigError::new(
                    *option,
                    format!("only the value {default} is supported"),
                ));
            }
        }
        let is_known = |option: &str| {
            SUPPORTED.contains(&option)
                || UNSUPPORTED_IN_LOGIN.contains(&option)
                || FIXED.iter().any(|it| it.0 == option)
                || UNSUPPORTED.iter().any(|it| it.0 == option)
                || option.starts_with(EXTENSION_PREFIX)
        };
        match self.jaas.keys().find(|option| option.starts_with("oauth.") && !is_known(option)) {
            Some(option) => Err(no_equivalent(&one_line(option), "Check its spelling, or remove it")),
            None => Ok(()),
        }
    }

    /// The listener's settings with `settings` and the timeouts over them. Each entry has the key, its option and its value.
    fn overriding(
        &self,
        mut settings: Vec<(&'static str, &'static str, String)>,
    ) -> Result<ListenerConfig, SecurityConfigError> {
        for (key, option) in [
            ("sasl.login.connect.timeout.ms", "oauth.connect.timeout.seconds"),
            ("sasl.login.read.timeout.ms", "oauth.read.timeout.seconds"),
        ] {
            settings.extend(self.seconds(option)?.map(|limit| (key, option, limit.as_millis().to_string())));
        }
        Ok(self.config.clone().overridden_by(settings))
    }

    /// The options under the names that Kafka's login module has for them.
    pub(super) fn jaas_options(&self) -> JaasOptions {
        let mut options = self.jaas.clone();
        for option in SUPPORTED.iter().filter(|option| option.starts_with("oauth.ssl.")) {
            options.extend(
                self.raw(option).map(|value| (option["oauth.".len()..].to_owned(), value.to_owned())),
            );
        }
        let extensions = self.jaas.iter().filter_map(|(option, value)| {
            Some((format!("extension_{}", option.strip_prefix(EXTENSION_PREFIX)?), value.clone()))
        });
        options.extend(extensions);
        options
    }

    /// The settings of a listener that validates tokens.
    pub(super) fn listener_config(&self) -> Result<ListenerConfig, SecurityConfigError> {
        self.check_options()?;
        if let Some((option, advice)) = UNSUPPORTED.iter().find(|it| self.text(it.0).is_some()) {
            return Err(no_equivalent(option, advice));
        }
        let url = self.required("oauth.jwks.endpoint.uri", "with Strimzi's callback handler")?;
        let refresh = self.seconds("oauth.jwks.refresh.seconds")?.unwrap_or(Duration::from_secs(300));
        let mut settings = vec![
            (JWKS_URL, "oauth.jwks.endpoint.uri", url.to_owned()),
            (
                "sasl.oauthbearer.jwks.endpoint.refresh.ms",
                "oauth.jwks.refresh.seconds",
                refresh.as_millis().to_string(),
            ),
            ("sasl.oauthbearer.allow.unverified.issuer", "oauth.check.issuer", "true".to_owned()),
            ("sasl.oauthbearer.allow.unverified.audience", "oauth.check.audience", "true".to_owned()),
        ];
        let issuer = match self.switch("oauth.check.issuer")? {
            Some(false) => self.text("oauth.valid.issuer.uri").unwrap_or_default(),
            _ => self.required("oauth.valid.issuer.uri", "unless oauth.check.issuer is false")?,
        };
        settings.push((ISSUER, "oauth.valid.issuer.uri", issuer.to_owned()));
        if self.switch("oauth.check.audience")? == Some(true) {
            let audience = self.required("oauth.client.id", "if oauth.check.audience is true")?;
            settings.push((AUDIENCE, "oauth.client.id", audience.to_owned()));
        } else if !self.config.is_own(AUDIENCE) {
            // A value without the listener's prefix was written for another listener.
            settings.push((AUDIENCE, "oauth.check.audience", String::new()));
        }
        self.overriding(settings)
    }

    /// Applies the options that Kafka has no setting for.
    pub(super) fn adjust_rules(&self, rules: &mut ClaimRules) -> Result<(), SecurityConfigError> {
        let skips_type = self.switch("oauth.validation.skip.type.check")?;
        rules.requires_bearer_type =
            self.switch("oauth.check.access.token.type")?.unwrap_or(skips_type != Some(true));
        rules.requires_issue_time = false;
        rules.scope_claim = None;
        let user = self.user_claim("oauth.username.claim", "oauth.username.prefix")?;
        let fallback = self.user_claim("oauth.fallback.username.claim", "oauth.fallback.username.prefix")?;
        if fallback.is_some() {
            self.required("oauth.username.claim", "with oauth.fallback.username.claim")?;
        }
        let user = user.unwrap_or_else(|| UserClaim { path: ClaimPath::name("sub"), prefix: String::new() });
        rules.naming.user = [user].into_iter().chain(fallback).collect();
        if let Some(query) = self.text("oauth.groups.claim") {
            let path = ClaimPath::json_path(query)
                .map_err(|why| SecurityConfigError::new("oauth.groups.claim", why))?;
            let delimiter =
                self.raw("oauth.groups.claim.delimiter").filter(|it| !it.is_empty()).unwrap_or(",");
            rules.naming.groups = Some(GroupsClaim { path, delimiter: Some(delimiter.to_owned()) });
        }
        Ok(())
    }

    fn user_claim(
        &self,
        option: &str,
        prefix_option: &str,
    ) -> Result<Option<UserClaim>, SecurityConfigError> {
        let prefix = self.raw(prefix_option).unwrap_or_default().to_owned();
        if self.text(option).is_none() && prefix.is_empty() {
            return Ok(None);
        }
        let claim = self.required(option, &format!("with {prefix_option}"))?;
        let path = if claim.starts_with('[')
            || self.switch("oauth.force.jsonpath.username.extraction")? == Some(true)
        {
            ClaimPath::json_path(claim).map_err(|why| SecurityConfigError::new(option, why))?
        } else {
            ClaimPath::name(claim)
        };
        Ok(Some(UserClaim { path, prefix }))
    }

    pub(super) fn adjust_keys(&self, env: &Env, keys: &mut KeyOptions) -> Result<(), SecurityConfigError> {
        if let Some(path) = self.text("oauth.server.bearer.token.location") {
            keys.authorization = Some(Authorization::TokenFile(SourceFile::at(env, path)));
        } else if let Some(token) = self.text("oauth.server.bearer.token") {
            keys.authorization = Some(Authorization::Header(format!("Bearer {token}")));
        } else if let Some((id, secret)) = self.text("oauth.client.id").zip(self.text("oauth.client.secret"))
        {
            let pair = STANDARD.encode(format!("{id}:{secret}"));
            keys.authorization = Some(Authorization::Header(format!("Basic {pair}")));
        }
        keys.accepts_any_type = self.switch("oauth.include.accept.header")? == Some(false);
        keys.is_required_at_start = self.switch("oauth.fail.fast")?.unwrap_or(keys.is_required_at_start);
        keys.pause = self.seconds("oauth.jwks.refresh.min.pause.seconds")?.unwrap_or(keys.pause);
        keys.expiry = self.seconds("oauth.jwks.expiry.seconds")?;
        // Only a node's own file or environment can name Strimzi's handler, and Strimzi has no allow-list.
        keys.needs_allow_list = false;
        Ok(())
    }

    /// The settings of a login with the `client_credentials` grant. The allow-list applies, because a mirror's login comes from a client.
    pub(super) fn login_config(&self) -> Result<ListenerConfig, SecurityConfigError> {
        self.check_options()?;
        if let Some(option) = UNSUPPORTED_IN_LOGIN.iter().find(|option| self.text(option).is_some()) {
            return Err(no_equivalent(
                option,
                "Log in with oauth.client.id and oauth.client.secret, or with Kafka's handler",
            ));
        }
        let mut settings = Vec::new();
        for (key, option) in [
            ("sasl.oauthbearer.token.endpoint.url", "oauth.token.endpoint.uri"),
            ("sasl.oauthbearer.client.credentials.client.id", "oauth.client.id"),
            ("sasl.oauthbearer.client.credentials.client.secret", "oauth.client.secret"),
        ] {
            settings.push((key, option, self.required(option, "with Strimzi's login handler")?.to_owned()));
        }
        settings.extend(
            self.text("oauth.scope").map(|scope| ("sasl.oauthbearer.scope", "oauth.scope", scope.to_owned())),
        );
        self.overriding(settings)
    }
}

fn no_equivalent(option: &str, advice: &str) -> SecurityConfigError {
    SecurityConfigError::new(option, format!("this option of Strimzi has no equivalent. {advice}"))
}

#[cfg(test)]
#[path = "strimzi_test.rs"]
mod tests;
