//! A Sekiro device that connects by WebSocket, like a web page.

use anyhow::{Context, bail};
use futures::{SinkExt, StreamExt};
use rollcall_cluster_tests::SPREAD_TIMEOUT;
use rollcall_testkit::websocket::{self, WebSocket};
use serde_json::Value;
use tokio::{io::AsyncWriteExt, time::timeout};
use tokio_tungstenite::tungstenite::Message;

/// A page's WebSocket.
pub(super) struct Page(WebSocket);

impl Page {
    /// Registers at `path`, which includes the query.
    ///
    /// # Errors
    /// Fails if the node rejects the registration. The error contains the response.
    pub(super) async fn register(address: &str, path: &str) -> anyhow::Result<Self> {
        let (socket, _) = websocket::connect(address, path, "").await?;
        Ok(Self(socket))
    }

    pub(super) async fn send(&mut self, text: impl Into<String>) -> anyhow::Result<()> {
        Ok(self.0.send(Message::Text(text.into().into())).await?)
    }

    /// Sends `count` pings of the maximum size without reading the pongs.
    pub(super) async fn ping(&mut self, count: usize) -> std::io::Result<()> {
        // A masked frame whose mask and payload are zeros.
        let frame = [&[0x89, 0x80 | 125][..], &[0; 4 + 125]].concat();
        self.0.get_mut().write_all(&frame.repeat(count)).await
    }

    /// Returns the next text message.
    pub(super) async fn next(&mut self) -> anyhow::Result<String> {
        loop {
            let message =
                timeout(SPREAD_TIMEOUT, self.0.next()).await.context("timed out waiting for a message")?;
            match message.context("WebSocket closed unexpectedly")?? {
                Message::Text(text) => return Ok(text.to_string()),
                Message::Ping(_) | Message::Pong(_) => {}
                other => bail!("{other:?}"),
            }
        }
    }

    /// Waits for the node to close the connection, and returns the close code and reason.
    pub(super) async fn closed(&mut self) -> anyhow::Result<(u16, String)> {
        loop {
            let message = timeout(SPREAD_TIMEOUT, self.0.next())
                .await
                .context("timed out waiting for the WebSocket to close")?;
            if let Message::Close(frame) = message.context("WebSocket closed without a close frame")?? {
                let frame = frame.context("the close frame has no reason")?;
                return Ok((frame.code.into(), frame.reason.to_string()));
            }
        }
    }

    /// Returns the sequence number and parameters of the next call.
    pub(super) async fn called(&mut self) -> anyhow::Result<(i64, Value)> {
        let call: Value = serde_json::from_str(&self.next().await?)?;
        Ok((call["__sekiro_seq__"].as_i64().context("call has no sequence number")?, call))
    }
}
