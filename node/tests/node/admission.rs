//! Tests which holders of a certificate from a shared CA can join a cluster and use its peer port.

use std::{fs, process::Stdio, time::Duration};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer,
    ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth},
    IsCa, KeyPair,
};
use rollcall_proto::{
    api::{GetClusterRequest, cluster_service_client::ClusterServiceClient},
    peer::{
        DescribeRequest, JoinRequest, VoteRequest, membership_service_client::MembershipServiceClient,
        raft_service_client::RaftServiceClient,
    },
};
use rollcall_registry::model::admission::host_of;
use rollcall_server::config::table::{self, Setting};
use rollcall_transport::{ClientFiles, Connector, IdentityFiles, Trust};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::timeout;
use tonic::{
    Code, Request,
    transport::{Channel, Endpoint},
};

use super::{
    commands::{ask, code, err, rollcall, run},
    support::{
        cluster::eventually,
        node::{Place, TestNode, page_of},
    },
};

struct CompanyCa {
    issuer: CertifiedIssuer<'static, KeyPair>,
    directory: TempDir,
}

impl CompanyCa {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("failed to generate a key");
        let issuer = CertifiedIssuer::self_signed(params, key).expect("failed to create a CA");
        let directory = tempfile::tempdir().expect("failed to create a temporary directory");
        fs::write(directory.path().join("ca.pem"), issuer.pem()).expect("failed to write");
        Self { issuer, directory }
    }

    fn file(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    /// Returns the paths of a new certificate for `host` and of its key.
    fn issue(&self, host: &str) -> [String; 2] {
        let mut params = CertificateParams::new([host.to_owned()]).expect("the host should be valid");
        params.extended_key_usages = vec![ServerAuth, ClientAuth];
        let key = KeyPair::generate().expect("failed to generate a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("failed to issue the certificate");
        let files = ["pem", "key"].map(|extension| self.file(&format!("{host}.{extension}")));
        fs::write(&files[0], certificate.pem()).expect("failed to write");
        fs::write(&files[1], key.serialize_pem()).expect("failed to write");
        files
    }

    /// Starts a node with a certificate for its own host only.
    fn start(&self, place: Place, more: &[(&'static Setting, &str)]) -> TestNode {
        let [certificate, key] = self.issue(&host(&place));
        let ca = self.file("ca.pem");
        let tls = [(&table::PEER_CERT, &*certificate), (&table::PEER_KEY, &key), (&table::PEER_CA, &ca)];
        TestNode::start_at(place, &[&tls[..], more].concat())
    }

    /// Runs a learner until it is ready, and stops it. It needs a process, because the connections of
    /// its peers would keep an in-process node's data directory locked.
    async fn run_learner(&self, place: &Place, join: &str, leave_on_stop: &str) {
        let [certificate, key] = self.issue(&host(place));
        let mut command = rollcall();
        command.args(["serve", "--insecure", "--never-votes", "--name", &place.name, "--join", join]);
        command.args(["--api-addr", &place.api_addr(), "--device-addr", &place.device_addr()]);
        command.args(["--peer-addr", &place.peer_addr(), "--http-addr", &place.http_addr()]);
        command.args(["--peer-cert", &certificate, "--peer-key", &key, "--peer-ca", &self.file("ca.pem")]);
        command.args(["--leave-on-stop", leave_on_stop, "--data-dir"]).arg(place.data_dir());
        command.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
        let mut process = command.spawn().expect("failed to start the node");
        eventually("the learner is ready", async || {
            page_of(&place.http_addr(), "/readyz").await.ok().filter(|(status, _)| status.ends_with("200 OK"))
        })
        .await;
        let pid = process.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        kill_process(pid.expect("the node should be running"), Signal::TERM)
            .expect("failed to stop the node");
        assert!(process.wait().await.expect("failed to wait for the node").success());
    }

    /// Connects to the peer port `address` with a certificate for `host`.
    async fn connect(&self, host: &str, address: &str) -> Channel {
        let [certificate, key] = self.issue(host).map(Into::into);
        let trust = Trust::Authorities(self.file("ca.pem").into());
        let files = ClientFiles { trust, identity: Some(IdentityFiles { certificate, key }) };
        let connector = Connector::tls_only(files).expect("the certificate should load");
        let endpoint = Endpoint::from_shared(connector.url(address)).expect("the address should be valid");
        endpoint.connect_with_connector(connector).await.expect("failed to connect")
    }
}

fn host(place: &Place) -> String {
    host_of(&place.peer_addr()).to_owned()
}

async fn ready(node: TestNode) -> TestNode {
    node.wait_for_page("/readyz", "200 OK", "ready").await;
    node
}

async fn cli(node: &TestNode, line: &str) -> Value {
    let output = ask(node, &line.split(' ').chain(["--json"]).collect::<Vec<_>>()).await;
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{line}: {}", err(&output)))
}

/// Asserts that the registry's services and the status service all refuse `channel` with `advice`.
async fn assert_refused(channel: Channel, advice: &str) {
    let mut membership = MembershipServiceClient::new(channel.clone());
    for result in [
        membership.describe(DescribeRequest {}).await.map(drop),
        membership.join(JoinRequest::default()).await.map(drop),
        RaftServiceClient::new(channel.clone()).vote(VoteRequest::default()).await.map(drop),
        ClusterServiceClient::new(channel).get_cluster(GetClusterRequest {}).await.map(drop),
    ] {
        let status = result.expect_err("the request should be refused");
        assert_eq!(status.code(), Code::PermissionDenied, "{status:?}");
        assert!(status.message().contains(advice), "{status:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_works_only_between_admission_and_removal() {
    let ca = CompanyCa::new();
    let (first, second) = (Place::new(), Place::new());
    let (peer, name, second_host) = (first.peer_addr(), second.name.clone(), host(&second));
    // An address in `join` must not outweigh a removal.
    let listed = format!("{peer},{}", second.peer_addr());
    let first = ready(ca.start(first, &[])).await;
    assert_refused(ca.connect(&second_host, &peer).await, "rollcall nodes admit HOST").await;

    let second = ca.start(second, &[(&table::JOIN, &peer), (&table::BOOTSTRAP_EXPECT, "0")]);
    cli(&first, &format!("nodes admit {second_host}")).await;
    let second = ready(second).await;
    assert_refused(ca.connect("wiki.test", &peer).await, "rollcall nodes admit HOST").await;

    cli(&first, &format!("nodes remove {name}")).await;
    second.ended().await.expect("a removed node should stop cleanly");
    let first = ready(ca.start(first.stopped().await, &[(&table::JOIN, &listed)])).await;
    assert_refused(ca.connect(&second_host, &peer).await, &format!("rollcall nodes admit {name}")).await;
    assert_eq!(cli(&first, "nodes list").await["removed"], json!([name]));

    let refused = ask(&first, &["nodes", "admit", &peer]).await;
    assert!(code(&refused) != 0 && err(&refused).contains("without a port"), "{}", err(&refused));
}

#[tokio::test(flavor = "multi_thread")]
async fn withdrawn_admission_ends_open_streams() {
    let ca = CompanyCa::new();
    let place = Place::new();
    let peer = place.peer_addr();
    let node = ready(ca.start(place, &[])).await;
    cli(&node, "nodes admit *.pool.test").await;
    assert_refused(ca.connect("a.carpool.test", &peer).await, "admit HOST").await;

    let status = cli(&node, "cluster status").await;
    let cluster = status["cluster_id"].as_str().expect("the status should have the cluster id");
    let mut request = Request::new(futures::stream::pending());
    for (key, value) in
        [("rollcall-cluster-id", cluster), ("rollcall-source-id", "9"), ("rollcall-target-id", "1")]
    {
        request.metadata_mut().insert(key, value.parse().expect("the value should be ASCII"));
    }
    let mut raft = RaftServiceClient::new(ca.connect("a.pool.test", &peer).await);
    let mut responses = raft.append(request).await.expect("the host should be admitted").into_inner();

    cli(&node, "nodes remove *.pool.test").await;
    let ended = timeout(Duration::from_secs(60), responses.message()).await.expect("the stream should end");
    assert!(ended.is_err(), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn returning_nodes_need_no_admission_and_follow_an_unknown_leader() {
    let ca = CompanyCa::new();
    let (first, learner) = (Place::new(), Place::new());
    let peer = first.peer_addr();
    let first = ready(ca.start(first, &[])).await;
    cli(&first, &format!("nodes admit {}", host(&learner))).await;
    ca.run_learner(&learner, &peer, "learners").await;
    assert_eq!(cli(&first, "nodes list").await["admitted"], json!([learner.name]));
    ca.run_learner(&learner, &peer, "never").await;

    // The learner misses the admission, the arrival and the election of the next leader.
    let late = Place::new();
    cli(&first, &format!("nodes admit {}", host(&late))).await;
    let late = ready(ca.start(late, &[(&table::JOIN, &peer), (&table::BOOTSTRAP_EXPECT, "0")])).await;
    eventually("the new node is a voter", async || {
        (cli(&first, "cluster status").await["voters"] == 2).then_some(())
    })
    .await;
    cli(&first, &format!("cluster transfer-leadership --node {}", late.name())).await;
    ca.run_learner(&learner, &peer, "never").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_cluster_admits_the_previous_members() {
    let ca = CompanyCa::new();
    let old = ready(ca.start(Place::new(), &[])).await;
    let backup = ca.file("backup");
    cli(&old, &format!("snapshot save {backup}")).await;
    let place = Place::new();
    let data_dir = place.data_dir().display().to_string();
    let restored =
        run(&["snapshot", "restore", &backup, "--data-dir", &data_dir, "--name", &place.name]).await;
    assert_eq!(code(&restored), 0, "{}", err(&restored));
    let new = ready(ca.start(place, &[])).await;
    assert_eq!(cli(&new, "nodes list").await["admitted"], json!([old.name()]));
}
