//! `GetDeviceStatus`: merges all nodes' reports of a device's session, its recent connections and its
//! recent failed calls.

use std::{
    cmp::Reverse,
    time::{Duration, SystemTime},
};

use prost_types::Timestamp;
use rollcall_proto::{
    api::{
        Device, DeviceHealth, FailedCall, GetDeviceStatusResponse, PastConnection, SessionEnd, SessionState,
        SessionStatus, UnansweredNode,
    },
    peer::{DescribeDeviceRequest, DescribeDeviceResponse},
};
use rollcall_registry::{Registrar, Registry, clock::wall_clock, model::ids::DeviceKey};
use rollcall_router::{
    Router, SessionReport,
    limits::{FAILED_CALLS, PAST_CONNECTIONS},
};
use tokio::time::Instant;

use crate::{
    access::{CallScope, Identity},
    api::{
        error::status,
        grpc::{consistency::cluster_id, peer::other_nodes::OtherNodes},
    },
    telemetry::CallStats,
};

/// The most by which the router and the call statistics may differ on when a call ended.
const SAME_CALL: Duration = Duration::from_secs(1);

/// Collects the status of `device`, which `caller` must already be authorized to read.
pub(crate) async fn gather(
    cluster: &Registry,
    router: &Router<Registry>,
    calls: &CallStats,
    others: &OtherNodes,
    caller: &Identity,
    device: Device,
) -> GetDeviceStatusResponse {
    let (namespace, device_id) = (device.namespace.clone(), device.device_id.clone());
    let key = DeviceKey::new(&namespace, &device_id);
    let question = DescribeDeviceRequest { namespace, device_id };
    let answers =
        others.ask(&question, |mut node, asked| async move { node.describe_device(asked).await }).await;
    let (mut known, mut unanswered) = (vec![describe(cluster, router, calls, &key)], Vec::new());
    let clock = wall_clock();
    for answer in answers {
        match answer.answer {
            Ok(answer) => known.push(on_local_clock(answer, clock)),
            Err(problem) => unanswered.push(UnansweredNode { node: answer.node.to_string(), problem }),
        }
    }
    let mut connections: Vec<_> =
        known.iter_mut().flat_map(|it| std::mem::take(&mut it.connections)).collect();
    let last_end = device.last_disconnect.clone().map(|end| {
        let mut seen = connections.iter().filter_map(|it| it.end.as_ref()).filter(|it| it.epoch == end.epoch);
        match seen.next().map(|it| it.remote_addr.clone()) {
            Some(remote_addr) => SessionEnd { remote_addr, ..end },
            None => {
                // Its node has gone down or restarted since.
                connections.push(PastConnection { connect_time: None, end: Some(end.clone()) });
                end
            }
        }
    });
    connections
        .sort_by_key(|it| Reverse(it.end.as_ref().and_then(|end| end.time).map(|at| (at.seconds, at.nanos))));
    connections.truncate(PAST_CONNECTIONS);
    let mut failed_calls: Vec<_> =
        known.iter_mut().flat_map(|it| std::mem::take(&mut it.failed_calls)).collect();
    failed_calls.sort_by_key(|call| Reverse(call.time.map(|time| (time.seconds, time.nanos))));
    failed_calls.truncate(FAILED_CALLS);
    for call in &mut failed_calls {
        call.namespace = key.namespace.to_string();
        redact_for(caller, call);
    }
    let session = known.into_iter().filter_map(|known| known.session).max_by_key(|session| session.epoch);
    let device = match &session {
        Some(session) if device.session.is_some() => Device {
            health: health(session).into(),
            remote_addr: session.remote_addr.clone(),
            last_seen_time: session.heard_time,
            ..device
        },
        Some(_) | None => device,
    };
    GetDeviceStatusResponse {
        session,
        connections,
        last_end,
        failed_calls,
        takeovers: router.takeovers(&key),
        unanswered,
        clock: Some(clock.into()),
        index: cluster.view().applied_index().0,
        cluster_id: cluster_id(cluster),
        device: Some(device),
    }
}

/// Returns the health of a device with a session.
pub(super) fn health(session: &SessionStatus) -> DeviceHealth {
    match session.state() {
        SessionState::Unspecified => DeviceHealth::Unspecified,
        SessionState::Ready if !session.failing_action.is_empty() => DeviceHealth::Failing,
        SessionState::Ready if session.running >= session.capacity || session.waiting > 0 => {
            DeviceHealth::Busy
        }
        SessionState::Ready => DeviceHealth::Ready,
        SessionState::Ejected => DeviceHealth::Ejected,
        SessionState::Silent => DeviceHealth::Silent,
        SessionState::Detached => DeviceHealth::Detached,
        SessionState::Unsubscribed => DeviceHealth::Unsubscribed,
    }
}

/// Redacts the request ID and error message unless `caller` may make the same call.
pub(in crate::api::grpc) fn redact_for(caller: &Identity, call: &mut FailedCall) {
    let device = call.failure.as_ref().map(|failure| failure.device_id.as_str()).filter(|id| !id.is_empty());
    let scope = CallScope { namespace: &call.namespace, group: &call.group, action: &call.action, device };
    if !caller.may_invoke(&scope) {
        call.request_id.clear();
        if let Some(failure) = &mut call.failure {
            failure.message.clear();
        }
    }
}

/// Returns this node's local state for `device`.
pub(crate) fn describe(
    cluster: &Registry,
    router: &Router<Registry>,
    calls: &CallStats,
    device: &DeviceKey,
) -> DescribeDeviceResponse {
    let (now, clock, name) = (Instant::now(), wall_clock(), cluster.status().name);
    let at = |then: Instant| clock.checked_sub(now.saturating_duration_since(then)).map(Timestamp::from);
    let connections = router.past_connections(device).into_iter().map(|past| PastConnection {
        connect_time: at(past.since),
        end: Some(SessionEnd {
            time: at(past.until),
            reason: past.reason.to_proto() as i32,
            message: past.reason.describe().to_owned(),
            node: name.clone(),
            epoch: past.epoch.0,
            remote_addr: past.remote_addr.to_string(),
            last_seen_time: None,
        }),
    });
    // The router does not know callers, so they are taken from the call statistics.
    let mut recent = calls.recent_failures();
    recent.retain(|it| it.names().namespace == device.namespace && it.names().device_id == device.device);
    let caller = |request_id: &str, at: Instant| {
        // Callers may reuse a request ID.
        let distance = |other: Instant| other.max(at) - other.min(at);
        let same = recent.iter().filter(|it| it.request_id == request_id && distance(it.at) < SAME_CALL);
        same.min_by_key(|it| distance(it.at)).map(|it| it.names().caller.label().into_owned())
    };
    let failed_calls = router.failed_calls(device).into_iter().map(|call| FailedCall {
        caller: caller(&call.request_id, call.at).unwrap_or_default(),
        time: at(call.at),
        group: call.group.to_string(),
        action: call.action.to_string(),
        request_id: call.request_id.to_string(),
        took: call.took.try_into().ok(),
        node: name.clone(),
        failure: Some(status::to_proto(call.failure)),
        ..FailedCall::default()
    });
    DescribeDeviceResponse {
        connections: connections.collect(),
        failed_calls: failed_calls.collect(),
        session: router.session(device).map(|session| session_status(session, &name, clock)),
        clock: Some(clock.into()),
    }
}

pub(super) fn session_status(session: SessionReport, node: &str, clock: SystemTime) -> SessionStatus {
    let state = match session.state {
        rollcall_router::SessionState::Ready => SessionState::Ready,
        rollcall_router::SessionState::Ejected => SessionState::Ejected,
        rollcall_router::SessionState::Silent => SessionState::Silent,
        rollcall_router::SessionState::Detached => SessionState::Detached,
        rollcall_router::SessionState::Unsubscribed => SessionState::Unsubscribed,
    };
    SessionStatus {
        node: node.to_owned(),
        epoch: session.epoch.0,
        remote_addr: session.remote_addr.to_string(),
        state: state as i32,
        connect_time: clock.checked_sub(session.connected_for).map(Timestamp::from),
        heard_time: clock.checked_sub(session.silent_for).map(Timestamp::from),
        running: session.running,
        waiting: session.waiting,
        capacity: session.capacity,
        heartbeat_interval: session.heartbeat.try_into().ok().filter(|_| !session.heartbeat.is_zero()),
        transport: session.transport.name().to_owned(),
        failing_action: session.failing.map(|failing| failing.action.into()).unwrap_or_default(),
    }
}

/// Translates `time` from the clock of a node that responded at `theirs` to the local clock, which
/// removes clock skew.
pub(in crate::api::grpc) fn to_local_clock(
    time: &mut Option<Timestamp>,
    theirs: Option<Timestamp>,
    ours: SystemTime,
) {
    let Some(theirs) = theirs.and_then(|clock| SystemTime::try_from(clock).ok()) else { return };
    let then = time.take().and_then(|time| SystemTime::try_from(time).ok());
    let age = then.map(|then| theirs.duration_since(then).unwrap_or_default());
    *time = age.and_then(|age| ours.checked_sub(age)).map(Timestamp::from);
}

/// Translates all timestamps in another node's response to the local clock.
fn on_local_clock(mut answer: DescribeDeviceResponse, ours: SystemTime) -> DescribeDeviceResponse {
    let theirs = answer.clock;
    let moved = |time: &mut Option<Timestamp>| to_local_clock(time, theirs, ours);
    for connection in &mut answer.connections {
        moved(&mut connection.connect_time);
        connection.end.iter_mut().for_each(|end| moved(&mut end.time));
    }
    if let Some(session) = &mut answer.session {
        moved(&mut session.connect_time);
        moved(&mut session.heard_time);
    }
    answer.failed_calls.iter_mut().for_each(|call| moved(&mut call.time));
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_corrected_for_holder_clock_skew() {
        let (ours, hour) =
            (SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000), Duration::from_secs(3_600));
        let theirs = ours + hour;
        let at = |age| Some(Timestamp::from(theirs - Duration::from_secs(age)));
        let session = SessionStatus { connect_time: at(60), heard_time: at(1), ..SessionStatus::default() };
        let answer = DescribeDeviceResponse {
            session: Some(session),
            clock: Some(theirs.into()),
            ..DescribeDeviceResponse::default()
        };
        let session = on_local_clock(answer, ours).session.unwrap();
        assert_eq!(session.connect_time, Some((ours - Duration::from_secs(60)).into()));
        assert_eq!(session.heard_time, Some((ours - Duration::from_secs(1)).into()));
    }

    #[test]
    fn failure_details_require_call_permission() {
        let failure = status::to_proto(rollcall_router::Failure::not_executed(
            rollcall_router::Reason::DeviceError,
            "a secret",
        ));
        let call = FailedCall { request_id: "r-1".into(), failure: Some(failure), ..FailedCall::default() };
        let seen_by = |caller: &Identity| {
            let mut call = call.clone();
            redact_for(caller, &mut call);
            (call.request_id, call.failure.unwrap().message)
        };
        assert_eq!(seen_by(&Identity::everybody()), ("r-1".to_owned(), "a secret".to_owned()));
        let nobody = Identity::of(&http::Extensions::new());
        assert_eq!(seen_by(&nobody), Default::default());
    }
}
