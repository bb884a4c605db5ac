//! A wrapper around [`NaiveDevice`] that reattaches whenever the device's session ends.

use std::{sync::Arc, time::Duration};

use anyhow::Context;
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use crate::{
    NaiveDevice, Node, RawProfile,
    history::{Journal, Observation},
};

/// The attach timeout, needed because a stopped or paused node never responds.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay before trying all nodes again.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// A handle to the device, which detaches on drop.
#[derive(Debug)]
pub(super) struct ReattachingDevice {
    pub(super) device_id: String,
    /// The node that the device attaches to first, and prefers when reattaching.
    pub(super) home: String,
    moves: mpsc::Sender<Arc<Node>>,
}

impl ReattachingDevice {
    /// Attaches a device to the first of `nodes`. Whenever its session ends, it attaches as a new
    /// instance to the first node that accepts it.
    pub(super) async fn attach(
        device_id: String,
        group: &'static str,
        nodes: Vec<Arc<Node>>,
        journal: &Arc<Journal>,
    ) -> anyhow::Result<Self> {
        let home = nodes.first().context("no node is running")?.clone();
        // An attach that is cancelled in favour of another may still take effect.
        journal.saw(&device_id, journal.now(), Observation::MaybeOpened);
        let reattacher = Reattacher { device_id: device_id.clone(), group, nodes, journal: journal.clone() };
        let device =
            reattacher.open(&home).await.with_context(|| format!("failed to attach to {}", home.name))?;
        let (moves, move_requests) = mpsc::channel(1);
        tokio::spawn(reattacher.keep(device, move_requests));
        Ok(Self { device_id, home: home.name.clone(), moves })
    }

    /// Requests an attach to `node`, leaving the previous stream open.
    pub(super) async fn moves_to(&self, node: &Arc<Node>) {
        // The receiving task lives as long as `self`.
        let _ = self.moves.send(node.clone()).await;
    }
}

struct Reattacher {
    device_id: String,
    group: &'static str,
    nodes: Vec<Arc<Node>>,
    journal: Arc<Journal>,
}

impl Reattacher {
    async fn keep(self, mut device: NaiveDevice, mut move_requests: mpsc::Receiver<Arc<Node>>) {
        let mut left_behind = Vec::new();
        loop {
            let newer = tokio::select! {
                newer = self.opened_after(&mut device) => newer,
                request = move_requests.recv() => match request {
                    Some(node) => match self.open(&node).await {
                        Some(newer) => newer,
                        None => continue,
                    },
                    None => break,
                },
            };
            left_behind.push(std::mem::replace(&mut device, newer));
        }
        for mut device in left_behind.into_iter().chain([device]) {
            device.detach().await;
            device.ended().await;
        }
    }

    async fn opened_after(&self, device: &mut NaiveDevice) -> NaiveDevice {
        device.ended().await;
        loop {
            for node in &self.nodes {
                if let Some(device) = self.open(node).await {
                    return device;
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn open(&self, node: &Node) -> Option<NaiveDevice> {
        open(node, &RawProfile::new(&self.device_id, self.group), &self.journal).await
    }
}

/// Attaches a device. On a failure or timeout, records `MaybeOpened` and returns `None`.
pub(super) async fn open(node: &Node, profile: &RawProfile, journal: &Arc<Journal>) -> Option<NaiveDevice> {
    let from = journal.now();
    let opened = timeout(OPEN_TIMEOUT, NaiveDevice::attach(node, profile, journal)).await;
    let opened = opened.ok().and_then(Result::ok);
    if opened.is_none() {
        journal.saw(&profile.device_id, from, Observation::MaybeOpened);
    }
    opened
}
