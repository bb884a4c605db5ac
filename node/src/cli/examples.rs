//! Adds each command's examples to its `--help`.

use clap::Command;

use super::{EXAMPLES, EXIT_CODES};

/// The line length at which examples wrap, chosen to fit the help when stdout is not a terminal.
const EXAMPLE_WIDTH: usize = 90;

/// Adds examples and exit codes to the long help of `command` and its subcommands.
pub(super) fn shown_by(command: Command) -> Command {
    let path = command.get_name().to_owned();
    described(command, &path)
}

fn described(command: Command, path: &str) -> Command {
    let subcommands: Vec<_> =
        command.get_subcommands().map(|subcommand| subcommand.get_name().to_owned()).collect();
    let takes_arguments = command.get_positionals().next().is_some();
    let command = if subcommands.is_empty() || takes_arguments {
        command.after_long_help(examples_of(path))
    } else {
        command
    };
    subcommands.iter().fold(command, |command, name| {
        command.mut_subcommand(name, |subcommand| described(subcommand, &format!("{path} {name}")))
    })
}

fn examples_of(path: &str) -> String {
    // An example belongs to its last command. Earlier ones prepare its input.
    let is_for_command = |line: &&&str| {
        let last = line.rfind("rollcall ").map_or("", |at| &line[at..]);
        last.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    let examples = EXAMPLES
        .iter()
        .filter(is_for_command)
        .fold("Examples:".to_owned(), |text, line| text + "\n  " + &wrap(line));
    format!("{examples}\n\n{EXIT_CODES}")
}

/// Wraps a long command line using shell line continuations, which must not be inside quotes.
fn wrap(line: &str) -> String {
    let mut is_quoted = false;
    let words = line.split(|c| {
        is_quoted ^= c == '\'';
        c == ' ' && !is_quoted
    });
    let mut width = 0;
    words.fold(String::new(), |text, word| {
        width += word.len() + 1;
        if text.is_empty() {
            return word.to_owned();
        }
        if width <= EXAMPLE_WIDTH {
            return text + " " + word;
        }
        width = word.len() + 4;
        text + " \\\n      " + word
    })
}
