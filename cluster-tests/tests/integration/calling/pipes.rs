//! Tests the `pipe:` handler with `rollcall forward --stdio`, OpenSSH's `sftp` and the MCP SDK.

use std::{fs, path::Path, process::Stdio};

use anyhow::{Context, ensure};
use ring::digest::{self, SHA256};
use rollcall_cluster_tests::{
    Cluster, HEAL_TIMEOUT, binaries, call, not_run, pattern, python_with, tool, wait_until,
};
use rollcall_proto::client::Client;
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdin, Command},
    time::timeout,
};

use super::{
    stream_access::deny,
    streamed_replies::{CLUSTER, start_agent},
    tunnels::api_urls,
};

/// Returns the command line of `rollcall forward --stdio`.
async fn forward(cluster: &Cluster, arguments: &str) -> anyhow::Result<String> {
    let (rollcall, nodes) = (binaries().await?.rollcall.display().to_string(), api_urls(cluster).join(","));
    Ok(format!("env -i XDG_CONFIG_HOME=/nonexistent '{rollcall}' forward {arguments} --stdio --addr {nodes}"))
}

fn spawn(command: &mut Command) -> anyhow::Result<(Child, ChildStdin)> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn()?;
    let stdin = child.stdin.take().context("stdin is not piped")?;
    Ok((child, stdin))
}

/// Starts `forward` with SIGINT ignored, as `sftp` does.
async fn start(cluster: &Cluster, arguments: &str) -> anyhow::Result<(Child, ChildStdin)> {
    spawn(
        Command::new("sh").args(["-c", &format!("trap '' INT; exec {}", forward(cluster, arguments).await?)]),
    )
}

/// Returns the exit code, and standard output followed by standard error.
async fn finish(child: Child) -> anyhow::Result<(Option<i32>, String)> {
    let output = timeout(4 * HEAL_TIMEOUT, child.wait_with_output()).await??;
    Ok((output.status.code(), String::from_utf8([output.stdout, output.stderr].concat())?))
}

async fn first_line(child: &mut Child) -> anyhow::Result<String> {
    let mut lines = BufReader::new(child.stdout.as_mut().context("stdout is not piped")?).lines();
    timeout(HEAL_TIMEOUT, lines.next_line()).await??.context("the output is empty")
}

fn signal(child: &Child, signal: Signal) -> anyhow::Result<()> {
    let pid = child.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
    Ok(kill_process(pid.context("the process has exited")?, signal)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn exit_status_decides_whether_or_not_the_input_was_read() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let actions = [
        "late=pipe:sh -c 'echo $ROLLCALL_METADATA_NAME; cat; exec >&-; sleep 0.2; echo no space >&2; exit 3'",
        "early=pipe:head -c 2",
    ];
    let _agent = start_agent(&cluster, "status", &actions).await?;

    let (mut child, mut stdin) = start(&cluster, "status late --metadata name=image").await?;
    assert_eq!(first_line(&mut child).await?, "image");
    signal(&child, Signal::INT)?;
    stdin.write_all(b"data").await?;
    drop(stdin);
    let (code, output) = finish(child).await?;
    ensure!(
        code == Some(1) && output.starts_with("data") && output.contains("exit status: 3: no space"),
        "{output}"
    );

    let (child, mut stdin) = start(&cluster, "status early").await?;
    stdin.write_all(b"data").await?;
    let (code, output) = finish(child).await?;
    ensure!(code == Some(0) && output.starts_with("da"), "{output}");

    let (_reader, mut writer) =
        Client::builder(api_urls(&cluster)).build()?.tunnel(call("status", "early")).await?;
    timeout(HEAL_TIMEOUT, writer.write(pattern(2_000_000))).await??;
    timeout(HEAL_TIMEOUT, writer.finish()).await??;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_upload_never_looks_complete() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let upload = async |ending: &str| {
        let done = cluster.scratch().path().join(format!("{ending}.done"));
        let action = format!("up=pipe:sh -c 'read _; echo $$; cat && : >\"$0\"' '{}'", done.display());
        let mut agent = start_agent(&cluster, ending, &[&action]).await?;
        let (mut child, mut stdin) = start(&cluster, &format!("{ending} up")).await?;
        stdin.write_all(b"first part\n").await?;
        let stat = format!("/proc/{}/stat", first_line(&mut child).await?);
        match ending {
            "caller-stops" => signal(&child, Signal::TERM)?,
            "caller-is-denied" => deny(&cluster.nodes[0], ending).await?,
            "agent-stops" => agent.process.signal(Signal::TERM)?,
            "agent-is-killed" => agent.process.signal(Signal::KILL)?,
            _ => drop(stdin),
        }
        wait_until("the process has ended", 2 * HEAL_TIMEOUT, async || {
            ensure!(fs::read_to_string(&stat).map_or(true, |stat| stat.contains(") Z")), "{ending}");
            Ok(())
        })
        .await?;
        ensure!(done.exists() == (ending == "input-ends"), "{ending}");
        Ok(())
    };
    let endings = ["input-ends", "caller-stops", "caller-is-denied", "agent-stops", "agent-is-killed"];
    futures::future::try_join_all(endings.map(|ending| Box::pin(upload(ending)))).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "uploads 1 GiB"]
async fn large_upload_survives_a_killed_node() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let _agent = start_agent(&cluster, "box", &["digest=pipe:sha256sum"]).await?;
    let holder = Client::builder(api_urls(&cluster)).build()?.invoke(call("box", "echo")).await?.node;
    let (child, mut stdin) = start(&cluster, "box digest").await?;
    let (mut block, mut digest) = (pattern(1 << 20).to_vec(), digest::Context::new(&SHA256));
    for number in 0..1024_u32 {
        if number == 300 {
            cluster.node(&holder)?.kill9()?;
        }
        block.rotate_left(1);
        digest.update(&block);
        timeout(2 * HEAL_TIMEOUT, stdin.write_all(&block)).await??;
    }
    drop(stdin);
    let (code, output) = finish(child).await?;
    let expected: String = digest.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    ensure!(code == Some(0) && output.starts_with(&expected), "{output}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn sftp_copies_a_file_in_both_directions() -> anyhow::Result<()> {
    const SERVER: &str = "/usr/lib/openssh/sftp-server";
    let Some(sftp) = tool("sftp").filter(|_| Path::new(SERVER).exists()) else {
        not_run("requires OpenSSH's sftp and sftp-server");
        return Ok(());
    };
    let cluster = CLUSTER.acquire().await?;
    let files = cluster.scratch().path();
    let _agent =
        start_agent(&cluster, "sftp", &[&format!("files=pipe:{SERVER} -d '{}'", files.display())]).await?;
    fs::write(files.join("original"), pattern(3_000_000))?;
    let server = forward(&cluster, "sftp files").await?;
    let (child, mut stdin) = spawn(Command::new(sftp).args(["-b", "-", "-D", &server]).current_dir(files))?;
    stdin.write_all(b"put original uploaded\nget uploaded downloaded\nbye\n").await?;
    let (code, output) = finish(child).await?;
    ensure!(code == Some(0) && fs::read(files.join("downloaded"))? == pattern(3_000_000), "{output}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn mcp_session_keeps_its_state() -> anyhow::Result<()> {
    const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/python/mcp_session.py");
    let Some(python) = python_with("import mcp.server.mcpserver").await else {
        not_run("requires the Python package mcp 2");
        return Ok(());
    };
    let cluster = CLUSTER.acquire().await?;
    let _agent =
        start_agent(&cluster, "mcp", &[&format!("mcp=pipe:'{}' '{SCRIPT}'", python.display())]).await?;
    let (child, _stdin) = spawn(Command::new(python).args([SCRIPT, &forward(&cluster, "mcp mcp").await?]))?;
    let (code, output) = finish(child).await?;
    ensure!(code == Some(0) && output.starts_with("count\n1\n2\n"), "{output}");
    cluster.finish().await
}
