//! A TCP relay that makes a node's peer port appear to be in another region.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use tokio::{
    io::{self, AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

/// The round trips until the server's first bytes arrive over TCP and TLS. A relay on loopback would
/// otherwise hide them.
const HANDSHAKE_ROUND_TRIPS: u32 = 3;
const CHUNK_BYTES: usize = 16 * 1024;
/// The number of chunks in flight in each direction of a connection.
const CHUNKS_IN_FLIGHT: usize = 1_024;

/// Delays all bytes by half a round trip in each direction, without limiting the throughput.
/// Dropping it closes its connections.
#[derive(Debug)]
pub(crate) struct LongLink {
    address: SocketAddr,
    _accepting: JoinSet<()>,
}

impl LongLink {
    /// Starts a relay to `server` on a free port of 127.0.0.1.
    pub(crate) async fn to(server: String, round_trip: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let mut accepting = JoinSet::new();
        accepting.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                connections.spawn(relay(client, server.clone(), round_trip));
            }
        });
        Ok(Self { address, _accepting: accepting })
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }
}

async fn relay(client: TcpStream, server: String, round_trip: Duration) -> io::Result<()> {
    // The delay of the server's first bytes makes up the last half of a round trip.
    sleep(round_trip * HANDSHAKE_ROUND_TRIPS - round_trip / 2).await;
    let server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    let delay = round_trip / 2;
    tokio::try_join!(forward(from_client, to_server, delay), forward(from_server, to_client, delay)).map(drop)
}

async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) -> io::Result<()> {
    let (sender, mut in_flight) = mpsc::channel(CHUNKS_IN_FLIGHT);
    let reading = async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let read = from.read(&mut buffer).await?;
            if read == 0 || sender.send((Instant::now() + delay, buffer[..read].to_vec())).await.is_err() {
                return io::Result::Ok(());
            }
        }
    };
    let writing = async move {
        while let Some((due, chunk)) = in_flight.recv().await {
            sleep_until(due).await;
            to.write_all(&chunk).await?;
        }
        Ok(())
    };
    tokio::try_join!(reading, writing).map(drop)
}
