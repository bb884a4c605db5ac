//! Property tests of the batcher's core against the real state machine, with lost, late and
//! duplicate proposals, lapsed leases and snapshots.

mod harness;

use harness::{Harness, NODES};
use proptest::{collection::vec, prelude::*};

/// One step of a test run. `pick` selects a proposal, modulo the number of proposals.
#[derive(Debug, Clone)]
enum Step {
    Open {
        node: u64,
        device: u8,
        timeout_ms: u64,
    },
    Close {
        node: u64,
        device: u8,
        waits: bool,
    },
    /// Commits a proposal. If `keep` is set, it can be committed again.
    Commit {
        pick: usize,
        keep: bool,
    },
    Lose {
        pick: usize,
    },
    EndProposal {
        node: u64,
        committed: bool,
    },
    Apply {
        node: u64,
        entries: usize,
    },
    Snapshot {
        node: u64,
    },
    Register {
        node: u64,
    },
    Lapse {
        node: u64,
    },
    Advance {
        millis: u64,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let node = 1..=NODES;
    let pick = 0..100_usize;
    prop_oneof![
        6 => (node.clone(), 0..4_u8, prop_oneof![Just(100_u64), Just(5_000)])
            .prop_map(|(node, device, timeout_ms)| Step::Open { node, device, timeout_ms }),
        2 => (node.clone(), 0..4_u8, any::<bool>())
            .prop_map(|(node, device, waits)| Step::Close { node, device, waits }),
        6 => (pick.clone(), prop::bool::weighted(0.3)).prop_map(|(pick, keep)| Step::Commit { pick, keep }),
        2 => pick.prop_map(|pick| Step::Lose { pick }),
        3 => (node.clone(), any::<bool>()).prop_map(|(node, committed)| Step::EndProposal { node, committed }),
        5 => (node.clone(), 1..4_usize).prop_map(|(node, entries)| Step::Apply { node, entries }),
        1 => node.clone().prop_map(|node| Step::Snapshot { node }),
        2 => node.clone().prop_map(|node| Step::Register { node }),
        1 => node.prop_map(|node| Step::Lapse { node }),
        4 => prop_oneof![Just(1_u64), Just(60), Just(700)].prop_map(|millis| Step::Advance { millis }),
    ]
}

fn run(harness: &mut Harness, step: &Step) {
    match *step {
        Step::Open { node, device, timeout_ms } => harness.open(node, device, timeout_ms),
        Step::Close { node, device, waits } => harness.close(node, device, waits),
        Step::Commit { pick, keep } => harness.commit(pick, keep),
        Step::Lose { pick } => harness.lose(pick),
        Step::EndProposal { node, committed } => harness.end_proposal(node, committed),
        Step::Apply { node, entries } => harness.apply(node, entries),
        Step::Snapshot { node } => harness.install_snapshot(node),
        Step::Register { node } => harness.register(node),
        Step::Lapse { node } => harness.lapse(node),
        Step::Advance { millis } => harness.advance(millis),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn changes_complete_once_correctly_without_leaking_sessions(steps in vec(step(), 0..120)) {
        let mut harness = Harness::new();
        for step in &steps {
            run(&mut harness, step);
            harness.check_history();
        }
        harness.settle();
        harness.check_settled();
    }
}
