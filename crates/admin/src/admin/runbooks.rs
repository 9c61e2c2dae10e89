//! The pages of docs/runbooks, which findings and log lines name, for an installation without the source tree.
//!
//! This crate's `runbooks` is a link to that directory, so that its package contains the pages.

use super::AdminError;

const INDEX: &str = "README";

pub struct Runbook {
    pub name: &'static str,
    /// In Markdown.
    pub text: &'static str,
}

macro_rules! runbooks {
    ($($name:literal,)*) => {
        &[$(Runbook { name: $name, text: include_str!(concat!("../../runbooks/", $name, ".md")) },)*]
    };
}

pub static RUNBOOKS: &[Runbook] = runbooks![
    "README",
    "backup-failing",
    "broker-down",
    "certificate-expiring",
    "checks-incomplete",
    "clients-failing",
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
    "mirror-source-written",
    "mirror-stalled",
    "mirror-switch-stuck",
    "move-stalled",
    "no-active-controller",
    "partition-offline",
    "power-loss",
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
    "under-replicated",
];

impl Runbook {
    /// Accepts a name, or a path as a finding prints it. The empty name is that of the index.
    pub fn find(name: &str) -> Result<&'static Runbook, AdminError> {
        let file = name.rsplit('/').next().unwrap_or_default();
        let stem = file.split(['.', '#']).next().filter(|it| !it.is_empty()).unwrap_or(INDEX);
        let of_code = super::health::Code::named(stem).map(|code| code.info().runbook);
        let found = RUNBOOKS.iter().find(|it| it.name.eq_ignore_ascii_case(of_code.unwrap_or(stem)));
        found.ok_or_else(|| {
            let names: Vec<_> = RUNBOOKS.iter().map(|it| it.name).filter(|it| *it != INDEX).collect();
            AdminError::Usage(format!("There is no runbook {name}. The runbooks are: {}", names.join(", ")))
        })
    }

    /// The runbooks whose paths `text` contains.
    pub fn named_in(text: &str) -> impl Iterator<Item = &'static Runbook> {
        RUNBOOKS.iter().filter(move |it| text.contains(&format!("docs/runbooks/{}.md", it.name)))
    }

    pub fn title(&self) -> &'static str {
        self.text.lines().next().unwrap_or_default().trim_start_matches("# ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::health::Code;

    #[test]
    fn every_page_is_in_the_binary() {
        for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/runbooks")).unwrap() {
            let file = entry.unwrap().file_name().into_string().unwrap();
            let page = Runbook::find(&format!("docs/runbooks/{file}."));
            assert_eq!(page.map(|it| format!("{}.md", it.name)).ok(), Some(file), "add it to RUNBOOKS");
        }
        for info in Code::ALL.iter().map(|code| code.info()) {
            let page = Runbook::find(info.name).unwrap();
            assert_eq!(page.name, info.runbook);
            assert!(page.text.contains(&format!("`{}`", info.name)), "{} must name {}", page.name, info.name);
        }
        assert_eq!(Runbook::find("").unwrap().name, INDEX);
    }
}
