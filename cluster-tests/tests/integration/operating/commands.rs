//! Tests the CLI commands as operators and scripts use them.

use anyhow::ensure;
use rollcall_cluster_tests::{Cli, ClusterPlan, DeviceBuilder, SPREAD_TIMEOUT, Scratch, SharedCluster};

static CLUSTER: SharedCluster = SharedCluster::new(|| ClusterPlan::of(3));

#[tokio::test(flavor = "multi_thread")]
async fn invoke_prints_reply() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _device = DeviceBuilder::new("cli", "cli").attach(&[cluster.nodes[0].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let node = &cluster.nodes[1];

    let plain = node.cli(&["invoke", "cli", "echo", "hello"]).await?;
    ensure!(plain.code == Some(0) && plain.stdout.trim_end() == "hello", "{plain:?}");
    let read = ["invoke", "cli", "echo", "-", "--addr", &node.api_url()];
    let stdin = Cli::new().await?.run_with_input(&read, "from stdin").await?;
    ensure!(stdin.stdout.trim_end() == "from stdin", "{stdin:?}");
    let json = ["invoke", "cli", "echo", "hello", "--device", "cli", "--output", "json"];
    let answer = node.cli(&json).await?.json()?;
    ensure!(answer["device_id"] == "cli" && answer["node"] == "n1" && answer["attempts"] == 1, "{answer}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn invoke_reads_payload_file_and_prints_reply_unchanged() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _device = DeviceBuilder::new("file", "file").attach(&[cluster.nodes[0].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let scratch = Scratch::new("payload")?;
    let path = scratch.path().join("payload");
    let text = "half a megabyte\n".repeat(32 * 1024);
    std::fs::write(&path, &text)?;
    let file = format!("@{}", path.display());
    let answer = cluster.nodes[2].cli(&["invoke", "file", "echo", &file]).await?;
    ensure!(answer.stdout == text, "output differs from the payload (got {} bytes)", answer.stdout.len());
    scratch.discard()?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_go_to_stderr_with_distinct_exit_codes() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (cli, node) = (Cli::new().await?, &cluster.nodes[0]);
    let nobody = node.cli(&["invoke", "nobody", "echo"]).await?;
    ensure!(nobody.code == Some(1) && nobody.stderr.contains("NO_DEVICE"), "{nobody:?}");
    ensure!(nobody.stdout.is_empty(), "{nobody:?}");
    let wrong = cli.run(&["invoke", "nobody", "--no-such-flag"]).await?;
    ensure!(wrong.code == Some(2) && wrong.stderr.contains("--no-such-flag"), "{wrong:?}");
    let unreachable = cli.run(&["cluster", "status", "--addr", "http://127.0.0.1:9"]).await?;
    ensure!(unreachable.code == Some(3) && unreachable.stderr.contains("127.0.0.1:9"), "{unreachable:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn read_commands_print_text_and_json() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _device = DeviceBuilder::new("seen", "looked-at").attach(&[cluster.nodes[2].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let node = &cluster.nodes[0];
    let json =
        async |arguments: &[&str]| node.cli(&[arguments, &["--output", "json"]].concat()).await?.json();

    let devices = json(&["devices", "list", "--group", "looked-at"]).await?;
    ensure!(devices["devices"][0]["device_id"] == "seen", "{devices}");
    let device = json(&["devices", "get", "seen"]).await?;
    ensure!(device["session"]["node"] == "n3", "{device}");
    let nodes = json(&["nodes", "list"]).await?;
    ensure!(nodes["nodes"].as_array().is_some_and(|nodes| nodes.len() == 3), "{nodes}");
    let status = json(&["cluster", "status"]).await?;
    ensure!(status["voters"] == 3 && status["failure_tolerance"] == 1, "{status}");
    let route = json(&["route", "explain", "seen", "--from", "n2"]).await?;
    ensure!(route["reachable"] == true && route["from"] == "n2", "{route}");

    for arguments in [["devices", "list"], ["nodes", "list"], ["cluster", "status"]] {
        let table = node.cli(&arguments).await?;
        ensure!(
            table.code == Some(0) && table.stdout.contains("n3") || table.stdout.contains("n1"),
            "{table:?}"
        );
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn streaming_commands_exit_when_stdout_is_closed() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    for line in [
        "events",
        "devices watch",
        "commands watch",
        "calls tail --follow",
        "nodes list --watch",
        "nodes activity --watch",
        "cluster status --watch",
        "doctor --watch",
    ] {
        let arguments: Vec<&str> = line.split(' ').collect();
        let code = cluster.nodes[0].cli_unread(&arguments).await?;
        ensure!(code == Some(0), "`{line}` exited with {code:?}");
    }
    cluster.finish().await
}
