//! A device that uses Sekiro's binary protocol.

use anyhow::{Context, ensure};
use rollcall_cluster_tests::SPREAD_TIMEOUT;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

/// The heartbeat packet, which the node sends and the client echoes.
pub(super) const HEARTBEAT: &str = "73656b69726f3031 00000006 00 ffffffff 00";
pub(super) const CONTENT_TYPE: &str = "PAYLOAD_CONTENT_TYPE";
pub(super) const ENVELOPE: &str = "CONTENT_TYPE_SEKIRO_FAST_JSON";

/// Decodes a hexadecimal string.
pub(super) fn hex(text: &str) -> Vec<u8> {
    let digits: String = text.split_whitespace().collect();
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap_or_default();
    (0..digits.len()).step_by(2).map(byte).collect()
}

/// Encodes a packet.
pub(super) fn packet(kind: u8, number: i32, headers: &[(&str, &str)], data: &[u8]) -> Vec<u8> {
    let mut body = vec![kind];
    body.extend(number.to_be_bytes());
    body.push(headers.len() as u8);
    for text in headers.iter().flat_map(|(key, value)| [key, value]) {
        body.push(text.len() as u8);
        body.extend(text.as_bytes());
    }
    body.extend(data);
    [b"sekiro01", &(body.len() as u32).to_be_bytes()[..], &body].concat()
}

/// Encodes a reply envelope with a status, a message and a JSON body.
pub(super) fn envelope(status: i32, message: &str, json: &str) -> Vec<u8> {
    let part = |text: &str| [&(text.len() as u32).to_be_bytes()[..], text.as_bytes()].concat();
    [status.to_be_bytes().to_vec(), part(message), part(json)].concat()
}

/// A connection that uses the binary protocol.
pub(super) struct Phone {
    stream: TcpStream,
    /// The number of heartbeats echoed so far.
    heartbeats: u32,
}

/// A call as the device receives it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Call {
    pub(super) number: i32,
    pub(super) parameters: String,
}

impl Phone {
    /// Connects without sending anything.
    pub(super) async fn connect(address: &str) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, heartbeats: 0 })
    }

    /// Registers a device.
    pub(super) async fn register(address: &str, group: &str, client_id: &str) -> anyhow::Result<Self> {
        let mut phone = Self::connect(address).await?;
        phone
            .send(&packet(0x10, -1, &[("SEKIRO_GROUP", group), ("SEKIRO_CLIENT_ID", client_id)], b""))
            .await?;
        Ok(phone)
    }

    pub(super) async fn send(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        Ok(self.stream.write_all(bytes).await?)
    }

    /// Returns the next packet, echoing and skipping heartbeats.
    pub(super) async fn next(&mut self) -> anyhow::Result<Vec<u8>> {
        loop {
            let packet =
                timeout(SPREAD_TIMEOUT, self.read()).await.context("timed out waiting for a packet")??;
            if packet != hex(HEARTBEAT) {
                return Ok(packet);
            }
            self.heartbeats += 1;
            self.send(&packet).await?;
        }
    }

    /// Waits for a heartbeat and echoes it, unless one has already arrived.
    pub(super) async fn heartbeat(&mut self) -> anyhow::Result<()> {
        if self.heartbeats > 0 {
            return Ok(());
        }
        let packet =
            timeout(SPREAD_TIMEOUT, self.read()).await.context("timed out waiting for a heartbeat")??;
        ensure!(packet == hex(HEARTBEAT), "{packet:?}");
        self.send(&packet).await
    }

    async fn read(&mut self) -> anyhow::Result<Vec<u8>> {
        let mut packet = vec![0; 12];
        self.stream.read_exact(&mut packet).await?;
        ensure!(packet.starts_with(b"sekiro01"), "{packet:?}");
        let length = u32::from_be_bytes([packet[8], packet[9], packet[10], packet[11]]);
        packet.resize(12 + length as usize, 0);
        self.stream.read_exact(&mut packet[12..]).await?;
        Ok(packet)
    }

    /// Returns the next packet, which must be a call.
    pub(super) async fn called(&mut self) -> anyhow::Result<Call> {
        let packet = self.next().await?;
        ensure!(packet[12] == 0x20 && packet[17] == 0, "{packet:?}");
        let number = i32::from_be_bytes([packet[13], packet[14], packet[15], packet[16]]);
        Ok(Call { number, parameters: String::from_utf8(packet[18..].to_vec())? })
    }

    /// Replies to call `number` with `json`.
    pub(super) async fn answer(&mut self, number: i32, json: &str) -> anyhow::Result<()> {
        self.send(&packet(0x11, number, &[(CONTENT_TYPE, ENVELOPE)], &envelope(0, "", json))).await
    }
}
