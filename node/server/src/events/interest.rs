//! Subscription filters.

use std::sync::Arc;

use compact_str::CompactString;
use rollcall_registry::model::profile::Profile;

use super::presence::{CONNECTED, DISCONNECTED};

/// Selects the events of a subscriber. If `queue` is set, each event goes to only one of the
/// subscribers with an equal interest.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Interest {
    /// The namespace of the devices.
    pub namespace: CompactString,
    /// The devices' group. Empty matches any group.
    pub group: CompactString,
    /// The labels that a device must have, sorted by key.
    pub labels: Vec<(CompactString, CompactString)>,
    /// A topic, or a prefix followed by `*`. Empty matches any topic.
    pub topic: CompactString,
    /// The name of the queue. If empty, each subscriber receives every event.
    pub queue: CompactString,
    /// The nodes whose devices are included.
    pub scope: Scope,
    /// The excluded groups, sorted. A device is excluded if all of its groups are listed. Used only
    /// with [`Scope::Node`].
    pub except_groups: Arc<[CompactString]>,
}

/// The nodes whose devices an interest covers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// All nodes.
    #[default]
    Cluster,
    /// Only this node.
    Node,
}

impl Interest {
    /// Returns whether `device` matches the labels and is not excluded. The caller checks the
    /// namespace and group.
    pub(super) fn includes(&self, device: &Profile) -> bool {
        let is_excepted = |group| self.except_groups.binary_search(group).is_ok();
        let is_excluded = !device.groups.is_empty() && device.groups.iter().all(is_excepted);
        !is_excluded && device.carries(self.labels.iter().map(|(key, value)| (key.as_str(), value.as_str())))
    }

    /// Returns whether the topic filter matches connect or disconnect events.
    pub(super) fn is_about_presence(&self) -> bool {
        self.is_about(CONNECTED) || self.is_about(DISCONNECTED)
    }

    /// Returns whether the topic filter matches `topic`.
    pub(super) fn is_about(&self, topic: &str) -> bool {
        match self.topic.strip_suffix('*') {
            Some(beginning) => topic.starts_with(beginning),
            None => self.topic.is_empty() || self.topic == topic,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trailing_star_matches_any_suffix() {
        let matches =
            |topic: &str, event| Interest { topic: topic.into(), ..Interest::default() }.is_about(event);
        for (topic, event) in
            [("", "door"), ("door", "door"), ("do*", "door"), ("door*", "door"), ("*", "door")]
        {
            assert!(matches(topic, event), "{topic}");
        }
        for (topic, event) in [("doo", "door"), ("door.*", "door"), ("*oor", "door"), ("d*r", "door")] {
            assert!(!matches(topic, event), "{topic}");
        }
    }
}
