//! Calls on a link while the data in transit on one of its connections is delayed or lost.

use std::{
    io,
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use rollcall_registry::model::ids::NodeId;
use rollcall_router::{Call, Outcome, Reason, limits};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::watch,
    time::{sleep, timeout},
};

use crate::testbed::{
    Cluster,
    agent::Agent,
    call_to, call_within,
    pending_call::{PendingCall, failure, invoke, reply},
    wait_until,
};

/// The bytes at which a connection stops.
const MARKER: [u8; 16] = [0xEE; 16];
const LARGE_BYTES: usize = 200_000;
const LONG: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Gate {
    /// The next connection that carries [`MARKER`] stops before it.
    Armed,
    /// One direction of one connection is stopped.
    Holding,
    Open,
    /// Like `Open`, followed by `Armed`.
    Rearmed,
    /// The stopped connection is closed.
    CutHeld,
    /// All other connections are closed.
    CutOthers,
    /// The stopped connection continues, and all others are closed.
    OnlyHeld,
}

/// Two nodes, of which the second holds the device `d`, and the gate in their connections.
struct Setup {
    cluster: Cluster,
    agent: Agent,
    gate: watch::Sender<Gate>,
    /// The number of connections that have been opened.
    connections: Arc<AtomicUsize>,
}

impl Setup {
    async fn start(links: usize) -> Self {
        let gate = watch::Sender::new(Gate::Armed);
        let connections = Arc::default();
        let route = |server| {
            proxy(server, gate.clone(), Arc::clone(&connections)).expect("failed to start the proxy")
        };
        let cluster = Cluster::routed(2, |config| config.links_per_peer = links, route).await;
        let agent = Agent::attached(cluster.router(2), "d", 8).await;
        Self { cluster, agent, gate, connections }
    }

    fn call(&self, payload: Bytes) -> PendingCall {
        invoke(self.cluster.router(1), Call { payload, ..call_within("d", LONG) })
    }

    async fn await_holding(&self) {
        wait_until("a connection stops", || *self.gate.borrow() == Gate::Holding).await;
    }

    /// Makes a call whose large reply stops just before its end.
    async fn held_reply(&mut self) -> PendingCall {
        self.held_reply_to(call_within("d", LONG)).await
    }

    async fn held_reply_to(&mut self, call: Call) -> PendingCall {
        let large = invoke(self.cluster.router(1), call);
        let call = self.agent.next_call().await;
        self.agent.answer(1, &call, marked()).await;
        self.await_holding().await;
        large
    }

    /// Asserts that a small call and its reply get through.
    async fn echo(&mut self) {
        let payload = Bytes::from_static(b"small");
        let pending = invoke(self.cluster.router(1), Call { payload: payload.clone(), ..call_to("d") });
        let call = timeout(limits::LINK_DEAD, self.agent.next_call()).await.expect("the call is held up");
        self.agent.answer(1, &call, call.payload.clone()).await;
        assert!(reply(pending).await.payload == payload, "the payload has changed");
    }
}

fn is_up(cluster: &Cluster) -> bool {
    cluster.router(1).link(NodeId(2)).is_some_and(|link| link.up)
}

/// Returns a large payload that ends with the marker.
fn marked() -> Bytes {
    [&vec![7; LARGE_BYTES][..], &MARKER, &MARKER].concat().into()
}

fn proxy(
    server: SocketAddr,
    gate: watch::Sender<Gate>,
    connections: Arc<AtomicUsize>,
) -> io::Result<SocketAddr> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    listener.set_nonblocking(true)?;
    let (address, listener) = (listener.local_addr()?, TcpListener::from_std(listener)?);
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            connections.fetch_add(1, Relaxed);
            tokio::spawn(serve(client, server, gate.clone()));
        }
    });
    Ok(address)
}

async fn serve(mut client: TcpStream, server: SocketAddr, gate: watch::Sender<Gate>) -> io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
    let (is_held, mut changes) = (watch::Sender::new(false), gate.subscribe());
    let cut = changes.wait_for(|gate| match gate {
        Gate::CutHeld => *is_held.borrow(),
        Gate::CutOthers | Gate::OnlyHeld => !*is_held.borrow(),
        _ => false,
    });
    // A failure of one direction does not discard the data that the other one holds.
    let both = futures::future::join(
        forward(from_client, to_server, &gate, &is_held),
        forward(from_server, to_client, &gate, &is_held),
    );
    tokio::select! {
        _ = cut => Ok(()),
        (up, down) = both => up.and(down),
    }
}

async fn forward(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    gate: &watch::Sender<Gate>,
    is_held: &watch::Sender<bool>,
) -> io::Result<()> {
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0 {
            return to.shutdown().await;
        }
        let data = &buffer[..length];
        let is_armed = matches!(*gate.borrow(), Gate::Armed | Gate::Rearmed);
        if is_armed && data.windows(MARKER.len()).any(|window| window == MARKER) {
            is_held.send_replace(true);
            gate.send_replace(Gate::Holding);
            let continues = |gate: &Gate| matches!(gate, Gate::Open | Gate::Rearmed | Gate::OnlyHeld);
            let _ = gate.subscribe().wait_for(continues).await;
        }
        to.write_all(data).await?;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_calls_pass_a_large_reply_that_is_in_transit() {
    let mut setup = Setup::start(1).await;
    let earlier = setup.call(Bytes::new());
    let running = setup.agent.next_call().await;
    let large = setup.held_reply().await;

    setup.agent.answer(1, &running, "small".into()).await;
    assert_eq!(reply(earlier).await.payload, "small");
    sleep(limits::LINK_DEAD + limits::LINK_SILENT).await;
    setup.echo().await;
    assert!(!large.is_finished(), "the large reply should still be in transit");
    setup.gate.send_replace(Gate::Open);
    assert!(reply(large).await.payload == marked(), "the payload has changed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_calls_pass_a_large_request_that_is_in_transit() {
    let mut setup = Setup::start(1).await;
    let large = setup.call(marked());
    setup.await_holding().await;
    setup.echo().await;
    setup.gate.send_replace(Gate::Open);
    let call = setup.agent.next_call().await;
    assert!(call.payload == marked(), "the payload has changed");
    setup.agent.answer(1, &call, Bytes::new()).await;
    reply(large).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_avoid_a_stalled_bulk_lane() {
    let mut setup = Setup::start(2).await;
    let large = setup.held_reply().await;
    sleep(limits::LANE_SILENT + limits::BULK_LANE_KEEPALIVE).await;
    let next = setup.call(Bytes::new());
    let call = setup.agent.next_call().await;
    setup.agent.answer(1, &call, vec![7; LARGE_BYTES].into()).await;
    reply(next).await;
    setup.gate.send_replace(Gate::Open);
    reply(large).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn link_is_dialled_again_if_its_bulk_lane_stalls_or_closes() {
    let recovers = async |gate| {
        let setup = Setup::start(1).await;
        let payload = [&marked()[..], &vec![7; 8 << 20]].concat().into();
        let large = setup.call(payload);
        setup.await_holding().await;
        let _echo = setup.agent.echo();
        setup.gate.send_replace(gate);
        let lost = failure(large).await;
        assert_ne!(lost.reason, Reason::Deadline);
        assert_eq!(lost.outcome, Outcome::NotExecuted);
        wait_until("the link is up again", || is_up(&setup.cluster)).await;
        reply(invoke(setup.cluster.router(1), Call { payload: vec![7; LARGE_BYTES].into(), ..call_to("d") }))
            .await;
    };
    tokio::join!(recovers(Gate::Holding), recovers(Gate::CutHeld));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_reply_in_transit_arrives_after_the_main_lane_has_closed() {
    let mut setup = Setup::start(1).await;
    let large = setup.held_reply().await;
    setup.gate.send_replace(Gate::CutOthers);
    wait_until("the link is down", || !is_up(&setup.cluster)).await;
    // Without other connections, the reply cannot arrive as a late result.
    setup.gate.send_replace(Gate::OnlyHeld);
    assert!(reply(large).await.payload == marked(), "the payload has changed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_bulk_lane_keeps_its_link_open() {
    let Setup { cluster, agent, connections, .. } = Setup::start(1).await;
    let (_echo, opened) = (agent.echo(), connections.load(Relaxed));
    sleep(limits::LANE_DEAD + limits::LANE_SILENT).await;
    reply(invoke(cluster.router(1), Call { payload: vec![7; LARGE_BYTES].into(), ..call_to("d") })).await;
    assert_eq!(connections.load(Relaxed), opened, "a link was dialled again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drain_waits_for_a_large_reply_that_is_in_transit() {
    let mut setup = Setup::start(1).await;
    let large = setup.held_reply().await;
    setup.agent.finish();
    let mut drain = pin!(setup.cluster.router(2).drain(LONG));
    assert!(timeout(limits::DRAIN_SETTLE * 2, &mut drain).await.is_err(), "the drain has ended too early");
    setup.gate.send_replace(Gate::Open);
    reply(large).await;
    timeout(LONG / 2, drain).await.expect("the drain should end");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_reply_survives_the_loss_of_its_connection() {
    for call in [call_within("d", LONG), Call { device_id: None, ..call_within("d", LONG) }] {
        let mut setup = Setup::start(1).await;
        let large = setup.held_reply_to(call).await;
        setup.gate.send_replace(Gate::CutHeld);
        assert!(reply(large).await.payload == marked(), "the payload has changed");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoned_reply_is_not_sent_any_further() {
    let mut setup = Setup::start(1).await;
    let large = setup.call(Bytes::new());
    let call = setup.agent.next_call().await;
    // The second marker is beyond the data that can be in transit.
    setup.agent.answer(1, &call, [&marked()[..], &vec![7; 12 << 20], &marked()].concat().into()).await;
    setup.await_holding().await;
    large.abort();
    assert!(large.await.is_err());
    // The holder has seen the cancellation once a later call has completed.
    setup.echo().await;
    setup.gate.send_replace(Gate::Rearmed);
    // A drain ends when no reply is left, unless the second marker stops the connection.
    setup.agent.finish();
    setup.cluster.router(2).drain(LONG).await;
    assert_eq!(*setup.gate.borrow(), Gate::Rearmed);
}
