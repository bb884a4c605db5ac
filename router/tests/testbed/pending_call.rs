//! Helpers for calls that run in background tasks.

use std::time::Duration;

use bytes::Bytes;
use rollcall_router::{Call, Failure, Reason, Reply, Router, Stage};
use tokio::task::JoinHandle;

use super::{call_within, registrar::FakeRegistrar};

/// A handle to a call in flight.
pub(crate) type PendingCall = JoinHandle<Result<Reply, Failure>>;

/// Starts `call` in a background task.
pub(crate) fn invoke(router: &Router<FakeRegistrar>, call: Call) -> PendingCall {
    let router = router.clone();
    tokio::spawn(async move { router.invoke(call).await })
}

/// Awaits `call` and returns its failure. Panics if it succeeds.
pub(crate) async fn failure(call: PendingCall) -> Failure {
    call.await.expect("call task should not panic").expect_err("call should fail")
}

/// Awaits `call` and returns its reply. Panics if it fails.
pub(crate) async fn reply(call: PendingCall) -> Reply {
    call.await.expect("call task should not panic").expect("call should succeed")
}

/// Calls `device` until a call times out at `stage`. Returns that call's unique payload and its
/// failure.
///
/// On a loaded machine, a call may time out before it reaches `stage`, or the holder's report of
/// the stage may arrive too late. Each attempt therefore has a longer timeout than the last.
pub(crate) async fn late_at(
    stage: Stage,
    device: &str,
    mut make: impl AsyncFnMut(Call) -> Failure,
) -> (Bytes, Failure) {
    for attempt in 1..=30 {
        let payload = Bytes::from(attempt.to_string());
        let call = call_within(device, attempt * Duration::from_millis(100));
        let late = make(Call { payload: payload.clone(), ..call }).await;
        assert_eq!(late.reason, Reason::Deadline, "{late:?}");
        if late.stage == Some(stage) {
            return (payload, late);
        }
    }
    panic!("no call timed out at stage {stage:?}");
}
