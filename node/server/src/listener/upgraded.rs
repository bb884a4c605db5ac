//! Takes an upgraded connection back from hyper, which frees its wrappers and exposes the socket.

use std::time::Duration;

use hyper::upgrade::OnUpgrade;
use hyper_util::{rt::TokioIo, server::conn::auto::upgrade::downcast};
use rollcall_transport::Connection;

use super::batched_writes::BatchedWrites;

/// Waits for `upgrade`, and returns its connection, or `None` if the client has disconnected.
pub(crate) async fn connection(upgrade: OnUpgrade) -> Option<Connection> {
    let parts = downcast::<TokioIo<BatchedWrites<Connection>>>(upgrade.await.ok()?).ok()?;
    let mut io = parts.io.into_inner();
    loop {
        match io.try_unwrap() {
            Ok(connection) => return Some(connection.unread(parts.read_buf)),
            Err(shared) => io = shared,
        }
        // The HTTP task drops its clone at the end of the poll that completes the upgrade.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}
