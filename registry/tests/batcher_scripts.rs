//! Runs the golden scripts for the batcher's core in `src/batcher/testscripts`. The input `new`
//! resets the batcher.

mod runner;

use runner::Runner;

use crate::golden_scripts;

#[test]
fn batcher_scripts_match_golden_output() {
    golden_scripts::check("src/batcher/testscripts", || {
        let mut runner = Runner::new();
        move |inputs: &str| runner.run(inputs)
    });
}
