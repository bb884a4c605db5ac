//! Runs the golden scripts for the batcher's core in `src/batcher/testscripts`. The input `new`
//! resets the batcher.

mod runner;

use rollcall_testkit::{golden, package_path};
use runner::Runner;

#[test]
fn batcher_scripts_match_golden_output() {
    for path in golden::scripts(&package_path!("src/batcher/testscripts")) {
        let mut runner = Runner::new();
        golden::check_blocks(&path, |inputs| runner.run(inputs));
    }
}
