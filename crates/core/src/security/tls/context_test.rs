//! Stores, verification and reloads, with the files that keytool and OpenSSL wrote in `tests/fixtures/tls`.

use super::peers_test::{CLIENT, Pairs, SERVER, bytes, config, context, node, path, set, text, trusting};
use super::*;

const INTER_BROKER: TlsUsage = TlsUsage { connects: true, ..SERVER };

fn keystore(name: &str, store_password: &str, key_password: &str) -> Pairs {
    let passwords = [set("ssl.keystore.password", store_password), set("ssl.key.password", key_password)];
    [set("ssl.keystore.location", &path(name)), passwords.concat()].concat()
}

fn start_error(pairs: &[Pairs], usage: TlsUsage) -> String {
    TlsContext::new(&Env::os(), &config(pairs), usage).err().expect("the settings are rejected").to_string()
}

/// The client's and the server's end of a TCP connection.
pub(super) async fn sockets() -> (Box<dyn Conn>, Box<dyn Conn>) {
    let net = Env::os().net;
    let listener = net.listen("127.0.0.1", 0).await.unwrap();
    let client = net.connect("127.0.0.1", listener.local_addr().unwrap().port()).await.unwrap();
    (client, listener.accept().await.unwrap())
}

/// The client's principal, or the errors of the client and the server.
async fn handshake(client: &TlsContext, server: &TlsContext, host: &str) -> Result<Option<String>, String> {
    let (near, far) = sockets().await;
    let connect = async { super::stream_test::read(&*client.connect(near, host).await?, 1).await };
    let accept = async { server.accept(far).await.map(|(_, principal)| principal.map(|it| it.to_string())) };
    match tokio::join!(connect, accept) {
        (Ok(_), Ok(principal)) => Ok(principal),
        (client, server) => {
            let shown = |error: Option<io::Error>| error.map(|e| e.to_string()).unwrap_or_default();
            Err(format!("client: {}; server: {}", shown(client.err()), shown(server.err())))
        }
    }
}

async fn connect(client: &[Pairs], server: &[Pairs]) -> Result<Option<String>, String> {
    handshake(&context(client, CLIENT), &context(server, SERVER), "localhost").await
}

#[track_caller]
fn assert_has(text: &str, expected: &[&str]) {
    assert!(expected.iter().all(|part| text.contains(part)), "expected {expected:?} in: {text}");
    assert!(!text.contains("-secret"), "a password is shown: {text}");
}

fn required() -> Pairs {
    set("ssl.client.auth", "required")
}

#[tokio::test]
async fn key_stores_serve_their_whole_chain() {
    for (name, store_password, key_password) in [
        ("openssl.p12", "store-secret", ""),
        ("openssl-legacy.p12", "store-secret", ""),
        ("openssl-empty-password.p12", "", ""),
        ("openssl-unencrypted.p12", "", ""),
        ("keytool.p12", "store-secret", "store-secret"),
        ("keytool-legacy.p12", "store-secret", ""),
        ("java-key-password.p12", "store-secret", "key-secret"),
        ("keytool.jks", "store-secret", "key-secret"),
    ] {
        let outcome = connect(&[trusting("ca.pem")], &[keystore(name, store_password, key_password)]).await;
        assert_eq!(outcome, Ok(None), "{name}");
    }
}

#[test]
fn trust_stores_yield_their_certificates() {
    let load = |name, password| {
        load_truststore(&Env::os(), &config(&[trusting(name), set("ssl.truststore.password", password)]))
    };
    let ca = load("ca.pem", "").unwrap();
    for name in ["openssl-trust.p12", "keytool-trust.p12", "keytool-trust.jks"] {
        assert_eq!(load(name, "store-secret").unwrap(), ca, "{name}");
    }
    assert_eq!(load("keytool-trust.jks", "").unwrap(), ca);
    assert_has(&load("openssl-trust.p12", "").unwrap_err().to_string(), &["no store password is set"]);
    // The issuers in a key's chain are not trusted.
    for name in ["openssl.p12", "keytool.jks"] {
        assert_eq!(load(name, "store-secret").unwrap(), load("rsa.pem", "").unwrap(), "{name}");
    }
    assert_eq!(load_truststore(&Env::os(), &config(&[])), Ok(None));
}

#[tokio::test]
async fn pem_keys_load_in_every_encoding_and_layout() {
    for name in ["server-sec1.key", "server-aes.key", "server-3des.key", "server-pbes2-3des.key"] {
        for line_break in ["\n", "\r\n", " ", "", "\\n"] {
            let key = set("ssl.keystore.key", &text(name).replace('\n', line_break));
            context(&[node("server"), key, set("ssl.key.password", "key-secret")], INTER_BROKER);
        }
    }
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("utf16.pem");
    let pem =
        ["\u{feff}".to_owned(), text("intermediate.pem"), text("rsa-pkcs1.key"), text("rsa.pem")].concat();
    let utf16: Vec<u8> = pem.encode_utf16().flat_map(u16::to_le_bytes).collect();
    crate::env::disk::replace_file(&*Env::os().disk, &file, &utf16).unwrap();
    let server = set("ssl.keystore.location", file.to_str().unwrap());
    assert_eq!(connect(&[trusting("ca.pem")], &[server]).await, Ok(None));
}

/// CVE-2023-30450: a setting that cannot be honoured stops the start.
#[test]
fn unusable_settings_are_rejected_with_their_name_and_cause() {
    let with = |key, value: &str| [node("server"), set(key, value)].concat();
    let key = |name| with("ssl.keystore.key", &text(name));
    for (pairs, expected) in [
        (
            keystore("openssl.p12", "wrong-secret", ""),
            ["ssl.keystore.location", "store password is incorrect"],
        ),
        (keystore("keytool.jks", "wrong-secret", ""), ["keytool.jks", "store password is incorrect"]),
        (keystore("keytool.jks", "store-secret", ""), ["keytool.jks", "key password is incorrect"]),
        (
            keystore("openssl.p12", "store-secret", "wrong-secret"),
            ["openssl.p12", "key password is incorrect"],
        ),
        (keystore("keytool-trust.jks", "store-secret", ""), ["keytool-trust.jks", "no private key"]),
        (keystore("missing.p12", "", ""), ["missing.p12", "cannot read"]),
        (keystore("odd-name.txt", "", ""), ["odd-name.txt", "not PEM, PKCS12 or JKS"]),
        (trusting("ca.pem"), ["ssl.keystore.location", "has no key store"]),
        (node("weak"), ["1024-bit RSA key", "Reissue"]),
        (key("client.key"), ["ssl.keystore.key", "does not match the certificate CN=broker,O=Test"]),
        (key("server-aes.key"), ["ssl.keystore.key", "no key password is set"]),
        (key("server-traditional.key"), ["traditional encryption", "openssl pkcs8 -topk8"]),
        (with("ssl.keystore.key", "-----BEGIN PRIVATE KEY-----"), ["no END line", "backslash"]),
        (with("ssl.keystore.location", "x"), ["ssl.keystore.key", "set only one"]),
        (with("ssl.keystore.type", "PKCS11"), ["ssl.keystore.type", "not supported"]),
        (with("ssl.engine.factory.class", "com.acme.Ssl"), ["ssl.engine.factory.class", "com.acme.Ssl"]),
        (
            with("listener.name.secure.ssl.client.auth", "true"),
            ["listener.name.secure.ssl.client.auth", "required"],
        ),
        (with("ssl.enabled.protocols", "TLSv1.1"), ["ssl.enabled.protocols", "TLSv1.2"]),
        (
            with("ssl.cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA"),
            ["ssl.cipher.suites", "TLS_AES_256_GCM_SHA384"],
        ),
        (
            [with("ssl.principal.mapping.rules", "RULE:x"), required()].concat(),
            ["ssl.principal.mapping.rules", "Invalid rule"],
        ),
    ] {
        assert_has(&start_error(&[pairs], SERVER), &expected);
    }
}

#[tokio::test]
async fn unusable_settings_that_open_nothing_are_warnings() {
    const ALGORITHM: &str = "ssl.endpoint.identification.algorithm";
    for (key, value) in
        [(ALGORITHM, "none"), ("ssl.protocol", "TLSv1.1"), ("ssl.principal.mapping.rules", "RULE:x")]
    {
        let broker = context(&[node("server"), set(key, value)], INTER_BROKER);
        assert_has(&broker.configs.load().warnings.concat(), &[key]);
        assert_has(
            &handshake(&broker, &broker, "other.test").await.unwrap_err(),
            &["not valid for the host name"],
        );
    }
    assert_has(&start_error(&[set(ALGORITHM, "none")], CLIENT), &[ALGORITHM, "https"]);
}

#[test]
fn corrupt_and_expensive_stores_are_errors() {
    for name in ["openssl-unencrypted.p12", "keytool-trust.jks"] {
        let content = bytes(name);
        assert!(fuzzing::read_store(&content, None));
        for at in (0..content.len()).step_by(41) {
            assert!(!fuzzing::read_store(&content[..at], None), "{name} truncated to {at} bytes");
        }
    }
    let error =
        store::read_trusted(&bytes("openssl.p12"), Some("store-secret"), &mut store::WorkBudget(2047));
    assert_has(&error.unwrap_err(), &["iterations"]);
}

#[tokio::test]
async fn rejected_certificates_are_explained_on_both_sides() {
    for (name, expected) in [
        ("expired", ["expired on Jan  1 00:00:00 2021", "CertificateExpired"]),
        ("untrusted", ["is not trusted", "UnknownCA"]),
        ("self-signed", ["is not trusted", "UnknownCA"]),
        ("sha1", ["signed with SHA-1 or MD5. Reissue", "received fatal alert"]),
    ] {
        assert_has(&connect(&[trusting("ca.pem")], &[node(name)]).await.unwrap_err(), &expected);
        assert_has(&start_error(&[node(name)], INTER_BROKER), &["ssl.keystore.key", expected[0]]);
    }
    for (name, expected) in [
        ("expired", ["expired on", "CertificateExpired"]),
        ("untrusted", ["sent no certificate", "CertificateRequired"]),
        ("server-only", ["extendedKeyUsage", "received fatal alert"]),
    ] {
        assert_has(&connect(&[node(name)], &[node("server"), required()]).await.unwrap_err(), &expected);
    }
}

#[tokio::test]
async fn unusual_certificates_work_between_brokers_over_both_protocols() {
    let chains: serde_json::Value = serde_json::from_str(&text("chains.json")).unwrap();
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let settings = [required(), set("ssl.enabled.protocols", protocol)].concat();
        for name in ["v1", "ca-flag"] {
            let broker = context(&[node(name), settings.clone()], INTER_BROKER);
            assert_eq!(
                handshake(&broker, &broker, "localhost").await,
                Ok(Some("User:CN=localhost".to_owned()))
            );
        }
        for (name, host) in [
            ("version 1 with the subject of its root", "root"),
            ("version 1 with the subject of its issuer", "issuer"),
            ("critical policies", "peer"),
        ] {
            let stores = [
                set("ssl.keystore.key", &text("server.key")),
                set("ssl.keystore.certificate.chain", chains[name]["chain"].as_str().unwrap()),
                set("ssl.truststore.certificates", chains[name]["trust"].as_str().unwrap()),
            ];
            let broker = context(&[stores.concat(), settings.clone()], INTER_BROKER);
            assert_eq!(
                handshake(&broker, &broker, host).await,
                Ok(Some(format!("User:CN={host}"))),
                "{name}"
            );
        }
    }
}

#[test]
fn a_certificate_without_its_private_key_is_rejected() {
    use rustls::pki_types::pem::PemObject as _;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    use rustls::sign::{CertifiedKey, SingleCertAndKey};

    let key = PrivateKeyDer::from_pem_slice(&bytes("client.key")).unwrap();
    let key = rustls::crypto::aws_lc_rs::sign::any_supported_type(&key).unwrap();
    let chain = vec![CertificateDer::from_pem_slice(&bytes("v1.pem")).unwrap()];
    let mismatched = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key)));
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let (env, config) =
            (Env::os(), config(&[node("v1"), required(), set("ssl.enabled.protocols", protocol)]));
        let build = || Inputs::read(&env, &config, INTER_BROKER).unwrap().build(&env).unwrap();
        let (good, mut bad) = (build(), build());
        Arc::make_mut(&mut bad.server).cert_resolver = mismatched.clone();
        Arc::make_mut(&mut bad.client).client_auth_cert_resolver = mismatched.clone();
        for (client, server) in [(&good, &bad), (&bad, &good)] {
            assert_has(
                &client.check_connects_to(server).unwrap_err(),
                &["handshake signature does not match"],
            );
        }
    }
}

#[tokio::test]
async fn host_names_are_checked_as_in_java() {
    let client = context(&[trusting("ca.pem")], CLIENT);
    for (name, host, is_accepted) in [
        ("server", "127.0.0.1", true),
        ("server", "other.test", false),
        ("server", "broker", false),
        ("more-names", "node-1.kafka.test", true),
        ("no-san", "LOCALHOST", true),
        ("no-san", "other.test", false),
        ("no-san", "127.0.0.1", false),
    ] {
        let outcome = handshake(&client, &context(&[node(name)], SERVER), host).await;
        assert_eq!(outcome.is_ok(), is_accepted, "{name} for {host}: {outcome:?}");
        if let Err(error) = outcome {
            assert_has(&error, &["not valid for the host name", host]);
        }
    }
    let unchecked = set("ssl.endpoint.identification.algorithm", "");
    let client = context(&[trusting("ca.pem"), unchecked], CLIENT);
    assert_eq!(handshake(&client, &context(&[node("server")], SERVER), "other.test").await, Ok(None));
    assert!(handshake(&client, &context(&[node("untrusted")], SERVER), "localhost").await.is_err());
}

#[tokio::test]
async fn a_certificate_in_the_trust_store_is_trusted_but_cannot_issue_others() {
    let openssl = [node("self-signed"), trusting("self-signed.pem"), required()];
    let store = "keytool-self-signed.jks";
    let keytool = [
        keystore(store, "store-secret", ""),
        trusting(store),
        set("ssl.truststore.password", "store-secret"),
        required(),
    ];
    for pairs in [&openssl[..], &keytool[..]] {
        assert_eq!(connect(pairs, pairs).await, Ok(Some("User:CN=localhost".to_owned())));
    }
    assert_has(&connect(&[trusting("expired.pem")], &[node("expired")]).await.unwrap_err(), &["expired on"]);
    let server = [node("server"), trusting("client.pem"), required()];
    assert!(connect(&[node("client")], &server).await.is_ok());
    assert_has(
        &connect(&[node("signed-by-client")], &server).await.unwrap_err(),
        &["server: the peer's certificate is not accepted", "CN=Alice,OU=Apps,O=Test,C=US is not a CA"],
    );
}

#[tokio::test]
async fn the_principal_is_the_mapped_subject_in_javas_form() {
    let java = format!("User:{}", text("odd-name.txt").trim_end_matches('\n'));
    assert_eq!(connect(&[node("odd-name")], &[node("server"), required()]).await, Ok(Some(java)));
    let rules = set("listener.name.secure.ssl.principal.mapping.rules", "RULE:^CN=(.*?),OU=Apps,.*$/$1/L");
    let server = [node("server"), set("ssl.client.auth", "requested"), rules];
    assert_eq!(connect(&[node("client")], &server).await, Ok(Some("User:alice".to_owned())));
    assert_eq!(connect(&[trusting("ca.pem")], &server).await, Ok(None));
    assert_has(&connect(&[node("server")], &server).await.unwrap_err(), &["no rule", "CN=broker,O=Test"]);
    assert!(connect(&[node("expired")], &server).await.is_err());
}

#[tokio::test]
async fn sasl_listeners_ask_for_a_certificate_only_with_the_listener_prefix() {
    let client = context(&[trusting("ca.pem")], CLIENT);
    for (key, is_accepted) in [("ssl.client.auth", true), ("listener.name.secure.ssl.client.auth", false)] {
        let server = context(&[node("server"), set(key, "required")], TlsUsage { has_sasl: true, ..SERVER });
        assert_eq!(handshake(&client, &server, "localhost").await.is_ok(), is_accepted, "{key}");
    }
}

#[tokio::test]
async fn protocols_and_cipher_suites_limit_the_handshake() {
    let protocols = |names| set("ssl.enabled.protocols", names);
    let suites = |names| set("ssl.cipher.suites", names);
    let tls12_suite = "TLS_RSA_WITH_AES_128_CBC_SHA,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    for (client, server, is_accepted) in [
        (protocols("TLSv1.2"), protocols("TLSv1.2,TLSv1.1,TLSv1"), true),
        (protocols("TLSv1.2"), protocols("TLSv1.3"), false),
        (set("ssl.protocol", "TLSv1.2"), protocols("TLSv1.3"), false),
        (protocols("TLSv1.3"), set("ssl.protocol", "TLSv1.2"), true),
        (Vec::new(), suites(tls12_suite), true),
        (protocols("TLSv1.3"), suites(tls12_suite), false),
        (suites("TLS_AES_128_GCM_SHA256"), suites("TLS_AES_256_GCM_SHA384"), false),
    ] {
        let outcome =
            connect(&[node("client"), client.clone()], &[node("server"), required(), server.clone()]).await;
        assert_eq!(outcome.is_ok(), is_accepted, "{client:?} to {server:?}: {outcome:?}");
    }
}

#[tokio::test]
async fn a_reload_follows_the_file_and_survives_a_broken_one() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.pem");
    let write =
        |pem: String| crate::env::disk::replace_file(&*Env::os().disk, &file, pem.as_bytes()).unwrap();
    let pairs = [set("ssl.keystore.location", file.to_str().unwrap())];
    write(text("server.key") + &text("server.pem"));
    let (client, server) = (context(&[trusting("ca.pem")], CLIENT), context(&pairs, SERVER));
    assert_eq!(server.reload(&config(&pairs)), Ok(false));
    write(text("server.key"));
    assert!(server.reload(&config(&pairs)).is_err());
    assert!(handshake(&client, &server, "localhost").await.is_ok());
    write(text("server.key") + &text("more-names.pem"));
    assert_eq!(server.validate(&config(&pairs)), Ok(()));
    assert!(handshake(&client, &server, "a.kafka.test").await.is_err());
    assert_eq!(server.reload(&config(&pairs)), Ok(true));
    assert!(handshake(&client, &server, "a.kafka.test").await.is_ok());
}

#[test]
fn a_reload_keeps_the_names_and_the_connections_between_nodes() {
    let server = context(&[node("more-names")], INTER_BROKER);
    let error = |pairs: &[Pairs]| server.validate(&config(pairs)).unwrap_err().to_string();
    let (dn, san) = (set("ssl.allow.dn.changes", "true"), set("ssl.allow.san.changes", "true"));
    assert_has(&error(&[node("server")]), &["SubjectAltNames do not match", "DNS:*.kafka.test"]);
    assert_has(&error(&[node("renamed"), san.clone()]), &["DistinguishedName does not match"]);
    assert_has(&error(&[node("untrusted"), trusting("other-ca.pem"), san.clone()]), &["could not connect"]);
    assert_has(
        &error(&[node("more-names"), set("ssl.truststore.location", "")]),
        &["Cannot remove the SSL truststore"],
    );
    assert_eq!(server.reload(&config(&[node("renamed"), dn, san])), Ok(true));
}

#[test]
fn a_node_that_only_connects_keeps_trusting_the_ca_of_its_certificate() {
    let broker = context(&[node("server")], CLIENT);
    let error = broker.validate(&config(&[node("server"), trusting("other-ca.pem")])).unwrap_err();
    assert_has(&error.to_string(), &["could not connect"]);
    assert_eq!(broker.validate(&config(&[node("more-names")])), Ok(()));
    let renewed = [node("untrusted"), trusting("other-ca.pem")];
    assert_has(&broker.validate(&config(&renewed)).unwrap_err().to_string(), &["could not connect"]);
    assert_eq!(broker.reload(&config(&renewed)), Ok(true));
    let without_certificate = context(&[trusting("ca.pem")], CLIENT);
    assert_eq!(without_certificate.validate(&config(&[trusting("other-ca.pem")])), Ok(()));
}

#[test]
fn an_expired_certificate_can_be_replaced_between_nodes() {
    struct TestClock(parking_lot::Mutex<i64>);
    impl crate::env::Clock for TestClock {
        fn now(&self) -> i64 {
            *self.0.lock()
        }
    }
    let clock = Arc::new(TestClock(1_600_000_000_000.into()));
    let env = Env { clock: clock.clone(), ..Env::os() };
    let server = TlsContext::new(&env, &config(&[node("expired")]), INTER_BROKER).unwrap();
    *clock.0.lock() = 1_700_000_000_000;
    assert_eq!(server.reload(&config(&[node("server")])), Ok(true));
}

#[test]
fn only_certificates_in_use_are_reported_before_they_expire() {
    // The start of 2021 and of 2120.
    const EXPIRED: i64 = 1_609_459_200;
    const VALID: i64 = 4_733_510_400;
    const DAY: i64 = 86_400;
    let expiring = |context: &TlsContext, now| {
        let found = context.expiring_certificates(now);
        found.iter().map(|it| (it.subject.contains("Test CA"), it.breaks_handshakes)).collect::<Vec<_>>()
    };
    let old = context(&[node("expired")], SERVER);
    assert_eq!(expiring(&old, EXPIRED - 15 * DAY), []);
    assert_eq!(expiring(&old, EXPIRED - 13 * DAY), [(false, false)]);
    assert!(old.reload(&config(&[node("server"), set("ssl.keystore.location", "missing")])).is_err());
    assert_eq!(expiring(&old, EXPIRED + 1), [(false, true)]);

    let unused = context(&[node("server"), trusting("expired.pem")], SERVER);
    assert_eq!(expiring(&unused, EXPIRED + 1), []);
    assert_eq!(expiring(&context(&[node("server")], SERVER), VALID - DAY), [(false, false), (true, false)]);
}

#[test]
fn a_certificate_that_is_not_valid_yet_breaks_handshakes() {
    // The start of 2020.
    const VALID_FROM: i64 = 1_577_836_800;
    let server = context(&[node("server")], SERVER);
    let found = server.expiring_certificates(VALID_FROM - 1);
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].breaks_handshakes && !found[0].has_expired, "{found:?}");
    assert!(found[0].valid_from.as_ref().is_some_and(|date| date.contains("2020")), "{found:?}");
    assert!(server.expiring_certificates(VALID_FROM).is_empty());
}

fn load_truststore(
    env: &Env,
    config: &ListenerConfig,
) -> Result<Option<Vec<rustls::pki_types::CertificateDer<'static>>>, SecurityConfigError> {
    super::source::Source::truststore(env, config)?.map(|source| source.trusted()).transpose()
}
