//! Runs the examples of `--help` in a shell, against `rollcall dev`.

use std::{
    env,
    fs::{self, File},
    net::TcpListener,
    path::Path,
    process::Stdio,
    time::Duration,
};

use futures::future::join_all;
use rollcall_cli::cli::{Cli, EXAMPLES};
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Child,
    time::timeout,
};

use super::commands::{isolated, rollcall};

/// The beginnings of the examples that are only parsed, and why they are not run.
const NOT_RUN: &[(&str, &str)] = &[
    ("rollcall serve", "runs a node of a cluster on other machines"),
    ("rollcall dev", "starts another cluster"),
    ("rollcall setup", "configures the machine; the document tests run it"),
    ("rollcall drain", "stops a node"),
    ("rollcall prestop", "stops a node"),
    ("rollcall nodes remove", "removes a node"),
    ("rollcall nodes demote", "leaves the cluster without fault tolerance"),
    ("rollcall nodes promote", "needs a fourth node"),
    ("rollcall cluster recover", "needs a cluster that has lost its quorum"),
    ("rollcall bench demo echo --rate 3000 --join", "waits for other machines"),
    ("rollcall bench --replay", "needs recorded calls"),
    ("rollcall forward", "needs an agent with a `tcp:` handler"),
    ("rollcall streams end", "needs an open stream"),
    ("rollcall login", "needs an identity provider"),
    ("rollcall logout", "needs a sign-in"),
    (
        "rollcall enrol passwords ids.txt --server http://127.0.0.1:7401 --enrol-token-file fleet.token --out passwords.csv",
        "needs the device port; the MQTT cluster tests run it",
    ),
    ("rollcall enrol revoke phone-1", "needs an agent that has enrolled"),
];

/// Parts of the examples that run until they are interrupted.
const STREAMING: &[&str] = &[" watch", " --watch", " --follow", "rollcall events"];

/// How long a streaming example must keep running.
const STREAMING_TIME: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns whether `line` starts with the words in `beginning`.
fn begins_with(line: &str, beginning: &str) -> bool {
    format!("{line} ").starts_with(&format!("{beginning} "))
}

#[test]
fn examples_that_are_not_run_exist_and_parse() {
    for (beginning, _) in NOT_RUN {
        let lines: Vec<_> = EXAMPLES.iter().filter(|line| begins_with(line, beginning)).collect();
        assert!(!lines.is_empty(), "no example begins with `{beginning}`");
        for line in lines {
            Cli::of(shell_words::split(line).expect(line).into_iter().skip(1)).expect(line);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn examples_work_in_the_dev_cluster() {
    let dev = Dev::start().await;
    let runnable = EXAMPLES.iter().filter(|line| !NOT_RUN.iter().any(|(it, _)| begins_with(line, it)));
    let (streaming, finite): (Vec<&str>, Vec<&str>) =
        runnable.partition(|line| STREAMING.iter().any(|part| line.contains(part)));
    let mut failures = Vec::new();
    let results = join_all(streaming.iter().map(|line| dev.run(line, STREAMING_TIME))).await;
    for (line, (exit_code, output)) in streaming.iter().zip(results) {
        if exit_code.is_some() || output.contains("rollcall: ") {
            failures.push(format!("{line}\nexit code {exit_code:?}\n{output}"));
        }
    }
    for line in finite {
        let (exit_code, output) = dev.run(line, TIMEOUT).await;
        // `doctor` judges the machine, whose disk may be slow or nearly full.
        if exit_code != Some(0) && !(begins_with(line, "rollcall doctor") && exit_code == Some(1)) {
            failures.push(format!("{line}\nexit code {exit_code:?}\n{output}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// A running `rollcall dev`. Its nodes stop when it is dropped.
struct Dev {
    port: u16,
    _process: Child,
    _data: TempDir,
}

impl Dev {
    async fn start() -> Self {
        let is_free =
            |base: &u16| (*base..base + 24).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok());
        let bases = std::iter::repeat_with(|| rand::random_range(100..120) * 100);
        let port = bases.take(100).find(is_free).expect("no free ports");
        let data = tempfile::tempdir().expect("failed to create a temporary directory");
        let mut command = rollcall();
        command.args(["dev", "--port", &port.to_string(), "--data-dir"]).arg(data.path());
        let mut process = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().expect("failed to start");
        let mut lines = BufReader::new(process.stdout.take().expect("stdout should be piped")).lines();
        while !lines.next_line().await.ok().flatten().expect("`rollcall dev` has exited").contains("Ctrl-C") {
        }
        tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
        Self { port, _process: process, _data: data }
    }

    /// Runs `line` in an empty directory. Returns its exit code, or `None` if it was still running
    /// after `limit`, and its output.
    async fn run(&self, line: &str, limit: Duration) -> (Option<i32>, String) {
        let directory = tempfile::tempdir().expect("failed to create a temporary directory");
        let log = directory.path().join(".output");
        let output = File::create(&log).expect("failed to create the output file");
        let binaries = Path::new(env!("CARGO_BIN_EXE_rollcall")).parent().expect("path should have a parent");
        let script = line.replace("127.0.0.1:74", &format!("127.0.0.1:{}", self.port / 100));
        let mut child = isolated("bash")
            .args(["-euo", "pipefail", "-c", &script])
            .current_dir(directory.path())
            .env("PATH", format!("{}:{}", binaries.display(), env::var("PATH").unwrap_or_default()))
            .env("XDG_CONFIG_HOME", directory.path())
            .env("ROLLCALL_ADDR", format!("http://127.0.0.1:{}", self.port))
            .env("ROLLCALL_HTTP_ADDR", format!("127.0.0.1:{}", self.port + 3))
            .stdout(output.try_clone().expect("failed to duplicate the output file"))
            .stderr(output)
            .process_group(0)
            .spawn()
            .expect("failed to start bash");
        let status = timeout(limit, child.wait()).await.ok().map(|it| it.expect("failed to wait for bash"));
        if let Some(group) = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            kill_process_group(group, Signal::KILL).expect("failed to stop the example");
        }
        let output =
            String::from_utf8_lossy(&fs::read(&log).expect("failed to read the output")).into_owned();
        (status.map(|status| status.code().unwrap_or(-1)), output)
    }
}
