//! Lists the commands in `ottla --help` under headings. clap itself has one heading for all subcommands.

use std::fmt::Write as _;

use clap::Command;

/// Every visible command, in the order of the help and the man page.
const GROUPS: [(&str, &[&str]); 8] = [
    ("Everyday commands", &["start", "produce", "consume", "topics", "groups", "cluster"]),
    ("Development and containers", &["dev-cluster", "test-cluster", "docker-start"]),
    ("Configuration and schemas", &["configs", "schemas", "quotas", "apply", "export"]),
    ("Security", &["login", "logout", "users", "acls"]),
    ("Troubleshooting", &["explain", "runbook", "dead-letters", "txn"]),
    ("Moving and copying data", &["reassign", "mirror", "backup", "migrate"]),
    ("Storage of a node", &["format", "info", "log", "repair", "random-uuid"]),
    ("Other commands", &["completions", "version", HELP]),
];
/// clap adds this command only when it parses.
const HELP: &str = "help";

/// Orders the subcommands of `root` by group, and replaces its help with one that has a heading for each group.
pub(super) fn group_commands(root: Command) -> Command {
    let names = || GROUPS.iter().flat_map(|(_, names)| names.iter().copied());
    let width = names().map(str::len).max().unwrap_or_default();
    let (header, literal) = (root.get_styles().get_header(), root.get_styles().get_literal());
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "\n{header}{heading}:{header:#}");
        for name in names {
            let about = match root.find_subcommand(name).and_then(Command::get_about) {
                Some(about) => about.to_string(),
                None if *name == HELP => "Print this message, or the help of a command".to_owned(),
                // The command's feature is not in this build.
                None => continue,
            };
            let _ = writeln!(template, "  {literal}{name:width$}{literal:#}  {about}");
        }
    }
    let _ = write!(template, "\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    root.help_template(template).mut_subcommands(|command| {
        match names().position(|name| name == command.get_name()) {
            Some(position) => command.display_order(position),
            None => command,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let mut root = crate::cli::command();
        root.build();
        let mut visible: Vec<&str> =
            root.get_subcommands().filter(|it| !it.is_hide_set()).map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        grouped.retain(|name| cfg!(feature = "schema-registry") || *name != "schemas");
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }
}
