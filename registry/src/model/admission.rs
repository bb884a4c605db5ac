//! The nodes outside the cluster that may or may not join it.

use std::sync::Arc;

use rollcall_proto::storage::Admission;

use crate::limits::{ADMISSION_NAME_BYTES, ADMISSIONS};

/// The hosts that an operator has admitted, and the previous members, oldest first. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Admissions(pub(crate) Arc<Vec<Admission>>);

impl Admissions {
    pub fn all(&self) -> &[Admission] {
        &self.0
    }

    /// Returns whether an operator has removed the node called `name`, and not admitted it since.
    pub fn is_removed(&self, name: &str) -> bool {
        self.0.iter().any(|entry| entry.removed && entry.name == name)
    }

    /// Changes the entries with the name or host `name`, or adds one for that host.
    pub(crate) fn set(&mut self, name: &str, removed: bool) {
        let matches = |entry: &Admission| entry.name == name || entry.host == name;
        if !self.0.iter().any(matches) {
            return self.record(name, name, removed);
        }
        for entry in Arc::make_mut(&mut self.0).iter_mut().filter(|entry| matches(entry)) {
            entry.removed = removed;
        }
    }

    /// Replaces the entries for a node. A full list first drops the oldest node that left by itself,
    /// so that autoscaling cannot displace an operator's decision.
    pub(crate) fn record(&mut self, name: &str, host: &str, removed: bool) {
        if name.len().max(host.len()) > ADMISSION_NAME_BYTES {
            return;
        }
        let entries = Arc::make_mut(&mut self.0);
        entries.retain(|entry| entry.name != name && (entry.name != host || entry.host != host));
        if entries.len() >= ADMISSIONS {
            let left = entries.iter().position(|entry| !entry.removed && entry.name != entry.host);
            entries.remove(left.unwrap_or(0));
        }
        entries.push(Admission { name: name.to_owned(), host: host.to_owned(), removed });
    }
}

/// Returns the host of a `host:port`, without the brackets of an IPv6 address.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_node_is_admitted_by_name_or_host() {
        for target in ["n3", "n3.example.com"] {
            let mut admissions = Admissions::default();
            admissions.set("n3.example.com", false);
            admissions.record("n3", "n3.example.com", true);
            assert!(admissions.is_removed("n3"));
            admissions.set(target, false);
            let expected = Admission { name: "n3".into(), host: "n3.example.com".into(), removed: false };
            assert_eq!(admissions.all(), [expected]);
        }
    }

    #[test]
    fn departing_learners_do_not_displace_decisions_of_operators() {
        let mut admissions = Admissions::default();
        admissions.set("*.pool.example.com", false);
        admissions.record("n3", "n3.example.com", true);
        for number in 0..ADMISSIONS {
            admissions.record(&format!("l{number}"), &format!("l{number}.pool.example.com"), false);
        }
        let names: Vec<&str> = admissions.all().iter().map(|entry| entry.name.as_str()).collect();
        assert_eq!(names.len(), ADMISSIONS);
        assert_eq!(names[..3], ["*.pool.example.com", "n3", "l2"]);
    }
}
