//! Fuzzes the device protocol. A misbehaving agent sends well-formed frames on two connections,
//! referring to its own calls, other devices' calls and calls that do not exist.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use rollcall_proto::device::{
    self, AttachRequest, attach_request::Frame as Up, attach_response::Frame as Down,
};
use rollcall_router::{DeviceConnection, IncomingFrame, OutgoingFrame, OutgoingFrames, Router};
use tokio::time::{sleep, timeout};

use super::{
    script::Script,
    stage::{BYSTANDER, FuzzEnvironment, STEPS, play},
};
use crate::testbed::{agent::incoming, registrar::FakeRegistrar};

/// The idle time after which all pending frames are assumed to have been received.
const IDLE_TIMEOUT: Duration = Duration::from_millis(1);
/// Maximum number of frames read per step, so that an endless stream cannot block the run.
const MAX_READS: usize = 256;

/// Runs the fuzz input `bytes` as an agent against a complete router. Returns the number of calls
/// that the agent received.
pub(crate) fn device_stream(bytes: &[u8]) -> usize {
    play(async |stage: &mut FuzzEnvironment| {
        let mut script = Script::new(bytes);
        let mut fuzzed_agent = FuzzedAgent::new(stage.router(), &mut script).await;
        for _ in 0..STEPS {
            if script.is_over() {
                break;
            }
            fuzzed_agent.step(&mut script, stage).await;
        }
        fuzzed_agent.calls.len()
    })
}

struct Line {
    connection: DeviceConnection,
    outgoing: OutgoingFrames,
    /// Frames to be delivered in one batch with the next frame.
    held_back: Vec<IncomingFrame>,
}

impl Line {
    /// Opens a connection and usually sends `Hello`, without which the node rejects all other
    /// frames.
    async fn open(router: &Router<FakeRegistrar>, script: &mut Script<'_>) -> Self {
        let (mut connection, outgoing) = router.connect("192.0.2.66:6666".to_owned());
        if !script.rarely() {
            let mut greeting = vec![incoming(&AttachRequest { slot: 0, frame: Some(hello(script)) })];
            let _ = connection.received(&mut greeting).await;
        }
        Self { connection, outgoing, held_back: Vec::new() }
    }
}

fn hello(script: &mut Script<'_>) -> Up {
    let protocol_min = u32::from(script.rarely()) * 2;
    let (agent, credit) = (script.name(), script.flag());
    // Derive the window from `agent` instead of consuming more input, so that the saved corpus
    // still decodes to the same frames.
    let window_bytes = if agent.len() % 2 == 0 { u32::MAX } else { 0 };
    Up::Hello(device::Hello {
        protocol_min,
        protocol_max: 1,
        agent,
        credit,
        window_bytes,
        heartbeat_interval: None,
        streams: credit,
        resends: credit,
        acks: credit,
    })
}

/// The misbehaving agent's state.
struct FuzzedAgent {
    lines: [Line; 2],
    calls: Vec<device::Call>,
    attached: Vec<device::Attached>,
    /// Number of attaches sent so far.
    attaches: u64,
}

impl FuzzedAgent {
    async fn new(router: &Router<FakeRegistrar>, script: &mut Script<'_>) -> Self {
        let lines = [Line::open(router, script).await, Line::open(router, script).await];
        Self { lines, calls: Vec::new(), attached: Vec::new(), attaches: 0 }
    }

    /// Runs one step. The first bit of its input selects the connection.
    async fn step(&mut self, script: &mut Script<'_>, stage: &mut FuzzEnvironment) {
        let byte = script.byte();
        let at = usize::from(byte % 2);
        match (byte / 2) % 64 {
            0..=9 => self.read_frames(at).await,
            10..=19 => stage.call(script),
            20 | 21 => sleep(script.pause()).await,
            22 => {
                if script.flag() {
                    self.lines[at].connection.closed_by_agent();
                }
                self.lines[at] = Line::open(stage.router(), script).await;
            }
            kind => {
                let Some(request) = self.request(kind, script) else { return };
                let (line, then) = (&mut self.lines[at], script.one_of(8));
                line.held_back.push(incoming(&request));
                if then == 0 {
                    // Batch this frame with the next one.
                    return;
                }
                let goes_on = line.connection.received(&mut line.held_back).await.is_continue();
                if then > 1 {
                    self.read_frames(at).await;
                }
                if !goes_on {
                    self.lines[at] = Line::open(stage.router(), script).await;
                }
            }
        }
    }

    async fn read_frames(&mut self, at: usize) {
        for _ in 0..MAX_READS {
            let next = timeout(IDLE_TIMEOUT, self.lines[at].outgoing.recv()).await;
            match next.ok().flatten().map(OutgoingFrame::into_message).and_then(|response| response.frame) {
                Some(Down::Call(call)) => self.calls.push(*call),
                Some(Down::Attached(attached)) => self.attached.push(attached),
                Some(_) => {}
                None => return,
            }
        }
    }

    fn request(&mut self, kind: u8, script: &mut Script<'_>) -> Option<AttachRequest> {
        let frame = match kind {
            23..=30 => Up::Attach(self.attach(script)),
            31 => {
                Up::Update(device::Update { update_number: script.number(), profile: Some(profile(script)) })
            }
            32 => Up::Detach(device::Detach { reason: script.name() }),
            33..=43 => Up::Result(Box::new(self.result(script))),
            44..=49 => {
                let (tag, data) = (self.tag(script), script.payload());
                Up::Chunk(device::Chunk { tag, data, last: script.flag() })
            }
            50..=52 => {
                Up::Credit(device::Credit { tag: self.tag(script), bytes: script.number(), messages: 0 })
            }
            53..=55 => Up::Cancelled(device::Cancelled {
                tag: self.tag(script),
                executed: script.flag(),
                token: self.token(script),
            }),
            56..=58 => Up::Refused(device::Refused {
                tag: self.tag(script),
                reason: script.number() as i32,
                message: script.name(),
            }),
            59 | 60 => Up::Pong(device::Pong { number: script.number() }),
            61 => match script.byte() {
                0..=119 => Up::Credentials(device::Credentials { token: script.name() }),
                120..=179 => Up::Event(device::Event {
                    name: script.name(),
                    payload: script.payload(),
                    content_type: script.name(),
                    number: script.number(),
                    gap: script.byte() < 32,
                }),
                180..=239 => Up::Started(device::Started { tag: script.number() }),
                _ => hello(script),
            },
            _ => {
                let request = AttachRequest::decode(script.raw()).ok()?;
                let speaks_for_another =
                    matches!(&request.frame, Some(Up::Attach(attach)) if attach.device_id == BYSTANDER);
                return (request.frame.is_some() && !speaks_for_another).then_some(request);
            }
        };
        // Usually address each of the two devices by its correct slot.
        let slot = match &frame {
            Up::Attach(attach) if attach.device_id == "a" => 1,
            Up::Attach(_) => 2,
            _ => script.usual(2) as u32,
        };
        Some(AttachRequest { slot, frame: Some(frame) })
    }

    fn attach(&mut self, script: &mut Script<'_>) -> device::Attach {
        let previous = self.attached.iter().nth_back(script.one_of(4)).cloned().unwrap_or_default();
        self.attaches += 1;
        device::Attach {
            namespace: if script.rarely() { script.name() } else { String::new() },
            device_id: script.name(),
            instance: script.usual(2),
            attach_number: if script.rarely() { script.number() } else { self.attaches },
            profile: Some(profile(script)),
            cluster_id: previous.cluster_id,
            newest_epoch: previous.epoch,
            resume_token: previous.resume_token,
            running: self.tokens(script),
            finished: self.tokens(script),
            gone: self.tokens(script),
            lists_all: script.flag(),
            stopping: false,
        }
    }

    fn result(&self, script: &mut Script<'_>) -> device::Result {
        let payload = script.payload();
        device::Result {
            tag: self.tag(script),
            token: self.token(script),
            epoch: self.call(script).map_or(0, |call| call.epoch),
            payload_bytes: script.declared_length(&payload),
            payload,
            error: script
                .flag()
                .then(|| device::HandlerError { message: script.name(), ..Default::default() }),
            ..Default::default()
        }
    }

    /// Picks one of the most recently received calls.
    fn call(&self, script: &mut Script<'_>) -> Option<&device::Call> {
        self.calls.iter().nth_back(script.one_of(4))
    }

    fn tag(&self, script: &mut Script<'_>) -> u64 {
        match script.one_of(16) {
            0..=2 => 0,
            3 => script.number(),
            _ => self.call(script).map_or(0, |call| call.tag),
        }
    }

    fn token(&self, script: &mut Script<'_>) -> Bytes {
        match script.one_of(16) {
            0 => Bytes::copy_from_slice(script.raw()),
            _ => self.call(script).map(|call| call.token.clone()).unwrap_or_default(),
        }
    }

    fn tokens(&self, script: &mut Script<'_>) -> Vec<Bytes> {
        (0..script.one_of(4)).map(|_| self.token(script)).collect()
    }
}

fn profile(script: &mut Script<'_>) -> device::Profile {
    let groups = (0..script.one_of(2)).map(|_| script.name()).chain(["g".to_owned()]).collect();
    let labels = if script.flag() { [("site".to_owned(), script.name())].into() } else { Default::default() };
    device::Profile {
        groups,
        labels,
        actions: vec!["echo".to_owned()],
        capacity: script.usual(3) as u32,
        ..Default::default()
    }
}
