//! Tests `InvokeStream`, which multiplexes calls on one stream, using a device whose replies are
//! released by the test.

use std::time::Duration;

use rollcall_proto::{
    api::{
        self, CancelCall, FallbackRule, FramePacket, GroupPolicy, InvokeRequest, InvokeResponse,
        InvokeStreamRequest, InvokeStreamResponse, PolicyRule, Reason as Why, SetGroupPolicyRequest,
        fallback_rule, invoke_service_client::InvokeServiceClient, invoke_stream_request::Kind,
        invoke_stream_response::Result as StreamResult, policy_rule,
        registry_service_client::RegistryServiceClient,
    },
    largest_message::{self, MESSAGE_BYTES},
    packed_frames::PACKED_FRAMES,
};
use rollcall_router::Outcome;
use rollcall_server::{
    config::table::{self, Setting},
    limits::{MESSAGE_OVERHEAD_BYTES, STREAM_CALLS},
};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Status, Streaming, metadata::MetadataValue};

use super::support::{
    device::{BLOB_BYTES, WireDevice, attach},
    node::TestNode,
};

const TIMEOUT: Duration = Duration::from_secs(20);

struct TestStream {
    node: TestNode,
    device: WireDevice,
    requests: Option<mpsc::Sender<InvokeStreamRequest>>,
    answers: Streaming<InvokeStreamResponse>,
}

impl TestStream {
    async fn open() -> Self {
        Self::with(&[]).await
    }

    /// Opens a stream to a new node with the `changed` settings.
    async fn with(changed: &[(&'static Setting, &str)]) -> Self {
        let node = TestNode::ready(changed).await;
        let device = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
        let mut client = InvokeServiceClient::new(node.api().await);
        let (requests, frames) = mpsc::channel(64);
        let answers = client
            .invoke_stream(ReceiverStream::new(frames))
            .await
            .expect("failed to open the stream")
            .into_inner();
        Self { node, device, requests: Some(requests), answers }
    }

    async fn send(&self, tag: u64, kind: Kind) {
        let requests = self.requests.as_ref().expect("request side should be open");
        requests.send(InvokeStreamRequest { tag, kind: Some(kind) }).await.expect("failed to send the frame");
    }

    async fn call(&self, tag: u64, action: &str) {
        self.call_with(tag, action, tag.to_string().into()).await;
    }

    async fn call_with(&self, tag: u64, action: &str, payload: bytes::Bytes) {
        let (group, action) = ("sign".into(), action.into());
        let call = InvokeRequest { group, action, payload, ..InvokeRequest::default() };
        self.send(tag, Kind::Call(call.into())).await;
    }

    async fn answer(&mut self) -> InvokeStreamResponse {
        let answer = timeout(TIMEOUT, self.answers.message()).await;
        answer
            .expect("timed out waiting for a result")
            .expect("stream should not fail")
            .expect("stream should not end")
    }

    /// Returns the next result, asserting that it is a reply whose payload matches its tag.
    async fn response(&mut self) -> InvokeResponse {
        let answer = self.answer().await;
        match answer.result {
            Some(StreamResult::Response(response)) => {
                assert_eq!(response.payload, answer.tag.to_string());
                *response
            }
            other => panic!("expected a reply, got {other:?}"),
        }
    }

    async fn failure(&mut self, tag: u64) -> api::Failure {
        let answer = self.answer().await;
        assert_eq!(answer.tag, tag);
        match answer.result {
            Some(StreamResult::Failure(failure)) => *failure,
            other => panic!("expected a failure for tag {tag}, got {other:?}"),
        }
    }

    /// Waits for the stream to end and returns its final status.
    async fn end(&mut self) -> Result<(), Status> {
        let end = timeout(TIMEOUT, self.answers.message())
            .await
            .expect("timed out waiting for the stream to end")?;
        assert_eq!(end, None);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replies_arrive_out_of_order_with_their_tags() {
    let mut stream = TestStream::open().await;
    stream.call(7, "wait").await;
    stream.call(8, "echo").await;
    assert_eq!(stream.response().await.payload, "8");
    stream.device.release(1);
    let late = stream.response().await;
    assert_eq!(late.payload, "7");
    assert_eq!((late.cluster_id.len(), late.request_id.len()), (32, 24));
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_call_does_not_end_the_stream() {
    let mut stream = TestStream::open().await;
    stream.call(1, "dance").await;
    let failure = stream.failure(1).await;
    assert_eq!((failure.reason(), failure.code), (Why::ActionUnknown, Code::Unimplemented as i32));
    stream.send(2, Kind::Call(Box::default())).await;
    let failure = stream.failure(2).await;
    assert_eq!(failure.reason(), Why::InvalidArgument);
    assert_eq!(failure.message, "group: is required");
    let negative = Some(prost_types::Duration { seconds: -1, nanos: 0 });
    for (call, problem) in [
        (InvokeRequest { timeout: negative, ..Default::default() }, "timeout: must not be negative"),
        (
            InvokeRequest { connect_wait: negative, ..Default::default() },
            "connect_wait: must not be negative",
        ),
    ] {
        stream.send(3, Kind::Call(call.into())).await;
        assert_eq!(stream.failure(3).await.message, problem);
    }
    stream.call(4, "echo").await;
    assert_eq!(stream.response().await.payload, "4");
}

#[tokio::test(flavor = "multi_thread")]
async fn frames_are_packed_when_both_ends_support_packing() {
    let node = TestNode::ready(&[]).await;
    let _device = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let (requests, messages) = mpsc::channel(1);
    let mut opening = Request::new(ReceiverStream::new(messages));
    opening.metadata_mut().insert(PACKED_FRAMES, MetadataValue::from_static("true"));
    let opened = InvokeServiceClient::new(node.api().await)
        .invoke_stream(opening)
        .await
        .expect("failed to open the stream");
    assert_eq!(opened.metadata().get(PACKED_FRAMES).expect("node should advertise packed frames"), "true");
    let frame = |tag| {
        // An unknown action is refused immediately, so all three results are ready together.
        let call = InvokeRequest { group: "sign".into(), action: "dance".into(), ..Default::default() };
        InvokeStreamRequest { tag, kind: Some(Kind::Call(call.into())) }
    };
    let packet = Kind::Packet(FramePacket { frames: (1..=3).map(frame).collect() });
    requests
        .send(InvokeStreamRequest { tag: 0, kind: Some(packet) })
        .await
        .expect("failed to send the packet");
    let answer =
        timeout(TIMEOUT, opened.into_inner().message()).await.expect("timed out waiting for a result");
    let answer = answer.expect("stream should not fail").expect("stream should not end");
    let tags: Vec<_> = std::iter::once(answer.tag).chain(answer.more.iter().map(|more| more.tag)).collect();
    assert_eq!(tags, [1, 2, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn reply_above_caller_message_limit_fails_only_that_call() {
    let node = TestNode::ready(&[]).await;
    let _device = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let (requests, messages) = mpsc::channel(1);
    let mut opening = Request::new(ReceiverStream::new(messages));
    largest_message::say(opening.metadata_mut(), 1_000);
    let opened = InvokeServiceClient::new(node.api().await)
        .invoke_stream(opening)
        .await
        .expect("failed to open the stream");
    let advertised =
        opened.metadata().get(MESSAGE_BYTES).expect("node should advertise its message size limit");
    assert_eq!(
        advertised.to_str().expect("header should be ASCII"),
        ((16 << 20) + MESSAGE_OVERHEAD_BYTES).to_string()
    );
    let mut answers = opened.into_inner();
    for (tag, bytes) in [(1, 10_000), (2, 10)] {
        let (group, action, payload) = ("sign".into(), "echo".into(), vec![0; bytes].into());
        let call = InvokeRequest { group, action, payload, ..Default::default() };
        requests
            .send(InvokeStreamRequest { tag, kind: Some(Kind::Call(call.into())) })
            .await
            .expect("failed to send the frame");
        let answer = timeout(TIMEOUT, answers.message()).await.expect("timed out waiting for a result");
        match answer.expect("stream should not fail").expect("stream should not end").result {
            Some(StreamResult::Failure(failure)) => {
                assert_eq!((tag, failure.reason()), (1, Why::PayloadTooLarge))
            }
            answered => {
                assert!(tag == 2 && matches!(answered, Some(StreamResult::Response(_))), "{answered:?}")
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cancel_fails_the_call_and_reaches_the_device() {
    let mut stream = TestStream::open().await;
    stream.call(1, "wait").await;
    stream.device.holds(1).await;
    stream.send(1, Kind::Cancel(CancelCall {})).await;
    let failure = stream.failure(1).await;
    assert_eq!(failure.reason(), Why::Cancelled);
    assert_eq!(Outcome::from_proto(failure.outcome()), Outcome::Unknown);
    stream.device.holds(0).await;
    stream.send(99, Kind::Cancel(CancelCall {})).await;
    stream.call(1, "echo").await;
    assert_eq!(
        stream.response().await.payload,
        "1",
        "tag should be reusable, and cancelling an unknown tag should be ignored"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_in_flight_tag_is_rejected() {
    let mut stream = TestStream::open().await;
    stream.call(1, "wait").await;
    stream.call(1, "echo").await;
    let failure = stream.failure(1).await;
    assert_eq!(failure.message, "tag: a call with this tag is already in flight");
    stream.device.release(1);
    assert_eq!(stream.response().await.payload, "1", "first call should be unaffected");
}

#[tokio::test(flavor = "multi_thread")]
async fn tag_stays_in_use_during_fallback_to_another_group() {
    let mut stream = TestStream::open().await;
    let source = Some(fallback_rule::Source::Group("sign".to_owned()));
    let kind = policy_rule::Kind::Fallback(FallbackRule { source, ..FallbackRule::default() });
    let rule = PolicyRule { name: "elsewhere".to_owned(), when: None, kind: Some(kind) };
    let policy = GroupPolicy { group: "empty".to_owned(), rules: vec![rule], ..GroupPolicy::default() };
    let request = SetGroupPolicyRequest { policy: Some(policy), update_mask: None };
    let mut registry = RegistryServiceClient::new(stream.node.api().await);
    registry.set_group_policy(request).await.expect("SetGroupPolicy should succeed");

    let (group, action, payload) = ("empty".into(), "echo".into(), "1".into());
    let call = InvokeRequest { group, action, payload, ..InvokeRequest::default() };
    let frame = InvokeStreamRequest { tag: 1, kind: Some(Kind::Call(call.into())) };
    stream.send(0, Kind::Packet(FramePacket { frames: vec![frame; 2] })).await;
    assert_eq!(stream.failure(1).await.message, "tag: a call with this tag is already in flight");
    assert_eq!(stream.response().await.payload, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_above_stream_limit_are_refused_individually() {
    // Use a long timeout, because the first call stays in flight until the last one arrives.
    let mut stream = TestStream::with(&[(&table::DEFAULT_TIMEOUT, "5m")]).await;
    let max_calls = STREAM_CALLS as u64;
    for tag in 0..max_calls {
        stream.call(tag, "wait").await;
    }
    stream.device.holds(STREAM_CALLS).await;
    stream.call(max_calls, "echo").await;
    let failure = stream.failure(max_calls).await;
    assert_eq!((failure.reason(), failure.code), (Why::Overloaded, Code::ResourceExhausted as i32));
    stream.device.release(STREAM_CALLS);
    for _ in 0..max_calls {
        stream.response().await;
    }
    stream.call(max_calls, "echo").await;
    assert_eq!(stream.response().await.payload, max_calls.to_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn closing_request_side_lets_in_flight_calls_finish() {
    let mut stream = TestStream::open().await;
    stream.call(1, "wait").await;
    stream.device.holds(1).await;
    stream.requests = None;
    stream.device.release(1);
    assert_eq!(stream.response().await.payload, "1");
    stream.end().await.expect("stream should end without an error");
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_the_stream_cancels_in_flight_calls() {
    let stream = TestStream::open().await;
    stream.call(1, "wait").await;
    stream.call(2, "wait").await;
    stream.device.holds(2).await;
    let TestStream { node: _node, device, requests, answers } = stream;
    drop((requests, answers));
    device.holds(0).await;
    assert_eq!(*device.cancelled.borrow(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_ends_idle_stream_with_shutting_down() {
    let mut stream = TestStream::open().await;
    stream.call(1, "echo").await;
    stream.response().await;
    stream.node.stop();
    let status = stream.end().await.expect_err("stream should end with an error");
    assert_eq!(status.code(), Code::Unavailable);
    let info =
        tonic_types::StatusExt::get_details_error_info(&status).expect("status should carry ErrorInfo");
    assert_eq!((info.reason.as_str(), info.metadata["outcome"].as_str()), ("SHUTTING_DOWN", "NOT_EXECUTED"));
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_finishes_in_flight_calls_and_refuses_new_ones() {
    let mut stream = TestStream::with(&[(&table::DRAIN_GRACE, "15s")]).await;
    stream.call(1, "wait").await;
    stream.device.holds(1).await;
    stream.node.stop();
    // Shutdown is asynchronous, so the stream may accept a few more calls before it starts to
    // refuse them.
    let mut tag = 2;
    let refused = loop {
        stream.call(tag, "echo").await;
        match stream.answer().await.result {
            Some(StreamResult::Failure(failure)) => break failure,
            _ => tag += 1,
        }
    };
    assert_eq!((refused.reason(), refused.code), (Why::ShuttingDown, Code::Unavailable as i32));
    assert_eq!(Outcome::from_proto(refused.outcome()), Outcome::NotExecuted);
    stream.device.release(1);
    assert_eq!(stream.response().await.payload, "1");
    assert_eq!(stream.end().await.expect_err("stream should end with an error").code(), Code::Unavailable);
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_frame_ends_stream_with_payload_too_large() {
    let mut stream = TestStream::with(&[(&table::MAX_PAYLOAD, "1MiB")]).await;
    stream.call_with(1, "echo", vec![0; 5 << 20].into()).await;
    let status = stream.end().await.expect_err("stream should end with an error");
    let info =
        tonic_types::StatusExt::get_details_error_info(&status).expect("status should carry ErrorInfo");
    assert_eq!((status.code(), info.reason.as_str()), (Code::OutOfRange, "PAYLOAD_TOO_LARGE"));
}

#[tokio::test(flavor = "multi_thread")]
async fn caller_in_flight_limit_refuses_calls_until_one_finishes() {
    let mut stream = TestStream::with(&[(&table::CALLER_IN_FLIGHT, "2")]).await;
    stream.call(1, "wait").await;
    stream.call(2, "wait").await;
    stream.device.holds(2).await;
    stream.call(3, "echo").await;
    let refused = stream.failure(3).await;
    assert_eq!((refused.reason(), refused.code), (Why::RateLimited, Code::ResourceExhausted as i32));
    assert_eq!(refused.outcome(), api::Outcome::NotExecuted);
    assert!(refused.retry_after.is_some(), "{refused:?}");
    stream.device.release(1);
    stream.response().await;
    stream.call(4, "echo").await;
    assert_eq!(stream.response().await.payload, "4");
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_above_group_rate_are_rate_limited() {
    let mut stream = TestStream::with(&[(&table::GROUP_RATE, "1")]).await;
    stream.call(1, "echo").await;
    stream.response().await;
    // If the machine stalls for a second, the next call is admitted too, so repeat until one is
    // refused.
    for tag in 2.. {
        stream.call(tag, "echo").await;
        match stream.answer().await.result {
            Some(StreamResult::Failure(failure)) => {
                assert_eq!(failure.reason(), Why::RateLimited);
                assert!(failure.message.contains("`group_rate`"), "{failure:?}");
                return;
            }
            answered => assert!(tag < 100, "{answered:?}"),
        }
    }
}

/// The smallest permitted `connection_bytes`, which fits two calls with the maximum payload.
const SMALL_BUDGET: [(&Setting, &str); 2] =
    [(&table::MAX_PAYLOAD, "64KiB"), (&table::CONNECTION_BYTES, "256KiB")];

#[tokio::test(flavor = "multi_thread")]
async fn connection_above_memory_limit_refuses_new_calls() {
    let mut stream = TestStream::with(&SMALL_BUDGET).await;
    for tag in 1..=5 {
        stream.call_with(tag, "wait", vec![0; 60_000].into()).await;
    }
    stream.device.holds(5).await;
    stream.call(6, "echo").await;
    let refused = stream.failure(6).await;
    assert_eq!((refused.reason(), refused.outcome()), (Why::RateLimited, api::Outcome::NotExecuted));
    stream.device.release(5);
    for _ in 1..=5 {
        assert!(matches!(stream.answer().await.result, Some(StreamResult::Response(_))));
    }
    stream.call(7, "echo").await;
    assert_eq!(
        stream.response().await.payload,
        "7",
        "call should be admitted once earlier calls have finished"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_replies_are_dropped_and_reported_as_executed() {
    const CALLS: usize = 200;
    let mut stream = TestStream::with(&SMALL_BUDGET).await;
    for tag in 0..CALLS as u64 {
        stream.call(tag, "blob").await;
    }
    stream.device.holds(CALLS).await;
    stream.device.release(CALLS);
    stream.device.holds(0).await;
    // This reply is sent last. Once it arrives, the node has buffered all earlier replies, which
    // the caller has not read.
    let echo = InvokeRequest { group: "sign".into(), action: "echo".into(), ..InvokeRequest::default() };
    InvokeServiceClient::new(stream.node.api().await).invoke(echo).await.expect("call should succeed");
    let mut answered = 0;
    for _ in 0..CALLS {
        match stream.answer().await.result {
            Some(StreamResult::Response(response)) => {
                assert_eq!(response.payload.len(), BLOB_BYTES);
                answered += 1;
            }
            Some(StreamResult::Failure(failure)) => {
                assert_eq!((failure.reason(), failure.outcome()), (Why::ReplyLost, api::Outcome::Executed));
            }
            None => panic!("response has no result"),
        }
    }
    assert!((8..CALLS).contains(&answered), "unexpected number of delivered replies: {answered} of {CALLS}");
}
