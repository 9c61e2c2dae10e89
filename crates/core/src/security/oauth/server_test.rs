#![allow(clippy::unwrap_used)]

use std::future::poll_fn;
use std::io::{ErrorKind, IoSlice};
use std::time::Duration;

use aws_lc_rs::signature::Ed25519KeyPair;
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::*;
use crate::config::Layers;
use crate::env::disk::read_file;
use crate::security::oauth::key_cache::HTTP_PAUSE;
use crate::security::oauth::message::{ERROR_ACK, first_message};
use crate::security::oauth::test_provider::{Provider, START, SigningKey, claims, config, config_allowing};
use crate::security::oauth::token::encode_base64;
use crate::security::oauth::{PACKAGE, fuzz};
use crate::security::tls::{TlsContext, TlsUsage};

const URL: &str = "http://provider.test:8080/keys?tenant=1";
/// The smallest configuration with which a listener starts.
const SMALLEST: [(&str, &str); 3] = [
    ("oauthbearer.jwks.endpoint.url", URL),
    ("oauthbearer.expected.audience", "other, kafka"),
    ("oauthbearer.expected.issuer", "issuer"),
];

fn publish(provider: &Provider, keys: &[Value]) {
    provider.respond("200 OK", &json!({ "keys": keys }).to_string());
}

async fn start(provider: &Provider, more: &[(&str, &str)]) -> Result<OAuthServer, String> {
    let config = config(&[&SMALLEST[..], more].concat());
    OAuthServer::new(&provider.env, &config, &JaasOptions::new(), OtherListeners::default())
        .await
        .map_err(|error| error.to_string())
}

/// A listener that trusts one P-256 key with the id `k`.
async fn listener(more: &[(&str, &str)]) -> (Provider, SigningKey, OAuthServer) {
    let (provider, key) = (Provider::new(), SigningKey::ec("P-256"));
    publish(&provider, &[key.jwk("k")]);
    let server = start(&provider, more).await.unwrap();
    (provider, key, server)
}

/// The principal, or the reason that is logged.
async fn log_in(server: &OAuthServer, token: &str) -> Result<String, String> {
    let mut exchange = server.begin();
    match exchange.step(&first_message(token, &JaasOptions::new())).await.unwrap() {
        ServerStep::Authenticated { principal, .. } => Ok(principal.to_string()),
        ServerStep::Challenge(challenge) => {
            let error = exchange.step(ERROR_ACK).await.err().unwrap();
            assert_eq!((&challenge[..], error.message.as_str()), (INVALID_TOKEN.as_bytes(), INVALID_TOKEN));
            assert!(!error.detail.contains(token), "{error}");
            Err(error.detail)
        }
    }
}

/// CVE-2026-33557: the smallest configuration checks signature, issuer, audience and expiry.
#[tokio::test(start_paused = true)]
async fn invalid_tokens_are_rejected_with_the_smallest_configuration() {
    let (_provider, key, server) = listener(&[]).await;
    let unsigned = |algorithm: &str| {
        let header = json!({ "alg": algorithm, "kid": "k" });
        format!("{}.{}", encode_base64(header.to_string()), encode_base64(claims(&json!({})).to_string()))
    };
    let hmac = Hmac::<sha2::Sha256>::new_from_slice(key.jwk("k").to_string().as_bytes()).unwrap();
    let hmac = encode_base64(hmac.chain_update(unsigned("HS256")).finalize().into_bytes());
    let with = |changes: Value| key.token("k", &changes);
    for (token, why) in [
        (format!("{}.", unsigned("none")), "not signed"),
        (format!("{}.", unsigned("ES256")), "not signed"),
        (format!("{}.{hmac}", unsigned("HS256")), "does not allow the algorithm \"HS256\""),
        (SigningKey::ec("P-256").token("k", &json!({})), "signature does not match"),
        (key.token("other\nkey", &json!({})), "no signing key with kid \"other key\""),
        (key.sign(&json!({ "alg": "ES256", "crit": ["b64"] }), &claims(&json!({}))), "critical"),
        ("opaque-secret".to_owned(), "three sections"),
        ("a".repeat(200_000), "more than the limit"),
        (with(json!({ "iss": "evil" })), "issuer \"evil\""),
        (with(json!({ "iss": null })), "issuer null"),
        (with(json!({ "aud": ["a", "b"] })), "audience"),
        (with(json!({ "aud": null })), "audience null"),
        (with(json!({ "iat": START - 99, "exp": START - 30 })), "expired 30 s ago"),
        (with(json!({ "exp": null })), "no exp claim"),
        (with(json!({ "exp": "never" })), "exp claim is not a time"),
        (with(json!({ "iat": null })), "no iat claim"),
        (with(json!({ "nbf": START + 31 })), "not valid for another 31 s"),
        (with(json!({ "sub": " " })), "no sub claim"),
        (with(json!({ "sub": 7 })), "no sub claim"),
        (with(json!({ "scope": ["a", "a"] })), "duplicated scope"),
    ] {
        let error = log_in(&server, &token).await.unwrap_err();
        assert!(error.contains(why), "{why}: {error}");
        fuzz(token.as_bytes());
    }
    for changes in [
        json!({ "aud": ["a", "kafka"], "scope": "read write" }),
        json!({ "iat": START - 99, "exp": START - 29 }),
        json!({ "nbf": START + 30, "exp": 1e300 }),
    ] {
        assert_eq!(log_in(&server, &with(changes)).await.unwrap(), "User:alice");
    }
}

#[tokio::test(start_paused = true)]
async fn every_key_type_verifies_only_its_own_algorithms() {
    let keys = [
        ("RS256", SigningKey::rsa()),
        ("ES256", SigningKey::ec("P-256")),
        ("ES384", SigningKey::ec("P-384")),
        ("ES512", SigningKey::ec("P-521")),
        ("EdDSA", SigningKey::Ed(Ed25519KeyPair::generate().unwrap())),
    ];
    let rsa = &keys[0].1;
    let restricted = |id: &str, name: &str, value: Value| {
        let mut jwk = rsa.jwk(id);
        jwk[name] = value;
        jwk
    };
    let mut jwks: Vec<Value> = keys.iter().map(|(algorithm, key)| key.jwk(algorithm)).collect();
    jwks.extend([
        restricted("bound", "alg", json!("RS256")),
        restricted("enc", "use", json!("enc")),
        restricted("wrap", "key_ops", json!(["wrapKey"])),
        json!({ "kty": "oct", "kid": "secret", "k": "c2VjcmV0" }),
        json!(7),
    ]);
    let provider = Provider::new();
    publish(&provider, &jwks);
    let server = start(&provider, &[]).await.unwrap();
    let token = |key: &SigningKey, header: Value| key.sign(&header, &claims(&json!({})));
    for (algorithm, key) in &keys {
        for header in [json!({ "alg": algorithm, "kid": algorithm }), json!({ "alg": algorithm })] {
            assert_eq!(log_in(&server, &token(key, header)).await.unwrap(), "User:alice");
        }
    }
    for (id, is_valid) in
        [("RS256", true), ("bound", false), ("enc", false), ("wrap", false), ("ES256", false)]
    {
        let result = log_in(&server, &token(rsa, json!({ "alg": "PS256", "kid": id }))).await;
        assert_eq!(result.is_ok(), is_valid, "{id}: {result:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn empty_and_informal_members_do_not_disable_a_key() {
    let (provider, key) = (Provider::new(), SigningKey::rsa());
    let mut wrapped = key.jwk("k")["n"].as_str().unwrap().to_owned();
    wrapped.insert_str(76, "\r\n");
    let token = key.sign(&json!({ "alg": "RS256", "kid": "k" }), &claims(&json!({})));
    for (name, value, is_valid) in [
        ("alg", json!(""), true),
        ("alg", json!("RSA"), true),
        ("alg", json!("rs256"), true),
        ("use", json!(""), true),
        ("key_ops", json!([]), true),
        ("n", json!(wrapped), true),
        ("alg", json!("ps256"), false),
        ("alg", json!("RSA-OAEP-256"), false),
    ] {
        let mut jwk = key.jwk("k");
        jwk[name] = value.clone();
        publish(&provider, &[jwk, key.jwk("other")]);
        let server = start(&provider, &[]).await.unwrap();
        assert_eq!(log_in(&server, &token).await.is_ok(), is_valid, "{name}={value}");
    }
}

/// CVE-2017-12610: an authorization id cannot name another user.
#[tokio::test(start_paused = true)]
async fn the_principal_is_the_configured_claim_and_the_session_ends_with_the_token() {
    let (_provider, key, server) = listener(&[("oauthbearer.sub.claim.name", "email")]).await;
    let token = key.token("k", &json!({ "email": "a@example.com" }));
    let as_user = |name: &str| format!("n,a={name},\x01auth=Bearer {token}\x01traceId=1\x01\x01");
    let step = server.begin().step(as_user("a@example.com").as_bytes()).await.unwrap();
    let ServerStep::Authenticated { principal, expires_at, .. } = step else { panic!("a challenge") };
    assert_eq!((principal.name(), expires_at), ("a@example.com", Some((START + 3600) * 1000)));
    let error = server.begin().step(as_user("admin").as_bytes()).await.err().unwrap();
    assert!(error.message.contains("authorization id (admin)"), "{error}");

    let mut exchange = server.begin();
    exchange.step(&first_message("junk", &JaasOptions::new())).await.unwrap();
    assert!(exchange.step(as_user("a@example.com").as_bytes()).await.is_err(), "one token per exchange");
}

#[tokio::test(start_paused = true)]
async fn unverified_claims_need_an_explicit_opt_out() {
    let (provider, key, _) = listener(&[]).await;
    for (claim, name) in [("aud", "audience"), ("iss", "issuer")] {
        let (expected, opt_out) =
            (format!("oauthbearer.expected.{name}"), format!("oauthbearer.allow.unverified.{name}"));
        let error = start(&provider, &[(&expected, "")]).await.err().unwrap();
        assert!(error.contains(&expected) && error.contains(&opt_out), "{error}");
        let token = key.token("k", &json!({ claim: "any" }));
        let open = start(&provider, &[(&expected, ""), (&opt_out, "true")]).await.unwrap();
        assert!(log_in(&open, &token).await.is_ok());
        let still_checked = start(&provider, &[(&opt_out, "true")]).await.unwrap();
        assert!(log_in(&still_checked, &token).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn only_classes_that_check_the_signature_are_accepted() {
    let (provider, _, _) = listener(&[]).await;
    let (handler, validator) = ("server.callback.handler.class", "oauthbearer.jwt.validator.class");
    for (key, class, is_accepted) in [
        (handler, "OAuthBearerValidatorCallbackHandler", true),
        (handler, "secured.OAuthBearerValidatorCallbackHandler", true),
        (handler, "internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler", false),
        (validator, "BrokerJwtValidator", true),
        (validator, "ClientJwtValidator", false),
        ("login.callback.handler.class", "Custom", false),
    ] {
        let error = start(&provider, &[(key, &format!("{PACKAGE}{class}"))]).await.err();
        assert_eq!(error.is_none(), is_accepted, "{class}: {error:?}");
        assert!(error.is_none_or(|error| error.contains(key) && error.contains(class)));
    }
    let error = start(&provider, &[("oauthbearer.jwks.endpoint.url", "")]).await.err().unwrap();
    assert!(error.contains("always checks the signature"), "{error}");
}

/// CVE-2025-27817: URLs need the allow-list, and errors contain nothing that was fetched.
#[tokio::test(start_paused = true)]
async fn only_allowed_urls_are_fetched_and_their_content_stays_out_of_errors() {
    let provider = Provider::new();
    for allowed in ["", "*", "http://provider.test:8080/"] {
        let config = config_allowing(&SMALLEST, allowed);
        let error = OAuthServer::new(&provider.env, &config, &JaasOptions::new(), OtherListeners::default())
            .await
            .err()
            .unwrap();
        assert!(error.why.contains("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls="), "{error}");
    }
    assert!(provider.requests().is_empty());
    assert!(start(&provider, &[]).await.err().unwrap().contains("connection refused"));
    for (status, body, why, is_retried) in [
        ("200 OK", "marked", "not JSON", false),
        ("200 OK", r#"{"keys":"marked"}"#, "not a key set", false),
        ("200 OK", r#"{"keys":[{"kty":"marked"}]}"#, "no signing key", false),
        ("302 marked", "", "redirects are not followed", false),
        ("403 marked", "marked", "403", false),
        ("503 marked", "marked", "503", true),
    ] {
        let before = provider.requests().len();
        provider.respond(status, body);
        let error = start(&provider, &[]).await.err().unwrap();
        assert!(error.contains(why) && !error.contains("marked") && !error.contains("tenant"), "{error}");
        assert_eq!(provider.requests().len() - before, if is_retried { 8 } else { 1 }, "{status}");
    }
    assert!(provider.requests()[0].starts_with(&format!("GET {URL}\r\n")));
}

#[tokio::test(start_paused = true)]
async fn an_unknown_key_triggers_a_rate_limited_refresh() {
    let (provider, old, server) = listener(&[]).await;
    let new = SigningKey::ec("P-256");
    publish(&provider, &[new.jwk("new")]);
    assert!(log_in(&server, &new.token("new", &json!({}))).await.is_ok());
    for _ in 0..50 {
        assert!(log_in(&server, &old.token("k", &json!({}))).await.is_err());
        sleep(HTTP_PAUSE / 20).await;
    }
    assert_eq!(provider.requests().len(), 4, "at the start, and after 0, 10 and 20 seconds");
}

#[tokio::test(start_paused = true)]
async fn keys_outlast_an_outage_and_a_revoked_key_is_dropped() {
    let (provider, key, server) = listener(&[("oauthbearer.jwks.endpoint.refresh.ms", "60000")]).await;
    let token = key.token("k", &json!({}));
    provider.respond("500 Oops", "");
    sleep(Duration::from_secs(120)).await;
    assert!((5..20).contains(&provider.requests().len()), "retries back off");
    assert!(log_in(&server, &token).await.is_ok());
    publish(&provider, &[]);
    sleep(Duration::from_secs(11)).await;
    assert!(log_in(&server, &token).await.is_err());
    drop(server);
    provider.env.tasks.ended().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_with_other_logins_starts_while_the_provider_is_down() {
    let (provider, key) = (Provider::new(), SigningKey::ec("P-256"));
    let others = OtherListeners { followed: &[], have_other_logins: true };
    let server =
        OAuthServer::new(&provider.env, &config(&SMALLEST), &JaasOptions::new(), others).await.unwrap();
    let token = key.token("k", &json!({}));
    assert!(log_in(&server, &token).await.unwrap_err().contains("has not been loaded"));
    publish(&provider, &[key.jwk("k")]);
    sleep(Duration::from_secs(11)).await;
    assert_eq!(log_in(&server, &token).await.unwrap(), "User:alice");
}

#[tokio::test(start_paused = true)]
async fn the_key_set_request_has_the_current_token_of_a_file() {
    let (provider, key) = (Provider::new(), SigningKey::ec("P-256"));
    publish(&provider, &[key.jwk("k")]);
    let path = provider.write("token", "first\n");
    let setting = [("oauthbearer.jwks.endpoint.token.file", path.as_str())];
    let server = start(&provider, &setting).await.unwrap();
    provider.write("token", "second");
    assert!(log_in(&server, &key.token("unknown", &json!({}))).await.is_err());
    let requests = provider.requests();
    assert!(
        requests[0].contains("authorization: Bearer first\r\n")
            && requests[0].contains("application/jwk-set+json")
    );
    assert!(requests[1].contains("authorization: Bearer second\r\n"));

    let unlisted = config_allowing(&[&SMALLEST[..], &setting].concat(), URL);
    let error =
        OAuthServer::new(&provider.env, &unlisted, &JaasOptions::new(), OtherListeners::default()).await;
    assert!(error.err().unwrap().why.contains("allowed.files"));
}

#[tokio::test(start_paused = true)]
async fn a_key_set_file_can_be_replaced() {
    let provider = Provider::new();
    let write = |key: &SigningKey, id| {
        provider.write("jwks", &format!("\u{feff}{}\r\n", json!({ "keys": [key.jwk(id)] })))
    };
    let (old, new) = (SigningKey::ec("P-256"), SigningKey::ec("P-256"));
    let url = format!("file://{}", write(&old, "old"));
    let server = start(&provider, &[("oauthbearer.jwks.endpoint.url", &url)]).await.unwrap();
    assert!(log_in(&server, &new.token("new", &json!({}))).await.is_err());
    write(&new, "new");
    assert!(log_in(&server, &new.token("new", &json!({}))).await.is_ok());
    write(&old, "old");
    sleep(Duration::from_secs(6)).await;
    assert!(log_in(&server, &new.token("new", &json!({}))).await.is_err());
}

#[tokio::test]
async fn https_trusts_the_certificates_in_the_jaas_options() {
    let env = Env::os();
    let fixture = |name: &str| format!("{}/../../tests/fixtures/tls/{name}", env!("CARGO_MANIFEST_DIR"));
    let pem = |name: &str| {
        String::from_utf8(read_file(&*env.disk, fixture(name).as_ref(), 1 << 20).unwrap()).unwrap()
    };
    let identity = [("ssl.keystore.key", "server.key"), ("ssl.keystore.certificate.chain", "server.pem")];
    let identity = Layers::new(identity.map(|(key, file)| (key.to_owned(), pem(file))).into());
    let usage = TlsUsage { accepts: true, connects: false, has_sasl: false };
    let tls = TlsContext::new(&env, &ListenerConfig::new(Arc::new(identity), "PROVIDER"), usage).unwrap();
    let socket = env.net.listen("127.0.0.1", 0).await.unwrap();
    let url = format!("https://127.0.0.1:{}/keys", socket.local_addr().unwrap().port());
    let body = json!({ "keys": [SigningKey::ec("P-256").jwk("k")] }).to_string();
    let response = format!(
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n0\r\n\r\n",
        body.len()
    );
    env.tasks.spawn("provider", async move {
        loop {
            let Ok((conn, _)) = tls.accept(socket.accept().await.unwrap()).await else { continue };
            while conn.try_read(&mut [0; 4096]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
                poll_fn(|cx| conn.poll_read_ready(cx)).await.unwrap();
            }
            assert_eq!(conn.try_write(&[IoSlice::new(response.as_bytes())], false).unwrap(), response.len());
            conn.try_flush().unwrap();
        }
    });
    let more = [
        ("oauthbearer.jwks.endpoint.url", url.as_str()),
        ("oauthbearer.jwks.endpoint.retry.backoff.max.ms", "0"),
    ];
    let config = config(&[&SMALLEST[..], &more].concat());
    for (truststore, is_trusted) in [("ca.pem", true), ("other-ca.pem", false)] {
        let options = JaasOptions::from([("ssl.truststore.location".to_owned(), fixture(truststore))]);
        let error = OAuthServer::new(&env, &config, &options, OtherListeners::default()).await.err();
        assert_eq!(error.is_none(), is_trusted, "{error:?}");
        assert!(error.is_none_or(|error| error.why.contains("certificate is not trusted")));
    }
    env.tasks.kill();
}
