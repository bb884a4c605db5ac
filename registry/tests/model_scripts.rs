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

use rollcall_testkit::{golden, package_path};
use runner::Runner;

#[test]
fn model_scripts_match_golden_output() {
    for path in golden::scripts(&package_path!("src/model/testscripts")) {
        let mut runner = Runner::new();
        golden::check_blocks(&path, |inputs| runner.run(inputs));
    }
}
