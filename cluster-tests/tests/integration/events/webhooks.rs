//! Tests webhooks: events are signed, posted to the URL in the policy and retried until accepted,
//! and only URLs that the operator allows can be used.

use std::{collections::VecDeque, fs, net::Ipv4Addr, sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use axum::{
    Router,
    extract::State,
    http::{HeaderMap, HeaderName, StatusCode, Uri, header::LOCATION},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use parking_lot::Mutex;
use ring::hmac;
use rollcall_agent::{Access, AccessFiles};
use rollcall_cluster_tests::{
    Api, Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Node, SPREAD_TIMEOUT, Scratch, Subscriber,
    TestDevice, metric, refusal, retry_if_stalled,
    tokens::{seconds_from_now, sha256},
    wait_until,
};
use rollcall_proto::api::{
    ApplyGroupPoliciesRequest, GetGroupPolicyRequest, GroupPolicy, ListGroupPoliciesRequest, Quotas,
    SetGroupPolicyRequest, Webhook,
};
use rollcall_server::limits::WEBHOOKS;
use serde_json::{Value, json};
use tokio::{
    net::TcpListener,
    sync::mpsc,
    task::JoinHandle,
    time::{sleep, timeout},
};
use tonic::{Code, Status};

pub(super) const GROUP: &str = "doors";
const SECRET: [u8; 32] = [7; 32];

/// A request that the webhook server received.
#[derive(Debug)]
pub(super) struct Posted {
    path: String,
    headers: HeaderMap,
    body: Bytes,
}

impl Posted {
    fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// Verifies the request's signature and timestamp, and returns its events.
    pub(super) fn verified(&self) -> anyhow::Result<Value> {
        let (id, time) = (self.header("webhook-id"), self.header("webhook-timestamp"));
        ensure!(
            (seconds_from_now(0) - time.parse::<i64>()?).abs() < 60,
            "webhook timestamp {time} is not within 60 s of the current time"
        );
        let signed = [format!("{id}.{time}.").as_bytes(), &self.body].concat();
        let signature =
            self.header("webhook-signature").strip_prefix("v1,").context("request has no v1 signature")?;
        let key = hmac::Key::new(hmac::HMAC_SHA256, &SECRET);
        hmac::verify(&key, &signed, &STANDARD.decode(signature)?)
            .ok()
            .context("invalid webhook signature")?;
        Ok(serde_json::from_slice(&self.body)?)
    }
}

/// The HTTP statuses with which the server responds to the next requests. Once the queue is empty,
/// requests succeed.
type ReplyStatuses = Mutex<VecDeque<StatusCode>>;

/// A local server that receives webhook requests.
pub(super) struct Receiver {
    pub(super) url: String,
    answers: Arc<ReplyStatuses>,
    posted: mpsc::UnboundedReceiver<Posted>,
    serving: JoinHandle<std::io::Result<()>>,
}

impl Receiver {
    pub(super) async fn start() -> anyhow::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let url = format!("http://{}/in", listener.local_addr()?);
        let (sender, posted) = mpsc::unbounded_channel();
        let answers = Arc::new(ReplyStatuses::default());
        let routes = Router::new().fallback(handle_request).with_state((sender, Arc::clone(&answers)));
        let serving = tokio::spawn(async { axum::serve(listener, routes).await });
        Ok(Self { url, answers, posted, serving })
    }

    pub(super) async fn next(&mut self) -> anyhow::Result<Posted> {
        let next = timeout(HEAL_TIMEOUT, self.posted.recv()).await;
        next.context("timed out waiting for a webhook request")?.context("webhook receiver has stopped")
    }

    /// Emits events until one is posted, which shows that the device's node has applied the policy,
    /// then consumes all of those events.
    pub(super) async fn await_posting(&mut self, device: &TestDevice) -> anyhow::Result<()> {
        while self.posted.is_empty() {
            device.emit("door", "probe".to_owned())?;
            sleep(Duration::from_millis(100)).await;
        }
        device.emit("door", "last probe".to_owned())?;
        while !payloads(&self.next().await?)?.iter().any(|payload| payload == "last probe") {}
        Ok(())
    }
}

/// Returns the payloads of a batch, and fails if the batch reports lost events.
fn payloads(posted: &Posted) -> anyhow::Result<Vec<String>> {
    let batch = posted.verified()?;
    ensure!(batch["lost"] == 0, "{batch}");
    let payload = |event: &Value| {
        Ok(String::from_utf8(STANDARD.decode(event["payload"].as_str().unwrap_or_default())?)?)
    };
    batch["events"].as_array().context("batch has no `events` array")?.iter().map(payload).collect()
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

async fn handle_request(
    State((sender, answers)): State<(mpsc::UnboundedSender<Posted>, Arc<ReplyStatuses>)>,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> (StatusCode, [(HeaderName, &'static str); 1]) {
    // Choose the status before passing the request to the test, so that statuses queued afterwards
    // apply to later requests.
    let status = answers.lock().pop_front().unwrap_or(StatusCode::NO_CONTENT);
    // The test may have ended.
    let _ = sender.send(Posted { path: uri.path().to_owned(), headers, body });
    (status, [(LOCATION, "/elsewhere")])
}

/// Returns a cluster plan that allows webhooks under `url`.
pub(super) fn plan(nodes: u16, url: &str, scratch: &Scratch) -> anyhow::Result<ClusterPlan> {
    let secret = scratch.path().join("webhook.secret");
    fs::write(&secret, format!("whsec_{}\n", STANDARD.encode(SECRET)))?;
    Ok(ClusterPlan::of(nodes)
        .flag("webhook-allow", url)
        .flag("webhook-secret", &secret.display().to_string()))
}

async fn start(nodes: u16, url: &str, scratch: &Scratch) -> anyhow::Result<Cluster> {
    plan(nodes, url, scratch)?.start().await
}

pub(super) async fn set(through: &Node, url: &str) -> anyhow::Result<Result<(), Status>> {
    set_webhook(through, Webhook { url: url.to_owned(), topic: "door*".to_owned(), ..Webhook::default() })
        .await
}

async fn set_webhook(through: &Node, webhook: Webhook) -> anyhow::Result<Result<(), Status>> {
    let policy =
        Some(GroupPolicy { group: GROUP.to_owned(), webhook: Some(webhook), ..GroupPolicy::default() });
    let request = SetGroupPolicyRequest { policy, update_mask: None };
    Ok(through.api()?.registry.set_group_policy(request).await.map(drop))
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_are_signed_and_retried_until_accepted() -> anyhow::Result<()> {
    let mut receiver = Receiver::start().await?;
    let scratch = Scratch::new("webhook")?;
    let cluster = start(2, &receiver.url, &scratch).await?;
    let [n1, n2] = cluster.nodes.first_chunk().context("cluster should have two nodes")?;
    let url = format!("{}/{GROUP}?key=1", receiver.url);
    set(n1, &url).await??;

    let device = DeviceBuilder::new("front", GROUP).attach(&[n2.device_url()]).await?;
    device.emit("other", "not wanted".to_owned())?;
    // Emit until an event is posted, because the nodes apply the policy after a short delay.
    let first = loop {
        device.emit("door", "first".to_owned())?;
        if let Ok(posted) = receiver.posted.try_recv() {
            break posted;
        }
        sleep(Duration::from_millis(100)).await;
    };
    ensure!(first.path == format!("/in/{GROUP}"), "{first:?}");
    let first_batch = first.verified()?;
    let event = &first_batch["events"][0];
    let fields = [
        &first_batch["group"],
        &first_batch["node"],
        &event["device_id"],
        &event["topic"],
        &event["payload"],
    ];
    let payload = STANDARD.encode("first");
    ensure!(
        fields == [&json!(GROUP), &json!("n2"), &json!("front"), &json!("door"), &json!(payload)],
        "{first_batch}"
    );

    // Any unsuccessful status causes the same batch to be retried at the same URL. Redirects are
    // not followed.
    while timeout(Duration::from_secs(2), receiver.posted.recv()).await.is_ok() {}
    let failures = [StatusCode::SERVICE_UNAVAILABLE, StatusCode::TEMPORARY_REDIRECT, StatusCode::NOT_FOUND];
    receiver.answers.lock().extend(failures);
    device.emit("door", "again".to_owned())?;
    let (mut names, mut bodies) = (Vec::new(), Vec::new());
    for _ in 0..=failures.len() {
        let posted = receiver.next().await?;
        ensure!(posted.path == first.path, "retry was posted to a different path: {posted:?}");
        posted.verified()?;
        names.push(posted.header("webhook-id").to_owned());
        bodies.push(posted.body);
    }
    names.dedup();
    bodies.dedup();
    ensure!((names.len(), bodies.len()) == (1, 1) && names[0] != first.header("webhook-id"), "{names:?}");
    let failed = metric(n2, "rollcall_webhook_batches_total{result=\"failed\"}").await?;
    ensure!(failed >= failures.len() as f64, "only {failed} failed batches were counted");

    device.shutdown().await;
    cluster.finish().await?;
    scratch.discard()
}

#[tokio::test(flavor = "multi_thread")]
async fn webhook_url_outside_allowlist_is_rejected() -> anyhow::Result<()> {
    let mut receiver = Receiver::start().await?;
    let cluster = ClusterPlan::of(1).start().await?;
    let node = &cluster.nodes[0];
    let device = DeviceBuilder::new("front", GROUP).attach(&[node.device_url()]).await?;
    let refused = refusal(set(node, &receiver.url).await?)?;
    ensure!(refused.brief().0 == Code::InvalidArgument, "{refused:?}");
    for _ in 0..10 {
        device.emit("door", "open".to_owned())?;
        sleep(Duration::from_millis(100)).await;
    }
    ensure!(receiver.posted.try_recv().is_err(), "node posted to a URL that is not allowed");
    device.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_logs_undelivered_event_count() -> anyhow::Result<()> {
    let silent = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let (server, scratch) = (silent.local_addr()?, Scratch::new("silent-webhook")?);
    let url = format!("http://{server}/in");
    let cluster = plan(1, &url, &scratch)?.flag("drain-grace", "1s").start().await?;
    let node = &cluster.nodes[0];
    set(node, &format!("{url}?key=secret")).await??;
    let device = DeviceBuilder::new("front", GROUP).attach(&[node.device_url()]).await?;
    // The server accepts the first batch but never responds.
    let _connection = loop {
        device.emit("door", "open".to_owned())?;
        if let Ok(accepted) = timeout(Duration::from_millis(100), silent.accept()).await {
            break accepted?;
        }
    };
    device.shutdown().await;
    ensure!(node.stop().await?.success(), "node did not stop cleanly:\n{}", node.output()?);
    let log = node.output()?;
    let lost = log.lines().find(|line| line.contains("webhook stopped with undelivered events"));
    let lost = lost.with_context(|| format!("undelivered events were not logged:\n{log}"))?;
    ensure!(lost.contains(&format!("server=\"{server}\"")) && lost.contains("lost="), "{lost}");
    ensure!(!lost.contains("secret"), "{lost}");
    cluster.finish().await?;
    scratch.discard()
}

#[tokio::test(flavor = "multi_thread")]
async fn applying_too_many_webhooks_stores_no_policies() -> anyhow::Result<()> {
    retry_if_stalled(too_many_webhooks).await
}

async fn too_many_webhooks() -> anyhow::Result<()> {
    let (receiver, scratch) = (Receiver::start().await?, Scratch::new("many-webhooks")?);
    let cluster = start(1, &receiver.url, &scratch).await?;
    let node = &cluster.nodes[0];
    let policy = |at: usize, url: &str| GroupPolicy {
        group: format!("group-{at}"),
        webhook: Some(Webhook { url: url.to_owned(), ..Webhook::default() }),
        ..GroupPolicy::default()
    };
    let apply = async |policies: Vec<GroupPolicy>| {
        let request = ApplyGroupPoliciesRequest { policies, ..ApplyGroupPoliciesRequest::default() };
        anyhow::Ok(node.api()?.registry.apply_group_policies(request).await.map(drop))
    };
    let refused = refusal(apply((0..=WEBHOOKS).map(|at| policy(at, &receiver.url)).collect()).await?)?;
    ensure!(refused.brief().0 == Code::InvalidArgument, "{refused:?}");
    ensure!(refused.metadata["field"] == format!("policies[{WEBHOOKS}].webhook"), "{refused:?}");
    let stored = node.api()?.registry.list_group_policies(ListGroupPoliciesRequest::default()).await?;
    ensure!(stored.get_ref().policies.is_empty(), "rejected request stored policies: {stored:?}");

    // Policies that disable a webhook do not count towards the limit, and one webhook can replace
    // another.
    let off = (0..5).map(|at| policy(WEBHOOKS + at, ""));
    let mut all: Vec<_> = (0..WEBHOOKS).map(|at| policy(at, &receiver.url)).chain(off).collect();
    let above_share = apply(all.clone())
        .await?
        .err()
        .context("request over the namespace's webhook quota should be rejected")?;
    ensure!(above_share.message().contains("quotas.webhooks"), "{above_share:?}");
    let quotas = Some(Quotas { webhooks: Some(WEBHOOKS as u64), ..Quotas::default() });
    all.push(GroupPolicy { quotas, ..GroupPolicy::default() });
    apply(all).await??;
    refusal(set(node, &receiver.url).await?)?;
    apply(vec![policy(WEBHOOKS, &receiver.url), policy(0, "")]).await??;
    cluster.finish().await?;
    scratch.discard()
}

#[tokio::test(flavor = "multi_thread")]
async fn corrected_webhook_receives_pending_events_once_in_acceptable_batches() -> anyhow::Result<()> {
    let (mut old, mut new, scratch) =
        (Receiver::start().await?, Receiver::start().await?, Scratch::new("corrected")?);
    let namespaces = scratch.path().join("namespaces.toml");
    fs::write(&namespaces, "[default]\nauthorization.crm = 'Bearer for-the-server'")?;
    let plan = plan(1, &format!("{},{}", old.url, new.url), &scratch)?;
    let cluster = plan.flag("webhook-namespaces", &namespaces.display().to_string()).start().await?;
    let node = &cluster.nodes[0];
    set(node, &old.url).await??;
    let device = DeviceBuilder::new("front", GROUP).attach(&[node.device_url()]).await?;
    old.await_posting(&device).await?;
    old.answers.lock().extend([StatusCode::NOT_FOUND; 10]);
    let emitted: Vec<_> = (0..30).map(|number| number.to_string()).collect();
    emitted[..20].iter().try_for_each(|payload| device.emit("door", payload.clone()))?;
    let failed = old.next().await?;
    ensure!(failed.header("authorization").is_empty(), "{failed:?}");
    // These events queue behind the batch that is being retried.
    emitted[20..].iter().try_for_each(|payload| device.emit("door", payload.clone()))?;

    new.answers.lock().push_back(StatusCode::PAYLOAD_TOO_LARGE);
    let webhook = Webhook { url: new.url.clone(), topic: "do*".into(), authorization_secret: "crm".into() };
    set_webhook(node, webhook).await??;
    let too_large = new.next().await?;
    ensure!(too_large.header("webhook-id") == failed.header("webhook-id"), "{too_large:?}");
    let mut received = Vec::new();
    while received.len() < emitted.len() {
        let posted = new.next().await?;
        ensure!(posted.header("authorization") == "Bearer for-the-server", "{posted:?}");
        ensure!(posted.header("webhook-id") != too_large.header("webhook-id"), "{posted:?}");
        ensure!(posted.body.len() < too_large.body.len(), "{posted:?}");
        received.extend(payloads(&posted)?);
    }
    ensure!(received == emitted, "{received:?}");
    device.shutdown().await;
    cluster.finish().await?;
    scratch.discard()
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_retries_last_events_within_grace_period() -> anyhow::Result<()> {
    let (mut receiver, scratch) = (Receiver::start().await?, Scratch::new("last-events")?);
    let cluster = start(1, &receiver.url, &scratch).await?;
    let node = &cluster.nodes[0];
    set(node, &receiver.url).await??;
    let device = DeviceBuilder::new("front", GROUP).attach(&[node.device_url()]).await?;
    receiver.await_posting(&device).await?;
    receiver.answers.lock().extend([StatusCode::SERVICE_UNAVAILABLE; 3]);
    let mut subscriber = Subscriber::to_topic(node, GROUP, "door").await?;
    device.emit("door", "last".to_owned())?;
    subscriber.next().await?;
    ensure!(node.stop().await?.success(), "node did not stop cleanly:\n{}", node.output()?);
    ensure!(receiver.posted.len() == 4, "expected 4 attempts, got {}", receiver.posted.len());
    while let Ok(posted) = receiver.posted.try_recv() {
        ensure!(payloads(&posted)? == ["last"], "{posted:?}");
    }
    drop((subscriber, device));
    cluster.finish().await?;
    scratch.discard()
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_node_hands_its_undelivered_batches_to_another() -> anyhow::Result<()> {
    let (mut receiver, scratch) = (Receiver::start().await?, Scratch::new("handover")?);
    let cluster = start(3, &receiver.url, &scratch).await?;
    let (stays, stops, _) = cluster.leader_and_two_others().await?;
    set(&stays, &receiver.url).await??;
    let device = DeviceBuilder::new("front", GROUP).attach(&[stops.device_url()]).await?;
    receiver.await_posting(&device).await?;
    receiver.answers.lock().extend([StatusCode::SERVICE_UNAVAILABLE; 100]);
    device.emit("door", "in a request".to_owned())?;
    let refused = receiver.next().await?;
    device.emit("door", "buffered".to_owned())?;
    device.shutdown().await;
    ensure!(stops.stop().await?.success(), "node did not stop cleanly:\n{}", stops.output()?);
    receiver.answers.lock().clear();
    let mut previous = receiver.next().await?;
    loop {
        let posted = receiver.next().await?;
        if payloads(&posted)? == ["buffered"] {
            break;
        }
        previous = posted;
    }
    let batch = previous.verified()?;
    ensure!(batch["node"] != stops.name.as_str() && batch["gap"] == false, "{batch}");
    ensure!(payloads(&previous)? == ["in a request"], "{batch}");
    ensure!(previous.header("webhook-id") == refused.header("webhook-id"), "the batch has a new ID");
    cluster.finish().await?;
    scratch.discard()
}

#[tokio::test(flavor = "multi_thread")]
async fn disconnects_are_posted_after_whole_cluster_crash() -> anyhow::Result<()> {
    let (mut receiver, scratch) = (Receiver::start().await?, Scratch::new("power-loss")?);
    let cluster = start(3, &receiver.url, &scratch).await?;
    let webhook = Webhook { url: receiver.url.clone(), topic: "rollcall.dis*".into(), ..Webhook::default() };
    set_webhook(&cluster.nodes[0], webhook).await??;
    let mut devices = Vec::new();
    for node in &cluster.nodes {
        devices.push(DeviceBuilder::new(&node.name, GROUP).attach(&[node.device_url()]).await?);
    }
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    cluster.nodes.iter().try_for_each(|node| node.kill9())?;
    drop(devices);
    cluster.nodes.iter().try_for_each(|node| node.start())?;
    let mut ended = Vec::new();
    while ended.len() < cluster.nodes.len() {
        let batch = receiver.next().await?.verified()?;
        ended.extend(
            batch["events"].as_array().into_iter().flatten().map(|event| event["device_id"].to_string()),
        );
    }
    ended.sort_unstable();
    ensure!(ended == [r#""n1""#, r#""n2""#, r#""n3""#], "{ended:?}");
    cluster.settled(HEAL_TIMEOUT).await?;
    cluster.finish().await?;
    scratch.discard()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_policy_administrators_can_read_full_webhook_url() -> anyhow::Result<()> {
    const VIEWER: &str = "the-token-of-a-viewer-of-all-groups";
    let rules = format!(
        r#"
        [[tokens]]
        name = "viewer"
        sha256 = "{}"
        [[roles]]
        name = "root"
        members = ["certificate:harness"]
        allow = [{{ may = ["read", "administer"], namespaces = ["*"], groups = ["*"] }}]
        [[roles]]
        name = "viewer"
        members = ["token:viewer"]
        allow = [{{ may = ["read"], groups = ["*"] }}, {{ may = ["administer"], groups = ["other"] }}]
        "#,
        sha256(VIEWER)
    );
    let (receiver, scratch) = (Receiver::start().await?, Scratch::new("redacted")?);
    let cluster = plan(1, &receiver.url, &scratch)?.secured().access(&rules, &[]).start().await?;
    let (node, url) = (&cluster.nodes[0], format!("{}?token=secret", receiver.url));
    set(node, &url).await??;
    let token = scratch.path().join("viewer.token");
    fs::write(&token, VIEWER)?;
    let files =
        AccessFiles { ca: Some(cluster.certificates()?.file("ca.pem")), identity: None, token: Some(token) };
    let viewer = Api::at("n1", &node.api_url(), &Access::load(files)?)?;
    for (mut api, expected) in [(node.api()?, url), (viewer, receiver.url.replace("/in", "/<redacted>"))] {
        let request = GetGroupPolicyRequest { group: GROUP.into(), ..Default::default() };
        let one = api.registry.get_group_policy(request).await?.into_inner().policy;
        let all = api
            .registry
            .list_group_policies(ListGroupPoliciesRequest::default())
            .await?
            .into_inner()
            .policies;
        let urls: Vec<_> =
            one.into_iter().chain(all).filter_map(|policy| Some(policy.webhook?.url)).collect();
        ensure!(urls == [expected.as_str(); 2], "{urls:?}");
    }
    cluster.finish().await?;
    scratch.discard()
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_webhook_losses_are_reported_to_next_webhook() -> anyhow::Result<()> {
    losses_of_a_removed_webhook_reach(GROUP).await
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_webhook_losses_are_reported_to_namespace_webhook() -> anyhow::Result<()> {
    losses_of_a_removed_webhook_reach("").await
}

async fn losses_of_a_removed_webhook_reach(group: &str) -> anyhow::Result<()> {
    let (mut receiver, scratch) = (Receiver::start().await?, Scratch::new("removed")?);
    let cluster = start(1, &receiver.url, &scratch).await?;
    let node = &cluster.nodes[0];
    set(node, &receiver.url).await??;
    let device = DeviceBuilder::new("front", GROUP).attach(&[node.device_url()]).await?;
    receiver.await_posting(&device).await?;
    receiver.answers.lock().extend([StatusCode::NOT_FOUND; 100]);
    device.emit("door", "lost".to_owned())?;
    receiver.next().await?;
    set_webhook(node, Webhook::default()).await??;
    wait_until("the removed webhook has stopped", HEAL_TIMEOUT, async || {
        ensure!(
            metric(node, "rollcall_webhook_events_lost_total").await? > 0.0,
            "no events have been counted as lost yet"
        );
        Ok(())
    })
    .await?;
    while receiver.posted.try_recv().is_ok() {}
    receiver.answers.lock().clear();
    let webhook = Some(Webhook { url: receiver.url.clone(), ..Webhook::default() });
    let policy = Some(GroupPolicy { group: group.to_owned(), webhook, ..GroupPolicy::default() });
    node.api()?.registry.set_group_policy(SetGroupPolicyRequest { policy, update_mask: None }).await?;
    let batch = receiver.next().await?.verified()?;
    ensure!(batch["lost"] == 1 && batch["events"] == json!([]), "{batch}");
    device.shutdown().await;
    cluster.finish().await?;
    scratch.discard()
}
