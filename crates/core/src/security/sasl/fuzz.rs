//! Entry points of the fuzz targets. Each panics if a property does not hold.

use std::num::NonZeroU32;
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::FutureExt as _;

use super::jaas::{self, Credentials, syntax};
use super::mechanism::{ClientMechanism as _, JaasOptions, ServerMechanism as _, ServerStep};
use super::plain::PlainServer;
use super::scram::{ScramClient, ScramHash, ScramServer};
use super::secret::Secret;
use crate::env::{Env, Seeds};
use crate::metadata::{MetadataDelta, MetadataImage};
use crate::schema::metadata::{MetadataRecord, UserScramCredentialRecord};

/// Any text is a JAAS configuration or an error, and any value survives quoting. No Kerberos rule or name panics.
pub fn jaas(data: &[u8]) {
    let text = jaas::decode(data);
    drop((syntax::parse_file(&text), jaas::check_property(&text), syntax::expand(&text, |_| Some("x"))));
    #[cfg(feature = "gssapi")]
    if let Some((rule, name)) = text.split_once('\n') {
        drop(super::gssapi::ShortNameRules::parse(&[rule]).map(|rules| rules.apply(name, "REALM")));
    }
    let escaped = text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r");
    let modules = syntax::parse_property(&format!("M required k=\"{escaped}\";")).expect("it is quoted");
    assert_eq!(modules[0].options["k"], text);
}

/// No message authenticates without the password, on either side. `data` holds two messages, separated by a line feed.
pub fn messages(data: &[u8]) {
    const READY: &str = "only token logins wait";
    let messages = || data.splitn(2, |byte| *byte == b'\n');

    let plain = PlainServer::new(&JaasOptions::from([("user_a".to_owned(), "b".to_owned())]));
    let is_accepted = plain.begin().step(data).now_or_never().expect(READY).is_ok();
    assert_eq!(is_accepted, data == b"\0a\0b" || data == b"a\0a\0b");

    let env = Env { seeds: Seeds::from_seed(1), ..Env::os() };
    let password = Secret::new("not known to the fuzzer");
    let keys = ScramHash::Sha256.derive(&password, b"salt", NonZeroU32::MIN);
    let record = MetadataRecord::UserScramCredential(UserScramCredentialRecord {
        name: "a".to_owned(),
        mechanism: ScramHash::Sha256.code(),
        salt: Bytes::from_static(b"salt"),
        stored_key: Bytes::copy_from_slice(keys.stored_key.expose()),
        server_key: Bytes::copy_from_slice(keys.server_key.expose()),
        iterations: 4096,
    });
    let mut image = MetadataImage::empty();
    image.apply(&record, &mut MetadataDelta::default()).expect("a credential always applies");
    let server = ScramServer::new(&env, ScramHash::Sha256, Arc::new(ArcSwap::from_pointee(image)), None);
    let mut exchange = server.expect("the seed is fixed").begin();
    for message in messages() {
        match exchange.step(message).now_or_never().expect(READY) {
            Ok(step) => assert!(matches!(step, ServerStep::Challenge(_))),
            Err(error) => assert!(!error.detail.contains(char::is_control), "a log line can be forged"),
        }
    }

    let credentials = Credentials { username: "a".to_owned(), password, is_token: false };
    let client = ScramClient::new(env.seeds, ScramHash::Sha256, credentials);
    let (mut exchange, _) = client.begin("").now_or_never().expect(READY).expect("the seed is fixed");
    for message in messages() {
        assert!(!matches!(exchange.step(message), Ok(None)));
    }
}
