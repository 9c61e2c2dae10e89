//! Which quota applies to a client or an address, with Kafka's precedence.

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::metadata::quotas::Quotas;

const CONNECTION_RATE_KEY: &str = "connection_creation_rate";

/// A quota of users and client ids.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum QuotaKind {
    Produce,
    Fetch,
    Request,
    ControllerMutation,
}

impl QuotaKind {
    pub(super) const ALL: [QuotaKind; 4] =
        [QuotaKind::Produce, QuotaKind::Fetch, QuotaKind::Request, QuotaKind::ControllerMutation];

    /// The key in AlterClientQuotas.
    pub fn key(self) -> &'static str {
        match self {
            QuotaKind::Produce => "producer_byte_rate",
            QuotaKind::Fetch => "consumer_byte_rate",
            QuotaKind::Request => "request_percentage",
            QuotaKind::ControllerMutation => "controller_mutation_rate",
        }
    }
}

/// The clients that share one budget.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum BudgetOwner<'a> {
    UserAndClientId(&'a str, &'a str),
    User(&'a str),
    ClientId(&'a str),
}

/// Values by entity name, and the value of the default entity.
#[derive(Default)]
struct ByName<T> {
    named: BTreeMap<Arc<str>, T>,
    default: T,
}

impl<T: Default> ByName<T> {
    fn entry(&mut self, name: &Option<Arc<str>>) -> &mut T {
        match name {
            Some(name) => self.named.entry(Arc::clone(name)).or_default(),
            None => &mut self.default,
        }
    }
}

impl ByName<Option<f64>> {
    /// As in Kafka, a client without an id matches no client-id entity, not even the default one.
    fn of_client_id(&self, client_id: &str) -> Option<f64> {
        if client_id.is_empty() {
            return None;
        }
        self.named.get(client_id).copied().flatten().or(self.default)
    }
}

#[derive(Default)]
struct UserQuotas {
    all_clients: Option<f64>,
    by_client_id: ByName<Option<f64>>,
}

/// The quotas of one [`QuotaKind`].
#[derive(Default)]
struct KindQuotas {
    by_user: ByName<UserQuotas>,
    by_client_id: ByName<Option<f64>>,
}

/// The quotas of a metadata image, indexed for lookups that do not allocate.
#[derive(Default)]
pub(super) struct QuotaTable {
    kinds: [KindQuotas; 4],
    has_client_quotas: bool,
    by_address: BTreeMap<IpAddr, f64>,
    default_address: Option<f64>,
    /// Connection rates of `ip` entities that name a host instead of an address.
    pub(super) by_host: BTreeMap<Arc<str>, f64>,
}

impl QuotaTable {
    /// Entities, keys and values that the controller would reject are ignored.
    pub(super) fn new(quotas: &Quotas) -> QuotaTable {
        let mut table = QuotaTable::default();
        for (entity, values) in quotas.iter() {
            let value_of = |key: &str| values.get(key).copied().filter(|it| it.is_finite() && *it >= 0.0);
            let part = |wanted: &str| entity.iter().find(|(kind, _)| **kind == *wanted).map(|(_, name)| name);
            if let (Some(name), Some(rate)) = (part("ip"), value_of(CONNECTION_RATE_KEY)) {
                table.set_connection_rate(name.as_ref(), rate);
            }
            for kind in QuotaKind::ALL {
                let Some(value) = value_of(kind.key()) else { continue };
                let quotas = &mut table.kinds[kind as usize];
                let slot = match (part("user"), part("client-id")) {
                    (Some(user), Some(client_id)) => quotas.by_user.entry(user).by_client_id.entry(client_id),
                    (Some(user), None) => &mut quotas.by_user.entry(user).all_clients,
                    (None, Some(client_id)) => quotas.by_client_id.entry(client_id),
                    (None, None) => continue,
                };
                *slot = Some(value);
                table.has_client_quotas = true;
            }
        }
        table
    }

    fn set_connection_rate(&mut self, name: Option<&Arc<str>>, rate: f64) {
        let Some(name) = name else {
            self.default_address = Some(rate);
            return;
        };
        match name.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
            Ok(address) => self.by_address.insert(address.to_canonical(), rate),
            Err(_) => self.by_host.insert(Arc::clone(name), rate),
        };
    }

    /// True if any user or client id has a quota.
    pub(super) fn has_client_quotas(&self) -> bool {
        self.has_client_quotas
    }

    /// The most specific quota of this kind, and who shares its budget.
    pub(super) fn resolve<'a>(
        &self,
        kind: QuotaKind,
        user: &'a str,
        client_id: &'a str,
    ) -> Option<(f64, BudgetOwner<'a>)> {
        let quotas = &self.kinds[kind as usize];
        let of_user = |quotas: &UserQuotas| match quotas.by_client_id.of_client_id(client_id) {
            Some(value) => Some((value, BudgetOwner::UserAndClientId(user, client_id))),
            None => Some((quotas.all_clients?, BudgetOwner::User(user))),
        };
        let named_user = quotas.by_user.named.get(user).and_then(of_user);
        named_user.or_else(|| of_user(&quotas.by_user.default)).or_else(|| {
            Some((quotas.by_client_id.of_client_id(client_id)?, BudgetOwner::ClientId(client_id)))
        })
    }

    /// The connections a second that `address` may create. `of_hosts` holds the addresses of [`QuotaTable::by_host`].
    pub(super) fn connection_rate(&self, address: IpAddr, of_hosts: &BTreeMap<IpAddr, f64>) -> Option<f64> {
        self.by_address.get(&address).or_else(|| of_hosts.get(&address)).copied().or(self.default_address)
    }
}
