//! Accepts the connection options and `--json` before the command, as in `ottla -b host:9092 topics list`.
//!
//! They are moved behind the last subcommand before clap parses them. As global options of the root they would be offered by
//! `start` too, and clap would drop a `-X` before a subcommand if another one followed it.

use std::ffi::OsString;

use clap::{Arg, Args as _, Command};

use super::commands::CommonArgs;

/// Adds the options to `root`, for its help, its man page and the completions.
pub(super) fn declare(root: Command) -> Command {
    let common = CommonArgs::augment_args(Command::new("common"));
    root.args(common.get_arguments().map(|option| option.clone().global(false))).after_help(
        "The connection options and --json can precede or follow a command that talks to a cluster.",
    )
}

/// Fails if the command does not take an option that precedes it. All other mistakes are left for clap to report.
pub(super) fn move_behind_command(root: &Command, args: Vec<OsString>) -> Result<Vec<OsString>, String> {
    let mut words = args.into_iter().peekable();
    let (mut kept, mut moved) = (Vec::from_iter(words.next()), Vec::new());
    let (mut command, mut path, mut leading) = (root, Vec::new(), Vec::new());
    while command.has_subcommands()
        && let Some(word) = words.peek().map(|word| word.to_string_lossy().into_owned())
    {
        if let Some(subcommand) = command.find_subcommand(&word) {
            command = subcommand;
            path.push(subcommand);
            kept.extend(words.next());
            continue;
        }
        let Some((flag, has_value)) = split_flag(&word) else { break };
        let mut options = path.iter().rev().copied().chain([root]).flat_map(Command::get_arguments);
        let Some(option) = options.find(|option| has_flag(option, flag)) else { break };
        let length = if option.get_action().takes_values() && !has_value { 2 } else { 1 };
        if takes(root, option) {
            leading.push((option, flag.to_owned()));
            moved.extend(words.by_ref().take(length));
        } else {
            kept.extend(words.by_ref().take(length));
        }
    }
    if !command.has_subcommands()
        && let Some((option, flag)) =
            leading.iter().find(|(option, _)| !path.iter().any(|command| takes(command, option)))
    {
        let name = Vec::from_iter(path.iter().map(|command| command.get_name())).join(" ");
        let why =
            if option.get_id() == "json" { "has no JSON output" } else { "does not connect to a cluster" };
        return Err(format!("'{flag}' does not apply to 'ottla {name}', which {why}"));
    }
    Ok(kept.into_iter().chain(moved).chain(words).collect())
}

/// The flag with which `word` begins, and whether a value is attached to it, as in `--profile=prod` and `-Xa=b`.
fn split_flag(word: &str) -> Option<(&str, bool)> {
    let end = match word.strip_prefix('-')?.starts_with('-') {
        true => word.find('=').unwrap_or(word.len()),
        false => 2,
    };
    Some((word.get(..end)?, end < word.len()))
}

fn has_flag(option: &Arg, flag: &str) -> bool {
    match flag.strip_prefix("--") {
        Some(long) => {
            option.get_long() == Some(long) || option.get_all_aliases().unwrap_or_default().contains(&long)
        }
        None => option.get_short().is_some_and(|short| flag.ends_with(short)),
    }
}

fn takes(command: &Command, option: &Arg) -> bool {
    command.get_arguments().any(|it| it.get_id() == option.get_id())
}
