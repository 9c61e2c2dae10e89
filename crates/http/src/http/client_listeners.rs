//! The Kafka listeners of clients, whose rules for identity also hold on the HTTP listeners.
//!
//! A client must not get another principal, or outlive the removal of its CA, by choosing another port. An HTTP listener therefore takes
//! the trust store, the mapping rules and the token settings of the client listeners, except where it sets them with its own prefix.

use std::sync::Arc;

use crate::config::{BrokerConfig, Layers};
use crate::security::sasl::SaslServer;
use crate::security::tls::{ClientCertificate, TlsContext};
use crate::security::{ListenerSecurity, NodeSecurity, Principal};

/// The settings that decide which tokens are valid, and which user and groups they name.
const TOKEN_KEYS: [&str; 5] = [
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.groups.claim.name",
    "sasl.oauthbearer.jwks.endpoint.url",
    "sasl.oauthbearer.sub.claim.name",
];

#[derive(Default)]
pub(super) struct ClientListeners {
    /// In the order of `listeners`.
    pub(super) all: Vec<ListenerSecurity>,
    /// Where clients with a certificate connect if no client listener checks one.
    inter_broker: Option<ListenerSecurity>,
    /// The node's own configuration. SASL settings do not change while it runs.
    file: Layers,
}

/// What a certificate is worth under the current trust stores.
#[derive(Clone)]
pub(super) struct CertificateIdentity {
    /// The error says why the certificate identifies no user.
    pub(super) principal: Result<Principal, String>,
    /// For each of [`ClientListeners::all`], whether it checks certificates and accepts this one.
    pub(super) is_accepted: Vec<bool>,
}

fn certificate_check(listener: &ListenerSecurity) -> Option<&TlsContext> {
    listener.tls.as_deref().filter(|tls| tls.checks_certificates())
}

pub(super) fn requires_certificate(listener: &ListenerSecurity) -> bool {
    listener.tls.as_ref().is_some_and(|tls| tls.requires_certificate())
}

impl ClientListeners {
    /// Leaves out a listener that only brokers use. Its users must not be able to log in from wherever the console is reachable.
    pub(super) fn new(config: &BrokerConfig, file: &Layers, security: &NodeSecurity) -> ClientListeners {
        let is_for_clients =
            |name: &&str| config.broker_listeners.len() == 1 || *name != config.inter_broker_listener_name;
        let names = config.broker_listeners.iter().map(|it| it.listener.as_str()).filter(is_for_clients);
        let all = names.filter_map(|name| security.listeners.get(name)).cloned().collect();
        let inter_broker = security.listeners.get(config.inter_broker_listener_name.as_str());
        let inter_broker = inter_broker.filter(|it| config.is_broker && it.sasl.is_none()).cloned();
        ClientListeners { all, inter_broker, file: file.clone() }
    }

    /// The listeners whose CAs the handshake of the HTTP listener `own` also accepts.
    pub(super) fn trusted_by(&self, own: &TlsContext) -> Vec<&TlsContext> {
        self.all.iter().filter_map(certificate_check).filter(|_| !own.has_own_truststore()).collect()
    }

    /// Evaluates a certificate that arrived on the HTTP listener `own`.
    pub(super) fn identify(&self, own: &TlsContext, certificate: &ClientCertificate) -> CertificateIdentity {
        let verdicts: Vec<Option<Verdict>> = self.all.iter().map(|it| Verdict::of(it, certificate)).collect();
        let own_verdict = OwnVerdict {
            has_truststore: own.has_own_truststore(),
            has_rules: own.has_own_principal_rules(),
            trust: &|| own.verify(certificate),
            principal: own.principal_of(certificate),
        };
        // Beside SASL clients, the inter-broker listener may well have a CA and rules for nodes only, so it rejects nothing then.
        let has_sasl_clients = self.all.iter().any(|it| it.sasl.is_some());
        let substitute = self.inter_broker.as_ref().filter(|_| verdicts.iter().all(Option::is_none));
        let substitute = substitute
            .and_then(|it| Verdict::of(it, certificate))
            .filter(|it| !has_sasl_clients || it.accepts());
        let deciding: Vec<&Verdict> = verdicts.iter().flatten().chain(&substitute).collect();
        CertificateIdentity {
            principal: choose_principal(own_verdict, &deciding),
            is_accepted: verdicts.iter().map(|it| it.as_ref().is_some_and(Verdict::accepts)).collect(),
        }
    }

    /// True if a SASL listener requires a certificate, and no client listener accepts this one.
    pub(super) fn lacks_second_factor(&self, identity: &CertificateIdentity) -> bool {
        self.all.iter().any(|it| it.sasl.is_some() && requires_certificate(it))
            && !identity.is_accepted.contains(&true)
    }

    /// The servers that check tokens in place of the HTTP listener `name`. Empty if that listener checks them itself.
    pub(super) fn token_servers(&self, name: &str) -> Vec<Arc<SaslServer>> {
        let is_own = |key: &&str| {
            ["", "oauthbearer."]
                .iter()
                .any(|it| self.file.file_value(&format!("listener.name.{name}.{it}{key}")).is_some())
        };
        let has_own_settings = TOKEN_KEYS.iter().any(is_own);
        self.all
            .iter()
            .filter_map(|it| it.sasl.clone())
            .filter(|it| !has_own_settings && it.accepts_token())
            .collect()
    }
}

/// What a client listener makes of a certificate.
struct Verdict {
    /// SASL names the user there, and the certificate is only a second factor.
    has_sasl: bool,
    trust: Result<(), String>,
    principal: Result<Principal, String>,
}

impl Verdict {
    fn of(listener: &ListenerSecurity, certificate: &ClientCertificate) -> Option<Verdict> {
        let tls = certificate_check(listener)?;
        Some(Verdict {
            has_sasl: listener.sasl.is_some(),
            trust: tls.verify(certificate),
            principal: tls.principal_of(certificate),
        })
    }

    fn accepts(&self) -> bool {
        self.trust.is_ok() && self.principal.is_ok()
    }
}

/// What the settings of the HTTP listener make of a certificate, and which of them have its prefix.
struct OwnVerdict<'a> {
    has_truststore: bool,
    has_rules: bool,
    /// It costs a signature check, which is rarely needed.
    trust: &'a dyn Fn() -> Result<(), String>,
    principal: Result<Principal, String>,
}

fn choose_principal(own: OwnVerdict<'_>, verdicts: &[&Verdict]) -> Result<Principal, String> {
    let (sasl, ssl): (Vec<&Verdict>, Vec<&Verdict>) = verdicts.iter().partition(|it| it.has_sasl);
    if own.has_truststore || ssl.is_empty() {
        (own.trust)()?;
    }
    if !own.has_truststore {
        let deciding = if ssl.is_empty() { &sasl } else { &ssl };
        let trust = deciding.iter().map(|it| it.trust.clone()).reduce(Result::or);
        trust.unwrap_or(Ok(())).map_err(|why| format!("no client listener trusts the certificate: {why}"))?;
    }
    if own.has_rules {
        return own.principal;
    }
    let of_trusting =
        ssl.iter().filter(|it| it.trust.is_ok()).map(|it| it.principal.clone()).reduce(Result::or);
    // A subject keeps its name with a CA that only the HTTP listener trusts, so that a DENY for that name still applies.
    of_trusting
        .or_else(|| ssl.iter().map(|it| it.principal.clone()).find(Result::is_ok))
        .unwrap_or(own.principal)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(has_sasl: bool, is_trusted: bool, name: Option<&str>) -> Verdict {
        let trust = if is_trusted { Ok(()) } else { Err("unknown CA".to_owned()) };
        Verdict { has_sasl, trust, principal: name.map(Principal::user).ok_or_else(|| "no rule".to_owned()) }
    }

    /// The HTTP listener trusts the certificate, and calls it `own`.
    fn name(has_truststore: bool, has_rules: bool, verdicts: &[&Verdict]) -> Option<String> {
        let own = OwnVerdict {
            has_truststore,
            has_rules,
            trust: &|| Ok(()),
            principal: Ok(Principal::user("own")),
        };
        choose_principal(own, verdicts).ok().map(|it| it.name().to_owned())
    }

    #[test]
    fn only_settings_with_the_http_listeners_prefix_override_the_client_listeners() {
        let (bob, unmapped) = (verdict(false, true, Some("bob")), verdict(false, true, None));
        let (revoked, foreign) = (verdict(false, false, Some("bob")), verdict(false, false, None));
        let (second_factor, revoked_factor) =
            (verdict(true, true, Some("dn")), verdict(true, false, Some("dn")));
        // The names with inherited settings, with an own trust store, and with own rules.
        for (verdicts, expected) in [
            (vec![], [Some("own"); 3]),
            (vec![&bob], [Some("bob"), Some("bob"), Some("own")]),
            (vec![&unmapped], [None, None, Some("own")]),
            (vec![&revoked], [None, Some("bob"), None]),
            (vec![&foreign], [None, Some("own"), None]),
            (vec![&foreign, &unmapped, &bob], [Some("bob"), Some("bob"), Some("own")]),
            (vec![&revoked, &unmapped], [None, None, Some("own")]),
            (vec![&second_factor], [Some("own"); 3]),
            (vec![&revoked_factor], [None, Some("own"), None]),
            (vec![&second_factor, &revoked], [None, Some("bob"), None]),
        ] {
            let names =
                [name(false, false, &verdicts), name(true, false, &verdicts), name(false, true, &verdicts)];
            assert_eq!(names.each_ref().map(|it| it.as_deref()), expected);
        }
    }

    #[test]
    fn a_second_factor_does_not_become_an_identity_that_the_http_listener_would_not_trust() {
        let trust = || Err("unknown CA".to_owned());
        let own = OwnVerdict {
            has_truststore: false,
            has_rules: false,
            trust: &trust,
            principal: Ok(Principal::user("own")),
        };
        assert!(choose_principal(own, &[&verdict(true, true, Some("dn"))]).is_err());
    }
}
