//! A device that runs every call it receives, including duplicates and calls with a stale epoch.
//!
//! The real agent rejects stale epochs and deduplicates calls, which would mask gateway bugs. This
//! device records such calls, so that the invariant checks can detect them.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use rollcall_proto::device::{
    Attached, Call, Result as CallResult, attach_request::Frame as Up, attach_response::Frame as Down,
};
use rollcall_testkit::device::echo;
use tokio::{sync::mpsc, task::JoinHandle};

use crate::{
    Node, RawDevice, RawProfile,
    history::{Journal, Observation},
};

/// The slot of the device's only session.
const SLOT: u32 = 1;
/// The action of health checks, which nodes send and the journal omits.
const HEALTH_ACTION: &str = "rollcall.health";

/// One connection of a naive device, closed on drop.
#[derive(Debug)]
pub struct NaiveDevice {
    /// The epoch assigned when the device attached.
    pub epoch: u64,
    goodbye: mpsc::Sender<()>,
    task: JoinHandle<()>,
}

impl NaiveDevice {
    /// Attaches to `node` and runs calls until the connection closes. Each call sleeps for the
    /// number of milliseconds in its payload. The connection is exempt from port blocking; see
    /// [`crate::Network::bypass_address`].
    pub async fn attach(node: &Node, profile: &RawProfile, journal: &Arc<Journal>) -> anyhow::Result<Self> {
        let from = journal.now();
        let (connection, attached) =
            RawDevice::attached_from(node.bypass_address(), &node.device_url(), profile).await?;
        journal.saw(&profile.device_id, from, Observation::Opened(attached.epoch));
        let (goodbye, detach_requests) = mpsc::channel(1);
        let (device_id, process) = (profile.device_id.clone(), journal.process());
        let runner = Runner { connection, device_id, journal: journal.clone(), process, attached_at: from };
        Ok(Self { epoch: attached.epoch, goodbye, task: tokio::spawn(runner.run(detach_requests)) })
    }

    /// Detaches, which ends the session.
    pub async fn detach(&self) {
        // Sending fails only if the connection has already closed.
        let _ = self.goodbye.send(()).await;
    }

    /// Waits until the device observes the end of its session.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn ended(&mut self) {
        if !self.task.is_finished() {
            let _ = (&mut self.task).await;
        }
    }
}

impl Drop for NaiveDevice {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Runner {
    connection: RawDevice,
    device_id: String,
    journal: Arc<Journal>,
    process: u64,
    /// When the device received its latest `Attached` frame, or requested its first session.
    attached_at: Duration,
}

impl Runner {
    async fn run(mut self, mut goodbye: mpsc::Receiver<()>) {
        let mut running = FuturesUnordered::new();
        loop {
            let result = tokio::select! {
                Some(()) = goodbye.recv() => return self.connection.leave().await,
                Some(result) = running.next() => result,
                received = self.connection.next() => match received {
                    Ok(Some((_, Down::Call(call)))) => {
                        running.push(execute(self.journal.clone(), self.device_id.clone(), self.process, *call));
                        continue;
                    }
                    Ok(Some((_, Down::Attached(again)))) => {
                        self.record_new_session(&again);
                        continue;
                    }
                    Ok(Some((_, Down::GoAway(_) | Down::Closed(_)))) => return self.connection.leave().await,
                    Ok(Some(_)) => continue,
                    Ok(None) | Err(_) => return,
                },
            };
            if self.connection.send(SLOT, Up::Result(Box::new(result))).is_err() {
                return;
            }
        }
    }

    /// Records a newer session that the node opened on the same stream.
    fn record_new_session(&mut self, again: &Attached) {
        self.journal.saw(&self.device_id, self.attached_at, Observation::Opened(again.epoch));
        self.attached_at = self.journal.now();
    }
}

async fn execute(journal: Arc<Journal>, device_id: String, process: u64, call: Call) -> CallResult {
    if call.action == HEALTH_ACTION {
        return echo(call);
    }
    let execution = journal.started(&device_id, process, &call.request_id, call.epoch);
    let length = String::from_utf8_lossy(&call.payload).parse().unwrap_or_default();
    tokio::time::sleep(Duration::from_millis(length)).await;
    journal.finished(execution);
    echo(call)
}
