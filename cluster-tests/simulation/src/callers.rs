//! The call workload: callers send random calls to devices through all nodes, and record the
//! results in the journal.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_cluster_tests::history::{CallOutcome, Content, Ending, Journal, OpenCall, ReplicaRead};
use rollcall_proto::api::InvokeRequest;
use rollcall_registry::{Registrar, model::ids::Incarnation, view::Route};
use rollcall_router::{Call, Failure, Outcome, Reply};
use tokio::time::timeout;
use tonic::Code;

use crate::{
    devices::{ACTION, GROUP, name},
    limits::{CALL_PAUSE, CONNECTED, MACHINES},
    machine::Machine,
    node::{Node, name_of},
    rng::SeededRng,
    trace::Trace,
};

/// Handler durations in milliseconds. Most are shorter than the time for which a device stays
/// disconnected, and some are longer.
const HANDLER_DURATIONS_MS: [u64; 6] = [0, 5, 20, 80, 400, 2_500];
/// Call timeouts in milliseconds.
const DEADLINES: [u64; 4] = [50, 500, 3_000, 6_000];

/// The parameters of a call, and the behaviour of its caller.
#[derive(Debug, Clone)]
struct Request {
    number: u64,
    /// The device, or `None` for any device of the group.
    device: Option<usize>,
    is_idempotent: bool,
    lasts_ms: u64,
    deadline: Duration,
    connect_wait: Duration,
    /// The time after which the caller cancels the call.
    gives_up_after: Duration,
}

/// The callers of a run.
pub(crate) struct Callers {
    journal: Arc<Journal>,
    trace: Trace,
    rng: SeededRng,
    next: Duration,
    count: u64,
    /// Idempotent calls to send again, each with its due time and the machine to resend it through.
    again: Vec<(Duration, usize, Request)>,
    /// The `(machine, device)` pairs for which a probe call has succeeded.
    reached: Arc<Mutex<BTreeSet<(usize, usize)>>>,
    /// The probe calls that have failed, each with the time at which it was sent.
    failed: Arc<Mutex<Vec<(Duration, String)>>>,
}

impl Callers {
    pub(crate) fn new(rng: SeededRng, journal: Arc<Journal>, trace: Trace) -> Self {
        let (again, reached) = (Vec::new(), Arc::default());
        Self { journal, trace, rng, next: Duration::ZERO, count: 0, again, reached, failed: Arc::default() }
    }

    /// Sends the calls that are due. The random choices do not depend on the cluster's state.
    pub(crate) fn step(&mut self, now: Duration, machines: &[Machine]) {
        while let Some(at) = self.again.iter().position(|(at, ..)| *at <= now) {
            let (_, machine, request) = self.again.remove(at);
            self.call(&machines[machine], machine, request);
        }
        if self.next > now {
            return;
        }
        self.next = now + self.rng.duration(Duration::from_millis(1), CALL_PAUSE);
        let (machine, request) = (self.rng.below(MACHINES), self.request());
        if request.is_idempotent && self.rng.random_bool(0.5) {
            let other = (machine + 1 + self.rng.below(MACHINES - 1)) % MACHINES;
            let later = self.rng.duration(Duration::ZERO, Duration::from_millis(600));
            self.again.push((now + later, other, request.clone()));
        }
        self.call(&machines[machine], machine, request);
    }

    fn request(&mut self) -> Request {
        self.count += 1;
        let rng = &mut self.rng;
        let device = rng.below(CONNECTED);
        Request {
            number: self.count,
            device: rng.random_bool(0.7).then_some(device),
            is_idempotent: rng.random_bool(0.33),
            lasts_ms: HANDLER_DURATIONS_MS[rng.below(HANDLER_DURATIONS_MS.len())],
            deadline: Duration::from_millis(DEADLINES[rng.below(DEADLINES.len())]),
            connect_wait: if rng.random_bool(0.2) { Duration::from_secs(1) } else { Duration::ZERO },
            gives_up_after: if rng.random_bool(0.05) { Duration::from_millis(300) } else { Duration::MAX },
        }
    }

    /// Sends a call to check that `device` is reachable through `machine`.
    pub(crate) fn probe(&mut self, machine: usize, device: usize, machines: &[Machine]) {
        self.count += 1;
        let request = Request {
            number: self.count,
            device: Some(device),
            is_idempotent: false,
            lasts_ms: 0,
            deadline: Duration::from_secs(1),
            connect_wait: Duration::ZERO,
            gives_up_after: Duration::MAX,
        };
        let (journal, trace) = (Arc::clone(&self.journal), self.trace.clone());
        let reached = Arc::clone(&self.reached);
        let failed = Arc::clone(&self.failed);
        let sent = journal.now();
        drop(machines[machine].spawn(move |node| async move {
            let ending = call(node, name_of(machine), request, journal, trace).await;
            if ending.as_ref().is_some_and(Ending::is_reply) {
                reached.lock().insert((machine, device));
            } else {
                failed.lock().push((sent, format!("device {device} through machine {machine}: {ending:?}")));
            }
        }));
    }

    /// Forgets the results of the probe calls so far, and returns those that failed.
    pub(crate) fn reset_probes(&mut self) -> Vec<(Duration, String)> {
        self.reached.lock().clear();
        std::mem::take(&mut self.failed.lock())
    }

    /// Returns `true` if a probe of `device` through `machine` has succeeded.
    pub(crate) fn has_reached(&self, machine: usize, device: usize) -> bool {
        self.reached.lock().contains(&(machine, device))
    }

    /// Sends a call through `machine`. Does nothing if its node is down.
    fn call(&self, machine: &Machine, number: usize, request: Request) {
        let (journal, trace) = (Arc::clone(&self.journal), self.trace.clone());
        drop(machine.spawn(move |node| async move {
            call(node, name_of(number), request, journal, trace).await;
        }));
    }
}

impl Request {
    fn name(&self) -> String {
        format!("call-{}", self.number)
    }

    /// Builds the call. Must be called when the call reaches the node, because it sets the
    /// deadline.
    fn to_call(&self) -> Call {
        let mut call = Call::new(GROUP, ACTION, &self.name());
        call.device_id = self.device.map(|device| name(device).into());
        call.payload = Bytes::from(self.lasts_ms.to_string());
        call.idempotent = self.is_idempotent;
        call.connect_wait = self.connect_wait;
        call.deadline = call.arrived + self.deadline;
        call
    }
}

/// A guard that records the call as lost if its machine crashes or the caller cancels it.
struct Caller {
    journal: Arc<Journal>,
    trace: Trace,
    name: String,
    open: OpenCall,
    has_result: bool,
}

impl Caller {
    fn record_result(mut self, answer: Result<Reply, Failure>) -> Ending {
        self.has_result = true;
        let ending = match answer {
            Ok(Reply { device_id, node, epoch, payload, .. }) => Ending::Replied {
                device_id: device_id.into(),
                node: node.into(),
                epoch: epoch.0,
                content: Content::of(&payload),
            },
            Err(failure) => Ending::Refused {
                // The code is normally chosen by the API layer, which is not simulated.
                code: Code::Unknown,
                reason: failure.reason.as_str().to_owned(),
                known: match failure.outcome {
                    Outcome::NotExecuted => CallOutcome::NotExecuted,
                    Outcome::Unknown => CallOutcome::Unknown,
                    Outcome::Executed => CallOutcome::Executed,
                },
            },
        };
        self.ends(ending.clone());
        ending
    }

    fn ends(&self, ending: Ending) {
        self.trace.record(self.journal.now(), format_args!("{} ends: {ending:?}", self.name));
        self.journal.ended(self.open, ending);
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        if !self.has_result {
            self.ends(Ending::Lost { why: "the caller cancelled the call or crashed".to_owned() });
        }
    }
}

/// Sends a call and returns its result, or `None` if the caller cancelled it.
async fn call(
    node: Node,
    through: String,
    request: Request,
    journal: Arc<Journal>,
    trace: Trace,
) -> Option<Ending> {
    let call = request.to_call();
    let (name, device) = (request.name(), call.device_id.clone().unwrap_or_default());
    let record_route = || {
        let (view, now) = (node.registry.view(), journal.now());
        // Do not record reads until the node has registered. Before that, a restarted node's
        // replica may be older than it was before the restart.
        if device.is_empty() || node.registry.incarnation() == Incarnation(0) {
            return;
        }
        journal.read(ReplicaRead {
            by: through.clone(),
            device_id: device.to_string(),
            from: now,
            to: now,
            min_index: 0,
            index: view.applied_index().0,
            epoch: match view.route("", &device) {
                Route::Held { session, .. } => Some(session.epoch.0),
                Route::NotConnected | Route::Disabled { .. } => None,
            },
        });
    };
    record_route();
    trace.record(journal.now(), format_args!("{name} through {through}: {request:?}"));
    let sent = InvokeRequest {
        request_id: name.clone(),
        device_id: device.to_string(),
        payload: call.payload.clone(),
        idempotent: call.idempotent,
        ..InvokeRequest::default()
    };
    let open = journal.sent(&sent, &through);
    let caller = Caller { journal: Arc::clone(&journal), trace, name, open, has_result: false };
    let answer = timeout(request.gives_up_after, node.router.invoke(call)).await.ok()?;
    let ending = caller.record_result(answer);
    record_route();
    Some(ending)
}
