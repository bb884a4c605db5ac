//! Tests PROXY protocol v2: nodes accept a client address only from trusted load balancers.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Node, Proxy, ProxyOptions, SPREAD_TIMEOUT,
    clients::raw_http2::{Kind, PREFACE, frame},
    counted, wait_until,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    time::timeout,
};

const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The source address of the load balancer. All other clients connect from 127.0.0.1.
const BALANCER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// Access rules that let the test harness read and administer everything, and let no device attach.
const RULES: &str = r#"
[[roles]]
name = "harness"
members = ["certificate:harness"]
allow = [{ may = ["read", "administer"], namespaces = ["*"], groups = ["*"] }]
"#;

/// Returns a PROXY header for a client at `origin`.
fn header(origin: [u8; 4]) -> Vec<u8> {
    let addresses =
        [&origin[..], &[10, 0, 0, 1], &12_345_u16.to_be_bytes(), &7_401_u16.to_be_bytes()].concat();
    [SIGNATURE, &[0x21, 0x11, 0, 12], &addresses].concat()
}

/// Connects to `to` from the load balancer's address.
async fn dial(to: SocketAddr) -> anyhow::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((BALANCER, 0).into())?;
    Ok(socket.connect(to).await?)
}

async fn behind_balancers(more: &[(&str, &str)]) -> anyhow::Result<Cluster> {
    let plan = ClusterPlan::of(1).flag("device-trusted-proxies", "127.0.0.2/32,2001:db8::/32");
    more.iter().fold(plan, |plan, (name, value)| plan.flag(name, value)).start().await
}

/// Sends `bytes` followed by a SETTINGS frame, and returns whether the node accepted the connection
/// as HTTP/2. Only an acknowledgement proves this, because the node may send its own SETTINGS to
/// any client.
async fn is_accepted(mut stream: TcpStream, bytes: &[u8]) -> anyhow::Result<bool> {
    stream.write_all(&[bytes, &frame(Kind::Settings, 0, 0, &[])].concat()).await?;
    let acknowledged = async {
        loop {
            let mut head = [0; 9];
            stream.read_exact(&mut head).await?;
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
            stream.read_exact(&mut vec![0; usize::try_from(length)?]).await?;
            if (head[3], head[4]) == (Kind::Settings as u8, 1) {
                return anyhow::Ok(());
            }
        }
    };
    Ok(timeout(HEAL_TIMEOUT, acknowledged)
        .await
        .context("node neither responded nor closed the connection")?
        .is_ok())
}

async fn wait_for_rejection(node: &Node, why: &str) -> anyhow::Result<()> {
    let series = format!("rollcall_connections_turned_away_total{{listener=\"devices\",why=\"{why}\"}}");
    counted(node, &series, SPREAD_TIMEOUT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_log_records_client_address_behind_proxy() -> anyhow::Result<()> {
    let plan = ClusterPlan::of(1).flag("device-trusted-proxies", "127.0.0.2/32").secured();
    let cluster = plan.access(RULES, &[]).start().await?;
    let node = cluster.node("n1")?;
    let options =
        ProxyOptions { source: Some(BALANCER), header: header([203, 0, 113, 7]), ..Default::default() };
    let balancer = Proxy::with_options(node.device_socket(), options)?;
    let certificates = cluster.certificates()?;
    // The device has a certificate, so the TLS handshake after the header succeeds, but no rule
    // allows it to attach.
    let stranger = DeviceBuilder::new("phone", "phones").access(certificates.access(Some("harness"))?);
    let stranger = stranger.start(&[balancer.url().replace("http:", "https:")]);
    wait_until("the rejection appears in the audit log", HEAL_TIMEOUT, async || {
        let log = node.output()?;
        let recorded = |line: &str| line.contains("audit") && line.contains("203.0.113.7:12345");
        ensure!(log.lines().any(recorded), "{log}");
        Ok(())
    })
    .await?;
    stranger.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn proxy_header_is_required_from_trusted_proxies_and_rejected_from_others() -> anyhow::Result<()> {
    let cluster = behind_balancers(&[]).await?;
    let node = cluster.node("n1")?;
    let listener = node.device_socket();
    let greeting = [header([203, 0, 113, 7]), PREFACE.to_vec()].concat();

    ensure!(
        is_accepted(dial(listener).await?, &greeting).await?,
        "trusted proxy with a header should be accepted"
    );
    ensure!(
        !is_accepted(dial(listener).await?, PREFACE).await?,
        "trusted proxy without a header should be rejected"
    );
    wait_for_rejection(&node, "proxy header").await?;
    let version_1 = [b"PROXY TCP4 203.0.113.7 10.0.0.1 12345 7401\r\n", PREFACE].concat();
    ensure!(!is_accepted(dial(listener).await?, &version_1).await?, "version 1 header should be rejected");
    let health_check = [SIGNATURE, &[0x20, 0, 0, 0], PREFACE].concat();
    ensure!(
        is_accepted(dial(listener).await?, &health_check).await?,
        "proxy's own health check should be accepted"
    );

    let stranger = TcpStream::connect(listener).await?;
    ensure!(!is_accepted(stranger, &greeting).await?, "header from an untrusted address should be rejected");
    let device = DeviceBuilder::new("direct", "phones").attach(&[node.device_url()]).await?;
    node.logged("sent no PROXY protocol header").await?;
    device.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn address_limits_use_client_address_from_proxy_header() -> anyhow::Result<()> {
    let cluster = behind_balancers(&[("address-connections", "2")]).await?;
    let node = cluster.node("n1")?;
    let listener = node.device_socket();
    let mut open = Vec::new();
    for (origin, may_enter) in [(7, true), (7, true), (7, false), (8, true)] {
        let mut stream = dial(listener).await?;
        stream.write_all(&[header([203, 0, 113, origin]), PREFACE.to_vec()].concat()).await?;
        let mut answer = [0; 9];
        let read = timeout(HEAL_TIMEOUT, stream.read_exact(&mut answer))
            .await
            .context("node neither responded nor closed the connection")?;
        ensure!(read.is_ok() == may_enter, "203.0.113.{origin}: {read:?}");
        open.push(stream);
    }
    wait_for_rejection(&node, "too many").await?;
    wait_until("the log names the setting and the client", HEAL_TIMEOUT, async || {
        let log = node.output()?;
        ensure!(
            log.lines().any(|line| line.contains("`address_connections`") && line.contains("203.0.113.7"))
        );
        Ok(())
    })
    .await?;
    cluster.finish().await
}
