//! Background traffic that runs during every fault scenario and is recorded in a separate journal.
//!
//! A scenario's regular devices use the real agent, which rejects old epochs, deduplicates calls
//! and enforces its capacity. These safeguards would mask bugs in the gateway, so the background
//! calls go to devices that have none and run every call they receive (see [`crate::NaiveDevice`]).
//! There is one such device per node. The node to which it first attaches is its *home node*.
//!
//! One additional device is repeatedly attached, looked up and disconnected, to produce a history
//! for the linearizability check.
//!
//! Each node also starts with a device that streams a reply throughout the run, so that a fault on
//! any node affects a stream.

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
    background_stream::BackgroundStream,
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
/// The default capacity of a [`crate::RawProfile`].
const CAPACITY: usize = 1;
/// The number of callers per device, which deliberately exceeds `CAPACITY`.
const CALLERS: usize = 3;
/// One in this many calls is idempotent and is sent through two nodes concurrently.
const DUPLICATE_ONE_IN: u64 = 3;
const TIMEOUT: prost_types::Duration = prost_types::Duration { seconds: 5, nanos: 0 };
/// How long a caller waits beyond the call's deadline. The gateway must respond before then.
const CALLER_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay between one caller's consecutive calls.
const CALL_INTERVAL: Duration = Duration::from_millis(50);
/// How long the handler of a long-running call takes, in milliseconds. The node queues these calls
/// behind each other, because the device declares a capacity of one.
const LONG_CALL_MS: u64 = 300;
/// The timeout of long-running calls. It is long enough that calls queued on an isolated node do
/// not simply expire while the node is cut off.
const LONG_CALL_TIMEOUT: prost_types::Duration = prost_types::Duration { seconds: 20, nanos: 0 };
/// How long to wait for the entry node to forward a call to an attached device.
const FORWARD_DELAY: Duration = Duration::from_millis(200);

/// The background devices of a run, and their journal.
#[derive(Debug, Default)]
pub struct BackgroundTraffic {
    pub journal: Arc<Journal>,
    devices: Vec<ReattachingDevice>,
    /// The ID of the device that is used for the linearizability check.
    register: String,
    /// The next call number, from which request IDs are derived.
    numbers: Arc<AtomicU64>,
    long_calls: Mutex<LongCalls>,
    streams: Mutex<Vec<BackgroundStream>>,
}

/// Tracks long-running calls, which may stay pending for the whole duration of a fault.
#[derive(Debug, Default)]
struct LongCalls {
    /// The request IDs of calls that were in flight on a device's old stream when the device moved
    /// to another node.
    left_behind: Vec<String>,
    calls: JoinSet<()>,
}

impl BackgroundTraffic {
    /// Attaches one device to each node, which becomes the device's home node.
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

    /// Opens one streamed reply per node, from a device that first attaches to that node.
    pub(super) async fn open_streams(&mut self, run: u32, nodes: &[Arc<Node>]) -> anyhow::Result<()> {
        let opening = nodes.iter().enumerate().map(|(number, home)| {
            let mut nodes = nodes.to_vec();
            nodes.rotate_left(number);
            BackgroundStream::open(format!("streaming{run}-{}", home.name), nodes)
        });
        *self.streams.get_mut() = try_join_all(opening).await?;
        Ok(())
    }

    /// Adds the background tasks to `load`: callers, readers of device sessions, and the loop that
    /// attaches and disconnects the `register` device. All of them send their requests to `nodes`.
    pub(super) fn join(&self, load: &mut Load, nodes: &[Arc<Node>]) -> anyhow::Result<()> {
        let nodes: Vec<_> =
            nodes.iter().map(|node| Ok((node.clone(), node.api()?))).collect::<anyhow::Result<_>>()?;
        for device in &self.devices {
            // Do not call through the device's home node. If the device has moved and the home node
            // has not detected this yet, it would deliver the call on the old stream, and no second
            // node would be involved that could refuse the call.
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

    /// Overloads the device whose home node is `home`: sends it more long-running calls than its
    /// capacity allows, via the node `through`. Waits until one of them is running.
    pub async fn crowds(&self, home: &Node, through: &Node) -> anyhow::Result<()> {
        let names = self.start_long_calls(home, through.api()?)?;
        wait_until("one of the long-running calls has started", SPREAD_TIMEOUT, async || {
            let executions = self.journal.executions();
            ensure!(
                executions.iter().any(|execution| names.contains(&execution.request_id)),
                "no handler has started"
            );
            Ok(())
        })
        .await
    }

    /// Moves a device from its unreachable home node `lost` to the node `to`, while calls to the
    /// device are in flight. The old stream stays open, so that the device records any stale call
    /// that `lost` delivers on it afterwards.
    pub async fn leaves_behind(&self, lost: &Node, to: &Arc<Node>) -> anyhow::Result<()> {
        let device = self.device_of(lost)?;
        let names = self.start_long_calls(lost, to.api()?)?;
        sleep(FORWARD_DELAY).await;
        let calls = self.journal.calls();
        let is_in_flight = calls.iter().any(|call| names.contains(&call.request_id) && call.ended.is_none());
        ensure!(is_in_flight, "no call to {} was in flight when {} was lost", device.device_id, lost.name);
        self.long_calls.lock().left_behind.extend(names);
        self.opens_new_session(lost, to).await
    }

    /// Opens a new session on the node `to` for the device whose home node is `home`, and leaves
    /// the device's previous stream open. `to` and `home` may be the same node.
    pub async fn opens_new_session(&self, home: &Node, to: &Arc<Node>) -> anyhow::Result<()> {
        let (device, since) = (self.device_of(home)?, self.journal.now());
        device.moves_to(to).await;
        wait_until("the device has opened a new session", SPREAD_TIMEOUT, async || {
            let opened = self.journal.owners().into_iter().any(|record| {
                let newer = matches!(record.observation, Observation::Opened(_)) && record.from > since;
                newer && record.device_id == device.device_id
            });
            ensure!(opened, "{} has not admitted {}", to.name, device.device_id);
            Ok(())
        })
        .await
    }

    /// Sends long-running calls via the node `home` to the device that first attached to it.
    pub fn call_through_home(&self, home: &Node) -> anyhow::Result<()> {
        self.start_long_calls(home, home.api_bypassing_faults()?).map(drop)
    }

    /// Sends long-running calls via the node `through` to the device whose home node is `home`, and
    /// returns their results.
    pub async fn call_for(&self, home: &Node, through: &Node) -> anyhow::Result<Vec<Ending>> {
        let names = self.start_long_calls(home, through.api()?)?;
        wait_until("the device's calls have ended", HEAL_TIMEOUT, async || {
            let calls = self.journal.calls();
            let sent = calls.into_iter().filter(|call| names.contains(&call.request_id));
            let ended: Vec<_> = sent.filter_map(|call| Some(call.ended?.1)).collect();
            ensure!(ended.len() == names.len(), "only {} of {} calls have ended", ended.len(), names.len());
            Ok(ended)
        })
        .await
    }

    /// Counts the calls sent by [`Self::leaves_behind`] that ended with an unknown outcome.
    pub fn left_behind(&self) -> usize {
        let (calls, long_calls) = (self.journal.calls(), self.long_calls.lock());
        let sent = calls.iter().filter(|call| long_calls.left_behind.contains(&call.request_id));
        sent.filter(|call| call.ending().is_some_and(|ending| ending.known() == CallOutcome::Unknown)).count()
    }

    /// Starts long-running calls and returns their request IDs. [`BackgroundTraffic::check`] waits
    /// for them.
    fn start_long_calls(&self, home: &Node, through: Api) -> anyhow::Result<Vec<String>> {
        let caller = Arc::new(self.caller(self.device_of(home)?, vec![through]));
        let mut long_calls = self.long_calls.lock();
        let names = (0..CALLERS).map(|_| {
            let request = InvokeRequest {
                idempotent: false,
                payload: Bytes::from(LONG_CALL_MS.to_string()),
                timeout: Some(LONG_CALL_TIMEOUT),
                ..caller.request()
            };
            let (name, caller) = (request.request_id.clone(), caller.clone());
            long_calls.calls.spawn(async move { caller.send(&caller.entry_points[0], request).await });
            name
        });
        Ok(names.collect())
    }

    /// Waits for the long-running calls and the streams to end, and checks the invariants.
    pub(super) async fn check(&self) -> Vec<Violation> {
        let long_calls = std::mem::take(&mut self.long_calls.lock().calls);
        long_calls.join_all().await;
        let streams = std::mem::take(&mut *self.streams.lock());
        let mut found = invariants::of_history(&self.journal, CAPACITY);
        found.extend(join_all(streams.into_iter().map(BackgroundStream::check)).await.into_iter().flatten());
        found
    }

    fn device_of(&self, node: &Node) -> anyhow::Result<&ReattachingDevice> {
        let device = self.devices.iter().find(|device| device.home == node.name);
        device.with_context(|| format!("{} has no background device", node.name))
    }

    fn caller(&self, device: &ReattachingDevice, entry_points: Vec<Api>) -> Caller {
        let (device_id, journal) = (device.device_id.clone(), self.journal.clone());
        Caller { entry_points, device_id, journal, numbers: self.numbers.clone() }
    }
}

/// Sends calls to one device and records them in the journal.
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
            sleep(CALL_INTERVAL).await;
        }
    }

    fn request(&self) -> InvokeRequest {
        let number = self.numbers.fetch_add(1, Relaxed);
        InvokeRequest {
            device_id: self.device_id.clone(),
            request_id: format!("{}-{number}", self.device_id),
            idempotent: number.is_multiple_of(DUPLICATE_ONE_IN),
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
        // A call that gets no result stays pending, which violates the `calls_accounted` invariant.
        if let Ok(result) = timeout(max_wait, through.call(request)).await {
            self.journal.ended(open, ending(result));
        }
    }
}
