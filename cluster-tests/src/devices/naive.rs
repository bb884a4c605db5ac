//! A naive device: it runs every call that it gets, repeated ones and those of any epoch too.
//!
//! An agent refuses old epochs and recognises repeated calls, and so hides mistakes of the gateway. This device records them.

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

/// The slot of its only session.
const SLOT: u32 = 1;
/// The action of the nodes' own health calls, which no caller has sent.
const HEALTH_ACTION: &str = "rollcall.health";

/// One connection of such a device; it ends when this is dropped.
#[derive(Debug)]
pub struct NaiveDevice {
    /// The epoch that it was told.
    pub epoch: u64,
    goodbye: mpsc::Sender<()>,
    task: JoinHandle<()>,
}

impl NaiveDevice {
    /// Attaches a device to a node, and runs its calls until the connection ends: each takes as many milliseconds as its
    /// payload says. It is not cut off from its node with others: see [`crate::Network::bypass_address`].
    pub async fn attach(node: &Node, profile: &RawProfile, journal: &Arc<Journal>) -> anyhow::Result<Self> {
        let from = journal.now();
        let (connection, attached) =
            RawDevice::attached_from(node.bypass_address(), &node.device_url(), profile).await?;
        journal.saw(&profile.device_id, from, Observation::Opened(attached.epoch));
        let (goodbye, said) = mpsc::channel(1);
        let (device_id, process) = (profile.device_id.clone(), journal.process());
        let runner = Runner { connection, device_id, journal: journal.clone(), process, told_at: from };
        Ok(Self { epoch: attached.epoch, goodbye, task: tokio::spawn(runner.run(said)) })
    }

    /// Detaches, which ends the session.
    pub async fn detach(&self) {
        // Whose connection is over has no need to.
        let _ = self.goodbye.send(()).await;
    }

    /// Waits until the session is over, as far as the device hears of it.
    ///
    /// # Cancel safety
    /// Safe.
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
    /// When it was told of its session, or asked for its first.
    told_at: Duration,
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
                        self.heard_of(&again);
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

    /// The node has opened a newer session on the same stream.
    fn heard_of(&mut self, again: &Attached) {
        self.journal.saw(&self.device_id, self.told_at, Observation::Opened(again.epoch));
        self.told_at = self.journal.now();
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
