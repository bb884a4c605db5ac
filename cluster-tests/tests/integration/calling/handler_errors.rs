//! Tests what a device says about its actions and their errors, as seen through every node.

use anyhow::ensure;
use rollcall_cluster_tests::{
    AgentProcess, Cluster, CommandClient, HEAL_TIMEOUT, SPREAD_TIMEOUT, call, command_to, refusal, wait_until,
};
use rollcall_proto::api::CommandState;
use serde_json::{Value, json};
use tonic::Code;

const ACTIONS: [&str; 4] = [
    "scan=exec:/missing",
    "echo=echo",
    "print=exec:sh -c 'echo rollcall-error: OUT_OF_PAPER >&2; exit 1'",
    "resize=exec:sh -c 'echo rollcall-rejected: BAD_SIZE >&2; exit 1'",
];

#[tokio::test(flavor = "multi_thread")]
async fn codes_rejections_and_descriptions_reach_every_node() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (node, flags) = (&cluster.nodes[0], ["--description", "print=Prints a receipt, <b>now</b>"]);
    let mut agent =
        AgentProcess::start_with(cluster.scratch(), &[node.device_url()], "till", "tills", &ACTIONS, &flags)
            .await?;
    wait_until("the agent is callable", HEAL_TIMEOUT, async || node.api()?.echo("tills", "till").await)
        .await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let device = async || -> anyhow::Result<Value> {
        Ok(serde_json::from_str(
            &cluster.nodes[1].cli(&["devices", "get", "till", "-o", "json"]).await?.stdout,
        )?)
    };

    for (action, brief, code, health) in [
        ("resize", (Code::InvalidArgument, "REJECTED", "NOT_EXECUTED"), "BAD_SIZE", "ready"),
        ("print", (Code::Unknown, "DEVICE_ERROR", "EXECUTED"), "OUT_OF_PAPER", "failing"),
    ] {
        for node in cluster.nodes.iter().cycle().take(6) {
            let refused = refusal(node.api()?.call(call("tills", action)).await)?;
            assert_eq!((refused.brief(), refused.metadata["error_code"].as_str()), (brief, code));
        }
        assert_eq!(device().await?["health"], health);
    }
    let (status, error) =
        node.post_json("InvokeService/Invoke", &json!({"group": "tills", "action": "resize"})).await?;
    assert_eq!((status, &error["error_code"]), (400, &json!("BAD_SIZE")));

    let refused = refusal(node.api()?.call(call("tills", "scan")).await)?;
    assert_eq!(refused.brief(), (Code::Unknown, "DEVICE_ERROR", "NOT_EXECUTED"));
    let commands = CommandClient::of(node)?;
    let command = commands.store(command_to("till", "tills", "resize")).await?;
    let failed = commands.until(&command, CommandState::Failed).await?;
    ensure!(failed.attempts == 1 && format!("{failed:?}").contains("BAD_SIZE"), "{failed:?}");

    agent.process.signal(rustix::process::Signal::TERM)?;
    let offline = wait_until("the device is offline", HEAL_TIMEOUT, async || {
        let device = device().await?;
        ensure!(device["session"].is_null(), "{device}");
        Ok(device)
    });
    assert_eq!(
        offline.await?["actions"],
        json!({"echo": "", "print": "Prints a receipt, <b>now</b>", "resize": "", "scan": ""})
    );
    cluster.finish().await
}
