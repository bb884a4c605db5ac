//! The `deny` and `allow` rules, which determine the calls that a group accepts.

use std::net::IpAddr;

use rollcall_router::{Failure, Outcome, Reason};

use super::{chain::Rule, matcher::CallView};

/// The `deny` and `allow` rules of one group.
#[derive(Debug, Default)]
pub(super) struct AccessRules {
    pub(super) denies: Vec<Rule<Scope>>,
    pub(super) allows: Vec<Rule<Scope>>,
}

/// Which calls a rule applies to. Only a `deny` can include redirected calls.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Scope {
    pub(super) include_redirected: bool,
}

/// How a call reaches a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::calls) enum CallPath {
    /// The caller addressed the group.
    Direct,
    /// A `copy` or `fallback` rule sent the call. Only a `deny` with `include_redirected` applies.
    Redirected,
}

impl AccessRules {
    /// Returns the rule that refuses a direct call: the first matching `deny`, or the first `allow`
    /// if there are `allow` rules and none matches.
    pub(super) fn refuses(&self, call: &CallView<'_>) -> Option<&Rule<Scope>> {
        let is_allowed = || self.allows.iter().any(|rule| rule.when.matches_strictly(call));
        self.denied_by(call, CallPath::Direct).or_else(|| self.allows.first().filter(|_| !is_allowed()))
    }

    /// Returns the first `deny` rule that matches `call`.
    pub(super) fn denied_by(&self, call: &CallView<'_>, entry: CallPath) -> Option<&Rule<Scope>> {
        self.denies_for(entry).find(|rule| rule.when.matches(call))
    }

    /// Returns the failure for a call in flight if a `deny` rule matches it. The call's metadata
    /// and affinity key are no longer available, so rules that depend on them never cancel a call.
    pub(super) fn ends(
        &self,
        caller: &str,
        address: Option<IpAddr>,
        action: &str,
        entry: CallPath,
    ) -> Option<Failure> {
        self.denies_for(entry).find(|rule| rule.when.matches_by_origin(caller, address, action)).map(cut_off)
    }

    fn denies_for(&self, entry: CallPath) -> impl Iterator<Item = &Rule<Scope>> {
        self.denies.iter().filter(move |rule| entry == CallPath::Direct || rule.does.include_redirected)
    }
}

/// Returns the failure for a call that `rule` refuses at admission.
pub(super) fn refused(rule: &Rule<Scope>) -> Failure {
    rule.fails(Outcome::NotExecuted, Reason::PermissionDenied, "does not permit this call")
}

/// Returns the failure for a cancelled call. The outcome is unknown, because a device may already
/// have received the call.
fn cut_off(rule: &Rule<Scope>) -> Failure {
    rule.fails(Outcome::Unknown, Reason::PermissionDenied, "cancelled this call")
}
