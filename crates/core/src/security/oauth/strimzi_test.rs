#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use serde_json::{Value, json};
use tokio::time::sleep;

use super::*;
use crate::config::Props;
use crate::security::Principal;
use crate::security::oauth::message::{ERROR_ACK, first_message};
use crate::security::oauth::test_provider::{Provider, SigningKey, config_allowing};
use crate::security::oauth::{client, server};
use crate::security::sasl::OtherListeners;
use crate::security::sasl::mechanism::{ServerMechanism, ServerStep};

const SMALLEST: [(&str, &str); 3] = [
    ("oauth.jwks.endpoint.uri", "http://provider.test/keys"),
    ("oauth.valid.issuer.uri", "issuer"),
    ("unsecuredLoginStringClaim_sub", "unused"),
];

fn props(pairs: &[(&str, &str)]) -> Props {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

struct Setup {
    provider: Provider,
    key: SigningKey,
    environment: Props,
}

impl Setup {
    fn new() -> Setup {
        let (provider, key) = (Provider::new(), SigningKey::ec("P-256"));
        provider.respond("200 OK", &json!({ "keys": [key.jwk("k")] }).to_string());
        Setup { provider, key, environment: Props::new() }
    }

    async fn start(&self, more: &[(&str, &str)]) -> Result<Arc<dyn ServerMechanism>, SecurityConfigError> {
        let handlers = [
            ("server.callback.handler.class", VALIDATOR_HANDLER),
            ("login.callback.handler.class", LOGIN_HANDLER),
        ];
        let layers = config_allowing(&handlers, "").layers().with_environment(&self.environment);
        let config = ListenerConfig::new(Arc::new(layers), "OUT").of_mechanism("OAUTHBEARER");
        server(
            &self.provider.env,
            &config,
            &props(&[&SMALLEST[..], more].concat()),
            OtherListeners::default(),
        )
        .await
    }

    async fn log_in(&self, server: &Arc<dyn ServerMechanism>, changes: Value) -> Result<Principal, String> {
        let mut exchange = server.begin();
        match exchange
            .step(&first_message(&self.key.token("k", &changes), &JaasOptions::new()))
            .await
            .unwrap()
        {
            ServerStep::Authenticated { principal, .. } => Ok(principal),
            ServerStep::Challenge(_) => Err(exchange.step(ERROR_ACK).await.err().unwrap().detail),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_defaults_check_the_issuer_and_the_type_but_not_the_audience() {
    let setup = Setup::new();
    let server = setup.start(&[]).await.unwrap();
    let lax = json!({ "typ": "Bearer", "aud": null, "iat": null, "scope": "" });
    assert_eq!(setup.log_in(&server, lax).await.unwrap(), Principal::user("alice"));
    assert!(
        setup
            .log_in(&server, json!({ "typ": "Bearer", "iss": "other" }))
            .await
            .unwrap_err()
            .contains("issuer")
    );
    for changes in [json!({}), json!({ "typ": "ID" })] {
        assert!(setup.log_in(&server, changes).await.unwrap_err().contains("oauth.check.access.token.type"));
    }
}

#[tokio::test(start_paused = true)]
async fn options_name_the_audience_the_user_and_the_groups() {
    let mut setup = Setup::new();
    setup.environment = props(&[("OAUTH_CLIENT_ID", "kafka")]);
    let options = [
        ("oauth.check.access.token.type", "false"),
        ("oauth.check.audience", "true"),
        ("oauth.client.id", "overridden"),
        ("oauth.username.claim", "['user.info'].['name']"),
        ("oauth.username.prefix", "user-"),
        ("oauth.fallback.username.claim", "client.id"),
        ("oauth.fallback.username.prefix", "client-"),
        ("oauth.groups.claim", "$.realm_access.roles"),
        ("oauth.server.bearer.token", "static"),
    ];
    let server = setup.start(&options).await.unwrap();
    assert!(setup.provider.requests()[0].contains("authorization: Bearer static\r\n"));
    let person =
        json!({ "user.info": { "name": "bob" }, "client.id": "app", "realm_access": { "roles": "b, a" } });
    assert_eq!(
        setup.log_in(&server, person).await,
        Principal::user("user-bob").with_claimed_groups(["a", "b"])
    );
    assert_eq!(
        setup.log_in(&server, json!({ "client.id": "app" })).await.unwrap(),
        Principal::user("client-app")
    );
    assert!(setup.log_in(&server, json!({})).await.unwrap_err().contains("names a user"));
    let foreign = json!({ "client.id": "app", "aud": "overridden" });
    assert!(setup.log_in(&server, foreign).await.unwrap_err().contains("audience"));
}

#[tokio::test(start_paused = true)]
async fn an_option_without_an_equivalent_stops_the_start_with_its_name() {
    let mut setup = Setup::new();
    for (option, value) in [
        ("oauth.custom.claim.check", "@.secret == 'a'"),
        ("oauth.introspection.endpoint.uri", "http://secret"),
        ("oauth.access.token.is.jwt", "false"),
        ("oauth.jwks.ignore.key.use", "true"),
        ("oauth.groups.claim", "$.secret[?(@.a)]"),
        ("oauth.check.audiance", "secret"),
        ("oauth.check.audience", "secret"),
        ("oauth.valid.issuer.uri", ""),
        ("oauth.jwks.endpoint.uri", "ftp://secret"),
    ] {
        let error = setup.start(&[(option, value)]).await.err().unwrap();
        assert!(error.key == option && !error.why.contains("secret"), "{error}");
    }
    setup.environment = props(&[("OAUTH_CUSTOM_CLAIM_CHECK", "@.a")]);
    assert_eq!(setup.start(&[]).await.err().unwrap().key, "oauth.custom.claim.check");
}

#[tokio::test(start_paused = true)]
async fn keys_expire_during_an_outage_and_the_start_may_go_without_them() {
    let setup = Setup::new();
    let server = setup.start(&[("oauth.jwks.expiry.seconds", "360")]).await.unwrap();
    setup.provider.respond("503 Down", "");
    sleep(Duration::from_secs(350)).await;
    assert!(setup.log_in(&server, json!({ "typ": "Bearer" })).await.is_ok());
    sleep(Duration::from_secs(11)).await;
    assert!(setup.log_in(&server, json!({ "typ": "Bearer" })).await.unwrap_err().contains("expiry"));
    assert!(setup.start(&[]).await.is_err() && setup.start(&[("oauth.fail.fast", "false")]).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn the_login_handler_uses_client_credentials_and_the_allow_list() {
    const URL: &str = "http://provider.test/token";
    let Setup { provider, key, .. } = Setup::new();
    provider.respond("200 OK", &json!({ "access_token": key.token("k", &json!({})) }).to_string());
    let login = [("oauth.token.endpoint.uri", URL), ("oauth.client.id", "a"), ("oauth.client.secret", "b")];
    let start = async |allowed: &str, more: &[(&str, &str)]| {
        let config = config_allowing(&[("login.callback.handler.class", LOGIN_HANDLER)], allowed);
        client(&provider.env, &config, &props(&[&login[..], more].concat()))
            .await
            .err()
            .map(|error| error.key)
    };
    assert_eq!(start("", &[]).await.as_deref(), Some("oauth.token.endpoint.uri"));
    assert_eq!(start(URL, &[("oauth.refresh.token", "r")]).await.as_deref(), Some("oauth.refresh.token"));
    assert_eq!(start(URL, &[("oauth.scope", "kafka")]).await, None);
    let requests = provider.requests();
    assert!(
        requests.len() == 1 && requests[0].contains("Basic YTpi") && requests[0].ends_with("scope=kafka")
    );
}
