//! The REST API.

use crate::config::property::properties;

properties! {
    /// The REST API.
    pub(super) REST_KEYS;

    /// Whether a `PLAINTEXT` REST listener takes credentials from other machines, as behind a proxy that terminates TLS.
    "rest.allow.plaintext.login", Boolean, Is("false"), Any, ReadOnly;
    /// Host names under which browsers may call the REST API without a login, besides localhost, IP addresses and the node's advertised hosts. Other clients may use any name.
    "rest.allowed.hosts", List, Is(""), Any, ReadOnly;
    /// The origins, such as `https://app.example.com`, whose web pages may call the REST API. `*` allows every page.
    "rest.cors.allowed.origins", List, Is(""), Any, ReadOnly;
    /// HOST:PORT on which a broker serves the REST API. Empty for none.
    "rest.listener", String, Is(""), Any, ReadOnly;
    /// The same as `http.listener.fallback`, for the REST listener.
    "rest.listener.fallback", Boolean, Is("false"), Any, ReadOnly;
    /// The largest body of a request to the REST API, also after decompression.
    "rest.max.request.bytes", Int, Is("16777216"), AtLeast(1024), ReadOnly;
    /// The long polls and streams that a broker serves at once. One user may have half of them.
    "rest.max.waiting.requests", Int, Is("10000"), AtLeast(2), ReadOnly;
    /// The same as `http.security.optional`, for the REST listener.
    "rest.security.optional", Boolean, Is("false"), Any, ReadOnly;
    /// TLS and authentication on the REST listener, which reads its `ssl.*` and `sasl.*` settings with the prefix `listener.name.rest.`. A secured cluster requires a login with every value.
    "rest.security.protocol", String, Is("PLAINTEXT"),
        OneOfIgnoringCase(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]), ReadOnly;
}
