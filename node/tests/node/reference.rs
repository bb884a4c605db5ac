//! Generates the reference page of the CLI from the program itself.

use std::{collections::BTreeMap, fmt::Write};

use clap::{Arg, Command, CommandFactory};
use rollcall_cli::cli::Cli;
use rollcall_server::config::table;

use super::documentation::assert_generated;

/// An option shared by at least this many commands is listed only once.
const COMMON: usize = 25;
const TABLE_HEAD: &str = "\n| argument | description |\n|---|---|\n";

/// Collects the commands that can be run, with their full names.
fn runnable<'a>(command: &'a Command, name: String, found: &mut Vec<(String, &'a Command)>) {
    if !command.has_subcommands() || command.get_positionals().next().is_some() {
        found.push((name.clone(), command));
    }
    for child in command.get_subcommands().filter(|child| child.get_name() != "help" && !child.is_hide_set())
    {
        runnable(child, format!("{name} {}", child.get_name()), found);
    }
}

fn placeholder(argument: &Arg) -> String {
    let name = argument.get_value_names().and_then(|names| names.first());
    name.map_or_else(|| argument.get_id().as_str().to_uppercase(), ToString::to_string)
}

/// Returns the table row of an argument, unless it is hidden, `--help` or a node setting.
fn row(command: &Command, argument: &Arg) -> Option<String> {
    let is_setting = |long: &str| table::ALL.iter().any(|setting| setting.key.replace('_', "-") == long);
    let takes_settings = command.get_arguments().any(|other| other.get_long() == Some("bootstrap-expect"));
    let long = argument.get_long();
    if argument.is_hide_set() || long == Some("help") || (takes_settings && long.is_some_and(is_setting)) {
        return None;
    }
    let takes_value = argument.get_action().takes_values();
    let mut words = Vec::from_iter(argument.get_short().map(|short| format!("-{short},")));
    words.extend(long.map(|long| format!("--{long}")));
    words.extend(takes_value.then(|| placeholder(argument)));
    let mut help = argument.get_long_help().or(argument.get_help())?.to_string().replace('\n', " ");
    if let Some(default) = argument
        .get_default_values()
        .first()
        .filter(|default| takes_value && !default.is_empty() && !argument.is_hide_default_value_set())
    {
        write!(help, " [default: {}]", default.to_string_lossy()).expect("writing to a String cannot fail");
    }
    let [name, help] = [words.join(" "), help].map(|cell| cell.replace('|', "\\|"));
    Some(format!("| `{name}` | {help} |\n"))
}

#[test]
fn cli_reference_matches_the_help() {
    let mut root = Cli::command();
    root.build();
    let mut commands = Vec::new();
    runnable(&root, "rollcall".to_owned(), &mut commands);
    let rows = |command: &Command| -> Vec<String> {
        command.get_arguments().filter_map(|argument| row(command, argument)).collect()
    };
    let mut uses = BTreeMap::<String, usize>::new();
    for row in commands.iter().flat_map(|(_, command)| rows(command)) {
        *uses.entry(row).or_default() += 1;
    }

    let mut page = format!("\n## Common options\n{TABLE_HEAD}");
    page.extend(uses.iter().filter(|(_, uses)| **uses >= COMMON).map(|(row, _)| row.as_str()));
    page.push_str("\n## Commands\n");
    for (name, command) in commands {
        let about =
            command.get_long_about().or(command.get_about()).expect("command should have a description");
        writeln!(page, "\n### {name}\n\n{about}").expect("writing to a String cannot fail");
        let is_own = |argument: &&Arg| row(command, argument).is_some_and(|row| uses[&row] < COMMON);
        let name = |argument: &Arg| {
            argument.get_long().map_or_else(|| placeholder(argument), |long| format!("--{long}"))
        };
        let own: Vec<_> = command.get_arguments().filter(is_own).map(name).collect();
        if !own.is_empty() {
            writeln!(page, "\n`{}`", own.join("` `")).expect("writing to a String cannot fail");
        }
    }
    assert_generated("docs/reference/cli.md", "<!-- commands: begin -->\n", "<!-- commands: end -->", &page);
}
