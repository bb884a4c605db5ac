//! Child process with the devices that the benchmarks call, built on the agent library.

use std::path::PathBuf;

use bytes::Bytes;
use clap::Args;
use rollcall_agent::{Access, Agent, AgentHandle, Call, HandlerError, Reply};
use rollcall_cluster_tests::Certificates;

use super::raw_echo::LARGE;
use crate::{
    children::{Helper, parent_gone, send},
    limits,
};

/// The nodes that the devices attach to.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// URLs of the nodes' device listeners.
    servers: Vec<String>,
    /// Directory with the cluster's certificates, if it uses TLS.
    #[arg(long)]
    certificates: Option<PathBuf>,
}

/// Returns the group of the devices held by the node with the zero-based index `node`.
pub(crate) fn group(node: usize) -> String {
    format!("on-n{}", node + 1)
}

/// The group of high-capacity devices. They attach to a node other than the one that the callers
/// use.
pub(crate) const WIDE: &str = "wide";
/// The action that replies after `CALL_LASTS`.
pub(crate) const WAIT: &str = "wait";

/// Starts the devices of all nodes and waits until they are attached. Without `certificates`, they
/// connect in plaintext.
pub(crate) async fn start(servers: &[String], certificates: Option<&Certificates>) -> anyhow::Result<Helper> {
    let mut arguments = vec!["devices".to_owned()];
    arguments.extend(servers.iter().cloned());
    if let Some(certificates) = certificates {
        arguments.extend(["--certificates".to_owned(), certificates.directory().display().to_string()]);
    }
    let mut helper = Helper::start(&arguments)?;
    helper.expect("attached").await?;
    Ok(helper)
}

/// Serves calls until the parent exits.
pub(crate) async fn serve(options: Options) -> anyhow::Result<()> {
    let access = match &options.certificates {
        Some(directory) => Certificates::at(directory).access(Some("harness"))?,
        None => Access::default(),
    };
    let _devices = attach(&options.servers, &access).await?;
    send("attached");
    parent_gone().await;
    Ok(())
}

/// Attaches the devices of all nodes in the current process.
pub(crate) async fn attach(servers: &[String], access: &Access) -> anyhow::Result<Vec<AgentHandle>> {
    let large = Bytes::from(vec![b'x'; limits::LARGE_BYTES]);
    let mut devices = Vec::new();
    for (node, server) in servers.iter().enumerate() {
        for number in 0..limits::DEVICES_PER_NODE {
            devices.push(device(server, access, (node, number), &large));
        }
    }
    for (number, server) in servers.iter().skip(1).take(1).cycle().take(WIDE_DEVICES).enumerate() {
        devices.push(wide(server, access, number));
    }
    for device in &devices {
        device.attached().await?;
    }
    Ok(devices)
}

fn device(server: &str, access: &Access, (node, number): (usize, usize), large: &Bytes) -> AgentHandle {
    let large = large.clone();
    Agent::builder([server])
        .access(access.clone())
        .device(format!("device-{node}-{number}"))
        .group(group(node))
        .capacity(limits::DEVICE_CAPACITY)
        .action("echo", echo)
        .action(LARGE, move |_: Call| {
            let large = large.clone();
            async move { Ok::<_, HandlerError>(Reply::from(large)) }
        })
        .start()
}

fn wide(server: &str, access: &Access, number: usize) -> AgentHandle {
    Agent::builder([server])
        .access(access.clone())
        .device(format!("wide-{number}"))
        .group(WIDE)
        .capacity(limits::WIDE_CAPACITY)
        .action(WAIT, |call: Call| async move {
            tokio::time::sleep(limits::CALL_LASTS).await;
            Ok::<_, HandlerError>(Reply::from(call.payload))
        })
        .start()
}

/// A handler that replies with the call's payload.
pub(crate) async fn echo(call: Call) -> Result<Reply, HandlerError> {
    Ok(Reply::from(call.payload))
}

/// Number of high-capacity devices, enough for all `IN_FLIGHT` calls.
const WIDE_DEVICES: usize = 2;
