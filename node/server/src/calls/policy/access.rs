//! The `deny` and `allow` rules, which determine the calls that a group accepts.
//!
//! `allow` rules apply only to the calls that address the group. `deny` rules protect its devices,
//! so they also apply to copies, to fallback calls, and to calls through `other_groups`.

use std::net::IpAddr;

use rollcall_router::{Failure, Outcome, Reason};

use super::{chain::Rule, matcher::CallView};

/// The `deny` and `allow` rules of one group.
#[derive(Debug, Default)]
pub(super) struct AccessRules {
    pub(super) denies: Vec<Rule<()>>,
    pub(super) allows: Vec<Rule<()>>,
}

impl AccessRules {
    /// Returns the rule that refuses a direct call: the first matching `deny`, or the first `allow`
    /// if there are `allow` rules and none matches.
    pub(super) fn refuses(&self, call: &CallView<'_>) -> Option<&Rule<()>> {
        let is_allowed = || self.allows.iter().any(|rule| rule.when.matches_strictly(call));
        self.denied_by(call).or_else(|| self.allows.first().filter(|_| !is_allowed()))
    }

    /// Returns the first `deny` rule that matches `call`.
    pub(super) fn denied_by(&self, call: &CallView<'_>) -> Option<&Rule<()>> {
        self.denies.iter().find(|rule| rule.when.matches(call))
    }

    /// Returns the failure for a call in flight if a `deny` rule matches it. The call's metadata
    /// and affinity key are no longer available, so rules that depend on them never cancel a call.
    pub(super) fn ends(&self, caller: &str, address: Option<IpAddr>, action: &str) -> Option<Failure> {
        self.denies.iter().find(|rule| rule.when.matches_by_origin(caller, address, action)).map(cut_off)
    }
}

/// Returns the failure for a call that `rule` refuses at admission.
pub(super) fn refused(rule: &Rule<()>) -> Failure {
    rule.fails(Outcome::NotExecuted, Reason::PermissionDenied, "does not permit this call")
}

/// Returns the failure for a cancelled call. The outcome is unknown, because a device may already
/// have received the call.
fn cut_off(rule: &Rule<()>) -> Failure {
    rule.fails(Outcome::Unknown, Reason::PermissionDenied, "cancelled this call")
}
