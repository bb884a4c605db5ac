//! Decides on which listeners the member `anyone` applies.
//!
//! Sekiro's scripts have no credentials, so they need a role for `anyone`. That role must not open the
//! API and device ports, which usually face a wider network.

use super::{pattern::Pattern, rule_set::ANYONE};

/// The name of the role in the Sekiro guide. Its `anyone` never applies on other listeners, so a role
/// that is left behind after the migration opens nothing.
const SEKIRO_ROLE: &str = "sekiro";

/// The kind of listener that a client has connected to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listener {
    /// The API, device or MQTT listener.
    Native,
    /// Like `Native`, on a node that reserves `anyone` for its Sekiro listener.
    BesideSekiro,
    Sekiro,
}

impl Listener {
    /// Returns whether the entry `member` of the role named `role` applies on this listener.
    pub(super) fn honours(self, role: &str, member: &Pattern) -> bool {
        !matches!(member, Pattern::Exactly(name) if name == ANYONE)
            || self == Self::Sekiro
            || (self == Self::Native && role != SEKIRO_ROLE)
    }
}
