//! A simulated device. It reports its state truthfully but has none of a real agent's safeguards:
//! it executes every call it receives, including duplicates and calls for an old epoch. The journal
//! therefore exposes bugs in the nodes that an agent would mask.

use std::{fmt, time::Duration};

use rollcall_cluster_tests::history::{Journal, Observation};
use rollcall_proto::device::{
    Attach, Attached, Call, Cancel, Cancelled, CloseCode, Detach, Hello, Pong, Profile, Result as CallResult,
    attach_request::Frame as Up, attach_response::Frame as Down,
};
use rollcall_router::RouterConfig;

use super::{
    DeviceStats,
    connections::{Connections, HangUp},
};
use crate::{
    limits::{ATTACH_TIMEOUT, CAPACITY, DIAL_PAUSE, HEARTBEAT, MACHINES},
    machine::Machine,
    rng::SeededRng,
    trace::Trace,
};

/// The device's slot. Each connection carries only one device.
const SLOT: u32 = 1;
/// The group and the action of all devices.
pub(crate) const GROUP: &str = "boards";
pub(crate) const ACTION: &str = "sleep";

/// Returns the ID of the device with the index `device`.
pub(crate) fn name(device: usize) -> String {
    format!("board-{device}")
}

/// Returns how long the protocol requires a device to retain finished calls. Every call in the
/// simulation has a shorter timeout.
fn remembered(heartbeat: Duration) -> Duration {
    heartbeat * 3 + RouterConfig::min_resume_window(heartbeat)
}

/// The simulation state that a device needs during a step.
pub(super) struct DeviceContext<'a> {
    pub(super) now: Duration,
    pub(super) connections: &'a Connections,
    pub(super) journal: &'a Journal,
    pub(super) rng: &'a mut SeededRng,
    pub(super) stats: &'a mut DeviceStats,
    pub(super) trace: &'a Trace,
}

impl DeviceContext<'_> {
    fn trace(&self, device: &str, what: fmt::Arguments<'_>) {
        self.trace.record(self.now, format_args!("{device} {what}"));
    }
}

pub(super) struct Device {
    name: String,
    heartbeat: Duration,
    instance: u64,
    /// Identifies the calls that nodes must keep within the capacity. It changes when a node declines
    /// earlier results, as it does after another instance had the session, because that node cannot
    /// learn when those calls end. A real agent refuses any excess with `BUSY`.
    capacity_scope: u64,
    attaches: u64,
    /// The newest session of this instance, and its start time.
    newest: Option<(Attached, Duration)>,
    connection: Option<CurrentConnection>,
    /// The machine that the device last attached to.
    last: usize,
    /// Whether the device moves when its node asks it to, and avoids a node that has refused it.
    follows_advice: bool,
    /// The machine to dial next, if the device is avoiding another one.
    next: Option<usize>,
    connects_at: Duration,
    running: Vec<RunningCall>,
    /// Calls whose handlers have completed or were cancelled.
    finished: Vec<FinishedCall>,
}

struct CurrentConnection {
    id: u64,
    machine: usize,
    received_at: Duration,
    phase: Phase,
    /// The process ID in the journal. Each connection has a new one, because the device does not
    /// deduplicate calls across connections.
    process: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Handshake,
    /// Waiting for `Attached` since the given time.
    Attaching(Duration),
    /// `replays` is `true` if the node accepts results of calls from earlier connections.
    Attached {
        replays: bool,
    },
}

/// A call that the device has received.
struct ReceivedCall {
    call: Box<Call>,
    connection: u64,
    execution: usize,
}

struct RunningCall {
    received: ReceivedCall,
    ends_at: Duration,
}

struct FinishedCall {
    received: ReceivedCall,
    ended_at: Duration,
    /// The result, or `None` if the call was cancelled.
    result: Option<CallResult>,
}

impl ReceivedCall {
    /// Returns `true` if `cancel`, received on `connection`, refers to this call.
    fn is_named_by(&self, cancel: &Cancel, connection: u64) -> bool {
        match cancel.tag {
            0 => self.call.token == cancel.token,
            tag => self.connection == connection && self.call.tag == tag,
        }
    }
}

impl Device {
    pub(super) fn new(number: usize, heartbeat: Duration, follows_advice: bool) -> Self {
        Self {
            name: name(number),
            heartbeat,
            instance: 0,
            capacity_scope: 0,
            attaches: 0,
            newest: None,
            connection: None,
            last: number % MACHINES,
            follows_advice,
            next: None,
            connects_at: Duration::ZERO,
            running: Vec::new(),
            finished: Vec::new(),
        }
    }

    /// Returns the epoch of the session, if the device is attached.
    pub(super) fn epoch(&self) -> Option<u64> {
        let connected = self.connection.as_ref()?;
        let (attached, _) =
            self.newest.as_ref().filter(|_| matches!(connected.phase, Phase::Attached { .. }))?;
        Some(attached.epoch)
    }

    pub(super) fn has(&self, connection: u64) -> bool {
        self.connection.as_ref().is_some_and(|connected| connected.id == connection)
    }

    /// Completes handlers, detects lost connections and reconnects.
    pub(super) fn step(&mut self, machines: &[Machine], context: &mut DeviceContext<'_>) {
        let now = context.now;
        while let Some(at) = self.running.iter().position(|running| running.ends_at <= now) {
            let ended = self.running.remove(at);
            self.finish(ended, context);
        }
        match &self.connection {
            None if self.connects_at <= now => self.connect(machines, context),
            None => {}
            Some(CurrentConnection { received_at, phase, .. }) => {
                // The node's interval applies only once its `Welcome` has arrived.
                let interval = if *phase == Phase::Handshake { HEARTBEAT } else { self.heartbeat };
                let is_silent = *received_at + interval * 2 <= now;
                let is_late = matches!(phase, Phase::Attaching(since) if *since + ATTACH_TIMEOUT <= now);
                if is_silent || is_late {
                    self.hang_up(HangUp::Reset, context);
                }
            }
        }
    }

    fn connect(&mut self, machines: &[Machine], context: &mut DeviceContext<'_>) {
        let (other, comes_back) = (context.rng.below(MACHINES), context.rng.random_bool(0.5));
        let machine = self.next.take().unwrap_or(if comes_back { self.last } else { other });
        self.connects_at = context.now + context.rng.duration(DIAL_PAUSE / 4, DIAL_PAUSE);
        let Some(connection) = context.connections.connect(machine, &machines[machine]) else {
            return self.avoid(machine);
        };
        if self.instance == 0 {
            self.instance = context.journal.process();
        }
        let process = context.journal.process();
        self.connection = Some(CurrentConnection {
            id: connection,
            machine,
            received_at: context.now,
            phase: Phase::Handshake,
            process,
        });
        context.connections.send(
            connection,
            0,
            Up::Hello(Hello { protocol_min: 1, protocol_max: 1, ..Hello::default() }),
        );
    }

    pub(super) fn move_to(&mut self, machine: usize, context: &mut DeviceContext<'_>) {
        self.hang_up(HangUp::Reset, context);
        self.next = Some(machine);
    }

    fn avoid(&mut self, machine: usize) {
        self.next = self.follows_advice.then_some((machine + 1) % MACHINES);
    }

    /// Abandons the connection and schedules a reconnect after a random delay.
    pub(super) fn hang_up(&mut self, how: HangUp, context: &mut DeviceContext<'_>) {
        let Some(connected) = self.connection.take() else { return };
        let since = match connected.phase {
            Phase::Handshake => None,
            Phase::Attaching(since) => Some(since),
            // Record that a session may have opened: if the node loses its lease, it may reopen
            // this session without the device receiving `Attached`.
            Phase::Attached { .. } => self.newest.as_ref().map(|(_, since)| *since),
        };
        if let Some(since) = since {
            context.journal.saw(&self.name, since, Observation::MaybeOpened);
        }
        context.trace(&self.name, format_args!("disconnects from {}: {how:?}", connected.machine));
        context.connections.hang_up(connected.id, how);
        self.connects_at = context.now + context.rng.duration(Duration::ZERO, DIAL_PAUSE);
    }

    /// Detaches and schedules a reconnect.
    pub(super) fn detach(&mut self, context: &mut DeviceContext<'_>) {
        if let Some(connected) = &self.connection {
            context.connections.send(connected.id, SLOT, Up::Detach(Detach::default()));
        }
        self.hang_up(HangUp::Close, context);
    }

    /// Simulates a process restart, which loses the session and all calls.
    pub(super) fn restart(&mut self, context: &mut DeviceContext<'_>) {
        self.hang_up(HangUp::Reset, context);
        self.running.drain(..).for_each(|running| context.journal.finished(running.received.execution));
        self.finished.clear();
        (self.instance, self.attaches, self.newest) = (0, 0, None);
    }

    /// Handles a frame from its node.
    pub(super) fn receive(&mut self, frame: Down, context: &mut DeviceContext<'_>) {
        let Some(connected) = &mut self.connection else { return };
        connected.received_at = context.now;
        let connection = connected.id;
        let machine = connected.machine;
        match frame {
            Down::Welcome(_) => self.attach(context),
            Down::Attached(attached) => self.attached(attached, context),
            Down::Call(call) => self.run(call, context),
            Down::Cancel(cancel) => self.cancel(&cancel, context),
            Down::Ping(ping) => {
                context.connections.send(connection, 0, Up::Pong(Pong { number: ping.number }))
            }
            Down::AttachRefused(refused) => {
                context.trace(&self.name, format_args!("attach refused: {}", refused.message));
                self.avoid(machine);
                self.hang_up(HangUp::Reset, context);
                let after = refused.retry_after.and_then(|after| Duration::try_from(after).ok());
                self.connects_at = self.connects_at.max(context.now + after.unwrap_or_default());
            }
            Down::GoAway(go_away) if go_away.code() == CloseCode::GoingAway => {
                if self.follows_advice {
                    self.avoid(machine);
                    self.hang_up(HangUp::Reset, context);
                }
            }
            Down::Closed(_) | Down::GoAway(_) | Down::Superseded(_) => self.hang_up(HangUp::Reset, context),
            Down::Ack(_)
            | Down::AckRequest(_)
            | Down::Resend(_)
            | Down::Chunk(_)
            | Down::Credit(_)
            | Down::Window(_)
            | Down::Reauth(_)
            | Down::Updated(_) => {}
        }
    }

    fn attach(&mut self, context: &mut DeviceContext<'_>) {
        let Some(connected) = &mut self.connection else { return };
        connected.phase = Phase::Attaching(context.now);
        self.attaches += 1;
        self.finished.retain(|finished| finished.ended_at + remembered(self.heartbeat) > context.now);
        let tokens = |is_finished: bool| {
            let finished =
                self.finished.iter().filter(move |finished| finished.result.is_some() == is_finished);
            finished.map(|finished| finished.received.call.token.clone()).collect()
        };
        let newest = self.newest.as_ref().map(|(attached, _)| attached.clone()).unwrap_or_default();
        let attach = Attach {
            device_id: self.name.clone(),
            instance: self.instance,
            attach_number: self.attaches,
            profile: Some(Profile {
                groups: vec![GROUP.to_owned()],
                actions: vec![ACTION.to_owned()],
                capacity: CAPACITY,
                ..Profile::default()
            }),
            cluster_id: newest.cluster_id,
            newest_epoch: newest.epoch,
            resume_token: newest.resume_token,
            running: self.running.iter().map(|running| running.received.call.token.clone()).collect(),
            finished: tokens(true),
            gone: tokens(false),
            lists_all: true,
            ..Attach::default()
        };
        context.connections.send(connected.id, SLOT, Up::Attach(attach));
    }

    fn attached(&mut self, attached: Attached, context: &mut DeviceContext<'_>) {
        let Some(connected) = &mut self.connection else { return };
        let since = match connected.phase {
            Phase::Attaching(since) => {
                let replays = attached.resumed || attached.replay;
                connected.phase = Phase::Attached { replays };
                if !replays {
                    self.capacity_scope = connected.process;
                }
                self.last = connected.machine;
                context.stats.resumed += u64::from(attached.resumed);
                // Calls from earlier connections are identified by token rather than by tag.
                for result in
                    self.finished.iter().filter_map(|finished| finished.result.as_ref()).filter(|_| replays)
                {
                    let result = CallResult { tag: 0, ..result.clone() };
                    context.connections.send(connected.id, SLOT, Up::Result(Box::new(result)));
                }
                since
            }
            // The node lost its lease and reopened the session, at some time since the last
            // `Attached`.
            Phase::Handshake | Phase::Attached { .. } => {
                self.newest.as_ref().map_or(context.now, |(_, since)| *since)
            }
        };
        context.journal.saw(&self.name, since, Observation::Opened(attached.epoch));
        let Attached { epoch, resumed, replay, .. } = attached;
        let machine = connected.machine;
        context.trace(
            &self.name,
            format_args!("is attached to {machine}: {epoch}, resumed {resumed}, replay {replay}"),
        );
        self.newest = Some((attached, context.now));
    }

    fn run(&mut self, call: Box<Call>, context: &mut DeviceContext<'_>) {
        let Some(CurrentConnection { id: connection, process, .. }) = self.connection else { return };
        if call.action != ACTION {
            // Any other action is a health check.
            let result = CallResult { tag: call.tag, ..CallResult::default() };
            return context.connections.send(connection, SLOT, Up::Result(Box::new(result)));
        }
        let duration = String::from_utf8_lossy(&call.payload).parse().unwrap_or_default();
        let execution = context.journal.started(&self.name, process, &call.request_id, call.epoch);
        context.stats.capacity_scopes.push(self.capacity_scope);
        context.trace(&self.name, format_args!("runs {} with epoch {}", call.request_id, call.epoch));
        let ends_at = context.now + Duration::from_millis(duration);
        self.running.push(RunningCall { received: ReceivedCall { call, connection, execution }, ends_at });
    }

    fn cancel(&mut self, cancel: &Cancel, context: &mut DeviceContext<'_>) {
        let Some(connection) = self.connection.as_ref().map(|connected| connected.id) else { return };
        if let Some(finished) =
            self.finished.iter().find(|finished| finished.received.is_named_by(cancel, connection))
        {
            // The cancellation arrived after the call had finished, so the device discards the
            // call.
            return context.journal.forgotten(finished.received.execution);
        }
        let is_named_by = |running: &RunningCall| running.received.is_named_by(cancel, connection);
        let Some(at) = self.running.iter().position(is_named_by) else { return };
        let RunningCall { received, .. } = self.running.remove(at);
        context.journal.finished(received.execution);
        context.journal.forgotten(received.execution);
        let token = received.call.token.clone();
        context.connections.send(
            connection,
            SLOT,
            Up::Cancelled(Cancelled { tag: cancel.tag, executed: true, token }),
        );
        self.finished.push(FinishedCall { received, ended_at: context.now, result: None });
    }

    fn finish(&mut self, RunningCall { received, .. }: RunningCall, context: &mut DeviceContext<'_>) {
        context.journal.finished(received.execution);
        let call = &received.call;
        let result = CallResult {
            tag: call.tag,
            token: call.token.clone(),
            epoch: call.epoch,
            payload_bytes: call.payload.len() as u64,
            payload: call.payload.clone(),
            ..CallResult::default()
        };
        match self.connection.as_ref().map(|connected| (connected.id, connected.phase)) {
            Some((connection, _)) if connection == received.connection => {
                context.connections.send(connection, SLOT, Up::Result(Box::new(result.clone())));
            }
            elsewhere => {
                context.stats.late.insert(call.request_id.clone());
                if let Some((connection, Phase::Attached { replays: true })) = elsewhere {
                    let result = CallResult { tag: 0, ..result.clone() };
                    context.connections.send(connection, SLOT, Up::Result(Box::new(result)));
                }
            }
        }
        self.finished.push(FinishedCall { received, ended_at: context.now, result: Some(result) });
    }
}
