//! Runs the golden scripts for the state machine. Each file in `src/model/testscripts` contains
//! blocks of inputs, `---`, and the expected outputs.
//!
//! `UPDATE_GOLDEN=1 cargo test -p rollcall-registry --test registry model_scripts` rewrites the
//! scripts with the actual outputs. Review the diff before committing it.

#[path = "model_script/input.rs"]
mod input;
#[path = "model_script/output.rs"]
mod output;
#[path = "model_script/runner.rs"]
mod runner;

use std::{fs, path::Path};

use runner::Runner;

#[test]
fn model_scripts_match_golden_output() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/model/testscripts");
    let mut scripts: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    scripts.sort();
    assert!(!scripts.is_empty());
    let rewrite = std::env::var_os("UPDATE_GOLDEN").is_some();
    for script in scripts {
        let expected = fs::read_to_string(&script).unwrap();
        let actual = run(&expected);
        if rewrite {
            fs::write(&script, actual).unwrap();
        } else {
            assert_eq!(actual, expected, "\n{} differs from the actual output:\n{actual}", script.display());
        }
    }
}

/// Returns the script with its actual outputs.
fn run(script: &str) -> String {
    let mut runner = Runner::new();
    let mut written = String::new();
    for block in script.trim_end().split("\n\n") {
        let inputs = block.split_once("\n---").map_or(block, |(inputs, _)| inputs);
        if !written.is_empty() {
            written.push('\n');
        }
        written.push_str(inputs);
        written.push('\n');
        if inputs.lines().any(|line| !line.starts_with('#')) {
            written.push_str("---\n");
            written.push_str(&runner.run(inputs));
        }
    }
    written
}
