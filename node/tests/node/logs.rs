//! Tests a node's log output, and that a stalled log reader does not block calls. The tests run the
//! real binary and capture its stderr.

use std::{collections::HashMap, process::Stdio, time::Duration};

use futures::future::join_all;
use rollcall_proto::api::{
    BroadcastRequest, CreateDeviceRequest, InvokeRequest, SetLogFilterRequest,
    cluster_service_client::ClusterServiceClient, invoke_service_client::InvokeServiceClient,
    registry_service_client::RegistryServiceClient,
};
use rollcall_server::limits::LOG_LINES;
use serde_json::Value;
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    process::{Child, ChildStderr, Command},
    time::{Instant, sleep, timeout},
};
use tonic::{Code, transport::Channel};

use super::support::{
    device::{SLOW, attach},
    node::{connect, page_of},
};

/// The timeout for each log line and each call.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A shell wrapper that sets the open file limit below the recommended value, but high enough for
/// the node to start.
const FEW_FILES: &str = "ulimit -n 256 && exec \"$0\" \"$@\"";
/// A shell wrapper that limits files to a few megabytes, to simulate a full disk.
const SMALL_FILES: &str = "trap '' XFSZ && ulimit -f 4096 && exec \"$0\" \"$@\"";

/// A node process whose log is captured. The process is killed on drop.
struct Logging {
    lines: Lines<BufReader<ChildStderr>>,
    child: Child,
    _folder: TempDir,
}

impl Logging {
    /// Starts a node on free ports with the additional `flags`.
    fn start(flags: &[&str]) -> Self {
        Self::start_within(FEW_FILES, flags, &[])
    }

    fn start_within(limits: &str, flags: &[&str], variables: &[(&str, &str)]) -> Self {
        let directory = TempDir::new().expect("failed to create a temporary directory");
        let mut command = Command::new("bash");
        command.args(["-c", limits, env!("CARGO_BIN_EXE_rollcall"), "serve", "--name=n1", "--insecure"]);
        for listener in ["api", "device", "peer", "http"] {
            command.arg(format!("--{listener}-addr=127.0.0.1:0"));
        }
        command.arg("--data-dir").arg(directory.path()).arg("--log-format=json").args(flags);
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("ROLLCALL_")) {
            command.env_remove(name);
        }
        let command = command.envs(variables.iter().copied());
        let command = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn().expect("failed to start rollcall");
        let lines = BufReader::new(child.stderr.take().expect("stderr should be piped")).lines();
        Self { lines, child, _folder: directory }
    }

    /// Returns the next log line with `message`, asserting that every line before it is also a JSON
    /// object.
    async fn line(&mut self, message: &str) -> Value {
        loop {
            let line = timeout(TIMEOUT, self.lines.next_line()).await;
            let line = line.unwrap_or_else(|_| panic!("timed out waiting for the log message `{message}`"));
            let line = line.expect("UTF-8").expect("node should keep running");
            let line: Value =
                serde_json::from_str(&line).unwrap_or_else(|_| panic!("log line is not valid JSON: {line}"));
            if line["message"] == message {
                return line;
            }
        }
    }

    /// Waits until the node is serving, and returns its API, device and HTTP addresses.
    async fn serving(&mut self) -> [String; 3] {
        let bound = self.line("ports are bound").await;
        self.line("joined the cluster; serving callers and devices").await;
        ["api", "device", "http"].map(|listener| {
            bound[listener].as_str().expect("log line should contain the listener address").to_owned()
        })
    }
}

async fn call(api: &Channel, action: &str) -> Result<(), tonic::Status> {
    let request = InvokeRequest { group: "sign".into(), action: action.into(), ..Default::default() };
    let answer = timeout(TIMEOUT, InvokeServiceClient::new(api.clone()).invoke(request)).await;
    answer.expect("call timed out").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_and_slow_calls_are_logged_as_json() {
    let slow = format!("--slow-call={}ms", SLOW.as_millis());
    let mut node = Logging::start(&["--bootstrap-expect=1", &slow]);
    let [api, device, _] = node.serving().await;
    let api = connect(&api).await;
    let _held = attach(connect(&device).await, "phone-1", &["sign"], &[]).await;
    call(&api, "slow").await.expect("slow call should succeed");
    let line = node.line("a call was slow").await;
    assert_eq!((&line["target"], &line["action"]), (&"rollcall_access".into(), &"slow".into()), "{line}");
    assert_eq!(line["device"], "phone-1", "{line}");
    assert!(line["elapsed_ms"].as_u64() >= Some(50), "{line}");
    let error = call(&api, "fail").await.expect_err("call should fail");
    let line = node.line("a call failed").await;
    assert!(error.message().contains("it broke") && !line.to_string().contains("it broke"), "{line}");
    assert_eq!((&line["reason"], &line["fault"]), (&"DEVICE_ERROR".into(), &"device".into()), "{line}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rollcall_node_filter_matches_server_log_lines() {
    let mut node = Logging::start(&["--bootstrap-expect=1", "--log-level=off,rollcall_node=debug"]);
    assert_eq!(node.line("ports are bound").await["target"], "rollcall_node::lifecycle::serve");
}

/// Returns whether the node's metrics report dropped log lines. The counter is updated every few
/// seconds.
async fn has_dropped_lines(http: &str) -> bool {
    let (_, page) = page_of(http, "/metrics").await.expect("failed to fetch /metrics");
    let dropped = page.lines().find_map(|line| line.strip_prefix("rollcall_log_lines_dropped_total "));
    dropped.expect("dropped lines counter should be exported") != "0"
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_log_drops_lines_without_blocking_calls() {
    let mut node = Logging::start(&["--bootstrap-expect=1"]);
    let [api, device, http] = node.serving().await;
    let api = connect(&api).await;
    let _held = attach(connect(&device).await, "phone-1", &["sign"], &[]).await;
    // Enable trace logging only now. During startup the node would log faster than the test can
    // read.
    let all = SetLogFilterRequest { filter: "trace".into(), ..Default::default() };
    ClusterServiceClient::new(api.clone()).set_log_filter(all).await.expect("SetLogFilter should succeed");
    // Each call logs at least one line, so this many calls overflow the log queue and the pipe.
    for _ in 0..2 * LOG_LINES / 100 {
        for _ in 0..100 {
            call(&api, "echo").await.expect("call should succeed");
        }
        if has_dropped_lines(&http).await {
            return;
        }
    }
    let deadline = Instant::now() + TIMEOUT;
    while !has_dropped_lines(&http).await {
        assert!(Instant::now() < deadline, "no log line was dropped, so the test is inconclusive");
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn startup_warns_of_low_file_limit_and_unresolvable_peer() {
    let mut node = Logging::start(&["--join=nowhere.invalid:7402"]);
    let files = "the limit on open files is low, and each device connection needs one; raise it with \
                 ulimit -n, or LimitNOFILE= in systemd";
    let line = node.line(files).await;
    assert_eq!((&line["level"], &line["limit"]), (&"WARN".into(), &256.into()), "{line}");
    let line = node.line("failed to resolve an address in `join`").await;
    assert!(line["name"].as_str().is_some_and(|name| name.starts_with("nowhere.invalid")), "{line}");
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_node_stops_when_stdin_closes() {
    let mut node =
        Logging::start_within(FEW_FILES, &["--bootstrap-expect=1"], &[("ROLLCALL_STOP_WITH_STDIN", "1")]);
    node.serving().await;
    drop(node.child.stdin.take());
    node.line("the node has stopped").await;
    assert!(
        timeout(TIMEOUT, node.child.wait())
            .await
            .expect("timed out waiting for the node to exit")
            .expect("failed to wait for the node")
            .success()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn disk_failure_is_logged_and_stops_the_node() {
    let mut node = Logging::start_within(SMALL_FILES, &["--bootstrap-expect=1"], &[]);
    let [api, ..] = node.serving().await;
    let client = RegistryServiceClient::new(connect(&api).await);
    let labels: HashMap<_, _> = (0..32).map(|label| (format!("label-{label}"), "x".repeat(120))).collect();
    // Write far more than the file size limit. The writers run concurrently so that their writes
    // are batched into fewer disk flushes.
    let writing = (0..32).map(|writer| {
        let (mut client, labels) = (client.clone(), labels.clone());
        async move {
            for device in 0..1_000 {
                let device_id = format!("d{writer}-{device}");
                let create = CreateDeviceRequest { device_id, labels: labels.clone(), ..Default::default() };
                if client.create_device(create).await.is_err() {
                    return;
                }
            }
        }
    });
    let writing = tokio::spawn(join_all(writing));
    let failed = node.line("the Raft log failed").await;
    assert_eq!(failed["level"], "ERROR", "{failed}");
    let ended = timeout(TIMEOUT, node.child.wait())
        .await
        .expect("timed out waiting for the node to exit")
        .expect("failed to wait for the node");
    assert_eq!(ended.code(), Some(70));
    writing.abort();
    let mut last = String::new();
    while let Ok(Some(line)) = node.lines.next_line().await {
        last = line;
    }
    // Raft and the log storage detect the error concurrently, and either may report it.
    assert!(
        last.starts_with("rollcall: the node stopped after a fatal error: ")
            && last.contains("File too large"),
        "{last}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_broadcasts_are_logged_like_refused_calls() {
    let mut node = Logging::start(&["--bootstrap-expect=1", "--group-rate=1"]);
    let [api, ..] = node.serving().await;
    let client = InvokeServiceClient::new(connect(&api).await);
    let broadcast = async |group: &str| {
        let (group, action) = (group.into(), "echo".into());
        let request = BroadcastRequest { group, action, ..BroadcastRequest::default() };
        client.clone().broadcast(request).await.expect_err("broadcast without devices should fail").code()
    };
    broadcast("").await;
    let line = node.line("a call failed").await;
    assert_eq!(line["reason"], "INVALID_ARGUMENT", "{line}");
    // The group has no devices, but its rate limit still applies.
    let codes = join_all((0..100).map(|_| broadcast("sign"))).await;
    assert!(codes.contains(&Code::ResourceExhausted), "group rate limit should apply: {codes:?}");
    let line = node.line("a call failed").await;
    assert_eq!((&line["reason"], &line["group"]), (&"RATE_LIMITED".into(), &"sign".into()), "{line}");
}
