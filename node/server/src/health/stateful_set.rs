//! Identifies the pods of a StatefulSet and detects removed ones through DNS, without access to the
//! Kubernetes API.
//!
//! A pod of a StatefulSet is named `<set>-<ordinal>.<service>.<namespace>.svc.<domain>`. The name
//! resolves while the pod has an IP address, provided that the Service publishes pods that are not
//! ready.

use std::{collections::BTreeMap, io, time::Duration};

use futures::future::join_all;
use tokio::{
    net::lookup_host,
    time::{Instant, timeout},
};

/// How long a pod's DNS name must be missing before the pod counts as removed. The name of a
/// recreated pod resolves again within seconds, unless the pod waits for a machine or a volume.
pub(super) const GONE_AFTER: Duration = Duration::from_secs(20);
/// The timeout of a DNS lookup. A timeout does not count as a missing name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// A pod of a StatefulSet, identified by its DNS name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pod<'a> {
    /// The pod's full DNS name.
    pub host: &'a str,
    /// The DNS name of its headless Service.
    pub service: &'a str,
    /// The number at the end of its name.
    pub ordinal: u32,
    set: &'a str,
}

impl<'a> Pod<'a> {
    /// Parses a `host:port`. Returns `None` unless the host is the name of a StatefulSet's pod.
    pub fn of(address: &'a str) -> Option<Self> {
        let host = address.rsplit_once(':')?.0.trim_end_matches('.');
        let (name, service) = host.split_once('.')?;
        let (set, ordinal) = name.rsplit_once('-')?;
        let pod = Self { host, service, ordinal: ordinal.parse().ok()?, set };
        (service.split('.').nth(2)? == "svc").then_some(pod)
    }

    /// Returns whether both pods belong to the same StatefulSet.
    pub fn is_sibling_of(&self, other: &Pod<'_>) -> bool {
        self.set == other.set && self.service == other.service
    }

    /// Returns the DNS name of the pod with `ordinal` in the same StatefulSet.
    pub(super) fn sibling_host(&self, ordinal: usize) -> String {
        format!("{}-{ordinal}.{}", self.set, self.service)
    }
}

/// Distinguishes pods that were removed from pods that are being recreated.
#[derive(Debug, Default)]
pub(super) struct MissingPods {
    since: BTreeMap<String, Instant>,
}

impl MissingPods {
    /// Looks up `hosts`, and returns those that have been missing continuously for [`GONE_AFTER`].
    pub(super) async fn gone(&mut self, hosts: Vec<String>) -> Vec<String> {
        let lookups = hosts.into_iter().map(|host| async { name_is_missing(&host).await.then_some(host) });
        let mut missing: Vec<String> = join_all(lookups).await.into_iter().flatten().collect();
        self.since.retain(|host, _| missing.contains(host));
        missing.retain(|host| {
            self.since.entry(host.clone()).or_insert_with(Instant::now).elapsed() >= GONE_AFTER
        });
        missing
    }
}

/// Returns whether a name server reports that `host` does not exist. A failed lookup returns false.
pub async fn name_is_missing(host: &str) -> bool {
    // The trailing dot disables the search list.
    let lookup = timeout(LOOKUP_TIMEOUT, lookup_host((format!("{host}."), 0))).await;
    matches!(lookup, Ok(Err(error)) if is_unknown(&error))
}

fn is_unknown(error: &io::Error) -> bool {
    let text = error.to_string();
    // Match the error messages of glibc and musl, because `std` does not expose the error code.
    ["Name or service not known", "Name does not resolve"].iter().any(|words| text.contains(words))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(address: &str) -> Pod<'_> {
        Pod::of(address).expect(address)
    }

    #[test]
    fn pod_is_recognized_by_its_address() {
        let found = pod("gate-1-12.gate-1-peers.ns.svc.cluster.local:7402");
        assert_eq!((found.service, found.ordinal), ("gate-1-peers.ns.svc.cluster.local", 12));
        for other in ["", "10.0.0.1:7402", "[::1]:7402", "n-1.example.com:7402", "n-1.a.b.example.com:7402"] {
            assert_eq!(Pod::of(other), None, "{other}");
        }
    }

    #[test]
    fn pods_of_other_sets_and_namespaces_are_not_siblings() {
        let first = pod("gate-0.peers.ns.svc.local:7402");
        assert!(first.is_sibling_of(&pod("gate-4.peers.ns.svc.local:7402")));
        assert!(!first.is_sibling_of(&pod("gate-learner-0.peers.ns.svc.local:7402")));
        assert!(!first.is_sibling_of(&pod("gate-1.peers.other.svc.local:7402")));
    }

    #[tokio::test]
    async fn only_definitive_resolver_error_marks_name_unknown() {
        let silent =
            io::Error::other("failed to lookup address information: Temporary failure in name resolution");
        assert!(!is_unknown(&silent));
        // A name with an empty label is invalid, so the lookup fails without contacting a DNS
        // server.
        let error = lookup_host(("no..such.svc.name.", 0))
            .await
            .err()
            .expect("lookup of an invalid name should fail");
        assert!(is_unknown(&error), "{error}");
    }
}
