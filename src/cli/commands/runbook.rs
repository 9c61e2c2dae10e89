//! `ottla runbook`.

use std::process::ExitCode;

use super::output::Output;
use crate::admin::explain::Finding;
use crate::admin::runbooks::Runbook;

#[derive(clap::Args)]
pub(in crate::cli) struct RunbookArgs {
    /// A name such as disk-full, the path that a finding prints, or its code [default: the index]
    name: Option<String>,
}

pub(in crate::cli) fn run(args: &RunbookArgs) -> ExitCode {
    let out = Output::new(false);
    let page = Runbook::find(args.name.as_deref().unwrap_or_default());
    out.finish(page.map(|page| page.text.lines().for_each(|line| out.line(line))))
}

/// Prints the command for each runbook that `finding` names.
pub(super) fn print_commands(out: &Output, finding: &Finding) {
    for page in Runbook::named_in(&finding.next_step) {
        out.line(&format!("  Runbook: ottla runbook {}", page.name));
    }
}
