//! Rejects arguments that clap accepts but that are almost certainly mistakes: empty values,
//! typically from an unset shell variable, and an unexpanded `~` in a path.

use std::{any::TypeId, path::PathBuf};

use clap::{Arg, ArgMatches, Command, Error, error::ErrorKind, parser::ValueSource};
use rollcall_server::config::{flags::HEADINGS, value::whole_path};

/// Arguments that may be empty, because their values are passed to the device unchanged.
const MAY_BE_EMPTY: [&str; 2] = ["payload", "content_type"];

/// Checks the arguments given on the command line, including those of subcommands.
///
/// # Errors
/// Returns a usage error for the first invalid argument.
pub(super) fn check(command: &Command, matches: &ArgMatches) -> Result<(), Error> {
    let typed = |arg: &&Arg| matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine);
    for arg in command.get_arguments().filter(typed) {
        let is_path = arg.get_value_parser().type_id() == TypeId::of::<PathBuf>();
        for value in matches.get_raw(arg.get_id().as_str()).into_iter().flatten() {
            let problem = if value.is_empty() && !may_be_empty(arg) {
                // Never suggest omitting it: without a selector, a command affects more devices.
                "is empty: give a value, and check any shell variable that it comes from".to_owned()
            } else if let Some(bad) = whole_path(value.as_ref()).err().filter(|_| is_path) {
                format!("= `{}`: {bad}", value.to_string_lossy())
            } else {
                continue;
            };
            let text = format!("{} {problem}", name(arg));
            return Err(Error::raw(ErrorKind::InvalidValue, text).with_cmd(command));
        }
    }
    match matches
        .subcommand()
        .and_then(|(name, sub_matches)| Some((command.find_subcommand(name)?, sub_matches)))
    {
        Some((command, matches)) => check(command, matches),
        None => Ok(()),
    }
}

/// Returns whether `arg` may be empty, which is true of payload arguments and node settings. Each
/// setting documents what its empty value means.
fn may_be_empty(arg: &Arg) -> bool {
    arg.get_help_heading().is_some_and(|heading| HEADINGS.contains(&heading))
        || MAY_BE_EMPTY.contains(&arg.get_id().as_str())
}

fn name(arg: &Arg) -> String {
    arg.get_long().map_or_else(|| arg.get_id().as_str().to_uppercase(), |long| format!("--{long}"))
}

#[cfg(test)]
mod tests {
    use crate::cli::Cli;

    fn problem(line: &[&str]) -> Option<String> {
        Cli::of(line).err().map(|error| error.to_string().lines().next().unwrap_or_default().to_owned())
    }

    #[test]
    fn empty_value_is_rejected_instead_of_matching_all() {
        for (line, named) in [
            (&["invoke", "doors", "open", "now", "--device", ""][..], "--device"),
            (&["invoke", "doors", "open", "--device="], "--device"),
            (&["invoke", "doors", "open", "--affinity-key", ""], "--affinity-key"),
            (&["broadcast", "", "reload", "--label", "a=b"], "GROUP"),
            (&["devices", "list", "--group", ""], "--group"),
            (&["devices", "delete", "phone-1", "--etag", ""], "--etag"),
            (&["devices", "list", "--namespace", ""], "--namespace"),
            (&["cluster", "transfer-leadership", "--node", ""], "--node"),
            (&["nodes", "list", "--addr", ""], "--addr"),
        ] {
            let message = problem(line).unwrap_or_else(|| panic!("{line:?} should be rejected"));
            assert!(message.starts_with(&format!("error: {named} is empty")), "{message}");
            assert!(!message.contains("omit"), "{message}");
        }
        assert_eq!(problem(&["invoke", "doors", "open", "", "--content-type", ""]), None);
        assert_eq!(problem(&["serve", "--join", "", "--advertise-device-addr="]), None);
    }

    #[test]
    fn unexpanded_tilde_in_path_is_rejected() {
        let message =
            problem(&["nodes", "list", "--ca=~/ca.pem"]).expect("path starting with `~` should be rejected");
        assert!(message.starts_with("error: --ca = `~/ca.pem`: `~` is only expanded by shells"), "{message}");
        assert_eq!(problem(&["nodes", "list", "--ca=./~/ca.pem"]), None);
    }
}
