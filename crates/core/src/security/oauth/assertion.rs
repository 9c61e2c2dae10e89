//! The signed assertion (RFC 7523) with which a node proves its identity to the token endpoint.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, RSA_PKCS1_SHA256, RsaKeyPair};
use serde_json::Value;

use super::endpoint::{FetchError, SourceFile};
use super::non_negative;
use super::token::{JsonObject, Jwt, encode_base64};
use crate::env::Env;
use crate::security::{ListenerConfig, SecurityConfigError, tls};

const FILE: &str = "sasl.oauthbearer.assertion.file";
const KEY_FILE: &str = "sasl.oauthbearer.assertion.private.key.file";
const TEMPLATE_FILE: &str = "sasl.oauthbearer.assertion.template.file";
const ALGORITHM: &str = "sasl.oauthbearer.assertion.algorithm";

pub(super) enum Assertion {
    /// Another program writes the assertion, such as the kubelet.
    File(SourceFile),
    Signed(Box<Signer>),
}

pub(super) struct Signer {
    env: Env,
    algorithm: &'static str,
    key: SourceFile,
    passphrase: Option<String>,
    template: Option<SourceFile>,
    /// The claims from the settings, which the template overrides.
    claims: JsonObject,
    lifetime_seconds: i64,
    backdate_seconds: i64,
    has_id: bool,
}

impl Assertion {
    /// True if the client credentials grant uses an assertion instead of a secret.
    pub(super) fn is_configured(config: &ListenerConfig) -> bool {
        config.text(FILE).is_some() || config.text(&claim_key("iss")).is_some()
    }

    pub(super) fn new(env: &Env, config: &ListenerConfig) -> Result<Assertion, SecurityConfigError> {
        if config.text(FILE).is_some() {
            return SourceFile::new(env, config, FILE).map(Assertion::File);
        }
        let stated = config.text(ALGORITHM).unwrap_or_default();
        let algorithm = ["RS256", "ES256"].into_iter().find(|known| known.eq_ignore_ascii_case(stated));
        let claim = |name: &str| Some((name.to_owned(), config.text(&claim_key(name))?.into()));
        Ok(Assertion::Signed(Box::new(Signer {
            env: env.clone(),
            algorithm: algorithm
                .ok_or_else(|| config.error(ALGORITHM, "the value must be RS256 or ES256"))?,
            key: SourceFile::new(env, config, KEY_FILE)?,
            passphrase: config.text("sasl.oauthbearer.assertion.private.key.passphrase").map(str::to_owned),
            template: config
                .text(TEMPLATE_FILE)
                .map(|_| SourceFile::new(env, config, TEMPLATE_FILE))
                .transpose()?,
            claims: ["aud", "iss", "sub"].into_iter().filter_map(claim).collect(),
            lifetime_seconds: non_negative(config, &claim_key("exp.seconds"))?.unwrap_or(0),
            backdate_seconds: non_negative(config, &claim_key("nbf.seconds"))?.unwrap_or(0),
            has_id: config.parse(&claim_key("jti.include"))?.unwrap_or(false),
        })))
    }

    pub(super) async fn create(&self) -> Result<String, FetchError> {
        match self {
            Assertion::File(file) => {
                let assertion = file.read_text().await?;
                // A wrong path must not send some other file to the provider.
                Jwt::parse(&assertion).map_err(|why| invalid(FILE, &why))?;
                Ok(assertion)
            }
            Assertion::Signed(signer) => signer.create().await,
        }
    }
}

impl Signer {
    async fn create(&self) -> Result<String, FetchError> {
        let (mut header, mut claims) = (JsonObject::new(), self.claims.clone());
        if let Some(template) = &self.template {
            let template: JsonObject = serde_json::from_str(&template.read_text().await?)
                .map_err(|_| invalid(TEMPLATE_FILE, "the content is not a JSON object"))?;
            for (name, section) in [("header", &mut header), ("payload", &mut claims)] {
                match template.get(name) {
                    Some(Value::Object(members)) => section.extend(members.clone()),
                    Some(_) => {
                        return Err(invalid(TEMPLATE_FILE, &format!("\"{name}\" is not a JSON object")));
                    }
                    None => {}
                }
            }
        }
        header.extend(
            [("alg", self.algorithm), ("typ", "JWT")].map(|(name, value)| (name.to_owned(), value.into())),
        );
        let now = self.env.clock.now() / 1000;
        let times = [
            ("iat", now),
            ("exp", now.saturating_add(self.lifetime_seconds)),
            ("nbf", now - self.backdate_seconds),
        ];
        claims.extend(times.map(|(name, seconds)| (name.to_owned(), seconds.into())));
        if self.has_id {
            let mut id = [0; 16];
            self.env.seeds.fill_secret(&mut id).map_err(|error| FetchError::Transient(error.to_string()))?;
            claims.insert(
                "jti".to_owned(),
                uuid::Builder::from_random_bytes(id).into_uuid().to_string().into(),
            );
        }
        let signed =
            [header, claims].map(|section| encode_base64(Value::Object(section).to_string())).join(".");
        let (pem, passphrase, algorithm) =
            (self.key.read_text().await?, self.passphrase.clone(), self.algorithm);
        // Deriving the key from a passphrase takes long by design.
        let sign = move || {
            let signature = sign(&pem, passphrase.as_deref(), algorithm, signed.as_bytes())?;
            Ok(format!("{signed}.{}", encode_base64(signature)))
        };
        let assertion: Option<Result<String, String>> = self.env.tasks.run_blocking(sign).await;
        assertion
            .unwrap_or_else(|| Err("the node is shutting down".to_owned()))
            .map_err(|why| invalid(KEY_FILE, &why))
    }
}

fn sign(pem: &str, passphrase: Option<&str>, algorithm: &str, message: &[u8]) -> Result<Vec<u8>, String> {
    let key = tls::decode_private_key(pem, passphrase)?;
    let (der, random) = (key.secret_der(), SystemRandom::new());
    let unusable = |kind: &str| format!("{ALGORITHM} is {algorithm}, which needs {kind}");
    let signature = if algorithm == "ES256" {
        let key = EcdsaKeyPair::from_private_key_der(&ECDSA_P256_SHA256_FIXED_SIGNING, der);
        key.map_err(|_| unusable("a P-256 key"))?
            .sign(&random, message)
            .map(|signature| signature.as_ref().to_vec())
    } else {
        let key = RsaKeyPair::from_pkcs8(der).or_else(|_| RsaKeyPair::from_der(der));
        let key = key.map_err(|_| unusable("an RSA key of 2048 bits or more"))?;
        let mut signature = vec![0; key.public_modulus_len()];
        key.sign(&RSA_PKCS1_SHA256, &random, message, &mut signature).map(|()| signature)
    };
    signature.map_err(|_| "signing failed".to_owned())
}

fn claim_key(name: &str) -> String {
    format!("sasl.oauthbearer.assertion.claim.{name}")
}

fn invalid(key: &str, why: &str) -> FetchError {
    FetchError::Permanent(format!("{key}: {why}"))
}
