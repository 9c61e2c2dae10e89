//! An OAuth provider in memory, on virtual time.
#![allow(clippy::unwrap_used)]

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RsaKeyPair};
use bytes::Bytes;
use hyper::{Request, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::endpoint::{ALLOWED_FILES, ALLOWED_URLS};
use super::token::encode_base64;
use crate::config::{Layers, Props};
use crate::env::disk::replace_file;
use crate::env::http_client::{HttpClient, HttpClientOptions};
use crate::env::net::BoxFuture;
use crate::env::{Clock, Conn, Env, Listener, Net, Tasks};
use crate::security::ListenerConfig;
use crate::types::Ms;

/// The wall-clock time at which a test starts, in seconds.
pub(super) const START: i64 = 1_800_000_000;

pub(super) struct Provider {
    pub(super) env: Env,
    http: Arc<Mutex<Http>>,
    dir: tempfile::TempDir,
}

#[derive(Default)]
struct Http {
    /// `None` refuses the connection.
    response: Option<(StatusCode, Bytes)>,
    requests: Vec<String>,
}

impl Provider {
    pub(super) fn new() -> Provider {
        let http = Arc::<Mutex<Http>>::default();
        let (clock, net) = (Arc::new(VirtualClock(Instant::now())), Arc::new(MockNet(Arc::clone(&http))));
        let env = Env { clock, net, tasks: Tasks::simulated(), ..Env::os() };
        Provider { env, http, dir: tempfile::tempdir().unwrap() }
    }

    /// Sets the response to all further requests. `status` starts with the code.
    pub(super) fn respond(&self, status: &str, body: &str) {
        self.http.lock().response = Some((status[..3].parse().unwrap(), body.to_owned().into()));
    }

    pub(super) fn requests(&self) -> Vec<String> {
        self.http.lock().requests.clone()
    }

    /// Returns the path.
    pub(super) fn write(&self, name: &str, content: &str) -> String {
        let path = self.dir.path().join(name);
        replace_file(&*self.env.disk, &path, content.as_bytes()).unwrap();
        path.display().to_string()
    }
}

/// The configuration of a listener. Keys are given without `sasl.`, and every value is on both allow-lists.
pub(super) fn config(settings: &[(&str, &str)]) -> ListenerConfig {
    let allowed = settings.iter().map(|(_, value)| *value).collect::<Vec<_>>().join(",");
    config_allowing(settings, &allowed)
}

pub(super) fn config_allowing(settings: &[(&str, &str)], allowed: &str) -> ListenerConfig {
    let prefixed = |(key, value): &(&str, &str)| {
        (format!("listener.name.out.oauthbearer.sasl.{key}"), (*value).to_owned())
    };
    let system: Props =
        [ALLOWED_URLS, ALLOWED_FILES].map(|name| (name.to_owned(), allowed.to_owned())).into();
    let layers = Layers::new(settings.iter().map(prefixed).collect()).with_system_properties(system);
    ListenerConfig::new(Arc::new(layers), "OUT").of_mechanism("OAUTHBEARER")
}

/// Claims that are valid for an hour from [`START`], with `changes` over them. Null removes a claim.
pub(super) fn claims(changes: &Value) -> Value {
    let mut claims =
        json!({ "iss": "issuer", "aud": "kafka", "sub": "alice", "iat": START, "exp": START + 3600 });
    let members = claims.as_object_mut().unwrap();
    members.extend(changes.as_object().unwrap().clone());
    members.retain(|_, value| !value.is_null());
    claims
}

pub(super) enum SigningKey {
    Rsa(RsaKeyPair),
    Ec(&'static str, EcdsaKeyPair),
    Ed(Ed25519KeyPair),
}

impl SigningKey {
    pub(super) fn rsa() -> SigningKey {
        SigningKey::Rsa(RsaKeyPair::generate(aws_lc_rs::rsa::KeySize::Rsa2048).unwrap())
    }

    pub(super) fn ec(curve: &'static str) -> SigningKey {
        let algorithm = match curve {
            "P-256" => &signature::ECDSA_P256_SHA256_FIXED_SIGNING,
            "P-384" => &signature::ECDSA_P384_SHA384_FIXED_SIGNING,
            _ => &signature::ECDSA_P521_SHA512_FIXED_SIGNING,
        };
        SigningKey::Ec(curve, EcdsaKeyPair::generate(algorithm).unwrap())
    }

    pub(super) fn jwk(&self, id: &str) -> Value {
        match self {
            SigningKey::Rsa(key) => {
                let public = key.public_key();
                // With the sign byte that Java writes.
                let modulus = [&[0], public.modulus().big_endian_without_leading_zero()].concat();
                json!({ "kty": "RSA", "kid": id, "n": encode_base64(modulus), "e": "AQAB" })
            }
            SigningKey::Ec(curve, key) => {
                let point = &key.public_key().as_ref()[1..];
                let (x, y) = point.split_at(point.len() / 2);
                json!({ "kty": "EC", "kid": id, "crv": curve, "x": encode_base64(x), "y": encode_base64(y) })
            }
            SigningKey::Ed(key) => {
                json!({ "kty": "OKP", "kid": id, "crv": "Ed25519", "x": encode_base64(key.public_key()) })
            }
        }
    }

    pub(super) fn sign(&self, header: &Value, claims: &Value) -> String {
        let signed = format!("{}.{}", encode_base64(header.to_string()), encode_base64(claims.to_string()));
        let (message, random) = (signed.as_bytes(), SystemRandom::new());
        let signature = match self {
            SigningKey::Rsa(key) => {
                let padding: &'static dyn signature::RsaEncoding = match header["alg"] == "PS256" {
                    true => &signature::RSA_PSS_SHA256,
                    false => &signature::RSA_PKCS1_SHA256,
                };
                let mut signature = vec![0; key.public_modulus_len()];
                key.sign(padding, &random, message, &mut signature).unwrap();
                signature
            }
            SigningKey::Ec(_, key) => key.sign(&random, message).unwrap().as_ref().to_vec(),
            SigningKey::Ed(key) => key.sign(message).as_ref().to_vec(),
        };
        format!("{signed}.{}", encode_base64(signature))
    }

    /// An ES256 token with [`claims`].
    pub(super) fn token(&self, id: &str, changes: &Value) -> String {
        self.sign(&json!({ "alg": "ES256", "kid": id }), &claims(changes))
    }
}

struct VirtualClock(Instant);

impl Clock for VirtualClock {
    fn now(&self) -> Ms {
        START * 1000 + self.0.elapsed().as_millis() as Ms
    }
}

struct MockNet(Arc<Mutex<Http>>);

impl Net for MockNet {
    fn listen<'a>(&'a self, _: &'a str, _: u16) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn connect<'a>(&'a self, _: &'a str, _: u16) -> BoxFuture<'a, io::Result<Box<dyn Conn>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn http_client(&self, _: HttpClientOptions) -> io::Result<Arc<dyn HttpClient>> {
        Ok(Arc::new(MockNet(Arc::clone(&self.0))))
    }

    fn resolve<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

impl HttpClient for MockNet {
    fn send(&self, request: Request<String>) -> BoxFuture<'_, io::Result<(StatusCode, Bytes)>> {
        let mut lines = vec![format!("{} {}", request.method(), request.uri())];
        lines.extend(
            request.headers().iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())),
        );
        let mut http = self.0.lock();
        http.requests.push(format!("{}\r\n\r\n{}", lines.join("\r\n"), request.body()));
        Box::pin(std::future::ready(
            http.response.clone().ok_or_else(|| io::ErrorKind::ConnectionRefused.into()),
        ))
    }
}
