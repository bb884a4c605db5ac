//! Tests call deadlines: the correct timeout applies, devices receive the remaining time, and
//! expired calls do not stay pending.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rollcall_cluster_tests::{
    ClusterPlan, DeviceBuilder, Node, RawDevice, RawProfile, Refused, SPREAD_TIMEOUT, SharedCluster, call,
    metric, refusal, retry_if_stalled, sleep_for, wait_until,
};
use rollcall_proto::{
    api::{GroupPolicy, InvokeRequest, SetGroupPolicyRequest},
    device::{self, attach_request::Frame as Up, attach_response::Frame as Down},
};
use tokio::time::Instant;
use tonic::Code;

/// The nodes' default and maximum call timeouts, shortened to keep the tests fast.
const DEFAULT: Duration = Duration::from_millis(800);
const MAXIMUM: Duration = Duration::from_secs(2);

static CLUSTER: SharedCluster =
    SharedCluster::new(|| ClusterPlan::of(3).flag("default-timeout", "800ms").flag("max-timeout", "2s"));

fn millis(millis: u64) -> Option<prost_types::Duration> {
    Duration::from_millis(millis).try_into().ok()
}

/// Makes a call that must fail, and returns the failure and the elapsed time.
async fn refused(node: &Node, request: InvokeRequest) -> anyhow::Result<(Refused, Duration)> {
    let begun = Instant::now();
    let refused = refusal(node.start_call(request)?.await?)?;
    Ok((refused, begun.elapsed()))
}

/// Returns the next call that a raw device receives.
async fn next_call(device: &mut RawDevice) -> anyhow::Result<device::Call> {
    match device.recv().await? {
        Some((_, Down::Call(call))) => Ok(*call),
        other => bail!("expected a Call frame, got {other:?}"),
    }
}

fn result_of(call: &device::Call) -> Up {
    let (tag, token, epoch) = (call.tag, call.token.clone(), call.epoch);
    Up::Result(Box::new(device::Result { tag, token, epoch, ..Default::default() }))
}

#[tokio::test(flavor = "multi_thread")]
async fn default_and_maximum_timeouts_end_calls() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device =
        DeviceBuilder::new("endless", "endless").capacity(9).attach(&[cluster.nodes[0].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for node in &cluster.nodes {
        let longest = InvokeRequest { timeout: millis(60_000), ..sleep_for("endless", 60_000) };
        for (request, bound) in [(sleep_for("endless", 60_000), DEFAULT), (longest, MAXIMUM)] {
            let (late, took) = refused(node, request).await?;
            ensure!(late.brief() == (Code::DeadlineExceeded, "DEADLINE", "UNKNOWN"), "{late:?}");
            ensure!(took >= bound && took < bound + MAXIMUM, "call took {took:?}, expected about {bound:?}");
        }
    }
    device.runs(0).await?;
    ensure!(device.dropped() == 6, "expected 6 cancelled handlers, got {}", device.dropped());
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn group_timeouts_apply_on_every_node_until_removed() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (holder, others) = (&cluster.nodes[0], &cluster.nodes[1]);
    let (mut device, _) =
        RawDevice::attached(&holder.device_url(), &RawProfile::new("hurried", "hurried")).await?;
    limit(others, "hurried", Some(600), Some(1_000)).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let call_for = |timeout| InvokeRequest { timeout, ..call("hurried", "echo") };
    for node in &cluster.nodes {
        for (timeout, ceiling_ms) in [(None, 600), (millis(1_900), 1_000)] {
            let left = delivered_timeout(node, &mut device, call_for(timeout)).await?;
            ensure!(
                left <= Duration::from_millis(ceiling_ms),
                "call through {} had {left:?} left, above the group's limit",
                node.name
            );
        }
    }
    limit(others, "hurried", None, None).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for node in &cluster.nodes {
        wait_until("calls get their requested timeout again", SPREAD_TIMEOUT, async || {
            let left = delivered_timeout(node, &mut device, call_for(millis(1_900))).await?;
            ensure!(left > Duration::from_millis(1_000), "call through {} had only {left:?} left", node.name);
            Ok(())
        })
        .await?;
    }
    cluster.finish().await
}

/// Sets the default and maximum timeouts of `group`.
async fn limit(node: &Node, group: &str, default_ms: Option<u64>, max_ms: Option<u64>) -> anyhow::Result<()> {
    let policy = GroupPolicy {
        group: group.into(),
        default_timeout: default_ms.and_then(millis),
        max_timeout: max_ms.and_then(millis),
        ..Default::default()
    };
    let request = SetGroupPolicyRequest { policy: Some(policy), update_mask: None };
    node.api()?.registry.set_group_policy(request).await?;
    Ok(())
}

/// Sends `request` through `node`, and returns the remaining time in the call that `device`
/// receives. Retries if the call expires, which can happen on a loaded machine even though the
/// device replies immediately.
async fn delivered_timeout(
    node: &Node,
    device: &mut RawDevice,
    request: InvokeRequest,
) -> anyhow::Result<Duration> {
    loop {
        let pending = node.start_call(request.clone())?;
        tokio::select! {
            delivered = called(device) => {
                let delivered = delivered?;
                device.send(1, result_of(&delivered))?;
                let _ = pending.await?;
                return Ok(Duration::try_from(delivered.remaining.unwrap_or_default())?);
            }
            () = tokio::time::sleep(2 * MAXIMUM) => {}
        }
    }
}

/// Returns the next call, skipping frames that belong to earlier calls.
async fn called(device: &mut RawDevice) -> anyhow::Result<device::Call> {
    loop {
        match device.recv().await? {
            Some((_, Down::Call(call))) => return Ok(*call),
            Some((_, Down::Cancel(_))) => {}
            other => bail!("expected a Call frame, got {other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn device_receives_remaining_time() -> anyhow::Result<()> {
    retry_if_stalled(check_remaining_time).await
}

async fn check_remaining_time() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (holder, caller) = (&cluster.nodes[0], &cluster.nodes[1]);
    let (mut device, _) = RawDevice::attached(&holder.device_url(), &RawProfile::new("told", "told")).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let first = caller.start_call(InvokeRequest { timeout: millis(1_900), ..call("told", "echo") })?;
    let delivered = next_call(&mut device).await?;
    // The second call queues behind the first, so it has less time left on delivery.
    let begun = Instant::now();
    let second = caller.start_call(InvokeRequest { timeout: millis(1_900), ..call("told", "echo") })?;
    ensure!(
        device.recv_within(Duration::from_millis(800)).await.is_err(),
        "second call should stay queued while the first is running"
    );
    device.send(1, result_of(&delivered))?;
    let later = next_call(&mut device).await?;
    let waited = begun.elapsed();
    device.send(1, result_of(&later))?;
    first.await??;
    second.await??;
    let left = |call: &device::Call| Duration::try_from(call.remaining.unwrap_or_default());
    let (at_first, later) = (left(&delivered)?, left(&later)?);
    ensure!(
        at_first <= Duration::from_millis(1_900) && at_first > Duration::from_millis(900),
        "{at_first:?}"
    );
    let lower_bound = Duration::from_millis(1_900).saturating_sub(waited);
    // On a loaded machine, the call may reach the node late and spend less time in the queue. The
    // upper bound therefore assumes only 200 ms of queueing rather than the full 800 ms.
    ensure!(
        later <= Duration::from_millis(1_700) && later >= lower_bound,
        "unexpected remaining time {later:?} after waiting {waited:?}"
    );
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn call_that_expires_in_queue_is_never_delivered() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let holder = &cluster.nodes[2];
    let (mut device, _) =
        RawDevice::attached(&holder.device_url(), &RawProfile::new("queued", "queued")).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for through in &cluster.nodes {
        let first = through.start_call(InvokeRequest { timeout: millis(1_900), ..call("queued", "echo") })?;
        let delivered = next_call(&mut device).await?;
        let waiting = InvokeRequest { timeout: millis(300), ..call("queued", "echo") };
        let (late, _) = refused(through, waiting).await?;
        ensure!(late.code == Code::DeadlineExceeded && late.reason == "DEADLINE", "{late:?}");
        // Require the error to name the `queue` stage only if the caller's node also holds the
        // device. On a loaded machine, another node may receive the holder's report of that stage
        // only after the deadline.
        let expired_in_queue = late.outcome == "NOT_EXECUTED" && late.metadata["stage"] == "queue";
        ensure!(expired_in_queue || through.name != holder.name, "{late:?}");
        device.send(1, result_of(&delivered))?;
        first.await??;
        ensure!(
            device.recv_within(Duration::from_millis(300)).await.is_err(),
            "expired call was delivered to the device"
        );
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn connect_wait_counts_against_timeout() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    for device_id in ["", "absent"] {
        let waiting = InvokeRequest {
            device_id: device_id.into(),
            connect_wait: millis(60_000),
            timeout: millis(400),
            ..call("absent", "echo")
        };
        let (late, took) = refused(&cluster.nodes[0], waiting).await?;
        ensure!(late.brief() == (Code::DeadlineExceeded, "DEADLINE", "NOT_EXECUTED"), "{late:?}");
        ensure!(
            late.metadata["stage"] == "queue" && took < MAXIMUM,
            "expected a prompt timeout in the queue stage, got {late:?} after {took:?}"
        );
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn late_reply_is_counted_and_frees_capacity() -> anyhow::Result<()> {
    // The counter covers the whole node, so other tests' expired calls would raise it in the shared
    // cluster.
    let cluster = ClusterPlan::of(2).start().await?;
    let (holder, caller) = (&cluster.nodes[1], &cluster.nodes[0]);
    let (mut device, _) =
        RawDevice::attached(&holder.device_url(), &RawProfile::new("tardy", "tardy")).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let late_before = metric(holder, "rollcall_late_replies_total").await?;
    let waiting = caller.start_call(InvokeRequest { timeout: millis(1_900), ..call("tardy", "echo") })?;
    let delivered = next_call(&mut device).await?;
    let late = refusal(waiting.await?)?;
    ensure!(late.brief() == (Code::DeadlineExceeded, "DEADLINE", "UNKNOWN"), "{late:?}");
    match device.recv().await?.context("connection closed before the Cancel frame")? {
        (_, Down::Cancel(cancel)) => ensure!(cancel.tag == delivered.tag, "Cancel frame has the wrong tag"),
        other => bail!("expected a Cancel frame, got {other:?}"),
    }
    // The expired call occupies capacity until the device replies, so the next call has to wait.
    let next = caller.start_call(InvokeRequest { timeout: millis(1_900), ..call("tardy", "echo") })?;
    ensure!(
        device.recv_within(Duration::from_millis(300)).await.is_err(),
        "expired call should count against capacity until the device replies"
    );
    device.send(1, result_of(&delivered))?;
    let second = next_call(&mut device).await?;
    device.send(1, result_of(&second))?;
    next.await??;
    wait_until("the late reply is counted", SPREAD_TIMEOUT, async || {
        let late = metric(holder, "rollcall_late_replies_total").await?;
        ensure!(late == late_before + 1.0, "late reply count is {late}, expected {late_before} + 1");
        Ok(())
    })
    .await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn in_flight_gauge_returns_to_zero_after_calls_end() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(2).start().await?;
    let device =
        DeviceBuilder::new("busy", "busy").capacity(20).attach(&[cluster.nodes[0].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let mut calls = Vec::new();
    for number in 0..30 {
        let timeout = millis(200 + 10 * number);
        calls.push(
            cluster.nodes[number as usize % 2]
                .start_call(InvokeRequest { timeout, ..sleep_for("busy", 60_000) })?,
        );
    }
    wait_until("a handler has started", SPREAD_TIMEOUT, async || {
        ensure!(device.peak_concurrency() > 0, "no handler has started");
        Ok(())
    })
    .await?;
    calls.drain(..10).for_each(|call| call.abort());
    for call in calls {
        ensure!(call.await?.is_err(), "60-second call should time out");
    }
    wait_until("no call is in flight", SPREAD_TIMEOUT, async || {
        for node in &cluster.nodes {
            let in_flight = metric(node, "rollcall_calls_in_flight").await?;
            ensure!(in_flight == 0.0, "{in_flight} calls are in flight on {}", node.name);
        }
        Ok(())
    })
    .await?;
    device.runs(0).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn long_timeout_reaches_the_device_by_default() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).start().await?;
    let (mut device, _) =
        RawDevice::attached(&cluster.nodes[0].device_url(), &RawProfile::new("slow", "slow")).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for node in &cluster.nodes[..2] {
        let request = InvokeRequest { timeout: millis(36_000_000), ..call("slow", "echo") };
        let left = delivered_timeout(node, &mut device, request).await?;
        ensure!(left > Duration::from_secs(35_000), "{left:?}");
    }
    cluster.finish().await
}
