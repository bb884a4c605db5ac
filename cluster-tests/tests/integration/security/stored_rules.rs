//! Tests access rules that are stored in the cluster and changed at runtime.

use std::{fs, time::Duration};

use anyhow::{Context, ensure};
use futures::future::try_join_all;
use rollcall_agent::{Access, AccessFiles};
use rollcall_cluster_tests::{
    Api, Cluster, ClusterPlan, DeviceBuilder, FORM_TIMEOUT, HEAL_TIMEOUT, RawDevice, RawProfile, Scratch,
    call,
    cluster::secured_cluster::{OPERATOR_ROLE, SHOP},
    not_run, retry_if_stalled,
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
async fn new_rules_apply_on_every_node_before_the_response() -> anyhow::Result<()> {
    let scratch = Scratch::new("rules")?;
    let cluster = ruled(3, &scratch, &for_anybody("sign")).await?;
    let apis: Vec<_> = cluster.nodes.iter().map(|node| node.api()).collect::<anyhow::Result<_>>()?;
    for (through, may) in apis.iter().cycle().zip([false, true, false, true, false]) {
        store(through, for_anybody(if may { "sign" } else { "other" })).await?;
        for api in &apis {
            // The call always fails because no device is connected, but only an unauthorized
            // caller receives `PermissionDenied`.
            let answer = api.call(call("sign", "echo")).await;
            let is_denied = answer.is_err_and(|status| status.code() == Code::PermissionDenied);
            ensure!(is_denied != may, "{} still enforces the previous rules", api.node);
        }
    }
    scratch.discard()?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn withdrawal_of_access_fails_if_a_running_node_does_not_confirm_it() -> anyhow::Result<()> {
    let scratch = Scratch::new("unconfirmed")?;
    let [rules, policy] =
        ["access.toml", "policy.toml"].map(|name| scratch.path().join(name).display().to_string());
    fs::write(&rules, for_anybody("sign"))?;
    fs::write(&policy, "[[policies]]\ngroup = 'sign'\nrules = [{ name = 'closed', deny = {} }]\n")?;
    let cluster = ClusterPlan::of(3).own_network().flag("access", &rules).start().await?;
    let Some(network) = cluster.network() else {
        not_run("requires permission to create an isolated network");
        return cluster.finish().await;
    };
    // Both followers keep their leases, but neither can ask the other.
    let (_, one, other) = cluster.leader_and_two_others().await?;
    let created = one.cli(&["devices", "create", "phone", "--group", "sign"]).await?;
    ensure!(created.code == Some(0), "{created:?}");
    network.part(&[one.addresses.host], &[other.addresses.host])?;
    let lines = [
        vec!["access", "set", &rules],
        vec!["devices", "disable", "phone"],
        vec!["groups", "policy", "apply", &policy],
    ];
    for answer in try_join_all(lines.iter().map(|line| one.cli(line))).await? {
        ensure!(answer.code != Some(0) && answer.stderr.contains("NOT_CONFIRMED"), "{answer:?}");
    }
    network.heal()?;
    scratch.discard()?;
    cluster.finish().await
}

/// Returns the nodes of `cluster` that are running and accept the token in `file`.
async fn accepting(cluster: &Cluster, file: &str) -> anyhow::Result<usize> {
    let mut count = 0;
    for node in cluster.nodes.iter().filter(|node| node.is_running()) {
        let answer = node.cli(&["whoami", "--token-file", file]).await?;
        ensure!(answer.code == Some(0) || answer.stderr.contains("UNAUTHENTICATED"), "{answer:?}");
        count += usize::from(answer.code == Some(0));
    }
    Ok(count)
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_creates_rotates_or_revokes_a_token_on_every_node() -> anyhow::Result<()> {
    let scratch = Scratch::new("tokens")?;
    let cluster = ruled(3, &scratch, &for_anybody("sign")).await?;
    let [one, two, three] = &cluster.nodes[..] else { anyhow::bail!("cluster should have three nodes") };
    let [first, second] = ["first", "second"].map(|name| scratch.path().join(name).display().to_string());

    let create = ["token", "create", "shop", "--may", "invoke", "--group", "tills", "--out", &first];
    let refused = one.cli(&create).await?;
    ensure!(refused.code == Some(1) && refused.stderr.contains("`actions`"), "{refused:?}");
    let created = one.cli(&[&create[..], &["--action", "pay"]].concat()).await?;
    ensure!(created.code == Some(0) && accepting(&cluster, &first).await? == 3, "{created:?}");
    for (action, code) in [("pay", 0), ("refund", 1)] {
        let answer = two.cli(&["can-i", "invoke", "tills", action, "--token-file", &first]).await?;
        ensure!(answer.code == Some(code), "{answer:?}");
    }

    let rotated = two.cli(&["token", "rotate", "shop", "--out", &second]).await?;
    ensure!(rotated.code == Some(0) && accepting(&cluster, &first).await? == 0, "{rotated:?}");
    ensure!(accepting(&cluster, &second).await? == 3);

    ensure!(three.stop().await?.success(), "node did not stop cleanly");
    let revoked = one.cli(&["token", "revoke", "shop"]).await?;
    ensure!(
        revoked.code == Some(0) && revoked.stderr.contains(&format!("{} is down", three.name)),
        "{revoked:?}"
    );
    three.start()?;
    cluster.settled(FORM_TIMEOUT).await?;
    ensure!(accepting(&cluster, &second).await? == 0);
    let listed = three.cli(&["token", "list", "--output", "json"]).await?.json()?;
    ensure!(listed[0]["name"] == "shop" && listed[0]["revoked"] == true, "{listed}");
    scratch.discard()?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_the_node_with_other_rules() -> anyhow::Result<()> {
    let scratch = Scratch::new("rules")?;
    let common = scratch.path().join("access.toml");
    fs::write(&common, for_anybody("sign"))?;
    let cluster =
        ClusterPlan::of(3).variable("ROLLCALL_ACCESS", &common.display().to_string()).start().await?;
    let odd = &cluster.nodes[2];
    ensure!(odd.stop().await?.success(), "node did not stop cleanly");
    let other = scratch.path().join("other.toml");
    fs::write(&other, for_anybody("other"))?;
    odd.start_with(&["--access", &other.display().to_string()])?;
    cluster.settled(FORM_TIMEOUT).await?;
    let finding = format!("the access rules of {} differ", odd.name);
    let doctor = cluster.nodes[0].cli(&["doctor"]).await?;
    ensure!(doctor.code == Some(1) && doctor.stdout.contains(&finding), "{doctor:?}");

    let api = odd.api()?;
    store(&api, format!("revoked = ['certificate:stolen']{}", for_anybody("sign"))).await?;
    let doctor = cluster.nodes[0].cli(&["doctor"]).await?;
    ensure!(!doctor.stdout.contains("differ from"), "{doctor:?}");
    let refused = odd.cli(&["access", "clear"]).await?;
    ensure!(refused.code == Some(1) && refused.stderr.contains("certificate:stolen"), "{refused:?}");
    scratch.discard()?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_device_receives_no_further_call() -> anyhow::Result<()> {
    let scratch = Scratch::new("rules")?;
    let cluster = ruled(1, &scratch, &for_anybody("sign")).await?;
    let api = cluster.nodes[0].api()?;
    let mut device = RawDevice::handshake(&cluster.nodes[0].device_url()).await?;
    device.attach(1, &RawProfile::new("stolen", "sign")).await?;
    store(
        &api,
        for_anybody("sign").replace(r#"devices = ["*"]"#, r#"devices = ["other"], invoke_devices = ["*"]"#),
    )
    .await?;
    let _call = cluster.nodes[0].start_call(call("sign", "echo"))?;
    let mut has_gone_away = false;
    while let Ok(Some((_, frame))) = device.recv().await {
        ensure!(!matches!(frame, Down::Call(_)), "the device received a call after it lost its permission");
        has_gone_away |= matches!(frame, Down::GoAway(_));
    }
    ensure!(has_gone_away, "the connection ended without `GoAway`");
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
    // The connection receives a GOAWAY, and closes after a grace period.
    let mut response = open.refused(2, &RawProfile::new("second", "sign")).await?;
    if matches!(response, Down::GoAway(_)) {
        response = open.recv().await?.context("connection closed without a response to the attach")?.1;
    }
    assert!(!matches!(response, Down::Attached(_)), "the previous rules still apply");
    ensure!(is_forbidden(&response), "{response:?}");
    scratch.discard()?;
    cluster.finish().await
}
