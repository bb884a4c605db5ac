//! Correlated failures: the loss of a site, and reconnect storms.

use std::time::Duration;

use bytes::Bytes;
use rollcall_proto::device::{self, CloseCode, attach_request::Frame as Up, attach_response::Frame as Down};
use rollcall_router::{Call, Failure, Outcome, Reason};

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    call, call_to, call_within, wait_until,
};

fn at(site: &str) -> device::Profile {
    device::Profile { labels: [("site".to_owned(), site.to_owned())].into(), ..profile(1) }
}

async fn agent_at(cluster: &Cluster, device: &str, site: &str, number: u64) -> Agent {
    let mut agent = Agent::connect(cluster.router(1)).await;
    let instance = 1 + u64::from(device.bytes().map(u32::from).sum::<u32>());
    agent.attach(1, attach(device, instance, number, at(site))).await;
    agent
}

fn of_site(site: &str) -> Call {
    Call { labels: vec![("site".into(), site.into())], ..call() }
}

async fn failure(cluster: &Cluster, call: Call) -> Failure {
    let within = tokio::time::timeout(Duration::from_millis(500), cluster.router(1).invoke(call)).await;
    within.expect("call should be refused immediately").expect_err("call should fail")
}

#[tokio::test]
async fn calls_to_lost_site_are_shed_until_devices_respond() {
    let cluster = Cluster::start(1).await;
    let mut here = Vec::new();
    for number in 0..10 {
        here.push(agent_at(&cluster, &format!("hz-{number}"), "hz1", 1).await);
    }
    agent_at(&cluster, "sh", "sh1", 1).await.echo();
    here.drain(..6).for_each(drop);
    wait_until("six devices are disconnected", || cluster.router(1).device_count() == 5).await;

    let mut silent = cluster.router(1).invoke(call_within("hz-9", Duration::from_millis(50))).await;
    for _ in 0..50 {
        if matches!(&silent, Err(failure) if failure.reason == Reason::SiteLost) {
            break;
        }
        silent = cluster.router(1).invoke(call_within("hz-9", Duration::from_millis(50))).await;
    }
    let silent = silent.expect_err("call to a silent device should fail");
    assert_eq!((silent.reason, silent.outcome), (Reason::SiteLost, Outcome::NotExecuted));
    assert!(silent.retry_after.is_some_and(|wait| wait >= Duration::from_secs(5)), "{silent:?}");
    assert_eq!(
        failure(&cluster, call_to("hz-1")).await.reason,
        Reason::SiteLost,
        "disconnected device should be reported as lost with its site"
    );
    let patient = Call { connect_wait: Duration::from_secs(9), ..call_to("hz-1") };
    assert_eq!(
        failure(&cluster, patient).await.reason,
        Reason::SiteLost,
        "connect_wait should not apply to a lost site"
    );
    assert_eq!(failure(&cluster, of_site("hz1")).await.reason, Reason::SiteLost);
    for _ in 0..20 {
        let reply = cluster.router(1).invoke(call()).await.expect("other site should still serve calls");
        assert_eq!(reply.device_id, "sh");
    }

    // The agent responds to the ping triggered by the site loss as soon as it reads its frames.
    let alive = here.remove(0);
    alive.echo();
    let answered = async || cluster.router(1).invoke(call_to("hz-6")).await;
    tokio::time::timeout(Duration::from_secs(5), async {
        while answered().await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await
    .expect("responsive device should receive calls again");
    let reply = cluster
        .router(1)
        .invoke(of_site("hz1"))
        .await
        .expect("responsive device should serve calls to its site");
    assert_eq!(reply.device_id, "hz-6");
    assert_eq!(
        failure(&cluster, call_to("hz-7")).await.reason,
        Reason::SiteLost,
        "calls to a silent device should still be shed"
    );

    for number in 0..6 {
        agent_at(&cluster, &format!("hz-{number}"), "hz1", 2).await.echo();
    }
    assert!(cluster.router(1).invoke(call_to("hz-1")).await.is_ok());
}

#[tokio::test]
async fn resumed_device_of_lost_site_gets_calls_immediately() {
    let cluster = Cluster::start(1).await;
    let mut here = Vec::new();
    for number in 0..10 {
        here.push(agent_at(&cluster, &format!("hz-{number}"), "hz1", 1).await);
    }
    let mut agent = Agent::connect(cluster.router(1)).await;
    let first = agent.attach(1, attach("last", 5, 1, at("hz1"))).await;
    drop(here);
    wait_until("the other devices are disconnected", || cluster.router(1).device_count() == 1).await;
    let lost = |failure: Failure| failure.reason == Reason::SiteLost;
    while !cluster.router(1).invoke(call_within("last", Duration::from_millis(20))).await.is_err_and(lost) {}
    drop(agent);
    let mut agent = Agent::connect(cluster.router(1)).await;
    let again = device::Attach {
        cluster_id: first.cluster_id.clone(),
        newest_epoch: first.epoch,
        resume_token: first.resume_token.clone(),
        lists_all: true,
        ..attach("last", 5, 2, at("hz1"))
    };
    assert!(agent.attach(1, again).await.resumed);
    let _echo = agent.echo();
    assert!(cluster.router(1).invoke(call_to("last")).await.is_ok());
}

#[tokio::test]
async fn detached_devices_do_not_count_as_site_loss() {
    let cluster = Cluster::start(1).await;
    let mut here = Vec::new();
    for number in 0..10 {
        here.push(agent_at(&cluster, &format!("hz-{number}"), "hz1", 1).await);
    }
    for mut agent in here.drain(..8) {
        let _ = agent.send(1, Up::Detach(device::Detach::default())).await;
    }
    wait_until("eight devices are detached", || cluster.router(1).device_count() == 2).await;
    assert_eq!(failure(&cluster, call_to("hz-1")).await.reason, Reason::NotConnected);
    here.into_iter().for_each(|agent| drop(agent.echo()));
    assert!(cluster.router(1).invoke(call_to("hz-9")).await.is_ok());
}

async fn attempt(
    cluster: &Cluster,
    device: &str,
    attach: device::Attach,
) -> Result<Agent, device::AttachRefused> {
    let mut agent = Agent::connect(cluster.router(1)).await;
    let _ = agent.send(1, Up::Attach(attach)).await;
    match agent.next().await {
        Down::Attached(_) => Ok(agent),
        Down::AttachRefused(refused) => Err(refused),
        other => panic!("{device}: expected Attached or AttachRefused, got {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn reconnect_storm_is_spread_and_unfinished_calls_have_priority() {
    let cluster = Cluster::with(1, |config| config.connects_per_second = 10).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let (mut attached, mut waits) = (Vec::new(), Vec::new());
    for number in 0..60 {
        let device = format!("d-{number}");
        match attempt(&cluster, &device, attach(&device, 1_000 + number, 1, profile(1))).await {
            Ok(agent) => attached.push(agent),
            Err(refused) => {
                assert_eq!(refused.code(), CloseCode::Overloaded);
                waits.push(
                    Duration::try_from(refused.retry_after.expect("refusal should include retry_after"))
                        .expect("retry_after should be a valid duration"),
                );
            }
        }
    }
    assert!(
        (10..=20).contains(&attached.len()),
        "expected 10 to 20 immediate admissions, got {}",
        attached.len()
    );
    assert!(
        waits.windows(2).all(|pair| pair[1] > pair[0]),
        "retry delays should be strictly increasing: {waits:?}"
    );
    assert!(waits.last().is_some_and(|last| *last >= Duration::from_secs(3)), "{waits:?}");

    let unfinished = device::Attach {
        running: vec![Bytes::from_static(b"a call of before")],
        ..attach("busy", 7, 1, profile(1))
    };
    attempt(&cluster, "busy", unfinished)
        .await
        .map(drop)
        .expect("device with unfinished calls should be admitted");

    let last = waits.last().copied().unwrap_or_default();
    tokio::time::sleep(last).await;
    attempt(&cluster, "d-59", attach("d-59", 1_059, 2, profile(1)))
        .await
        .map(drop)
        .expect("device should be admitted after its retry delay");
}
