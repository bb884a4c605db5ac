//! Decides which certificates from the peer CA belong to nodes of this cluster. Free of I/O.
//!
//! The CA may also issue certificates to other services, and cannot revoke that of a removed node.
//! A certificate is therefore judged by the names that it covers, and the first matching rule applies:
//!
//! 1. It covers a member: accepted. Nodes that share a certificate, as the pods of the Helm chart
//!    do, thus need no admission.
//! 2. It covers a node that an operator has removed: refused.
//! 3. It covers an admitted host, a member that left by itself, or an address in `join`: accepted.
//! 4. Any other certificate is refused.

use rollcall_proto::storage::{Admission, Member};
use thiserror::Error;

use crate::model::{
    admission::{Admissions, host_of},
    refusal::CommandRefusal,
};

/// The reason why a certificate may not use the peer port.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum NotAdmitted {
    #[error("{}", CommandRefusal::Removed(.0.clone()))]
    Removed(String),
    #[error(
        "the peer certificate belongs to no node of this cluster: to let its node join, run `rollcall nodes \
         admit HOST` with the host of that node's `advertise_peer_addr`"
    )]
    Unknown,
}

/// Applies the rules to a certificate, for which `covers` tests a name or host. `configured` has the
/// peer addresses in this node's settings.
pub(crate) fn check<'a>(
    covers: impl Fn(&str) -> bool,
    members: &[Member],
    admissions: &Admissions,
    mut configured: impl Iterator<Item = &'a String>,
) -> Result<(), NotAdmitted> {
    if members.iter().any(|member| covers(host_of(&member.peer_addr)) || covers(&member.name)) {
        return Ok(());
    }
    let is_covered = |entry: &&Admission| covers(&entry.host) || covers(&entry.name);
    match admissions.all().iter().filter(is_covered).max_by_key(|entry| entry.removed) {
        Some(entry) if entry.removed => Err(NotAdmitted::Removed(entry.name.clone())),
        Some(_) => Ok(()),
        None if configured.any(|address| covers(host_of(address))) => Ok(()),
        None => Err(NotAdmitted::Unknown),
    }
}

/// Returns whether a joining node is a StatefulSet's pod with a new volume. Such a pod replaces a
/// removed node of its name without admission, because Kubernetes reuses names when it scales up.
pub(crate) fn is_new_pod(peer_addr: &str, was_member: bool) -> bool {
    !was_member && host_of(peer_addr).split('.').nth(3) == Some("svc")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_judged_by_the_first_matching_rule() {
        let members = [Member { name: "n1".into(), peer_addr: "[fd00::1]:7402".into() }];
        let join = ["h2:7402".to_owned(), "h3:7402".to_owned()];
        let mut admissions = Admissions::default();
        admissions.record("n3", "h3", true);
        admissions.record("reaped", "h4", false);
        admissions.set("h5", false);
        let removed = Err(NotAdmitted::Removed("n3".to_owned()));
        for (names, expected) in [
            (&["fd00::1"][..], Ok(())),
            (&["n1", "moved"], Ok(())),
            (&["fd00::1", "h3"], Ok(())),
            (&["h3"], removed.clone()),
            (&["n3", "h5"], removed),
            (&["h2"], Ok(())),
            (&["h4"], Ok(())),
            (&["h5"], Ok(())),
            (&["wiki"], Err(NotAdmitted::Unknown)),
        ] {
            let covers = |name: &str| names.contains(&name);
            assert_eq!(check(covers, &members, &admissions, join.iter()), expected, "{names:?}");
        }
    }

    #[test]
    fn only_a_pod_with_a_new_volume_replaces_a_removed_node() {
        let pod = "gate-3.gate-peers.shop.svc.cluster.local:7402";
        assert!(is_new_pod(pod, false));
        assert!(!is_new_pod(pod, true));
        assert!(!is_new_pod("gate-3.example.com:7402", false));
    }
}
