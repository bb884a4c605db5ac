//! Reports the start and the end of each session and connection: to the log, the device log and the
//! registry.

use rollcall_proto::device::CloseCode;
use rollcall_registry::{
    Registrar,
    model::session_end::{EndReason, Ending},
};
use tokio::time::Instant;

use super::{SessionTable, entries::SessionEntry};
use crate::{
    history::device_log::PastConnection,
    sessions::{live_device::LiveSession, status::SessionStatus},
};

/// The log target of the lines for the start and the end of a session.
pub const SESSION_LOG: &str = "rollcall::sessions";

impl<R: Registrar> SessionTable<R> {
    /// Records that the connection of `live` was closed with `code`.
    pub(super) fn connection_closed(&self, live: &LiveSession, code: CloseCode) {
        self.connection_ended(live, reason(&live.status, code));
    }

    /// Records that the session `previous` was resumed while its old connection still seemed open.
    pub(super) fn connection_replaced(&self, previous: &LiveSession) {
        self.connection_ended(previous, or_credential_ended(&previous.status, EndReason::Reconnected));
    }

    fn connection_ended(&self, live: &LiveSession, reason: EndReason) {
        let connection = PastConnection {
            since: live.since,
            until: Instant::now(),
            reason,
            epoch: live.epoch,
            remote_addr: live.connection.remote_addr.as_ref().into(),
        };
        self.context.device_log.connection_ended(&live.key, connection);
    }
}

pub(super) fn log_start(live: &LiveSession) {
    tracing::info!(
        target: SESSION_LOG,
        namespace = live.key.namespace.as_str(),
        device = live.key.device.as_str(),
        epoch = live.epoch.0,
        remote_addr = &*live.connection.remote_addr,
        agent = live.own.agent.as_str(),
        "session started"
    );
}

/// Logs that the session of `entry` ends with `code`, and returns the details for its record.
pub(super) fn log_end(entry: &SessionEntry, live: &LiveSession, code: CloseCode) -> Ending {
    // If a device returns with a new session, the loss of its connection has ended the previous one.
    let has_returned = matches!(entry, SessionEntry::Resumable(_)) && code == CloseCode::Superseded;
    let reason = reason(&live.status, if has_returned { CloseCode::Unspecified } else { code });
    let last_seen = live.status.last_seen();
    tracing::info!(
        target: SESSION_LOG,
        namespace = live.key.namespace.as_str(),
        device = live.key.device.as_str(),
        epoch = live.epoch.0,
        remote_addr = &*live.connection.remote_addr,
        reason = reason.name(),
        last_seen_unix_ms = last_seen.0,
        "session ended"
    );
    Ending { reason, last_seen }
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
        CloseCode::Superseded if session.has_reconnected() => EndReason::Reconnected,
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
