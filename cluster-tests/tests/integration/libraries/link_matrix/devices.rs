//! The devices of the link matrix. Each offers `echo`, `zeros`, which replies with as many zero bytes as
//! its payload specifies, and `pattern`, which streams that many bytes of [`pattern`].

use std::{
    fs,
    net::SocketAddr,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    Cluster, MqttConnect, MqttDevice, Process, binaries, not_run, pattern, python_with, tool,
};
use rustix::process::Signal;
use tokio::{sync::watch, task::JoinHandle, time::sleep};

use super::{DEVICE, GROUP, PATIENCE};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Library {
    Rust,
    Python,
    JavaScript,
    Java,
    Mqtt,
}

pub(super) enum Device {
    Process(Process),
    Mqtt { task: JoinHandle<()>, is_stopping: Arc<AtomicBool> },
}

impl Device {
    /// Starts a device that connects to `routes`. Returns `None` if the library's runtime is missing.
    pub(super) async fn start(
        library: Library,
        cluster: &Cluster,
        routes: watch::Receiver<Vec<SocketAddr>>,
        stream_bytes: usize,
    ) -> anyhow::Result<Option<Self>> {
        let directory = cluster.scratch().directory("device")?;
        let urls =
            routes.borrow().iter().map(|route| format!("http://{route}")).collect::<Vec<_>>().join(",");
        let grace = PATIENCE.as_secs().to_string();
        let script =
            |path: &str| [&format!("{ROOT}/{path}"), DEVICE, GROUP, &urls, &grace].map(String::from).to_vec();
        let command: Option<(PathBuf, Vec<String>)> = match library {
            Library::Mqtt => {
                let is_stopping = Arc::new(AtomicBool::new(false));
                let task = tokio::spawn(run_mqtt(routes, Arc::clone(&is_stopping)));
                return Ok(Some(Self::Mqtt { task, is_stopping }));
            }
            Library::Rust => {
                let file = directory.join("pattern");
                fs::write(&file, pattern(stream_bytes))?;
                let head = |action: &str, file: &str| {
                    format!("--action={action}=exec:sh -c 'head -c $(cat) {file}'")
                };
                let arguments = [
                    format!("--server={urls}"),
                    format!("--device-id={DEVICE}"),
                    format!("--group={GROUP}"),
                    format!("--grace-s={grace}"),
                    "--capacity=16".to_owned(),
                    "--action=echo=echo".to_owned(),
                    head("zeros", "/dev/zero"),
                    head("pattern", &file.display().to_string()),
                ];
                Some((binaries().await?.agent.clone(), arguments.to_vec()))
            }
            Library::Python => python_with("import websockets")
                .await
                .map(|python| (python, script("agent/python/tests/cluster/link_device.py"))),
            Library::JavaScript => tool("node").map(|node| (node, script("agent/js/tests/link_device.js"))),
            Library::Java => super::super::java::classes().await?.zip(tool("java")).map(|(classes, java)| {
                let (main, grace) = ("rollcall.device.ClusterDevice", format!("grace={grace}"));
                let arguments =
                    ["-XX:TieredStopAtLevel=1", "-cp", classes, main, DEVICE, GROUP, &urls, &grace];
                (java, arguments.map(String::from).to_vec())
            }),
        };
        let Some((program, arguments)) = command else {
            not_run(format!("requires the runtime of the {library:?} library"));
            return Ok(None);
        };
        let log = directory.join(format!("{}.log", fs::read_dir(&directory)?.count()));
        Ok(Some(Self::Process(Process::spawn("device", &program, &arguments, &log)?)))
    }

    /// Stops the device gracefully.
    pub(super) async fn stop(&mut self) -> anyhow::Result<()> {
        match self {
            Self::Process(process) => {
                process.signal(Signal::TERM)?;
                let status = process.wait(2 * PATIENCE).await?;
                // A JVM that has run its shutdown hooks reports the signal in its exit code.
                ensure!(matches!(status.code(), Some(0 | 143)), "{status}: {}", process.log_tail());
            }
            Self::Mqtt { task, is_stopping } => {
                is_stopping.store(true, Relaxed);
                task.await.context("the MQTT device has panicked")?;
            }
        }
        Ok(())
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        if let Self::Mqtt { task, .. } = self {
            task.abort();
        }
    }
}

/// Tries the routes in turn, like firmware behind a load balancer.
async fn run_mqtt(routes: watch::Receiver<Vec<SocketAddr>>, is_stopping: Arc<AtomicBool>) {
    for attempt in (0..).take_while(|_| !is_stopping.load(Relaxed)) {
        let routes = routes.borrow().clone();
        // After any failure, the device reconnects.
        let _ = serve_mqtt(routes[attempt % routes.len()], &is_stopping).await;
        sleep(Duration::from_millis(200)).await;
    }
}

/// Serves one connection. To stop, it unsubscribes, replies to the calls that precede UNSUBACK, and
/// disconnects.
async fn serve_mqtt(route: SocketAddr, is_stopping: &AtomicBool) -> anyhow::Result<()> {
    const UNSUBSCRIBE: &[u8] = b"\xa2\x0a\x00\x02\x00\x06call/#";
    const DISCONNECT: &[u8] = b"\xe0\x00";
    let user_name = format!("{GROUP}?capacity=16");
    let mut device = MqttDevice::attach(route, MqttConnect::new(DEVICE, &user_name)).await?;
    let mut is_subscribed = true;
    loop {
        if is_stopping.load(Relaxed) && std::mem::take(&mut is_subscribed) {
            device.send(UNSUBSCRIBE).await?;
        }
        let Some(call) = device.called_unless_unsubscribed(PATIENCE).await? else { break };
        let reply = match call.action.as_str() {
            "zeros" => vec![0; str::from_utf8(&call.payload)?.parse()?],
            _ => call.payload,
        };
        device.publish(&format!("reply/{}", call.id), &reply).await?;
    }
    device.send(DISCONNECT).await?;
    device.closed().await
}
