//! `--secure`: a CA, a certificate for each node, an admin user, and the settings that use them.
//!
//! Clients log in with SCRAM over TLS. Nodes authenticate each other with their certificates, so they share no password.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};

use super::Topology;
use crate::cli::CliError;
use crate::cli::format::{self, FormatOptions};
use crate::cli::logging::civil;
use crate::config::directories::DirectoryError;
use crate::config::{BrokerConfig, Props, file};
use crate::env::Env;
use crate::env::disk::{read_file, replace_file, replace_secret_file};
use crate::types::{Ms, NodeId};

const CA: &str = "ca.pem";
const CA_KEY: &str = "ca.key";
const PASSWORD: &str = "admin.password";
const JAVA_SETTINGS: &str = "admin.properties";
const LIBRDKAFKA_SETTINGS: &str = "admin-librdkafka.properties";
pub(in crate::cli) const ADMIN: &str = "admin";
pub(in crate::cli) const MECHANISMS: [&str; 2] = ["SCRAM-SHA-512", "SCRAM-SHA-256"];
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
const DAY_MS: Ms = 86_400_000;
const VALID_DAYS: Ms = 3650;

/// The directory of a secure cluster.
pub(in crate::cli) struct Credentials {
    /// Absolute, so that the settings work from any directory.
    dir: PathBuf,
}

impl Credentials {
    pub(in crate::cli) fn in_dir(dir: &Path) -> Credentials {
        Credentials { dir: std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned()) }
    }

    pub(in crate::cli) fn exist(&self, env: &Env) -> bool {
        env.disk.exists(&self.dir.join(CA))
    }

    fn path(&self, name: &str) -> String {
        self.dir.join(name).to_string_lossy().into_owned()
    }

    /// Writes the CA's certificate last, so that an interrupted run is repeated from the start.
    pub(in crate::cli) fn create(&self, env: &Env, topology: &Topology) -> Result<(), CliError> {
        let write_secret = |name: &str, content: &str| {
            let path = self.dir.join(name);
            replace_secret_file(&*env.disk, &path, content.as_bytes())
                .map_err(|e| DirectoryError::io("Cannot write", &path, e))
        };
        let failed = |e: rcgen::Error| CliError::Other(format!("Cannot create a certificate: {e}"));
        let now = env.clock.now();
        let ca = create_ca(now).map_err(failed)?;
        write_secret(CA_KEY, &ca.key().serialize_pem())?;
        for id in topology.node_ids() {
            write_secret(&keystore(id), &issue(&ca, id, now).map_err(failed)?)?;
        }

        let mut random = [0; 18];
        env.seeds
            .fill_secret(&mut random)
            .map_err(|e| CliError::Other(format!("Cannot create a password: {e}")))?;
        let password = URL_SAFE_NO_PAD.encode(random);
        write_secret(PASSWORD, &password)?;
        let java = self.java(topology, &password).map(|(key, value)| (key.to_owned(), value));
        write_secret(
            JAVA_SETTINGS,
            &file::write(&java.into(), "Client settings for Java", &format::java_date(now)),
        )?;
        // librdkafka's tools do not undo the escapes of a Java properties file.
        write_secret(LIBRDKAFKA_SETTINGS, &lines("", &self.librdkafka(topology, &password)))?;

        let path = self.dir.join(CA);
        Ok(replace_file(&*env.disk, &path, ca.pem().as_bytes())
            .map_err(|e| DirectoryError::io("Cannot write", &path, e))?)
    }

    /// Replaces the plaintext client listener in a node's settings, and adds one for the brokers at `internal_port`.
    pub(in crate::cli) fn secure(
        &self,
        props: &mut Props,
        id: NodeId,
        topology: &Topology,
        internal_port: u16,
    ) {
        for (key, host) in [("listeners", "127.0.0.1"), ("advertised.listeners", topology.host)] {
            let listeners = props.entry(key.to_owned()).or_default();
            *listeners =
                format!("{},INTERNAL://{host}:{internal_port}", listeners.replace("PLAINTEXT:", "SASL_SSL:"));
        }
        let nodes = topology.node_ids().map(|id| format!(";User:CN={}", common_name(id)));
        let super_users = format!("User:{ADMIN}{}", nodes.collect::<String>());
        let settings = [
            ("listener.security.protocol.map", "SASL_SSL:SASL_SSL,INTERNAL:SSL,CONTROLLER:SSL"),
            ("inter.broker.listener.name", "INTERNAL"),
            ("http.security.protocol", "SASL_SSL"),
            ("rest.security.protocol", "SASL_SSL"),
            ("schema.registry.security.protocol", "SASL_SSL"),
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", &self.path(&keystore(id))),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", &self.path(CA)),
            ("listener.name.internal.ssl.client.auth", "required"),
            ("listener.name.controller.ssl.client.auth", "required"),
            ("sasl.enabled.mechanisms", &MECHANISMS.join(",")),
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            ("super.users", &super_users),
        ];
        props.extend(settings.map(|(key, value)| (key.to_owned(), value.to_owned())));
        for mechanism in MECHANISMS {
            let key = format!("listener.name.sasl_ssl.{}.sasl.jaas.config", mechanism.to_ascii_lowercase());
            props.insert(key, format!("{SCRAM_MODULE} required;"));
        }
    }

    pub(in crate::cli) fn ca_file(&self) -> String {
        self.path(CA)
    }

    pub(in crate::cli) fn password(&self, env: &Env) -> Result<String, CliError> {
        let path = self.dir.join(PASSWORD);
        let password =
            read_file(&*env.disk, &path, 1024).map_err(|e| DirectoryError::io("Cannot read", &path, e))?;
        Ok(String::from_utf8_lossy(&password).trim().to_owned())
    }

    /// Formats a node with the admin user, unless it is formatted already.
    pub(in crate::cli) fn format_node(
        &self,
        env: &Env,
        config: &BrokerConfig,
        cluster_id: &str,
    ) -> Result<(), CliError> {
        let password = self.password(env)?;
        let scram = MECHANISMS.map(|mechanism| format!("{mechanism}=[name={ADMIN},password={password}]"));
        let options =
            FormatOptions { ignore_formatted: true, scram: scram.into(), ..FormatOptions::new(cluster_id) };
        format::format(env, config, &options, &mut drop)?;
        Ok(())
    }

    pub(in crate::cli) fn java(&self, topology: &Topology, password: &str) -> [(&'static str, String); 6] {
        [
            ("bootstrap.servers", topology.bootstrap_servers()),
            ("security.protocol", "SASL_SSL".to_owned()),
            ("ssl.truststore.type", "PEM".to_owned()),
            ("ssl.truststore.location", self.path(CA)),
            ("sasl.mechanism", MECHANISMS[0].to_owned()),
            (
                "sasl.jaas.config",
                format!("{SCRAM_MODULE} required username=\"{ADMIN}\" password=\"{password}\";"),
            ),
        ]
    }

    pub(in crate::cli) fn librdkafka(
        &self,
        topology: &Topology,
        password: &str,
    ) -> [(&'static str, String); 6] {
        [
            ("bootstrap.servers", topology.bootstrap_servers()),
            ("security.protocol", "SASL_SSL".to_owned()),
            ("ssl.ca.location", self.path(CA)),
            ("sasl.mechanism", MECHANISMS[0].to_owned()),
            ("sasl.username", ADMIN.to_owned()),
            ("sasl.password", password.to_owned()),
        ]
    }

    /// The client settings for a terminal. They leave the password out, because this output often ends up in a CI log.
    pub(in crate::cli) fn instructions(&self, topology: &Topology) -> String {
        const HIDDEN: &str = "PASSWORD";
        let python = [
            ("bootstrap_servers", format!("{:?},", topology.bootstrap_servers())),
            ("security_protocol", "\"SASL_SSL\",".to_owned()),
            ("ssl_cafile", format!("{:?},", self.path(CA))),
            ("sasl_mechanism", format!("{:?},", MECHANISMS[0])),
            ("sasl_plain_username", format!("{ADMIN:?},")),
            ("sasl_plain_password", format!("open({:?}).read(),", self.path(PASSWORD))),
        ];
        format!(
            "The super user is {ADMIN}. Its {HIDDEN} is in {} and in the two settings files.\n\n\
             Java (--command-config {}):\n{}\n\
             librdkafka (kcat -F {}):\n{}\n\
             kafka-python:\n{}",
            self.path(PASSWORD),
            self.path(JAVA_SETTINGS),
            lines("  ", &self.java(topology, HIDDEN)),
            self.path(LIBRDKAFKA_SETTINGS),
            lines("  ", &self.librdkafka(topology, HIDDEN)),
            lines("  ", &python),
        )
    }
}

fn lines(indent: &str, settings: &[(&str, String)]) -> String {
    settings.iter().map(|(key, value)| format!("{indent}{key}={value}\n")).collect()
}

fn common_name(id: NodeId) -> String {
    format!("node-{id}")
}

fn keystore(id: NodeId) -> String {
    format!("node-{id}.pem")
}

fn parameters(common_name: &str, hosts: &[&str], now: Ms) -> Result<CertificateParams, rcgen::Error> {
    let date = |ms| {
        let date = civil(ms);
        date_time_ymd(date.year as i32, date.month as u8, date.day as u8)
    };
    let mut parameters = CertificateParams::new(hosts.iter().map(ToString::to_string).collect::<Vec<_>>())?;
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    // The clock of a client in a container or a virtual machine may be behind.
    parameters.not_before = date(now - DAY_MS);
    parameters.not_after = date(now + VALID_DAYS * DAY_MS);
    Ok(parameters)
}

fn create_ca(now: Ms) -> Result<CertifiedIssuer<'static, KeyPair>, rcgen::Error> {
    let mut parameters = parameters("ottla dev-cluster CA", &[], now)?;
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    CertifiedIssuer::self_signed(parameters, KeyPair::generate()?)
}

/// The key and the certificate of a node, in PEM.
fn issue(ca: &CertifiedIssuer<'_, KeyPair>, id: NodeId, now: Ms) -> Result<String, rcgen::Error> {
    let mut parameters = parameters(&common_name(id), &["localhost", "127.0.0.1", "::1"], now)?;
    parameters.is_ca = IsCa::ExplicitNoCa;
    parameters.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    // Python 3.13 rejects a certificate without it.
    parameters.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate()?;
    Ok(key.serialize_pem() + &parameters.signed_by(&key, ca)?.pem())
}
