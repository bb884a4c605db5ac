//! Runs the Java library in `agent/java` against real clusters, including the first example in
//! `docs/devices/java.md`. Most tests use the program `ClusterDevice` from the library's tests.
//! `nodes::released` runs the `check_` functions with the class path of a released library.
//!
//! The tests report NOT RUN without JDK 9 or later.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use bytes::Bytes;
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, CommandClient, HEAL_TIMEOUT, Process, STOP_TIMEOUT, Subscriber, call, command_to,
    not_run, path_with, pattern, refusal, tool, wait_until,
};
use rollcall_proto::{
    api::{CommandState, InvokeRequest},
    client::Client,
};
use rustix::process::Signal;
use tokio::{process::Command, sync::OnceCell};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const GROUP: &str = "boards";
/// The default of the node's payload limit.
const MAX_PAYLOAD: usize = 16 * 1024 * 1024;

#[tokio::test(flavor = "multi_thread")]
async fn java_device_handles_calls_commands_and_events() -> anyhow::Result<()> {
    let Some(classes) = classes().await? else { return Ok(()) };
    check_calls_commands_and_events(classes).await
}

pub(crate) async fn check_calls_commands_and_events(classes: &str) -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let node = &cluster.nodes[0];
    let api = node.api()?;
    let commands = CommandClient::of(node)?;
    let device = JavaDevice::start(&cluster, classes, "board-1", &[])?;
    device.printed("attached").await?;
    let command = commands.store(command_to("board-1", GROUP, "count")).await?;
    commands.until(&command, CommandState::Succeeded).await?;

    let metadata = [("trace".to_owned(), "7".to_owned())].into();
    let reply = api.call(InvokeRequest { metadata, ..request("echo", "héllo") }).await?;
    ensure!(reply.payload == "héllo" && reply.metadata["trace"] == "7", "{reply:?}");
    let failed = api.call(request("fail", "")).await;
    ensure!(format!("{failed:?}").contains("java.lang.AssertionError: broken"), "{failed:?}");
    ensure!(refusal(failed)?.reason == "DEVICE_ERROR");

    let large: Bytes = (0..MAX_PAYLOAD).map(|index| (index % 251).to_le_bytes()[0]).collect();
    let (first, second) = tokio::try_join!(
        api.call(request("echo", large.clone())),
        api.call(request("echo", large.slice(1..)))
    )?;
    ensure!(first.payload == large && second.payload == large[1..], "a large payload was corrupted");
    let oversized = refusal(api.call(request("zeros", (MAX_PAYLOAD + 1).to_string())).await)?;
    ensure!(oversized.reason == "PAYLOAD_TOO_LARGE" && oversized.outcome == "EXECUTED", "{oversized:?}");

    let text = InvokeRequest { content_type: "text/plain".into(), ..request("echo", "a".repeat(5_000)) };
    let reply = api.call(InvokeRequest { accept_gzip: true, ..text }).await?;
    ensure!(reply.payload.len() < 500 && reply.metadata["rollcall-content-encoding"] == "gzip", "{reply:?}");

    for _ in 0..2 {
        let once = InvokeRequest { idempotent: true, request_id: "once".into(), ..request("count", "") };
        ensure!(api.call(once).await?.payload == "2", "only the command and this call should have run");
    }

    let mut subscriber = Subscriber::to_topic(node, GROUP, "door").await?;
    api.call(request("emit", "{}")).await?;
    let event = subscriber.next().await?;
    ensure!(event.payload == "{}" && event.content_type == "application/json", "{event:?}");

    let abandoned = node.start_call(request("hold", "abandoned"))?;
    device.printed("holding abandoned").await?;
    abandoned.abort();
    device.printed("interrupted abandoned").await?;

    api.call(request("learn", "new")).await?;
    wait_until("the added action is available", HEAL_TIMEOUT, async || {
        Ok(api.call(request("new", "")).await?)
    })
    .await?;
    device.stop().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn java_device_keeps_running_calls_when_its_node_is_killed_or_drained() -> anyhow::Result<()> {
    let Some(classes) = classes().await? else { return Ok(()) };
    check_running_calls(classes).await
}

pub(crate) async fn check_running_calls(classes: &str) -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let device = JavaDevice::start(&cluster, classes, "board-1", &[])?;
    for (execution, fault) in [("1", "kill"), ("2", "drain")] {
        device.printed("attached").await?;
        let holder = cluster.node(&device.node()?)?;
        let other = cluster.nodes.iter().find(|node| node.name != holder.name).context("no other node")?;
        // A group call can only outlive its node once it is 100 ms old, so name the device.
        let pending =
            other.start_call(InvokeRequest { device_id: "board-1".into(), ..request("hold", fault) })?;
        device.printed(&format!("holding {fault}")).await?;
        let release = async {
            wait_until("the device has moved", HEAL_TIMEOUT, async || {
                ensure!(device.node()? != holder.name, "the device is still on {}", holder.name);
                Ok(other.api()?.call(request("release", "")).await?)
            })
            .await
        };
        if fault == "kill" {
            holder.kill9()?;
            release.await?;
            holder.start()?;
            cluster.settled(HEAL_TIMEOUT).await?;
        } else {
            tokio::try_join!(holder.stop(), release)?;
        }
        let reply = pending.await?.with_context(|| format!("the call should survive a {fault}"))?;
        ensure!(reply.payload == execution, "the handler should run once: {reply:?}");
    }
    device.stop().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn java_device_continues_a_stream_when_its_node_is_killed() -> anyhow::Result<()> {
    let Some(classes) = classes().await? else { return Ok(()) };
    check_stream(classes).await
}

pub(crate) async fn check_stream(classes: &str) -> anyhow::Result<()> {
    const BYTES: usize = 20_000_000;
    let cluster = Cluster::start(3).await?;
    let device = JavaDevice::start(&cluster, classes, "board-1", &[])?;
    device.printed("attached").await?;
    let client = Client::builder(cluster.nodes.iter().map(|node| node.api_url())).build()?;
    let mut stream = client.stream_reply(request("pattern", BYTES.to_string())).await?;
    let holder = cluster.node(&stream.head().node)?;
    let mut received = Vec::new();
    while let Some(piece) = stream.next_piece().await? {
        received.extend_from_slice(&piece);
        if received.len() > BYTES / 10 && holder.is_running() {
            holder.kill9()?;
        }
    }
    ensure!(received == pattern(BYTES), "the {} received bytes differ", received.len());
    ensure!(device.node()? != holder.name, "the stream ended before the device moved");
    device.stop().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn java_device_verifies_the_node_and_authenticates() -> anyhow::Result<()> {
    let Some(classes) = classes().await? else { return Ok(()) };
    let cluster = ClusterPlan::of(1).secured().access(&super::rules(), &[]).start().await?;
    let node = &cluster.nodes[0];
    let ca = setting("ca", &cluster.certificates()?.file("ca.pem"));
    let token = "token=the-token-of-board-1";

    JavaDevice::start(&cluster, classes, "board-1", &[token])?.printed("PKIX").await?;
    JavaDevice::start(&cluster, classes, "board-1", &[&ca, "token=wrong"])?
        .printed("UNAUTHENTICATED")
        .await?;

    // The JVM resolves names from this file instead of DNS.
    let hosts = cluster.scratch().path().join("hosts");
    fs::write(&hosts, format!("{} wrong.test\n", node.addresses.host))?;
    let resolver = setting("-Djdk.net.hosts.file", &hosts);
    let url = format!("wss://wrong.test:{}", node.addresses.device);
    let arguments = [&resolver, JavaDevice::MAIN_CLASS, "board-1", GROUP, &url, &ca, token];
    JavaDevice::spawn(&cluster, classes, &arguments)?
        .printed("not valid for the host name wrong.test")
        .await?;

    let certificate = setting("cert", &cluster.certificates()?.file("harness"));
    for credentials in [token, &certificate] {
        let device = JavaDevice::start(&cluster, classes, "board-1", &[&ca, credentials])?;
        device.printed("attached").await?;
        ensure!(node.api()?.call(request("echo", "secure")).await?.payload == "secure");
        device.stop().await?;
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn java_device_makes_calls_and_receives_its_callers_identity() -> anyhow::Result<()> {
    let Some(classes) = classes().await? else { return Ok(()) };
    let cluster = ClusterPlan::of(1).secured().access(&super::rules(), &[]).start().await?;
    let node = &cluster.nodes[0];
    let path = |name: &str| cluster.scratch().path().join(name);
    let out = path("token").display().to_string();
    let created = node.cli(&["enrol", "token", "phone 1", "--group", GROUP, "--out", &out]).await?;
    ensure!(created.code == Some(0), "{created:?}");
    let ca = setting("ca", &cluster.certificates()?.file("ca.pem"));
    let settings = [&*ca, &setting("enrol", &path("token")), &setting("key", &path("key"))];
    let device = JavaDevice::start(&cluster, classes, "phone 1", &settings)?;
    device.printed("attached").await?;
    for (action, expected) in [
        ("who", "certificate:harness device:default/phone 1 é {Trace=a+b, c}"),
        ("echo", "PERMISSION_DENIED NOT_EXECUTED"),
    ] {
        let reply = node.api()?.call(request("relay", action)).await?;
        ensure!(reply.payload == expected, "{reply:?}");
    }
    device.stop().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn java_devices_enrol_with_one_token_and_keep_their_keys() -> anyhow::Result<()> {
    let Some(classes) = classes().await? else { return Ok(()) };
    check_enrolment(classes).await
}

pub(crate) async fn check_enrolment(classes: &str) -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).secured().access(&super::rules(), &[]).start().await?;
    let node = &cluster.nodes[0];
    let path = |name: &str| cluster.scratch().path().join(name);
    let out = path("fleet.token").display().to_string();
    let created =
        node.cli(&["enrol", "token", "phone-*", "--group", GROUP, "--uses", "5", "--out", &out]).await?;
    ensure!(created.code == Some(0), "{created:?}");
    let ca = setting("ca", &cluster.certificates()?.file("ca.pem"));
    let token = setting("enrol", &path("fleet.token"));
    let key = |name: &str| setting("key", &path(name));

    for id in ["phone-1", "phone-2"] {
        let device = JavaDevice::start(&cluster, classes, id, &[&ca, &token, &key(id)])?;
        device.printed("attached").await?;
        device.stop().await?;
    }
    let impostor = JavaDevice::start(&cluster, classes, "phone-1", &[&ca, &token, &key("impostor")])?;
    impostor.printed("UNAUTHENTICATED: enrolment refused").await?;
    impostor.stop().await?;

    let mut device = JavaDevice::start(&cluster, classes, "phone-1", &[&ca, &key("phone-1")])?;
    device.printed("attached").await?;
    ensure!(node.api()?.call(request("echo", "")).await?.device_id == "phone-1");
    let revoked = node.cli(&["enrol", "revoke", "phone-1"]).await?;
    ensure!(revoked.code == Some(0), "{revoked:?}");
    device.printed("stopped: UNAUTHENTICATED: the device's key was revoked").await?;
    ensure!(device.process.wait(STOP_TIMEOUT).await?.success(), "the JVM should exit with the device");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn documented_java_device_answers() -> anyhow::Result<()> {
    let Some(classes) = classes().await? else { return Ok(()) };
    let cluster = Cluster::start(1).await?;
    let node = &cluster.nodes[0];
    let device =
        JavaDevice::spawn(&cluster, classes, &["Board", &node.device_url().replacen("http", "ws", 1)])?;
    let reply = wait_until("the example replies", HEAL_TIMEOUT, async || {
        node.api()?.call(request("greet", "Ada")).await.with_context(|| device.process.log_tail())
    })
    .await?;
    ensure!(reply.payload == "Hello, Ada", "{reply:?}");
    drop(device);
    cluster.finish().await
}

fn request(action: &str, payload: impl Into<Bytes>) -> InvokeRequest {
    let connect_wait = HEAL_TIMEOUT.try_into().ok();
    let timeout = (2 * HEAL_TIMEOUT).try_into().ok();
    InvokeRequest { payload: payload.into(), connect_wait, timeout, ..call(GROUP, action) }
}

fn setting(name: &str, path: &Path) -> String {
    format!("{name}={}", path.display())
}

/// A JVM that runs a device. Dropping it kills the process.
struct JavaDevice {
    process: Process,
}

impl JavaDevice {
    const MAIN_CLASS: &str = "rollcall.device.ClusterDevice";

    fn start(cluster: &Cluster, classes: &str, id: &str, settings: &[&str]) -> anyhow::Result<Self> {
        let urls = cluster.device_urls().join(",");
        Self::spawn(cluster, classes, &[&[Self::MAIN_CLASS, id, GROUP, &urls], settings].concat())
    }

    fn spawn(cluster: &Cluster, classes: &str, arguments: &[&str]) -> anyhow::Result<Self> {
        let logs = cluster.scratch().directory("java")?;
        let log = logs.join(format!("{}.log", fs::read_dir(&logs)?.count()));
        let options = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", classes];
        let process = Process::spawn(
            "java",
            &tool("java").context("java is missing")?,
            &[&options, arguments].concat(),
            &log,
        )?;
        Ok(Self { process })
    }

    /// Waits until the output contains `text`.
    async fn printed(&self, text: &str) -> anyhow::Result<()> {
        wait_until(&format!("the Java device prints {text:?}"), HEAL_TIMEOUT, async || {
            ensure!(self.process.output().contains(text), "{}", self.process.log_tail());
            Ok(())
        })
        .await
    }

    /// Returns the node to which the device attached last.
    fn node(&self) -> anyhow::Result<String> {
        let output = self.process.output();
        let rest = output.rsplit_once("attached to node ").map(|(_, rest)| rest);
        Ok(rest.and_then(|rest| rest.split_once(',')).context("the device has not attached")?.0.to_owned())
    }

    async fn stop(mut self) -> anyhow::Result<()> {
        self.process.signal(Signal::TERM)?;
        self.process.wait(STOP_TIMEOUT).await?;
        self.printed("final state: stopped\n").await
    }
}

/// Returns the class path of the jar and the test programs, which are built once. Returns `None`
/// without a JDK.
pub(super) async fn classes() -> anyhow::Result<Option<&'static str>> {
    static CLASSES: OnceCell<String> = OnceCell::const_new();
    if let (Some(javac), Some(jar)) = (tool("javac"), tool("jar"))
        && run(Command::new(&javac).args(["--release", "8", "--version"])).await.is_ok()
    {
        return Ok(Some(CLASSES.get_or_try_init(|| build(javac, jar)).await?));
    }
    not_run("requires JDK 9 or newer");
    Ok(None)
}

async fn build(javac: PathBuf, jar: PathBuf) -> anyhow::Result<String> {
    let out = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("java-device");
    let path = path_with(&out.join("bin"), &[javac.clone(), jar])?;
    run(Command::new(format!("{ROOT}/agent/java/build")).arg(&out).env("PATH", path)).await?;
    let classes = format!("{0}:{0}/rollcall-device-{1}.jar", out.display(), env!("CARGO_PKG_VERSION"));

    let page = fs::read_to_string(format!("{ROOT}/docs/devices/java.md"))?;
    let example = page.split_once("```java\n").and_then(|(_, rest)| rest.split_once("```"));
    fs::write(out.join("Board.java"), example.context("the page has no example")?.0)?;
    let mut javac = Command::new(javac);
    javac.args(["-J-XX:TieredStopAtLevel=1", "--release", "8", "-cp", &classes, "-d"]).arg(&out);
    javac.arg(out.join("Board.java"));
    run(javac.arg(format!("{ROOT}/agent/java/src/test/java/rollcall/device/ClusterDevice.java"))).await?;
    Ok(classes)
}

pub(crate) async fn run(command: &mut Command) -> anyhow::Result<()> {
    let output = command.kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
