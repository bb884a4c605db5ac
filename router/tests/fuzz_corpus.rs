//! Runs the fuzz harnesses in `hostile` on their saved corpus and on deterministic random inputs.

use std::{fs, path::PathBuf};

use rand::{Rng, SeedableRng, rngs::StdRng};

use crate::hostile::{device_stream, inbound_link, outbound_link};

/// A fixed seed makes failures reproducible.
const SEED: u64 = 0x0ddb_17e5;
/// Number of random inputs per harness. The harness that uses a real connection runs a tenth as
/// many.
const STORIES: usize = 1_000;
/// Maximum length of a random input, in bytes.
const LONGEST: usize = 2_000;

/// Runs the harness `story` on the corpus of the fuzz target `target`, then on `new` random inputs.
/// Requires an average of one delivered call per ten inputs, to show that the inputs are not all
/// rejected early.
fn tell(target: &str, story: fn(&[u8]) -> usize, new: usize) {
    let corpus: PathBuf =
        [env!("CARGO_MANIFEST_DIR"), "../cluster-tests/fuzz/corpus", target].iter().collect();
    for kept in fs::read_dir(corpus).expect("failed to read the corpus directory") {
        let kept = kept.expect("failed to read a corpus directory entry").path();
        println!("{}", kept.display());
        story(&fs::read(kept).expect("failed to read the corpus file"));
    }
    let mut rng = StdRng::seed_from_u64(SEED);
    let mut calls = 0;
    for number in 0..new {
        println!("random input {number}");
        let mut bytes = vec![0; rng.random_range(0..LONGEST)];
        rng.fill(&mut bytes[..]);
        calls += story(&bytes);
    }
    assert!(calls >= new / 10, "only {calls} calls were delivered for {new} inputs");
}

#[test]
fn router_tolerates_fuzzed_agent() {
    tell("device_stream", device_stream::device_stream, STORIES);
}

#[test]
fn router_tolerates_fuzzed_origin() {
    tell("inbound_link", inbound_link::inbound_link, STORIES);
}

#[test]
fn router_tolerates_fuzzed_holder() {
    tell("outbound_link", outbound_link::outbound_link, STORIES / 10);
}
