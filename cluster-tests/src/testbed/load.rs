//! The load of a scenario: tasks that call devices, and tasks that query the devices' sessions.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::ensure;
use bytes::Bytes;
use rollcall_proto::api::{Consistency, GetDeviceRequest, InvokeRequest, InvokeResponse};
use rollcall_testkit::load::{self, ClosedLoop};
use tokio::time::timeout;
use tonic::Status;

use super::{
    entry_point::{EntryPoint, KnownNodes},
    replica::read_replica,
    setup::GROUP,
};
use crate::{
    Api, Node, SPREAD_TIMEOUT, call,
    history::{Content, Ending, Journal, Observation},
    wait_until,
};

const CALL_TIMEOUT_SECONDS: i64 = 5;
/// How long a caller waits: twice the call's deadline. The gateway must respond by then under any
/// fault, and a killed node resets its connections.
const CALLER_TIMEOUT: Duration = Duration::from_secs(10);
const PACE: Duration = Duration::from_millis(10);
const READ_EVERY: Duration = Duration::from_millis(25);
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// One in this many calls sleeps in its handler.
const SLOW_ONE_IN: u64 = 4;
/// One in this many calls is idempotent.
const IDEMPOTENT_ONE_IN: u64 = 3;
/// One in this many calls goes to the first device instead of the next in turn, to create a hot
/// spot.
const HOT_ONE_IN: u64 = 5;

/// Which devices are called, and through which nodes.
#[derive(Debug, Clone)]
pub struct LoadPlan {
    /// The origin nodes.
    pub through: Vec<Arc<Node>>,
    /// The target device ids. An empty id targets the group.
    pub devices: Vec<String>,
    /// Callers per entry point.
    pub callers: u64,
    /// Whether each caller uses one node or all.
    pub entry_points: KnownNodes,
}

impl LoadPlan {
    /// Plans two callers per node in `through`.
    pub fn new(through: Vec<Arc<Node>>, devices: Vec<String>) -> Self {
        Self { through, devices, callers: 2, entry_points: KnownNodes::OneNode }
    }

    /// Uses six callers that are configured with all nodes and fail over between them.
    #[must_use]
    pub fn by_clients(mut self) -> Self {
        (self.callers, self.entry_points) = (6, KnownNodes::AnyNode);
        self
    }
}

/// Running callers and readers. Dropping the load aborts them and leaves their calls pending in the
/// journal.
#[derive(Debug)]
pub struct Load {
    plan: LoadPlan,
    journal: Arc<Journal>,
    tasks: ClosedLoop,
}

impl Load {
    pub(super) fn start(plan: LoadPlan, journal: Arc<Journal>, run: u32) -> anyhow::Result<Self> {
        let mut tasks = ClosedLoop::default();
        let numbers = Arc::new(AtomicU64::new(0));
        for entry_point in EntryPoint::of(plan.entry_points, &plan.through)? {
            for _ in 0..plan.callers {
                let caller = Caller {
                    entry_point: entry_point.clone(),
                    devices: plan.devices.clone(),
                    journal: journal.clone(),
                    run,
                    numbers: numbers.clone(),
                };
                tasks.spawn(caller);
            }
        }
        for node in &plan.through {
            let api = node.api()?;
            tasks.spawn_task(|stop| read_until(stop, api, plan.devices.clone(), journal.clone()));
        }
        Ok(Self { plan, journal, tasks })
    }

    /// Runs another task until the callers stop.
    pub(super) fn joined_by<W>(&mut self, work: impl FnOnce(Arc<AtomicBool>) -> W)
    where
        W: Future<Output = ()> + Send + 'static,
    {
        self.tasks.spawn_task(work);
    }

    pub(super) async fn warmed_up(self) -> anyhow::Result<Self> {
        wait_until("calls succeed through every node", SPREAD_TIMEOUT, async || {
            let calls = self.journal.calls();
            let entry_points = match self.plan.entry_points {
                KnownNodes::OneNode => self.plan.through.iter().map(|node| node.name.as_str()).collect(),
                KnownNodes::AnyNode => vec!["any"],
            };
            for entry_point in entry_points {
                let answered = calls.iter().filter(|call| {
                    call.through == entry_point && call.ending().is_some_and(Ending::is_reply)
                });
                ensure!(answered.count() >= 3, "too few replies through {entry_point}");
            }
            Ok(())
        })
        .await?;
        Ok(self)
    }

    /// Stops all callers after their current calls. A caller that hangs leaves its call pending in
    /// the journal.
    pub async fn stop(self) {
        let _ = timeout(2 * CALLER_TIMEOUT, self.tasks.stop()).await;
    }
}

struct Caller {
    entry_point: EntryPoint,
    devices: Vec<String>,
    journal: Arc<Journal>,
    run: u32,
    numbers: Arc<AtomicU64>,
}

impl load::Caller for Caller {
    /// Never returns an error: a failed call is recorded in the journal, for the invariants.
    async fn call(&mut self) -> anyhow::Result<u64> {
        let number = self.numbers.fetch_add(1, Relaxed);
        let request = self.request(number);
        let open = self.journal.sent(&request, self.entry_point.name());
        let ending = timeout(CALLER_TIMEOUT, self.entry_point.call(request)).await.ok();
        // Back off after a failure, to avoid a busy loop against a stopped node.
        let pace = if ending.as_ref().is_some_and(Ending::is_reply) { PACE } else { 5 * PACE };
        // A call that gets no result stays pending, which violates `calls_accounted`.
        if let Some(ending) = ending {
            self.journal.ended(open, ending);
        }
        tokio::time::sleep(pace).await;
        Ok(1)
    }
}

impl Caller {
    fn request(&self, number: u64) -> InvokeRequest {
        let turn = if number.is_multiple_of(HOT_ONE_IN) { 0 } else { number };
        let device = usize::try_from(turn).unwrap_or_default() % self.devices.len().max(1);
        let slow = number.is_multiple_of(SLOW_ONE_IN);
        InvokeRequest {
            device_id: self.devices.get(device).cloned().unwrap_or_default(),
            request_id: format!("{}-{}-{number}", if slow { "slow" } else { "quick" }, self.run),
            idempotent: number.is_multiple_of(IDEMPOTENT_ONE_IN),
            payload: Bytes::from((20 + number % 180).to_string()),
            timeout: Some(prost_types::Duration { seconds: CALL_TIMEOUT_SECONDS, nanos: 0 }),
            ..call(GROUP, if slow { "sleep" } else { "echo" })
        }
    }
}

/// Converts a call's result for the journal.
pub(crate) fn ending(answer: Result<InvokeResponse, Status>) -> Ending {
    match answer {
        Ok(answer) => Ending::Replied {
            device_id: answer.device_id,
            node: answer.node,
            epoch: answer.epoch,
            content: Content::of(&answer.payload),
        },
        Err(status) => Ending::of_failure(status),
    }
}

pub(super) async fn read_until(stop: Arc<AtomicBool>, api: Api, devices: Vec<String>, journal: Arc<Journal>) {
    let named = devices.iter().filter(|device| !device.is_empty());
    for (number, device) in named.cycle().enumerate() {
        if stop.load(Relaxed) {
            return;
        }
        let request = GetDeviceRequest {
            device_id: device.clone(),
            consistency: Consistency::Linearizable.into(),
            ..Default::default()
        };
        let (from, mut registry) = (journal.now(), api.registry.clone());
        if let Ok(Ok(answer)) = timeout(READ_TIMEOUT, registry.get_device(request)).await {
            let session = answer.into_inner().device.and_then(|device| device.session);
            journal.saw(device, from, Observation::Read(session.map(|session| session.epoch)));
        }
        // Alternate between two kinds of read: the node's current state, which it uses for routing,
        // and a read that requires the highest index observed on any node.
        let is_first_round = (number / devices.len()).is_multiple_of(2);
        let min_index = if is_first_round { 0 } else { journal.newest_index() };
        // Nothing is recorded if the node is down or lagging.
        let _ = timeout(READ_TIMEOUT, read_replica(&api, &journal, device, min_index)).await;
        tokio::time::sleep(READ_EVERY).await;
    }
}
