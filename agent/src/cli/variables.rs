//! Merges flags, environment variables and the configuration file, in that order of precedence.
//!
//! Variables are read more leniently than clap does: surrounding whitespace is trimmed, an empty
//! variable counts as unset, and list entries are separated by commas or newlines. Values given as
//! flags are not altered.

use std::{
    ffi::{OsStr, OsString},
    path::PathBuf,
};

use clap::{
    Arg, ArgAction, Command, CommandFactory, Error, FromArgMatches,
    builder::Resettable,
    error::{ContextKind, ContextValue, ErrorKind},
};

use super::config_file::{self, CONFIG};

/// Parses the command line `given`, using environment variables and then the configuration file for
/// the flags that it omits.
///
/// # Errors
/// Fails if an option is missing or invalid, or if help was requested.
pub(crate) fn parse<O: CommandFactory + FromArgMatches>(
    mut given: Vec<OsString>,
    variable: impl Fn(&OsStr) -> Option<OsString>,
) -> Result<O, Error> {
    let from_env = flags(&O::command(), &given, variable);
    let original = given.clone();
    // Insert before the given arguments, because anything after `--` is not parsed as a flag.
    let program = given.len().min(1);
    given.splice(program..program, from_env);
    // Stop clap from reading the raw variables itself.
    let plain = O::command().mut_args(|arg| arg.env(Resettable::Reset));
    let config = config_path(&plain, &given);
    if let Some(path) = &config {
        let is_overridden = |arg: &Arg| is_given(arg, &given);
        let from_file = config_file::flags(&O::command(), path, is_overridden)
            .map_err(|error| Error::raw(ErrorKind::InvalidValue, format!("{error}\n")))?;
        given.splice(program..program, from_file);
    }
    let mut matches = plain.try_get_matches_from(given).map_err(|error| match (error.kind(), &config) {
        // Render help from the original command, which lists the variables.
        (ErrorKind::DisplayHelp, _) => O::command().try_get_matches_from(original).err().unwrap_or(error),
        (kind @ (ErrorKind::MissingRequiredArgument | ErrorKind::ArgumentConflict), Some(path)) => {
            let message = error.to_string();
            let problem = message.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
            Error::raw(kind, format!("{problem}\n\nOptions were also read from {}.\n", path.display()))
        }
        (ErrorKind::ValueValidation, _) => redact(error),
        _ => error,
    })?;
    O::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut O::command()))
}

/// Removes secrets from the value that `error` quotes.
fn redact(mut error: Error) -> Error {
    let value = error.get(ContextKind::InvalidValue).map(ToString::to_string).unwrap_or_default();
    error.insert(ContextKind::InvalidValue, ContextValue::String(config_file::quotable(&value)));
    error
}

/// Returns the value of `--config`. Returns `None` if `given` has an error that the file cannot fix
/// or requests help, so that this is reported even if the file is invalid.
fn config_path(command: &Command, given: &[OsString]) -> Option<PathBuf> {
    let error = command.clone().try_get_matches_from(given).err();
    if error.is_some_and(|error| error.kind() != ErrorKind::MissingRequiredArgument) {
        return None;
    }
    let matches = command.clone().ignore_errors(true).try_get_matches_from(given).ok()?;
    matches.try_get_one::<PathBuf>(CONFIG).ok()?.cloned()
}

/// Converts environment variables to flags, skipping the flags present in `given`.
fn flags(
    command: &Command,
    given: &[OsString],
    variable: impl Fn(&OsStr) -> Option<OsString>,
) -> Vec<OsString> {
    let mut flags = Vec::new();
    for arg in command.get_arguments() {
        let (Some(name), Some(long)) = (arg.get_env(), arg.get_long()) else { continue };
        let flag = format!("--{long}");
        if is_given(arg, given) {
            continue;
        }
        let Some(value) = variable(name) else { continue };
        let Some(text) = value.to_str() else {
            // Pass a non-UTF-8 value, such as a path, through unchanged.
            let mut whole = OsString::from(format!("{flag}="));
            whole.push(value);
            flags.push(whole);
            continue;
        };
        let entries = text.split(|character| is_separator(arg, character)).map(str::trim);
        let entries = entries.filter(|entry| !entry.is_empty());
        flags.extend(entries.map(|entry| format!("{flag}={entry}").into()));
    }
    flags
}

fn is_given(arg: &Arg, given: &[OsString]) -> bool {
    let flag = format!("--{}", arg.get_long().unwrap_or_default());
    let mut rests = given.iter().filter_map(|word| word.as_encoded_bytes().strip_prefix(flag.as_bytes()));
    rests.any(|rest| matches!(rest, [] | [b'=', ..]))
}

/// Returns whether `character` separates list entries of `arg`. Commas do not separate actions or
/// descriptions, which may contain them.
fn is_separator(arg: &Arg, character: char) -> bool {
    matches!(arg.get_action(), ArgAction::Append)
        && (character == '\n'
            || (character == ',' && !["action", "description"].contains(&arg.get_id().as_str())))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser, PartialEq)]
    struct Options {
        #[arg(long, env = "T_GROUP", required = true)]
        group: Vec<String>,
        #[arg(long, env = "T_ACTION")]
        action: Vec<String>,
        #[arg(long, env = "T_CAPACITY", default_value_t = 1)]
        capacity: u32,
        #[arg(long, env = "T_KEY", requires = "capacity")]
        key: Option<String>,
    }

    fn read(given: &[&str], variables: &[(&str, &str)]) -> Result<Options, String> {
        let given = ["agent"].iter().chain(given).map(Into::into).collect();
        let variable = |name: &OsStr| {
            variables.iter().find(|(other, _)| name == *other).map(|(_, value)| OsString::from(value))
        };
        parse(given, variable).map_err(|error| error.to_string())
    }

    #[test]
    fn variables_accept_separators_and_trailing_whitespace() {
        let variables = [
            ("T_GROUP", "doors, gates\nlifts,\n"),
            ("T_ACTION", "echo=echo\nupper=exec:tr a-z,x A-Z\n"),
            ("T_CAPACITY", "4\r\n"),
            ("T_KEY", ""),
        ];
        let read = read(&[], &variables).unwrap();
        assert_eq!(read.group, ["doors", "gates", "lifts"]);
        assert_eq!(read.action, ["echo=echo", "upper=exec:tr a-z,x A-Z"]);
        assert_eq!((read.capacity, read.key), (4, None));
    }

    #[test]
    fn flag_is_parsed_verbatim_and_overrides_variable() {
        let read =
            read(&["--group", "a,b", "--action=x\ny"], &[("T_GROUP", "c"), ("T_ACTION", "z")]).unwrap();
        assert_eq!((read.group, read.action), (vec!["a,b".to_owned()], vec!["x\ny".to_owned()]));
    }

    #[test]
    fn empty_variable_is_unset_and_help_lists_variables() {
        assert!(read(&[], &[("T_GROUP", "\n")]).unwrap_err().contains("--group"));
        assert!(read(&["--group=a"], &[("T_CAPACITY", "many")]).unwrap_err().contains("--capacity"));
        assert!(read(&["--help"], &[]).unwrap_err().contains("T_CAPACITY"));
    }
}
