//! A group call reaches a device with room if there is one.

use std::time::Duration;

use futures::future::join_all;
use rollcall_proto::device::RefusedReason;
use rollcall_router::{Call, Reason, limits};

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    call, call_to,
    pending_call::{failure, invoke, reply},
    wait_until,
};

fn keyed(key: &str) -> Call {
    Call { affinity_key: Some(key.to_owned()), ..call() }
}

#[tokio::test]
async fn call_passes_devices_that_refuse_it() {
    use RefusedReason::{ActionUnknown, Busy, StaleEpoch, Stopping, TooLarge};
    let cluster = Cluster::start(2).await;
    for reason in [Busy, TooLarge, ActionUnknown, Stopping, StaleEpoch] {
        Agent::attached(cluster.router(2), reason.as_str_name(), 8).await.refuse(reason);
    }
    Agent::attached(cluster.router(2), "idle", 16).await.echo();
    for origin in [1, 2] {
        let calls = (0..8).flat_map(|key| [call(), keyed(&key.to_string())]);
        for reply in join_all(calls.map(|call| reply(invoke(cluster.router(origin), call)))).await {
            assert_eq!(reply.device_id, "idle");
        }
    }
}

#[tokio::test]
async fn successful_searches_do_not_exhaust_the_budget() {
    let cluster = Cluster::start(1).await;
    for name in ["a", "b", "c", "d"] {
        Agent::attached(cluster.router(1), name, 1).await.refuse(RefusedReason::Busy);
    }
    Agent::attached(cluster.router(1), "idle", 1).await.echo();
    for _ in 0..limits::REROUTE_BUDGET {
        assert_eq!(reply(invoke(cluster.router(1), call())).await.device_id, "idle");
    }
}

#[tokio::test]
async fn hot_key_fills_every_device_before_it_queues() {
    const DEVICES: u64 = 40;
    let cluster = Cluster::start(3).await;
    for number in 0..DEVICES {
        let mut agent = Agent::connect(cluster.router(1 + number % 3)).await;
        agent.attach(1, attach(&format!("d{number}"), 1 + number, 1, profile(1))).await;
        agent.hang();
    }
    let mut calls = Vec::new();
    for count in 1..=DEVICES {
        calls.push(invoke(
            cluster.router(1),
            Call { deadline: call().arrived + Duration::from_secs(600), ..keyed("hot") },
        ));
        let accepted = || (1..=3).map(|node| cluster.router(node).device_calls()).sum::<u64>();
        wait_until("a device has the call", || accepted() == count).await;
    }
    for number in 0..DEVICES {
        let key = rollcall_registry::model::ids::DeviceKey::new("", &format!("d{number}"));
        let report = cluster.router(1 + number % 3).session(&key).expect("device should be attached");
        assert_eq!((report.running, report.waiting), (1, 0), "d{number}");
    }
}

#[tokio::test(start_paused = true)]
async fn call_is_refused_only_when_every_queue_is_full() {
    for call in [call(), keyed("k")] {
        let cluster = Cluster::start(1).await;
        let _agents = [
            Agent::attached(cluster.router(1), "small", 1).await,
            Agent::attached(cluster.router(1), "large", 50).await,
        ];
        let max_calls = 51 + 2 * limits::DEVICE_QUEUE as u64;
        let _accepted: Vec<_> = (0..max_calls).map(|_| invoke(cluster.router(1), call.clone())).collect();
        wait_until("all calls are accepted", || cluster.router(1).device_calls() == max_calls).await;
        assert_eq!(failure(invoke(cluster.router(1), call)).await.reason, Reason::QueueFull);
    }
}

#[tokio::test]
async fn saturated_group_makes_few_attempts_and_does_not_affect_another() {
    let cluster = Cluster::start(1).await;
    let mut refusals = Vec::new();
    for number in 0..8 {
        let mut agent = Agent::connect(cluster.router(1)).await;
        let groups = if number < 4 { vec!["g".into(), "other".into()] } else { vec!["g".into()] };
        let profile = rollcall_proto::device::Profile { groups, ..profile(1) };
        agent.attach(1, attach(&format!("d{number}"), 1 + number, 1, profile)).await;
        refusals.push(agent.refuse(RefusedReason::Busy));
    }
    let refused = || refusals.iter().map(|count| *count.lock()).sum::<usize>();
    let attempts = async |call: Call| {
        let before = refused();
        assert_eq!(failure(invoke(cluster.router(1), call)).await.reason, Reason::DeviceBusy);
        refused() - before
    };
    assert_eq!(attempts(call()).await, 8);
    for _ in 0..limits::REROUTE_BUDGET / 4 {
        attempts(call()).await;
    }
    assert_eq!(attempts(call()).await, usize::from(limits::SATURATED_ATTEMPTS));
    assert_eq!(attempts(Call { group: "other".into(), ..call() }).await, 4);
}

#[tokio::test(start_paused = true)]
async fn burst_that_waited_for_a_device_is_not_refused_by_its_slow_start() {
    const CAPACITY: u32 = 20;
    let cluster = Cluster::start(1).await;
    Agent::attached(cluster.router(1), "d", CAPACITY).await.finish();
    cluster.await_away("d").await;
    let burst = (0..CAPACITY as usize + limits::DEVICE_QUEUE).map(|number| {
        let call = if number % 2 == 0 { call() } else { call_to("d") };
        invoke(cluster.router(1), Call { connect_wait: Duration::from_secs(5), ..call })
    });
    let burst: Vec<_> = burst.collect();
    wait_until("the calls are waiting", || cluster.router(1).calls_in_flight() == burst.len()).await;
    let agent = Agent::attached(cluster.router(1), "d", CAPACITY).await;
    wait_until("the calls are accepted", || cluster.router(1).device_calls() == burst.len() as u64).await;
    agent.echo();
    join_all(burst.into_iter().map(reply)).await;
}
