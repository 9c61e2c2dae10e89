//! Logins from configuration to principal, with this crate's client against its server.
#![allow(clippy::unwrap_used)]

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::mechanism::{AuthenticationError, ServerStep};
use super::scram::ScramHash;
use super::secret::Secret;
use super::*;
use crate::config::Layers;
use crate::config::layers::Props;
use crate::env::disk::replace_file;
use crate::metadata::MetadataDelta;
use crate::schema::metadata::{DelegationTokenRecord, MetadataRecord, UserScramCredentialRecord};
use crate::security::Principal;
use crate::types::Ms;

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
const PLAIN_KEY: &str = "listener.name.client.plain.sasl.jaas.config";
const ENABLED: &str = "sasl.enabled.mechanisms";
const HASHES: [ScramHash; 2] = [ScramHash::Sha256, ScramHash::Sha512];

pub(super) fn user_record(name: &str, hash: ScramHash, password: &str) -> MetadataRecord {
    let keys = hash.derive(&Secret::new(password), b"salt", NonZeroU32::new(4096).unwrap());
    MetadataRecord::UserScramCredential(UserScramCredentialRecord {
        name: name.to_owned(),
        mechanism: hash.code(),
        salt: Bytes::from_static(b"salt"),
        stored_key: Bytes::copy_from_slice(keys.stored_key.expose()),
        server_key: Bytes::copy_from_slice(keys.server_key.expose()),
        iterations: 4096,
    })
}

pub(super) fn image_of(records: &[MetadataRecord]) -> Arc<ArcSwap<MetadataImage>> {
    let mut image = MetadataImage::empty();
    for record in records {
        image.apply(record, &mut MetadataDelta::default()).unwrap();
    }
    Arc::new(ArcSwap::from_pointee(image))
}

fn props(pairs: &[(&str, &str)]) -> Props {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn listener(pairs: &[(&str, &str)]) -> ListenerConfig {
    ListenerConfig::new(Arc::new(Layers::new(props(pairs))), "CLIENT")
}

/// A listener whose `KAFKA_OPTS` name a JAAS file with this content, and set the property `pw`.
fn listener_with_file(content: &[u8], pairs: &[(&str, &str)]) -> (ListenerConfig, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("jaas.conf");
    replace_file(&*Env::os().disk, &path, content).unwrap();
    let system = props(&[("java.security.auth.login.config", path.to_str().unwrap()), ("pw", "expanded")]);
    let layers = Layers::new(props(pairs)).with_system_properties(system);
    (ListenerConfig::new(Arc::new(layers), "CLIENT"), dir)
}

async fn start(config: &ListenerConfig) -> Result<Arc<SaslServer>, SecurityConfigError> {
    SaslServer::new(&Env::os(), config, image_of(&[])).await
}

async fn start_error(config: &ListenerConfig) -> String {
    start(config).await.err().expect("the start fails").to_string()
}

type Outcome = Result<(Principal, Option<Ms>), AuthenticationError>;

async fn login_as(server: &SaslServer, mechanism: &str, config: &ListenerConfig) -> Outcome {
    let client = client(&Env::os(), config, mechanism).await.unwrap();
    let (mut ours, mut message) = client.begin("localhost").await.unwrap();
    let mut theirs = server.begin(mechanism).unwrap();
    loop {
        match theirs.step(&message).await? {
            ServerStep::Challenge(challenge) => message = ours.step(&challenge).unwrap().unwrap(),
            ServerStep::Authenticated { response, principal, expires_at } => {
                assert_eq!(ours.step(&response).unwrap(), None);
                return Ok((principal, expires_at));
            }
        }
    }
}

async fn login(server: &SaslServer, mechanism: &str, options: &str) -> Outcome {
    let key = format!("listener.name.client.{}.sasl.jaas.config", mechanism.to_lowercase());
    let module = if mechanism == "PLAIN" { PLAIN } else { SCRAM };
    login_as(server, mechanism, &listener(&[(&key, &format!("{module} {options};"))])).await
}

/// CVE-2021-38153: an unknown user and a wrong password read the same.
#[tokio::test]
async fn each_mechanism_accepts_only_the_right_password() {
    const USER: &str = "a=2C,ü";
    let jaas = format!("{PLAIN} \"user_{USER}\"=\"pässword\";");
    let config = listener(&[(ENABLED, "SCRAM-SHA-512, PLAIN,SCRAM-SHA-256,PLAIN"), (PLAIN_KEY, &jaas)]);
    let image = image_of(&HASHES.map(|hash| user_record(USER, hash, "pässword")));
    let server = SaslServer::new(&Env::os(), &config, image).await.unwrap();
    assert_eq!(server.mechanisms(), ["SCRAM-SHA-512", "PLAIN", "SCRAM-SHA-256"]);
    assert!(server.begin("OAUTHBEARER").is_none());

    for mechanism in server.mechanisms() {
        let attempt = async |user: &str, password: &str| {
            login(&server, &mechanism, &format!("username=\"{user}\" password={password}")).await
        };
        assert_eq!(attempt(USER, "pässword").await.unwrap(), (Principal::user(USER), None));
        let wrong = attempt(USER, "hunter2").await.unwrap_err();
        let unknown = attempt("bob\\nERROR", "pässword").await.unwrap_err();
        let expected = match mechanism.as_str() {
            "PLAIN" => "Authentication failed: Invalid username or password".to_owned(),
            _ => format!(
                "Authentication failed during authentication due to invalid credentials with SASL mechanism {mechanism}"
            ),
        };
        assert_eq!([&wrong.message, &unknown.message], [&expected; 2]);
        assert!(wrong.detail.contains("wrong password") && !wrong.detail.contains("hunter2"), "{wrong}");
        assert!(unknown.detail.contains(r#""bob\nERROR""#), "{unknown}");
    }
}

/// CVE-2017-12610.
#[tokio::test]
async fn plain_rejects_malformed_messages_and_a_foreign_authorization_id() {
    let jaas = format!("{PLAIN} user_alice=secret user_admin=other user_nobody=\"\";");
    let server = start(&listener(&[(ENABLED, "PLAIN"), (PLAIN_KEY, &jaas)])).await.unwrap();
    assert!(server.begin("PLAIN").unwrap().step(b"alice\0alice\0secret").await.is_ok());
    for (message, expected) in [
        (&b"admin\0alice\0secret"[..], "different from username"),
        (b"", "expected 3 tokens, got 1"),
        (b"\0alice\0secret\0\0", "expected 3 tokens, got 4"),
        (b"\0\0secret", "username not specified"),
        (b"\0nobody\0", "password not specified"),
        (b"\0alice\0\xff", "not UTF-8"),
    ] {
        let error = server.begin("PLAIN").unwrap().step(message).await.err().expect(expected);
        assert!(error.message.ends_with(expected), "{error}");
    }
}

#[tokio::test]
async fn a_delegation_token_logs_its_owner_in_until_it_expires_or_is_removed() {
    let env = Env::os();
    let later = env.clock.now() + 3_600_000;
    let token = |id: &str, expiration_timestamp| {
        MetadataRecord::DelegationToken(DelegationTokenRecord {
            owner: "User:alice".into(),
            token_id: id.into(),
            max_timestamp: later + 1,
            expiration_timestamp,
            ..DelegationTokenRecord::default()
        })
    };
    let config = listener(&[(ENABLED, "SCRAM-SHA-256,SCRAM-SHA-512"), ("delegation.token.secret.key", "k")]);
    let key = TokenKey::from_config(config.layers()).unwrap();
    let options = |id: &str, hmac_of: &str, is_token: bool| {
        format!("username={id} password=\"{}\" tokenauth={is_token}", STANDARD.encode(key.hmac(hmac_of)))
    };
    for mechanism in HASHES.map(ScramHash::mechanism_name) {
        let image = image_of(&[token("live", later), token("old", 1)]);
        let server = SaslServer::new(&env, &config, Arc::clone(&image)).await.unwrap();
        let cause =
            async |server, options: String| login(server, mechanism, &options).await.unwrap_err().detail;

        let (principal, expires_at) =
            login(&server, mechanism, &options("live", "live", true)).await.unwrap();
        assert_eq!((&**principal.text(), principal.is_token_authenticated), ("User:alice", true));
        assert_eq!(expires_at, Some(later));
        assert!(cause(&server, options("live", "old", true)).await.contains("wrong password"));
        assert!(cause(&server, options("live", "live", false)).await.contains("no credential"));
        assert!(cause(&server, options("old", "old", true)).await.contains("expired"));

        let disabled =
            SaslServer::new(&env, &listener(&[(ENABLED, mechanism)]), Arc::clone(&image)).await.unwrap();
        assert!(cause(&disabled, options("live", "live", true)).await.contains("secret.key is not set"));
        // The cached keys must not outlive the token.
        image.store(Arc::new(MetadataImage::empty()));
        assert!(cause(&server, options("live", "live", true)).await.contains("unknown token"));
    }
}

#[tokio::test]
async fn the_property_precedes_the_listeners_section_which_precedes_the_global_one() {
    let module =
        |user: &str| format!("{PLAIN} username={user} password=\"expanded\" user_{user}=\"${{pw}}\";");
    let global = format!("Client {{ zk.Digest required; }};\nKafkaServer {{ {} }};", module("global"));
    let both = format!("{global}\nclient.KafkaServer {{ {} }};", module("section"));
    let property = module("property").replace("${pw}", "expanded");
    for (file, key, user) in [
        (&both, PLAIN_KEY, "property"),
        (&both, "listener.name.client.sasl.jaas.config", "section"),
        (&global, "sasl.jaas.config", "global"),
    ] {
        let (config, _dir) = listener_with_file(file.as_bytes(), &[(ENABLED, "PLAIN"), (key, &property)]);
        let server = start(&config).await.unwrap();
        assert_eq!(login_as(&server, "PLAIN", &config).await.unwrap().0, Principal::user(user));
    }
}

#[tokio::test]
async fn a_utf16_file_with_several_modules_is_merged_in_order() {
    let text = format!(
        "\u{feff}KafkaServer {{\r\n com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true;\r\n \
         {SCRAM};\r\n {PLAIN} user_a=\"ä\";\r\n {PLAIN} user_a=2 user_b=3;\r\n}};\r\n"
    );
    let content: Vec<u8> = text.into_bytes();
    let (config, _dir) = listener_with_file(&content, &[(ENABLED, "PLAIN,SCRAM-SHA-256")]);
    let server = start(&config).await.unwrap();
    assert!(login(&server, "PLAIN", "username=a password=ä").await.is_ok());
    assert!(login(&server, "PLAIN", "username=a password=2").await.is_err());
    assert!(login(&server, "PLAIN", "username=b password=3").await.is_ok());
}

/// CVE-2023-25194, CVE-2025-27818, CVE-2025-27819.
#[tokio::test]
async fn unknown_login_modules_stop_the_start_by_name() {
    for class in [
        "com.sun.security.auth.module.JndiLoginModule",
        "com.sun.security.auth.module.LdapLoginModule",
        "com.example.PlainLoginModule",
    ] {
        let module = format!("{class} required password=hunter2;");
        let file = format!("KafkaServer {{ {PLAIN}; {module} }};");
        let (from_file, _dir) = listener_with_file(file.as_bytes(), &[(ENABLED, "SCRAM-SHA-256")]);
        for config in [listener(&[(ENABLED, "PLAIN"), (PLAIN_KEY, &module)]), from_file] {
            let error = start_error(&config).await;
            assert!(error.contains(class) && !error.contains("hunter2"), "{error}");
        }
    }
}

#[tokio::test]
async fn an_incomplete_jaas_configuration_stops_the_start() {
    let error = start_error(&listener(&[(ENABLED, "PLAIN"), ("sasl.jaas.config", "x")])).await;
    assert!(error.contains(PLAIN_KEY) && error.contains("sasl.jaas.config is ignored"), "{error}");
    for (jaas, expected) in [
        (format!("{SCRAM};"), "has no org.apache.kafka.common.security.plain"),
        (format!("{PLAIN}; {PLAIN};"), "contains 2 login modules"),
        (String::new(), "contains 0 login modules"),
    ] {
        let error = start_error(&listener(&[(ENABLED, "PLAIN"), (PLAIN_KEY, &jaas)])).await;
        assert!(error.contains(PLAIN_KEY) && error.contains(expected), "{error}");
    }

    let file = format!("KafkaServer {{\n{PLAIN} user_a=\"${{hunter2}}\"; }};");
    let (config, dir) = listener_with_file(file.as_bytes(), &[(ENABLED, "PLAIN")]);
    let error = start_error(&config).await;
    assert!(error.contains("jaas.conf: line 2") && !error.contains("hunter2"), "{error}");
    drop(dir);
    assert!(start_error(&config).await.contains("cannot be read"));

    let config = listener(&[(PLAIN_KEY, &format!("{PLAIN} username=a;"))]);
    assert!(client(&Env::os(), &config, "PLAIN").await.err().unwrap().why.contains("username and password"));
}

#[tokio::test]
async fn custom_classes_stop_the_start_by_name() {
    const KAFKA: &str = "org.apache.kafka.common.security";
    let with = |key: &str, class: &str| listener(&[(ENABLED, "SCRAM-SHA-256"), (key, class)]);
    for name in ["server.callback.handler", "client.callback.handler", "login.callback.handler", "login"] {
        for prefix in ["", "listener.name.client.", "listener.name.client.scram-sha-256."] {
            let key = format!("{prefix}sasl.{name}.class");
            let error = start(&with(&key, "com.example.Ldap")).await.err().expect(&key);
            assert!(error.key == key && error.why.contains("com.example.Ldap"), "{error}");
        }
    }
    let key = "listener.name.client.scram-sha-256.sasl.server.callback.handler.class";
    assert!(start(&with(key, &format!("{KAFKA}.scram.internals.ScramServerCallbackHandler"))).await.is_ok());
    let oauth = format!("{KAFKA}.oauthbearer.OAuthBearerValidatorCallbackHandler");
    assert!(start(&with(key, &oauth)).await.is_err());
    assert!(start(&with("sasl.server.callback.handler.class", &oauth)).await.is_ok());
}

#[cfg(feature = "gssapi")]
#[tokio::test]
async fn gssapi_settings_that_cannot_work_stop_the_start() {
    const KEY: &str = "listener.name.client.gssapi.sasl.jaas.config";
    const RULES: &str = "sasl.kerberos.principal.to.local.rules";
    let error = start_error(&listener(&[])).await;
    assert!(error.contains("Krb5LoginModule") && error.contains(ENABLED), "{error}");
    let module = |options: &str| format!("com.sun.security.auth.module.Krb5LoginModule required {options};");
    for (options, expected) in
        [("useTicketCache=true principal=\"k/h\"", "keyTab"), ("useKeyTab=true keyTab=\"/k\"", "principal")]
    {
        let error = start(&listener(&[(KEY, &module(options))])).await.err().unwrap();
        assert!(error.key == KEY && error.why.contains(expected), "{error}");
    }
    let complete = module("useKeyTab=true keyTab=\"/k\" principal=\"k/h\" serviceName=\"a\"");
    assert_eq!(start(&listener(&[(KEY, &complete), (RULES, "RULE:x")])).await.err().unwrap().key, RULES);
    let conflicting = listener(&[(KEY, &complete), ("sasl.kerberos.service.name", "b")]);
    assert!(client(&Env::os(), &conflicting, "GSSAPI").await.err().unwrap().why.contains("Conflicting"));
}

#[tokio::test]
async fn oauthbearer_for_unsigned_tokens_is_never_offered() {
    const KEY: &str = "listener.name.client.oauthbearer.sasl.jaas.config";
    let module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";
    let (unsigned, incomplete) =
        (format!("{module} unsecuredLoginStringClaim_sub=admin;"), format!("{module};"));
    for jaas in [&unsigned, &incomplete] {
        let server = start(&listener(&[(ENABLED, "OAUTHBEARER,SCRAM-SHA-256"), (KEY, jaas)])).await.unwrap();
        assert_eq!(server.mechanisms(), ["SCRAM-SHA-256"]);
        assert!(server.begin("OAUTHBEARER").is_none());
        let error = start(&listener(&[(ENABLED, "OAUTHBEARER"), (KEY, jaas)])).await.err().unwrap();
        assert_eq!(error.key, "sasl.oauthbearer.jwks.endpoint.url");
    }
}

#[tokio::test]
async fn a_mechanism_that_is_not_set_up_is_left_out_while_another_remains() {
    const LEFTOVERS: &str = "PLAIN,GSSAPI,OAUTHBEARER,NTLM";
    let (file, all) = (format!("KafkaServer {{ {SCRAM}; }};"), format!("{LEFTOVERS},SCRAM-SHA-512"));
    let (config, _dir) = listener_with_file(file.as_bytes(), &[(ENABLED, &all)]);
    assert_eq!(start(&config).await.unwrap().mechanisms(), ["SCRAM-SHA-512"]);
    assert!(start_error(&listener(&[(ENABLED, LEFTOVERS)])).await.contains(PLAIN_KEY));

    let module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;";
    let jaas = ("listener.name.client.oauthbearer.sasl.jaas.config", module);
    for in_use in [
        ("sasl.oauthbearer.jwks.endpoint.url", "file:/missing"),
        ("listener.name.client.oauthbearer.sasl.server.callback.handler.class", "com.example.Mine"),
        ("listener.name.client.plain.sasl.server.callback.handler.class", "com.example.Mine"),
    ] {
        assert!(start(&listener(&[(ENABLED, &all), jaas, in_use])).await.is_err(), "{in_use:?}");
    }
}

#[tokio::test]
async fn an_unknown_mechanism_is_rejected_with_the_key_to_set() {
    for (mechanisms, expected) in [("NTLM", "NTLM"), ("plain", "\"plain\""), ("", "no mechanism")] {
        let key = "listener.name.client.sasl.enabled.mechanisms";
        let error = start(&listener(&[(key, mechanisms)])).await.err().unwrap();
        assert!(error.key == key && error.why.contains(expected), "{error}");
    }
    for (controllers, key) in
        [("CLIENT", "sasl.mechanism.controller.protocol"), ("OTHER", "sasl.mechanism.inter.broker.protocol")]
    {
        let config = listener(&[("controller.listener.names", controllers)]);
        assert_eq!(client(&Env::os(), &config, "NTLM").await.err().unwrap().key, key);
    }
}

#[tokio::test]
async fn session_lifetime_and_message_size_follow_the_prefixes() {
    let server = start(&listener(&[
        (ENABLED, "SCRAM-SHA-256,SCRAM-SHA-512"),
        ("connections.max.reauth.ms", "5000"),
        ("listener.name.client.scram-sha-512.connections.max.reauth.ms", "0"),
    ]))
    .await
    .unwrap();
    assert_eq!(HASHES.map(|hash| server.max_reauth_ms(hash.mechanism_name())), [Some(5000), None]);
    assert_eq!(server.receive_bytes_max(), 524_288);
}

#[test]
fn the_fuzz_properties_hold_for_well_formed_input() {
    fuzz::jaas(format!("KafkaServer {{ {PLAIN} a=\"\\\\${{b}}\"; }};\r\n").as_bytes());
    for input in [&b"\0a\0b"[..], b"n,,n=a,r=x\nc=biws,r=x,p=AAAA", b"r=x,s=AAAA,i=4096\nv=AAAA"] {
        fuzz::messages(input);
    }
}
