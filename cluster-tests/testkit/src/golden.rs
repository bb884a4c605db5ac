//! The runner for golden scripts.
//!
//! A script consists of blocks separated by blank lines. Each block has input lines, a `---` line,
//! and the expected output. Input lines that start with `#` are comments, and a block that has only
//! comments has no output.
//!
//! `UPDATE_GOLDEN=1` rewrites the scripts with the actual output. Review the diff before committing.

#![allow(clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use std::{
    env, fs,
    path::{Path, PathBuf},
};

/// Resolves a path relative to the package that invokes the macro.
#[macro_export]
macro_rules! package_path {
    ($relative:expr) => {
        ::std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join($relative)
    };
}

/// Returns the scripts in `directory`, sorted by name. Panics if there are none.
pub fn scripts(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
    let mut scripts: Vec<_> =
        entries.map(|entry| entry.expect("failed to read a directory entry").path()).collect();
    assert!(!scripts.is_empty(), "{} contains no scripts", directory.display());
    scripts.sort();
    scripts
}

/// Checks the script at `path`. `run` receives one input line and returns its output, if any.
pub fn check_lines(path: &Path, mut run: impl FnMut(&str) -> String) {
    check_blocks(path, |inputs| inputs.iter().map(|input| terminated(run(input))).collect());
}

/// Checks the script at `path`. `run` receives the input lines of one block and returns its output.
pub fn check_blocks(path: &Path, mut run: impl FnMut(&[&str]) -> String) {
    check_file(path, |script| {
        let blocks: Vec<_> =
            script.trim_end().split("\n\n").map(|block| run_block(block, &mut run)).collect();
        let actual = blocks.join("\n");
        assert!(actual.contains("\n---\n"), "{} contains no inputs", path.display());
        actual
    });
}

/// Checks a script of any format. `regenerate` receives the contents of the file, and returns them
/// with the actual output in place of the expected output.
pub fn check_file(path: &Path, regenerate: impl FnOnce(&str) -> String) {
    let expected = fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let actual = regenerate(&expected);
    if env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(path, actual).expect("failed to update the script");
    } else if actual != expected {
        let equal_lines = actual.lines().zip(expected.lines()).take_while(|(a, b)| a == b).count();
        let excerpt = |text: &str| Vec::from_iter(text.lines().skip(equal_lines).take(10)).join("\n");
        panic!(
            "{}:{}: unexpected output (UPDATE_GOLDEN=1 accepts it)\nexpected:\n{}\n\nactual:\n{}",
            path.display(),
            equal_lines + 1,
            excerpt(&expected),
            excerpt(&actual)
        );
    }
}

/// Returns `block` with its actual output.
fn run_block(block: &str, run: impl FnOnce(&[&str]) -> String) -> String {
    let head = block.split_once("\n---").map_or(block, |(head, _)| head);
    let inputs: Vec<_> = head.lines().filter(|line| !line.starts_with('#')).collect();
    if inputs.is_empty() { format!("{head}\n") } else { format!("{head}\n---\n{}", terminated(run(&inputs))) }
}

/// Ends the last line of `output` with a newline.
fn terminated(mut output: String) -> String {
    if !output.is_empty() && !output.ends_with('\n') {
        output.push('\n');
    }
    output
}
