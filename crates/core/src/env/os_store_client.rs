//! The HTTP clients of an object store and of its credential providers.
//!
//! The `object_store` crate's own connector cannot be given a certificate verifier. This one takes the node's, and applies the crate's
//! client options as that connector does.

use std::error::Error;
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientConfigKey as Key, ClientOptions};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{ClientBuilder, NoProxy, Proxy};

use super::http_client::TlsConfig;
use super::object_store::parse_flag;

type BuildError = Box<dyn Error + Send + Sync>;

#[derive(Debug)]
pub(super) struct StoreConnector {
    pub(super) tls: TlsConfig,
}

impl HttpConnector for StoreConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = self.build(&Options(options));
        client.map(HttpClient::new).map_err(|source| object_store::Error::Generic { store: "HTTP", source })
    }
}

impl StoreConnector {
    fn build(&self, options: &Options<'_>) -> Result<reqwest::Client, BuildError> {
        let user_agent = options.text(Key::UserAgent);
        let mut builder = reqwest::Client::builder()
            .user_agent(user_agent.as_deref().unwrap_or(concat!("ottla/", env!("CARGO_PKG_VERSION"))))
            .https_only(!options.flag(Key::AllowHttp)?)
            .http2_keep_alive_interval(options.duration(Key::Http2KeepAliveInterval)?)
            .http2_keep_alive_while_idle(options.flag(Key::Http2KeepAliveWhileIdle)?)
            .http2_max_frame_size(options.number::<u32>(Key::Http2MaxFrameSize)?)
            // Decompression would hide `Content-Length`, which gives the size of an object.
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate();
        let timeouts: [(Key, fn(_, _) -> _); 5] = [
            (Key::Timeout, ClientBuilder::timeout),
            (Key::ConnectTimeout, ClientBuilder::connect_timeout),
            (Key::ReadTimeout, ClientBuilder::read_timeout),
            (Key::PoolIdleTimeout, ClientBuilder::pool_idle_timeout),
            (Key::Http2KeepAliveTimeout, ClientBuilder::http2_keep_alive_timeout),
        ];
        for (key, set) in timeouts {
            if let Some(timeout) = options.duration(key)? {
                builder = set(builder, timeout);
            }
        }
        if let Some(connections) = options.number(Key::PoolMaxIdlePerHost)? {
            builder = builder.pool_max_idle_per_host(connections);
        }
        if let Some(url) = options.text(Key::ProxyUrl) {
            let excluded = options.text(Key::ProxyExcludes).and_then(|hosts| NoProxy::from_string(&hosts));
            builder = builder.proxy(Proxy::all(url).map_err(reqwest::Error::without_url)?.no_proxy(excluded));
        }
        if options.flag(Key::RandomizeAddresses)? {
            builder = builder.dns_resolver(RotatingResolver);
        }
        let mut tls = self.tls.clone();
        // reqwest does not set the protocols of a configuration that it is given.
        (builder, tls.alpn_protocols) = match (options.flag(Key::Http1Only)?, options.flag(Key::Http2Only)?) {
            (_, true) => (builder.http2_prior_knowledge(), vec![b"h2".to_vec()]),
            (true, false) => (builder.http1_only(), vec![b"http/1.1".to_vec()]),
            (false, false) => (builder, vec![b"h2".to_vec(), b"http/1.1".to_vec()]),
        };
        builder = match options.flag(Key::AllowInvalidCertificates)? {
            true => builder.tls_danger_accept_invalid_certs(true),
            false => builder.tls_backend_preconfigured(tls),
        };
        Ok(builder.build()?)
    }
}

/// The crate shows its options only as text.
struct Options<'a>(&'a ClientOptions);

impl Options<'_> {
    fn text(&self, key: Key) -> Option<String> {
        self.0.get_config_value(&key)
    }

    fn parse<T>(&self, key: Key, kind: &str, parse: fn(&str) -> Option<T>) -> Result<Option<T>, String> {
        let invalid = |text: &str| format!("the option {} is {text:?}, which is not {kind}", key.as_ref());
        self.text(key).map(|text| parse(&text).ok_or_else(|| invalid(&text))).transpose()
    }

    fn flag(&self, key: Key) -> Result<bool, String> {
        self.parse(key, "true or false", parse_flag).map(Option::unwrap_or_default)
    }

    fn duration(&self, key: Key) -> Result<Option<Duration>, String> {
        self.parse(key, "a duration such as 30s", |text| humantime::parse_duration(text).ok())
    }

    fn number<T: FromStr>(&self, key: Key) -> Result<Option<T>, String> {
        self.parse(key, "a number", |text| text.parse().ok())
    }
}

/// Spreads connections over the addresses of a store. The system's resolver sorts them, so all would go to the same server.
struct RotatingResolver;

impl Resolve for RotatingResolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let mut addresses: Vec<SocketAddr> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            let first = getrandom::u32().unwrap_or(0) as usize % addresses.len().max(1);
            addresses.rotate_left(first);
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}
