//! The size limit of a reply's media type and metadata.

use rollcall_proto::device::{self, attach_request::Frame as Up};
use rollcall_router::{Outcome, Reason, limits::REPLY_HEADERS_BYTES};

use crate::testbed::{
    Cluster,
    agent::Agent,
    call_to,
    pending_call::{failure, invoke, reply},
};

async fn reply_with_headers(agent: &mut Agent, bytes: usize) {
    let device::Call { tag, token, epoch, .. } = agent.next_call().await;
    let result = device::Result { tag, token, epoch, content_type: "x".repeat(bytes), ..Default::default() };
    let _ = agent.send(1, Up::Result(result.into())).await;
}

#[tokio::test]
async fn oversized_reply_headers_fail_only_that_call() {
    let cluster = Cluster::start(2).await;
    let mut agent = Agent::attached(cluster.router(2), "d", 4).await;
    let call = invoke(cluster.router(1), call_to("d"));
    reply_with_headers(&mut agent, REPLY_HEADERS_BYTES + 1).await;
    let failed = failure(call).await;
    assert_eq!((failed.reason, failed.outcome), (Reason::PayloadTooLarge, Outcome::Executed));
    let call = invoke(cluster.router(1), call_to("d"));
    reply_with_headers(&mut agent, REPLY_HEADERS_BYTES).await;
    assert_eq!(reply(call).await.headers.content_type().len(), REPLY_HEADERS_BYTES);
}
