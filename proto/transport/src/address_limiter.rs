//! Per-address limits on concurrent connections, connection rate and concurrent TLS handshakes.
//!
//! They keep a single client from exhausting a listener. The rate limit is a [`Pacer`] per
//! address, and an IPv6 /64 counts as one address. The state is a hash map behind a mutex.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::{
    Pacer,
    limits::{CONNECT_BURST, MIN_ADDRESSES_SWEPT},
};

/// The limits for each client address. 0 means unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AddressLimits {
    /// The maximum number of concurrent connections.
    pub connections: u32,
    /// The average number of new connections per second. Bursts of ten seconds' worth are allowed.
    pub per_second: u32,
    /// The maximum number of concurrent TLS handshakes.
    pub handshakes: u32,
}

/// Enforces [`AddressLimits`]. Clones share their state, so several listeners can use one limiter.
#[derive(Debug, Clone)]
pub struct AddressLimiter {
    limits: AddressLimits,
    table: Arc<Mutex<Table>>,
}

/// Counts a connection against its address until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    limiter: AddressLimiter,
    address: IpAddr,
}

/// Counts a handshake against its address until it is dropped.
#[derive(Debug)]
pub(crate) struct HandshakePermit {
    limiter: AddressLimiter,
    address: IpAddr,
}

/// The limit that a refused connection exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AddressRefusal {
    Connections,
    Rate,
    Handshakes,
}

impl AddressRefusal {
    /// Returns the value of the `why` metric label.
    pub(crate) fn why(self) -> &'static str {
        match self {
            Self::Connections => "too many",
            Self::Rate => "too fast",
            Self::Handshakes => "too many handshakes",
        }
    }
}

#[derive(Debug, Default)]
struct Table {
    addresses: HashMap<IpAddr, AddressState>,
    /// The number of entries after the last sweep. The next sweep runs when the table has twice as
    /// many.
    left: usize,
}

#[derive(Debug, Default)]
struct AddressState {
    connections: u32,
    handshakes: u32,
    rate: Pacer,
}

impl AddressLimiter {
    pub fn new(limits: AddressLimits) -> Self {
        Self { limits, table: Arc::default() }
    }

    /// Admits a connection unless `address` has reached its connection or rate limit.
    pub(crate) fn admit(&self, address: IpAddr) -> Result<ConnectionPermit, AddressRefusal> {
        let address = network(address);
        self.table.lock().admit(address, self.limits, Instant::now())?;
        Ok(ConnectionPermit { limiter: self.clone(), address })
    }
}

impl ConnectionPermit {
    /// Admits the connection's handshake unless its address has reached the handshake limit.
    pub(crate) fn begin_handshake(&self) -> Result<HandshakePermit, AddressRefusal> {
        self.limiter.table.lock().begin_handshake(self.address, self.limiter.limits)?;
        Ok(HandshakePermit { limiter: self.limiter.clone(), address: self.address })
    }
}

impl Drop for HandshakePermit {
    fn drop(&mut self) {
        self.limiter.table.lock().end_handshake(self.address);
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.limiter.table.lock().leave(self.address);
    }
}

/// Returns the key under which `address` is counted. IPv6 addresses are truncated to their /64,
/// because a host usually controls the whole prefix.
pub(crate) fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => {
            let prefix = address.to_bits() & !u128::from(u64::MAX);
            IpAddr::V6(Ipv6Addr::from_bits(prefix))
        }
        address => address,
    }
}

impl Table {
    fn admit(&mut self, address: IpAddr, limits: AddressLimits, now: Instant) -> Result<(), AddressRefusal> {
        self.sweep(now);
        let state = self.addresses.entry(address).or_default();
        if limits.connections > 0 && state.connections >= limits.connections {
            return Err(AddressRefusal::Connections);
        }
        if let Some(cost) = Duration::from_secs(1).checked_div(limits.per_second) {
            if state.rate.backlog(now.into()) + cost > CONNECT_BURST {
                return Err(AddressRefusal::Rate);
            }
            state.rate.charge(cost, now.into());
        }
        state.connections += 1;
        Ok(())
    }

    fn begin_handshake(&mut self, address: IpAddr, limits: AddressLimits) -> Result<(), AddressRefusal> {
        let Some(state) = self.addresses.get_mut(&address) else { return Ok(()) };
        if limits.handshakes > 0 && state.handshakes >= limits.handshakes {
            return Err(AddressRefusal::Handshakes);
        }
        state.handshakes += 1;
        Ok(())
    }

    fn end_handshake(&mut self, address: IpAddr) {
        if let Some(state) = self.addresses.get_mut(&address) {
            state.handshakes = state.handshakes.saturating_sub(1);
        }
    }

    fn leave(&mut self, address: IpAddr) {
        if let Some(state) = self.addresses.get_mut(&address) {
            state.connections = state.connections.saturating_sub(1);
        }
    }

    /// Removes idle entries (no connections and no backlog) whenever the table has doubled. This
    /// bounds the table at twice the number of addresses that are connected or were recently
    /// active.
    fn sweep(&mut self, now: Instant) {
        if self.addresses.len() < (2 * self.left).max(MIN_ADDRESSES_SWEPT) {
            return;
        }
        self.addresses.retain(|_, state| state.connections > 0 || !state.rate.backlog(now.into()).is_zero());
        self.left = self.addresses.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: AddressLimits = AddressLimits { connections: 30, per_second: 2, handshakes: 3 };

    fn address(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    #[test]
    fn connections_are_limited_per_address() {
        let (mut table, mut now) = (Table::default(), Instant::now());
        for _ in 0..30 {
            now += Duration::from_secs(1);
            table.admit(address(1), LIMITS, now).unwrap();
        }
        assert_eq!(table.admit(address(1), LIMITS, now), Err(AddressRefusal::Connections));
        table.admit(address(2), LIMITS, now).unwrap();
        table.leave(address(1));
        table.admit(address(1), LIMITS, now).unwrap();
    }

    #[test]
    fn concurrent_handshakes_are_limited_per_address() {
        let limiter = AddressLimiter::new(LIMITS);
        let permits: Vec<_> = (0..4).map(|_| limiter.admit(address(1)).unwrap()).collect();
        let mut handshakes: Vec<_> =
            permits[..3].iter().map(|permit| permit.begin_handshake().unwrap()).collect();
        assert_eq!(permits[3].begin_handshake().err(), Some(AddressRefusal::Handshakes));
        limiter.admit(address(2)).unwrap().begin_handshake().unwrap();
        handshakes.pop();
        permits[3].begin_handshake().unwrap();
    }

    #[test]
    fn connections_are_rate_limited_after_burst() {
        let (mut table, now) = (Table::default(), Instant::now());
        for _ in 0..20 {
            table.admit(address(1), LIMITS, now).unwrap();
            table.leave(address(1));
        }
        assert_eq!(table.admit(address(1), LIMITS, now), Err(AddressRefusal::Rate));
        table.admit(address(1), LIMITS, now + Duration::from_millis(500)).unwrap();
        assert_eq!(
            table.admit(address(1), LIMITS, now + Duration::from_millis(500)),
            Err(AddressRefusal::Rate)
        );
    }

    #[test]
    fn addresses_without_connections_are_removed() {
        let (mut table, now) = (Table::default(), Instant::now());
        let many = u32::try_from(MIN_ADDRESSES_SWEPT).unwrap();
        for number in 0..many {
            let address = IpAddr::from(number.to_be_bytes());
            table.admit(address, LIMITS, now).unwrap();
            table.leave(address);
        }
        table.admit(address(1), LIMITS, now + CONNECT_BURST).unwrap();
        assert!(table.addresses.len() < 3, "{} addresses remain after the sweep", table.addresses.len());
    }

    #[test]
    fn zero_means_no_limit() {
        let (mut table, now) = (Table::default(), Instant::now());
        for _ in 0..100_000 {
            table.admit(address(1), AddressLimits::default(), now).unwrap();
        }
    }

    #[test]
    fn ipv6_network_counts_as_one_address() {
        let [first, second]: [IpAddr; 2] =
            ["2001:db8::1".parse().unwrap(), "2001:db8::ffff:2".parse().unwrap()];
        assert_eq!(network(first), network(second));
        assert_eq!(network("::ffff:10.0.0.1".parse().unwrap()), address(1));
    }
}
