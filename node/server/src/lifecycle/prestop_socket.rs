//! The local socket through which `rollcall prestop` waits until this node can be stopped safely.
//!
//! The node writes a line with its reasons for waiting whenever they change. The final line is
//! [`GO`], which means that the drain has been announced and the supervisor should stop the node. A
//! client cancels its request by closing the connection before then.
//!
//! The socket is in the abstract namespace (see `unix(7)`). It needs no writable directory,
//! disappears with the process, and is unreachable over the network, even through a service mesh
//! proxy.

use std::{
    ffi::OsString, io, net::SocketAddr, os::unix::ffi::OsStringExt, path::PathBuf, sync::Arc, time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{UnixListener, UnixStream},
    sync::{Semaphore, mpsc},
    time::sleep,
};

use crate::{
    access::audit,
    health::DrainControl,
    limits::{PRESTOP_CLIENTS, STOP_EXPECTED_WITHIN},
    platform::HAS_ABSTRACT_SOCKETS,
};

/// The final line, which signals that the node can be stopped.
pub const GO: &str = "go";
/// The name of the request in the audit log.
const AUDIT_NAME: &str = "prestop";

/// Returns the socket's name. It is derived from the HTTP listener's address, which is unique among
/// the nodes on a machine.
pub fn name(http: SocketAddr) -> PathBuf {
    OsString::from_vec(format!("\0rollcall/{http}").into_bytes()).into()
}

/// Accepts and serves connections until the future is dropped.
pub(super) async fn serve(socket: Option<UnixListener>, drain_control: DrainControl) {
    let Some(socket) = socket else { return };
    let clients = Arc::new(Semaphore::new(PRESTOP_CLIENTS));
    while let Ok(permit) = Arc::clone(&clients).acquire_owned().await {
        match socket.accept().await {
            Ok((client, _)) => {
                let drain_control = drain_control.clone();
                tokio::spawn(async move {
                    answer(client, drain_control).await;
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept a `rollcall prestop` connection; retrying in 1 s");
                sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

/// Returns whether `user` may stop this node, which only root and the node's own user may.
fn is_permitted(user: u32) -> bool {
    user == 0 || user == rustix::process::geteuid().as_raw()
}

async fn answer(client: UnixStream, drain_control: DrainControl) {
    let Ok(user) = client.peer_cred().map(|peer| peer.uid()) else { return };
    let (mut closed, mut client) = client.into_split();
    if !is_permitted(user) {
        audit::refused_locally(user, AUDIT_NAME);
        return drop(client.write_all(b"only root and the node's own user may stop it\n").await);
    }
    // Acknowledge the request immediately, since the next line may have to wait for a commit.
    if client.write_all(b"\n").await.is_err() {
        return;
    }
    let (lines, mut changed) = mpsc::channel(1);
    let mut sent = String::new();
    let may_stop = drain_control.wait_before_termination(|reasons| {
        let reasons = reasons.join(", ");
        if reasons != sent && lines.try_send(reasons.clone()).is_ok() {
            tracing::info!(
                waits_for = reasons,
                "stop requested; waiting until the cluster can keep its quorum without this node"
            );
            sent = reasons;
        }
    });
    tokio::pin!(may_stop);
    loop {
        let waits_for = tokio::select! {
            () = &mut may_stop => break,
            Some(reasons) = changed.recv() => reasons,
            // The client never writes, so a completed read means that it has disconnected.
            _ = closed.read_u8() => return gave_up(user),
        };
        if client.write_all(format!("{waits_for}\n").as_bytes()).await.is_err() {
            return gave_up(user);
        }
    }
    tracing::info!("this node can now be stopped safely");
    audit::done_locally(user, AUDIT_NAME, "let go");
    drain_control.stop_node_after(STOP_EXPECTED_WITHIN);
    drop(client.write_all(format!("{GO}\n").as_bytes()).await);
}

fn gave_up(user: u32) {
    audit::done_locally(user, AUDIT_NAME, "given up");
    tracing::warn!(
        "`rollcall prestop` gave up waiting: if this node is stopped now, the cluster may lose its quorum"
    );
}

/// Opens the socket, if the system supports abstract sockets.
///
/// # Errors
/// Fails if the name is in use.
pub(super) fn open(http: SocketAddr) -> io::Result<Option<UnixListener>> {
    HAS_ABSTRACT_SOCKETS.then(|| UnixListener::bind(name(http))).transpose()
}
