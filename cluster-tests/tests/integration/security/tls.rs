//! Tests TLS on every listener: connections without a valid certificate are rejected and recorded
//! in the audit log.

use std::{ffi::OsString, fs, path::Path, time::Duration};

use anyhow::{Context, ensure};
use rollcall_agent::{Access, IdentityFiles};
use rollcall_cluster_tests::{
    Api, Certificates, Cli, ClusterPlan, DeviceBuilder, ForgedCertificate, HEAL_TIMEOUT, Node,
    SPREAD_TIMEOUT, Scratch, SharedCluster,
    cluster::secured_cluster::{noted, refused},
    metric, version_for, wait_until,
};
use rollcall_proto::{
    api::{
        DrainNodeRequest, GetClusterRequest, RemoveNodeRequest, SaveSnapshotRequest,
        cluster_service_client::ClusterServiceClient,
    },
    peer::{BeatRequest, DescribeRequest, membership_service_client::MembershipServiceClient},
};
use rollcall_transport::{
    ClientFiles, Clients, Connector, ListenerOptions, Protocols, ServerFiles, ServerTls, Trust, incoming,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tonic::{
    Code, Request, Status,
    transport::{Channel, Endpoint},
};

const MOMENT: Duration = Duration::from_secs(5);
const DAY_S: f64 = 86_400.0;

static CLUSTER: SharedCluster = SharedCluster::new(|| ClusterPlan::of(3).secured());

#[tokio::test(flavor = "multi_thread")]
async fn cluster_accepts_only_tls() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (node, certificates) = (&cluster.nodes[0], cluster.certificates()?);
    let device = DeviceBuilder::new("phone", "phones").access(certificates.access(Some("harness"))?);
    let device = device.attach(&[node.device_url()]).await?;
    for node in &cluster.nodes {
        wait_until("the device is callable", SPREAD_TIMEOUT, async || {
            node.api()?.echo("phones", "phone").await
        })
        .await?;
    }
    for port in [node.addresses.api, node.addresses.device, node.addresses.peer, node.addresses.http] {
        ensure!(refuses_plain_text(node, port).await?, "port {port} of {} accepts plaintext", node.name);
    }
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_secs_f64();
    for listener in ["services", "pages", "peers"] {
        let series = format!(r#"rollcall_certificate_expiry_timestamp_seconds{{listener="{listener}"}}"#);
        let days = (metric(node, &series).await? - now) / DAY_S;
        ensure!(
            (29.0..=30.0).contains(&days),
            "certificate of the {listener} listener expires in {days} days, expected about 30"
        );
    }
    let (cli, ca) = (Cli::new().await?, certificates.file("ca.pem").display().to_string());
    let list = ["nodes", "list", "--addr", &node.api_url()];
    let trusting = cli.run(&[&list[..], &["--ca", &ca]].concat()).await?;
    ensure!(trusting.code == Some(0) && trusting.stdout.contains("n3"), "{trusting:?}");
    let doubting = cli.run(&list).await?;
    ensure!(doubting.code == Some(3), "CLI should reject a certificate from an unknown CA: {doubting:?}");
    device.shutdown().await;
    cluster.finish().await
}

/// Starts a plaintext connection, and returns true if the listener closes it after sending at most
/// a TLS alert.
async fn refuses_plain_text(node: &Node, port: u16) -> anyhow::Result<bool> {
    let mut stream = TcpStream::connect((node.addresses.host, port)).await?;
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await?;
    let mut received = Vec::new();
    let ended = timeout(MOMENT, stream.read_to_end(&mut received)).await;
    ended.with_context(|| format!("port {port} did not close a plaintext connection"))?.ok();
    // A TLS alert has seven bytes, an HTTP/2 frame at least nine.
    Ok(received.len() <= 7)
}

#[tokio::test(flavor = "multi_thread")]
async fn newest_common_tls_version_is_used_and_old_ones_are_refused() -> anyhow::Result<()> {
    const TLS_1_3: u16 = 0x0304;
    const TLS_1_2: u16 = 0x0303;
    const TLS_1_1: u16 = 0x0302;
    let cluster = CLUSTER.acquire().await?;
    let at = cluster.nodes[0].addresses;
    for port in [at.api, at.device, at.peer, at.http] {
        let chosen = async |offered: &[u16]| version_for((at.host, port).into(), offered).await;
        ensure!(chosen(&[TLS_1_2, TLS_1_3]).await? == Some(TLS_1_3), "port {port} should prefer TLS 1.3");
        ensure!(chosen(&[TLS_1_2]).await? == Some(TLS_1_2), "port {port} should accept TLS 1.2");
        ensure!(chosen(&[TLS_1_1]).await?.is_none(), "port {port} should reject TLS 1.1");
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_port_refuses_non_members() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (node, ours) = (&cluster.nodes[0], cluster.certificates()?);
    let scratch = Scratch::new("strangers")?;
    let theirs = Certificates::make(&scratch.directory("theirs")?, &["n1"], &[]).await?;
    // A device certificate issued by the node CA, as if nodes and devices shared one CA.
    let careless =
        ours.forge("careless", &ForgedCertificate { authority: "ca", ..ForgedCertificate::client("phone") })?;
    let ca = ours.file("ca.pem");
    let member = describe(node, &ca, Some(ours.identity("n2")), None).await;
    ensure!(member.is_ok(), "cluster member was rejected: {member:?}");
    let failed = r#"rollcall_tls_handshakes_total{listener="peers",result="failed"}"#;
    let before = metric(node, failed).await?;
    for (who, identity) in [
        ("a client without a certificate", None),
        ("a node of another cluster", Some(theirs.identity("n1"))),
        ("a device", Some(ours.identity("harness"))),
        ("a device with a certificate from the node CA", Some(careless)),
    ] {
        let refused = describe(node, &ca, identity, None).await;
        ensure!(refused.is_err(), "{who} was admitted: {refused:?}");
    }
    // In the other direction, a node rejects an untrusted server at a peer's address.
    let doubting = describe(node, &theirs.file("ca.pem"), Some(theirs.identity("n1")), None).await;
    ensure!(doubting.is_err(), "certificate from an unknown CA was trusted: {doubting:?}");
    wait_until("the failed handshakes are counted", SPREAD_TIMEOUT, async || {
        let failed = metric(node, failed).await? - before;
        ensure!(failed >= 4.0, "only {failed} failed handshakes were counted");
        Ok(())
    })
    .await?;
    noted(node, &["refused", "127.0.0.1", r#"what="peers""#, "certificate"]).await?;
    scratch.discard()?;
    cluster.finish().await
}

/// Requests a node's identity on its peer port. With `source`, the request claims to come from that
/// node ID.
async fn describe(
    node: &Node,
    ca: &Path,
    identity: Option<IdentityFiles>,
    source: Option<u64>,
) -> anyhow::Result<String> {
    let mut describe_request = Request::new(DescribeRequest {});
    if let Some(source) = source {
        describe_request.metadata_mut().insert("rollcall-source-id", source.into());
    }
    let asked = async {
        let answer = peer(node, ca, identity).await?.describe(describe_request).await?;
        anyhow::Ok(answer.into_inner().name)
    };
    timeout(MOMENT, asked).await.context("describe request timed out")?
}

/// Connects to a node's peer port.
async fn peer(
    node: &Node,
    ca: &Path,
    identity: Option<IdentityFiles>,
) -> anyhow::Result<MembershipServiceClient<Channel>> {
    Ok(MembershipServiceClient::new(peer_port(node, ca, identity).await?))
}

async fn peer_port(node: &Node, ca: &Path, identity: Option<IdentityFiles>) -> anyhow::Result<Channel> {
    let connector = Connector::tls_only(ClientFiles { trust: Trust::Authorities(ca.to_owned()), identity })?;
    let endpoint = Endpoint::from_shared(connector.url(&node.peer_addr()))?;
    Ok(endpoint.connect_with_connector(connector).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn node_certificate_grants_no_api_permissions() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (node, ours) = (&cluster.nodes[0], cluster.certificates()?);
    let port = peer_port(node, &ours.file("ca.pem"), Some(ours.identity("n2"))).await?;
    let mut administration = ClusterServiceClient::new(port);
    administration
        .get_cluster(GetClusterRequest {})
        .await
        .context("node certificate should allow GetCluster")?;
    let refusals = [
        administration.remove_node(RemoveNodeRequest { name: "n3".into() }).await.map(drop),
        administration.drain_node(DrainNodeRequest::default()).await.map(drop),
        administration.save_snapshot(SaveSnapshotRequest::default()).await.map(drop),
    ];
    for refusal in refusals {
        refused(&refusal, Code::Unimplemented)?;
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn node_claiming_another_cluster_is_refused_and_audited() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (node, ours) = (&cluster.nodes[0], cluster.certificates()?);
    // Both clusters share a CA, so the certificate does not identify the node as foreign.
    let mut peer = peer(node, &ours.file("ca.pem"), Some(ours.identity("n2"))).await?;
    let mut request = Request::new(BeatRequest::default());
    for (name, value) in [("rollcall-cluster-id", "0123"), ("rollcall-source-id", "99")] {
        request.metadata_mut().insert(name, value.parse()?);
    }
    let answer = timeout(MOMENT, peer.beat(request)).await.context("heartbeat request timed out")?.map(drop);
    refused(&answer, Code::FailedPrecondition)?;
    noted(node, &["connect as a peer", "127.0.0.1", "another cluster's node"]).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_cannot_impersonate_another_node() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (node, ours) = (&cluster.nodes[0], cluster.certificates()?);
    let members = node.api()?.nodes().await?;
    let victim = members.iter().find(|member| member.name == "n2").context("n2 should be a member")?.node_id;
    let ca = ours.file("ca.pem");
    let itself = describe(node, &ca, Some(ours.identity("n2")), Some(victim)).await;
    ensure!(itself.is_ok(), "n2 was rejected with its own certificate: {itself:?}");
    // A server and client certificate from our CA, issued for another host name.
    let other = ours.forge("other-node", &ForgedCertificate::node("n9", &["n9", "elsewhere.test"]))?;
    let error = describe(node, &ca, Some(other), Some(victim))
        .await
        .err()
        .context("impersonating node was admitted")?;
    let code = error.downcast_ref::<Status>().map(Status::code);
    ensure!(code == Some(Code::PermissionDenied), "{error:#}");
    noted(node, &["be the node n2", "n9,elsewhere.test", "127.0.0.1", "another node's certificate"]).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn node_sends_nothing_to_an_impostor_at_a_peer_address() -> anyhow::Result<()> {
    let mut cluster = ClusterPlan::of(1).secured().prepare().await?;
    let joining = cluster.add_node()?;
    let (absent, ours) = (&cluster.nodes[0], cluster.certificates()?);
    // Run a server at n1's address, with a certificate from our CA for another host.
    let files = ServerFiles {
        identity: ours.forge("impostor", &ForgedCertificate::node("n9", &["n9"]))?,
        clients: Clients::Nodes(ours.file("ca.pem")),
        protocols: Protocols::Grpc,
    };
    let tls = std::sync::Arc::new(ServerTls::load(files)?);
    let listener = TcpListener::bind(absent.peer_addr()).await?;
    let entry = ListenerOptions { tls: Some(std::sync::Arc::clone(&tls)), ..ListenerOptions::default() };
    let mut impostor = incoming(listener, "impostor", entry)?;
    joining.start()?;
    noted(&joining, &["rejected the TLS certificate of a node", &absent.peer_addr(), "not valid for name"])
        .await?;
    // No handshake has completed so far, but one does once the certificate names the right host.
    let untrusted = timeout(Duration::ZERO, impostor.next_connection()).await;
    ensure!(untrusted.is_err(), "handshake completed despite the wrong host name");
    ours.forge("impostor", &ForgedCertificate::node("n1", &["127.0.0.1"]))?;
    tls.refresh()?;
    timeout(HEAL_TIMEOUT, impostor.next_connection())
        .await
        .context("node should connect once the certificate names the right host")?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn client_certificate_is_optional_but_must_be_valid() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (node, ours) = (&cluster.nodes[1], cluster.certificates()?);
    let asked = async |access: &Access| Api::at(&node.name, &node.api_url(), access)?.cluster().await;
    asked(&ours.access(None)?).await?;
    asked(&ours.access(Some("harness"))?).await?;
    let scratch = Scratch::new("strangers")?;
    let theirs = Certificates::make(&scratch.directory("theirs")?, &[], &["phone"]).await?;
    fs::copy(ours.file("ca.pem"), theirs.file("ca.pem"))?;
    ensure!(
        asked(&theirs.access(Some("phone"))?).await.is_err(),
        "client certificate from an unknown CA was accepted"
    );
    noted(node, &["refused", "127.0.0.1", r#"what="services""#, "certificate"]).await?;
    scratch.discard()?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn plaintext_requires_an_explicit_opt_in() -> anyhow::Result<()> {
    let scratch = Scratch::new("accident")?;
    let (cli, directory) = (Cli::new().await?, scratch.directory("data")?.display().to_string());
    let bare = cli.run(&["serve", "--data-dir", &directory, "--bootstrap-expect", "1"]).await?;
    ensure!(
        bare.code == Some(1) && bare.stderr.contains("TLS is not configured"),
        "node should refuse to start without TLS: {bare:?}"
    );
    let certificates = Certificates::make(&scratch.directory("certificates")?, &["n1"], &[]).await?;
    let flags = certificates.flags("n1");
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let serve = ["serve", "--name", "n1", "--data-dir", &directory, "--bootstrap-expect", "1"];
    let local = ["--advertise-peer-addr", "localhost:7402"];
    let open = cli.run(&[&serve[..], &flags, &local].concat()).await?;
    ensure!(
        open.code == Some(1) && open.stderr.contains("no access rules are configured"),
        "node should refuse to start without access rules: {open:?}"
    );
    // The other nodes would dial a name that is not in this node's certificate.
    let elsewhere = [&serve[..], &flags, &["--advertise-peer-addr", "elsewhere:7402"]].concat();
    let misnamed = cli.run(&elsewhere).await?;
    ensure!(
        misnamed.code == Some(1) && misnamed.stderr.contains("elsewhere"),
        "node should refuse to advertise a name that is not in its certificate: {misnamed:?}"
    );

    // Each deliberately insecure setting produces its own log line.
    let ports = ["api", "device", "peer", "http"].map(|port| format!("--{port}-addr=127.0.0.1:0"));
    let trial: Vec<OsString> = serve
        .iter()
        .map(OsString::from)
        .chain(ports.map(OsString::from))
        .chain(["--insecure".into()])
        .collect();
    let trial = cli.start("trial", &trial, &scratch)?;
    wait_until("the node has logged each insecure setting", SPREAD_TIMEOUT, async || {
        let log = trial.output();
        for what in
            ["the API, device and HTTP listeners", "traffic between nodes", "access control is disabled"]
        {
            let is_warning = |line: &str| ["WARN", "INSECURE", what].iter().all(|part| line.contains(part));
            ensure!(log.lines().any(is_warning), "missing warning about {what}: {log}");
        }
        Ok(())
    })
    .await?;
    drop(trial);
    scratch.discard()
}
