//! Tests of the Sekiro listener (`sekiro_addr`), which serves clients of the Sekiro RPC gateway.
//! Minimal clients on plain sockets stand in for Sekiro's callers and devices.

mod admission;
mod evacuation;
mod exchanges;
mod features;
mod input;
mod load;
mod page;
mod phone;

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{ClusterPlan, Node, SPREAD_TIMEOUT, SharedCluster, wait_until};
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

/// The nodes bind an ephemeral port, because the harness reserves only four ports per node.
static CLUSTER: SharedCluster = SharedCluster::new(|| {
    ClusterPlan::of(3).flag("sekiro-addr", "127.0.0.1:0").flag("sekiro-capacity", "15,one-at-a-time=1")
});

/// Returns the address of the node's Sekiro listener.
fn address(node: &Node) -> anyhow::Result<String> {
    let log = node.output()?;
    let bound = log
        .lines()
        .rfind(|line| line.contains("ports are bound"))
        .context("node has not logged its bound ports")?;
    let (_, address) = bound.split_once(" sekiro=").context(bound.to_owned())?;
    Ok(address.split(' ').next().unwrap_or_default().to_owned())
}

/// An HTTP response.
#[derive(Debug)]
struct Response {
    status: u16,
    headers: String,
    body: Vec<u8>,
}

impl Response {
    fn header(&self, name: &str) -> &str {
        let lines = self.headers.lines().filter_map(|line| line.split_once(": "));
        let mut named = lines.filter(|(header, _)| header.eq_ignore_ascii_case(name));
        named.next().map(|(_, value)| value).unwrap_or_default()
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// Sends an HTTP request and reads until the connection closes. `request` contains the method, the
/// path and any headers.
async fn http(address: &str, request: &str, body: &str) -> anyhow::Result<Response> {
    let (line, headers) = request.split_once("\r\n").unwrap_or((request, ""));
    let headers = if headers.is_empty() { String::new() } else { format!("{headers}\r\n") };
    let request = format!(
        "{line} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n{headers}content-length: {}\r\n\r\n{body}",
        body.len()
    );
    let ask = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(request.as_bytes()).await?;
        let mut read = Vec::new();
        stream.read_to_end(&mut read).await?;
        anyhow::Ok(read)
    };
    let read = timeout(SPREAD_TIMEOUT, ask).await.with_context(|| format!("request timed out: {line}"))??;
    let end = read
        .windows(4)
        .position(|four| four == b"\r\n\r\n")
        .context("response has no complete header block")?;
    let headers = String::from_utf8_lossy(&read[..end]).into_owned();
    let status = headers.split(' ').nth(1).context("response has no status code")?.parse()?;
    Ok(Response { status, headers, body: read[end + 4..].to_vec() })
}

/// Sends a GET request, checks for status 200, and returns the body.
async fn get(address: &str, path: &str) -> anyhow::Result<String> {
    let response = http(address, &format!("GET {path}"), "").await?;
    ensure!(response.status == 200, "{response:?}");
    Ok(response.text())
}

/// Waits until the node lists exactly the `expected` clients in `group`.
async fn clients_are(address: &str, group: &str, expected: &[&str]) -> anyhow::Result<()> {
    wait_until("the node lists the expected clients", SPREAD_TIMEOUT, async || {
        let list = get(address, &format!("/business/clientQueue?group={group}")).await?;
        let list: Value = serde_json::from_str(&list)?;
        ensure!(list["data"] == serde_json::to_value(expected)?, "{list}");
        Ok(())
    })
    .await
}
