//! The calls of the link matrix: small calls, large replies and streams, each in an endless loop.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{bail, ensure};
use bytes::Bytes;
use rollcall_cluster_tests::{call, pattern};
use rollcall_proto::{api::InvokeRequest, client::Client};
use tokio::{sync::watch, task::JoinSet, time::sleep};

use super::{DEVICE, GROUP, PATIENCE};

#[derive(Debug, Clone, Copy)]
pub(super) enum Job {
    NamedCall,
    GroupCall,
    LargeReply(usize),
    Stream(usize),
}

/// Builds a call to the device.
pub(super) fn request(
    action: &str,
    payload: impl Into<Bytes>,
    connect_wait: Option<Duration>,
) -> InvokeRequest {
    InvokeRequest {
        device_id: DEVICE.into(),
        payload: payload.into(),
        timeout: (2 * PATIENCE).try_into().ok(),
        connect_wait: connect_wait.and_then(|wait| wait.try_into().ok()),
        ..call(GROUP, action)
    }
}

impl Job {
    async fn run(self, client: &Client, connect_wait: Option<Duration>) -> anyhow::Result<()> {
        let json = |action, payload: String| InvokeRequest {
            content_type: "application/json".into(),
            ..request(action, payload, connect_wait)
        };
        let (received, expected) = match self {
            Self::NamedCall => {
                (client.invoke(json("echo", "1".into())).await?.payload.to_vec(), b"1".to_vec())
            }
            Self::GroupCall => {
                let request = InvokeRequest { device_id: String::new(), ..json("echo", "2".into()) };
                (client.invoke(request).await?.payload.to_vec(), b"2".to_vec())
            }
            Self::LargeReply(bytes) => {
                (client.invoke(json("zeros", bytes.to_string())).await?.payload.to_vec(), vec![0; bytes])
            }
            Self::Stream(bytes) => {
                let mut stream = client.stream_reply(json("pattern", bytes.to_string())).await?;
                let mut received = Vec::new();
                while let Some(piece) = stream.next_piece().await? {
                    received.extend_from_slice(&piece);
                }
                (received, pattern(bytes).to_vec())
            }
        };
        ensure!(received == expected, "received {} bytes that differ from the reply", received.len());
        Ok(())
    }
}

/// Jobs that repeat until the first failure, or until [`Self::finish`].
pub(super) struct Workload {
    loops: JoinSet<anyhow::Result<()>>,
    is_running: watch::Sender<bool>,
    small_calls: Arc<AtomicU32>,
}

impl Workload {
    pub(super) fn start(client: &Client, jobs: &[Job], connect_wait: Option<Duration>) -> Self {
        let mut workload =
            Self { loops: JoinSet::new(), is_running: watch::Sender::new(true), small_calls: Arc::default() };
        for &job in jobs {
            let (client, is_running) = (client.clone(), workload.is_running.subscribe());
            let small_calls = Arc::clone(&workload.small_calls);
            workload.loops.spawn(async move {
                while *is_running.borrow() {
                    if let Err(error) = job.run(&client, connect_wait).await {
                        bail!("{job:?} failed: {error:#}");
                    }
                    small_calls.fetch_add(matches!(job, Job::NamedCall).into(), Relaxed);
                    sleep(Duration::from_millis(20)).await;
                }
                Ok(())
            });
        }
        workload
    }

    /// Waits until two more small calls have succeeded, so at least one was made after this call.
    pub(super) async fn progresses(&mut self) -> anyhow::Result<()> {
        let wanted = self.small_calls.load(Relaxed) + 2;
        while self.small_calls.load(Relaxed) < wanted {
            self.loops.try_join_next().transpose()?.transpose()?;
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Waits for the jobs in flight. Fails if any job has failed.
    pub(super) async fn finish(self) -> anyhow::Result<()> {
        self.is_running.send_replace(false);
        self.loops.join_all().await.into_iter().collect()
    }
}
