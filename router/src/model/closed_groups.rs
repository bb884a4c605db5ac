//! The groups whose devices must not receive a call, although it addresses another of their groups.

use std::{collections::BTreeMap, sync::Arc};

use compact_str::CompactString;
use metrics::Counter;
use rollcall_registry::view::Route;

use super::outcome::{Failure, Reason};

/// The rule that closes each group, by group name.
#[derive(Debug)]
pub struct ClosedGroups(pub BTreeMap<CompactString, ClosingRule>);

/// A `deny` rule that matches the call.
#[derive(Debug)]
pub struct ClosingRule {
    pub name: Arc<str>,
    /// Counts the calls that the rule has refused.
    pub refused: Counter,
}

impl ClosedGroups {
    /// Returns the rule that excludes the device behind `route`, if any.
    pub(crate) fn rule_for(&self, route: &Route) -> Option<&ClosingRule> {
        let Route::Held { profile, .. } = route else { return None };
        profile.groups.iter().find_map(|group| self.0.get(group))
    }
}

impl ClosingRule {
    /// Counts and returns the failure of a call to an excluded device. It does not name the group,
    /// to which the caller may have no access.
    pub fn refuse(&self) -> Failure {
        self.refused.increment(1);
        let message =
            format!("the rule `{}` of another group of the device does not permit this call", self.name);
        Failure::not_executed(Reason::PermissionDenied, message).by_rule(Arc::clone(&self.name))
    }

    /// Returns the failure of a group call whose matching devices are all excluded. As with any
    /// `NO_DEVICE`, the call may still wait for a device, or fall back.
    pub(crate) fn no_device(&self) -> Failure {
        let message = format!(
            "all matching devices also belong to groups that deny this call, as the rule `{}` does",
            self.name
        );
        Failure::not_executed(Reason::NoDevice, message).by_rule(Arc::clone(&self.name))
    }
}
