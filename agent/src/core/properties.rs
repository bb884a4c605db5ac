//! Property tests that run the state machine against random sequences of frames and handler
//! outcomes.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use proptest::prelude::*;
use rollcall_proto::device::{self as wire, attach_request, attach_response::Frame};

use super::{CallId, ConnectionId, Core, Effect, Fault, HandlerOutcome, Input, Session, StepContext};

const DEVICES: usize = 2;
const CAPACITY: u32 = 2;

/// One random step. Each `u8` selects a connection, slot or call, as an index modulo their count.
#[derive(Debug, Clone)]
enum Step {
    Advance(u64),
    Connect(u8),
    Lose(u8),
    Welcome(u8),
    Attached(u8, u8, bool),
    Refused(u8, u8, i32),
    Closed(u8, u8, i32),
    Superseded(u8, u8, bool),
    GoAway(u8, i32),
    Call(u8, u8, u64, u64),
    Chunk(u8, u8, u64),
    Cancel(u8, u8, u64),
    FinishHandler(u8, u8),
    ResultWritten(u8),
    Ack(u8),
    Stop,
}

fn step() -> impl Strategy<Value = Step> {
    let which = 0..4u8;
    let slot = 0..4u8;
    let code = 0..14i32;
    prop_oneof![
        6 => (1..40_000u64).prop_map(Step::Advance),
        6 => which.clone().prop_map(Step::Connect),
        1 => which.clone().prop_map(Step::Lose),
        6 => which.clone().prop_map(Step::Welcome),
        8 => (which.clone(), slot.clone(), any::<bool>()).prop_map(|(l, s, r)| Step::Attached(l, s, r)),
        2 => (which.clone(), slot.clone(), code.clone()).prop_map(|(l, s, c)| Step::Refused(l, s, c)),
        1 => (which.clone(), slot.clone(), code.clone()).prop_map(|(l, s, c)| Step::Closed(l, s, c)),
        1 => (which.clone(), slot.clone(), any::<bool>()).prop_map(|(l, s, i)| Step::Superseded(l, s, i)),
        1 => (which.clone(), code).prop_map(|(l, c)| Step::GoAway(l, c)),
        8 => (which.clone(), slot.clone(), 1..6u64, 0..15u64).prop_map(|(l, s, t, b)| Step::Call(l, s, t, b)),
        2 => (which.clone(), slot.clone(), 1..6u64).prop_map(|(l, s, t)| Step::Chunk(l, s, t)),
        3 => (which.clone(), slot, 1..6u64).prop_map(|(l, s, t)| Step::Cancel(l, s, t)),
        6 => (which.clone(), 0..3u8).prop_map(|(c, how)| Step::FinishHandler(c, how)),
        4 => any::<u8>().prop_map(Step::Ack),
        6 => which.prop_map(Step::ResultWritten),
        1 => Just(Step::Stop),
    ]
}

/// A minimal model of the nodes and handlers.
#[derive(Debug, Default)]
struct World {
    now: Duration,
    epoch: u64,
    connections: Vec<ConnectionId>,
    ended: HashSet<ConnectionId>,
    /// Slots that the node considers in use.
    occupied: HashSet<(ConnectionId, u32)>,
    /// Slots on which a node may still send calls.
    serving: HashSet<(ConnectionId, u32)>,
    /// Slots that only deliver results.
    superseded: HashSet<(ConnectionId, u32)>,
    running: HashMap<CallId, usize>,
    waiting: Vec<CallId>,
    done: bool,
}

impl World {
    fn input(&mut self, step: Step) -> Option<Input> {
        let connection =
            |which: u8| self.connections.get(which as usize % self.connections.len().max(1)).copied();
        let frame =
            |which, slot: u8, frame| Some(Input::Frame(connection(which)?, slot.into(), Box::new(frame)));
        match step {
            Step::Advance(millis) => {
                self.now += Duration::from_millis(millis);
                Some(Input::Tick)
            }
            Step::Connect(which) => Some(Input::Connected(connection(which)?)),
            Step::Lose(which) => {
                let gone = connection(which)?;
                self.connections.retain(|connection| *connection != gone);
                Some(Input::Lost(gone, Fault::transient("gone")))
            }
            Step::Welcome(which) => {
                frame(which, 0, Frame::Welcome(wire::Welcome { chunk_bytes: 10, ..Default::default() }))
            }
            Step::Ack(which) => frame(which, 0, Frame::Ack(wire::Ack::default())),
            Step::Attached(which, slot, resumed) => {
                self.epoch += 1;
                let slot_there = (connection(which)?, slot.into());
                if self.occupied.contains(&slot_there) && !self.superseded.contains(&slot_there) {
                    self.serving.insert(slot_there);
                }
                let epoch = self.epoch;
                frame(which, slot, Frame::Attached(wire::Attached { epoch, resumed, ..Default::default() }))
            }
            Step::Refused(which, slot, code) => {
                self.occupied.remove(&(connection(which)?, slot.into()));
                self.serving.remove(&(connection(which)?, slot.into()));
                frame(which, slot, Frame::AttachRefused(wire::AttachRefused { code, ..Default::default() }))
            }
            Step::Closed(which, slot, code) => {
                self.occupied.remove(&(connection(which)?, slot.into()));
                self.serving.remove(&(connection(which)?, slot.into()));
                frame(which, slot, Frame::Closed(wire::Closed { code, ..Default::default() }))
            }
            Step::Superseded(which, slot, same_instance) => {
                let slot_there = (connection(which)?, slot.into());
                self.serving.remove(&slot_there);
                self.superseded.insert(slot_there);
                if !same_instance {
                    self.occupied.remove(&(connection(which)?, slot.into()));
                }
                frame(which, slot, Frame::Superseded(wire::Superseded { winner_epoch: 0, same_instance }))
            }
            Step::GoAway(which, code) => {
                frame(which, 0, Frame::GoAway(wire::GoAway { code, ..Default::default() }))
            }
            Step::Call(which, slot, tag, payload_bytes) => {
                let call = wire::Call {
                    tag,
                    epoch: self.epoch,
                    action: "work".into(),
                    idempotent: tag >= 4,
                    request_id: "r".into(),
                    token: vec![tag as u8].into(),
                    payload: vec![0; payload_bytes.min(10) as usize].into(),
                    payload_bytes,
                    ..Default::default()
                };
                frame(which, slot, Frame::Call(call.into()))
            }
            Step::Chunk(which, slot, tag) => {
                frame(which, slot, Frame::Chunk(wire::Chunk { tag, data: vec![0; 2].into(), last: true }))
            }
            Step::Cancel(which, slot, tag) => {
                frame(which, slot, Frame::Cancel(wire::Cancel { tag, ..Default::default() }))
            }
            Step::FinishHandler(which, how) => {
                let mut calls: Vec<_> = self.running.keys().copied().collect();
                calls.sort();
                let call = *calls.get(which as usize % calls.len().max(1))?;
                self.running.remove(&call);
                Some(Input::Finished(
                    call,
                    match how {
                        0 => HandlerOutcome::Stopped,
                        1 => HandlerOutcome::Failed(crate::HandlerError::new("broken")),
                        _ => HandlerOutcome::Reply(vec![0_u8; 3].into()),
                    },
                ))
            }
            Step::ResultWritten(which) => {
                let index = which as usize % self.waiting.len().max(1);
                (index < self.waiting.len()).then(|| Input::Written(self.waiting.remove(index)))
            }
            Step::Stop => (self.epoch > 5).then_some(Input::Stop(Some(Duration::from_secs(1)))),
        }
    }

    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Dial(connection, _) => self.connections.push(connection),
            Effect::End(connection) => assert!(self.ended.insert(connection), "connection was ended twice"),
            Effect::Drop(connection) => self.connections.retain(|known| *known != connection),
            Effect::Send(connection, frame) => {
                if matches!(frame.frame, Some(attach_request::Frame::Attach(_))) {
                    assert!(!self.ended.contains(&connection), "Attach was sent on an ended connection");
                    assert!(
                        self.occupied.insert((connection, frame.slot)),
                        "Attach was sent on an occupied slot"
                    );
                    self.superseded.remove(&(connection, frame.slot));
                }
            }
            Effect::Reply(_, _, Some(call), _) => self.waiting.push(call),
            Effect::Start(call, device, request, _) => {
                assert_eq!(
                    request.payload.len() as u64,
                    request.payload_bytes,
                    "call started with an incomplete payload"
                );
                assert!(self.running.insert(call, device).is_none(), "call started twice");
                let beside = self.running.values().filter(|other| **other == device).count();
                assert!(beside <= CAPACITY as usize, "running calls exceed the capacity");
            }
            Effect::Abort(call) => {
                assert!(self.running.contains_key(&call), "aborted a call that is not running")
            }
            Effect::Done => self.done = true,
            Effect::ChunkBytes(..)
            | Effect::Renew(..)
            | Effect::RequestAck(_)
            | Effect::Window(..)
            | Effect::Credit(..)
            | Effect::CancelResult(..)
            | Effect::Discard(..)
            | Effect::Reply(..)
            | Effect::Resume(_)
            | Effect::Input(..)
            | Effect::State(..)
            | Effect::ConnectionEvent(..) => {}
        }
    }
}

fn a_core() -> Core {
    let profile = wire::Profile { actions: vec!["work".into()], capacity: CAPACITY, ..Default::default() };
    let session = |n: usize| Session::new("default".into(), format!("d{n}"), profile.clone());
    let servers = vec!["http://a:1".into(), "http://b:1".into()];
    Core::new(7, servers, (0..DEVICES).map(session).collect())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn connection_stays_open_while_node_may_send_calls(
        steps in prop::collection::vec((step(), 0.0..1.0f64), 1..80),
    ) {
        let mut core = a_core();
        let mut world = World::default();
        for (step, random) in steps {
            let Some(input) = world.input(step) else { continue };
            let (mut effects, next) = (Vec::new(), core.next);
            core.handle(input, StepContext { now: world.now, random }, &mut effects);
            for effect in effects {
                if let Effect::End(connection) = &effect
                    && core.stopping.is_none()
                    // The next connection may be abandoned before it is promoted.
                    && next != Some(*connection)
                {
                    prop_assert!(world.serving.iter().all(|(on, _)| on != connection), "{connection:?}: {:?}", world.serving);
                }
                world.perform(effect);
            }
            if world.done {
                break;
            }
        }
    }

    #[test]
    fn slots_calls_and_connections_are_not_reused_and_timers_advance(
        steps in prop::collection::vec((step(), 0.0..1.0f64), 1..80),
    ) {
        let mut core = a_core();
        let mut world = World::default();
        for (step, random) in steps {
            let Some(input) = world.input(step) else { continue };
            let mut effects = Vec::new();
            core.handle(input, StepContext { now: world.now, random }, &mut effects);
            effects.into_iter().for_each(|effect| world.perform(effect));
            // A tick handles everything that is due, so the next wake-up must be in the future.
            let mut effects = Vec::new();
            core.handle(Input::Tick, StepContext { now: world.now, random }, &mut effects);
            effects.into_iter().for_each(|effect| world.perform(effect));
            prop_assert!(core.wake_at().is_none_or(|at| at > world.now), "wake-up {:?} is not in the future at {:?}", core.wake_at(), world.now);
            prop_assert!(core.connections.len() <= 4, "too many connections: {}", core.connections.len());
            if world.done {
                break;
            }
            let asleep = core.wake_at().is_none() && core.connections.values().all(|connection| connection.timeout().is_some());
            prop_assert!(!asleep, "state machine stalled with no wake-up scheduled");
        }
    }
}
