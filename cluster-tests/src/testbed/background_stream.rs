//! A slow streamed reply that stays open from before a scenario's fault until after healing.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use rollcall_proto::{
    api::InvokeRequest,
    client::{CallError, Client, ReplyStream},
};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    Feed, HEAL_TIMEOUT, Node, SPREAD_TIMEOUT, StreamingDevice, call,
    invariants::{StreamRecord, Violation, streams_intact},
};

const GROUP: &str = "streaming";
/// Together with `PIECE_INTERVAL`, this is 1 KiB per second.
const PIECE_BYTES: usize = 256;
const PIECE_INTERVAL: Duration = Duration::from_millis(250);

/// A device that streams random bytes, and the Rust client that reads them.
#[derive(Debug)]
pub(super) struct BackgroundStream {
    device: StreamingDevice,
    feed: Arc<Feed>,
    record: Arc<Mutex<StreamRecord>>,
    /// These sets have one task each, which they abort when they are dropped.
    producer: JoinSet<()>,
    reader: JoinSet<Result<(), CallError>>,
}

impl BackgroundStream {
    /// Attaches a device to the first of `nodes`, and opens its stream. Both ends use all `nodes`.
    ///
    /// The nodes count the opening call, so it must precede [`super::CallCounters::read`].
    pub(super) async fn open(device_id: String, nodes: Vec<Arc<Node>>) -> anyhow::Result<Self> {
        let servers: Vec<_> = nodes.iter().map(|node| node.device_url()).collect();
        let mut device = StreamingDevice::attach(&device_id, GROUP, &servers).await?;
        let client = Client::builder(nodes.iter().rev().map(|node| node.api_url())).build()?;
        let connect_wait = SPREAD_TIMEOUT.try_into().ok();
        let request = InvokeRequest { device_id: device_id.clone(), connect_wait, ..call(GROUP, "feed") };
        let stream = client.stream_reply(request).await?;
        let feed = Arc::new(device.next_feed().await?);
        let record = StreamRecord { device_id, sent: Vec::new(), received: Vec::new(), error: None };
        let record = Arc::new(Mutex::new(record));
        let mut producer = JoinSet::new();
        producer.spawn(produce(feed.clone(), record.clone()));
        let mut reader = JoinSet::new();
        reader.spawn(read(stream, record.clone()));
        Ok(Self { device, feed, record, producer, reader })
    }

    /// Completes the reply, waits for the reader, and compares the two ends.
    pub(super) async fn check(mut self) -> Option<Violation> {
        self.producer.shutdown().await;
        // A stream that has ended early lacks at least this piece.
        send_piece(&self.feed, &self.record);
        drop(self.feed);
        let error = match timeout(HEAL_TIMEOUT, self.reader.join_next()).await {
            Ok(Some(Ok(Ok(())))) => {
                self.device.shutdown().await;
                None
            }
            Ok(Some(Ok(Err(error)))) => Some(error.to_string()),
            Ok(crashed) => Some(format!("the reader failed: {crashed:?}")),
            Err(_) => Some(format!("the reader was still waiting {HEAL_TIMEOUT:?} after healing")),
        };
        let mut record = self.record.lock();
        record.error = error;
        streams_intact(&record)
    }
}

fn send_piece(feed: &Feed, record: &Mutex<StreamRecord>) {
    let piece: [u8; PIECE_BYTES] = rand::random();
    record.lock().sent.extend(piece);
    feed.send(piece.to_vec());
}

async fn produce(feed: Arc<Feed>, record: Arc<Mutex<StreamRecord>>) {
    loop {
        send_piece(&feed, &record);
        sleep(PIECE_INTERVAL).await;
    }
}

async fn read(mut stream: ReplyStream, record: Arc<Mutex<StreamRecord>>) -> Result<(), CallError> {
    while let Some(piece) = stream.next_piece().await? {
        record.lock().received.extend_from_slice(&piece);
    }
    Ok(())
}
