//! A scripted MQTT 3.1.1 client, for tests that must control every packet.

use std::net::SocketAddr;

use anyhow::{Context, ensure};
use socket2::{SockFilter, SockRef};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::{HEAL_TIMEOUT, Node};

const CONNECT: u8 = 0x10;
const CONNACK: u8 = 0x20;
const PUBLISH: u8 = 0x30;
const PUBLISH_QOS_1: u8 = 0x32;
const PUBACK: u8 = 0x40;
const SUBSCRIBE: u8 = 0x82;
const SUBACK: u8 = 0x90;
const UNSUBACK: u8 = 0xb0;
const PINGREQ: u8 = 0xc0;
const PINGRESP: u8 = 0xd0;

impl Node {
    /// Returns the address of the MQTT listener. Start the node with `--mqtt-addr 127.0.0.1:0`,
    /// because the harness reserves no port for it.
    pub async fn mqtt_socket(&self) -> anyhow::Result<SocketAddr> {
        let log = self.logged(" mqtt=").await?;
        let address = log.split(" mqtt=").nth(1).and_then(|rest| rest.split(' ').next());
        Ok(address.unwrap_or_default().parse()?)
    }
}

/// The fields of a CONNECT packet. The will is an event with the topic `gone`.
#[derive(Debug, Clone, Copy)]
pub struct MqttConnect<'a> {
    pub client_id: &'a str,
    pub user_name: &'a str,
    pub password: Option<&'a str>,
    /// In seconds. 0 disables the keep-alive mechanism.
    pub keep_alive: u16,
}

impl<'a> MqttConnect<'a> {
    /// Describes a client without a keep-alive interval.
    pub fn new(client_id: &'a str, user_name: &'a str) -> Self {
        Self { client_id, user_name, password: None, keep_alive: 0 }
    }

    /// Encodes the packet.
    pub fn bytes(self) -> Vec<u8> {
        // Protocol level 4, and the flags for a user name, a will, a clean session and any password.
        let flags = if self.password.is_some() { 0xc6 } else { 0x86 };
        let head = [string("MQTT"), vec![4, flags], self.keep_alive.to_be_bytes().to_vec()];
        let payload = [self.client_id, "gone", "", self.user_name].map(string);
        packet(
            CONNECT,
            &[head.concat(), payload.concat(), self.password.map(string).unwrap_or_default()].concat(),
        )
    }
}

/// A call that an MQTT device has received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MqttCall {
    pub id: String,
    pub action: String,
    pub payload: Vec<u8>,
}

/// A connection to an MQTT listener. Dropping it closes the connection without DISCONNECT.
#[derive(Debug)]
pub struct MqttDevice {
    stream: TcpStream,
}

impl MqttDevice {
    /// Connects and subscribes to all calls.
    pub async fn attach(address: SocketAddr, connect: MqttConnect<'_>) -> anyhow::Result<Self> {
        let (mut device, code) = Self::connect(address, &connect.bytes()).await?;
        ensure!(code == 0, "{connect:?} was refused with the code {code}");
        device.subscribe().await?;
        Ok(device)
    }

    /// Subscribes to all calls.
    pub async fn subscribe(&mut self) -> anyhow::Result<()> {
        self.subscribe_to("call/#").await
    }

    /// Subscribes to the calls that match `filter`.
    pub async fn subscribe_to(&mut self, filter: &str) -> anyhow::Result<()> {
        self.send(&packet(SUBSCRIBE, &[vec![0, 1], string(filter), vec![0]].concat())).await?;
        self.subscribed().await
    }

    /// Fails unless the next packet grants a subscription.
    pub async fn subscribed(&mut self) -> anyhow::Result<()> {
        ensure!(self.expect(SUBACK).await? == [0, 1, 0], "the subscription was refused");
        Ok(())
    }

    /// Opens a connection with `bytes`, and returns it with the code in CONNACK.
    pub async fn connect(address: SocketAddr, bytes: &[u8]) -> anyhow::Result<(Self, u8)> {
        let mut device = Self { stream: TcpStream::connect(address).await? };
        device.send(bytes).await?;
        let code = device.expect(CONNACK).await?.pop().context("CONNACK is empty")?;
        Ok((device, code))
    }

    /// Sends raw bytes.
    pub async fn send(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        Ok(self.stream.write_all(bytes).await?)
    }

    /// Publishes with QoS 0.
    pub async fn publish(&mut self, topic: &str, payload: &[u8]) -> anyhow::Result<()> {
        self.send(&packet(PUBLISH, &[&string(topic), payload].concat())).await
    }

    /// Publishes with QoS 1, without waiting for the acknowledgement.
    pub async fn publish_with_id(&mut self, topic: &str, id: u16, payload: &[u8]) -> anyhow::Result<()> {
        self.send(&packet(PUBLISH_QOS_1, &[&string(topic)[..], &id.to_be_bytes(), payload].concat())).await
    }

    /// Fails unless the next packet is the PUBACK for `id`.
    pub async fn acknowledged(&mut self, id: u16) -> anyhow::Result<()> {
        let found = self.expect(PUBACK).await?;
        ensure!(found == id.to_be_bytes(), "expected the PUBACK for {id}, got {found:?}");
        Ok(())
    }

    /// Drops all incoming TCP segments, like a device whose radio is off.
    pub fn sleep(&self) -> anyhow::Result<()> {
        // A BPF program that returns 0.
        Ok(SockRef::from(&self.stream).attach_filter(&[SockFilter::new(6, 0, 0, 0)])?)
    }

    /// Reverses [`Self::sleep`].
    pub fn wake(&self) -> anyhow::Result<()> {
        Ok(SockRef::from(&self.stream).detach_filter()?)
    }

    /// Sends keep-alive pings and ignores all packets, until the node closes the connection.
    pub async fn ping_until_closed(mut self) {
        while self.send(&[PINGREQ, 0]).await.is_ok() {
            let read = timeout(std::time::Duration::from_millis(200), self.stream.read_u8()).await;
            if matches!(read, Ok(Err(_))) {
                return;
            }
        }
    }

    /// Resets the connection, as a device does that has rebooted.
    pub fn reset(self) -> anyhow::Result<()> {
        Ok(self.stream.set_zero_linger()?)
    }

    /// Replies to `call` with its own payload.
    pub async fn echo(&mut self, call: &MqttCall) -> anyhow::Result<()> {
        self.publish(&format!("reply/{}", call.id), &call.payload).await
    }

    /// Echoes every call, until the connection fails or no call arrives in time.
    pub async fn echo_forever(mut self) -> anyhow::Result<()> {
        loop {
            // A device may be idle for longer than the timeout of `called`.
            self.stream.peek(&mut [0]).await?;
            let call = self.called().await?;
            self.echo(&call).await?;
        }
    }

    /// Sends PINGREQ. Fails unless the next packet is PINGRESP.
    pub async fn ping(&mut self) -> anyhow::Result<()> {
        self.send(&[PINGREQ, 0]).await?;
        self.expect(PINGRESP).await.map(drop)
    }

    /// Waits for the next call.
    pub async fn called(&mut self) -> anyhow::Result<MqttCall> {
        let body = self.expect(PUBLISH).await?;
        let (length, rest) = body.split_first_chunk().context("PUBLISH has no topic")?;
        let (topic, payload) =
            rest.split_at_checked(u16::from_be_bytes(*length).into()).context("topic is truncated")?;
        let topic = str::from_utf8(topic)?;
        let call = topic.strip_prefix("call/").and_then(|rest| rest.split_once('/'));
        let (id, action) = call.with_context(|| format!("unexpected topic {topic}"))?;
        Ok(MqttCall { id: id.to_owned(), action: action.to_owned(), payload: payload.to_vec() })
    }

    /// Waits up to `max_wait` for the next call. Returns `None` if UNSUBACK arrives instead.
    pub async fn called_unless_unsubscribed(
        &mut self,
        max_wait: std::time::Duration,
    ) -> anyhow::Result<Option<MqttCall>> {
        let mut first_byte = [0];
        timeout(max_wait, self.stream.peek(&mut first_byte)).await.context("nothing arrived")??;
        if first_byte == [UNSUBACK] {
            return self.expect(UNSUBACK).await.map(|_| None);
        }
        self.called().await.map(Some)
    }

    /// Waits until the node sends something, without reading it.
    pub async fn readable(&self) -> anyhow::Result<()> {
        timeout(HEAL_TIMEOUT, self.stream.peek(&mut [0])).await.context("nothing arrived")??;
        Ok(())
    }

    /// Waits until the node closes the connection. Fails if it sends anything first.
    pub async fn closed(mut self) -> anyhow::Result<()> {
        let read =
            timeout(HEAL_TIMEOUT, self.stream.read_u8()).await.context("the connection stayed open")?;
        ensure!(read.is_err(), "unexpected packet {read:x?}");
        Ok(())
    }

    /// Reads a packet that must start with `first_byte`, and returns what follows its fixed header.
    async fn expect(&mut self, first_byte: u8) -> anyhow::Result<Vec<u8>> {
        let read = async {
            let found = self.stream.read_u8().await?;
            ensure!(found == first_byte, "expected the packet {first_byte:#x}, got {found:#x}");
            let mut length = vec![self.stream.read_u8().await?];
            while length.last().is_some_and(|byte| byte & 0x80 != 0) {
                length.push(self.stream.read_u8().await?);
            }
            let body = vec![0; prost::decode_length_delimiter(&length[..])?];
            Ok(body)
        };
        let mut body = timeout(HEAL_TIMEOUT, read)
            .await
            .with_context(|| format!("no packet {first_byte:#x} arrived"))??;
        // A large packet may take any time on a slow link.
        for part in body.chunks_mut(16 * 1024) {
            timeout(HEAL_TIMEOUT, self.stream.read_exact(part)).await.context("the packet has stalled")??;
        }
        Ok(body)
    }
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

fn packet(first_byte: u8, body: &[u8]) -> Vec<u8> {
    let mut packet = vec![first_byte];
    // A protobuf varint has the same format as MQTT's variable byte integer.
    prost::encoding::encode_varint(body.len() as u64, &mut packet);
    [&packet, body].concat()
}
