//! The schema registry.

use crate::config::property::properties;

properties! {
    /// The schema registry.
    pub(super) SCHEMA_REGISTRY_KEYS;

    /// Whether a `PLAINTEXT` registry listener takes credentials from other machines, as behind a proxy that terminates TLS.
    "schema.registry.allow.plaintext.login", Boolean, Is("false"), Any, ReadOnly;
    /// Host names under which browsers may call the registry, besides localhost, IP addresses and the node's advertised hosts. Other clients may use any name.
    "schema.registry.allowed.hosts", List, Is(""), Any, ReadOnly;
    /// HOST:PORT on which a broker serves the schema registry. Empty for none.
    "schema.registry.listener", String, Is(""), Any, ReadOnly;
    /// The same as `http.listener.fallback`, for the registry listener.
    "schema.registry.listener.fallback", Boolean, Is("false"), Any, ReadOnly;
    /// The same as `http.security.optional`, for the registry listener.
    "schema.registry.security.optional", Boolean, Is("false"), Any, ReadOnly;
    /// TLS and authentication on the registry listener, which reads its `ssl.*` and `sasl.*` settings with the prefix `listener.name.registry.`. A secured cluster requires a login with every value.
    "schema.registry.security.protocol", String, Is("PLAINTEXT"),
        OneOfIgnoringCase(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]), ReadOnly;
}
