//! Tests that a device event reaches every subscriber on every node once, or is counted as lost.

use std::sync::Arc;

use anyhow::{Context, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::future::select_all;
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Node, RawDevice, RawProfile, SharedCluster,
    Subscriber, TestDevice,
};
use rollcall_proto::{
    api::{GroupPolicy, Quotas, SetGroupPolicyRequest, SubscribeEventsRequest},
    device::{self, attach_request::Frame as Up},
};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    time::timeout,
};

static CLUSTER: SharedCluster = SharedCluster::new(|| ClusterPlan::of(3));

fn three(cluster: &Cluster) -> anyhow::Result<&[Arc<Node>; 3]> {
    cluster.nodes.first_chunk().context("cluster should have three nodes")
}

/// Emits `events` events with the payloads `0`, `1` and so on.
fn count(device: &TestDevice, topic: &str, events: usize) -> anyhow::Result<()> {
    (0..events).try_for_each(|number| Ok(device.emit(topic, number.to_string())?))
}

async fn numbers(subscriber: &mut Subscriber, events: usize) -> anyhow::Result<Vec<usize>> {
    let events = subscriber.take(events).await?;
    events.iter().map(|event| Ok(std::str::from_utf8(&event.payload)?.parse()?)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn remote_subscribers_receive_events_once_in_order() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let [n1, n2, n3] = three(&cluster)?;
    let device = DeviceBuilder::new("tells", "order").label("site", "hz1").attach(&[n1.device_url()]).await?;
    let labelled = |site: &str| SubscribeEventsRequest {
        group: "order".into(),
        labels: [("site".into(), site.into())].into(),
        ..Default::default()
    };
    let mut subscribers = vec![
        Subscriber::to_topic(n1, "order", "dock").await?,
        Subscriber::to_topic(n2, "order", "do*").await?,
        // This one covers all groups, so no other test on the shared cluster may use its topic.
        Subscriber::to_topic(n2, "", "dock").await?,
        Subscriber::new(n3, labelled("hz1")).await?,
    ];
    let mut others =
        vec![Subscriber::to_topic(n2, "order", "other").await?, Subscriber::new(n3, labelled("hz2")).await?];
    count(&device, "dock", 200)?;
    for subscriber in &mut subscribers {
        let received = numbers(subscriber, 200).await?;
        ensure!(received.is_sorted() && received == Vec::from_iter(0..200), "{subscriber:?}: {received:?}");
        ensure!(subscriber.lost() == 0, "{subscriber:?} lost events");
    }
    device.emit("other", "last".to_owned())?;
    let last = others[0].next().await?;
    ensure!((last.device_id.as_str(), last.node.as_str()) == ("tells", "n1"), "{last:?}");
    ensure!(last.payload == "last" && last.groups == ["order"], "{last:?}");

    // A WebSocket device sends the same frames.
    let url = n3.device_url().replace("http://", "ws://");
    let (page, attached) = RawDevice::attached(&url, &RawProfile::new("page", "order")).await?;
    let event =
        device::Event { name: "dock".into(), payload: Bytes::from_static(b"7"), ..Default::default() };
    page.send(1, Up::Event(event))?;
    let received = subscribers[1].next().await?;
    ensure!(received.device_id == "page" && received.epoch == attached.epoch, "{received:?}");
    page.leave().await;
    drop((subscribers, others));
    device.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_distributes_events_among_subscribers_across_nodes() -> anyhow::Result<()> {
    const EVENTS: usize = 300;
    /// The minimum number of events per subscriber. It is slightly less than a third, because the
    /// round robin restarts whenever a subscription ends, including subscriptions of the previous
    /// test.
    const SHARE: usize = 90;
    let cluster = CLUSTER.acquire().await?;
    let [n1, n2, n3] = three(&cluster)?;
    let device = DeviceBuilder::new("shares", "queue").attach(&[n1.device_url()]).await?;
    let request =
        || SubscribeEventsRequest { group: "queue".into(), queue: "workers".into(), ..Default::default() };
    let mut workers = Vec::new();
    for node in [n1, n2, n2] {
        workers.push(Subscriber::new(node, request()).await?);
    }
    let mut all = Subscriber::to_topic(n3, "queue", "").await?;
    count(&device, "door", EVENTS)?;
    ensure!(
        numbers(&mut all, EVENTS).await? == Vec::from_iter(0..EVENTS),
        "subscriber outside the queue should receive every event"
    );
    let mut received = Vec::new();
    for worker in &mut workers {
        received.extend(numbers(worker, SHARE).await?);
    }
    while received.len() < EVENTS {
        received.extend(select_all(workers.iter_mut().map(|worker| Box::pin(numbers(worker, 1)))).await.0?);
    }
    received.sort_unstable();
    ensure!(
        received == Vec::from_iter(0..EVENTS),
        "each event should reach exactly one queue subscriber: {received:?}"
    );
    drop((workers, all));
    device.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_slow_subscriber_loses_events_and_is_notified() -> anyhow::Result<()> {
    /// Enough devices that their events overflow both the node's buffer for one subscriber and the
    /// transport buffers.
    const DEVICES: usize = 10;
    /// A device's burst limit for events of this size.
    const EVENTS: usize = 55;
    const BYTES: usize = 60 * 1024;
    let cluster = CLUSTER.acquire().await?;
    let [n1, n2, _] = three(&cluster)?;
    let mut slow = Subscriber::to_topic(n2, "slow", "picture").await?;
    let mut quick = [
        Subscriber::to_topic(n1, "slow", "picture").await?,
        Subscriber::to_topic(n2, "slow", "picture").await?,
    ];
    for number in 0..DEVICES {
        let device =
            DeviceBuilder::new(&format!("large-{number}"), "slow").attach(&[n1.device_url()]).await?;
        for _ in 0..EVENTS {
            device.emit("picture", vec![7; BYTES])?;
        }
        for subscriber in &mut quick {
            subscriber.take(EVENTS).await?;
        }
        device.shutdown().await;
    }
    ensure!(quick.iter().all(|subscriber| subscriber.lost() == 0), "fast subscribers lost events: {quick:?}");
    let got = slow.account_for((DEVICES * EVENTS) as u64).await?.len();
    ensure!(
        slow.lost() > 0 && got > 0,
        "slow subscriber should both receive and lose events, received {got} and lost {}",
        slow.lost()
    );
    drop((slow, quick));
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_subscriptions_are_rejected() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let wrong = [
        SubscribeEventsRequest { topic: "t".repeat(200), ..Default::default() },
        SubscribeEventsRequest { labels: [("k".repeat(300), String::new())].into(), ..Default::default() },
    ];
    for request in wrong {
        let refused = Subscriber::new(&cluster.nodes[0], request).await;
        let refused = refused.expect_err("oversized topic or label should be rejected").to_string();
        ensure!(refused.contains("at most"), "{refused}");
    }
    for (group, topic, expected) in
        [("sig*", "", "is a pattern"), ("", "*.open", "wildcard"), ("", "door/#", "wildcard")]
    {
        let refused = Subscriber::to_topic(&cluster.nodes[0], group, topic).await;
        let refused = refused.expect_err("unsupported pattern should be rejected").to_string();
        ensure!(refused.contains(expected), "{refused}");
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriber_quota_applies_only_to_its_namespace() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    let quotas = Some(Quotas { subscribers: Some(1), ..Quotas::default() });
    let policy = Some(GroupPolicy { namespace: "limited".into(), quotas, ..GroupPolicy::default() });
    node.api()?.registry.set_group_policy(SetGroupPolicyRequest { policy, update_mask: None }).await?;
    let of = |namespace: &str| SubscribeEventsRequest { namespace: namespace.into(), ..Default::default() };
    let admitted = [Subscriber::new(node, of("limited")).await?, Subscriber::new(node, of("other")).await?];
    let refused = Subscriber::new(node, of("limited"))
        .await
        .expect_err("subscription over the quota should be rejected")
        .to_string();
    ensure!(refused.contains("`limited` has 1 ") && refused.contains("quotas.subscribers"), "{refused}");
    drop(admitted);
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn many_http_subscribers_receive_every_event_as_json_line() -> anyhow::Result<()> {
    const EVENTS: usize = 20;
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    let device = DeviceBuilder::new("popular", "crowd").attach(&[node.device_url()]).await?;
    let body = r#"{"group":"crowd","topic":"door"}"#;
    // HTTP/1.0, so that the response is not chunked.
    let request = format!(
        "POST /rollcall.v1.EventService/SubscribeEvents HTTP/1.0\r\nhost: localhost\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );
    let exchange = async {
        let mut crowd = Vec::new();
        for _ in 0..40 {
            let mut stream = TcpStream::connect(node.api_url().trim_start_matches("http://")).await?;
            stream.write_all(request.as_bytes()).await?;
            let mut lines = BufReader::new(stream).lines();
            while lines.next_line().await?.context("the subscription was refused")? != "{}" {}
            crowd.push(lines);
        }
        count(&device, "door", EVENTS)?;
        for lines in &mut crowd {
            for number in 0..EVENTS {
                let line: Value =
                    serde_json::from_str(&lines.next_line().await?.context("HTTP response ended early")?)?;
                ensure!(line["event"]["payload"] == STANDARD.encode(number.to_string()), "{line}");
            }
        }
        Ok(())
    };
    timeout(HEAL_TIMEOUT, exchange).await??;
    device.shutdown().await;
    cluster.finish().await
}
