//! The lenient syntax of Kafka's tools: long options with one hyphen, repeated switches, and stray words.

use std::collections::BTreeSet;
use std::ffi::OsString;

use clap::{Arg, ArgAction, Command};

/// Rewrites `args` in clap's syntax, and returns them with the positions of the stray words that were dropped. Unknown options are
/// kept, so that clap names them. The tools with subcommands use a stricter parser in Kafka too.
pub(super) fn normalize(mut command: Command, args: Vec<OsString>) -> (Vec<OsString>, Vec<usize>) {
    if command.has_subcommands() {
        return (args, Vec::new());
    }
    command.build();
    let (mut kept, mut strays, mut switches) = (Vec::<OsString>::new(), Vec::new(), BTreeSet::new());
    let mut words = args.into_iter().enumerate().peekable();
    kept.extend(words.next().map(|(_, program)| program));
    while let Some((position, word)) = words.next() {
        let text = word.to_string_lossy().into_owned();
        if !text.starts_with('-') {
            strays.push(position);
            continue;
        }
        let name = text.trim_start_matches('-').split('=').next().unwrap_or_default();
        let is_short = !text.starts_with("--") && name.len() == 1;
        let Some(option) = find_option(&command, name, is_short) else {
            kept.push(word);
            continue;
        };
        if matches!(option.get_action(), ArgAction::SetTrue) && !switches.insert(option.get_id().as_str()) {
            continue;
        }
        let mut flag = OsString::from(if is_short || text.starts_with("--") { "" } else { "-" });
        flag.push(word);
        kept.push(flag);
        if let Some(count) = option.get_num_args().filter(|count| count.takes_values() && !text.contains('='))
        {
            let value =
                words.next_if(|(_, next)| count.min_values() > 0 || !next.to_string_lossy().starts_with('-'));
            kept.extend(value.map(|(_, value)| value));
        }
    }
    (kept, strays)
}

/// The option with this name, or else one that it abbreviates.
fn find_option<'a>(command: &'a Command, name: &str, is_short: bool) -> Option<&'a Arg> {
    if is_short {
        return command.get_arguments().find(|option| option.get_short() == name.chars().next());
    }
    let mut abbreviated = None;
    for option in command.get_arguments() {
        for long in option.get_long().into_iter().chain(option.get_all_aliases().unwrap_or_default()) {
            if long == name {
                return Some(option);
            }
            if !name.is_empty() && long.starts_with(name) {
                abbreviated = Some(option);
            }
        }
    }
    abbreviated
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafkas_syntax_is_rewritten_and_values_are_kept() {
        let command = Command::new("tool")
            .arg(Arg::new("create").long("create").action(ArgAction::SetTrue))
            .arg(Arg::new("topic").long("topic").short('t'))
            .arg(Arg::new("state").long("state").num_args(0..=1));
        let words = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
        for (line, expected, strays) in [
            ("tool -create -top a --create", "tool --create --top a", vec![]),
            ("tool --topic -create -t a -h", "tool --topic -create -t a -h", vec![]),
            ("tool -topic=a b --create c", "tool --topic=a --create", vec![2_usize, 4]),
            ("tool --state -create --state a --other", "tool --state --create --state a --other", vec![]),
        ] {
            assert_eq!(normalize(command.clone(), words(line)), (words(expected), strays));
        }
    }
}
