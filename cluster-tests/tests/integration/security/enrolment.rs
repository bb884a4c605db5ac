//! Tests that devices register their keys with enrolment tokens, and can then attach only with
//! those keys.

use std::{
    fs,
    path::{Path, PathBuf},
    time::SystemTime,
};

use anyhow::{Context, ensure};
use rollcall_agent::{Access, AgentState, CloseCode, DeviceKey, EnrolError, Enrolment, enrol};
use rollcall_cluster_tests::{
    Api, Cluster, ClusterPlan, DeviceBuilder, ForgedCertificate, HEAL_TIMEOUT, Process, SPREAD_TIMEOUT,
    STOP_TIMEOUT, TestDevice, binaries, call,
    cluster::secured_cluster::{refused as denied, rules_with_warden},
    wait_until,
};
use rollcall_proto::api::{CreateDeviceRequest, InviteDeviceRequest};
use tonic::Code;

/// A cluster whose devices enrol with enrolment tokens.
struct EnrolmentCluster {
    cluster: Cluster,
}

impl EnrolmentCluster {
    async fn open(nodes: u16) -> anyhow::Result<Self> {
        let cluster = ClusterPlan::of(nodes).secured().access(&rules_with_warden(), &[]).start().await?;
        Ok(Self { cluster })
    }

    /// Creates a one-time enrolment token for `device` in the group `sign`, in the file `name`.
    /// Returns the file's path and the CLI's JSON output.
    async fn token(
        &self,
        device: &str,
        name: &str,
        ttl: &str,
    ) -> anyhow::Result<(PathBuf, serde_json::Value)> {
        let path = self.cluster.scratch().path().join(name);
        let file = path.display().to_string();
        let make = ["enrol", "token", device, "--group", "sign", "--ttl", ttl, "--out", &file];
        let node = self.cluster.nodes.first().context("cluster should have a node")?;
        let output = node.cli(&[&make[..], &["--output", "json"]].concat()).await?.json()?;
        Ok((path, output))
    }

    /// Enrols `device` through the last node, and stores its key in the directory `directory`.
    async fn enrol(&self, device: &str, directory: &str, token: &Path) -> Result<Access, EnrolError> {
        let nobody = self.cluster.certificates().and_then(|certificates| certificates.access(None));
        let nobody = nobody.map_err(|error| EnrolError::Refused(format!("no certificates: {error}")))?;
        let last: Vec<_> = self.cluster.device_urls().pop().into_iter().collect();
        enrol(&last, nobody, &self.enrolment(device, directory, token)).await
    }

    fn enrolment(&self, device: &str, directory: &str, token: &Path) -> Enrolment {
        Enrolment {
            folder: self.cluster.scratch().path().join(directory),
            token: Some(token.to_owned()),
            namespace: "default".to_owned(),
            device_id: device.to_owned(),
        }
    }
}

fn refused(enrolled: Result<Access, EnrolError>) -> anyhow::Result<()> {
    match enrolled {
        Err(EnrolError::Refused(_)) => Ok(()),
        other => anyhow::bail!("{other:?}"),
    }
}

async fn is_forbidden(device: &TestDevice) -> anyhow::Result<()> {
    wait_until("the device is refused", SPREAD_TIMEOUT, async || match device.state() {
        AgentState::Refused { code: CloseCode::Forbidden, .. } => Ok(()),
        other => anyhow::bail!("agent state is {other:?}"),
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn enrolment_token_binds_one_key_to_one_device() -> anyhow::Result<()> {
    let secured = EnrolmentCluster::open(3).await?;
    let (token, made) = secured.token("phone-1", "phone-1.token", "1h").await?;
    refused(secured.enrol("phone-2", "two", &token).await)
        .context("token should be rejected for another device ID")?;
    let own = secured.enrol("phone-1", "one", &token).await?;
    refused(secured.enrol("phone-1", "thief", &token).await)
        .context("token should be rejected on second use")?;
    let again = secured.enrolment("phone-1", "one", &token);
    enrol(&[], Access::default(), &again)
        .await
        .context("enrolled device should reuse its key without contacting a node")?;

    let urls = secured.cluster.device_urls();
    let device = DeviceBuilder::new("phone-1", "sign").access(own.clone()).attach(&urls).await?;
    secured.cluster.nodes[0].api()?.call(call("sign", "echo")).await?;
    let session = device.attached(SPREAD_TIMEOUT).await?;
    // A client that may attach as any device still cannot attach as an enrolled device. An enrolled
    // key is valid only for its own device ID and groups.
    let anybody = secured.cluster.certificates()?.access(Some("harness"))?;
    for (id, group, access) in
        [("phone-1", "sign", &anybody), ("phone-2", "sign", &own), ("phone-1", "bank", &own)]
    {
        let impostor = DeviceBuilder::new(id, group).access(access.clone()).start(&urls);
        is_forbidden(&impostor)
            .await
            .with_context(|| format!("impostor {id} in group {group} should be rejected"))?;
        impostor.shutdown().await;
    }
    ensure!(device.attached(SPREAD_TIMEOUT).await? == session, "enrolled device lost its session");

    // Deleting the record does not revoke the key.
    let node = &secured.cluster.nodes[1];
    let deleted = node.cli(&["devices", "delete", "phone-1", "--output", "json"]).await?.json()?;
    ensure!(deleted["has_key"] == true, "{deleted}");
    wait_until("the device has reattached", HEAL_TIMEOUT, async || {
        ensure!(device.attached(SPREAD_TIMEOUT).await? != session, "device still has its previous session");
        Ok(())
    })
    .await?;

    let list = node.cli(&["enrol", "list", "--output", "json"]).await?.json()?;
    let [only] = &list["enrolments"].as_array().context("output should contain a list of enrolments")?[..]
    else {
        anyhow::bail!("{list}")
    };
    ensure!(only["device_id"] == "phone-1" && only["token_id"] == made["token_id"], "{list}");
    let revoked = node.cli(&["enrol", "revoke", "phone-1"]).await?;
    ensure!(revoked.code == Some(0), "{revoked:?}");
    wait_until("the agent has stopped as unauthenticated", HEAL_TIMEOUT, async || match device.state() {
        AgentState::Stopped(reason) if reason.to_string().contains("UNAUTHENTICATED") => Ok(()),
        other => anyhow::bail!("agent state is {other:?}"),
    })
    .await?;
    let revoked = node.cli(&["enrol", "revoke", "phone-1"]).await?;
    ensure!(revoked.code == Some(1) && revoked.stderr.contains("NOT_ENROLLED"), "{revoked:?}");
    device.shutdown().await;
    let log = secured.cluster.nodes[2].stop_for_log().await?;
    let secret = fs::read_to_string(&token)?;
    ensure!(
        log.contains("audit") && !log.contains(secret.trim()),
        "log should contain an audit record but not the token"
    );
    secured.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn group_admin_cannot_claim_another_groups_offline_device() -> anyhow::Result<()> {
    let secured = EnrolmentCluster::open(1).await?;
    let (token, _) = secured.token("phone-1", "phone-1.token", "1h").await?;
    // The device has a key but has never connected, so the registry has no device record for it.
    secured.enrol("phone-1", "one", &token).await?;
    let (node, certificates) = (&secured.cluster.nodes[0], secured.cluster.certificates()?);
    certificates.forge("warden", &ForgedCertificate::client("warden"))?;
    let registry = Api::at("n1", &node.api_url(), &certificates.access(Some("warden"))?)?.registry;
    let groups = || vec!["bank".to_owned()];
    let invite = async |device_id: &str| {
        let wanted =
            InviteDeviceRequest { device_id: device_id.into(), groups: groups(), ..Default::default() };
        registry.clone().invite_device(wanted).await.map(drop)
    };
    let create = async |device_id: &str| {
        let wanted =
            CreateDeviceRequest { device_id: device_id.into(), groups: groups(), ..Default::default() };
        registry.clone().create_device(wanted).await.map(drop)
    };
    invite("phone-2").await.context("inviting an unclaimed device should succeed")?;
    denied(&invite("phone-1").await, Code::PermissionDenied)
        .context("inviting an enrolled device should be denied")?;
    denied(&create("phone-1").await, Code::PermissionDenied)
        .context("creating an enrolled device in another group should be denied")?;
    secured.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn enrolment_token_expires_and_can_be_revoked() -> anyhow::Result<()> {
    let secured = EnrolmentCluster::open(1).await?;
    let node = &secured.cluster.nodes[0];
    let begun = SystemTime::now();
    let (short, _) = secured.token("phone-1", "short.token", "1s").await?;
    wait_until("the token has expired", SPREAD_TIMEOUT, async || {
        ensure!(begun.elapsed()?.as_secs() >= 2, "token has not expired yet");
        Ok(())
    })
    .await?;
    refused(secured.enrol("phone-1", "late", &short).await).context("expired token should be rejected")?;
    let (taken, made) = secured.token("phone-1", "taken.token", "1h").await?;
    let name = made["token_id"].as_str().context("output should contain the token ID")?;
    let revoked = node.cli(&["enrol", "revoke", "--token-name", name]).await?;
    ensure!(revoked.code == Some(0), "{revoked:?}");
    refused(secured.enrol("phone-1", "late", &taken).await).context("revoked token should be rejected")?;

    // A wildcard token cannot replace a device's key, but a token for that specific device can.
    let (first, _) = secured.token("phone-*", "first.token", "1h").await?;
    secured.enrol("phone-1", "one", &first).await?;
    let (second, _) = secured.token("phone-*", "second.token", "1h").await?;
    refused(secured.enrol("phone-1", "two", &second).await)
        .context("wildcard token should not replace an existing key")?;
    let (replaced, _) = secured.token("phone-1", "replaced.token", "1h").await?;
    secured.enrol("phone-1", "two", &replaced).await?;
    secured.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_enrols_on_first_start_and_reconnects_with_key() -> anyhow::Result<()> {
    let secured = EnrolmentCluster::open(1).await?;
    let (token, _) = secured.token("phone-1", "phone-1.token", "1h").await?;
    let file = |path: PathBuf| path.display().to_string();
    let scratch = secured.cluster.scratch().path().to_owned();
    let (ca, directory) = (file(secured.cluster.certificates()?.file("ca.pem")), file(scratch.join("key")));
    let url = secured.cluster.device_urls().concat();
    let device = ["--server", &url, "--ca", &ca, "--device-id", "phone-1", "--group", "sign"];
    let device = [&device[..], &["--action", "echo=echo", "--key-dir", &directory]].concat();
    let start = async |flags: &[&str]| {
        let flags: Vec<_> = device.iter().chain(flags).copied().collect();
        Process::spawn("agent", &binaries().await?.agent, &flags, &scratch.join("agent.log"))
    };
    let answers = async || {
        wait_until("the agent replies", SPREAD_TIMEOUT, async || {
            Ok(secured.cluster.nodes[0].api()?.call(call("sign", "echo")).await?)
        })
        .await
    };
    let ended = start(&[]).await?.wait(STOP_TIMEOUT).await?;
    ensure!(ended.code() == Some(2), "agent without a key or token exited with {ended}");
    // The token also replaces a key that the cluster has no record of, as after restoring a backup.
    fs::create_dir(&directory)?;
    DeviceKey::make(&Path::new(&directory).join("device-key.pem"))?;
    let mut agent = start(&["--enrol-token-file", &file(token.clone())]).await?;
    answers().await.context("agent should be callable after enrolling")?;
    agent.signal(rustix::process::Signal::TERM)?;
    agent.wait(STOP_TIMEOUT).await?;
    fs::remove_file(token)?;
    let mut agent = start(&[]).await?;
    answers().await.context("agent should reconnect with only its key")?;
    let revoked = secured.cluster.nodes[0].cli(&["enrol", "revoke", "phone-1"]).await?;
    ensure!(revoked.code == Some(0), "{revoked:?}");
    let ended = agent.wait(HEAL_TIMEOUT).await?;
    ensure!(ended.code() == Some(5), "revoked agent exited with {ended}");
    let ended = start(&[]).await?.wait(HEAL_TIMEOUT).await?;
    ensure!(ended.code() == Some(5), "revoked agent exited with {ended} after a restart");
    let (token, _) = secured.token("phone-1", "again.token", "1h").await?;
    let _agent = start(&["--enrol-token-file", &file(token)]).await?;
    answers().await.context("agent should enrol again with a new token")?;
    secured.cluster.finish().await
}
