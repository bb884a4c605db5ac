//! Runs the golden scripts in `scripts/`.
//!
//! A script consists of blocks, each with input lines, `---`, and the expected output. A block
//! without `---` is documentation. Agents in other languages can be tested with the same files.
//! `UPDATE_GOLDEN=1` regenerates the expected output.

use std::{fmt::Write as _, fs, path::Path};

/// Runs the script `name`. `run` executes one input line and returns its output lines.
pub(crate) fn check(name: &str, mut run: impl FnMut(&str) -> String) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts").join(name);
    let script = fs::read_to_string(&path).expect("failed to read the script");
    let (mut written, mut blocks) = (Vec::new(), 0);
    for block in script.trim_end().split("\n\n") {
        let Some((inputs, expected)) = block.split_once("\n---") else {
            written.push(block.to_owned());
            continue;
        };
        let mut effects = String::new();
        for input in inputs.lines().filter(|line| !line.starts_with('#')) {
            let effect = run(input);
            if !effect.is_empty() {
                write!(effects, "\n{effect}").expect("writing to a string cannot fail");
            }
        }
        if std::env::var_os("UPDATE_GOLDEN").is_none() {
            assert_eq!(effects, expected, "unexpected output in {name} after:\n{inputs}");
        }
        written.push(format!("{inputs}\n---{effects}"));
        blocks += 1;
    }
    assert!(blocks > 0, "{name} contains no test blocks");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(&path, written.join("\n\n") + "\n").expect("failed to update the script");
    }
}

/// Parses a numeric argument of a script line.
pub(crate) fn number<T: std::str::FromStr>(word: &str) -> T {
    word.parse().unwrap_or_else(|_| panic!("not a number: {word:?}"))
}
