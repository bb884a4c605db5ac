//! Throttles the connections to a node.

use std::time::Duration;

use rollcall_testkit::proxy::{Proxy, ProxyMode};

use super::NodeSetup;

/// Limits throughput to about ten small Raft entries per second, including their responses.
const SLOW: ProxyMode = ProxyMode::Throttle { bytes: 100, interval: Duration::from_millis(50) };

pub(crate) struct SlowProxy(Proxy);

impl SlowProxy {
    /// Starts a proxy in front of a node, which must not be running, and advertises the proxy's
    /// address instead of the node's.
    pub(crate) async fn before(setup: &mut NodeSetup) -> Self {
        let proxy = Proxy::to(setup.listen_addr).unwrap();
        setup.addr = proxy.address();
        Self(proxy)
    }

    /// Limits the bandwidth of each connection.
    pub(crate) fn limit(&self, bytes_per_second: usize) {
        self.0
            .set(ProxyMode::Throttle { bytes: bytes_per_second / 100, interval: Duration::from_millis(10) });
    }

    pub(crate) fn set_slow(&self, is_slow: bool) {
        self.0.set(if is_slow { SLOW } else { ProxyMode::Forward });
    }
}
