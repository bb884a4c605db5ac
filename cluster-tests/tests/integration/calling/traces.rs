//! Tests that trace context propagates from the caller to the device, and that nodes export spans
//! to a collector.

use std::{collections::BTreeMap, net::SocketAddr};

use anyhow::{Context, ensure};
use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    common::v1::any_value::Value,
    trace::v1::{Span, span::SpanKind},
};
use parking_lot::Mutex;
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, RawDevice, RawProfile, SPREAD_TIMEOUT, call, metric,
    refusal, wait_until,
};
use rollcall_proto::{
    api::{BroadcastRequest, InvokeRequest},
    client::Client,
    device::{Result as CallResult, attach_request::Frame as Up, attach_response::Frame as Down},
};
use tokio::{net::TcpListener, task::AbortHandle};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, transport::Server};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CALLERS_SPAN: &str = "00f067aa0ba902b7";
const INVOKE: &str = "rollcall.v1.InvokeService/Invoke";
const BROADCAST: &str = "rollcall.v1.InvokeService/Broadcast";

/// The spans that a collector has received, each with the name of its node.
#[derive(Debug, Clone, Default)]
struct Collector {
    spans: std::sync::Arc<Mutex<Vec<(String, Span)>>>,
}

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        for of_node in request.into_inner().resource_spans {
            let resource = of_node.resource.unwrap_or_default();
            let node = text(resource.attributes.iter().find(|one| one.key == "service.instance.id"));
            let spans = of_node.scope_spans.into_iter().flat_map(|scope| scope.spans);
            self.spans.lock().extend(spans.map(|span| (node.clone(), span)));
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

impl Collector {
    async fn start() -> anyhow::Result<(Self, SocketAddr, AbortHandle)> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        let (collector, addr) = (Self::default(), listener.local_addr()?);
        let server = Server::builder().add_service(TraceServiceServer::new(collector.clone()));
        let serving = tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        Ok((collector, addr, serving.abort_handle()))
    }

    /// Waits for the span called `name` in `trace`.
    async fn span(&self, trace: &str, name: &str) -> anyhow::Result<(String, Span)> {
        let found = self.spans(trace, name, 1).await?;
        found.into_iter().next().context("collector should have at least one matching span")
    }

    /// Waits for `count` spans called `name` in `trace`.
    async fn spans(&self, trace: &str, name: &str, count: usize) -> anyhow::Result<Vec<(String, Span)>> {
        wait_until(
            &format!("the collector has received the `{name}` spans of trace {trace}"),
            HEAL_TIMEOUT,
            async || {
                let spans = self.spans.lock();
                let found =
                    spans.iter().filter(|(_, span)| hex(&span.trace_id) == trace && span.name == name);
                let found: Vec<_> = found.cloned().collect();
                ensure!(
                    found.len() >= count,
                    "only {} of {} collected spans match",
                    found.len(),
                    spans.len()
                );
                Ok(found)
            },
        )
        .await
    }
}

/// Starts a collector, and a cluster that exports spans for the calls that callers have sampled.
async fn traced(nodes: u16) -> anyhow::Result<(Collector, Cluster)> {
    let (collector, addr, _) = Collector::start().await?;
    let endpoint = format!("http://{addr}");
    let plan = ClusterPlan::of(nodes).flag("otlp-endpoint", &endpoint).flag("trace-sample", "0");
    Ok((collector, plan.start().await?))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn text(attribute: Option<&opentelemetry_proto::tonic::common::v1::KeyValue>) -> String {
    match attribute.and_then(|attribute| attribute.value.clone()?.value) {
        Some(Value::StringValue(text)) => text,
        other => format!("{other:?}"),
    }
}

fn attributes(span: &Span) -> BTreeMap<String, String> {
    span.attributes.iter().map(|attribute| (attribute.key.clone(), text(Some(attribute)))).collect()
}

fn traceparent(flags: &str) -> String {
    format!("00-{TRACE}-{CALLERS_SPAN}-{flags}")
}

/// Receives a call without replying.
async fn take(device: &mut RawDevice) -> anyhow::Result<()> {
    loop {
        let (_, frame) =
            device.recv_within(HEAL_TIMEOUT).await?.context("device stream ended unexpectedly")?;
        if let Down::Call(_) = frame {
            return Ok(());
        }
    }
}

/// Replies to one call and returns its trace context. Also returns the device, which must stay
/// connected until the reply is delivered.
async fn answer(mut device: RawDevice) -> anyhow::Result<(String, RawDevice)> {
    loop {
        let (slot, frame) =
            device.recv_within(HEAL_TIMEOUT).await?.context("device stream ended unexpectedly")?;
        if let Down::Call(call) = frame {
            let result =
                CallResult { tag: call.tag, token: call.token, epoch: call.epoch, ..Default::default() };
            device.send(slot, Up::Result(Box::new(result)))?;
            return Ok((call.metadata.get("traceparent").cloned().unwrap_or_default(), device));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn broadcast_propagates_single_span_to_devices() -> anyhow::Result<()> {
    let (collector, cluster) = traced(1).await?;
    let node = cluster.node("n1")?;
    let mut received = Vec::new();
    for device in ["one", "two"] {
        let (device, _) = RawDevice::attached(&node.device_url(), &RawProfile::new(device, "crowd")).await?;
        received.push(tokio::spawn(answer(device)));
    }
    let wanted = |group: &str, trace: &str| {
        let ask = BroadcastRequest { group: group.into(), action: "echo".into(), ..Default::default() };
        let mut request = Request::new(ask);
        let parent = format!("00-{trace}-{CALLERS_SPAN}-01");
        request.metadata_mut().insert("traceparent", parent.parse()?);
        anyhow::Ok(request)
    };
    let mut answers = node.api()?.invoke.broadcast(wanted("crowd", TRACE)?).await?.into_inner();
    while answers.message().await?.is_some() {}
    let (_, call_span) = collector.span(TRACE, BROADCAST).await?;
    ensure!(
        hex(&call_span.parent_span_id) == CALLERS_SPAN && call_span.kind() == SpanKind::Server,
        "{call_span:?}"
    );
    let count = |key: &str| {
        call_span.attributes.iter().find(|one| one.key == key).and_then(|one| one.value.clone()?.value)
    };
    ensure!(count("rollcall.targets") == Some(Value::IntValue(2)), "{call_span:?}");
    ensure!(count("rollcall.answered") == Some(Value::IntValue(2)), "{call_span:?}");
    for received in received {
        let (received, _device) = received.await??;
        ensure!(
            received == format!("00-{TRACE}-{}-01", hex(&call_span.span_id)),
            "device received the wrong traceparent {received}"
        );
    }
    // A cancelled call has a span too.
    let (silent, _) = RawDevice::attached(&node.device_url(), &RawProfile::new("silent", "silent")).await?;
    let left = format!("{:032x}", 9);
    let mut answers = node.api()?.invoke.broadcast(wanted("silent", &left)?).await?.into_inner();
    answers.message().await?.context("broadcast ended before its start message")?;
    drop(answers);
    let (_, call_span) = collector.span(&left, BROADCAST).await?;
    ensure!(attributes(&call_span)["rollcall.reason"] == "CANCELLED", "{call_span:?}");
    drop(silent);
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn trace_propagates_from_caller_to_device() -> anyhow::Result<()> {
    let (collector, cluster) = traced(2).await?;
    let (entry, holder) = (cluster.node("n1")?, cluster.node("n2")?);
    let (device, _) = RawDevice::attached(&holder.device_url(), &RawProfile::new("traced", "traced")).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;

    let received = tokio::spawn(answer(device));
    let mut request = Request::new(call("traced", "echo"));
    request.metadata_mut().insert("traceparent", traceparent("01").parse()?);
    entry.api()?.invoke.invoke(request).await?;
    let (received, device) = received.await??;

    let (exporter, call_span) = collector.span(TRACE, INVOKE).await?;
    ensure!(exporter == "n1" && hex(&call_span.parent_span_id) == CALLERS_SPAN, "{exporter}: {call_span:?}");
    ensure!(
        call_span.kind() == SpanKind::Server && attributes(&call_span)["rollcall.group"] == "traced",
        "{call_span:?}"
    );
    let (_, hop) = collector.span(TRACE, "rollcall deliver").await?;
    ensure!(hop.parent_span_id == call_span.span_id && attributes(&hop)["rollcall.node"] == "n2", "{hop:?}");
    ensure!(
        received == format!("00-{TRACE}-{}-01", hex(&hop.span_id)),
        "device received the wrong traceparent {received}"
    );

    // The span of a failed call records the failure reason. A call that its caller did not sample
    // has no span.
    let mut failing = Request::new(call("nobody", "echo"));
    failing.metadata_mut().insert("traceparent", format!("00-{:032x}-{CALLERS_SPAN}-01", 7).parse()?);
    let reason = refusal(entry.api()?.invoke.invoke(failing).await)?.reason;
    let (_, failed) = collector.span(&format!("{:032x}", 7), INVOKE).await?;
    let failed_attributes = attributes(&failed);
    ensure!(
        failed_attributes["rollcall.reason"] == reason && !failed_attributes.contains_key("error.type"),
        "{failed:?}"
    );
    let recorded = collector.spans.lock().len();
    ensure!(recorded == 3, "expected 3 spans for the two sampled calls, got {recorded}");

    // Each call on a stream carries its own trace context.
    let answering = tokio::spawn(answer(device));
    let (streamed, mut request) = (format!("{:032x}", 8), call("traced", "echo"));
    request.metadata.insert("traceparent".to_owned(), format!("00-{streamed}-{CALLERS_SPAN}-01"));
    Client::builder([entry.api_url()]).build()?.stream(1).await?.call(request).await?;
    let (received, _device) = answering.await??;
    let (_, call_span) = collector.span(&streamed, "rollcall.v1.InvokeService/InvokeStream").await?;
    let (_, hop) = collector.span(&streamed, "rollcall deliver").await?;
    ensure!(
        hex(&call_span.parent_span_id) == CALLERS_SPAN && hop.parent_span_id == call_span.span_id,
        "{hop:?}"
    );
    ensure!(
        received == format!("00-{streamed}-{}-01", hex(&hop.span_id)),
        "device received the wrong traceparent {received}"
    );
    ensure!(
        hop.start_time_unix_nano > call_span.start_time_unix_nano,
        "delivery span should start after the call span: {hop:?}"
    );
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn retried_call_has_one_span_per_attempt() -> anyhow::Result<()> {
    let (collector, cluster) = traced(1).await?;
    let node = cluster.node("n1")?;
    let (mut first, _) =
        RawDevice::attached(&node.device_url(), &RawProfile::new("first", "several")).await?;
    let ask = InvokeRequest { idempotent: true, ..call("several", "echo") };
    let mut request = Request::new(ask);
    request.metadata_mut().insert("traceparent", traceparent("01").parse()?);
    let mut api = node.api()?;
    let calling = tokio::spawn(async move { api.invoke.invoke(request).await });
    take(&mut first).await?;
    let (second, _) = RawDevice::attached(&node.device_url(), &RawProfile::new("second", "several")).await?;
    drop(first);
    let (received, _second) = answer(second).await?;
    calling.await??;

    let (_, delivery) = collector.span(TRACE, "rollcall deliver").await?;
    ensure!(
        received == format!("00-{TRACE}-{}-01", hex(&delivery.span_id)),
        "device received the wrong traceparent {received}"
    );
    ensure!(attributes(&delivery)["rollcall.device_id"] == "second", "{delivery:?}");
    let attempts = collector.spans(TRACE, "rollcall attempt", 2).await?;
    let [(_, lost), (_, answered)] = &attempts[..] else {
        anyhow::bail!("expected 2 attempt spans, got {attempts:?}")
    };
    for attempt in [lost, answered] {
        ensure!(attempt.parent_span_id == delivery.span_id, "{attempt:?}");
        let within = delivery.start_time_unix_nano..=delivery.end_time_unix_nano;
        ensure!(
            within.contains(&attempt.start_time_unix_nano),
            "attempt {attempt:?} should start within {delivery:?}"
        );
    }
    let why = attributes(lost);
    ensure!(why["rollcall.device_id"] == "first" && why["error.type"] == "DEVICE_LOST", "{lost:?}");
    ensure!(attributes(answered)["rollcall.device_id"] == "second", "{answered:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_collector_does_not_fail_calls() -> anyhow::Result<()> {
    let (_, addr, serving) = Collector::start().await?;
    serving.abort();
    let endpoint = format!("http://{addr}");
    let cluster =
        ClusterPlan::of(1).flag("otlp-endpoint", &endpoint).flag("trace-sample", "1").start().await?;
    let node = cluster.node("n1")?;
    let device = DeviceBuilder::new("here", "there").attach(&[node.device_url()]).await?;
    for _ in 0..20 {
        node.api()?.call(call("there", "echo")).await?;
    }
    wait_until("the dropped traces are counted", HEAL_TIMEOUT, async || {
        let dropped = metric(&node, "rollcall_traces_dropped_total").await?;
        ensure!(dropped >= 2.0, "{dropped}");
        Ok(())
    })
    .await?;
    drop(device);
    cluster.finish().await
}
