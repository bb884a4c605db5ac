//! Fuzzes the holder's end of a link. A misbehaving origin sends inconsistent payload lengths,
//! duplicate IDs, invalid durations and unsolicited results.

use std::{sync::Arc, time::Duration};

use futures::future::OptionFuture;
use parking_lot::Mutex;
use prost::Message;
use rollcall_proto::{
    device::attach_response::Frame as Down,
    peer::{
        AskCalls, CallFrame, CallToken, CancelForward, ForwardCall, ForwardReply, LinkAck, LinkBeat,
        LinkChunk, LinkRequest, LinkResponse, ReplayedAnswer, call_frame::Kind,
        link_service_client::LinkServiceClient, replayed_answer::Answer,
    },
};
use rollcall_registry::{Registrar, model::ids::DeviceKey};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Streaming};

use super::{
    script::Script,
    stage::{BYSTANDER, FuzzEnvironment, STEPS, play},
};
use crate::testbed::agent::Agent;

/// The idle time after which all pending packets are assumed to have been received.
const IDLE_TIMEOUT: Duration = Duration::from_millis(1);
/// Maximum number of packets read per step.
const MAX_READS: usize = 256;
/// A device that receives calls but never replies.
const MUTE: &str = "b";
/// The headers that identify the lanes of a link.
const MAIN_LANE: &str = "rollcall-main-lane";
pub(super) const BULK_LANE: &str = "rollcall-bulk-lane";

/// Runs the fuzz input `bytes` as an origin against a complete router. Returns the number of calls
/// that reached a device.
pub(crate) fn inbound_link(bytes: &[u8]) -> usize {
    play(async |stage: &mut FuzzEnvironment| {
        let mut script = Script::new(bytes);
        let tokens = Arc::new(Mutex::new(Vec::new()));
        let mute = tokio::spawn(listen(Agent::attached(stage.router(), MUTE, 3).await, Arc::clone(&tokens)));
        let mut origin = Origin::open(stage, 0, true).await;
        for number in 0..STEPS {
            if script.is_over() {
                break;
            }
            let (step, is_bulk) = script.step();
            match step {
                0..=2 => origin.lane(is_bulk).read_packets().await,
                3..=5 => stage.call(&mut script),
                6 | 7 => sleep(script.pause()).await,
                // IDs repeat, so that a lane also joins a link that has one already.
                8 => origin = Origin::open(stage, number as u64 / 4, is_bulk).await,
                9 => {
                    if let Ok(packet) = LinkRequest::decode(script.raw()) {
                        origin.send_packet(is_bulk, packet, stage).await;
                    }
                }
                _ => {
                    let frame = |script: &mut Script<'_>| frame(script, stage, &tokens.lock());
                    let frames = (0..=script.one_of(3)).map(|_| frame(&mut script)).collect();
                    let packet = LinkRequest { frames, made_at_ms: script.number() };
                    origin.send_packet(is_bulk, packet, stage).await;
                }
            }
        }
        mute.abort();
        tokens.lock().len()
    })
}

/// Records the token of each call and responds only to pings.
async fn listen(mut agent: Agent, tokens: Arc<Mutex<Vec<CallToken>>>) {
    while let Some(response) = agent.next_frame().await {
        if let Some(Down::Call(call)) = response.frame {
            tokens.lock().push(named(&call.token));
        }
    }
}

/// Decodes a call token as a device receives it.
pub(super) fn named(token: &[u8]) -> CallToken {
    let number = |at: usize| {
        let part = token.get(at..at + 8).and_then(|part| part.try_into().ok());
        part.map(u64::from_be_bytes).unwrap_or_default()
    };
    CallToken { origin: number(0), incarnation: number(8), call: number(16) }
}

/// The origin's end of one link.
struct Origin {
    id: u64,
    main: Lane,
    /// `None` if the origin never opens it.
    bulk: Option<Lane>,
}

impl Origin {
    async fn open(stage: &FuzzEnvironment, id: u64, opens_bulk_lane: bool) -> Self {
        let main = Lane::open(stage, MAIN_LANE, id).await;
        let bulk = OptionFuture::from(opens_bulk_lane.then(|| Lane::open(stage, BULK_LANE, id))).await;
        Self { id, main, bulk }
    }

    fn lane(&mut self, is_bulk: bool) -> &mut Lane {
        self.bulk.as_mut().filter(|_| is_bulk).unwrap_or(&mut self.main)
    }

    /// Sends a packet, or opens a new link if the router has closed this one.
    async fn send_packet(&mut self, is_bulk: bool, packet: LinkRequest, stage: &FuzzEnvironment) {
        if self.lane(is_bulk).packets.send(packet).await.is_err() {
            *self = Self::open(stage, self.id, self.bulk.is_some()).await;
        }
    }
}

struct Lane {
    packets: mpsc::Sender<LinkRequest>,
    answers: Streaming<LinkResponse>,
}

impl Lane {
    async fn open(stage: &FuzzEnvironment, header: &'static str, id: u64) -> Self {
        let cluster =
            stage.cluster.registrar(1).view().cluster_id().expect("cluster ID should be set").to_string();
        let (packets, sent) = mpsc::channel(64);
        let mut request = Request::new(ReceiverStream::new(sent));
        for (name, value) in [
            ("rollcall-cluster-id", cluster.as_str()),
            ("rollcall-source-id", "2"),
            ("rollcall-target-id", "1"),
        ] {
            request.metadata_mut().insert(name, value.parse().expect("metadata value should be valid"));
        }
        request.metadata_mut().insert(header, id.into());
        // There is no network connection, but frames are still encoded and decoded.
        let opened = LinkServiceClient::new(stage.router().link_service()).link(request).await;
        Self { packets, answers: opened.expect("failed to open the link").into_inner() }
    }

    async fn read_packets(&mut self) {
        for _ in 0..MAX_READS {
            if !matches!(timeout(IDLE_TIMEOUT, self.answers.message()).await, Ok(Ok(Some(_)))) {
                return;
            }
        }
    }
}

fn frame(script: &mut Script<'_>, stage: &FuzzEnvironment, tokens: &[CallToken]) -> CallFrame {
    let kind = match script.one_of(16) {
        0..=4 => Kind::Call(Box::new(call(script, stage))),
        5 | 6 => Kind::Chunk(chunk(script)),
        7 => Kind::CreditBytes(script.number()),
        8 | 9 => Kind::Cancel(CancelForward { deadline: script.flag(), answered: script.flag() }),
        10 => Kind::Beat(LinkBeat { number: script.number(), ..Default::default() }),
        11 | 12 => Kind::Replay(replay(script, stage, tokens)),
        13 => Kind::ReplayChunk(chunk(script)),
        15 if script.flag() => Kind::Probe(script.number() as u32),
        15 => Kind::Ack(LinkAck { number: script.number() as u32, clock_us: script.number() }),
        _ => {
            let (device, epoch) = device(script, stage);
            Kind::Ask(AskCalls {
                namespace: "default".to_owned(),
                device_id: device.to_owned(),
                epoch,
                former_epoch: script.number(),
                tokens: (0..script.one_of(4)).map(|_| token(script, tokens)).collect(),
                doubted: script.flag(),
                confirm: script.flag(),
            })
        }
    };
    CallFrame { call_id: script.number(), kind: Some(kind) }
}

fn chunk(script: &mut Script<'_>) -> LinkChunk {
    LinkChunk { data: script.payload(), last: script.flag() }
}

/// Picks a device and, usually, its correct epoch.
fn device(script: &mut Script<'_>, stage: &FuzzEnvironment) -> (&'static str, u64) {
    let device = [BYSTANDER, MUTE, "nobody", ""][script.one_of(4)];
    let known = stage.cluster.registrar(1).view().device(&DeviceKey::new("", device));
    let session = known.and_then(|known| known.session);
    let epoch = session.filter(|_| script.byte() < 200).map(|session| session.epoch.0);
    (device, epoch.unwrap_or_else(|| script.number()))
}

fn token(script: &mut Script<'_>, tokens: &[CallToken]) -> CallToken {
    let known = tokens.iter().nth_back(script.one_of(4)).copied();
    known.unwrap_or_else(|| CallToken {
        origin: script.number(),
        incarnation: script.number(),
        call: script.number(),
    })
}

fn call(script: &mut Script<'_>, stage: &FuzzEnvironment) -> ForwardCall {
    let (device, epoch) = device(script, stage);
    let (payload, seconds) = (script.payload(), script.one_of(4) as i64);
    ForwardCall {
        token: Some(token(script, &[])),
        namespace: "default".to_owned(),
        group: "g".to_owned(),
        action: if script.byte() < 230 { "echo".to_owned() } else { script.name() },
        device_id: device.to_owned(),
        epoch,
        route_index: script.number(),
        remaining: match seconds {
            0 => script.declared_duration(),
            _ => Some(prost_types::Duration { seconds, nanos: 0 }),
        },
        payload_bytes: script.declared_length(&payload),
        payload,
        request_id: script.name(),
        idempotent: script.flag(),
        may_queue: script.flag(),
        ..Default::default()
    }
}

fn replay(script: &mut Script<'_>, stage: &FuzzEnvironment, tokens: &[CallToken]) -> ReplayedAnswer {
    let (device, epoch) = device(script, stage);
    let answer = if script.flag() {
        Answer::Reply(reply(script))
    } else {
        Answer::Failure(rollcall_proto::api::Failure {
            reason: script.number() as i32,
            outcome: script.number() as i32,
            retry_after: script.declared_duration(),
            ..Default::default()
        })
    };
    ReplayedAnswer {
        token: Some(token(script, tokens)),
        namespace: "default".to_owned(),
        device_id: device.to_owned(),
        epoch,
        answer: Some(answer),
    }
}

/// Generates a reply whose timings may be invalid.
pub(super) fn reply(script: &mut Script<'_>) -> ForwardReply {
    let payload = script.payload();
    ForwardReply {
        payload_bytes: script.declared_length(&payload),
        payload,
        device_id: script.name(),
        epoch: script.number(),
        queue: script.declared_duration(),
        write: script.declared_duration(),
        device: script.declared_duration(),
        ..Default::default()
    }
}
