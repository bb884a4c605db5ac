//! Drives events from many emitters to a few subscribers. The number of outstanding events is
//! bounded, so the slowest subscriber sets the rate and no event is lost.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use futures::{Stream, StreamExt};
use rollcall_cluster_tests::{SPREAD_TIMEOUT, wait_until};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::{
    children::Helper,
    limits::{END_TIMEOUT, EVENT_CONNECTIONS, EVENTS_OUTSTANDING, EVENTS_PER_COMMAND, SAMPLE, WARM_UP},
};

/// Interval for polling the number of received events.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Time allowed for the initial probe events to reach all subscribers before they are sent again.
const FIRST_TIMEOUT: Duration = Duration::from_millis(200);

/// A child process of emitters, and the subscribers to their events.
pub(super) struct Flow {
    source: Helper,
    emitted: u64,
    /// Number of events received by each subscriber.
    received: Vec<Arc<AtomicU64>>,
    subscribers: JoinSet<anyhow::Result<()>>,
}

impl Flow {
    /// Starts the emitters with the subcommand `child`. The flow has no subscribers yet.
    pub(super) async fn start(child: &str, devices: usize, servers: &[String]) -> anyhow::Result<Self> {
        let mut arguments = vec![child.to_owned(), devices.to_string()];
        arguments.extend_from_slice(servers);
        let mut source = Helper::start(&arguments)?;
        source.expect("ready").await?;
        Ok(Self { source, emitted: 0, received: Vec::new(), subscribers: JoinSet::new() })
    }

    /// Adds a subscriber that counts the items of `events`.
    pub(super) fn subscribe<S>(&mut self, mut events: S)
    where
        S: Stream<Item = anyhow::Result<()>> + Send + Unpin + 'static,
    {
        let received = Arc::new(AtomicU64::new(0));
        self.received.push(received.clone());
        self.subscribers.spawn(async move {
            while let Some(event) = events.next().await {
                event?;
                received.fetch_add(1, Relaxed);
            }
            bail!("a subscription ended unexpectedly")
        });
    }

    /// Waits until events from every connection reach every subscriber.
    pub(super) async fn connected(&mut self) -> anyhow::Result<()> {
        let events = EVENT_CONNECTIONS as u64;
        wait_until("every subscriber receives events from every connection", SPREAD_TIMEOUT, async || {
            self.received.iter().for_each(|received| received.store(0, Relaxed));
            self.emit(events).await?;
            sleep(FIRST_TIMEOUT).await;
            let received: Vec<_> = self.received.iter().map(|received| received.load(Relaxed)).collect();
            ensure!(
                received.iter().all(|received| *received == events),
                "expected {events} events per subscriber, received {received:?}"
            );
            self.emitted = events;
            Ok(())
        })
        .await
    }

    /// Measures the events per second received by the slowest subscriber. Fails if any event is
    /// lost.
    pub(super) async fn rate(&mut self) -> anyhow::Result<f64> {
        self.run_for(WARM_UP).await?;
        let (from, begun) = (self.received_by_all(), Instant::now());
        self.run_for(SAMPLE).await?;
        let rate = (self.received_by_all() - from) as f64 / begun.elapsed().as_secs_f64();
        let rest = timeout(END_TIMEOUT, async {
            while self.received_by_all() < self.emitted {
                self.pause().await?;
            }
            anyhow::Ok(())
        });
        rest.await.context("events were lost")??;
        Ok(rate)
    }

    async fn run_for(&mut self, time: Duration) -> anyhow::Result<()> {
        let begun = Instant::now();
        while begun.elapsed() < time {
            while self.emitted < self.received_by_all() + EVENTS_OUTSTANDING {
                self.emit(EVENTS_PER_COMMAND).await?;
            }
            self.pause().await?;
        }
        Ok(())
    }

    async fn emit(&mut self, events: u64) -> anyhow::Result<()> {
        self.emitted += events;
        self.source.send(&events.to_string()).await
    }

    fn received_by_all(&self) -> u64 {
        self.received.iter().map(|received| received.load(Relaxed)).min().unwrap_or_default()
    }

    /// Waits for one polling interval. Fails if a subscriber has failed.
    async fn pause(&mut self) -> anyhow::Result<()> {
        if let Ok(Some(ended)) = timeout(POLL_INTERVAL, self.subscribers.join_next()).await {
            ended??;
        }
        Ok(())
    }
}
