//! Entry points for the fuzz targets.

use super::distinguished_name;
use super::identity::Identities;
use super::principal_rules::PrincipalRules;
use super::store::{self, Passwords, WorkBudget};

/// Enough for the stores that OpenSSL writes, and little enough for many runs a second.
const ITERATIONS_MAX: u64 = 20_000;

/// Reads `content` as a key store and as a trust store. Returns whether either worked.
pub fn read_store(content: &[u8], password: Option<&str>) -> bool {
    let keys =
        store::read_keys(content, Passwords { store: password, key: None }, &mut WorkBudget(ITERATIONS_MAX));
    keys.and_then(Identities::new).is_ok()
        | store::read_trusted(content, password, &mut WorkBudget(ITERATIONS_MAX)).is_ok()
}

/// Formats the DER encoding of an X.500 name.
pub fn format_name(der: &[u8]) -> Option<String> {
    distinguished_name::format(der).ok()
}

/// Applies a value of `ssl.principal.mapping.rules` to a name.
pub fn map_principal(rules: &str, name: &str) -> Option<String> {
    PrincipalRules::parse(rules).ok()?.apply(name)
}
