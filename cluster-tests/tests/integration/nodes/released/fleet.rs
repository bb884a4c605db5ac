//! The devices and callers of an upgrade: one of each library in the release, and the current agent
//! and Rust client.
//!
//! Every device has the action `work`, which appends its payload to a shared file, sleeps for 300 ms
//! and echoes the payload. Each payload is a unique line. Every caller calls every device without a
//! pause, with its library's defaults, so a restart always has non-idempotent calls in flight.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use rollcall_cluster_tests::{
    Binaries, Cluster, HEAL_TIMEOUT, Process, binaries, call, not_run, python_for_package, require,
    require_node_js, wait_until,
};
use rollcall_proto::{api::InvokeRequest, client::Client};
use tokio::{task::JoinSet, time::sleep};

use super::{
    cli::ReleasedCli,
    journal::{Entry, Journal, OK},
    libraries::{java_classes, library},
    release,
};

pub(super) const PROGRAMS: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/nodes/released/programs");
pub(super) const GROUP: &str = "fleet";
pub(super) const ACTION: &str = "work";
pub(super) const CONTENT_TYPE: &str = "application/octet-stream";
/// Keeps a caller from spinning while its calls fail.
const FAILURE_DELAY: Duration = Duration::from_millis(100);

/// Dropping the fleet stops its devices and callers.
pub(super) struct Fleet {
    pub(super) devices: Vec<&'static str>,
    pub(super) callers: Vec<&'static str>,
    journal: Journal,
    /// The number of bytes of the journal that have been read.
    position: usize,
    processes: Vec<Process>,
    tasks: JoinSet<anyhow::Result<()>>,
}

impl Fleet {
    pub(super) async fn start(cluster: &Cluster, cli: &ReleasedCli) -> anyhow::Result<Self> {
        let mut fleet = Self {
            devices: Vec::new(),
            callers: Vec::new(),
            journal: Journal::create(cluster.scratch().path().join("journal"))?,
            position: 0,
            processes: Vec::new(),
            tasks: JoinSet::new(),
        };
        let packages = Package::released(cluster).await?;
        fleet.start_agents(cluster, cli).await?;
        fleet.start_library_devices(cluster, &packages).await?;
        for device in &fleet.devices {
            await_device(cluster, device).await?;
        }
        fleet.start_callers(cluster, cli, &packages)?;
        Ok(fleet)
    }

    /// The old agent enrols, so each of its reconnects depends on the key that the old nodes stored.
    async fn start_agents(&mut self, cluster: &Cluster, cli: &ReleasedCli) -> anyhow::Result<()> {
        let token = cluster.scratch().path().join("enrolment.token").display().to_string();
        cli.run(&["enrol", "token", "old-agent", "--group", GROUP, "--out", &token]).await?;
        let enrolment = vec![
            format!("--ca={}", ca(cluster)?),
            format!("--key-dir={}", cluster.scratch().path().join("key").display()),
            format!("--enrol-token-file={token}"),
        ];
        for (device, binaries, credentials) in [
            ("old-agent", &release().await?.binaries, enrolment),
            ("new-agent", binaries().await?, cluster.certificates()?.operator_flags()),
        ] {
            self.processes.push(start_agent(cluster, binaries, device, &credentials)?);
            self.devices.push(device);
        }
        Ok(())
    }

    async fn start_library_devices(&mut self, cluster: &Cluster, packages: &[Package]) -> anyhow::Result<()> {
        let executions = executions_file(cluster).display().to_string();
        let urls = cluster.device_urls().join(",").replace("https:", "wss:");
        for package in packages {
            self.processes.push(package.start(cluster, "device", &[&executions, &urls])?);
            self.devices.push(package.name);
        }
        if let Some(classes) = java_classes().await?
            && let Some(java) = require("java")
        {
            let arguments =
                ["-XX:TieredStopAtLevel=1", "-cp", classes, "WorkDevice", &executions, &urls, &ca(cluster)?];
            self.processes.push(Process::spawn("java", &java, &arguments, &log(cluster, "java")?)?);
            self.devices.push("java");
        }
        Ok(())
    }

    fn start_callers(
        &mut self,
        cluster: &Cluster,
        cli: &ReleasedCli,
        packages: &[Package],
    ) -> anyhow::Result<()> {
        let urls: Vec<_> = cluster.nodes.iter().map(|node| node.api_url()).collect();
        let client =
            Client::builder(&urls).access(cluster.certificates()?.access(Some("harness"))?).build()?;
        for device in &self.devices {
            self.tasks.spawn(call_with_client(client.clone(), device, self.journal.clone()));
        }
        self.tasks.spawn(call_with_cli(cli.clone(), self.devices.clone(), self.journal.clone()));
        self.callers.extend(["new-client", "old-cli"]);

        let journal = self.journal.path.display().to_string();
        let urls = urls.join(",");
        let arguments = [&[journal.as_str(), &urls], &self.devices[..]].concat();
        for package in packages {
            self.processes.push(package.start(cluster, "caller", &arguments)?);
            self.callers.push(package.name);
        }
        Ok(())
    }

    /// Waits until every caller gets another reply from every device, which implies that the calls
    /// in flight have ended. Returns the results that have not been returned yet.
    pub(super) async fn results(&mut self) -> anyhow::Result<Vec<Entry>> {
        let mut entries = self.journal.read(&mut self.position)?;
        let earlier = entries.len();
        let replied = wait_until("every caller reaches every device", 2 * HEAL_TIMEOUT, async || {
            entries.extend(self.journal.read(&mut self.position)?);
            for caller in &self.callers {
                for device in &self.devices {
                    let last = entries[earlier..]
                        .iter()
                        .rfind(|entry| entry.caller == *caller && entry.device == *device);
                    ensure!(last.is_some_and(|entry| entry.result == OK), "{caller} to {device}: {last:?}");
                }
            }
            Ok(())
        })
        .await;
        for process in &mut self.processes {
            ensure!(process.ended()?.is_none(), "a process has exited; {}", process.log_tail());
        }
        if let Some(ended) = self.tasks.try_join_next() {
            bail!("a caller has stopped: {ended:?}");
        }
        replied.map(|()| entries)
    }
}

/// A released Python or JavaScript package.
struct Package {
    name: &'static str,
    /// The file extension of its test programs.
    extension: &'static str,
    /// The arguments of `env` that run such a program: variables, followed by the interpreter.
    command: [String; 3],
}

impl Package {
    async fn released(cluster: &Cluster) -> anyhow::Result<Vec<Self>> {
        let ca = ca(cluster)?;
        let mut packages = Vec::new();
        if let Some(python) = python_for_package("asyncio").await {
            let sources = format!("PYTHONPATH={}/src", library("python").await?.display());
            let command = [sources, format!("SSL_CERT_FILE={ca}"), python.display().to_string()];
            packages.push(Self { name: "python", extension: "py", command });
        } else {
            not_run("requires Python with websockets 15");
        }
        if let Some(node) = require_node_js() {
            let sources = format!("PACKAGE={}", library("js").await?.display());
            let command = [sources, format!("NODE_EXTRA_CA_CERTS={ca}"), node.display().to_string()];
            packages.push(Self { name: "javascript", extension: "mjs", command });
        }
        Ok(packages)
    }

    fn start(&self, cluster: &Cluster, program: &str, arguments: &[&str]) -> anyhow::Result<Process> {
        let name = format!("{program}.{}", self.extension);
        let mut command = self.command.to_vec();
        command.push(format!("{PROGRAMS}/{name}"));
        command.extend(arguments.iter().map(|argument| (*argument).to_owned()));
        Process::spawn(&name, Path::new("env"), &command, &log(cluster, &name)?)
    }
}

/// Starts an agent that has the addresses of all nodes.
pub(super) fn start_agent(
    cluster: &Cluster,
    binaries: &Binaries,
    device: &str,
    credentials: &[String],
) -> anyhow::Result<Process> {
    let arguments = [
        format!("--server={}", cluster.device_urls().join(",")),
        format!("--device-id={device}"),
        format!("--group={GROUP}"),
        "--capacity=16".to_owned(),
        format!("--action={ACTION}=exec:sh -c 'tee -a {} && sleep 0.3'", executions_file(cluster).display()),
    ];
    Process::spawn(device, &binaries.agent, &[&arguments[..], credentials].concat(), &log(cluster, device)?)
}

/// Waits until all nodes have the session of `device`.
pub(super) async fn await_device(cluster: &Cluster, device: &str) -> anyhow::Result<()> {
    for node in &cluster.nodes {
        let api = node.api()?;
        wait_until(&format!("{device} has attached"), HEAL_TIMEOUT, async || {
            api.device(device).await?.session.context("the device has no session")
        })
        .await?;
    }
    Ok(())
}

/// Fails if a call or device command has run twice. Returns the number of executions.
pub(super) fn check_executions(cluster: &Cluster) -> anyhow::Result<usize> {
    let executions = fs::read_to_string(executions_file(cluster))?;
    let mut seen = BTreeSet::new();
    for payload in executions.lines() {
        ensure!(seen.insert(payload), "{payload:?} was executed twice");
    }
    Ok(seen.len())
}

async fn call_with_client(client: Client, device: &'static str, journal: Journal) -> anyhow::Result<()> {
    for number in 0_u64.. {
        let payload = format!("new-client {device} {number}\n");
        let request = InvokeRequest {
            device_id: device.to_owned(),
            payload: payload.clone().into(),
            content_type: CONTENT_TYPE.to_owned(),
            ..call(GROUP, ACTION)
        };
        match client.invoke(request).await {
            Ok(reply) => {
                ensure!(reply.payload == payload, "wrong reply to {payload:?}: {reply:?}");
                journal.record("new-client", device, OK, "")?;
            }
            Err(error) => {
                let kind = format!("{:?} {}", error.outcome, error.reason_name);
                journal.record("new-client", device, &kind, &format!("{error:?}"))?;
                sleep(FAILURE_DELAY).await;
            }
        }
    }
    Ok(())
}

/// Calls the devices in turn, because each call starts a process.
async fn call_with_cli(cli: ReleasedCli, devices: Vec<&'static str>, journal: Journal) -> anyhow::Result<()> {
    for (number, device) in devices.into_iter().cycle().enumerate() {
        let payload = format!("old-cli {device} {number}\n");
        let arguments =
            ["invoke", GROUP, ACTION, &payload, "--device", device, "--content-type", CONTENT_TYPE];
        let output = cli.output(&arguments).await?;
        if output.code == Some(0) {
            ensure!(output.stdout == payload, "wrong reply to {payload:?}: {output:?}");
            journal.record("old-cli", device, OK, "")?;
        } else {
            journal.record("old-cli", device, &format!("exit code {:?}", output.code), &output.stderr)?;
            sleep(FAILURE_DELAY).await;
        }
    }
    Ok(())
}

fn executions_file(cluster: &Cluster) -> PathBuf {
    cluster.scratch().path().join("executions")
}

fn ca(cluster: &Cluster) -> anyhow::Result<String> {
    Ok(cluster.certificates()?.file("ca.pem").display().to_string())
}

fn log(cluster: &Cluster, name: &str) -> anyhow::Result<PathBuf> {
    Ok(cluster.scratch().directory("logs")?.join(format!("{name}.log")))
}
