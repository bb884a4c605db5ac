//! An in-process caller can observe when the handler of its call starts.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use rollcall_proto::device::{self, attach_request::Frame as Up};
use rollcall_router::{Call, HandlerStart};
use tokio::time::timeout;

use crate::testbed::{
    Cluster,
    agent::Agent,
    call_to,
    pending_call::{invoke, reply},
};

async fn is_reported(start: &HandlerStart) -> bool {
    timeout(Duration::from_millis(50), start.reported()).await.is_ok()
}

#[tokio::test]
async fn handler_start_is_reported_after_started_frame() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::attached(cluster.router(1), "d", 4).await;
    for (idempotent, request_id) in [(false, "plain"), (true, "idempotent")] {
        let start = Arc::new(HandlerStart::default());
        let handler_start = Some(Arc::clone(&start));
        let call = Call { idempotent, request_id: request_id.into(), handler_start, ..call_to("d") };
        let pending = invoke(cluster.router(1), call);
        let received = agent.next_call().await;
        assert!(
            received.report_start && !is_reported(&start).await,
            "{request_id}: start should be requested but not yet reported"
        );
        let _ = agent.send(1, Up::Started(device::Started { tag: received.tag })).await;
        assert!(
            is_reported(&start).await && is_reported(&start).await,
            "{request_id}: start should be reported on every check"
        );
        agent.answer(1, &received, Bytes::new()).await;
        reply(pending).await;
    }
}

#[tokio::test]
async fn start_report_is_opt_in_and_unsolicited_ones_are_ignored() {
    let cluster = Cluster::start(1).await;
    let mut agent = Agent::attached(cluster.router(1), "d", 4).await;
    let pending = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    assert!(!received.report_start);
    for tag in [received.tag, received.tag + 1, 0] {
        assert!(agent.send(1, Up::Started(device::Started { tag })).await.is_continue());
    }
    agent.answer(1, &received, Bytes::new()).await;
    reply(pending).await;
}
