//! Records the end of each session in the metrics and the device log.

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
    history::device_log::{EndReason, SessionEnd},
    sessions::{live_device::LiveSession, status::SessionStatus},
};

impl<R: Registrar> SessionTable<R> {
    /// Records the end of a local session.
    pub(super) fn has_ended(&self, live: &LiveSession, code: CloseCode) {
        self.context.metrics.closed(code);
        let end = SessionEnd {
            at: Instant::now(),
            reason: reason(&live.status, code),
            node: self.registry.node(),
            epoch: live.epoch,
            remote_addr: live.connection.remote_addr.clone(),
        };
        self.context.device_log.ended(&live.key, end);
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

fn reason(session: &SessionStatus, code: CloseCode) -> EndReason {
    match code {
        CloseCode::Unspecified if session.has_left() => EndReason::Left,
        // The resume window expired, so report why the connection was lost.
        CloseCode::Unspecified => match session.lost_by() {
            CloseCode::Heartbeat => EndReason::Silent,
            CloseCode::TooSlow => EndReason::TooSlow,
            _ => EndReason::ConnectionLost,
        },
        CloseCode::Heartbeat => EndReason::Silent,
        CloseCode::TooSlow => EndReason::TooSlow,
        CloseCode::GoingAway => EndReason::NodeStopped,
        CloseCode::Superseded => EndReason::Superseded,
        CloseCode::Disconnected => EndReason::Operator,
        CloseCode::Unauthenticated | CloseCode::Forbidden => EndReason::Forbidden,
        CloseCode::ProtocolError | CloseCode::Version | CloseCode::Invalid | CloseCode::TooLarge => {
            EndReason::ProtocolError
        }
        CloseCode::Unavailable | CloseCode::Overloaded => EndReason::ConnectionLost,
    }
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
