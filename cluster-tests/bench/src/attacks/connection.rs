//! A raw HTTP/2 connection over TLS that writes arbitrary frames and discards everything it
//! receives.

use std::{future::poll_fn, time::Duration};

use rollcall_agent::Access;
use rollcall_cluster_tests::clients::raw_http2::{Kind, PREFACE, frame};
use rollcall_transport::ClientConnection;
use tokio::{
    io::{AsyncWriteExt, WriteHalf, copy, sink, split},
    task::JoinHandle,
    time::timeout,
};
use tonic::{codegen::Service, transport::Uri};

/// Write timeout, after which the connection is abandoned.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A connection that has sent the HTTP/2 preface and initial settings.
pub(super) struct AttackConnection {
    writer: WriteHalf<ClientConnection>,
    reading: JoinHandle<()>,
}

impl AttackConnection {
    /// Connects to `to` with the credentials in `access`.
    pub(super) async fn open(access: &Access, to: &Uri) -> anyhow::Result<Self> {
        let mut connector = access.connector();
        poll_fn(|cx| connector.poll_ready(cx)).await?;
        let (mut reader, writer) = split(connector.call(to.clone()).await?.into_inner());
        let reading = tokio::spawn(async move {
            // A read error and EOF both mean that the connection is closed.
            let _ = copy(&mut reader, &mut sink()).await;
        });
        let mut connection = Self { writer, reading };
        connection.send(&[PREFACE, &frame(Kind::Settings, 0, 0, &[])].concat()).await;
        Ok(connection)
    }

    /// Returns `true` if the node has closed the connection.
    pub(super) fn is_over(&self) -> bool {
        self.reading.is_finished()
    }

    /// Writes and flushes `bytes`. Returns `false` on an error or timeout.
    pub(super) async fn send(&mut self, bytes: &[u8]) -> bool {
        let send = async {
            self.writer.write_all(bytes).await?;
            self.writer.flush().await
        };
        matches!(timeout(TIMEOUT, send).await, Ok(Ok(())))
    }
}

impl Drop for AttackConnection {
    fn drop(&mut self) {
        self.reading.abort();
    }
}
