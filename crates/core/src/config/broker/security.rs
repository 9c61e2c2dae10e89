//! TLS, SASL, authorization, delegation tokens.

use crate::config::property::properties;

const KERBEROS: &str = "MIT Kerberos obtains and renews tickets from the keytab";
const JAVA_TLS: &str = "it configures the JVM's security providers";
/// The reason of the keys that [`super::security_check`] restricts to Kafka's built-in behaviour.
pub(super) const PLUGIN: &str =
    "Java plug-ins cannot be loaded, and a node with TLS, SASL or an authorizer does not start with one whose behaviour is not built in";

properties! {
    /// TLS, SASL, authorization, delegation tokens.
    pub(super) SECURITY;

    /// Whether the audit log also records allowed reads, writes and descriptions.
    "audit.log.all.grants", Boolean, Is("false"), Any, ReadOnly;
    /// Number of rotated audit log files that are kept.
    "audit.log.max.backups", Int, Is("9"), AtLeast(1), ReadOnly;
    /// Size at which the audit log is rotated.
    "audit.log.max.bytes", Long, Is("104857600"), AtLeast(65536), ReadOnly;
    /// File of the JSON audit log; empty disables it.
    "audit.log.path", String, Is(""), Any, ReadOnly;
    /// `org.apache.kafka.metadata.authorizer.StandardAuthorizer` enforces ACLs; empty allows everything.
    "authorizer.class.name", String, Is(""), Any, ReadOnly;
    /// Principal of every connection to a listener that does not authenticate, as `LISTENER:User:name`
    /// separated by commas; meant for conformance tests.
    "conformance.listener.principals", List, Is(""), Any, ReadOnly;
    /// Maximum length of a SASL session before the client must re-authenticate; 0 for no limit.
    "connections.max.reauth.ms", Long, Is("0"), Any, ReadOnly;
    /// How often expired delegation tokens are checked for.
    "delegation.token.expiry.check.interval.ms", Long, Is("3600000"), AtLeast(1), ReadOnly;
    /// Life of a delegation token between renewals.
    "delegation.token.expiry.time.ms", Long, Is("86400000"), AtLeast(1), ReadOnly;
    /// Maximum life of a delegation token.
    "delegation.token.max.lifetime.ms", Long, Is("604800000"), AtLeast(1), ReadOnly;
    /// Secret with which delegation tokens are signed; the same on every node.
    "delegation.token.secret.key", Password, Null, Any, ReadOnly;
    /// Client id of the console at the OpenID Connect provider.
    "http.console.oidc.client.id", String, Null, Any, ReadOnly;
    /// Client secret of the console; none for a public client.
    "http.console.oidc.client.secret", Password, Null, Any, ReadOnly;
    /// Issuer URL of the OpenID Connect provider. It enables [single sign-on](../guides/single-sign-on.md) in the console.
    "http.console.oidc.issuer", String, Null, Any, ReadOnly;
    /// Further parameters of the authorization request, as `NAME=VALUE` separated by commas, such as `audience=kafka`.
    "http.console.oidc.parameters", List, Is(""), Any, ReadOnly;
    /// How often a console session in use refreshes its token, and with it the user's groups. It also does when the token expires.
    "http.console.oidc.refresh.ms", Long, Is("300000"), AtLeast(1000), ReadOnly;
    /// Scopes that the console requests, separated by spaces. `openid` is always among them.
    "http.console.oidc.scope", String, Is("openid profile email"), Any, ReadOnly;
    /// PEM file with the certificates that are trusted for HTTPS to the provider, in place of the system's.
    "http.console.oidc.ssl.truststore.location", String, Null, Any, ReadOnly;
    /// Class that makes a principal of a connection.
    "principal.builder.class", Class,
        Is("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"), Any,
        PerBroker,
        ignored: PLUGIN;
    /// Callback handler class of a SASL client.
    "sasl.client.callback.handler.class", Class, Null, Any, ReadOnly,
        ignored: PLUGIN;
    /// SASL mechanisms that are offered. A dynamic value has no effect.
    "sasl.enabled.mechanisms", List, Is("GSSAPI"), Any, PerBroker;
    /// Login modules of a listener and mechanism, in JAAS form. A dynamic value has no effect.
    "sasl.jaas.config", Password, Null, Any, PerBroker;
    /// Path of `kinit`.
    "sasl.kerberos.kinit.cmd", String, Is("/usr/bin/kinit"), Any, PerBroker, ignored: KERBEROS;
    /// Minimum time between two ticket refreshes.
    "sasl.kerberos.min.time.before.relogin", Long, Is("60000"), Any, PerBroker, ignored: KERBEROS;
    /// Rules that map a Kerberos principal to a user name. A dynamic value has no effect.
    "sasl.kerberos.principal.to.local.rules", List, Is("DEFAULT"), Any, PerBroker;
    /// First part of the nodes' Kerberos principals. A dynamic value has no effect.
    "sasl.kerberos.service.name", String, Null, Any, PerBroker;
    /// Random share that is added to the renewal time.
    "sasl.kerberos.ticket.renew.jitter", Double, Is("0.05"), Any, PerBroker, ignored: KERBEROS;
    /// Share of a ticket's life after which it is renewed.
    "sasl.kerberos.ticket.renew.window.factor", Double, Is("0.8"), Any, PerBroker, ignored: KERBEROS;
    /// Handler that obtains this node's credentials. Only Kafka's own classes and Strimzi's OAuth handler are accepted.
    "sasl.login.callback.handler.class", Class, Null, Any, ReadOnly;
    /// Class that logs in.
    "sasl.login.class", Class, Null, Any, ReadOnly,
        ignored: PLUGIN;
    /// How long connecting to the token provider may take.
    "sasl.login.connect.timeout.ms", Int, Null, Any, ReadOnly;
    /// How long the token provider's response may take.
    "sasl.login.read.timeout.ms", Int, Null, Any, ReadOnly;
    /// Seconds before a token's end at which it must have been refreshed. A dynamic value has no effect.
    "sasl.login.refresh.buffer.seconds", Short, Is("300"), Any, PerBroker;
    /// Fewest seconds between two refreshes of a token. A dynamic value has no effect.
    "sasl.login.refresh.min.period.seconds", Short, Is("60"), Any, PerBroker;
    /// Share of a token's life after which it is refreshed. A dynamic value has no effect.
    "sasl.login.refresh.window.factor", Double, Is("0.8"), Any, PerBroker;
    /// Random share of a token's life that is added to that. A dynamic value has no effect.
    "sasl.login.refresh.window.jitter", Double, Is("0.05"), Any, PerBroker;
    /// How long a login backs off after many failures.
    "sasl.login.retry.backoff.max.ms", Long, Is("10000"), Any, ReadOnly;
    /// How long a login backs off after the first failure.
    "sasl.login.retry.backoff.ms", Long, Is("100"), Any, ReadOnly;
    /// SASL mechanism towards controllers.
    "sasl.mechanism.controller.protocol", String, Is("GSSAPI"), Any, ReadOnly;
    /// SASL mechanism among brokers. A dynamic value has no effect.
    "sasl.mechanism.inter.broker.protocol", String, Is("GSSAPI"), Any, PerBroker;
    /// Whether tokens are accepted without an expected audience being configured.
    "sasl.oauthbearer.allow.unverified.audience", Boolean, Is("false"), Any, ReadOnly;
    /// Whether tokens are accepted without an expected issuer being configured.
    "sasl.oauthbearer.allow.unverified.issuer", Boolean, Is("false"), Any, ReadOnly;
    /// Algorithm with which the node signs its assertion.
    "sasl.oauthbearer.assertion.algorithm", String, Is("RS256"), OneOfIgnoringCase(&["ES256", "RS256"]),
        ReadOnly;
    /// Audience claim of the node's assertion.
    "sasl.oauthbearer.assertion.claim.aud", String, Null, Any, ReadOnly;
    /// Seconds until the node's assertion expires.
    "sasl.oauthbearer.assertion.claim.exp.seconds", Int, Is("300"), Between(0, 86_400), ReadOnly;
    /// Issuer claim of the node's assertion.
    "sasl.oauthbearer.assertion.claim.iss", String, Null, Any, ReadOnly;
    /// Whether the node's assertion has an id of its own.
    "sasl.oauthbearer.assertion.claim.jti.include", Boolean, Is("false"), Any, ReadOnly;
    /// Seconds by which the node's assertion is valid before it is made.
    "sasl.oauthbearer.assertion.claim.nbf.seconds", Int, Is("60"), Between(0, 3600), ReadOnly;
    /// Subject claim of the node's assertion.
    "sasl.oauthbearer.assertion.claim.sub", String, Null, Any, ReadOnly;
    /// File that holds a ready assertion.
    "sasl.oauthbearer.assertion.file", String, Null, Any, ReadOnly;
    /// File with the key that signs the assertion.
    "sasl.oauthbearer.assertion.private.key.file", String, Null, Any, ReadOnly;
    /// Password of that key.
    "sasl.oauthbearer.assertion.private.key.passphrase", Password, Null, Any, ReadOnly;
    /// File with more headers and claims for the assertion.
    "sasl.oauthbearer.assertion.template.file", String, Null, Any, ReadOnly;
    /// Client id with which the node requests its token.
    "sasl.oauthbearer.client.credentials.client.id", String, Null, Any, ReadOnly;
    /// Client secret with which the node requests its token.
    "sasl.oauthbearer.client.credentials.client.secret", Password, Null, Any, ReadOnly;
    /// Seconds by which clocks may differ.
    "sasl.oauthbearer.clock.skew.seconds", Int, Is("30"), Any, ReadOnly;
    /// Audiences of which a token must name one.
    "sasl.oauthbearer.expected.audience", List, Is(""), Any, ReadOnly;
    /// Issuer that a token must name.
    "sasl.oauthbearer.expected.issuer", String, Null, Any, ReadOnly;
    /// Separator of the names in a groups claim that is one string. Without it the string is one group.
    "sasl.oauthbearer.groups.claim.delimiter", String, Null, Any, ReadOnly;
    /// Claim that holds a token's [groups](oauth.md#groups), as a name or a path such as `realm_access.roles`. Without it a token has no groups.
    "sasl.oauthbearer.groups.claim.name", String, Null, Any, ReadOnly;
    /// How often the provider's keys are fetched.
    "sasl.oauthbearer.jwks.endpoint.refresh.ms", Long, Is("3600000"), Any, ReadOnly;
    /// How long fetching keys backs off after many failures.
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", Long, Is("10000"), Any, ReadOnly;
    /// How long fetching keys backs off after the first failure.
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", Long, Is("100"), Any, ReadOnly;
    /// File with a bearer token for the key set request, as Kubernetes requires. It must be on the [allow-list](oauth.md#allow-lists).
    "sasl.oauthbearer.jwks.endpoint.token.file", String, Null, Any, ReadOnly;
    /// `https:`, `http:` or `file:` URL of the provider's JSON Web Key Set. It must be on the
    /// [allow-list](oauth.md#allow-lists).
    "sasl.oauthbearer.jwks.endpoint.url", String, Null, Any, ReadOnly;
    /// How this node obtains its token. Only Kafka's own classes are accepted.
    "sasl.oauthbearer.jwt.retriever.class", Class,
        Is("org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever"), Any, ReadOnly;
    /// How tokens are validated. Only Kafka's own classes are accepted.
    "sasl.oauthbearer.jwt.validator.class", Class,
        Is("org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator"), Any, ReadOnly;
    /// Scope that the node requests for its token.
    "sasl.oauthbearer.scope", String, Null, Any, ReadOnly;
    /// Claim that holds a token's scope.
    "sasl.oauthbearer.scope.claim.name", String, Is("scope"), Any, ReadOnly;
    /// Claim that holds a token's user.
    "sasl.oauthbearer.sub.claim.name", String, Is("sub"), Any, ReadOnly;
    /// URL of the provider's token endpoint, or `file:` URL of a token. It must be on the
    /// [allow-list](oauth.md#allow-lists).
    "sasl.oauthbearer.token.endpoint.url", String, Null, Any, ReadOnly;
    /// Handler that checks clients' credentials. Only Kafka's own classes and Strimzi's OAuth handler are accepted.
    "sasl.server.callback.handler.class", Class, Null, Any, ReadOnly;
    /// Largest SASL message that is accepted before authentication.
    "sasl.server.max.receive.size", Int, Is("524288"), Any, ReadOnly;
    /// Java security providers.
    "security.providers", String, Null, Any, ReadOnly,
        ignored: PLUGIN;
    /// Whether a new key store may have another subject.
    "ssl.allow.dn.changes", Boolean, Is("false"), Any, ReadOnly;
    /// Whether a new key store may have other alternative names.
    "ssl.allow.san.changes", Boolean, Is("false"), Any, ReadOnly;
    /// TLS cipher suites that are offered; empty for the library's own.
    "ssl.cipher.suites", List, Is(""), Any, PerBroker;
    /// Whether clients must, may or need not present a certificate. SASL_SSL listeners only obey it with their listener
    /// prefix.
    "ssl.client.auth", String, Is("none"), OneOf(&["required", "requested", "none"]), PerBroker;
    /// Whether dynamic `ssl.*` settings override the file. Turn it off to start a node whose dynamic stores are unusable.
    "ssl.dynamic.config.enable", Boolean, Is("true"), Any, ReadOnly;
    /// TLS versions that are offered.
    "ssl.enabled.protocols", List, Is("TLSv1.2,TLSv1.3"), Any, PerBroker;
    /// How another node's certificate is matched with its host name; empty for not at all.
    "ssl.endpoint.identification.algorithm", String, Is("https"), Any, PerBroker;
    /// Class that makes TLS engines.
    "ssl.engine.factory.class", Class, Null, Any, PerBroker,
        ignored: PLUGIN;
    /// Password of the private key.
    "ssl.key.password", Password, Null, Any, PerBroker;
    /// Java's algorithm for key managers.
    "ssl.keymanager.algorithm", String, Is("SunX509"), Any, PerBroker,
        ignored: PLUGIN;
    /// The node's certificate chain in PEM.
    "ssl.keystore.certificate.chain", Password, Null, Any, PerBroker;
    /// The node's private key in PEM.
    "ssl.keystore.key", Password, Null, Any, PerBroker;
    /// File with the node's private key and certificate.
    "ssl.keystore.location", String, Null, Any, PerBroker;
    /// Password of the key store.
    "ssl.keystore.password", Password, Null, Any, PerBroker;
    /// Format of the key store: JKS, PKCS12 or PEM.
    "ssl.keystore.type", String, Is("JKS"), Any, PerBroker;
    /// Rules that make a user name of a certificate's subject.
    "ssl.principal.mapping.rules", String, Is("DEFAULT"), Any, ReadOnly;
    /// Newest TLS version of outgoing connections.
    "ssl.protocol", String, Is("TLSv1.3"), Any, PerBroker;
    /// Java's TLS provider.
    "ssl.provider", String, Null, Any, PerBroker,
        ignored: PLUGIN;
    /// Java's random generator for TLS.
    "ssl.secure.random.implementation", String, Null, Any, PerBroker, ignored: JAVA_TLS;
    /// Java's algorithm for trust managers.
    "ssl.trustmanager.algorithm", String, Is("PKIX"), Any, PerBroker,
        ignored: PLUGIN;
    /// Trusted certificates in PEM.
    "ssl.truststore.certificates", Password, Null, Any, PerBroker;
    /// File with trusted certificates.
    "ssl.truststore.location", String, Null, Any, PerBroker;
    /// Password of the trust store.
    "ssl.truststore.password", Password, Null, Any, PerBroker;
    /// Format of the trust store: JKS, PKCS12 or PEM.
    "ssl.truststore.type", String, Is("JKS"), Any, PerBroker;
}
