//! Mutations: protections that are switched off in real nodes, and the tests in which an invariant catches that.
//!
//! A test has a fault and knows nothing of the mutation. It runs once with the protection, when no invariant may break, and once
//! without.

mod cancelled_call;
mod cut_off_holder;
mod late_close;
mod repeated_call;
mod stale_route;
mod superseded_device;
mod testbed;
mod traced_opens;

use futures::future::LocalBoxFuture;
use rollcall_registry::faults::Failpoint;

pub use testbed::MutationTestBed;

use crate::scenarios::RunReport;

/// A protection that can be switched off, and the test that detects its absence.
#[derive(Debug, Clone, Copy)]
pub struct Mutation {
    /// What is off.
    pub description: &'static str,
    /// How it is switched off.
    pub switch: Failpoint,
    /// What is done to the cluster meanwhile.
    pub test: &'static str,
    /// The invariant that breaks.
    pub caught_by: &'static str,
    /// Runs the test once.
    pub run_once: for<'a> fn(&'a MutationTestBed) -> LocalBoxFuture<'a, anyhow::Result<RunReport>>,
}

/// All of them.
pub const MUTATIONS: &[Mutation] = &[
    stale_route::MUTATION,
    late_close::MUTATION,
    repeated_call::MUTATION,
    traced_opens::MUTATION,
    cut_off_holder::WITHOUT_MARGIN,
    cut_off_holder::WITHOUT_END,
    superseded_device::MUTATION,
    cancelled_call::MUTATION,
];

/// True if this machine permits what the test needs: not all permit tracing system calls.
pub fn is_permitted(mutation: &Mutation) -> bool {
    mutation.switch != Failpoint::SyncsSkipped || traced_opens::is_permitted()
}

/// Which invariant catches which mutation, as the document shows it.
pub fn table() -> String {
    let line = |mutation: &Mutation| {
        format!(
            "| {} | `{}` | {} | `{}` |\n",
            mutation.description,
            mutation.switch.word(),
            mutation.test,
            mutation.caught_by
        )
    };
    let head = "| mutation | switch | test | caught by |\n|---|---|---|---|\n";
    head.to_owned() + &MUTATIONS.iter().map(line).collect::<String>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_document_says_which_invariant_catches_which_mutation() {
        let document = include_str!("../../README.md");
        assert!(document.contains(&table()), "README.md is to contain:\n{}", table());
    }

    #[test]
    fn every_protection_that_can_be_switched_off_is_missed_by_somebody() {
        let off = Failpoint::ALL.into_iter().filter(|switch| switch.is_protection_off());
        for switch in off {
            assert!(MUTATIONS.iter().any(|mutation| mutation.switch == switch), "{switch:?}");
        }
    }
}
