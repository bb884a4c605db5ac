//! Runner for golden script tests.
//!
//! A script consists of blocks separated by blank lines. Each block has input lines, a `---` line,
//! and the expected effects. Set `UPDATE_GOLDEN=1` to overwrite the expected effects with the
//! actual ones.

use std::{fs, path::Path};

/// Checks the script at the path `script`, relative to `src`. `run` receives the input lines of one
/// block and returns their effects.
pub(crate) fn check(script: &str, mut run: impl FnMut(&[&str]) -> String) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(script);
    let text = fs::read_to_string(&path).expect("failed to read the script");
    let (update, mut written) = (std::env::var_os("UPDATE_GOLDEN").is_some(), Vec::new());
    for block in text.split("\n\n").map(str::trim).filter(|block| !block.is_empty()) {
        let (inputs, expected) = block.split_once("---").expect("block should have a `---` line");
        let lines: Vec<&str> = inputs.lines().filter(|line| !line.starts_with('#')).collect();
        let effects = run(&lines);
        assert!(
            update || effects.trim() == expected.trim(),
            "{script}: mismatch for the inputs:\n{inputs}actual effects:\n{effects}"
        );
        written.push(format!("{inputs}---\n{effects}").trim_end().to_owned());
    }
    if update {
        fs::write(&path, written.join("\n\n") + "\n").expect("failed to write the script");
    }
}
