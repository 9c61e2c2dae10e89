//! TLS, SASL, authorization and quotas, configured as in Kafka.

pub(crate) use ottla_core::security::*;

/// Kafka's StandardAuthorizer.
pub mod authorizer {
    pub use ottla_core::security::authorizer::read_decisions;
}

/// The OAUTHBEARER mechanism (RFC 7628, KIP-255), with JSON Web Tokens from an OAuth 2 provider (KIP-768, KIP-1139).
pub mod oauth {
    pub use ottla_core::security::oauth::fuzz;
    pub(crate) use ottla_core::security::oauth::oidc;
}

/// SASL on listeners and between nodes.
pub mod sasl {
    pub(crate) use ottla_core::security::sasl::*;

    /// Entry points of the fuzz targets.
    #[doc(hidden)]
    pub mod fuzz {
        pub use ottla_core::security::sasl::fuzz::{jaas, messages};
    }
}

/// TLS on listeners and between nodes.
pub mod tls {
    pub(crate) use ottla_core::security::tls::*;

    /// Entry points for the fuzz targets.
    #[doc(hidden)]
    pub mod fuzzing {
        pub use ottla_core::security::tls::fuzzing::{format_name, map_principal, read_store};
    }
}
