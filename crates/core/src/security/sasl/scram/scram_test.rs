//! SCRAM against the RFC's example, and against altered messages on both sides.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use arc_swap::ArcSwap;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::messages::ServerFirst;
use super::*;
use crate::env::Env;
use crate::metadata::MetadataImage;
use crate::security::sasl::jaas::Credentials;
use crate::security::sasl::mechanism::{
    AuthenticationError, ClientExchange, ServerExchange, ServerMechanism as _, ServerStep,
};
use crate::security::sasl::sasl_test::{image_of, user_record};

const HASH: ScramHash = ScramHash::Sha256;
const RFC_SERVER_FIRST: &str =
    "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";

fn rfc_client() -> Box<dyn ClientExchange> {
    let credentials =
        Credentials { username: "user".into(), password: Secret::new("pencil"), is_token: false };
    let client = ScramClient::new(Seeds::from_seed(1), HASH, credentials);
    let (exchange, first) = client.begin_with_nonce("rOprNGfwEbeRWgbNEkqO".into());
    assert_eq!(first, "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
    exchange
}

#[test]
fn the_client_reproduces_the_example_of_rfc_7677() {
    let mut client = rfc_client();
    assert_eq!(
        client.step(RFC_SERVER_FIRST.as_bytes()).unwrap().unwrap(),
        "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
    );
    assert_eq!(client.step(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=").unwrap(), None);
}

#[test]
fn the_client_rejects_a_server_that_does_not_know_the_password() {
    for last in ["", "v=", "v=7rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=", "v=6rri", "e=other-error"] {
        let mut client = rfc_client();
        client.step(RFC_SERVER_FIRST.as_bytes()).unwrap();
        assert!(client.step(last.as_bytes()).is_err(), "{last}");
    }
}

#[test]
fn the_client_bounds_the_iterations_and_checks_the_nonce() {
    for (from, to, cause) in [
        ("i=4096", "i=4095", "iterations"),
        ("i=4096", "i=0", "iterations"),
        ("i=4096", "i=2147483647", "iterations"),
        ("r=rOpr", "r=xOpr", "nonce"),
        ("%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0", "", "nonce"),
    ] {
        let error = rfc_client().step(RFC_SERVER_FIRST.replace(from, to).as_bytes()).unwrap_err();
        assert!(error.detail.contains(cause), "{error}");
    }
}

fn server() -> (ScramServer, Arc<ArcSwap<MetadataImage>>) {
    let image = image_of(&[user_record("alice", HASH, "pencil")]);
    (ScramServer::new(&Env::os(), HASH, Arc::clone(&image), None).unwrap(), image)
}

/// An exchange after the server's first message.
struct Challenged {
    exchange: Box<dyn ServerExchange>,
    bare: String,
    server_first: String,
}

impl Challenged {
    async fn new(server: &ScramServer, gs2_header: &str, user: &str) -> Challenged {
        let (mut exchange, bare) = (server.begin(), format!("n={user},r=abc"));
        let Ok(ServerStep::Challenge(first)) = exchange.step(format!("{gs2_header}{bare}").as_bytes()).await
        else {
            panic!("no challenge for {user}");
        };
        Challenged { exchange, bare, server_first: String::from_utf8(first.to_vec()).unwrap() }
    }

    fn first(&self) -> ServerFirst<'_> {
        ServerFirst::parse(self.server_first.as_bytes()).unwrap()
    }

    /// A final message with a correct proof. `NONCE` stands for the nonce that the server sent.
    fn signed(&self, template: &str) -> String {
        let without_proof = template.replace("NONCE", self.first().nonce);
        let keys = HASH.derive(&Secret::new("pencil"), &self.first().salt, ITERATIONS_MIN);
        let signature =
            HASH.hmac(&keys.stored_key, &format!("{},{},{without_proof}", self.bare, self.server_first));
        format!("{without_proof},p={}", STANDARD.encode(xor(keys.client_key.expose(), signature.expose())))
    }

    async fn send(&mut self, message: &str) -> Result<(), AuthenticationError> {
        let step = self.exchange.step(message.as_bytes()).await?;
        assert!(matches!(step, ServerStep::Authenticated { .. }));
        Ok(())
    }
}

/// CVE-2024-56128: the final nonce is checked even if the proof is correct. Old librdkafka repeats its own part.
#[tokio::test]
async fn the_final_message_must_repeat_the_nonce_and_the_header() {
    let (server, _) = server();
    for (gs2_header, template, is_accepted) in [
        ("n,,", "c=biws,r=NONCE", true),
        ("n,,", "c=biws,r=abcNONCE", true),
        ("n,,", "c=biws,r=NONCE,ext=1", true),
        ("y,,", "c=eSws,r=NONCE", true),
        ("n,a=alice,", "c=bixhPWFsaWNlLA==,r=NONCE", true),
        ("n,a=alice,", "c=biws,r=NONCE", true),
        ("n,,", "c=eSws,r=NONCE", false),
        ("n,,", "c=biws,r=xNONCE", false),
        ("n,,", "c=biws,r=NONCEx", false),
        ("n,,", "c=biws,r=abcabcNONCE", false),
        ("n,,", "c=biws,r=abc", false),
    ] {
        let mut login = Challenged::new(&server, gs2_header, "alice").await;
        let message = login.signed(template);
        assert_eq!(login.send(&message).await.is_ok(), is_accepted, "{gs2_header} {template}");
    }
}

/// CVE-2024-56128.
#[tokio::test]
async fn a_final_message_cannot_be_replayed_or_retried() {
    let (server, _) = server();
    let mut recorded = Challenged::new(&server, "n,,", "alice").await;
    let message = recorded.signed("c=biws,r=NONCE");
    recorded.send(&message).await.unwrap();
    assert!(recorded.send(&message).await.is_err());

    let mut replay = Challenged::new(&server, "n,,", "alice").await;
    assert!(replay.send(&message).await.is_err());
    let correct = replay.signed("c=biws,r=NONCE");
    assert!(replay.send(&correct).await.is_err());
}

#[tokio::test]
async fn a_proof_of_the_wrong_length_is_rejected() {
    let (server, _) = server();
    for len in [0, 31, 33] {
        let mut login = Challenged::new(&server, "n,,", "alice").await;
        let message = login.signed("c=biws,r=NONCE");
        let (start, proof) = message.split_once(",p=").unwrap();
        let mut proof = STANDARD.decode(proof).unwrap();
        proof.resize(len, 0);
        assert!(login.send(&format!("{start},p={}", STANDARD.encode(proof))).await.is_err(), "{len}");
    }
}

/// CVE-2021-38153.
#[tokio::test]
async fn an_unknown_user_gets_a_stable_salt_of_its_own() {
    let (server, _) = server();
    let salt = async |user| Challenged::new(&server, "n,,", user).await.first().salt;
    assert_eq!(salt("mallory").await, salt("mallory").await);
    assert_ne!(salt("mallory").await, salt("trudy").await);
}

#[tokio::test]
async fn a_user_deleted_during_the_exchange_is_rejected() {
    let (server, image) = server();
    let mut login = Challenged::new(&server, "n,,", "alice").await;
    image.store(Arc::new(MetadataImage::empty()));
    let message = login.signed("c=biws,r=NONCE");
    assert!(login.send(&message).await.unwrap_err().detail.contains("no credential"));
}

/// CVE-2017-12610.
#[tokio::test]
async fn a_foreign_authorization_id_is_rejected() {
    let error = server().0.begin().step(b"n,a=admin,n=alice,r=abc").await.err().unwrap();
    assert!(error.message.ends_with("authorization id that is different from username"));
}

/// CVE-2022-34917: the server keeps no large message of an unauthenticated client.
#[tokio::test]
async fn malformed_and_oversized_first_messages_are_rejected() {
    let (server, _) = server();
    let long_name = format!("n,,n={},r=abc", "a".repeat(5000));
    let long_nonce = format!("n,,n=a,r={}", "a".repeat(2000));
    for message in [
        "",
        "n,,",
        "n,,n=,r=abc",
        "n,,n=a,r=",
        "n,,n=a=2,r=abc",
        "n,,n=a=ä,r=abc",
        "n,,n=a\0,r=abc",
        "n,,n=a,r=a c",
        "n,,m=x,n=a,r=abc",
        "n,,n=a,r=abc,junk",
        "p=tls-unique,,n=a,r=abc",
        &long_name,
        &long_nonce,
    ] {
        let error = server.begin().step(message.as_bytes()).await.err().expect(message);
        assert!(error.detail.contains("malformed"), "{error}");
    }
}

#[tokio::test]
async fn a_salt_that_changes_during_the_login_is_not_logged_as_a_wrong_password() {
    let (server, image) = server();
    let mut login = Challenged::new(&server, "n,,", "bob").await;
    image.store(image_of(&[user_record("bob", HASH, "pencil")]).load_full());
    let last = login.signed("c=biws,r=NONCE");
    let error = login.send(&last).await.unwrap_err();
    assert!(error.detail.contains("changed during the login"), "{error}");
    assert!(!error.message.contains("changed"));
}
