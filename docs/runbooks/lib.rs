//! The pages of this directory, compiled into the binary. `ottla_admin::admin::runbooks` looks them up.

macro_rules! pages {
    ($($name:literal,)*) => {
        &[$(($name, include_str!(concat!($name, ".md"))),)*]
    };
}

/// The name and the Markdown text of each page.
pub const PAGES: &[(&str, &str)] = pages![
    "README",
    "backup-failing",
    "broker-down",
    "certificate-expiring",
    "checks-incomplete",
    "clients-failing",
    "clock-skew",
    "controller-addresses-changed",
    "controller-disk-lost",
    "controller-log-corrupt",
    "controller-majority-lost",
    "controllers-started-empty",
    "corrupt-in-different-places",
    "corrupt-only-replica",
    "corrupt-replica",
    "disk-failed",
    "disk-full",
    "disk-hangs",
    "disk-replaced",
    "duplicate-log",
    "files-missing",
    "hanging-transaction",
    "metadata-log-diverged",
    "mirror-failed",
    "mirror-incomplete",
    "mirror-schema-clash",
    "mirror-source-written",
    "mirror-stalled",
    "mirror-switch-stuck",
    "move-stalled",
    "no-active-controller",
    "partition-offline",
    "power-loss",
    "rack-out-of-service",
    "remote-object-corrupt",
    "remote-storage-unavailable",
    "replica-move-interrupted",
    "restore-stray-log",
    "restore-unfinished",
    "schemas-unavailable",
    "settings-ignored",
    "site-lost",
    "stray-remote-segments",
    "too-many-open-files",
    "topics-at-risk",
    "two-quorums",
    "under-min-racks",
    "under-replicated",
];
