//! Runs the fuzz harnesses in `hostile` on their saved corpus and on deterministic random inputs.

use std::{fs, path::PathBuf};

use rand::{Rng, SeedableRng, rngs::StdRng};

use crate::hostile::{device_stream, inbound_link, outbound_link};

/// A fixed seed makes failures reproducible.
const SEED: u64 = 0x0ddb_17e5;
/// Number of random inputs per harness. The harness that uses a real connection runs a tenth as
/// many.
const RANDOM_INPUTS: usize = 1_000;
/// Maximum length of a random input, in bytes.
const MAX_INPUT_BYTES: usize = 2_000;

/// Runs `harness` on the corpus of the fuzz target `target`, then on `count` random inputs.
/// Requires an average of one delivered call per ten inputs, to show that the inputs are not all
/// rejected early.
fn run_harness(target: &str, harness: fn(&[u8]) -> usize, count: usize) {
    let corpus: PathBuf =
        [env!("CARGO_MANIFEST_DIR"), "../cluster-tests/fuzz/corpus", target].iter().collect();
    for entry in fs::read_dir(corpus).expect("failed to read the corpus directory") {
        let entry = entry.expect("failed to read a corpus directory entry").path();
        println!("{}", entry.display());
        harness(&fs::read(entry).expect("failed to read the corpus file"));
    }
    let mut rng = StdRng::seed_from_u64(SEED);
    let mut calls = 0;
    for number in 0..count {
        println!("random input {number}");
        let mut bytes = vec![0; rng.random_range(0..MAX_INPUT_BYTES)];
        rng.fill(&mut bytes[..]);
        calls += harness(&bytes);
    }
    assert!(calls >= count / 10, "only {calls} calls were delivered for {count} inputs");
}

#[test]
fn router_tolerates_fuzzed_agent() {
    run_harness("device_stream", device_stream::device_stream, RANDOM_INPUTS);
}

#[test]
fn router_tolerates_fuzzed_origin() {
    run_harness("inbound_link", inbound_link::inbound_link, RANDOM_INPUTS);
}

#[test]
fn router_tolerates_fuzzed_holder() {
    run_harness("outbound_link", outbound_link::outbound_link, RANDOM_INPUTS / 10);
}
