//! HTTP/1.1 callers that send one request at a time on a persistent connection.

use anyhow::{Context, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{
    Request, StatusCode, Uri,
    client::conn::http1::{self, SendRequest},
    header::HOST,
};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use crate::{limits::PAYLOAD_BYTES, load::Caller};

/// Posts a body and waits for it to be echoed.
pub(super) struct HttpCaller {
    connection: SendRequest<Full<Bytes>>,
    url: Uri,
    body: Bytes,
}

impl HttpCaller {
    /// Creates `callers` callers, each with a dedicated connection.
    pub(super) async fn many(url: &str, callers: usize) -> anyhow::Result<Vec<Self>> {
        let url: Uri = url.parse()?;
        let mut connected = Vec::new();
        for _ in 0..callers {
            connected.push(Self::connect(&url).await?);
        }
        Ok(connected)
    }

    async fn connect(url: &Uri) -> anyhow::Result<Self> {
        let address = url.authority().context("the URL has no host")?.as_str();
        let stream = TcpStream::connect(address).await.with_context(|| format!("cannot reach {address}"))?;
        stream.set_nodelay(true)?;
        let (connection, serving) = http1::handshake(TokioIo::new(stream)).await?;
        // Connection errors surface as failed requests.
        tokio::spawn(serving);
        Ok(Self { connection, url: url.clone(), body: Bytes::from(vec![b'x'; PAYLOAD_BYTES]) })
    }
}

impl Caller for HttpCaller {
    async fn call(&mut self) -> anyhow::Result<u64> {
        let host = self.url.authority().context("the URL has no host")?.as_str();
        let path = self.url.path();
        let request = Request::post(path).header(HOST, host).body(Full::new(self.body.clone()))?;
        self.connection.ready().await?;
        let response = self.connection.send_request(request).await?;
        let (status, body) = (response.status(), response.into_body().collect().await?.to_bytes());
        ensure!(status == StatusCode::OK, "{status}: {}", String::from_utf8_lossy(&body));
        ensure!(body.len() == PAYLOAD_BYTES, "unexpected reply length: {} bytes", body.len());
        Ok(1)
    }
}
