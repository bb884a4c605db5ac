//! Reconnects, resumes, disables and takes over devices at random on several threads, and then calls
//! each of them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use rand::{Rng, SeedableRng, rngs::StdRng};
use rollcall_proto::device::{self, attach_request::Frame as Up, attach_response::Frame as Down};
use rollcall_registry::Registrar;
use tokio::time::Instant;

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    call_within,
    pending_call::{invoke, reply},
};

const NODES: u64 = 2;
const CONTROLLERS: u64 = 4;
/// Many devices on one connection widen the races, because the loss of the connection takes a while.
const DEVICES: u32 = 50;

/// An agent process with many devices on one connection.
struct Controller {
    cluster: Arc<Cluster>,
    number: u64,
    random: StdRng,
    node: u64,
    instance: u64,
    attach_number: u64,
    /// The latest session of each device.
    sessions: Vec<device::Attached>,
    /// The number of resumes of all controllers.
    resumes: Arc<AtomicU64>,
    accepted_at: Instant,
}

impl Controller {
    fn device(&self, slot: u32) -> String {
        format!("c{}-{slot}", self.number)
    }

    /// Attaches all devices over a new connection, while another thread drops the connection `old`.
    /// Returns the new connection, and whether all attaches were accepted.
    async fn reconnect(&mut self, old: Option<Agent>) -> (Agent, bool) {
        let mut agent = Agent::connect(self.cluster.router(self.node)).await;
        let drop_before = self.random.random_range(1..=DEVICES);
        let mut old = old;
        for slot in 1..=DEVICES {
            if let Some(old) = old.take_if(|_| slot == drop_before) {
                let is_graceful = self.random.random_ratio(1, 20);
                tokio::task::spawn_blocking(move || if is_graceful { old.finish() } else { drop(old) });
            }
            self.attach_number += 1;
            let previous = &self.sessions[slot as usize - 1];
            let attach = device::Attach {
                cluster_id: previous.cluster_id.clone(),
                newest_epoch: previous.epoch,
                resume_token: previous.resume_token.clone(),
                lists_all: true,
                ..attach(&self.device(slot), self.instance, self.attach_number, profile(1))
            };
            let _ = agent.send(slot, Up::Attach(attach)).await;
        }
        let mut refusal = None;
        let mut pending: Vec<u32> = (1..=DEVICES).collect();
        while !pending.is_empty() {
            let response = agent.next_frame().await.expect("connection should stay open");
            match response.frame {
                Some(Down::Attached(attached)) => {
                    self.resumes.fetch_add(attached.resumed.into(), Ordering::Relaxed);
                    self.sessions[response.slot as usize - 1] = attached;
                }
                Some(Down::AttachRefused(refused)) => refusal = Some(refused),
                // An unanswered call would use the device's capacity for as long as the connection lasts.
                Some(Down::Call(call)) => {
                    agent.answer(response.slot, &call, call.payload.clone()).await;
                    continue;
                }
                _ => continue,
            }
            pending.retain(|slot| *slot != response.slot);
        }
        match &refusal {
            // A loaded node sheds attaches, and repeated takeovers are held back.
            Some(refused) if refused.retry_after.is_some() => {
                assert!(self.accepted_at.elapsed() < Duration::from_secs(180), "no progress: {refused:?}");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            Some(_) | None => self.accepted_at = Instant::now(),
        }
        (agent, refusal.is_none())
    }

    /// Reconnects under random faults until the cluster has resumed `goal` sessions, and then without
    /// faults until all devices are attached.
    async fn run(mut self, goal: u64) -> (Self, Agent) {
        let mut agent = None;
        let deadline = Instant::now() + Duration::from_secs(60) + Duration::from_millis(5 * goal);
        while self.resumes.load(Ordering::Relaxed) < goal {
            assert!(Instant::now() < deadline, "only {:?} sessions were resumed", self.resumes);
            match self.random.random_range(0..100) {
                0 => self.node = self.random.random_range(1..=NODES),
                // Another process takes all devices over.
                1 => self.instance += 1,
                _ => {}
            }
            let slot = self.random.random_range(1..=DEVICES);
            let (cluster, device) = (Arc::clone(&self.cluster), self.device(slot));
            let (is_disabled, calls_from) =
                (self.random.random_ratio(1, 2), self.random.random_range(1..=NODES));
            let call = invoke(cluster.router(calls_from), call_within(&device, Duration::from_millis(20)));
            let administrator = tokio::task::spawn_blocking(move || {
                if is_disabled {
                    cluster.disable(&device);
                    cluster.enable(&device);
                }
            });
            agent = Some(self.reconnect(agent).await.0);
            administrator.await.expect("administrator should not panic");
            call.abort();
        }
        loop {
            match self.reconnect(agent).await {
                (agent, true) => return (self, agent),
                (incomplete, false) => agent = Some(incomplete),
            }
        }
    }
}

async fn stress(goal: u64) {
    let seed = std::env::var("PROPTEST_RNG_SEED").ok().and_then(|seed| seed.parse().ok());
    let seed: u64 = seed.unwrap_or_else(rand::random);
    println!("PROPTEST_RNG_SEED={seed}");
    let cluster = Arc::new(Cluster::with(NODES, |config| config.connects_per_second = 1_000_000).await);
    let resumes = Arc::new(AtomicU64::new(0));
    let controllers = (0..CONTROLLERS).map(|number| {
        let controller = Controller {
            cluster: Arc::clone(&cluster),
            number,
            random: StdRng::seed_from_u64(seed.wrapping_add(number)),
            node: 1,
            instance: 1,
            attach_number: 0,
            sessions: vec![device::Attached::default(); DEVICES as usize],
            resumes: Arc::clone(&resumes),
            accepted_at: Instant::now(),
        };
        tokio::spawn(controller.run(goal))
    });
    let mut devices = Vec::new();
    for finished in join_all(controllers).await {
        let (controller, agent) = finished.expect("controller should not panic");
        agent.echo();
        devices.extend((1..=DEVICES).map(|slot| controller.device(slot)));
    }
    for device in &devices {
        for node in 1..=NODES {
            reply(invoke(cluster.router(node), call_within(device, Duration::from_secs(60)))).await;
        }
    }
    // A difference from the registry is counted in the round after the one that finds it.
    let audits = || (1..=NODES).map(|node| cluster.router(node).session_audit());
    let rounds = audits().map(|audit| audit.rounds).max().unwrap_or_default() + 3;
    let deadline = Instant::now() + Duration::from_secs(120);
    while audits().any(|audit| audit.rounds < rounds) {
        assert!(Instant::now() < deadline, "the audit has stalled");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(audits().map(|audit| audit.repairs).sum::<u64>(), 0);
    let held: usize = (1..=NODES).map(|node| cluster.router(node).device_count()).sum();
    let registered = cluster.registrar(1).view().counts().sessions;
    assert_eq!((held, registered), (devices.len(), devices.len() as u64));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn every_device_is_callable_after_random_reconnects() {
    stress(10_000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "takes minutes; .ci/release-check runs it"]
async fn every_device_is_callable_after_a_million_resumes() {
    stress(1_000_000).await;
}
