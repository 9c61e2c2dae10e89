//! Marked secrets pass through a real node at the most verbose log level, and appear in no output.

use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterUserScramCredentialsRequest, CreateDelegationTokenRequest,
    DescribeConfigsRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
    IncrementalAlterConfigsRequest, RenewDelegationTokenRequest, SaslAuthenticateRequest,
    SaslHandshakeRequest, alter_configs_request, incremental_alter_configs_request,
};
use ottla::node::READY_LINE;
use ottla::types::ErrorCode;

use super::OTTLA;
use super::raw_clients::{Client, until};

/// Every secret contains this.
const MARK: &str = "MARKED";
const BROKER_RESOURCE: i8 = 4;

fn properties(dir: &Path) -> String {
    let (dir, fixtures) = (dir.display(), concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tls"));
    format!(
        r#"process.roles=broker,controller
        node.id=1
        log.dirs={dir}/data
        controller.quorum.voters=1@localhost:0
        controller.listener.names=CONTROLLER
        listeners=CLIENTS://127.0.0.1:0,SSL://127.0.0.1:0,CONTROLLER://127.0.0.1:0
        listener.security.protocol.map=CLIENTS:SASL_PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT
        inter.broker.listener.name=CLIENTS
        sasl.mechanism.inter.broker.protocol=PLAIN
        sasl.enabled.mechanisms=PLAIN,OAUTHBEARER
        listener.name.clients.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
            username="admin" password="MARKED-admin" user_admin="MARKED-admin" user_guest="MARKED-guest";
        listener.name.clients.oauthbearer.sasl.jaas.config=\
            org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required clientSecret="MARKED-client";
        sasl.oauthbearer.jwks.endpoint.url=file:{dir}/jwks
        sasl.oauthbearer.expected.issuer=issuer
        sasl.oauthbearer.expected.audience=kafka
        ssl.keystore.location={fixtures}/keytool.p12
        ssl.keystore.password=store-secret
        authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
        super.users=User:admin;User:ANONYMOUS
        delegation.token.secret.key=${{env:SECRET_KEY}}
        connection.failed.authentication.delay.ms=0
        config.providers=env
        config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
        config.providers.env.param.allowlist.pattern=SECRET_.*
        some.plugin.secret=MARKED-unknown
        MIIEvQIBADANMARKEDBgkqhkiG9w0BAQEFAASC"#
    )
}

/// Runs commands with one configuration, and collects all their output in one file.
struct Machine(tempfile::TempDir);

struct Node(Child);

impl Drop for Node {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

impl Machine {
    fn new() -> Machine {
        let machine = Machine(tempfile::tempdir().unwrap());
        std::fs::write(machine.path("server.properties"), properties(machine.0.path())).unwrap();
        let key = format!(
            r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","x":"{}"}}]}}"#,
            URL_SAFE_NO_PAD.encode([9; 32])
        );
        std::fs::write(machine.path("jwks"), key).unwrap();
        machine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let output = std::fs::File::options().create(true).append(true).open(self.path("output")).unwrap();
        let allowed =
            format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=file:{}", self.path("jwks").display());
        let mut command = Command::new(OTTLA);
        command.args(arguments).arg("--config").arg(self.path("server.properties"));
        command.env("OTTLA_LOG", "trace").env("KAFKA_OPTS", allowed);
        command.envs([
            ("SECRET_KEY", "MARKED-key"),
            ("SECRET_FREE", "MARKED-free"),
            ("SECRET_STORE", "store-secret"),
            ("OTHER", "MARKED-other"),
        ]);
        command.stdin(Stdio::null()).stdout(output.try_clone().unwrap()).stderr(output);
        command
    }

    fn output(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.path("output")).unwrap()).into_owned()
    }

    /// Returns the node and the port of its SASL listener.
    fn start(&self) -> (Node, u16) {
        let mut node = Node(self.command(&["start"]).spawn().unwrap());
        until(|| {
            assert!(node.0.try_wait().unwrap().is_none(), "{}", self.output());
            self.output().contains(READY_LINE)
        });
        let output = self.output();
        let (_, rest) = output.rsplit_once("Advertised listeners: CLIENTS://127.0.0.1:").unwrap();
        (node, rest.split(',').next().unwrap().parse().unwrap())
    }
}

/// Sends the messages of a login, and returns the last response's error code.
fn log_in(port: u16, mechanism: &'static str, messages: &[&str]) -> (Client, i16) {
    let mut client = Client(TcpStream::connect(("127.0.0.1", port)).unwrap());
    client.0.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
    assert_eq!(
        client.call(1, &SaslHandshakeRequest::default().with_mechanism(mechanism.into())).error_code,
        0
    );
    let mut code = 0;
    for message in messages {
        let request =
            SaslAuthenticateRequest::default().with_auth_bytes(Bytes::copy_from_slice(message.as_bytes()));
        let response = client.call(2, &request);
        assert_hidden(&format!("{response:?}"), MARK.as_bytes());
        code = response.error_code;
    }
    (client, code)
}

/// Sets one key of broker 1 with IncrementalAlterConfigs, and returns the error code.
fn set(client: &mut Client, key: &'static str, value: &'static str) -> i16 {
    use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let config = AlterableConfig::default().with_name(key.into()).with_value(Some(value.into()));
    let resource =
        AlterConfigsResource::default().with_resource_type(BROKER_RESOURCE).with_resource_name("1".into());
    let request =
        IncrementalAlterConfigsRequest::default().with_resources(vec![resource.with_configs(vec![config])]);
    let response = client.call(1, &request);
    assert_hidden(&format!("{response:?}"), MARK.as_bytes());
    response.responses[0].error_code
}

/// Replaces the dynamic settings of broker 1 with AlterConfigs, and returns the error code.
fn replace(client: &mut Client, key: &'static str, value: &'static str) -> i16 {
    use alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let config = AlterableConfig::default().with_name(key.into()).with_value(Some(value.into()));
    let resource =
        AlterConfigsResource::default().with_resource_type(BROKER_RESOURCE).with_resource_name("1".into());
    let request = AlterConfigsRequest::default().with_resources(vec![resource.with_configs(vec![config])]);
    client.call(2, &request).responses[0].error_code
}

fn describe(client: &mut Client) -> String {
    let resource =
        DescribeConfigsResource::default().with_resource_type(BROKER_RESOURCE).with_resource_name("1".into());
    let request =
        DescribeConfigsRequest::default().with_resources(vec![resource]).with_include_synonyms(true);
    format!("{:?}", client.call(4, &request))
}

/// Fails if `secret` is in `text` in any form in which Rust or Kafka prints bytes.
fn assert_hidden(text: &str, secret: &[u8]) {
    let (list, literal) = (format!("{secret:?}"), format!("{:?}", Bytes::copy_from_slice(secret)));
    let hex: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
    for form in [&list[1..list.len() - 1], &literal[2..literal.len() - 1], &hex, &STANDARD.encode(secret)] {
        let line = text.lines().find(|line| line.contains(form));
        assert_eq!(line, None, "{form} is visible");
    }
}

fn alter_configs(admin: &mut Client, guest: &mut Client) {
    let (password, location) =
        ("listener.name.ssl.ssl.keystore.password", "listener.name.ssl.ssl.keystore.location");
    let invalid = ErrorCode::InvalidRequest.code();
    assert_eq!(replace(admin, "listener.name.other.ssl.key.password", "MARKED-replaced"), 0);
    assert_eq!(set(admin, "some.plugin.password", "MARKED-dynamic"), 0);
    assert_eq!(set(admin, password, "MARKED-wrong"), invalid);
    assert_eq!(set(admin, "delegation.token.secret.key", "MARKED-read-only"), invalid);
    // CVE-2024-31141: references resolve only within the allow-list, only for an authorized caller, and never show.
    assert_eq!(set(guest, password, "${env:SECRET_MISSING}"), ErrorCode::ClusterAuthorizationFailed.code());
    assert_eq!(set(admin, "listener.name.other.ssl.key.password", "${env:OTHER}"), invalid);
    assert_eq!(set(admin, location, "${env:SECRET_KEY}"), invalid);
    assert_eq!(set(admin, "log.retention.ms", "${env:SECRET_KEY}"), invalid);
    assert_eq!(set(admin, password, "${env:SECRET_STORE}"), 0);
    // The node's file uses this value as the key of delegation tokens, so no other setting gets it.
    assert_eq!(set(admin, "listener.name.other.ssl.keystore.location", "${env:SECRET_KEY}"), invalid);
    assert_eq!(set(admin, "listener.name.other.ssl.truststore.certificates", "a${env:SECRET_FREE}"), invalid);
    assert_eq!(set(admin, location, "${env:SECRET_FREE}"), invalid);
    assert_eq!(set(admin, "listener.name.other.ssl.keystore.location", "${env:SECRET_FREE}"), 0);
    until(|| describe(admin).contains("${env:SECRET_FREE}"));
    let described = describe(admin);
    assert_hidden(&described, MARK.as_bytes());
    assert_hidden(&described, b"store-secret");
}

/// Returns the token's HMAC.
fn use_a_delegation_token(admin: &mut Client) -> Bytes {
    let token = admin.call(2, &CreateDelegationTokenRequest::default().with_max_lifetime_ms(-1));
    assert_eq!(token.error_code, 0);
    let renew = RenewDelegationTokenRequest::default().with_hmac(token.hmac.clone()).with_renew_period_ms(-1);
    until(|| admin.call(2, &DescribeDelegationTokenRequest::default().with_owners(None)).tokens.len() == 1);
    assert_eq!(admin.call(2, &renew).error_code, 0);
    let expire = ExpireDelegationTokenRequest::default().with_hmac(token.hmac.clone());
    assert_eq!(admin.call(2, &expire.with_expiry_time_period_ms(-1)).error_code, 0);
    token.hmac
}

#[test]
fn no_command_prints_a_secret_that_is_in_the_wrong_setting() {
    for setting in ["log.dirs=/dev/null/${env:SECRET_KEY}", "inter.broker.listener.name=${env:SECRET_KEY}"] {
        let machine = Machine::new();
        let text = format!("{}\n{setting}", properties(machine.0.path()));
        std::fs::write(machine.path("server.properties"), text).unwrap();
        for arguments in [&["format", "--cluster-id", "5L6g3nShT-eMCtK--X86sw"][..], &["info"], &["start"]] {
            assert!(!machine.command(arguments).status().unwrap().success());
        }
        let output = machine.output();
        assert!(output.contains("${env:SECRET_KEY}") && !output.contains(MARK), "{output}");
    }
}

/// CVE-2026-33558 (keys 33, 36, 38 to 41, 44 and 51) and CVE-2023-24619 (the output of commands).
#[test]
fn secrets_appear_in_no_output_and_their_files_are_private() {
    let machine = Machine::new();
    let format = ["format", "--cluster-id", "5L6g3nShT-eMCtK--X86sw", "--add-scram"];
    for (arguments, succeeds) in [
        ([&format[..], &["SCRAM-SHA-256=[name=a,password=x,MARKED=y]"]].concat(), false),
        ([&format[..], &["SCRAM-SHA-256=[name=a,", "password=MARKED]"]].concat(), false),
        (vec!["start", "--override", "ssl.key.password MARKED"], false),
        ([&format[..], &["SCRAM-SHA-256=[name=a,password=MARKED-scram]"]].concat(), true),
        (vec!["info"], true),
        (vec!["start", "--override", "ssl.keystore.location=${env:SECRET_KEY}"], false),
        (vec!["start", "--override", "audit.log.path=/dev/null/${env:SECRET_KEY}"], false),
        (vec!["start", "--override", "num.partitions=${env:SECRET_KEY}"], false),
    ] {
        assert_eq!(machine.command(&arguments).status().unwrap().success(), succeeds, "{}", machine.output());
    }

    let (node, port) = machine.start();
    let failed = ErrorCode::SaslAuthenticationFailed.code();
    let bearer =
        format!("n,,\x01auth=Bearer {}.MARKED.MARKED\x01\x01", URL_SAFE_NO_PAD.encode(r#"{"alg":"EdDSA"}"#));
    assert_eq!(log_in(port, "PLAIN", &["\0admin\0MARKED-wrong"]).1, failed);
    assert_eq!(log_in(port, "PLAIN", &["MARKED-malformed"]).1, failed);
    assert_eq!(log_in(port, "OAUTHBEARER", &[&bearer, "\x01"]).1, failed);
    let (mut admin, _) = log_in(port, "PLAIN", &["\0admin\0MARKED-admin"]);
    let (mut guest, _) = log_in(port, "PLAIN", &["\0guest\0MARKED-guest"]);
    alter_configs(&mut admin, &mut guest);
    let hmac = use_a_delegation_token(&mut admin);
    let user =
        ScramCredentialUpsertion::default().with_name("b".into()).with_mechanism(1).with_iterations(4096);
    let user = user.with_salt("MARKED-salt".into()).with_salted_password(format!("{MARK:-<32}").into());
    let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![user]);
    assert_eq!(admin.call(0, &request).results[0].error_code, 0);
    drop(node);

    let output = machine.output();
    assert!(output.contains("DEBUG") && output.contains("Failed authentication"), "{output}");
    assert!(!output.contains("keeps its previous certificates"), "the reference is resolved for reloads too");
    for secret in [MARK.as_bytes(), b"store-secret", &hmac] {
        assert_hidden(&output, secret);
    }
    let log = std::fs::read_dir(machine.path("data/__cluster_metadata-0"))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut private: Vec<PathBuf> =
        log.filter(|path| path.extension().is_some_and(|it| it == "log" || it == "checkpoint")).collect();
    assert!(!private.is_empty());
    private.push(machine.path("data/bootstrap.checkpoint"));
    for path in private {
        assert_eq!(
            std::fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            0o600,
            "{}",
            path.display()
        );
    }
}
