//! Runs the golden scripts for the batcher's core in `src/batcher/testscripts`. The input `new`
//! resets the batcher.

mod runner;

use runner::Runner;

use crate::golden_scripts;

#[test]
fn scripts_give_their_outputs() {
    golden_scripts::check("src/batcher/testscripts", || {
        let mut runner = Runner::new();
        move |inputs: &str| runner.run(inputs)
    });
}
