//! Tests the limits on the resources that unauthenticated clients can consume.

use anyhow::{Context, ensure};
use futures::future::join_all;
use rollcall_cluster_tests::{
    BackgroundCaller, ClusterPlan, HEAL_TIMEOUT, SPREAD_TIMEOUT, SharedCluster, call,
    cluster::secured_cluster::{SHOP, SecuredCluster, claims, refused},
    counted,
    tokens::TokenIssuer,
    wait_until,
};
use rollcall_proto::device::{EnrolRequest, device_service_client::DeviceServiceClient};
use tonic::{Code, transport::Endpoint};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

static CLUSTER: SharedCluster = SharedCluster::new(|| ClusterPlan::of(1));

/// More watches than one connection may have.
const WATCHES: usize = 300;

#[tokio::test(flavor = "multi_thread")]
async fn health_watches_are_limited_per_connection() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let background = BackgroundCaller::begin(&cluster, "health").await?;
    let health = HealthClient::new(cluster.nodes[0].api()?.channel);
    let watch = async || health.clone().watch(HealthCheckRequest::default()).await;
    let watches = join_all((0..WATCHES).map(|_| watch())).await;
    let (open, refusals): (Vec<_>, Vec<_>) = watches.into_iter().partition(Result::is_ok);
    ensure!(open.len() == 100, "{} watches are open, expected 100", open.len());
    for refusal in refusals {
        refused(&refusal.map(drop), Code::ResourceExhausted)?;
    }
    drop(open);
    wait_until("a new watch is accepted", SPREAD_TIMEOUT, async || Ok(watch().await.map(drop)?)).await?;
    background.end().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn enrolment_requests_have_a_small_size_limit() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let background = BackgroundCaller::begin(&cluster, "enrols").await?;
    let channel = Endpoint::from_shared(cluster.nodes[0].device_url())?.connect().await?;
    let request = EnrolRequest { token: "x".repeat(1024 * 1024), ..Default::default() };
    let answer = DeviceServiceClient::new(channel).enrol(request).await.map(drop);
    let status = answer.err().context("oversized request was accepted")?;
    ensure!(status.code() == Code::OutOfRange, "{status:?}");
    background.end().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn verification_of_invalid_tokens_is_rate_limited() -> anyhow::Result<()> {
    let secured = SecuredCluster::open().await?;
    let device = secured.device_builder("phone-1", "sign", "phone-1")?.attach(&secured.devices()).await?;
    let forged = TokenIssuer::new()?.sign(&claims());
    let guessing = secured.api(&secured.token("guessing", &forged)?)?;
    let mut messages = Vec::new();
    for _ in 0..100 {
        let answer = guessing.call(call("sign", "echo")).await.map(drop);
        messages.push(refused(&answer, Code::Unauthenticated)?);
    }
    messages.dedup();
    ensure!(messages.len() == 1, "error messages reveal when verification is skipped: {messages:?}");
    let node = &secured.cluster.nodes[0];
    counted(node, r#"rollcall_access_refused_total{why="too many bad ones"}"#, HEAL_TIMEOUT).await?;
    secured.answer(SHOP, call("sign", "echo")).await?.context("other callers should be unaffected")?;
    device.shutdown().await;
    secured.cluster.finish().await
}
