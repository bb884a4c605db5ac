//! Staggered connection attempts to all addresses of a host name, as in RFC 8305 (Happy Eyeballs).

use std::{future::Future, io, net::SocketAddr, pin::Pin, vec};

use futures::{StreamExt, stream::FuturesUnordered};
use socket2::SockRef;
use tokio::{
    net::{TcpSocket, TcpStream, lookup_host},
    time::sleep,
};

use crate::{limits::NEXT_ADDRESS_DELAY, platform};

type Connecting = Pin<Box<dyn Future<Output = io::Result<TcpStream>> + Send>>;

/// The untried addresses of a host, and the connection attempts in progress.
pub(crate) struct Addresses {
    left: vec::IntoIter<SocketAddr>,
    connecting: FuturesUnordered<Connecting>,
    segment_limit: Option<u32>,
}

/// Resolves `host`, which may be a name or an IP address.
pub(crate) async fn look_up(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let found = lookup_host((host, port)).await;
    found
        .map(Iterator::collect)
        .map_err(|error| io::Error::new(error.kind(), format!("the DNS lookup of {host} failed: {error}")))
}

impl Addresses {
    pub(crate) fn new(found: Vec<SocketAddr>) -> Self {
        Self {
            left: alternating(found).into_iter(),
            connecting: FuturesUnordered::new(),
            segment_limit: None,
        }
    }

    /// See [`Connector::with_segment_limit`](crate::Connector::with_segment_limit).
    pub(crate) fn with_segment_limit(self, segment_limit: Option<u32>) -> Self {
        Self { segment_limit, ..self }
    }

    /// Returns the number of addresses that are untried or still connecting.
    pub(crate) fn remaining(&self) -> usize {
        self.left.len() + self.connecting.len()
    }

    /// Starts connecting to the next address, and to a further one every `NEXT_ADDRESS_DELAY`, so
    /// that an unresponsive address causes little delay. Returns the first attempt to finish, or
    /// `None` if no addresses are left.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. Attempts in progress continue on the next call.
    pub(crate) async fn next(&mut self) -> Option<io::Result<TcpStream>> {
        loop {
            self.connecting.extend(
                self.left.next().map(|address| Box::pin(connect(address, self.segment_limit)) as Connecting),
            );
            let is_last = self.left.len() == 0;
            tokio::select! {
                connected = self.connecting.next() => return connected,
                () = sleep(NEXT_ADDRESS_DELAY), if !is_last => {}
            }
        }
    }
}

async fn connect(address: SocketAddr, segment_limit: Option<u32>) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // The handshake announces the limit, so it also applies to the server's segments.
    if let Some(bytes) = segment_limit
        && let Err(error) = platform::set_segment_limit(&SockRef::from(&socket), bytes)
    {
        tracing::debug!(%error, "failed to set TCP_MAXSEG on a socket");
    }
    let stream = socket.connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Interleaves IPv4 and IPv6 addresses, since the host may have no route for one family. The
/// resolver's order is preserved within each family.
fn alternating(found: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let is_v4 = found.first().is_some_and(SocketAddr::is_ipv4);
    let (first, second): (Vec<_>, Vec<_>) = found.into_iter().partition(|address| address.is_ipv4() == is_v4);
    let (mut second, mut all) = (second.into_iter(), Vec::new());
    for address in first {
        all.push(address);
        all.extend(second.next());
    }
    all.extend(second);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_families_are_interleaved() {
        let addresses = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<_>>();
        let found = addresses(&["[::1]:1", "[::2]:1", "[::3]:1", "1.1.1.1:1"]);
        assert_eq!(alternating(found), addresses(&["[::1]:1", "1.1.1.1:1", "[::2]:1", "[::3]:1"]));
        assert!(alternating(Vec::new()).is_empty());
    }
}
