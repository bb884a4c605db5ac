//! Tests access rules that are stored in the cluster and changed at runtime.

use std::{fs, time::Duration};

use anyhow::{Context, ensure};
use rollcall_agent::{Access, AccessFiles};
use rollcall_cluster_tests::{
    Api, Cluster, ClusterPlan, DeviceBuilder, FORM_TIMEOUT, HEAL_TIMEOUT, RawDevice, RawProfile,
    SPREAD_TIMEOUT, Scratch, call,
    cluster::secured_cluster::{OPERATOR_ROLE, SHOP},
    retry_if_stalled,
    tokens::sha256,
    wait_until,
};
use rollcall_proto::{
    api::SetAccessRulesRequest,
    device::{CloseCode, attach_response::Frame as Down},
};
use tokio::{
    net::TcpStream,
    time::{Instant, sleep},
};
use tonic::Code;

/// Returns rules that give operators full access, and allow the `shop` token to call the group
/// `callable`.
fn rules(callable: &str) -> String {
    format!(
        r#"
        [[tokens]]
        name = "shop"
        sha256 = "{}"

        {OPERATOR_ROLE}

        [[roles]]
        name = "callers"
        members = ["token:shop"]
        allow = [{{ may = ["invoke"], groups = ["{callable}"], actions = ["echo"] }}]
        "#,
        sha256(SHOP)
    )
}

/// Writes `text` to a rules file and returns its path.
fn rules_file(cluster: &Cluster, text: &str) -> anyhow::Result<String> {
    let path = cluster.scratch().path().join("stored.toml");
    fs::write(&path, text)?;
    Ok(path.display().to_string())
}

/// Waits until every node allows calls with the `shop` token if `may` is true, or denies them
/// otherwise.
async fn shop_may_call(cluster: &Cluster, may: bool) -> anyhow::Result<()> {
    let token = cluster.scratch().path().join("shop.token");
    fs::write(&token, SHOP)?;
    let ca = Some(cluster.certificates()?.file("ca.pem"));
    let access = Access::load(AccessFiles { ca, identity: None, token: Some(token) })?;
    wait_until(
        &format!("every node enforces the rules for the shop token (allowed: {may})"),
        HEAL_TIMEOUT,
        async || {
            for node in &cluster.nodes {
                let answer = Api::at(&node.name, &node.api_url(), &access)?.call(call("sign", "echo")).await;
                let is_expected = match &answer {
                    Ok(_) => may,
                    Err(status) => !may && status.code() == Code::PermissionDenied,
                };
                ensure!(is_expected, "{} returned {answer:?}", node.name);
            }
            Ok(())
        },
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_rules_apply_on_every_node_until_cleared() -> anyhow::Result<()> {
    let plan = ClusterPlan::of(3).secured().access(&rules("nothing"), &[]);
    let cluster = plan.start().await?;
    let [one, two, three] = &cluster.nodes[..] else { anyhow::bail!("cluster should have three nodes") };
    let access = cluster.certificates()?.access(Some("harness"))?;
    let device = DeviceBuilder::new("phone", "sign").access(access).attach(&cluster.device_urls()).await?;
    shop_may_call(&cluster, false).await?;

    let file = rules_file(&cluster, &rules("sign"))?;
    let stored = one.cli(&["access", "set", &file, "--output", "json"]).await?.json()?;
    let etag = stored["etag"].as_str().context("output should contain an etag")?.to_owned();
    shop_may_call(&cluster, true).await?;
    let shown = three.cli(&["access", "get", "--output", "json"]).await?.json()?;
    ensure!(shown["text"] == rules("sign") && shown["etag"] == etag.as_str(), "{shown}");

    // Every node rejects invalid rules and keeps the current ones.
    let malformed = rules_file(&cluster, "[[roles]]\nname = 7")?;
    let refused = two.cli(&["access", "set", &malformed]).await?;
    ensure!(refused.code == Some(1) && refused.stderr.contains("line 2"), "{refused:?}");
    let locked_out =
        rules_file(&cluster, &rules("sign").replace("certificate:harness", "certificate:nobody"))?;
    let refused = two.cli(&["access", "set", &locked_out]).await?;
    ensure!(refused.code == Some(1) && refused.stderr.contains("administer"), "{refused:?}");
    let other = rules_file(&cluster, &rules("other"))?;
    let stale = ["access", "set", &other, "--etag", "00000000000000a1"];
    let refused = two.cli(&stale).await?;
    ensure!(refused.code == Some(1) && refused.stderr.contains("ETAG_MISMATCH"), "{refused:?}");
    shop_may_call(&cluster, true).await?;

    // A restarted node has the stored rules.
    ensure!(three.stop().await?.success(), "node did not stop cleanly");
    three.start()?;
    cluster.settled(FORM_TIMEOUT).await?;
    shop_may_call(&cluster, true).await?;

    let cleared = three.cli(&["access", "clear", "--etag", &etag]).await?;
    ensure!(cleared.code == Some(0), "{cleared:?}");
    shop_may_call(&cluster, false).await?;
    device.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_access_control_refuses_to_store_rules() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).start().await?;
    let node = &cluster.nodes[0];
    let file = rules_file(&cluster, &rules("sign"))?;
    for arguments in [&["access", "set", &file][..], &["access", "clear"]] {
        let refused = node.cli(arguments).await?;
        ensure!(refused.code == Some(1) && refused.stderr.contains("ACCESS_IS_OPEN"), "{refused:?}");
    }
    let answer =
        node.api()?.call(call("nobody", "echo")).await.expect_err("call to an empty group should fail");
    ensure!(answer.code() != Code::PermissionDenied, "{answer:?}");
    cluster.finish().await
}

/// Returns rules that let anyone read and administer everything, but call and attach only in
/// `group`.
fn for_anybody(group: &str) -> String {
    format!(
        r#"
        [[roles]]
        name = "anybody"
        members = ["anyone"]
        allow = [
            {{ may = ["read", "administer"], namespaces = ["*"], groups = ["*"] }},
            {{ may = ["invoke", "attach"], groups = ["{group}"], actions = ["*"], devices = ["*"] }},
        ]
        "#
    )
}

/// Starts a cluster without certificates, with `rules` as its initial rules.
async fn ruled(nodes: u16, scratch: &Scratch, rules: &str) -> anyhow::Result<Cluster> {
    let file = scratch.path().join("access.toml");
    fs::write(&file, rules)?;
    ClusterPlan::of(nodes).flag("access", &file.display().to_string()).start().await
}

async fn store(through: &Api, rules: String) -> anyhow::Result<()> {
    let request = SetAccessRulesRequest { text: rules, ..Default::default() };
    through.cluster.clone().set_access_rules(request).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn new_rules_apply_on_every_node_within_one_second() -> anyhow::Result<()> {
    let scratch = Scratch::new("rules")?;
    let cluster = ruled(3, &scratch, &for_anybody("sign")).await?;
    let apis: Vec<_> = cluster.nodes.iter().map(|node| node.api()).collect::<anyhow::Result<_>>()?;
    let mut took = Vec::new();
    for (through, may) in apis.iter().cycle().zip([false, true, false, true, false]) {
        store(through, for_anybody(if may { "sign" } else { "other" })).await?;
        let stored = Instant::now();
        wait_until("every node enforces the new rules", HEAL_TIMEOUT, async || {
            for api in &apis {
                // The call always fails because no device is connected, but only an unauthorized
                // caller receives `PermissionDenied`.
                let answer = api.call(call("sign", "echo")).await;
                let is_denied = answer.is_err_and(|status| status.code() == Code::PermissionDenied);
                ensure!(is_denied != may, "{} still enforces the previous rules", api.node);
            }
            Ok(())
        })
        .await?;
        took.push(stored.elapsed());
    }
    // Use the median, because other load on the machine distorts individual samples.
    took.sort();
    ensure!(took[2] <= Duration::from_secs(1), "median propagation time exceeds one second: {took:?}");
    scratch.discard()?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_node_checks_its_first_request_against_stored_rules() -> anyhow::Result<()> {
    let scratch = Scratch::new("rules")?;
    let mut cluster = ruled(1, &scratch, &for_anybody("sign")).await?;
    store(&cluster.nodes[0].api()?, for_anybody("other")).await?;
    for _ in 0..3 {
        let node = cluster.add_node()?;
        node.start()?;
        let deadline = Instant::now() + FORM_TIMEOUT;
        while TcpStream::connect(node.device_socket()).await.is_err() {
            ensure!(Instant::now() < deadline, "node did not open its ports");
            sleep(Duration::from_millis(2)).await;
        }
        let answer = node.api()?.call(call("sign", "echo")).await;
        let is_denied = answer.as_ref().is_err_and(|status| status.code() == Code::PermissionDenied);
        ensure!(is_denied, "the overridden rules file was applied: {answer:?}");
    }
    scratch.discard()?;
    cluster.finish().await
}

fn is_forbidden(response: &Down) -> bool {
    matches!(response, Down::AttachRefused(refused) if refused.code() == CloseCode::Forbidden)
}

#[tokio::test(flavor = "multi_thread")]
async fn attach_on_open_connection_uses_current_rules() -> anyhow::Result<()> {
    retry_if_stalled(attach_on_an_open_connection).await
}

async fn attach_on_an_open_connection() -> anyhow::Result<()> {
    let scratch = Scratch::new("rules")?;
    let cluster = ruled(1, &scratch, &for_anybody("sign")).await?;
    let url = cluster.nodes[0].device_url();
    let mut open = RawDevice::handshake(&url).await?;
    open.attach(1, &RawProfile::new("first", "sign")).await?;
    store(&cluster.nodes[0].api()?, for_anybody("other")).await?;
    wait_until("attaches on new connections are rejected", SPREAD_TIMEOUT, async || {
        let device = RawProfile::new(&format!("late-{:x}", rand::random::<u32>()), "sign");
        let response = RawDevice::handshake(&url).await?.refused(1, &device).await?;
        ensure!(is_forbidden(&response), "{response:?}");
        Ok(())
    })
    .await?;
    // The connection receives a GOAWAY within seconds, and remains usable until it closes.
    let mut response = open.refused(2, &RawProfile::new("second", "sign")).await?;
    if matches!(response, Down::GoAway(_)) {
        response = open.recv().await?.context("connection closed without a response to the attach")?.1;
    }
    assert!(!matches!(response, Down::Attached(_)), "the previous rules still apply");
    ensure!(is_forbidden(&response), "{response:?}");
    scratch.discard()?;
    cluster.finish().await
}
