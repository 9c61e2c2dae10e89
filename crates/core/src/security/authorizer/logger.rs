//! Kafka's authorizer log: denials at INFO, grants at DEBUG, and decisions without an effect at TRACE.
//!
//! Denials are logged by default, and any client can cause them. They are rate-limited so that they cannot fill the disk.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Decision, Rule};
use crate::env::Tasks;
use crate::metadata::acls::Acl;
use crate::security::acl::{JavaAddress, Operation, PatternType, Permission, ResourceType};
use crate::telemetry::LogLimiter;

const TARGET: &str = "kafka.authorizer.logger";
/// The period to which the limits apply.
const WINDOW: Duration = Duration::from_secs(10);
const DENIALS_MAX: u64 = 200;
/// Lower than [`DENIALS_MAX`], so that one principal does not hide the denials of the others.
const DENIALS_PER_PRINCIPAL_MAX: u64 = 50;
/// Characters of foreign text that a line shows. It is enough for every topic name.
const CHARS_MAX: usize = 256;

pub(super) struct AuthorizerLogger {
    window: Arc<Mutex<Option<Window>>>,
    /// Without them, suppressed denials are reported with the next denial.
    tasks: Option<Tasks>,
}

/// The denials of one period.
struct Window {
    start: Instant,
    total: LogLimiter,
    /// The denials of each principal that has a logged one.
    principals: BTreeMap<Arc<str>, LogLimiter>,
}

impl AuthorizerLogger {
    pub(super) fn new(tasks: Option<Tasks>) -> AuthorizerLogger {
        AuthorizerLogger { window: Arc::default(), tasks }
    }

    pub(super) fn log(&self, decision: &Decision<'_>) {
        if !decision.has_effect() {
            tracing::trace!(target: TARGET, "{decision}");
        } else if decision.rule.allows() {
            tracing::debug!(target: TARGET, "{decision}");
        } else if self.admit_denial(decision.context.principal.text()) {
            tracing::info!(target: TARGET, "{decision}");
        }
    }

    fn admit_denial(&self, principal: &Arc<str>) -> bool {
        report_if_ended(&self.window);
        let mut window = self.window.lock();
        let window = window.get_or_insert_with(|| Window {
            start: Instant::now(),
            total: LogLimiter::new(DENIALS_MAX, WINDOW),
            principals: BTreeMap::new(),
        });
        // All limiters count from the same start, so that one summary covers them.
        let (start, has_capacity) = (window.start, window.total.has_capacity());
        if has_capacity {
            window
                .principals
                .entry(Arc::clone(principal))
                .or_insert(LogLimiter::new(DENIALS_PER_PRINCIPAL_MAX, WINDOW));
        }
        let is_allowed =
            window.principals.get_mut(principal).is_some_and(|it| it.admit_if(has_capacity, start));
        if window.total.admit_if(is_allowed, start) {
            return true;
        }
        if let (1, Some(tasks)) = (window.total.suppressed(), &self.tasks) {
            let (end, window) = (start + WINDOW, Arc::clone(&self.window));
            tasks.spawn("report of suppressed denials", async move {
                tokio::time::sleep_until(end).await;
                report_if_ended(&window);
            });
        }
        false
    }
}

fn report_if_ended(window: &Mutex<Option<Window>>) {
    let ended = window.lock().take_if(|window| window.total.has_expired(Instant::now()));
    let Some(Window { total, principals, .. }) = ended.filter(|window| window.total.suppressed() > 0) else {
        return;
    };
    let Some((principal, most)) = principals.iter().max_by_key(|(_, denials)| denials.suppressed()) else {
        return;
    };
    let suppressed = total.suppressed();
    tracing::info!(target: TARGET, "Suppressed {suppressed} denials in the last {} s, {} of them for principal {}",
        WINDOW.as_secs(),
        most.suppressed(),
        Escaped(principal)
    );
}

impl fmt::Display for Decision<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "Principal = {} is {} operation = {} from host = {} on resource = {}:{}:{} for request = {} \
             with resourceRefCount = 1 based on rule {}",
            Escaped(self.context.principal.text()),
            if self.rule.allows() { "Allowed" } else { "Denied" },
            self.operation.name(),
            JavaAddress(self.context.address),
            self.kind.title(),
            if self.name.is_some() { "LITERAL" } else { "ANY" },
            Escaped(self.name.unwrap_or("*")),
            self.context.api_name(),
            self.rule
        )
    }
}

impl fmt::Display for Rule<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Rule::SuperUser => out.write_str("SuperUser"),
            Rule::SuperGroup(group) => write!(out, "SuperUser({})", Escaped(group)),
            Rule::NotLoaded => out.write_str("NotLoaded"),
            Rule::DefaultAllow => out.write_str("DefaultAllow"),
            Rule::DefaultDeny => out.write_str("DefaultDeny"),
            Rule::AllowAcl(acl) | Rule::DenyAcl(acl) => write!(out, "MatchingAcl(acl={})", StandardAcl(acl)),
        }
    }
}

/// Displays an ACL as Kafka does.
pub struct StandardAcl<'a>(pub &'a Acl);

impl fmt::Display for StandardAcl<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNKNOWN: &str = "UNKNOWN";
        let StandardAcl(acl) = self;
        write!(
            out,
            "StandardAcl[resourceType={}, resourceName={}, patternType={}, principal={}, host={}, \
             operation={}, permissionType={}]",
            ResourceType::from_code(acl.resource_type).map_or(UNKNOWN, ResourceType::name),
            Escaped(&acl.resource_name),
            PatternType::from_code(acl.pattern_type).map_or(UNKNOWN, PatternType::name),
            Escaped(&acl.principal),
            Escaped(&acl.host),
            Operation::from_code(acl.operation).map_or(UNKNOWN, Operation::name),
            Permission::from_code(acl.permission_type).map_or(UNKNOWN, Permission::name),
        )
    }
}

/// Foreign text, shortened and without characters that could forge a line or control a terminal.
struct Escaped<'a>(&'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut chars = self.0.chars();
        for character in chars.by_ref().take(CHARS_MAX) {
            match character {
                // Distinguished names contain these, and operators copy them from the log into ACLs.
                '\\' | '"' | '\'' => out.write_char(character)?,
                _ => write!(out, "{}", character.escape_debug())?,
            }
        }
        chars.next().map_or(Ok(()), |_| out.write_str("..."))
    }
}
