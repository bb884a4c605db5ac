//! Remembers the addresses of host names, so that nodes can reconnect while DNS is slow or down.
//!
//! Every connection attempt starts a lookup in the background, and waits for it only briefly. It then
//! tries the latest result of any lookup, followed by the address of the latest connection.

use std::{collections::HashMap, io, net::SocketAddr, sync::Arc};

use futures::future::{BoxFuture, FutureExt, Shared};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::{
    addresses,
    limits::{CACHED_HOSTS, STALE_ADDRESS_DELAY},
};

type Hosts = HashMap<(String, u16), Arc<Mutex<Host>>>;
type Lookup = Shared<BoxFuture<'static, Result<(), Arc<io::Error>>>>;

/// The addresses of each host and port. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct AddressCache(Arc<Mutex<Hosts>>);

#[derive(Default)]
struct Host {
    /// The result of the latest successful lookup.
    found: Vec<SocketAddr>,
    connected: Option<SocketAddr>,
    /// The lookup in progress. There is only one, because each blocks a thread.
    lookup: Option<Lookup>,
}

impl AddressCache {
    /// Returns the addresses to try, in order.
    pub(crate) async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let name = host.to_owned();
        resolve(&self.host(host, port), async move { addresses::look_up(&name, port).await }).await
    }

    /// Records that a server at `address` has completed its handshake.
    pub(crate) fn connected(&self, host: &str, port: u16, address: Option<SocketAddr>) {
        self.host(host, port).lock().connected = address;
    }

    fn host(&self, host: &str, port: u16) -> Arc<Mutex<Host>> {
        let mut hosts = self.0.lock();
        if hosts.len() > CACHED_HOSTS {
            hosts.clear();
        }
        Arc::clone(hosts.entry((host.to_owned(), port)).or_default())
    }
}

async fn resolve(
    host: &Arc<Mutex<Host>>,
    look_up: impl Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
) -> io::Result<Vec<SocketAddr>> {
    let (lookup, is_known) = {
        let mut known = host.lock();
        let lookup = known.lookup.get_or_insert_with(|| start(Arc::clone(host), look_up)).clone();
        (lookup, !known.found.is_empty())
    };
    if is_known {
        let _ = timeout(STALE_ADDRESS_DELAY, lookup).await;
    } else {
        lookup.await.map_err(|error| io::Error::new(error.kind(), error))?;
    }
    let Host { found, connected, .. } = &*host.lock();
    Ok(found.iter().copied().chain(connected.filter(|address| !found.contains(address))).collect())
}

/// Spawns a lookup, whose result is stored even if no connection attempt waits for it.
fn start(
    host: Arc<Mutex<Host>>,
    look_up: impl Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
) -> Lookup {
    let lookup = async move {
        let found = look_up.await;
        let mut host = host.lock();
        host.lookup = None;
        host.found = found?;
        Ok(())
    };
    let lookup = lookup.boxed().shared();
    tokio::spawn(lookup.clone());
    lookup
}

#[cfg(test)]
mod tests {
    use std::{future::ready, time::Duration};

    use tokio::time::{Instant, sleep};

    use super::*;

    fn address(number: u8) -> SocketAddr {
        ([127, 0, 0, number], 7402).into()
    }

    async fn found_after(seconds: u64, number: u8) -> io::Result<Vec<SocketAddr>> {
        sleep(Duration::from_secs(seconds)).await;
        Ok(vec![address(number)])
    }

    #[tokio::test(start_paused = true)]
    async fn failed_lookup_is_an_error_only_for_an_unknown_host() {
        let host = Arc::default();
        let outage = || ready(Err(io::Error::other("no name server")));
        assert_eq!(resolve(&host, outage()).await.unwrap_err().to_string(), "no name server");
        assert_eq!(resolve(&host, found_after(5, 1)).await.unwrap(), [address(1)]);
        assert_eq!(resolve(&host, outage()).await.unwrap(), [address(1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_lookup_serves_a_later_attempt() {
        let host = Arc::default();
        resolve(&host, found_after(0, 1)).await.unwrap();
        let began = Instant::now();
        assert_eq!(resolve(&host, found_after(5, 2)).await.unwrap(), [address(1)]);
        assert_eq!(began.elapsed(), STALE_ADDRESS_DELAY);
        sleep(Duration::from_secs(5)).await;
        assert_eq!(resolve(&host, found_after(5, 3)).await.unwrap(), [address(2)]);
    }

    #[tokio::test(start_paused = true)]
    async fn address_of_the_last_connection_follows_a_different_result() {
        let host = Arc::new(Mutex::new(Host { connected: Some(address(1)), ..Host::default() }));
        assert_eq!(resolve(&host, found_after(0, 1)).await.unwrap(), [address(1)]);
        assert_eq!(resolve(&host, found_after(0, 9)).await.unwrap(), [address(9), address(1)]);
    }
}
