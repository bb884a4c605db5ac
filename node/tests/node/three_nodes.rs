//! Smoke tests on a cluster of three processes: each main feature crosses nodes once, and the cluster
//! survives a restart and a crash. `cluster-tests` covers these subjects in depth.

use std::{collections::BTreeSet, process::Stdio, sync::Arc};

use futures::{StreamExt, stream};
use rollcall_agent::{Agent, AgentHandle, Call, HandlerError, Reply};
use rollcall_proto::api::{InvokeRequest, Outcome};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    sync::Semaphore,
};

use super::{
    commands::{err, out, rollcall},
    support::cluster::{Cluster, NODES, eventually},
};

/// A device of the group `shop`. Its action `hang` adds a permit to `hanging`, and never replies.
struct Device {
    agent: AgentHandle,
    hanging: Arc<Semaphore>,
}

/// Attaches a device that prefers `holder`, and waits until every node can call it.
async fn attach(cluster: &Cluster, holder: usize, id: &str) -> Device {
    let hanging = Arc::new(Semaphore::new(0));
    let started = Arc::clone(&hanging);
    let agent = Agent::builder(NODES.map(|node| cluster.device_url((holder + node) % NODES.len())))
        .in_order()
        .device(id)
        .group("shop")
        .capacity(4)
        .action("echo", async |call: Call| Ok(Reply::from(call.payload)))
        .action("fail", async |_: Call| Err::<Reply, _>(HandlerError::new("out of paper")))
        .action("count", async |call: Call| {
            call.stream("text/plain", stream::iter(1..=3).map(|n| Ok::<_, HandlerError>(format!("{n}\n"))))
                .await
        })
        .action("hang", move |_: Call| {
            started.add_permits(1);
            std::future::pending::<Result<Reply, HandlerError>>()
        })
        .start();
    for node in NODES {
        assert_eq!(holder_seen_by(cluster, node, id).await, cluster.name(holder));
    }
    Device { agent, hanging }
}

/// Waits until the device replies through `origin`, and returns the name of its holder.
async fn holder_seen_by(cluster: &Cluster, origin: usize, id: &str) -> String {
    let client = cluster.client(&[origin]);
    eventually(&format!("{id} replies"), async || client.invoke(call(id, "echo")).await.ok()).await.node
}

fn call(device: &str, action: &str) -> InvokeRequest {
    InvokeRequest {
        group: "shop".into(),
        device_id: device.into(),
        action: action.into(),
        ..Default::default()
    }
}

async fn record(cluster: &Cluster, node: usize, id: &str) -> Value {
    let command = format!("devices get {id}");
    eventually(&format!("{id} has a record"), async || cluster.cli(node, &command).await.ok()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn small_large_and_streamed_replies_reach_every_node() {
    let cluster = Cluster::ready().await;
    let _device = attach(&cluster, 0, "till").await;
    for origin in NODES {
        let client = cluster.client(&[origin]);
        for bytes in [0, 100, 1_000_000] {
            let payload: Vec<u8> = (0..bytes).map(|_| rand::random()).collect();
            let request = InvokeRequest { payload: payload.clone().into(), ..call("", "echo") };
            let reply = client.invoke(request).await.expect("the group call failed");
            assert!(reply.payload == payload, "{bytes} bytes were changed through node {origin}");
            assert_eq!(reply.device_id, "till");
        }
        let mut reply = client.stream_reply(call("till", "count")).await.expect("failed to open the stream");
        let mut text = Vec::new();
        while let Some(piece) = reply.next_piece().await.expect("the stream failed") {
            text.extend(piece);
        }
        assert_eq!(text, b"1\n2\n3\n");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_failures_report_whether_the_handler_ran() {
    let mut cluster = Cluster::ready().await;
    let device = attach(&cluster, 1, "till").await;
    let client = cluster.client(&[0]);
    for (request, outcome) in [
        (call("absent", "echo"), Outcome::NotExecuted),
        (call("till", "unknown"), Outcome::NotExecuted),
        (call("till", "fail"), Outcome::Executed),
    ] {
        let error = client.invoke(request).await.expect_err("the call should fail");
        assert_eq!(error.outcome, outcome, "{error}");
    }

    let crash = async {
        device.hanging.acquire().await.expect("the semaphore should be open").forget();
        drop(device.agent);
        cluster.kill(1).await;
    };
    let (result, ()) = tokio::join!(client.invoke(call("till", "hang")), crash);
    let error = result.expect_err("the handler never replies");
    assert_ne!(error.outcome, Outcome::NotExecuted, "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn broadcast_calls_the_devices_of_all_nodes() {
    let cluster = Cluster::ready().await;
    let _devices =
        [attach(&cluster, 0, "a").await, attach(&cluster, 1, "b").await, attach(&cluster, 2, "c").await];
    let mut broadcast = rollcall();
    broadcast.args(["broadcast", "shop", "echo", "--output", "json", "--addr", &cluster.api_url(1)]);
    let output = broadcast.output().await.expect("failed to run rollcall");
    assert!(output.status.success(), "{}", err(&output));
    let results = out(&output);
    let results = results.lines().map(|line| serde_json::from_str::<Value>(line).expect(line));
    let replied: BTreeSet<_> =
        results.filter_map(|result| Some(result["device_id"].as_str()?.to_owned())).collect();
    assert_eq!(replied, ["a", "b", "c"].map(String::from).into());
}

#[tokio::test(flavor = "multi_thread")]
async fn broadcast_that_loses_its_node_counts_the_devices_without_a_result() {
    let mut cluster = Cluster::ready().await;
    let device = attach(&cluster, 0, "a").await;
    let mut broadcast = rollcall();
    broadcast.args(["broadcast", "shop", "hang", "--addr", &cluster.api_url(1)]);
    let mut running =
        broadcast.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("failed to run rollcall");
    // The device can receive its call before the CLI has learned the number of devices and printed a header.
    let mut lines = BufReader::new(running.stdout.take().expect("stdout should be piped")).lines();
    lines.next_line().await.expect("failed to read the header");
    drop(device.hanging.acquire().await);
    cluster.kill(1).await;
    let output = running.wait_with_output().await.expect("failed to run rollcall");
    assert_eq!(output.status.code(), Some(3), "{}", err(&output));
    assert!(err(&output).contains("1 of 1 devices have no result"), "{}", err(&output));
}

#[tokio::test(flavor = "multi_thread")]
async fn events_reach_a_subscriber_on_another_node_also_after_that_node_is_killed() {
    let mut cluster = Cluster::ready().await;
    let device = attach(&cluster, 0, "till").await;
    let nodes = [2, 1].map(|node| cluster.api_url(node)).join(",");
    let mut subscriber = rollcall();
    subscriber.args(["events", "shop", "--topic", "sale", "--output", "json", "--addr", &nodes]);
    let mut subscriber =
        subscriber.stdout(Stdio::piped()).kill_on_drop(true).spawn().expect("failed to run rollcall");
    let mut lines = BufReader::new(subscriber.stdout.take().expect("stdout should be piped")).lines();
    // Returns the lines before an event. Events are not stored, so the device repeats it until it arrives.
    let mut lines_before = async |sale: &'static str| {
        let emitting = eventually("the event arrives", async || {
            device.agent.emit("sale", sale).expect("the event should be accepted");
            None::<String>
        });
        let reading = async {
            let mut before = String::new();
            loop {
                let line = lines.next_line().await.expect("failed to read").expect("the subscriber exited");
                if line.contains("till") && line.contains(sale) {
                    return before;
                }
                before += &line;
            }
        };
        tokio::select! {
            before = reading => before,
            never = emitting => never,
        }
    };
    lines_before("two coffees").await;
    cluster.kill(2).await;
    let before = lines_before("one tea").await;
    assert!(before.contains(r#"{"gap":true}"#), "{before}");
}

#[tokio::test(flavor = "multi_thread")]
async fn records_and_queued_commands_survive_a_crash_of_all_nodes() {
    let mut cluster = Cluster::ready().await;
    cluster.cli(1, "devices create till --group shop --label city=Oslo").await.expect("failed to register");
    record(&cluster, 2, "till").await;
    cluster.cli(2, "commands send shop echo hello --device till").await.expect("failed to send the command");
    for node in NODES {
        cluster.kill(node).await;
    }
    NODES.into_iter().for_each(|node| cluster.start(node));
    cluster.wait_until_ready().await;

    for node in NODES {
        assert_eq!(record(&cluster, node, "till").await["labels"]["city"], "Oslo");
    }
    let _device = attach(&cluster, 0, "till").await;
    eventually("the command has succeeded", async || {
        let listed = cluster.cli(1, "commands list").await.ok()?;
        (listed["commands"][0]["state"] == "SUCCEEDED").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn devices_and_writes_move_away_from_a_crashed_leader() {
    let mut cluster = Cluster::ready().await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % NODES.len();
    let _device = attach(&cluster, leader, "till").await;
    cluster.kill(leader).await;

    assert_ne!(holder_seen_by(&cluster, follower, "till").await, cluster.name(leader));
    cluster.cli(follower, "devices create spare --group shop").await.expect("failed to register");
    cluster.start(leader);
    assert_eq!(record(&cluster, leader, "spare").await["registered"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart_fails_no_call() {
    let mut cluster = Cluster::ready().await;
    let _device = attach(&cluster, 0, "till").await;
    let client = cluster.client(&NODES);
    let mut calls = 0;
    let calling = async {
        loop {
            client.invoke(call("till", "echo")).await.expect("a call failed during the restart");
            calls += 1;
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    let restarting = async {
        for node in NODES {
            cluster.stop(node).await;
            cluster.start(node);
            cluster.wait_until_ready().await;
        }
    };
    tokio::select! {
        () = calling => {}
        () = restarting => {}
    }
    assert!(calls > 0);
}
