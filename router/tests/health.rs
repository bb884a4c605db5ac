//! Health checks eject devices whose handlers hang, readmit them when they recover, and leave
//! merely slow devices alone.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use bytes::Bytes;
use rollcall_proto::device::{
    self, RefusedReason, attach_request::Frame as Up, attach_response::Frame as Down,
};
use rollcall_router::{
    Call, Failure, Outcome, Reason, Reply,
    limits::{FAILING_STREAK, FAILING_TRIAL},
};

use crate::testbed::{Cluster, agent::Agent, call, call_within};

/// Switches that control a simulated device's handlers.
#[derive(Default)]
struct Handlers {
    /// If set, handlers reply. Otherwise calls run until they are cancelled.
    quick: AtomicBool,
    /// If set, handlers hang: they neither reply nor stop when cancelled.
    frozen: AtomicBool,
    /// If set, the agent does not implement the health action.
    old: AtomicBool,
    health_calls: AtomicU32,
}

impl Handlers {
    /// Spawns a task that serves `agent` according to these switches.
    fn run(self: &Arc<Self>, mut agent: Agent) {
        let me = Arc::clone(self);
        tokio::spawn(async move {
            let mut owed = Vec::new();
            while let Some(frame) = agent.next_frame().await {
                match frame.frame {
                    Some(Down::Call(call)) => me.call(&mut agent, frame.slot, &call).await,
                    Some(Down::Cancel(cancel)) => owed.push(cancel.tag),
                    _ => {}
                }
                if !me.frozen.load(SeqCst) {
                    for tag in owed.drain(..) {
                        let stopped = device::Cancelled { tag, executed: true, ..Default::default() };
                        let _ = agent.send(frame.slot, Up::Cancelled(stopped)).await;
                    }
                }
            }
        });
    }

    async fn call(&self, agent: &mut Agent, slot: u32, call: &device::Call) {
        let health = call.action == "rollcall.health";
        self.health_calls.fetch_add(u32::from(health), SeqCst);
        if health && self.old.load(SeqCst) {
            let reason = RefusedReason::ActionUnknown.into();
            let refused = device::Refused { tag: call.tag, reason, ..Default::default() };
            let _ = agent.send(slot, Up::Refused(refused)).await;
        } else if !self.frozen.load(SeqCst) && (health || self.quick.load(SeqCst)) {
            agent.answer(slot, call, Bytes::from_static(b"done")).await;
        }
    }
}

async fn device(cluster: &Cluster, name: &str, capacity: u32) -> Arc<Handlers> {
    let handlers = Arc::new(Handlers::default());
    handlers.run(Agent::attached(cluster.router(1), name, capacity).await);
    handlers
}

async fn one_second(cluster: &Cluster) -> Result<Reply, Failure> {
    cluster.router(1).invoke(call_within("d", Duration::from_secs(1))).await
}

/// Makes calls until the device is ejected, and returns that failure.
async fn ejected(cluster: &Cluster) -> Failure {
    for _ in 0..60 {
        match one_second(cluster).await.expect_err("call to a hung handler should fail") {
            failure if failure.reason == Reason::DeviceEjected => return failure,
            failure => {
                assert!([Reason::Deadline, Reason::QueueFull].contains(&failure.reason), "{failure:?}")
            }
        }
    }
    panic!("device was never ejected");
}

#[tokio::test(start_paused = true)]
async fn slow_calls_that_time_out_do_not_eject_device() {
    let cluster = Cluster::start(1).await;
    let handlers = device(&cluster, "d", 2).await;
    for _ in 0..40 {
        let failure = one_second(&cluster).await.expect_err("slow call should time out");
        assert_eq!((failure.reason, failure.outcome), (Reason::Deadline, Outcome::Unknown));
    }
    assert!(handlers.health_calls.load(SeqCst) >= 2, "timeouts should trigger health probes");
    handlers.quick.store(true, SeqCst);
    assert!(one_second(&cluster).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn frozen_device_is_ejected_and_readmitted_after_recovery() {
    let cluster = Cluster::start(1).await;
    let handlers = device(&cluster, "d", 4).await;
    handlers.frozen.store(true, SeqCst);
    let failure = ejected(&cluster).await;
    assert_eq!(failure.outcome, Outcome::NotExecuted);
    assert!(failure.retry_after.is_some() && failure.device_id.as_deref() == Some("d"), "{failure:?}");
    let anyone = cluster
        .router(1)
        .invoke(call())
        .await
        .expect_err("group call should fail when its only device is ejected");
    assert_eq!((anyone.reason, anyone.outcome), (Reason::DeviceEjected, Outcome::NotExecuted));

    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(
        one_second(&cluster).await.expect_err("device should still be ejected").reason,
        Reason::DeviceEjected
    );
    let asked = handlers.health_calls.load(SeqCst);
    assert!((4..12).contains(&asked), "probes should back off, got {asked} in a minute");

    handlers.quick.store(true, SeqCst);
    handlers.frozen.store(false, SeqCst);
    tokio::time::sleep(Duration::from_secs(31)).await;
    assert!(one_second(&cluster).await.is_ok(), "recovered device should be readmitted");
}

#[tokio::test(start_paused = true)]
async fn group_calls_skip_ejected_device() {
    let cluster = Cluster::start(1).await;
    let frozen = device(&cluster, "d", 4).await;
    frozen.frozen.store(true, SeqCst);
    ejected(&cluster).await;
    let well = device(&cluster, "e", 1).await;
    well.quick.store(true, SeqCst);
    for _ in 0..20 {
        let reply = cluster.router(1).invoke(call()).await.expect("healthy device should serve the call");
        assert_eq!(reply.device_id, "e");
    }
    let key = |number: u32| Call { affinity_key: Some(format!("key-{number}")), ..call() };
    for number in 0..20 {
        let reply = cluster
            .router(1)
            .invoke(key(number))
            .await
            .expect("keyed call should fall back to the healthy device");
        assert_eq!(reply.device_id, "e");
    }
}

#[tokio::test(start_paused = true)]
async fn agent_without_health_action_is_never_ejected() {
    let cluster = Cluster::start(1).await;
    let handlers = device(&cluster, "d", 8).await;
    handlers.old.store(true, SeqCst);
    for _ in 0..20 {
        assert_eq!(one_second(&cluster).await.expect_err("call should time out").reason, Reason::Deadline);
    }
    assert_eq!(handlers.health_calls.load(SeqCst), 1, "agent should be probed only once");
}

#[tokio::test(start_paused = true)]
async fn unreleased_capacity_triggers_health_probe() {
    let cluster = Cluster::start(1).await;
    let handlers = device(&cluster, "d", 2).await;
    handlers.frozen.store(true, SeqCst);
    assert_eq!(one_second(&cluster).await.expect_err("call should time out").reason, Reason::Deadline);
    tokio::time::sleep(Duration::from_secs(12)).await;
    assert_eq!(
        handlers.health_calls.load(SeqCst).min(1),
        1,
        "one timeout should trigger a probe if its capacity is not released"
    );
    assert_eq!(
        one_second(&cluster).await.expect_err("device should be ejected").reason,
        Reason::DeviceEjected
    );
}

#[tokio::test(start_paused = true)]
async fn reconnected_device_ramps_up_with_slow_start() {
    let cluster = Cluster::start(1).await;
    let gone = Agent::attached(cluster.router(1), "d", 20).await;
    drop(gone);
    crate::testbed::wait_until("the device is disconnected", || cluster.router(1).device_count() == 0).await;
    let handlers = Arc::new(Handlers::default());
    let mut agent = Agent::connect(cluster.router(1)).await;
    let attach = crate::testbed::agent::attach("d", 77, 1, crate::testbed::agent::profile(20));
    agent.attach(1, attach).await;
    handlers.run(agent);
    let burst = || async {
        let calls = (0..60).map(|_| one_second(&cluster));
        let ended = futures::future::join_all(calls).await;
        ended.into_iter().filter(|ended| matches!(ended, Err(f) if f.outcome == Outcome::Unknown)).count()
    };
    let first = burst().await;
    assert_eq!(first, 2, "slow start should begin at a tenth of the capacity");
    tokio::time::sleep(Duration::from_secs(4)).await;
    let second = burst().await;
    assert!((8..16).contains(&second), "expected about half of 20 calls after five seconds, got {second}");
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(burst().await, 20);
}

#[tokio::test(start_paused = true)]
async fn group_calls_avoid_a_hung_action_until_a_trial_succeeds() {
    let cluster = Cluster::start(1).await;
    let hung = device(&cluster, "d", 2).await;
    let is_failing = || !cluster.router(1).unhealthy_devices().is_empty();
    for _ in 0..FAILING_STREAK {
        assert!(!is_failing());
        one_second(&cluster).await.expect_err("call should time out");
    }
    assert!(is_failing());
    let failure = cluster.router(1).invoke(call()).await.expect_err("call should time out");
    assert_eq!(failure.outcome, Outcome::Unknown, "the only device should still get calls");

    device(&cluster, "e", 20).await.quick.store(true, SeqCst);
    let failures = async || {
        let calls = (0..10).map(async |number| {
            tokio::time::sleep(Duration::from_millis(number * 10)).await;
            cluster.router(1).invoke(call()).await
        });
        futures::future::join_all(calls).await.iter().filter(|result| result.is_err()).count()
    };
    assert_eq!(failures().await, 0);
    tokio::time::sleep(FAILING_TRIAL).await;
    assert_eq!(failures().await, 1, "one call should be the trial");
    hung.quick.store(true, SeqCst);
    tokio::time::sleep(FAILING_TRIAL).await;
    assert_eq!((failures().await, is_failing()), (0, false));
}

#[tokio::test(start_paused = true)]
async fn only_late_cancellations_count_as_timeouts() {
    let cluster = Cluster::start(1).await;
    let _hung = device(&cluster, "d", 2).await;
    for (millis, failing) in [(100, 0), (1_000, 1)] {
        for _ in 0..FAILING_STREAK {
            let call = Box::pin(cluster.router(1).invoke(call()));
            assert!(tokio::time::timeout(Duration::from_millis(millis), call).await.is_err());
        }
        assert_eq!(cluster.router(1).unhealthy_devices().len(), failing);
    }
}
