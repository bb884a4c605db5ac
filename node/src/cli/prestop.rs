//! `rollcall prestop`: waits until the local node can stop without losing the quorum.
//!
//! The command connects to the node's Unix socket. The node acknowledges with an empty line, sends
//! its reasons for waiting as further lines, and finally sends `prestop_socket::GO`.

use std::{
    future::pending,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use clap::Args;
use rollcall_server::{
    health::stateful_set::{Pod, name_is_missing},
    lifecycle::prestop_socket,
    limits::QUORUM_CHECK_INTERVAL,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    net::UnixStream,
    time::{sleep, timeout},
};

use super::{
    CliError, Exit, format,
    limits::{NAME_MISSED, PRESTOP_ACK_TIMEOUT, PRESTOP_RETRY},
    local_node::{LocalNode, LocalNodeError},
    output,
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] =
    &["rollcall prestop --config /etc/rollcall/rollcall.toml --linger 5s --timeout 10m"];

/// Arguments of `rollcall prestop`.
#[derive(Debug, Args)]
pub struct Prestop {
    /// Exit with code 1 after this long; stopping the node then may cost the cluster its quorum
    // The systemd unit and the Helm chart of 0.3.0 pass `--give-up-after`, and may run this binary. Keep
    // the alias while upgrades from 0.3.0 are supported.
    #[arg(long = "timeout", alias = "give-up-after", value_name = "DURATION", default_value = "10m", value_parser = format::duration)]
    give_up_after: Duration,
    /// Wait this much longer before returning, so that load balancers notice that the node is not
    /// ready
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = format::duration)]
    linger: Duration,
    #[command(flatten)]
    local: LocalNode,
}

impl Prestop {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let mut waits_for = "no response from the node yet".to_owned();
        let result = tokio::select! {
            result = timeout(self.give_up_after, self.may_stop(&mut waits_for)) => result,
            service = service_deleted(self.local.peer_addr()) => {
                output::print(&format!("the Service {service} was deleted: the whole cluster is being removed, \
                     so there is no need to wait"))?;
                return Ok(());
            }
        };
        let Ok(result) = result else {
            let waited = humantime::format_duration(self.give_up_after);
            return Err(CliError::Local(Exit::Refused, format!("gave up after {waited}: {waits_for}")));
        };
        result?;
        sleep(self.linger).await;
        Ok(())
    }

    /// Returns when the node may be stopped or is not running.
    async fn may_stop(&self, waits_for: &mut String) -> Result<(), CliError> {
        loop {
            let mut lines = match self.connect().await {
                Ok(socket) => BufReader::new(socket).lines(),
                // The node is not running, so there is nothing to wait for.
                Err(LocalNodeError::Gone(problem)) => {
                    output::print(&problem.to_string())?;
                    return Ok(());
                }
                // Keep retrying, because the node may be running and the quorum may depend on it.
                Err(LocalNodeError::Unclear(problem)) => {
                    print_reason(problem.to_string(), waits_for)?;
                    sleep(PRESTOP_RETRY).await;
                    continue;
                }
            };
            // A healthy node acknowledges the request immediately with an empty line.
            let Ok(confirmation) = timeout(PRESTOP_ACK_TIMEOUT, lines.next_line()).await else {
                output::print("the node does not respond: not waiting for it")?;
                return Ok(());
            };
            match confirmation {
                Ok(Some(refusal)) if !refusal.is_empty() => {
                    return Err(CliError::Local(Exit::Refused, refusal));
                }
                Ok(Some(_)) if is_ready_to_stop(&mut lines, waits_for).await? => return Ok(()),
                // The node stopped in the meantime, which the next attempt will detect.
                Ok(_) | Err(_) => sleep(PRESTOP_RETRY).await,
            }
        }
    }

    /// Connects to the node's Unix socket, which is named after the address of its HTTP listener.
    /// Also tries the wildcard addresses with the same port.
    async fn connect(&self) -> Result<UnixStream, LocalNodeError> {
        let (address, problem) = self.local.address().map_err(LocalNodeError::Unclear)?;
        let everywhere = [IpAddr::from(Ipv4Addr::UNSPECIFIED), IpAddr::from(Ipv6Addr::UNSPECIFIED)];
        let everywhere = everywhere.map(|ip| SocketAddr::new(ip, address.port()));
        let mut error = io::Error::from(io::ErrorKind::ConnectionRefused);
        for address in [address].into_iter().chain(everywhere) {
            match UnixStream::connect(prestop_socket::name(address)).await {
                Ok(socket) => return Ok(socket),
                Err(refused) => error = refused,
            }
        }
        let is_gone = error.kind() == io::ErrorKind::ConnectionRefused;
        let no_answer = CliError::Local(Exit::Unreachable, format!("cannot connect to the node: {error}"));
        Err(match problem {
            // The settings could not be read completely, so the node may be running at a different
            // address.
            Some(problem) => LocalNodeError::Unclear(problem),
            None if is_gone => LocalNodeError::Gone(no_answer),
            None => LocalNodeError::Unclear(no_answer),
        })
    }
}

/// Waits until the Kubernetes Service that provides this pod's DNS name is deleted, and returns the
/// Service's name. The whole cluster is then being removed, so the quorum no longer matters. Never
/// resolves if `peer_addr` is not a pod's DNS name.
async fn service_deleted(peer_addr: String) -> String {
    let Some(Pod { service, .. }) = Pod::of(&peer_addr) else { return pending().await };
    let mut missed = 0;
    while missed < NAME_MISSED {
        missed = if name_is_missing(service).await { missed + 1 } else { 0 };
        sleep(QUORUM_CHECK_INTERVAL).await;
    }
    service.to_owned()
}

/// Prints the reason for waiting when it changes.
fn print_reason(reason: String, waits_for: &mut String) -> io::Result<()> {
    if reason == *waits_for {
        return Ok(());
    }
    *waits_for = reason;
    output::print_line(&format!("waiting: {waits_for}"))
}

/// Prints the node's reasons for waiting. Returns `true` when the node may be stopped, or `false`
/// if the connection ends first.
async fn is_ready_to_stop(
    lines: &mut Lines<BufReader<UnixStream>>,
    waits_for: &mut String,
) -> Result<bool, CliError> {
    while let Ok(Some(line)) = lines.next_line().await {
        if line == prestop_socket::GO {
            return Ok(true);
        }
        print_reason(line, waits_for)?;
    }
    Ok(false)
}
