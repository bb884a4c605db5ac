//! The harness for golden scripts, which consist of blocks of inputs, `---`, and the expected
//! outputs.
//!
//! `UPDATE_GOLDEN=1 cargo test -p rollcall-registry --test registry scripts` rewrites the scripts
//! with the actual outputs. Review the diff before committing it.

use std::{env, fs, path::Path};

/// Checks all scripts in a directory of this package. `new_runner` is called once per script, and
/// the runner that it returns once per block of inputs.
pub(crate) fn check<R: FnMut(&str) -> String>(folder: &str, new_runner: impl Fn() -> R) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    let mut scripts: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    scripts.sort();
    assert!(!scripts.is_empty());
    let rewrite = env::var_os("UPDATE_GOLDEN").is_some();
    for script in scripts {
        let expected = fs::read_to_string(&script).unwrap();
        let actual = with_outputs(&expected, new_runner());
        if rewrite {
            fs::write(&script, actual).unwrap();
        } else {
            assert_eq!(actual, expected, "\n{} differs from the actual output:\n{actual}", script.display());
        }
    }
}

/// Returns the script with its actual outputs. Blocks that contain only comments have no output.
fn with_outputs(script: &str, mut run: impl FnMut(&str) -> String) -> String {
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
            written.push_str(&run(inputs));
        }
    }
    written
}
