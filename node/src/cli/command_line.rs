//! Rewrites the shorthands in a command line before clap parses it.
//!
//! - Global flags may precede the subcommand. They are moved behind it, so that each command still
//!   declares the flags that it uses and rejects the others. clap's own global arguments would be
//!   accepted, and then ignored, by every command.
//! - `-l a=1,b=2` becomes `--label=a=1 --label=b=2`. The value of `--label` is never split, because
//!   a label's value may contain a comma.
//! - `--json` without a value becomes `--output=json`.

use std::{collections::VecDeque, ffi::OsString};

use clap::{Arg, Args, Command, Error, error::ErrorKind};

use super::devices::Common;

/// Returns the flags that may precede the subcommand. Each takes one value.
fn global_flags() -> Vec<Arg> {
    Common::augment_args(Command::new("")).get_arguments().cloned().collect()
}

/// Rewrites `words`, the arguments of the command `root`.
///
/// # Errors
/// Fails if the value of `-l` uses an unsupported operator.
pub(super) fn expand(root: &Command, words: impl Iterator<Item = OsString>) -> Result<Vec<OsString>, Error> {
    let mut words: VecDeque<OsString> = words.collect();
    let (mut expanded, command) = take_subcommands(root, &mut words);
    let has_flag = |long| command.get_arguments().any(|arg| arg.get_long() == Some(long));
    while let Some(word) = words.pop_front() {
        let is_value_next = words.front().is_some_and(is_value);
        match word.to_str().unwrap_or_default() {
            "--" => {
                expanded.push(word);
                expanded.extend(words.drain(..));
            }
            "--json" if has_flag("output") && !(has_flag("json") && is_value_next) => {
                expanded.push("--output=json".into());
            }
            "-l" if has_flag("label") && is_value_next => {
                match words.pop_front().map(OsString::into_string) {
                    Some(Ok(list)) => expanded.extend(labels(root, &list)?),
                    _ => return Err(Error::new(ErrorKind::InvalidUtf8).with_cmd(root)),
                }
            }
            flag if has_flag("label") && flag.starts_with("-l") && flag != "-l" => {
                expanded.extend(labels(root, flag["-l".len()..].trim_start_matches('='))?);
            }
            _ => expanded.push(word),
        }
    }
    Ok(expanded)
}

/// Removes the subcommand names and the global flags among them from the front of `words`. Returns
/// the names followed by the flags, and the innermost subcommand.
fn take_subcommands<'a>(root: &'a Command, words: &mut VecDeque<OsString>) -> (Vec<OsString>, &'a Command) {
    let globals = global_flags();
    let mut command = root;
    let mut names = Vec::new();
    let mut flags = Vec::new();
    while let Some(word) = words.front() {
        if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
            names.extend(words.pop_front());
        } else if !command.has_subcommands() || command.get_positionals().next().is_some() {
            break;
        } else if word == "--json" {
            words.pop_front();
            flags.push("--output=json".into());
        } else if let Some(length) = global_length(&globals, word.to_str().unwrap_or_default()) {
            flags.extend(words.drain(..length.min(words.len())));
        } else {
            break;
        }
    }
    if command.has_subcommands() && command.get_positionals().next().is_none() {
        // The subcommand is missing or unknown, which is the error that clap should report.
        flags.clear();
    }
    names.extend(flags);
    (names, command)
}

/// Returns how many words a global flag occupies with its value, or `None` if `word` is not one.
fn global_length(globals: &[Arg], word: &str) -> Option<usize> {
    globals.iter().find_map(|flag| {
        let after_long = flag.get_long().and_then(|long| word.strip_prefix("--")?.strip_prefix(long));
        let after_short = flag.get_short().and_then(|short| word.strip_prefix('-')?.strip_prefix(short));
        match (after_long, after_short) {
            (Some(""), _) | (_, Some("")) => Some(2),
            (Some(rest), _) if rest.starts_with('=') => Some(1),
            (_, Some(_)) => Some(1),
            _ => None,
        }
    })
}

fn is_value(word: &OsString) -> bool {
    word == "-" || !word.as_encoded_bytes().starts_with(b"-")
}

/// Converts the value of `-l` to `--label` flags.
fn labels(root: &Command, list: &str) -> Result<Vec<OsString>, Error> {
    let flag = |pair: &str| match pair.split_once('=') {
        Some((key, value)) if key.ends_with('!') || value.starts_with('=') => {
            let text = format!("-l supports only KEY=VALUE, but got `{}`\n", pair.escape_debug());
            Err(Error::raw(ErrorKind::InvalidValue, text).with_cmd(root))
        }
        _ => Ok(format!("--label={}", pair.trim_start()).into()),
    };
    list.split(',').map(flag).collect()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    fn expanded(line: &str) -> String {
        let words = expand(&Cli::command(), line.split(' ').map(OsString::from)).unwrap();
        words.join(" ".as_ref()).into_string().unwrap()
    }

    #[test]
    fn global_flags_move_behind_the_subcommand() {
        for (line, expected) in [
            ("-n shop devices list --connected", "devices list -n shop --connected"),
            ("--addr=a devices -ojson get list", "devices get --addr=a -ojson list"),
            ("-n devices groups policy apply f", "groups policy apply -n devices f"),
            ("--json invoke a b", "invoke --output=json a b"),
            ("-n shop devcies list", "devcies list"),
            // A flag before a positional argument means that the argument is not a subcommand.
            ("groups policy -n shop apply", "groups policy -n shop apply"),
        ] {
            assert_eq!(expanded(line), expected);
        }
    }

    #[test]
    fn global_flag_is_rejected_by_a_command_that_would_ignore_it() {
        let error = Cli::of(["-n", "shop", "nodes", "list"]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::UnknownArgument);
    }

    #[test]
    fn only_the_short_label_flag_takes_a_list() {
        assert_eq!(
            expanded("devices list -l a=1,b=2 -lc=3 --label d=4,e=5"),
            "devices list --label=a=1 --label=b=2 --label=c=3 --label d=4,e=5"
        );
        assert_eq!(expanded("invoke a b -- -l"), "invoke a b -- -l");
        for selector in ["a!=1", "a==1"] {
            let error = Cli::of(["devices", "list", "-l", selector]).unwrap_err();
            assert!(error.to_string().contains("only KEY=VALUE"), "{error}");
        }
    }

    #[test]
    fn json_flag_selects_the_output_unless_it_has_a_payload() {
        assert_eq!(expanded("invoke a b --json {}"), "invoke a b --json {}");
        assert_eq!(expanded("invoke a b --json -"), "invoke a b --json -");
        assert_eq!(expanded("invoke a b hi --json -n shop"), "invoke a b hi --output=json -n shop");
        assert_eq!(expanded("devices get --json pad"), "devices get --output=json pad");
    }
}
