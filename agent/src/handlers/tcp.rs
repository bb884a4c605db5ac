//! The `tcp:HOST:PORT` handler, which connects each tunnel to one fixed address.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use rollcall_session::limits::TUNNEL_KEEPALIVE;
use rollcall_transport::TunnelSocket;
use socket2::SockRef;
use tokio::{
    io::{AsyncWriteExt, Interest},
    net::{TcpSocket, TcpStream, lookup_host, tcp::WriteHalf},
    time::timeout,
};

use super::InvalidHandler;
use crate::{
    call::{Call, HandlerError, Reply},
    core::Output,
    handler::{DynHandler, HandlerFuture},
    limits::TARGET_CONNECT_TIMEOUT,
    streaming::StreamLink,
};

/// Opens a TCP connection for each tunnel. Nothing in a call influences the address.
#[derive(Debug)]
pub(super) struct Tcp {
    /// `HOST:PORT`. A name is resolved for each connection, and each of its addresses is tried.
    address: String,
}

impl Tcp {
    /// # Errors
    /// Fails if `address` is not of the form `HOST:PORT`.
    pub(super) fn parse(address: &str) -> Result<Self, InvalidHandler> {
        let is_name = |host: &str| {
            !host.is_empty()
                && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        };
        let is_valid = address.rsplit_once(':').is_some_and(|(host, port)| {
            port.parse().is_ok_and(|port: u16| port > 0)
                && (is_name(host) || address.parse::<SocketAddr>().is_ok())
        });
        if !is_valid {
            return Err(InvalidHandler::Address(format!("tcp:{}", super::redact(address))));
        }
        Ok(Self { address: address.to_owned() })
    }

    /// Gives up before the call's `remaining` time is over, so that the caller receives the cause.
    async fn connect(&self, remaining: Option<Duration>) -> io::Result<Connected> {
        let limit =
            TARGET_CONNECT_TIMEOUT.min(remaining.map_or(Duration::MAX, |remaining| remaining * 3 / 4));
        timeout(limit, connect(&self.address)).await.unwrap_or_else(|_| {
            let problem =
                format!("no response within {limit:.1?}; the host may be down or behind a firewall");
            Err(io::Error::new(io::ErrorKind::TimedOut, problem))
        })
    }

    async fn serve(
        &self,
        link: &StreamLink,
        remaining: Option<Duration>,
    ) -> Result<(), (&'static str, io::Error)> {
        let (socket, early_reset) =
            self.connect(remaining).await.map_err(|error| ("cannot connect", error))?;
        let mut socket = TunnelSocket::new(socket, TUNNEL_KEEPALIVE)
            .map_err(|error| ("cannot configure the connection", error))?;
        link.send(Bytes::new(), "").await.map_err(|error| ("cannot open the tunnel", error))?;
        let (mut source, sink) = socket.split();
        // The kernel reports a reset only once. If a write gets the error, reads report a normal end.
        let reset = early_reset.map_or_else(OnceLock::new, OnceLock::from);
        let output = async {
            link.send_all(&mut source).await?;
            if let Some(kind) = reset.get() {
                return Err(io::Error::from(*kind));
            }
            link.report(Output::End);
            Ok(())
        };
        // Keep reading after a failed write, because the server may have explained why it closed.
        let input = async {
            let written = write_input(link, sink).await;
            // A broken pipe means that the server had completed its output before the reset.
            if let Some(error) = written.as_ref().err().filter(|it| it.kind() != io::ErrorKind::BrokenPipe) {
                reset.get_or_init(|| error.kind());
            }
            Ok(written)
        };
        let ((), written) = tokio::try_join!(output, input).map_err(|error| ("cannot read", error))?;
        written.map_err(|error| ("the server has closed the connection", error))
    }
}

/// A socket, and the error if the server has already reset it before the end of its output.
type Connected = (TcpStream, Option<io::ErrorKind>);

/// Unlike [`TcpStream::connect`], keeps a connection that the server has accepted and then reset, because the
/// bytes before the reset often explain it.
async fn connect(address: &str) -> io::Result<Connected> {
    let mut result = Err(io::ErrorKind::AddrNotAvailable.into());
    for address in lookup_host(address).await? {
        result = connect_to(address).await;
        if result.is_ok() {
            break;
        }
    }
    result
}

async fn connect_to(address: SocketAddr) -> io::Result<Connected> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // Tokio closes its descriptor after an error.
    let copy = SockRef::from(&socket).try_clone()?;
    match socket.connect(address).await {
        Ok(stream) => Ok((stream, None)),
        Err(error) if matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe) => {
            copy.set_nonblocking(true)?;
            Ok((
                TcpStream::from_std(copy.into())?,
                Some(error.kind()).filter(|kind| *kind != io::ErrorKind::BrokenPipe),
            ))
        }
        Err(error) => Err(error),
    }
}

async fn write_input(link: &StreamLink, mut sink: WriteHalf<'_>) -> io::Result<()> {
    loop {
        let part = tokio::select! {
            biased;
            part = link.next_input() => part,
            // After the end of the output, no read would notice a reset or failed keepalive probes.
            _ = sink.ready(Interest::ERROR) => {
                return Err(sink.as_ref().take_error()?.unwrap_or(io::ErrorKind::ConnectionReset.into()));
            }
        };
        if part.is_empty() {
            TunnelSocket::finish(sink).await?;
            link.report(Output::Consumed);
            return Ok(());
        }
        sink.write_all(&part).await?;
        link.report(Output::Consumed);
    }
}

impl DynHandler for Tcp {
    fn start(self: Arc<Self>, call: Call, _compress_up_to: u64) -> HandlerFuture {
        Box::pin(async move {
            let link = call.link.as_ref().ok_or_else(|| HandlerError::new("the call is not a tunnel"))?;
            let served = self.serve(link, call.remaining()).await;
            served.map_err(|(what, error)| {
                HandlerError::new(format!("tcp:{}: {what}: {error}", self.address))
            })?;
            Ok(Reply::default())
        })
    }

    fn is_tunnel(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_needs_host_and_port() {
        for good in ["127.0.0.1:22", "[::1]:22", "localhost:8080", "my-printer.local:631"] {
            assert!(Tcp::parse(good).is_ok(), "{good}");
        }
        for bad in [
            "",
            "22",
            ":22",
            "host",
            "host:",
            "host:0",
            "host:65536",
            "//host:22",
            "::1:22",
            "a b:22",
            "host:ssh",
        ] {
            assert!(Tcp::parse(bad).is_err(), "{bad}");
        }
    }
}
