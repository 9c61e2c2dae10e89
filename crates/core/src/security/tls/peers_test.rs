//! TLS contexts for tests, from the files in `tests/fixtures/tls`.

use super::*;
use crate::config::Layers;

pub(super) type Pairs = Vec<(&'static str, String)>;

pub(super) const SERVER: TlsUsage = TlsUsage { accepts: true, connects: false, has_sasl: false };
pub(super) const CLIENT: TlsUsage = TlsUsage { accepts: false, connects: true, has_sasl: false };

pub(super) fn path(name: &str) -> String {
    format!("{}/../../tests/fixtures/tls/{name}", env!("CARGO_MANIFEST_DIR"))
}

pub(super) fn bytes(name: &str) -> Vec<u8> {
    crate::env::disk::read_file(&*Env::os().disk, path(name).as_ref(), 1 << 20).unwrap()
}

pub(super) fn text(name: &str) -> String {
    String::from_utf8(bytes(name)).unwrap()
}

pub(super) fn set(key: &'static str, value: &str) -> Pairs {
    vec![(key, value.to_owned())]
}

pub(super) fn trusting(name: &str) -> Pairs {
    set("ssl.truststore.location", &path(name))
}

/// The certificate `name` with its key, and the test CA as the trust store.
pub(super) fn node(name: &str) -> Pairs {
    let key = match name {
        "client" | "odd-name" => "client.key",
        "weak" => "weak.key",
        _ => "server.key",
    };
    let chain = set("ssl.keystore.certificate.chain", &text(&format!("{name}.pem")));
    [set("ssl.keystore.key", &text(key)), chain, trusting("ca.pem")].concat()
}

/// Later pairs replace earlier ones.
pub(super) fn config(pairs: &[Pairs]) -> ListenerConfig {
    let props = pairs.concat().into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    ListenerConfig::new(Arc::new(Layers::new(props)), "SECURE")
}

pub(super) fn context(pairs: &[Pairs], usage: TlsUsage) -> Arc<TlsContext> {
    TlsContext::new(&Env::os(), &config(pairs), usage).unwrap()
}

/// A client and a server that it trusts.
pub struct Peers {
    client: Arc<TlsContext>,
    server: Arc<TlsContext>,
}

impl Peers {
    pub fn new(protocol: &str) -> Peers {
        let client =
            context(&[trusting("ca.pem"), vec![("ssl.enabled.protocols", protocol.to_owned())]], CLIENT);
        Peers { client, server: context(&[node("server")], SERVER) }
    }

    /// Runs the handshake between the client's and the server's end of a connection.
    pub async fn secure(&self, [near, far]: [Box<dyn Conn>; 2]) -> [Box<dyn Conn>; 2] {
        let (client, server) = tokio::join!(self.client.connect(near, "localhost"), self.server.accept(far));
        [client.unwrap(), server.unwrap().0]
    }
}
