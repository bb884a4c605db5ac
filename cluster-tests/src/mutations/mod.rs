//! Mutation tests, which verify that the invariant checks detect real bugs.
//!
//! Each mutation disables one safety mechanism in real nodes through a failpoint. Its test injects
//! a fault and runs twice: with the mechanism enabled no invariant may be violated, and with it
//! disabled the expected invariant must be.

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

/// A safety mechanism that can be disabled, and the test that detects its absence.
#[derive(Debug, Clone, Copy)]
pub struct Mutation {
    /// A short description of the mutation.
    pub description: &'static str,
    /// The failpoint that applies the mutation.
    pub switch: Failpoint,
    /// A description of the fault that the test injects.
    pub test: &'static str,
    /// The name of the invariant that must be violated.
    pub caught_by: &'static str,
    /// Runs the test once.
    pub run_once: for<'a> fn(&'a MutationTestBed) -> LocalBoxFuture<'a, anyhow::Result<RunReport>>,
}

/// All mutations.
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

/// Returns whether this machine can run the mutation's test. One test requires `strace`.
pub fn is_permitted(mutation: &Mutation) -> bool {
    mutation.switch != Failpoint::SyncsSkipped || traced_opens::is_permitted()
}

/// Renders the README's table of mutations and the invariants that detect them.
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
    fn readme_contains_current_mutation_table() {
        let document = include_str!("../../README.md");
        assert!(document.contains(&table()), "README.md should contain:\n{}", table());
    }

    #[test]
    fn every_protection_failpoint_has_a_mutation() {
        let off = Failpoint::ALL.into_iter().filter(|switch| switch.is_protection_off());
        for switch in off {
            assert!(MUTATIONS.iter().any(|mutation| mutation.switch == switch), "{switch:?}");
        }
    }
}
