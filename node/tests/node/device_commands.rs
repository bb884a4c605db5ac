//! Tests device commands and rollouts on one node, through the CLI and the API.

use std::time::Duration;

use rollcall_proto::api::{SendCommandRequest, command_service_client::CommandServiceClient};
use rollcall_registry::limits::COMMANDS_OF_DEVICE;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use tonic::Code;

use super::{
    commands::{ask, code, err, out},
    support::{device::attach, node::TestNode, secured::SecuredNode},
};

/// Runs a command line that must exit with `expected`, and returns its JSON output.
async fn run(node: &TestNode, line: &str, expected: i32) -> Value {
    let output = ask(node, &line.split(' ').chain(["--output", "json"]).collect::<Vec<_>>()).await;
    assert_eq!(code(&output), expected, "{line}: {}", err(&output));
    serde_json::from_str(&out(&output)).unwrap_or_default()
}

async fn until(node: &TestNode, line: &str, is_done: impl Fn(&Value) -> bool) -> Value {
    let poll = async {
        loop {
            let value = run(node, line, 0).await;
            if is_done(&value) {
                return value;
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(Duration::from_secs(60), poll).await.unwrap_or_else(|_| panic!("timed out polling `{line}`"))
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_device_id_is_refused_and_a_key_outlives_its_command() {
    let node = TestNode::ready(&[]).await;
    let _device = attach(node.devices().await, "d", &["g"], &[]).await;
    let mut client = CommandServiceClient::new(node.api().await);
    let request = |device: &str, key: &str| SendCommandRequest {
        group: "g".into(),
        action: "echo".into(),
        device_id: device.into(),
        key: key.into(),
        ..Default::default()
    };
    assert_eq!(client.send_command(request("", "")).await.unwrap_err().code(), Code::InvalidArgument);

    let first = client.send_command(request("d", "refund")).await.unwrap().into_inner().command.unwrap();
    until(&node, "commands list --count", |counts| counts["succeeded"] == 1).await;
    for _ in 0..COMMANDS_OF_DEVICE {
        client.send_command(request("d", "")).await.unwrap();
    }
    run(&node, &format!("commands get {}", first.command_id), 1).await;
    let again = run(&node, "commands send g echo --device d --command-key refund", 0).await;
    assert_eq!(again["command"]["command_id"], first.command_id);
    assert_eq!(again["command"]["state"], "SUCCEEDED");
    let other = SendCommandRequest { payload: "other".into(), ..request("d", "refund") };
    assert_eq!(client.send_command(other).await.unwrap_err().code(), Code::AlreadyExists);
}

#[tokio::test(flavor = "multi_thread")]
async fn command_names_its_sender_and_is_held_once_the_sender_is_revoked() {
    let secured = SecuredNode::ready().await;
    let node = &secured.node;
    let by = |name: &str, line: &str| format!("{line} --token-file {}", secured.token_file(name).display());
    run(node, &by("admin", "devices create phone-1 --group sign"), 0).await;
    let send = "commands send sign echo --device phone-1";
    assert_eq!(run(node, &by("shop", send), 0).await["command"]["sender"], "token:shop");
    run(node, &by("admin", send), 0).await;
    secured.revoke("shop");
    let list = by("admin", "commands list");
    until(node, &list, |list| list["commands"][0]["sender_revoked"] == true).await;

    let _device = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let list = until(node, &list, |list| list["commands"][1]["state"] == "SUCCEEDED").await;
    assert_eq!(
        (&list["commands"][0]["state"], &list["commands"][0]["attempts"]),
        (&"QUEUED".into(), &0.into())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn new_secret_for_a_revoked_token_does_not_release_its_commands() {
    let secured = SecuredNode::ready().await;
    let node = &secured.node;
    let by = |name: &str, line: &str| format!("{line} --token-file {}", secured.token_file(name).display());
    run(node, &by("admin", "devices create phone-1 --group sign"), 0).await;
    let send = "commands send sign echo --device phone-1";
    run(node, &by("shop", send), 0).await;
    run(node, &by("admin", "token revoke shop"), 0).await;
    run(node, &by("admin", &format!("token rotate shop --out {}", secured.token_file("new").display())), 0)
        .await;
    run(node, &by("new", send), 0).await;

    let _device = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let list =
        until(node, &by("admin", "commands list"), |list| list["commands"][1]["state"] == "SUCCEEDED").await;
    let leaked = &list["commands"][0];
    assert!(leaked["sender_revoked"] == true && leaked["attempts"] == 0, "{leaked}");
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_rollout_can_be_retried_and_resumed() {
    let node = TestNode::ready(&[]).await;
    for device in ["a", "b", "c", "d"] {
        run(&node, &format!("devices create {device} --group g"), 0).await;
    }
    let send = "commands send g fail --command-key v2 --waves 25,100 --wave-wait 0s";
    run(&node, &format!("{send} --no-wait"), 0).await;
    let mut devices = Vec::new();
    for device in ["a", "b", "c", "d"] {
        devices.push(attach(node.devices().await, device, &["g"], &[]).await);
    }
    let paused = run(&node, send, 5).await["rollout"].clone();
    assert_eq!((&paused["failed"], &paused["not_sent"], &paused["wave"]), (&1.into(), &3.into(), &1.into()));

    let failed = async || run(&node, "commands list --state failed", 0).await["commands"][0].clone();
    let before = failed().await;
    run(&node, "rollouts retry v2", 0).await;
    assert_eq!(run(&node, "rollouts wait v2", 5).await["rollout"]["not_sent"], 3);
    let after = failed().await;
    assert!(after["device_id"] == before["device_id"] && after["command_id"] != before["command_id"]);

    run(&node, "rollouts resume v2", 0).await;
    assert_eq!(run(&node, "rollouts wait v2", 5).await["rollout"]["wave"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_rollout_stops_a_handler_only_by_force() {
    let node = TestNode::ready(&[]).await;
    let mut device = attach(node.devices().await, "a", &["g"], &[]).await;
    run(&node, "devices create b --group g", 0).await;
    run(&node, "commands send g wait --command-key v2 --no-wait", 0).await;
    device.holds(1).await;

    let cancelled = run(&node, "rollouts cancel v2", 0).await;
    assert_eq!((&cancelled["running"], &cancelled["cancelled"]), (&1.into(), &1.into()));
    run(&node, "rollouts resume v2", 1).await;
    assert_eq!(*device.cancelled.borrow(), 0);
    assert_eq!(run(&node, "rollouts cancel v2 --force", 0).await["cancelled"], 2);
    timeout(Duration::from_secs(60), device.cancelled.wait_for(|calls| *calls == 1)).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_rollout_keeps_its_plan_and_cannot_be_bypassed() {
    let node = TestNode::ready(&[]).await;
    let refused = async |line: &str, cause: &str| {
        let output = ask(&node, &line.split(' ').collect::<Vec<_>>()).await;
        assert!(code(&output) == 1 && err(&output).contains(cause), "{line}: {}", err(&output));
    };
    run(&node, "devices create a --group g", 0).await;
    run(&node, "devices create b --group g", 0).await;
    let send = "commands send g echo v1 --command-key v1";
    refused(&format!("{send} --start-at 2020-01-01T00:00:00Z"), "is in the past").await;
    run(&node, &format!("{send} --waves 50,100 --max-failed 1 --no-wait"), 0).await;
    let repeated = run(&node, &format!("{send} --no-wait"), 0).await;
    assert!(repeated["waves"] == json!([50.0, 100.0]) && repeated["max_failed"] == "1", "{repeated}");

    run(&node, "devices create c --group g", 0).await;
    refused(send, "belongs to a rollout").await;
    let newer = "commands send g echo v2 --device b";
    refused(newer, "ROLLOUT_UNFINISHED").await;
    refused("commands send g echo v2 --command-key v2 --no-wait", "ROLLOUT_UNFINISHED").await;
    run(&node, "commands send g other v2 --device b", 0).await;
    run(&node, "rollouts cancel v1", 0).await;
    run(&node, newer, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn command_does_not_overtake_an_older_update_whose_rollout_pauses() {
    let node = TestNode::ready(&[]).await;
    run(&node, "devices create a --group g", 0).await;
    run(&node, "devices create b --group g", 0).await;
    run(&node, "commands send g fail v1 --command-key v1 --no-wait", 0).await;
    run(&node, "commands send g fail v2 --device b", 0).await;
    run(&node, "commands send g echo --device b", 0).await;
    let _a = attach(node.devices().await, "a", &["g"], &[]).await;
    run(&node, "rollouts wait v1", 5).await;

    let _b = attach(node.devices().await, "b", &["g"], &[]).await;
    let list =
        until(&node, "commands list --device b", |list| list["commands"][2]["state"] == "SUCCEEDED").await;
    assert_eq!(list["commands"][1]["attempts"], 0, "{list}");
    run(&node, "rollouts cancel v1", 0).await;
    until(&node, "commands list --device b", |list| list["commands"][1]["state"] == "FAILED").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_does_not_undo_a_later_command() {
    let node = TestNode::ready(&[]).await;
    let _device = attach(node.devices().await, "a", &["g"], &[]).await;
    run(&node, "commands send g fail v1 --command-key v1 --max-failed 0", 5).await;
    run(&node, "commands send g fail v2 --device a", 0).await;
    let retried = ask(&node, &["rollouts", "retry", "v1"]).await;
    assert!(err(&retried).contains("retried 0 of 1"), "{}", err(&retried));
    assert_eq!(run(&node, "rollouts get v1", 0).await["failed"], 1);
}
