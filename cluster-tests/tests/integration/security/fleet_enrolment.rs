//! Tests reusable enrolment tokens, P-256 keys and enrolment over HTTP.

use std::{fs, time::SystemTime};

use anyhow::{Context, ensure};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use futures::future::try_join_all;
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair},
};
use rollcall_agent::CloseCode;
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, SPREAD_TIMEOUT, call,
    cluster::secured_cluster::{is_refused, rules_with_warden},
    require, tool, wait_until,
};
use rollcall_transport::{Access, AccessFiles};
use serde_json::json;
use tokio::process::Command;

/// Returns `None` without curl, which [`request`] needs.
async fn start(plan: ClusterPlan) -> anyhow::Result<Option<Cluster>> {
    if require("curl").is_none() {
        return Ok(None);
    }
    plan.secured().access(&rules_with_warden(), &[]).start().await.map(Some)
}

/// Issues a token for the group `sign`. Returns the secret and the token's name.
async fn issue(cluster: &Cluster, device: &str, uses: &str) -> anyhow::Result<(String, String)> {
    let arguments = ["enrol", "token", device, "--group", "sign", "--uses", uses, "--output", "json"];
    let issued = cluster.nodes[0].cli(&arguments).await?.json()?;
    let field = |name: &str| issued[name].as_str().map(str::to_owned).context("a field is missing");
    Ok((field("token")?, field("token_id")?))
}

/// Sends a request to `/v1/enrol` of a node. Returns the status and the whole response.
async fn request(cluster: &Cluster, node: usize, flags: &[&str]) -> anyhow::Result<(u16, String)> {
    let mut curl = Command::new(tool("curl").context("curl is missing")?);
    curl.args(["--silent", "--show-error", "--include", "--cacert"]);
    curl.arg(cluster.certificates()?.file("ca.pem")).args(flags);
    let output = curl.arg(format!("{}/v1/enrol", cluster.device_urls()[node])).output().await?;
    let response = String::from_utf8(output.stdout)?;
    let status =
        response.split(' ').nth(1).with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())?;
    Ok((status.parse()?, response))
}

async fn enrol(
    cluster: &Cluster,
    node: usize,
    token: &str,
    id: &str,
    key: &[u8],
) -> anyhow::Result<(u16, String)> {
    let body = json!({ "token": token, "device_id": id, "public_key": URL_SAFE_NO_PAD.encode(key) });
    request(cluster, node, &["--data", &body.to_string()]).await
}

fn expect((status, response): (u16, String), expected: u16, text: &str) -> anyhow::Result<()> {
    ensure!(status == expected && response.contains(text), "expected {expected} with {text:?}: {response}");
    Ok(())
}

struct P256Key(EcdsaKeyPair);

impl P256Key {
    fn new() -> anyhow::Result<Self> {
        let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let document =
            EcdsaKeyPair::generate_pkcs8(algorithm, &random).ok().context("cannot generate a key")?;
        Ok(Self(EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &random).ok().context("invalid key")?))
    }

    fn public(&self) -> &[u8] {
        self.0.public_key().as_ref()
    }

    /// Returns credentials with a token that this key signs for the device `id`.
    fn access(&self, cluster: &Cluster, id: &str) -> anyhow::Result<Access> {
        let expiry = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_secs() + 600;
        let header = json!({ "alg": "ES256", "kid": format!("device:default/{id}") });
        let parts = [header, json!({ "aud": "rollcall", "exp": expiry })];
        let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = self.0.sign(&SystemRandom::new(), signed.as_bytes()).ok().context("cannot sign")?;
        let file = cluster.scratch().path().join(format!("{}.jwt", rand::random::<u64>()));
        fs::write(&file, format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))?;
        let ca = Some(cluster.certificates()?.file("ca.pem"));
        Ok(Access::load(AccessFiles { ca, token: Some(file), ..AccessFiles::default() })?)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_devices_get_exactly_the_allowed_uses() -> anyhow::Result<()> {
    let Some(cluster) = start(ClusterPlan::of(3)).await? else { return Ok(()) };
    let (token, name) = issue(&cluster, "pi-*", "5").await?;
    let attempt = async |number: u8| {
        enrol(&cluster, usize::from(number % 3), &token, &format!("pi-{number}"), &[number; 32]).await
    };
    let first = try_join_all((0..12).map(attempt)).await?;
    ensure!(first.iter().filter(|(status, _)| *status == 200).count() == 5, "{first:#?}");
    // A device whose response was lost gets the same answer, although no uses are left.
    for (number, response) in (0..12).zip(first) {
        let (status, text) = if response.0 == 200 { (200, "sign") } else { (401, "uses are consumed") };
        expect(response, status, text)?;
        expect(attempt(number).await?, status, text)?;
    }
    let list = cluster.nodes[0].cli(&["enrol", "list"]).await?;
    ensure!(list.stdout.contains("5 of 5") && list.stdout.matches(&name).count() == 6, "{list:?}");
    wait_until("exactly five enrolments are audited", SPREAD_TIMEOUT, async || {
        let logs = cluster.nodes.iter().map(|node| node.output()).collect::<anyhow::Result<String>>()?;
        let audited = logs.matches("enrolled a device key").count();
        ensure!(audited == 5, "{audited} enrolments are audited");
        Ok(())
    })
    .await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn reusable_token_cannot_replace_or_restore_a_key() -> anyhow::Result<()> {
    let Some(cluster) = start(ClusterPlan::of(1)).await? else { return Ok(()) };
    let (node, urls) = (&cluster.nodes[0], cluster.device_urls());
    let (token, _) = issue(&cluster, "pi-*", "50").await?;
    let (key, other_key) = (P256Key::new()?, P256Key::new()?);
    expect(enrol(&cluster, 0, &token, "phone-1", key.public()).await?, 401, "another device id")?;
    expect(enrol(&cluster, 0, &token, "pi-1", key.public()).await?, 200, "sign")?;
    expect(enrol(&cluster, 0, &token, "pi-1", other_key.public()).await?, 401, "already has a key")?;
    let impostor =
        DeviceBuilder::new("pi-1", "sign").access(other_key.access(&cluster, "pi-1")?).start(&urls);
    is_refused(&impostor, CloseCode::Unauthenticated).await?;
    impostor.shutdown().await;

    expect(enrol(&cluster, 0, &token, "pi-2", other_key.public()).await?, 200, "sign")?;
    node.cli(&["enrol", "revoke", "pi-2", "--output", "json"]).await?.json()?;
    expect(enrol(&cluster, 0, &token, "pi-2", other_key.public()).await?, 401, "key was revoked")?;
    let (later, _) = issue(&cluster, "pi-*", "50").await?;
    expect(enrol(&cluster, 0, &later, "pi-2", other_key.public()).await?, 200, "sign")?;

    // Revoking the token stops new devices only.
    node.cli(&["enrol", "revoke", "--token-name", &token, "--output", "json"]).await?.json()?;
    expect(enrol(&cluster, 0, &token, "pi-3", &[3; 32]).await?, 401, "revoked")?;
    let device =
        DeviceBuilder::new("pi-1", "sign").access(key.access(&cluster, "pi-1")?).attach(&urls).await?;
    node.api()?.call(call("sign", "echo")).await?;
    device.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_name_the_cause_and_pages_can_read_it() -> anyhow::Result<()> {
    let Some(cluster) = start(ClusterPlan::of(1)).await? else { return Ok(()) };
    for (device, uses, cause) in [
        ("pi-1", "2", "must end with `*`"),
        ("pi-*", "0", "--uses"),
        ("pi-{serial}", "1", "placeholders"),
        ("pi-*", "1000001", "at most 1000000"),
    ] {
        let output =
            cluster.nodes[0].cli(&["enrol", "token", device, "--group", "sign", "--uses", uses]).await?;
        ensure!(output.code != Some(0) && output.stderr.contains(cause), "{output:?}");
    }
    let output =
        cluster.nodes[0].cli(&["enrol", "token", "pi-1", "--group", "sign", "--ttl", "2years"]).await?;
    ensure!(output.code != Some(0) && output.stderr.contains("365 days"), "{output:?}");
    let (token, _) = issue(&cluster, "pi-*", "2").await?;
    expect(enrol(&cluster, 0, &token, "pi-1", &[2; 33]).await?, 400, "public_key")?;
    for (body, cause) in
        [("{}".to_owned(), "missing field `token`"), (" ".repeat(5_000), "exceeds 4096 bytes")]
    {
        expect(request(&cluster, 0, &["--http1.1", "--data", &body]).await?, 400, cause)?;
    }
    for (method, status) in [("OPTIONS", 204), ("GET", 405), ("POST", 400)] {
        let response =
            request(&cluster, 0, &["--request", method, "--header", "origin: https://shop.test"]).await?;
        for header in ["access-control-allow-origin: *", "access-control-expose-headers: date", "\ndate: "] {
            expect(response.clone(), status, header)?;
        }
    }
    cluster.finish().await
}
