//! Identifies the cluster under test, and decides whether the planned load requires `--yes`.

use std::net::SocketAddr;

use rollcall_proto::api::Node;

use super::limits::{CALM_DEVICES, CALM_IN_FLIGHT, CALM_RATE};

/// Information about the cluster under test. It may be incomplete if the caller lacks permissions.
#[derive(Debug, Clone, Default)]
pub struct TargetCluster {
    pub id: String,
    /// Whether anyone may administer the cluster without credentials.
    pub is_open: bool,
    /// Empty if the caller may not list the nodes.
    pub nodes: Vec<Node>,
}

/// The load that a test puts on a cluster.
#[derive(Debug, Clone, Copy, Default)]
pub struct Demand {
    /// The peak rate in calls per second, or `None` for a closed-loop test.
    pub rate: Option<f64>,
    /// The limit on calls in flight, or 0 if no calls are sent.
    pub in_flight: usize,
    /// The number of simulated devices.
    pub devices: u64,
    /// The number of other connected devices in the groups that simulated devices join.
    pub neighbours: u64,
}

impl TargetCluster {
    /// Returns whether this is a local development cluster like that of `rollcall dev`: it needs
    /// no credentials and advertises only loopback addresses, so no other machine can be using it.
    pub fn is_for_trials(&self) -> bool {
        let is_local =
            |address: &str| address.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback());
        // Advertising a device address is optional.
        let is_local = |node: &Node| {
            is_local(&node.peer_addr)
                && is_local(&node.api_addr)
                && (node.device_addr.is_empty() || is_local(&node.device_addr))
        };
        self.is_open && !self.nodes.is_empty() && self.nodes.iter().all(is_local)
    }

    /// Returns the reason why `demand` requires confirmation, or `None` if it does not.
    pub fn confirmation_reason(&self, demand: Demand) -> Option<String> {
        let Demand { rate, in_flight, devices, neighbours } = demand;
        if self.is_for_trials() {
            return None;
        }
        if neighbours > 0 {
            return Some(format!(
                "{neighbours} devices are connected in these groups, and simulated devices would take calls \
                 meant for them"
            ));
        }
        if devices > CALM_DEVICES {
            return Some(format!("the test uses more than {CALM_DEVICES} simulated devices"));
        }
        match rate {
            Some(rate) if rate > CALM_RATE => {
                Some(format!("the test sends more than {CALM_RATE} calls per second"))
            }
            None if in_flight > CALM_IN_FLIGHT => {
                Some(format!("the test keeps more than {CALM_IN_FLIGHT} calls in flight without --rate"))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(is_open: bool, addresses: &[&str]) -> TargetCluster {
        let node = |address: &&str| Node {
            peer_addr: "127.0.0.1:7402".into(),
            api_addr: (*address).into(),
            device_addr: "127.0.0.1:7401".into(),
            ..Node::default()
        };
        TargetCluster { id: "c".into(), is_open, nodes: addresses.iter().map(node).collect() }
    }

    #[test]
    fn only_open_loopback_cluster_counts_as_trial() {
        assert!(cluster(true, &["127.0.0.1:7400", "127.0.0.1:7410", "[::1]:7420"]).is_for_trials());
        for other in [
            cluster(false, &["127.0.0.1:7400"]),
            cluster(true, &["127.0.0.1:7400", "10.0.0.2:7400"]),
            cluster(true, &["h1:7400"]),
            cluster(true, &[]),
        ] {
            assert!(!other.is_for_trials(), "{other:?}");
        }
    }

    #[test]
    fn heavy_load_on_non_trial_cluster_requires_confirmation() {
        let at = |rate| Demand { rate: Some(rate), in_flight: 10_000, ..Demand::default() };
        let (trial, real) = (cluster(true, &["127.0.0.1:7400"]), cluster(true, &["h1:7400"]));
        assert_eq!(trial.confirmation_reason(at(1e6)), None);
        assert_eq!(real.confirmation_reason(at(CALM_RATE)), None);
        for (demand, expected) in [
            (at(CALM_RATE + 1.0), "more than 1000 calls per second"),
            (Demand { in_flight: 9, ..Demand::default() }, "more than 8 calls in flight"),
            (Demand { devices: 1_001, ..at(1.0) }, "more than 1000 simulated devices"),
            (Demand { neighbours: 3, devices: 1, ..at(1.0) }, "3 devices are connected"),
        ] {
            let reason = real.confirmation_reason(demand).expect(expected);
            assert!(reason.contains(expected), "{reason}");
        }
    }
}
