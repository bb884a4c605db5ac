//! Fuzzes the origin's end of a link. A misbehaving holder responds to the router's calls with both
//! valid and invalid frames. The router dials the holder, so this harness uses a real loopback
//! connection.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures::StreamExt;
use prost::Message;
use rollcall_proto::peer::{
    CallFrame, LinkAck, LinkBeat, LinkChunk, LinkRequest, LinkResponse, PickedDevice, ReplyFrame, call_frame,
    link_service_server::{LinkService, LinkServiceServer},
    reply_frame::Kind,
};
use rollcall_registry::{
    commands::{AdmitNode, ChangeKind, Command, NodeUp, OpenSession},
    model::{
        feature_level::FeatureLevel,
        ids::{
            AttachNumber, BootCounter, DeviceKey, InstanceId, NodeId, RegistrationCounter, StorageId,
            UnixMillis,
        },
        node::Addresses,
        profile::Profile,
    },
};
use tokio::{
    net::TcpListener,
    sync::mpsc,
    time::{pause, resume, sleep, timeout},
};
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Request, Response, Status, Streaming, transport::Server};

use super::{
    inbound_link::{BULK_LANE, reply},
    script::Script,
    stage::{FuzzEnvironment, STEPS, play},
};
use crate::testbed::wait_until;

/// The idle time after which all pending packets are assumed to have been received. It is long
/// because the paused clock advances while packets are in transit.
const IDLE_TIMEOUT: Duration = Duration::from_millis(100);
/// Time allowed for the router to read a packet.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of packets read per step.
const MAX_READS: usize = 16;
const HOLDER: NodeId = NodeId(2);

/// Runs the fuzz input `bytes` as a holder against a complete router. Returns the number of calls
/// received on the last link.
pub(crate) fn outbound_link(bytes: &[u8]) -> usize {
    play(async |stage: &mut FuzzEnvironment| {
        let mut script = Script::new(bytes);
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("failed to bind a loopback port");
        join(stage, listener.local_addr().expect("failed to get the local address"));
        let (opened, mut lanes) = mpsc::channel(8);
        let server = tokio::spawn(serve(listener, Holder { opened }));
        // With a paused clock, the dial would time out before the handshake completes.
        resume();
        let is_up = || stage.router().link(HOLDER).is_some_and(|link| link.up);
        wait_until("the link is up", is_up).await;
        pause();
        let mut link = Link::default();
        for _ in 0..STEPS {
            while let Ok(lane) = lanes.try_recv() {
                link.replace(lane);
            }
            if script.is_over() {
                break;
            }
            let (step, is_bulk) = script.step();
            match step {
                0..=5 => link.read_packets(is_bulk).await,
                6..=13 => stage.call(&mut script),
                14 => sleep(script.pause()).await,
                15 => {
                    if let Ok(packet) = LinkResponse::decode(script.raw()) {
                        link.send_packet(is_bulk, packet).await;
                    }
                }
                _ => {
                    let frames = (0..=script.one_of(3)).map(|_| link.frame(&mut script)).collect();
                    link.send_packet(is_bulk, LinkResponse { frames }).await;
                }
            }
        }
        server.abort();
        link.received_ids.len()
    })
}

/// Registers the holder at `address`, with sessions for the devices that will be called.
fn join(stage: &FuzzEnvironment, address: SocketAddr) {
    let log = &stage.cluster.log;
    let addresses = Addresses { peer: address.to_string(), ..Addresses::default() };
    let (storage, feature_level) = (StorageId(2), FeatureLevel::NEWEST);
    let admit = AdmitNode { name: "n2".into(), storage, addresses: addresses.clone(), feature_level };
    log.append(Command::AdmitNode(admit));
    log.append(Command::NodeUp(NodeUp {
        node: HOLDER,
        storage,
        boot: BootCounter(1),
        registration: RegistrationCounter(1),
        addresses,
        version: "test".into(),
        at: UnixMillis(0),
        feature_level,
    }));
    for device in ["a", "b"] {
        let open = OpenSession {
            instance: InstanceId(1),
            attach_number: AttachNumber(1),
            profile: Arc::new(Profile::new(["g"], [("", ""); 0], ["echo"], 4)),
            remote_addr: "192.0.2.66:6666".into(),
            only_if: None,
        };
        log.change(HOLDER, DeviceKey::new("", device), ChangeKind::Open(open));
    }
}

async fn serve(listener: TcpListener, holder: Holder) {
    // Lingering connections from thousands of runs would exhaust the machine's ports.
    let incoming = TcpListenerStream::new(listener).map(|accepted| {
        let connection = accepted?;
        connection.set_zero_linger()?;
        std::io::Result::Ok(connection)
    });
    let served = Server::builder().add_service(LinkServiceServer::new(holder));
    served.serve_with_incoming(incoming).await.expect("link server failed");
}

struct Holder {
    opened: mpsc::Sender<Lane>,
}

#[tonic::async_trait]
impl LinkService for Holder {
    type LinkStream = ReceiverStream<Result<LinkResponse, Status>>;

    async fn link(
        &self,
        request: Request<Streaming<LinkRequest>>,
    ) -> Result<Response<Self::LinkStream>, Status> {
        let (answers, sent) = mpsc::channel(64);
        let is_bulk = request.metadata().contains_key(BULK_LANE);
        let lane = Lane { is_bulk, calls: request.into_inner(), answers };
        self.opened.send(lane).await.map_err(|_| Status::unavailable("the fuzz run has ended"))?;
        Ok(Response::new(ReceiverStream::new(sent)))
    }
}

struct Lane {
    is_bulk: bool,
    calls: Streaming<LinkRequest>,
    answers: mpsc::Sender<Result<LinkResponse, Status>>,
}

/// The holder's end of the latest link.
#[derive(Default)]
struct Link {
    main: Option<Lane>,
    bulk: Option<Lane>,
    /// IDs of the calls received so far.
    received_ids: Vec<u64>,
}

impl Link {
    fn replace(&mut self, lane: Lane) {
        if lane.is_bulk {
            self.bulk = Some(lane);
        } else {
            self.main = Some(lane);
            self.received_ids.clear();
        }
    }

    fn lane(&mut self, is_bulk: bool) -> &mut Lane {
        self.bulk.as_mut().filter(|_| is_bulk).or(self.main.as_mut()).expect("router should have dialled")
    }

    async fn read_packets(&mut self, is_bulk: bool) {
        for _ in 0..MAX_READS {
            let next = timeout(IDLE_TIMEOUT, self.lane(is_bulk).calls.message());
            let Ok(Ok(Some(packet))) = next.await else { return };
            for CallFrame { call_id, kind } in packet.frames {
                match kind {
                    Some(call_frame::Kind::Call(_)) => self.received_ids.push(call_id),
                    Some(call_frame::Kind::Beat(beat)) => {
                        let kind = Some(Kind::Beat(beat));
                        let beat = ReplyFrame { call_id, kind, ..Default::default() };
                        self.send_packet(is_bulk, LinkResponse { frames: vec![beat] }).await;
                    }
                    _ => {}
                }
            }
        }
    }

    /// Sends a packet. It is lost if the router has closed the link, in which case the router
    /// redials.
    async fn send_packet(&mut self, is_bulk: bool, packet: LinkResponse) {
        let _ = timeout(SEND_TIMEOUT, self.lane(is_bulk).answers.send(Ok(packet))).await;
    }

    fn frame(&self, script: &mut Script<'_>) -> ReplyFrame {
        let received_ids = self.received_ids.iter().nth_back(script.one_of(4)).copied();
        let call_id = received_ids.filter(|_| script.byte() < 230).unwrap_or_else(|| script.number());
        let kind = match script.one_of(16) {
            0..=5 => Kind::Reply(Box::new(reply(script))),
            6..=9 => Kind::Chunk(LinkChunk { data: script.payload(), last: script.flag() }),
            10 => Kind::CreditBytes(script.number()),
            11 | 12 => Kind::Failure(Box::new(rollcall_proto::api::Failure {
                reason: script.number() as i32,
                outcome: script.number() as i32,
                retry_after: script.declared_duration(),
                ..Default::default()
            })),
            13 => Kind::Beat(LinkBeat {
                number: script.number(),
                in_flight: script.number(),
                pressure_percent: script.number() as u32,
            }),
            15 if script.flag() => Kind::Probe(script.number() as u32),
            15 => Kind::Ack(LinkAck { number: script.number() as u32, clock_us: script.number() }),
            _ => Kind::Picked(PickedDevice {
                device_id: script.name(),
                epoch: script.number(),
                instance: script.number(),
            }),
        };
        let group_calls = script.flag().then(|| script.number());
        // The list belongs in heartbeats. In other frames, it bypasses the fast parser.
        let has_list = matches!(kind, Kind::Beat(_)) || group_calls == Some(0);
        let delivered_calls = if has_list { vec![0, call_id] } else { Vec::new() };
        ReplyFrame { call_id, kind: Some(kind), group_calls, delivered_calls, refusal: None }
    }
}
