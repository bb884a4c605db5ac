//! A runner for golden test scripts.
//!
//! A script consists of blocks separated by blank lines. Each block has input lines, `---`, and the
//! expected output. Input lines that start with `#` are comments. Set `UPDATE_GOLDEN=1` to rewrite
//! the expected output.

use std::{env, fs, path::Path};

/// Runs every script in `directory`, which is relative to the crate root. For each script, `begin`
/// creates an interpreter that maps an input line to zero or more newline-terminated output lines.
pub(crate) fn play<R: FnMut(&str) -> String>(directory: &str, begin: impl Fn() -> R) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join(directory);
    let update = env::var_os("UPDATE_GOLDEN").is_some();
    for entry in fs::read_dir(directory).expect("failed to read the script directory") {
        let path = entry.expect("failed to read a directory entry").path();
        let text = fs::read_to_string(&path).expect("failed to read the script");
        let (mut run, mut written) = (begin(), Vec::new());
        for block in text.split("\n\n").map(str::trim).filter(|block| !block.is_empty()) {
            let (inputs, expected) = block
                .split_once("---")
                .expect("block should have `---` between its input and expected output");
            let effects: String =
                inputs.lines().filter(|line| !line.starts_with('#')).map(&mut run).collect();
            let path = path.display();
            assert!(
                update || effects.trim() == expected.trim(),
                "{path}: unexpected output for:\n{inputs}actual output:\n{effects}"
            );
            written.push(format!("{inputs}---\n{effects}").trim_end().to_owned());
        }
        if update {
            fs::write(&path, written.join("\n\n") + "\n").expect("failed to write the script");
        }
    }
}
