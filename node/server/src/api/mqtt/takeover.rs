//! Finds out whether a connection that another one has replaced still had a client.
//!
//! A device that wakes from sleep has forgotten its previous connection, which stays silent or is reset.
//! A clone reacts: it closes the connection in an orderly way after the node has. A proxy may do that by
//! itself, so a client behind one must instead send something. One that supports QoS 2 responds to a packet.
//! For any other, the connection stays open until its next keep-alive ping or message is due.

use std::{collections::HashSet, future::poll_fn, io, time::Duration};

use parking_lot::Mutex;
use rollcall_registry::model::ids::DeviceKey;
use rollcall_transport::Connection;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use super::socket::poll_read;
use crate::limits::{MQTT_CLONE_WATCHES, MQTT_DISCONNECT_WAIT, MQTT_TAKEOVER_WAIT};

/// A PUBREL for a message that does not exist. It is the only packet that requires a response from a
/// client without reaching its application.
const PUBREL: [u8; 4] = [0x62, 2, 0xff, 0xff];
const PINGRESP: [u8; 2] = [0xd0, 0];

/// The devices that have a replaced connection open. Each has at most one, however often it wakes.
pub(crate) struct CloneWatches {
    devices: Mutex<HashSet<DeviceKey>>,
    stop: CancellationToken,
}

impl CloneWatches {
    pub(crate) fn until(stop: CancellationToken) -> Self {
        Self { devices: Mutex::default(), stop }
    }

    /// Returns whether the client responds to a packet, or sends one within `watch` after that.
    pub(super) async fn has_client(
        &self,
        device: &DeviceKey,
        socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
        watch: Duration,
    ) -> bool {
        // This also discards the bytes that were in transit at the takeover, which prove nothing.
        if let Ok(responded) = timeout(MQTT_TAKEOVER_WAIT, probe(socket)).await {
            return responded.is_ok();
        }
        if !self.insert(device) {
            return false;
        }
        let read = timeout(watch, async {
            // A client whose ping was discarded would otherwise disconnect without sending another.
            socket.write_all(&PINGRESP).await?;
            socket.flush().await?;
            poll_fn(|cx| poll_read(socket, cx, |_| ())).await
        });
        let read = self.stop.run_until_cancelled(read).await;
        self.devices.lock().remove(device);
        matches!(read, Some(Ok(Ok(()))))
    }

    fn insert(&self, device: &DeviceKey) -> bool {
        let mut devices = self.devices.lock();
        devices.len() < MQTT_CLONE_WATCHES && devices.insert(device.clone())
    }
}

/// Sends a packet, and waits for the client's response.
async fn probe(socket: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<()> {
    socket.write_all(&PUBREL).await?;
    socket.flush().await?;
    let mut last = [0; 4];
    let mut ends_pubcomp = |byte: &u8| {
        last = [last[1], last[2], last[3], *byte];
        matches!(last, [0x70, _, 0xff, 0xff])
    };
    while !poll_fn(|cx| poll_read(socket, cx, |bytes| bytes.iter().any(&mut ends_pubcomp))).await? {}
    Ok(())
}

/// Writes the last bytes of a direct connection and closes it. Returns whether the client closes it too.
pub(super) async fn closes(mut connection: Connection, output: &[u8]) -> bool {
    connection.disable_lingering();
    let close = async {
        if !output.is_empty() {
            connection.write_all(output).await?;
            connection.flush().await?;
            // A client that closes after DISCONNECT would send a reset if the TLS alert were still unread.
            if let Ok(ended) = timeout(MQTT_DISCONNECT_WAIT, end_of(&mut connection)).await {
                return ended;
            }
        }
        connection.shutdown().await?;
        end_of(&mut connection).await
    };
    matches!(timeout(MQTT_TAKEOVER_WAIT, close).await, Ok(Ok(())))
}

/// Discards the client's bytes until it closes the connection. Fails if it resets the connection.
async fn end_of(connection: &mut Connection) -> io::Result<()> {
    loop {
        match poll_fn(|cx| poll_read(connection, cx, |_| ())).await {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ping_that_crosses_the_takeover_is_answered_but_only_the_next_one_counts() {
        let watches = CloneWatches::until(CancellationToken::new());
        let device = DeviceKey::new("", "board");
        for pings_again in [false, true] {
            let (mut near, mut far) = duplex(64);
            let client = async {
                far.write_all(&[0xc0, 0]).await.unwrap();
                let mut received = [0; 6];
                timeout(Duration::from_secs(15), far.read_exact(&mut received)).await.unwrap().unwrap();
                assert_eq!(received[4..], [0xd0, 0]);
                if pings_again {
                    far.write_all(&[0xc0, 0]).await.unwrap();
                }
            };
            let (is_clone, ()) =
                tokio::join!(watches.has_client(&device, &mut near, Duration::from_secs(20)), client);
            assert_eq!(is_clone, pings_again);
        }
    }
}
