//! Emulates a device's network without privileges, as a TCP proxy.
//!
//! All connections of a [`Link`] share its bandwidth in each direction. Bytes cross it in segments,
//! and a sender is blocked once the link's queue is full. The proxy terminates TCP, so a lost segment
//! only arrives a round trip late and delays those behind it; it does not reduce a congestion window.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::future::try_join;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpSocket, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until},
};

const SEGMENT_BYTES: usize = 1_400;
/// How long the link's queue takes to drain when it is full.
const QUEUE: Duration = Duration::from_millis(300);
/// The proxy's socket buffers, which lengthen that queue.
const SOCKET_BYTES: u32 = 4 * 1024;
/// The segments of one connection in transit, enough to fill every profile's round trip.
const SEGMENTS_IN_TRANSIT: usize = 1_024;

/// The properties of a network, which are the same in both directions.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LinkProfile {
    /// The round-trip time of an idle link.
    pub round_trip: Duration,
    /// The bandwidth of each direction.
    pub bits_per_second: u32,
    /// The probability that a segment is lost.
    pub loss: f64,
}

impl LinkProfile {
    /// A local network.
    pub const LAN: Self =
        Self { round_trip: Duration::from_millis(2), bits_per_second: 20_000_000, loss: 0.0 };
    /// A weak mobile network.
    pub const MOBILE: Self =
        Self { round_trip: Duration::from_millis(400), bits_per_second: 256_000, loss: 0.01 };
    /// A barely usable mobile network.
    pub const POOR: Self =
        Self { round_trip: Duration::from_millis(700), bits_per_second: 32_000, loss: 0.0 };
}

/// One device's network. Dropping it ends its routes and connections.
#[derive(Debug)]
pub struct Link {
    uplink: Arc<Direction>,
    downlink: Arc<Direction>,
    address_changes: watch::Sender<()>,
}

impl Link {
    /// Creates a link without routes.
    pub fn new(profile: LinkProfile) -> Self {
        let direction = || Arc::new(Direction { profile, busy_until: Mutex::new(Instant::now()) });
        Self { uplink: direction(), downlink: direction(), address_changes: watch::Sender::new(()) }
    }

    /// Returns a loopback address through which the device reaches `server` over this link.
    pub fn route(&self, server: SocketAddr) -> io::Result<SocketAddr> {
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(SOCKET_BYTES)?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        let listener = socket.listen(16)?;
        let address = listener.local_addr()?;
        let directions = [Arc::clone(&self.uplink), Arc::clone(&self.downlink)];
        let mut changes = self.address_changes.subscribe();
        tokio::spawn(async move {
            loop {
                tokio::select! {
                    biased;
                    changed = changes.changed() => if changed.is_err() { return },
                    Ok((device, _)) = listener.accept() => {
                        tokio::spawn(serve(device, server, directions.clone(), changes.clone()));
                    }
                }
            }
        });
        Ok(address)
    }

    /// Gives the device a new address. The bytes in transit are lost, the device's sockets fail, and the
    /// servers' sockets stay open.
    pub fn change_address(&self) {
        self.address_changes.send_replace(());
    }
}

async fn serve(
    mut device: TcpStream,
    server: SocketAddr,
    [uplink, downlink]: [Arc<Direction>; 2],
    mut changes: watch::Receiver<()>,
) -> io::Result<()> {
    // The TCP handshake.
    sleep(uplink.profile.round_trip).await;
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(SOCKET_BYTES)?;
    let mut server = socket.connect(server).await?;
    device.set_nodelay(true).and(server.set_nodelay(true))?;
    let ((from_device, to_device), (from_server, to_server)) = (device.split(), server.split());
    tokio::select! {
        ended = try_join(uplink.carry(from_device, to_server), downlink.carry(from_server, to_device)) => {
            return ended.map(drop);
        }
        _ = changes.changed() => {}
    }
    device.set_zero_linger()?;
    drop(device);
    tokio::io::copy(&mut server, &mut tokio::io::sink()).await.map(drop)
}

#[derive(Debug)]
struct Direction {
    profile: LinkProfile,
    /// When the last queued segment will have been transmitted.
    busy_until: Mutex<Instant>,
}

impl Direction {
    /// Queues a segment, and returns when it will have been transmitted.
    fn transmit(&self, bytes: usize) -> Instant {
        let mut busy_until = self.busy_until.lock().unwrap_or_else(PoisonError::into_inner);
        let duration = Duration::from_secs(8 * bytes as u64) / self.profile.bits_per_second;
        *busy_until = Instant::now().max(*busy_until) + duration;
        *busy_until
    }

    async fn carry(&self, mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> io::Result<()> {
        let LinkProfile { round_trip, loss, .. } = self.profile;
        let (segments, mut in_transit) = mpsc::channel(SEGMENTS_IN_TRANSIT);
        let send = async move {
            let mut buffer = [0; SEGMENT_BYTES];
            loop {
                // A reset also has to cross the link, behind the bytes that precede it.
                let length = from.read(&mut buffer).await.unwrap_or(0);
                let sent = self.transmit(length);
                let delay = round_trip / 2 + round_trip * u32::from(rand::random_bool(loss));
                if segments.send((sent + delay, buffer[..length].to_vec())).await.is_err() || length == 0 {
                    return Ok(());
                }
                if sent > Instant::now() + QUEUE {
                    sleep_until(sent - QUEUE).await;
                }
            }
        };
        let receive = async {
            while let Some((arrival, segment)) = in_transit.recv().await {
                if arrival > Instant::now() {
                    sleep_until(arrival).await;
                }
                to.write_all(&segment).await?;
            }
            to.shutdown().await
        };
        try_join(send, receive).await.map(drop)
    }
}
