//! Runs the golden scripts in `scripts/`. Agents in other languages can be tested with the same files.

use rollcall_testkit::{golden, package_path};

/// Runs the script `name`. `run` executes one input line and returns its output lines.
pub(crate) fn check(name: &str, run: impl FnMut(&str) -> String) {
    golden::check_lines(&package_path!("scripts").join(name), run);
}

/// Parses a numeric argument of a script line.
pub(crate) fn number<T: std::str::FromStr>(word: &str) -> T {
    word.parse().unwrap_or_else(|_| panic!("not a number: {word:?}"))
}
