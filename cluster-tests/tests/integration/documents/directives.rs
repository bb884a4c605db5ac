//! Applies directives: comments above a block's marker that keep test code out of the examples.
//! `cluster-tests/README.md` lists them.

use anyhow::{bail, ensure};

/// Returns `script` as changed by `comment`, which need not be a directive.
pub(crate) fn apply(comment: &str, script: &str) -> anyhow::Result<String> {
    let Some((name, argument)) = comment.split_once(": ") else { return Ok(script.to_owned()) };
    match name {
        "before" => Ok(format!("{argument}\n{script}")),
        "after" => Ok(format!("{script}{argument}\n")),
        "retry" => wrap(script, argument, |command| format!("until {{\n{command}}}; do sleep 0.3; done\n")),
        "interrupt" => wrap(script, argument, |command| {
            let quoted = command.replace('\'', r"'\''");
            expect_exit(&format!("timeout 2 bash -euo pipefail -c '{quoted}'\n"), "124")
        }),
        _ => {
            let Some(codes) = name.strip_prefix("exit ") else { bail!("unknown directive `{name}`") };
            wrap(script, argument, |command| expect_exit(command, codes))
        }
    }
}

fn expect_exit(command: &str, codes: &str) -> String {
    format!("exit_code=0; {{\n{command}}} || exit_code=$?\n[[ ' {codes} ' = *\" $exit_code \"* ]]\n")
}

/// Rewrites each command that contains `needle`. A command is a line with its continuation lines.
fn wrap(script: &str, needle: &str, rewrite: impl Fn(&str) -> String) -> anyhow::Result<String> {
    ensure!(script.contains(needle), "no command contains `{needle}`");
    let mut commands: Vec<String> = Vec::new();
    for line in script.split_inclusive('\n') {
        match commands.last_mut() {
            Some(command) if command.trim_end().ends_with(['\\', '|']) => command.push_str(line),
            _ => commands.push(line.to_owned()),
        }
    }
    let rewrite_match = |command: String| if command.contains(needle) { rewrite(&command) } else { command };
    Ok(commands.into_iter().map(rewrite_match).collect())
}

#[test]
fn directives_decide_whether_a_script_passes() -> anyhow::Result<()> {
    for (directive, script, passes) in [
        ("exit 1: false", "false \\\n  continued # comment\ntrue\n", true),
        ("exit 2: false", "false\ntrue\n", false),
        ("exit 0 or 1: e", "true\nfalse\n", true),
        ("exit 1: true", "true\n", false),
        ("retry: ++n", "n=0\n((++n == 3))\n", true),
        ("interrupt: sleep", "sleep '60' |\n  cat\n", true),
        ("interrupt: true", "true\n", false),
        ("before: n=1", "[ $n = 1 ]\n", true),
        ("after: [ $n = 2 ]", "n=1\n", false),
    ] {
        let script = apply(directive, script)?;
        let status = std::process::Command::new("bash").args(["-euc", &script]).status()?;
        assert_eq!(status.success(), passes, "{script}");
    }
    assert!(apply("retry: absent", "true\n").is_err());
    assert!(apply("rerty: true", "true\n").is_err());
    Ok(())
}
