//! Randomised tests of the delivery guarantees, with one device and two nodes.
//!
//! Scenarios are generated from a fixed seed. In them, the device moves, disconnects and
//! reconnects, while nodes lag behind the registry or briefly lose their lease.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use proptest::{prelude::*, strategy::ValueTree, test_runner::TestRunner};
use rollcall_proto::device::{
    self, Attached, RefusedReason, attach_request::Frame as Up, attach_response::Frame as Down,
};
use rollcall_router::{Call, Failure, Outcome, Reply};
use tokio::{sync::mpsc, task::JoinHandle};

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    call, call_to, wait_until,
};

const SCENARIOS: usize = 24;
/// The payload that makes a handler reply immediately.
const IMMEDIATE: &[u8] = b"now";

#[derive(Debug, Clone, Copy)]
enum Step {
    /// Makes a call through a node. Its handler replies either immediately or at the next `Answer`
    /// step.
    Call {
        node: u64,
        named: bool,
        immediate: bool,
    },
    /// Attaches the device to a node while its current connection stays open.
    Move(u64),
    /// Drops the device's newest connection.
    Lose,
    /// Lets all running handlers reply.
    Answer,
    /// Stops a node from applying registry entries until `CatchUp`.
    HoldBack(u64),
    CatchUp,
    /// Expires a node's lease and registers the node again.
    Lapse(u64),
    /// Lets pending work run for a moment.
    Pause(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let node = || 1..=2_u64;
    prop_oneof![
        10 => (node(), any::<bool>(), any::<bool>())
            .prop_map(|(node, named, immediate)| Step::Call { node, named, immediate }),
        4 => node().prop_map(Step::Move),
        2 => Just(Step::Lose),
        3 => Just(Step::Answer),
        1 => node().prop_map(Step::HoldBack),
        2 => Just(Step::CatchUp),
        1 => node().prop_map(Step::Lapse),
        5 => (0..4_u64).prop_map(Step::Pause),
    ]
}

/// Agent state that is shared across its connections.
#[derive(Default)]
struct AgentState {
    attaches: u64,
    newest: Option<Attached>,
    /// The running calls, each with the connection that it arrived on.
    running: Vec<(u64, device::Call)>,
    /// Tokens of the completed calls.
    past: Vec<Bytes>,
    /// Number of executions by request ID.
    executed: HashMap<String, u32>,
    /// Guarantee violations observed so far.
    broken: Vec<String>,
}

/// One connection of the agent.
struct Link {
    number: u64,
    /// Calls to reply to, either by tag or, with tag 0, by token.
    answers: mpsc::UnboundedSender<device::Call>,
    takes_replays: bool,
    task: JoinHandle<()>,
}

/// Serves a connection like a conforming agent, until it is lost or has been superseded with no
/// results outstanding.
async fn serve(
    mut agent: Agent,
    (number, mut epoch): (u64, u64),
    known: Arc<Mutex<AgentState>>,
    mut answers: mpsc::UnboundedReceiver<device::Call>,
) {
    let mut superseded = false;
    let owes = |known: &Mutex<AgentState>| known.lock().running.iter().any(|(link, _)| *link == number);
    while !superseded || owes(&known) {
        let frame = tokio::select! {
            biased;
            call = answers.recv() => {
                let Some(call) = call else { return };
                known.lock().ended(&call);
                agent.answer(1, &call, Bytes::from_static(b"x")).await;
                continue;
            }
            frame = agent.next_frame() => frame,
        };
        match frame.and_then(|frame| frame.frame) {
            Some(Down::Call(call)) => {
                let verdict = known.lock().begins(number, epoch, &call);
                match verdict {
                    Verdict::Stale => {
                        let reason = RefusedReason::StaleEpoch.into();
                        let refused = device::Refused { tag: call.tag, reason, ..Default::default() };
                        let _ = agent.send(1, Up::Refused(refused)).await;
                    }
                    Verdict::Done => agent.answer(1, &call, Bytes::from_static(b"x")).await,
                    Verdict::Runs => {}
                }
            }
            Some(Down::Attached(attached)) => {
                epoch = attached.epoch;
                known.lock().attached(attached);
            }
            Some(Down::Superseded(_)) => superseded = true,
            Some(Down::Closed(_)) | None => return,
            Some(_) => {}
        }
    }
    agent.finish();
}

enum Verdict {
    Stale,
    Done,
    Runs,
}

impl AgentState {
    /// Decides how to handle a call that arrived on a connection whose session has `epoch`.
    fn begins(&mut self, link: u64, epoch: u64, call: &device::Call) -> Verdict {
        if call.epoch != epoch {
            self.broken.push(format!("call for epoch {} arrived on session with epoch {epoch}", call.epoch));
        }
        if self.newest.as_ref().is_some_and(|newest| call.epoch < newest.epoch) {
            return Verdict::Stale;
        }
        *self.executed.entry(call.request_id.clone()).or_default() += 1;
        if &call.payload[..] == IMMEDIATE {
            self.past.push(call.token.clone());
            return Verdict::Done;
        }
        self.running.push((link, call.clone()));
        Verdict::Runs
    }

    fn ended(&mut self, call: &device::Call) {
        self.running.retain(|(_, running)| running.token != call.token);
        self.past.push(call.token.clone());
    }

    fn attached(&mut self, attached: Attached) {
        if self.newest.as_ref().is_none_or(|newest| newest.epoch < attached.epoch) {
            self.newest = Some(attached);
        }
    }

    /// Builds the next attach, with its report of earlier calls. `alone` means that no older
    /// connection is in use.
    fn attach(&mut self, alone: bool) -> device::Attach {
        self.attaches += 1;
        let newest = self.newest.clone().unwrap_or_default();
        device::Attach {
            cluster_id: newest.cluster_id,
            newest_epoch: newest.epoch,
            resume_token: newest.resume_token,
            running: self.running.iter().map(|(_, call)| call.token.clone()).collect(),
            gone: self.past.clone(),
            lists_all: alone,
            ..attach("d", 7, self.attaches, profile(64))
        }
    }
}

/// A running scenario.
struct Scenario {
    cluster: Cluster,
    known: Arc<Mutex<AgentState>>,
    links: Vec<Link>,
    held_back: Option<u64>,
    registrations: u64,
    calls: Vec<(String, JoinHandle<Result<Reply, Failure>>)>,
}

impl Scenario {
    async fn begin() -> Self {
        let cluster = Cluster::with(2, |config| config.resume_window = Duration::from_millis(500)).await;
        let known = Arc::default();
        Self { cluster, known, links: Vec::new(), held_back: None, registrations: 1, calls: Vec::new() }
    }

    async fn play(&mut self, step: Step) {
        match step {
            Step::Call { node, named, immediate } => self.call(node, named, immediate),
            Step::Move(node) => self.attach(node).await,
            Step::Lose => self.lose().await,
            Step::Answer => self.answer(),
            Step::HoldBack(node) if self.held_back.is_none() => {
                self.cluster.log.hold_back(node as usize - 1);
                self.held_back = Some(node);
            }
            Step::CatchUp => self.catch_up(),
            Step::Lapse(node) if self.held_back.is_none() => {
                self.registrations += 1;
                self.cluster.down(node);
                self.cluster.up(node, self.registrations);
            }
            Step::Pause(millis) => tokio::time::sleep(Duration::from_millis(millis)).await,
            Step::HoldBack(_) | Step::Lapse(_) => {}
        }
    }

    fn call(&mut self, node: u64, named: bool, immediate: bool) {
        let request_id = format!("r-{}", self.calls.len());
        let call = if named { call_to("d") } else { call() };
        let deadline = call.arrived + Duration::from_secs(3);
        let payload = Bytes::from_static(if immediate { IMMEDIATE } else { b"later" });
        let call = Call { request_id: request_id.as_str().into(), deadline, payload, ..call };
        let router = self.cluster.router(node).clone();
        self.calls.push((request_id, tokio::spawn(async move { router.invoke(call).await })));
    }

    /// Attaches the device to `node`. A node that is not applying registry entries cannot open a
    /// session.
    async fn attach(&mut self, node: u64) {
        if self.held_back == Some(node) {
            return;
        }
        self.links.retain(|link| !link.task.is_finished());
        let attach = self.known.lock().attach(self.links.is_empty());
        let number = attach.attach_number;
        let mut agent = Agent::connect(self.cluster.router(node)).await;
        let _ = agent.send(1, Up::Attach(attach)).await;
        let Down::Attached(attached) = agent.next().await else { return };
        let (epoch, takes_replays) = (attached.epoch, attached.resumed || attached.replay);
        self.known.lock().attached(attached);
        let (answers, orders) = mpsc::unbounded_channel();
        let task = tokio::spawn(serve(agent, (number, epoch), Arc::clone(&self.known), orders));
        self.links.push(Link { number, answers, takes_replays, task });
    }

    async fn lose(&mut self) {
        if let Some(link) = self.links.pop() {
            drop(link.answers);
            link.task.await.expect("agent task should not panic");
        }
    }

    /// Replies to each running call on its original connection, or by token on the newest one.
    fn answer(&mut self) {
        let running = self.known.lock().running.clone();
        for (came_by, call) in running {
            let own = self.links.iter().find(|link| link.number == came_by && !link.task.is_finished());
            let newest = self.links.last().filter(|link| link.takes_replays);
            let sent = match (own, newest) {
                (Some(own), _) => own.answers.send(call),
                (None, Some(newest)) => newest.answers.send(device::Call { tag: 0, ..call }),
                (None, None) => continue,
            };
            drop(sent);
        }
    }

    fn catch_up(&mut self) {
        if let Some(node) = self.held_back.take() {
            self.cluster.log.catch_up(node as usize - 1);
        }
    }

    /// Lets all calls finish and checks the guarantees.
    async fn end(mut self) -> Result<(), String> {
        self.catch_up();
        self.attach(1).await;
        while self.calls.iter().any(|(_, call)| !call.is_finished()) {
            self.answer();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        for (request_id, call) in self.calls {
            let ended = call.await.expect("call task should not panic");
            let executed = self.known.lock().executed.get(&request_id).copied().unwrap_or_default();
            let is_accurate = match &ended {
                Ok(_) => executed == 1,
                Err(failure) if failure.outcome == Outcome::NotExecuted => executed == 0,
                Err(failure) if failure.outcome == Outcome::Executed => executed == 1,
                Err(_) => executed <= 1,
            };
            if !is_accurate {
                return Err(format!("{request_id} was executed {executed} times, and ended as {ended:?}"));
            }
        }
        if let Some(broken) = self.known.lock().broken.first() {
            return Err(broken.clone());
        }
        for node in 1..=2 {
            let router = self.cluster.router(node);
            wait_until("no call is in flight", || router.calls_in_flight() == 0).await;
        }
        Ok(())
    }
}

#[tokio::test]
async fn calls_run_at_most_once_and_end_with_accurate_outcome() {
    // Generate the same scenarios on every run.
    let mut runner = TestRunner::deterministic();
    for _ in 0..SCENARIOS {
        let steps = prop::collection::vec(step(), 5..60)
            .new_tree(&mut runner)
            .expect("failed to generate a scenario")
            .current();
        let mut scenario = Scenario::begin().await;
        for step in &steps {
            scenario.play(*step).await;
        }
        if let Err(broken) = scenario.end().await {
            panic!("{broken}\nafter {steps:#?}");
        }
    }
}
