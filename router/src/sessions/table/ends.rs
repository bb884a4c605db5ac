//! Records the end of each session and connection in the metrics and the device log.

use compact_str::CompactString;
use rollcall_proto::device::CloseCode;
use rollcall_registry::{
    Registrar,
    model::{
        event::{CloseCause, SessionRef},
        ids::DeviceKey,
    },
};
use tokio::time::Instant;

use super::SessionTable;
use crate::{
    history::device_log::{EndReason, PastConnection, SessionEnd},
    sessions::{live_device::LiveSession, status::SessionStatus},
};

impl<R: Registrar> SessionTable<R> {
    /// Records the end of a local session.
    pub(super) fn has_ended(&self, live: &LiveSession, code: CloseCode) {
        self.context.metrics.closed(code);
        self.context.device_log.ended(&live.key, self.end(live, reason(&live.status, code)));
    }

    /// Records that the connection of `live` was closed with `code`.
    pub(super) fn connection_closed(&self, live: &LiveSession, code: CloseCode) {
        self.connection_ended(live, reason(&live.status, code));
    }

    /// Records that the session `previous` was resumed while its old connection still seemed open.
    pub(super) fn connection_replaced(&self, previous: &LiveSession) {
        self.connection_ended(previous, or_credential_ended(&previous.status, EndReason::Reconnected));
    }

    fn connection_ended(&self, live: &LiveSession, reason: EndReason) {
        let connection = PastConnection { since: live.since, end: self.end(live, reason) };
        self.context.device_log.connection_ended(&live.key, connection);
    }

    fn end(&self, live: &LiveSession, reason: EndReason) -> SessionEnd {
        SessionEnd {
            at: Instant::now(),
            reason,
            node: self.registry.node(),
            epoch: live.epoch,
            remote_addr: live.connection.remote_addr.clone(),
        }
    }

    /// Records that an applied Raft entry closed a session, which may have been on any node.
    pub(crate) fn closed_in_log(&self, device: &DeviceKey, session: &SessionRef, cause: CloseCause) {
        if !self.registry.lease_held() {
            // Record no end, because its time is unknown. A node without a lease is starting or was
            // partitioned, and may be replaying old entries.
            return self.context.device_log.ended_unseen(device);
        }
        let reason = match cause {
            CloseCause::Asked if self.registry.view().is_draining(session.node) => EndReason::NodeStopped,
            CloseCause::Asked | CloseCause::NodeLost => EndReason::Closed,
            CloseCause::Disabled => EndReason::Forbidden,
            CloseCause::Deleted => EndReason::Deleted,
        };
        let (at, remote_addr) = (Instant::now(), CompactString::default());
        let end = SessionEnd { at, reason, node: session.node, epoch: session.epoch, remote_addr };
        self.context.device_log.ended(device, end);
    }
}

/// Replaces `reason` if it is only a consequence of the end of the connection's credential, after
/// which the node asks the agent to reconnect and then drops the connection.
fn or_credential_ended(session: &SessionStatus, reason: EndReason) -> EndReason {
    let is_consequence = matches!(
        reason,
        EndReason::Left
            | EndReason::SentAway
            | EndReason::ConnectionLost
            | EndReason::Superseded
            | EndReason::Reconnected
    );
    session.credential_end().filter(|_| is_consequence).map_or(reason, EndReason::CredentialEnded)
}

fn reason(session: &SessionStatus, code: CloseCode) -> EndReason {
    let reason = match code {
        CloseCode::Unspecified if session.has_left() => EndReason::Left,
        // The resume window expired, so report why the connection was lost.
        CloseCode::Unspecified => match session.lost_by() {
            CloseCode::Heartbeat => EndReason::Silent,
            CloseCode::TooSlow => EndReason::TooSlow,
            _ => EndReason::ConnectionLost,
        },
        CloseCode::Heartbeat => EndReason::Silent,
        CloseCode::TooSlow => EndReason::TooSlow,
        CloseCode::GoingAway if session.has_left() => EndReason::SentAway,
        CloseCode::GoingAway => EndReason::NodeStopped,
        CloseCode::Superseded => EndReason::Superseded,
        CloseCode::Disconnected => EndReason::Operator,
        CloseCode::Unauthenticated | CloseCode::Forbidden => EndReason::Forbidden,
        CloseCode::ProtocolError | CloseCode::Version | CloseCode::Invalid | CloseCode::TooLarge => {
            EndReason::ProtocolError
        }
        CloseCode::Unavailable | CloseCode::Overloaded => EndReason::ConnectionLost,
    };
    or_credential_ended(session, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_session_reports_reason_for_connection_loss() {
        let session = SessionStatus::default();
        assert_eq!(reason(&session, CloseCode::Unspecified), EndReason::ConnectionLost);
        session.lose(CloseCode::Heartbeat);
        assert_eq!(reason(&session, CloseCode::Unspecified), EndReason::Silent);
        assert_eq!(reason(&session, CloseCode::Disconnected), EndReason::Operator);
        session.leave();
        assert_eq!(reason(&session, CloseCode::Unspecified), EndReason::Left);
    }
}
