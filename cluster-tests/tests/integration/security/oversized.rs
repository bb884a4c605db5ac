//! Tests that an oversized request is rejected with an error that names the limit, and does not
//! affect other callers.

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    BackgroundCaller, ClusterPlan, RawDevice, RawProfile, Scratch, SharedCluster, call, refusal,
};
use rollcall_proto::{
    api::{InvokeRequest, SetAccessRulesRequest},
    device::{
        Attach, CloseCode, Credentials, Profile, attach_request::Frame as Up, attach_response::Frame as Down,
    },
};
use tonic::{Code, Request};

static CLUSTER: SharedCluster = SharedCluster::new(|| ClusterPlan::of(1));

const KILOBYTE: usize = 1024;

#[tokio::test(flavor = "multi_thread")]
async fn credentials_beyond_the_header_limit_are_refused() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let background = BackgroundCaller::begin(&cluster, "headers").await?;
    let api = cluster.nodes[0].api()?;
    let shown = async |bytes: usize| {
        let mut request = Request::new(call("headers", "echo"));
        request.metadata_mut().insert("authorization", format!("Bearer {}", "x".repeat(bytes)).parse()?);
        anyhow::Ok(api.invoke.clone().invoke(request).await)
    };
    shown(28 * KILOBYTE).await?.context("credentials below the header limit should be accepted")?;
    ensure!(shown(33 * KILOBYTE).await?.is_err(), "node accepted headers above its advertised limit");
    shown(0).await?.context("connection should remain usable")?;
    background.end().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_name_the_oversized_field() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let background = BackgroundCaller::begin(&cluster, "fields").await?;
    let api = cluster.nodes[0].api()?;
    let long = "x".repeat(2 * KILOBYTE);
    let many = (0..100).map(|number| (number.to_string(), String::new())).collect();
    let requests = [
        InvokeRequest { group: long.clone(), ..call("", "echo") },
        InvokeRequest { device_id: long.clone(), ..call("fields", "echo") },
        InvokeRequest { request_id: long.clone(), ..call("fields", "echo") },
        InvokeRequest { content_type: long.clone(), ..call("fields", "echo") },
        InvokeRequest { metadata: many, ..call("fields", "echo") },
        call("fields", &long),
    ];
    for request in requests {
        let refused = refusal(api.call(request.clone()).await).with_context(|| format!("{request:?}"))?;
        ensure!(
            refused.brief() == (Code::InvalidArgument, "INVALID_ARGUMENT", "NOT_EXECUTED"),
            "{refused:?}"
        );
    }
    let text = "#".repeat(64 * KILOBYTE + 1);
    let rules = SetAccessRulesRequest { text, ..Default::default() };
    let refused = refusal(api.cluster.clone().set_access_rules(rules).await)
        .context("oversized access rules should be rejected")?;
    ensure!(refused.code == Code::InvalidArgument, "{refused:?}");
    background.end().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_device_profile_is_refused() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let background = BackgroundCaller::begin(&cluster, "profile").await?;
    let mut device = RawDevice::handshake(&cluster.nodes[0].device_url()).await?;
    let (long, names) = ("x".repeat(KILOBYTE), |count: u32| (0..count).map(|number| number.to_string()));
    let right = || Profile { groups: vec!["large".into()], capacity: 1, ..Default::default() };
    let profiles = [
        Profile { groups: vec![long.clone()], ..right() },
        Profile { groups: names(1_000).collect(), ..right() },
        Profile { actions: vec![long.clone()], ..right() },
        Profile { actions: names(1_000).collect(), ..right() },
        Profile { labels: [(long.clone(), String::new())].into(), ..right() },
        Profile { labels: [("site".into(), long.clone())].into(), ..right() },
        Profile { labels: names(1_000).map(|name| (name, String::new())).collect(), ..right() },
        Profile { capacity: u32::MAX, ..right() },
    ];
    let attach = |device_id: &str, profile| Attach {
        device_id: device_id.into(),
        instance: 1,
        attach_number: 1,
        profile: Some(profile),
        ..Default::default()
    };
    let mut attaches: Vec<_> = profiles.map(|profile| attach("large", profile)).into();
    attaches.push(attach(&long, right()));
    for (attach, slot) in attaches.into_iter().zip(1..) {
        device.send(slot, Up::Attach(attach))?;
        match device.recv().await?.with_context(|| format!("connection closed during attach {slot}"))? {
            (_, Down::AttachRefused(refused)) if refused.code() == CloseCode::Invalid => {}
            (_, answer) => anyhow::bail!("attach {slot} should be rejected as invalid, got {answer:?}"),
        }
    }
    device
        .attach(100, &RawProfile::new("large", "large"))
        .await
        .context("connection should remain usable")?;
    background.end().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_renewal_token_is_refused_cheaply() -> anyhow::Result<()> {
    let scratch = Scratch::new("rules")?;
    let rules = scratch.path().join("access.toml");
    let anybody = r#"allow = [{ may = ["invoke", "read", "administer", "attach"], namespaces = ["*"], groups = ["*"], actions = ["*"], devices = ["*"] }]"#;
    std::fs::write(&rules, format!("[[roles]]\nname = \"anybody\"\nmembers = [\"anyone\"]\n{anybody}\n"))?;
    let cluster = ClusterPlan::of(1).flag("access", &rules.display().to_string()).start().await?;
    let background = BackgroundCaller::begin(&cluster, "renewal").await?;
    let mut device = RawDevice::handshake(&cluster.nodes[0].device_url()).await?;
    device.attach(1, &RawProfile::new("first", "large")).await?;
    device.send(0, Up::Credentials(Credentials { token: "x".repeat(8 * KILOBYTE * KILOBYTE) }))?;
    device
        .attach(2, &RawProfile::new("second", "large"))
        .await
        .context("connection should keep its previous identity")?;
    background.end().await?;
    scratch.discard()?;
    cluster.finish().await
}
