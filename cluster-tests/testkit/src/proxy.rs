//! A TCP proxy that injects network faults.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use anyhow::Context;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpSocket, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::watch,
    task::JoinHandle,
    time::sleep,
};

/// The maximum number of bytes forwarded in one chunk.
const BUFFER_BYTES: usize = 64 * 1024;
/// The listen backlog, large enough for a test that reconnects hundreds of devices concurrently.
const BACKLOG: u32 = 1_024;

/// How the proxy treats its connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProxyMode {
    /// Forwards bytes immediately.
    Forward,
    /// Delays each chunk of up to 64 KiB. Chunks stay in order, so their delays add up.
    Delay(Duration),
    /// Forwards at most `bytes` per `interval`, in each direction of each connection.
    Throttle {
        /// The chunk size, between 1 byte and 64 KiB.
        bytes: usize,
        /// The delay of each chunk.
        interval: Duration,
    },
    /// Keeps connections open and forwards nothing, like a host that has lost its network.
    Stall,
    /// Stalls only the direction from the client to the server.
    StallUplink,
    /// Resets open and new connections.
    Reset,
}

/// Socket settings of a [`Proxy`].
#[derive(Debug, Clone, Default)]
pub struct ProxyOptions {
    /// The local address from which the proxy connects to the server.
    pub source: Option<Ipv4Addr>,
    /// Sent to the server at the start of each connection, such as a PROXY protocol header.
    pub header: Vec<u8>,
    /// The receive buffer size of client connections. With a small buffer, a stall soon blocks the
    /// client's writes.
    pub recv_buffer_bytes: Option<u32>,
}

/// A proxy on a free port of 127.0.0.1. Dropping it resets its connections.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    mode: watch::Sender<ProxyMode>,
    accepting: JoinHandle<()>,
}

impl Proxy {
    /// Starts a proxy that forwards all connections to `server`.
    pub fn to(server: SocketAddr) -> anyhow::Result<Self> {
        Self::with_options(server, ProxyOptions::default())
    }

    /// Like [`Self::to`], with socket settings.
    pub fn with_options(server: SocketAddr, options: ProxyOptions) -> anyhow::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        if let Some(bytes) = options.recv_buffer_bytes {
            socket.set_recv_buffer_size(bytes)?;
        }
        socket.bind((Ipv4Addr::LOCALHOST, 0).into()).context("failed to bind a port for the proxy")?;
        let listener = socket.listen(BACKLOG)?;
        let address = listener.local_addr()?;
        let mode = watch::Sender::new(ProxyMode::Forward);
        let accepting = tokio::spawn(accept(listener, server, options, mode.subscribe()));
        Ok(Self { address, mode, accepting })
    }

    /// The address on which the proxy listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The address as an `http://` URL.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Changes the mode of all open and future connections.
    pub fn set(&self, mode: ProxyMode) {
        self.mode.send_replace(mode);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
        self.set(ProxyMode::Reset);
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Uplink,
    Downlink,
}

async fn accept(
    listener: TcpListener,
    server: SocketAddr,
    options: ProxyOptions,
    mode: watch::Receiver<ProxyMode>,
) {
    while let Ok((client, _)) = listener.accept().await {
        tokio::spawn(serve(client, server, options.clone(), mode.clone()));
    }
}

/// Serves one connection until both sides have closed it, either side fails, or the proxy resets
/// it.
async fn serve(
    mut client: TcpStream,
    server: SocketAddr,
    options: ProxyOptions,
    mut mode: watch::Receiver<ProxyMode>,
) -> io::Result<()> {
    // Closing a socket with a linger time of zero sends RST instead of FIN.
    if *mode.borrow() == ProxyMode::Reset {
        return client.set_zero_linger();
    }
    let mut server = connect(server, &options).await?;
    client.set_nodelay(true)?;
    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    let uplink = forward(from_client, to_server, Direction::Uplink, mode.clone());
    let downlink = forward(from_server, to_client, Direction::Downlink, mode.clone());
    tokio::select! {
        biased;
        _ = mode.wait_for(|mode| *mode == ProxyMode::Reset) => {}
        ended = futures::future::try_join(uplink, downlink) => return ended.map(drop),
    }
    client.set_zero_linger().and(server.set_zero_linger())
}

async fn connect(server: SocketAddr, options: &ProxyOptions) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    if let Some(source) = options.source {
        socket.bind((source, 0).into())?;
    }
    let mut stream = socket.connect(server).await?;
    stream.set_nodelay(true)?;
    stream.write_all(&options.header).await?;
    Ok(stream)
}

async fn forward(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    direction: Direction,
    mut mode: watch::Receiver<ProxyMode>,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let (max_bytes, delay) = match *mode.borrow_and_update() {
            ProxyMode::Stall | ProxyMode::Reset => (0, None),
            ProxyMode::StallUplink if direction == Direction::Uplink => (0, None),
            ProxyMode::Forward | ProxyMode::StallUplink => (BUFFER_BYTES, None),
            ProxyMode::Delay(delay) => (BUFFER_BYTES, Some(delay)),
            ProxyMode::Throttle { bytes, interval } => (bytes, Some(interval)),
        };
        let length = tokio::select! {
            biased;
            changed = mode.changed() => {
                changed.map_err(io::Error::other)?;
                continue;
            }
            read = from.read(&mut buffer[..max_bytes]), if max_bytes > 0 => read?,
        };
        if length == 0 {
            return to.shutdown().await;
        }
        if let Some(delay) = delay {
            sleep(delay).await;
        }
        to.write_all(&buffer[..length]).await?;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, timeout};

    use super::*;

    const MOMENT: Duration = Duration::from_millis(50);

    /// A proxy, with the client's and the server's end of a connection through it.
    async fn connected() -> anyhow::Result<(Proxy, TcpStream, TcpStream)> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let proxy = Proxy::to(listener.local_addr()?)?;
        let client = TcpStream::connect(proxy.address()).await?;
        Ok((proxy, client, listener.accept().await?.0))
    }

    #[tokio::test]
    async fn stall_delays_bytes_without_losing_them() -> anyhow::Result<()> {
        let (proxy, mut client, mut server) = connected().await?;
        proxy.set(ProxyMode::Stall);
        client.write_u8(1).await?;
        server.write_u8(2).await?;
        assert!(timeout(MOMENT, client.read_u8()).await.is_err());
        proxy.set(ProxyMode::StallUplink);
        assert_eq!(client.read_u8().await?, 2);
        assert!(timeout(MOMENT, server.read_u8()).await.is_err());
        proxy.set(ProxyMode::Forward);
        assert_eq!(server.read_u8().await?, 1);
        Ok(())
    }

    #[tokio::test]
    async fn throttle_delays_each_chunk_and_forwards_close_last() -> anyhow::Result<()> {
        let (proxy, mut client, mut server) = connected().await?;
        proxy.set(ProxyMode::Throttle { bytes: 2, interval: MOMENT });
        let begun = Instant::now();
        client.write_all(b"abcdef").await?;
        drop(client);
        let mut received = String::new();
        server.read_to_string(&mut received).await?;
        assert_eq!(received, "abcdef");
        assert!(begun.elapsed() >= 3 * MOMENT);
        Ok(())
    }

    #[tokio::test]
    async fn reset_breaks_open_and_new_connections() -> anyhow::Result<()> {
        let (proxy, client, server) = connected().await?;
        proxy.set(ProxyMode::Reset);
        for stream in [Ok(client), Ok(server), TcpStream::connect(proxy.address()).await] {
            let read = async { stream?.read_u8().await }.await;
            assert_eq!(read.map_err(|error| error.kind()), Err(io::ErrorKind::ConnectionReset));
        }
        Ok(())
    }
}
