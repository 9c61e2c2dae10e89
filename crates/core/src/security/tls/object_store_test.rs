//! The real clients of each kind of store, against an HTTPS server on loopback.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::super::peers_test::{SERVER, context, node, path};
use super::*;
use crate::env::object_store::Provider;

const CREDENTIALS: &str = "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
    <AccessKeyId>id</AccessKeyId><SecretAccessKey>secret</SecretAccessKey><SessionToken>token</SessionToken>\
    <Expiration>2100-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult>\
    </AssumeRoleWithWebIdentityResponse>";

/// Responds to every request with `CREDENTIALS`, which also serve as the content of every object.
struct Server {
    url: String,
    /// The method of each request.
    methods: Arc<Mutex<Vec<String>>>,
}

impl Server {
    #[allow(clippy::disallowed_methods)] // The server blocks, and is no part of a node.
    fn start(certificate: &str) -> Server {
        let config = Arc::clone(&context(&[node(certificate)], SERVER).configs.load().server);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let url = format!("https://localhost:{}", listener.local_addr().unwrap().port());
        let server = Server { url, methods: Arc::default() };
        let methods = Arc::clone(&server.methods);
        std::thread::spawn(move || {
            for socket in listener.incoming() {
                let _rejected_by_the_client = respond(&config, socket.unwrap(), &methods);
            }
        });
        server
    }

    fn bucket(&self, provider: Provider, options: &[(&str, &str)]) -> Bucket {
        let own: &[(&str, &str)] = match provider {
            Provider::S3 => &[("endpoint", &self.url), ("access_key_id", "id"), ("secret_access_key", "s")],
            Provider::Google => &[("base_url", &self.url), ("bearer_token", "token")],
            Provider::Azure => &[("endpoint", &self.url), ("account_name", "a"), ("account_key", "a2V5")],
        };
        let mut bucket = Bucket::new(provider, "bucket");
        bucket.options =
            own.iter().chain(options).map(|&(name, value)| (name.into(), value.into())).collect();
        bucket
    }
}

fn respond(config: &Arc<ServerConfig>, socket: TcpStream, methods: &Mutex<Vec<String>>) -> io::Result<()> {
    let mut stream = StreamOwned::new(ServerConnection::new(Arc::clone(config)).unwrap(), socket);
    let mut head = String::new();
    let mut reader = BufReader::new((&mut stream).take(1 << 16));
    while reader.read_line(&mut head)? > 2 {}
    methods.lock().extend(head.split(' ').next().map(str::to_owned));
    let body = if head.starts_with("HEAD") { "" } else { CREDENTIALS };
    write!(
        stream,
        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nETag: \"1\"\r\nLast-Modified: Fri, 01 Jan 2027 00:00:00 GMT\r\n\
         Connection: close\r\n\r\n{body}",
        CREDENTIALS.len()
    )?;
    stream.flush()
}

async fn request(mut bucket: Bucket) -> Result<(), String> {
    let env = Env::os();
    secure_bucket(&env, &mut bucket)?;
    let store = env.net.object_store(&bucket).map_err(|error| error.to_string())?;
    let explain = |error| explain_store_certificate(&error).map_or(error.to_string(), |(why, _)| why);
    assert_eq!(store.size("key").await.map_err(explain)?, CREDENTIALS.len() as u64);
    Ok(())
}

#[tokio::test]
async fn every_kind_of_store_trusts_what_a_listener_would() {
    let accepted = [
        ("server", "ca.pem"),
        ("self-signed", "self-signed.pem"),
        ("ca-flag", "ca.pem"),
        ("no-san", "ca.pem"),
        ("server-only", "server-only.pem"),
    ];
    for provider in [Provider::S3, Provider::Google, Provider::Azure] {
        for (certificate, trusted) in accepted {
            let bucket = Server::start(certificate).bucket(provider, &[(CA_BUNDLE, &path(trusted))]);
            assert_eq!(request(bucket).await, Ok(()), "{provider:?}: {certificate}, trusting {trusted}");
        }
    }
}

#[tokio::test]
async fn a_rejected_certificate_is_explained_unless_verification_is_off() {
    let ca = path("ca.pem");
    for (certificate, reason) in [("untrusted", "is not trusted"), ("expired", "expired on")] {
        let server = Server::start(certificate);
        let error = request(server.bucket(Provider::S3, &[(CA_BUNDLE, &ca)])).await.unwrap_err();
        assert!(error.contains(reason) && server.methods.lock().is_empty(), "{error}");
        let unverified = server.bucket(Provider::S3, &[("allow_invalid_certificates", "true")]);
        assert_eq!(request(unverified).await, Ok(()));
    }
}

#[tokio::test]
async fn the_credential_provider_trusts_the_bundle_of_the_environment() {
    let (server, token) = (Server::start("self-signed"), tempfile::NamedTempFile::new().unwrap());
    let variables = [
        ("aws_endpoint_url", &*server.url),
        ("aws_endpoint_url_sts", &server.url),
        ("aws_web_identity_token_file", token.path().to_str().unwrap()),
        ("aws_role_arn", "role"),
        ("aws_ca_bundle", &path("self-signed.pem")),
    ];
    let mut bucket = Bucket::new(Provider::S3, "bucket");
    bucket.defaults = variables.map(|(name, value)| (name.into(), value.into())).into();
    assert_eq!(request(bucket).await, Ok(()));
    assert_eq!(*server.methods.lock(), ["POST", "HEAD"]);
}

#[tokio::test]
async fn an_unusable_option_is_an_error_that_names_it() {
    let (server, ca) = (Server::start("server"), path("ca.pem"));
    let (missing, key) = (path("missing.pem"), path("server.key"));
    for (name, value) in [
        (CA_BUNDLE, &*missing),
        (CA_BUNDLE, &key),
        ("timeout", "soon"),
        ("session_token", "hunter2\nhunter2"),
        ("region", "eu\nwest"),
        ("endpoint", server.url.trim_start_matches("https://")),
    ] {
        let error =
            request(server.bucket(Provider::S3, &[(CA_BUNDLE, &ca), (name, value)])).await.unwrap_err();
        assert!(error.contains(name) && !error.contains("hunter2"), "{error}");
    }
    assert!(server.methods.lock().is_empty());
}
