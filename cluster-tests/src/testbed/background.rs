//! Background traffic of every scenario, in a journal of its own: calls to naive devices, and one device that is attached, read and
//! disconnected again and again.
//!
//! The devices of a scenario are agents. They refuse old epochs, recognise repeated calls and keep to their capacity, and so hide
//! mistakes of the gateway.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use parking_lot::Mutex;
use rollcall_proto::api::InvokeRequest;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    Load,
    load::{ending, read_until},
    reattaching_device::ReattachingDevice,
    register::open_and_close,
};
use crate::{
    Api, HEAL_TIMEOUT, Node, SPREAD_TIMEOUT, call,
    history::{CallOutcome, Ending, Journal, Observation},
    invariants::{self, Violation},
    wait_until,
};

const GROUP: &str = "plain";
/// What devices of [`crate::RawProfile`] take at once.
const CAPACITY: usize = 1;
/// Callers of each device: more than it has room for.
const CALLERS: usize = 3;
/// One call in so many may be repeated, and is: it is sent through two nodes at once.
const TWICE_ONE_IN: u64 = 3;
const TIMEOUT: prost_types::Duration = prost_types::Duration { seconds: 5, nanos: 0 };
/// How much longer a caller waits than the deadline that it sends. The gateway must answer before.
const CALLER_TIMEOUT: Duration = Duration::from_secs(5);
const PACE: Duration = Duration::from_millis(50);
/// How long those calls take that have to wait for each other.
const LATE_MS: u64 = 300;
/// Longer than a node is kept away from its cluster, so that what waits there is not too late by itself.
const LATE_TIMEOUT: prost_types::Duration = prost_types::Duration { seconds: 20, nanos: 0 };
/// After this a call has left its caller's node, if the device is connected anywhere.
const ON_ITS_WAY: Duration = Duration::from_millis(200);

/// The background devices of a run, and their journal.
#[derive(Debug, Default)]
pub struct BackgroundTraffic {
    /// What was recorded of them.
    pub journal: Arc<Journal>,
    devices: Vec<ReattachingDevice>,
    register: String,
    numbers: Arc<AtomicU64>,
    late: Mutex<Late>,
}

/// Calls that may take long.
#[derive(Debug, Default)]
struct Late {
    /// Request ids of calls that were on their way to a stream when its device left it.
    left_behind: Vec<String>,
    calls: JoinSet<()>,
}

impl BackgroundTraffic {
    /// One device for each node.
    pub(super) async fn begin(run: u32, nodes: &[Arc<Node>]) -> anyhow::Result<Self> {
        let journal = Arc::default();
        let attaching = nodes.iter().enumerate().map(|(number, home)| {
            let mut nodes = nodes.to_vec();
            nodes.rotate_left(number);
            ReattachingDevice::attach(format!("plain{run}-{}", home.name), GROUP, nodes, &journal)
        });
        let devices = try_join_all(attaching).await?;
        Ok(Self { journal, devices, register: format!("register{run}"), ..Self::default() })
    }

    /// Calls, attaches, disconnects and reads through these nodes until the scenario's callers stop.
    pub(super) fn join(&self, load: &mut Load, nodes: &[Arc<Node>]) -> anyhow::Result<()> {
        let nodes: Vec<_> =
            nodes.iter().map(|node| Ok((node.clone(), node.api()?))).collect::<anyhow::Result<_>>()?;
        for device in &self.devices {
            // Not through the device's own node: no other node could refuse its calls, and it may not know yet that the device has left.
            let others = nodes.iter().filter(|(node, _)| node.name != device.home);
            let entry_points: Vec<_> = others.map(|(_, api)| api.clone()).collect();
            for first in 0..CALLERS {
                let caller = self.caller(device, entry_points.clone());
                load.joined_by(|stop| caller.call_until(stop, first));
            }
        }
        let names = self.devices.iter().map(|device| &device.device_id).chain([&self.register]);
        let names: Vec<_> = names.cloned().collect();
        for (_, api) in &nodes {
            let (api, names, journal) = (api.clone(), names.clone(), self.journal.clone());
            load.joined_by(|stop| read_until(stop, api, names, journal));
        }
        let (register, journal) = (self.register.clone(), self.journal.clone());
        load.joined_by(|stop| open_and_close(stop, nodes, register, journal));
        Ok(())
    }

    /// Gives the device of a node more long calls than it has room for, through another node, and waits until one of them runs.
    pub async fn crowds(&self, home: &Node, through: &Node) -> anyhow::Result<()> {
        let names = self.send_late(home, through.api()?)?;
        wait_until("one of them runs", SPREAD_TIMEOUT, async || {
            let executions = self.journal.executions();
            ensure!(executions.iter().any(|execution| names.contains(&execution.request_id)), "none does");
            Ok(())
        })
        .await
    }

    /// Attaches the device of a node that is out of reach to another one while calls are on their way to its old stream. That stream
    /// stays open: calls that it brings from then on are stale.
    pub async fn leaves_behind(&self, lost: &Node, to: &Arc<Node>) -> anyhow::Result<()> {
        let device = self.device_of(lost)?;
        let names = self.send_late(lost, to.api()?)?;
        sleep(ON_ITS_WAY).await;
        let calls = self.journal.calls();
        let waits = calls.iter().any(|call| names.contains(&call.request_id) && call.ended.is_none());
        ensure!(waits, "{} was not called any more when {} was lost", device.device_id, lost.name);
        self.late.lock().left_behind.extend(names);
        self.opens_anew(lost, to).await
    }

    /// Attaches the device of a node again, to the same or another one, and leaves its former stream open.
    pub async fn opens_anew(&self, home: &Node, to: &Arc<Node>) -> anyhow::Result<()> {
        let (device, since) = (self.device_of(home)?, self.journal.now());
        device.moves_to(to).await;
        wait_until("it has opened anew", SPREAD_TIMEOUT, async || {
            let opened = self.journal.owners().into_iter().any(|record| {
                let newer = matches!(record.observation, Observation::Opened(_)) && record.from > since;
                newer && record.device_id == device.device_id
            });
            ensure!(opened, "{} does not let {} in", to.name, device.device_id);
            Ok(())
        })
        .await
    }

    /// Sends calls through a node to the device that it had.
    pub fn call_through_home(&self, home: &Node) -> anyhow::Result<()> {
        self.send_late(home, home.api_bypassing_faults()?).map(drop)
    }

    /// Sends calls through a node to the device of another one, and waits for their ends.
    pub async fn call_for(&self, home: &Node, through: &Node) -> anyhow::Result<Vec<Ending>> {
        let names = self.send_late(home, through.api()?)?;
        wait_until("the device's calls have ended", HEAL_TIMEOUT, async || {
            let calls = self.journal.calls();
            let sent = calls.into_iter().filter(|call| names.contains(&call.request_id));
            let ended: Vec<_> = sent.filter_map(|call| Some(call.ended?.1)).collect();
            ensure!(ended.len() == names.len(), "{} of {}", ended.len(), names.len());
            Ok(ended)
        })
        .await
    }

    /// How many calls that were on their way to a stream when its device left it ended with an unknown outcome.
    pub fn left_behind(&self) -> usize {
        let (calls, late) = (self.journal.calls(), self.late.lock());
        let sent = calls.iter().filter(|call| late.left_behind.contains(&call.request_id));
        sent.filter(|call| call.ending().is_some_and(|ending| ending.known() == CallOutcome::Unknown)).count()
    }

    /// Sends calls that may end late; [`BackgroundTraffic::check`] waits for them.
    fn send_late(&self, home: &Node, through: Api) -> anyhow::Result<Vec<String>> {
        let caller = Arc::new(self.caller(self.device_of(home)?, vec![through]));
        let mut late = self.late.lock();
        let names = (0..CALLERS).map(|_| {
            let request = InvokeRequest {
                idempotent: false,
                payload: Bytes::from(LATE_MS.to_string()),
                timeout: Some(LATE_TIMEOUT),
                ..caller.request()
            };
            let (name, caller) = (request.request_id.clone(), caller.clone());
            late.calls.spawn(async move { caller.send(&caller.entry_points[0], request).await });
            name
        });
        Ok(names.collect())
    }

    /// Waits for the late calls, and checks the invariants of the journal.
    pub(super) async fn check(&self) -> Vec<Violation> {
        let late = std::mem::take(&mut self.late.lock().calls);
        late.join_all().await;
        invariants::of_history(&self.journal, CAPACITY)
    }

    fn device_of(&self, node: &Node) -> anyhow::Result<&ReattachingDevice> {
        let device = self.devices.iter().find(|device| device.home == node.name);
        device.with_context(|| format!("{} had no device of its own", node.name))
    }

    fn caller(&self, device: &ReattachingDevice, entry_points: Vec<Api>) -> Caller {
        let (device_id, journal) = (device.device_id.clone(), self.journal.clone());
        Caller { entry_points, device_id, journal, numbers: self.numbers.clone() }
    }
}

/// Calls one device.
struct Caller {
    entry_points: Vec<Api>,
    device_id: String,
    journal: Arc<Journal>,
    numbers: Arc<AtomicU64>,
}

impl Caller {
    async fn call_until(self, stop: Arc<AtomicBool>, first: usize) {
        for entry_point in (0..self.entry_points.len()).cycle().skip(first) {
            if stop.load(Relaxed) {
                return;
            }
            self.call(entry_point).await;
            sleep(PACE).await;
        }
    }

    fn request(&self) -> InvokeRequest {
        let number = self.numbers.fetch_add(1, Relaxed);
        InvokeRequest {
            device_id: self.device_id.clone(),
            request_id: format!("{}-{number}", self.device_id),
            idempotent: number.is_multiple_of(TWICE_ONE_IN),
            payload: Bytes::from((5 + number % 40).to_string()),
            timeout: Some(TIMEOUT),
            ..call(GROUP, "echo")
        }
    }

    async fn call(&self, entry_point: usize) {
        let request = self.request();
        let times = if request.idempotent { 2 } else { 1 };
        let entry_points = (entry_point..entry_point + times)
            .map(|entry_point| &self.entry_points[entry_point % self.entry_points.len()]);
        join_all(entry_points.map(|entry_point| self.send(entry_point, request.clone()))).await;
    }

    async fn send(&self, through: &Api, request: InvokeRequest) {
        let open = self.journal.sent(&request, &through.node);
        let max_wait = request.timeout.map_or(0, |timeout| timeout.seconds.unsigned_abs());
        let max_wait = Duration::from_secs(max_wait) + CALLER_TIMEOUT;
        // A call without an end stays open, and breaks `calls_accounted`.
        if let Ok(answer) = timeout(max_wait, through.call(request)).await {
            self.journal.ended(open, ending(answer));
        }
    }
}
