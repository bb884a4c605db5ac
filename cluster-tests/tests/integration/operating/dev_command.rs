//! Tests `rollcall dev`, the first command that a new user runs.

use anyhow::{Context, bail, ensure};
use rollcall_cluster_tests::{Cli, FORM_TIMEOUT, STOP_TIMEOUT, Scratch, wait_until};
use rustix::process::Signal;

#[tokio::test(flavor = "multi_thread")]
async fn dev_check_shows_working_cluster_and_exits() -> anyhow::Result<()> {
    let ran = Cli::new().await?.run(&["dev", "--check"]).await?;
    ensure!(ran.code == Some(0), "{ran:?}");
    for part in ["leader", "voter", "demo-1", "n1 → n2 → demo-2", "n2 → n3 → demo-3", "n3 → n1 → demo-1"]
    {
        ensure!(ran.stdout.contains(part), "{part:?} is missing in:\n{}", ran.stdout);
    }
    ensure!(
        !ran.stdout.contains('\x1b'),
        "output contains color codes although stdout is not a terminal:\n{}",
        ran.stdout
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_reports_killed_node_and_stops_cleanly() -> anyhow::Result<()> {
    let scratch = Scratch::new("dev")?;
    let mut dev = Cli::new().await?.start("dev", &["dev"], &scratch)?;
    wait_until("`rollcall dev` has printed its instructions", FORM_TIMEOUT, async || {
        ensure!(dev.output().contains("Ctrl-C stops everything"), "output so far:\n{}", dev.output());
        Ok(())
    })
    .await?;
    let shown = dev.output();
    for part in
        ["/console/", "invoke demo echo", "grpcurl -plaintext", "/metrics", "rollcall-agent", "kill -9"]
    {
        ensure!(shown.contains(part), "{part:?} is missing in:\n{shown}");
    }
    let command = shown
        .lines()
        .find_map(|line| line.trim().strip_prefix("kill -9 "))
        .context("output should contain a `kill -9` command")?;
    let pid = rustix::process::Pid::from_raw(command.parse()?).context("PID should not be zero")?;
    rustix::process::kill_process(pid, Signal::KILL)?;
    wait_until(
        "`rollcall dev` reports the exit of n2 and the new holder of its device",
        FORM_TIMEOUT,
        async || {
            let printed = dev.output();
            let after_exit = printed
                .split_once("has exited")
                .context("output does not report that a node exited")?
                .1
                .to_owned();
            ensure!(
                after_exit.contains("demo-2 is attached to"),
                "output since the node exited:\n{after_exit}"
            );
            Ok(())
        },
    )
    .await?;
    dev.signal(Signal::INT)?;
    let status = dev.wait(STOP_TIMEOUT).await?;
    ensure!(status.success(), "`rollcall dev` exited with {status}:\n{}", dev.output());
    for line in shown.lines().filter(|line| line.contains("(pid ")) {
        for pid in line.split("(pid ").skip(1).filter_map(|rest| rest.split(')').next()?.parse().ok()) {
            let Some(pid) = rustix::process::Pid::from_raw(pid) else { bail!("invalid PID in {line}") };
            ensure!(rustix::process::test_kill_process(pid).is_err(), "process {pid:?} is still running");
        }
    }
    scratch.discard()
}
