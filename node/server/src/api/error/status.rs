//! Maps typed errors to gRPC codes and reasons. All such mappings live in this module.

use rollcall_registry::{
    AdminError, ChangeError, MembershipError, ReadError, Refusal as MembershipRefusal, WatchError,
    backup::SaveError,
    model::{
        ids::Etag,
        refusal::{ChangeRefusal, RecordRefusal},
    },
};
use rollcall_router::{CredentialEnd, Failure, Outcome, Reason};
use rollcall_transport::KEY_REVOKED;
use tonic::{Code, Status, metadata::MetadataValue};

use super::refusal::{ErrorKind, Refusal};
pub use crate::messages::{code, code_name, name_of_end, to_proto};
use crate::{
    access::AccessDenied,
    calls::{CallError, InvalidField},
    limits::{BACKUP_RETRY_AFTER, MIN_KEYS_RETRY},
    messages,
};

/// Error kinds of requests other than calls. `Invoke` never returns them.
pub mod kind {
    use tonic::Code;

    use super::ErrorKind;

    const fn kind(code: Code, reason: &'static str) -> ErrorKind {
        ErrorKind { code, reason }
    }

    /// A watch cannot resume from its cursor. The client must list again.
    pub const CURSOR_TOO_OLD: ErrorKind = kind(Code::OutOfRange, "CURSOR_TOO_OLD");
    /// This node has not yet applied the requested log index.
    pub const REPLICA_BEHIND: ErrorKind = kind(Code::Unavailable, "REPLICA_BEHIND");
    /// The change was committed, but this node has not yet applied it.
    pub const CHANGE_NOT_APPLIED: ErrorKind = kind(Code::Aborted, "REPLICA_BEHIND");
    /// The request must be sent to the node given in the `node` and `api_addr` metadata.
    pub const OTHER_NODE: ErrorKind = kind(Code::FailedPrecondition, "OTHER_NODE");
    /// The request is addressed to a node that does not exist.
    pub const NO_SUCH_OTHER_NODE: ErrorKind = kind(Code::NotFound, "OTHER_NODE");
    /// The session's epoch differs from the requested one. The `epoch` metadata has the current
    /// value.
    pub const EPOCH_MISMATCH: ErrorKind = kind(Code::FailedPrecondition, "EPOCH_MISMATCH");
    /// No node has the given name.
    pub const UNKNOWN_NODE: ErrorKind = kind(Code::NotFound, "UNKNOWN_NODE");
    /// The change would remove the last voter.
    pub const LAST_VOTER: ErrorKind = kind(Code::FailedPrecondition, "LAST_VOTER");
    /// The remaining reachable voters would not form a quorum.
    pub const QUORUM_AT_RISK: ErrorKind = kind(Code::FailedPrecondition, "QUORUM_AT_RISK");
    /// Another membership change is in progress.
    pub const CHANGE_IN_PROGRESS: ErrorKind = kind(Code::Aborted, "CHANGE_IN_PROGRESS");
    /// The cluster already has the configured number of voters.
    pub const VOTERS_COMPLETE: ErrorKind = kind(Code::FailedPrecondition, "VOTERS_COMPLETE");
    /// The learner has not caught up with the leader's log.
    pub const NOT_CAUGHT_UP: ErrorKind = kind(Code::FailedPrecondition, "NOT_CAUGHT_UP");
    /// The node is not a voter.
    pub const NOT_A_VOTER: ErrorKind = kind(Code::FailedPrecondition, "NOT_A_VOTER");
    /// The leader cannot reach the node.
    pub const NOT_REACHABLE: ErrorKind = kind(Code::FailedPrecondition, "NOT_REACHABLE");
    /// No other voter can take over leadership.
    pub const NO_OTHER_VOTER: ErrorKind = kind(Code::FailedPrecondition, "NO_OTHER_VOTER");
    /// The change may or may not have been applied. Retrying completes it.
    pub const OUTCOME_UNKNOWN: ErrorKind = kind(Code::Aborted, "OUTCOME_UNKNOWN");
    /// The device is not in the registry.
    pub const UNKNOWN_DEVICE: ErrorKind = kind(Code::NotFound, "NO_DEVICE");
    /// The device has a session, so there is no absence to dismiss.
    pub const DEVICE_CONNECTED: ErrorKind = kind(Code::FailedPrecondition, "DEVICE_CONNECTED");
    /// The device already has a record. The `etag` metadata has its version.
    pub const DEVICE_EXISTS: ErrorKind = kind(Code::AlreadyExists, "DEVICE_EXISTS");
    /// The record's etag differs from the requested one. The `etag` metadata has the current value.
    ///
    /// The code is `ABORTED`, following AIP-154: the client must repeat its read-modify-write
    /// cycle, since retrying the same request cannot succeed.
    pub const ETAG_MISMATCH: ErrorKind = kind(Code::Aborted, "ETAG_MISMATCH");
    /// The device moved to another group between authorization and the change.
    pub const GROUPS_CHANGED: ErrorKind = kind(Code::Aborted, "GROUPS_CHANGED");
    /// The limit on the number of group policies has been reached.
    pub const TOO_MANY_GROUP_POLICIES: ErrorKind = kind(Code::ResourceExhausted, "TOO_MANY_GROUP_POLICIES");
    /// The change requires a higher feature level than the cluster's. The `needed` and
    /// `feature_level` metadata have the two levels.
    pub const FEATURE_LEVEL_TOO_LOW: ErrorKind = kind(Code::FailedPrecondition, "FEATURE_LEVEL_TOO_LOW");
    /// The node runs without access control, so stored rules and enrolment would have no effect.
    pub const ACCESS_IS_OPEN: ErrorKind = kind(Code::FailedPrecondition, "ACCESS_IS_OPEN");
    /// A change of access is stored, but a running node has not confirmed that it enforces it.
    pub const NOT_CONFIRMED: ErrorKind = kind(Code::Aborted, "NOT_CONFIRMED");
    /// No static token has the given name.
    pub const UNKNOWN_TOKEN: ErrorKind = kind(Code::NotFound, "UNKNOWN_TOKEN");
    /// A static token already has the given name.
    pub const TOKEN_EXISTS: ErrorKind = kind(Code::AlreadyExists, "TOKEN_EXISTS");
    /// The limit on stored tokens has been reached.
    pub const TOO_MANY_TOKENS: ErrorKind = kind(Code::ResourceExhausted, "TOO_MANY_TOKENS");
    /// The limit on device keys or on enrolment tokens has been reached.
    pub const TOO_MANY_ENROLMENTS: ErrorKind = kind(Code::ResourceExhausted, "TOO_MANY_ENROLMENTS");
    /// The device has no key, or the enrolment token does not exist.
    pub const NOT_ENROLLED: ErrorKind = kind(Code::NotFound, "NOT_ENROLLED");
    /// The device command does not exist or has been deleted.
    pub const UNKNOWN_COMMAND: ErrorKind = kind(Code::NotFound, "UNKNOWN_COMMAND");
    /// The rollout does not exist or has been deleted.
    pub const UNKNOWN_ROLLOUT: ErrorKind = kind(Code::NotFound, "UNKNOWN_ROLLOUT");
    /// The rollout is cancelled or has expired, so it cannot continue.
    pub const ROLLOUT_ENDED: ErrorKind = kind(Code::FailedPrecondition, "ROLLOUT_ENDED");
    /// An unfinished rollout would undo the command.
    pub const ROLLOUT_UNFINISHED: ErrorKind = kind(Code::FailedPrecondition, "ROLLOUT_UNFINISHED");
    /// The limit on pending device commands has been reached, for the device or for the cluster.
    pub const TOO_MANY_COMMANDS: ErrorKind = kind(Code::ResourceExhausted, "TOO_MANY_COMMANDS");
    /// The data directory is not writable.
    pub const DATA_DIR: ErrorKind = kind(Code::FailedPrecondition, "DATA_DIR");
    /// A health check named an unknown service.
    pub const UNKNOWN_SERVICE: ErrorKind = kind(Code::NotFound, "UNKNOWN_SERVICE");
    /// Node shutdown ended a call stream. Calls without a result may have been executed.
    pub const STREAM_CUT: ErrorKind = kind(Code::Unavailable, "SHUTTING_DOWN");
    /// A device's credential is no longer valid. The device must attach again with a new one.
    pub const DEVICE_CREDENTIAL_ENDED: ErrorKind = kind(Code::Unavailable, "UNAUTHENTICATED");
}

/// Converts the failure of a call to a gRPC status.
pub fn of_failure(failure: &Failure) -> Status {
    Refusal::from(failure).into()
}

impl Refusal {
    /// Creates an error from one of the reasons that `Invoke` can return.
    pub fn of_reason(reason: Reason, outcome: Outcome, message: impl Into<String>) -> Self {
        Self::new(ErrorKind { code: code(reason, outcome), reason: reason.as_str() }, message)
    }

    /// Creates an error whose `outcome` metadata reports that the request was not executed.
    pub fn not_executed(reason: Reason, message: impl Into<String>) -> Self {
        let outcome = Outcome::NotExecuted;
        Self::of_reason(reason, outcome, message).with("outcome", outcome.as_str())
    }

    /// Creates the error for a method or compression that this node does not implement.
    pub fn unimplemented(message: impl Into<String>) -> Self {
        let kind = ErrorKind { code: Code::Unimplemented, reason: Reason::InvalidArgument.as_str() };
        Self::new(kind, message).with("outcome", Outcome::NotExecuted.as_str())
    }

    /// Creates the error for a device that is not in the registry.
    pub fn unknown_device(device_id: &str) -> Self {
        let message = format!("device {device_id} not found in the registry");
        Self::new(kind::UNKNOWN_DEVICE, message).with("device_id", device_id)
    }

    /// Creates the error for a device command that does not exist.
    pub fn unknown_command(command_id: &str) -> Self {
        let message =
            format!("command {command_id} not found: it does not exist, or has finished and been deleted");
        Self::new(kind::UNKNOWN_COMMAND, message).with("command_id", command_id)
    }

    /// Creates the error for storing access rules or enrolling a device on a node without
    /// access control.
    pub fn access_is_open() -> Self {
        let message = "access control is disabled on this node, so stored access rules, tokens and \
            device enrolment would have no effect: set `access` in its configuration";
        Self::new(kind::ACCESS_IS_OPEN, message)
    }

    /// Creates the error for a device that has no session.
    pub fn not_connected(device_id: &str) -> Self {
        let message = format!("device {device_id} is not connected");
        Self::of_reason(Reason::NotConnected, Outcome::NotExecuted, message).with("device_id", device_id)
    }

    /// Creates the error for a request whose epoch differs from the session's current `epoch`.
    pub fn epoch_mismatch(device_id: &str, epoch: u64) -> Self {
        Self::new(
            kind::EPOCH_MISMATCH,
            format!("epoch mismatch: the session of device {device_id} is at epoch {epoch}"),
        )
        .with("device_id", device_id)
        .with("epoch", epoch.to_string())
    }

    /// Converts the error of an administrative change, which may still have been applied.
    pub fn of_administration(device_id: &str, error: &AdminError) -> Self {
        let message = error.to_string();
        match error {
            AdminError::NoLeader { retry_after } => {
                Self::of_reason(Reason::NoLeader, Outcome::NotExecuted, message).retry_after(*retry_after)
            }
            AdminError::Unknown => Self::of_reason(Reason::NoLeader, Outcome::Unknown, message)
                .with("outcome", Outcome::Unknown.as_str()),
            AdminError::Behind(index) => Self::new(kind::CHANGE_NOT_APPLIED, message)
                .with("outcome", Outcome::Executed.as_str())
                .with("index", index.to_string()),
            AdminError::Record(RecordRefusal::Missing) => Self::unknown_device(device_id),
            AdminError::Record(RecordRefusal::Exists { etag }) => {
                Self::new(kind::DEVICE_EXISTS, message).with_record(device_id, *etag)
            }
            AdminError::Record(RecordRefusal::EtagMismatch { current }) => {
                Self::new(kind::ETAG_MISMATCH, message).with_record(device_id, *current)
            }
            AdminError::Record(RecordRefusal::GroupsChanged) => {
                Self::new(kind::GROUPS_CHANGED, message).with("outcome", Outcome::NotExecuted.as_str())
            }
            AdminError::AboveLevel { command, cluster } => Self::new(kind::FEATURE_LEVEL_TOO_LOW, message)
                .with("outcome", Outcome::NotExecuted.as_str())
                .with("needed", command.0.to_string())
                .with("feature_level", cluster.0.to_string()),
            AdminError::Refused(_) => Self::of_reason(Reason::Internal, Outcome::NotExecuted, message),
            AdminError::Stopping => Self::of_reason(Reason::ShuttingDown, Outcome::NotExecuted, message),
        }
    }

    fn with_record(self, device_id: &str, etag: Etag) -> Self {
        self.with("device_id", device_id).with("etag", messages::etag(etag))
    }

    /// Converts a status without `ErrorInfo`, which tonic returns when it rejects a message before
    /// it reaches a service.
    pub fn of_transport(status: &Status) -> Self {
        let reason = match status.code() {
            Code::OutOfRange => Reason::PayloadTooLarge,
            // tonic reports decoding errors as `Internal`.
            Code::Internal => Reason::InvalidArgument,
            Code::Cancelled => Reason::Cancelled,
            Code::DeadlineExceeded => Reason::Deadline,
            Code::Unimplemented if status.message().is_empty() => {
                return Self::unimplemented("this node does not implement the method");
            }
            Code::Unimplemented => return Self::unimplemented(status.message()),
            other => {
                let kind = ErrorKind { code: other, reason: Reason::Internal.as_str() };
                return Self::new(kind, status.message()).with("outcome", Outcome::NotExecuted.as_str());
            }
        };
        Self::not_executed(reason, status.message())
    }

    /// Converts the error of a session change.
    pub fn of_change(device_id: &str, error: &ChangeError) -> Self {
        let refusal = |reason| Self::of_reason(reason, Outcome::NotExecuted, error.to_string());
        match error {
            ChangeError::NoLeader { retry_after } => refusal(Reason::NoLeader).retry_after(*retry_after),
            ChangeError::Unknown { .. } => {
                Self::of_reason(Reason::NoLeader, Outcome::Unknown, error.to_string())
                    .with("outcome", Outcome::Unknown.as_str())
            }
            ChangeError::QueueFull { retry_after } => refusal(Reason::Overloaded).retry_after(*retry_after),
            ChangeError::Refused(ChangeRefusal::EpochMismatch { current }) if current.0 == 0 => {
                Self::not_connected(device_id)
            }
            ChangeError::Refused(
                ChangeRefusal::EpochMismatch { current: epoch } | ChangeRefusal::OlderAttach { newer: epoch },
            ) => Self::epoch_mismatch(device_id, epoch.0),
            ChangeError::Refused(ChangeRefusal::Disabled) => refusal(Reason::DeviceDisabled),
            // Only an attach can fail this way.
            ChangeError::Refused(ChangeRefusal::NotRegistered) => Self::unknown_device(device_id),
            ChangeError::TooLarge { .. } => refusal(Reason::InvalidArgument),
            ChangeError::Lapsed => refusal(Reason::HolderFenced),
            ChangeError::Stopping => refusal(Reason::ShuttingDown),
        }
    }
}

impl From<&Failure> for Refusal {
    fn from(failure: &Failure) -> Self {
        let mut refusal = Self::of_reason(failure.reason, failure.outcome, &*failure.message)
            .with("outcome", failure.outcome.as_str())
            .retry_after(failure.retry_after);
        let facts = [
            ("device_id", failure.device_id.as_deref()),
            ("node", failure.node.as_deref()),
            ("stage", failure.stage.map(|stage| stage.as_str())),
            ("rule", failure.rule()),
            ("error_code", failure.error_code()),
        ];
        for (key, value) in facts {
            if let Some(value) = value {
                refusal = refusal.with(key, value);
            }
        }
        refusal
    }
}

impl From<InvalidField> for Refusal {
    fn from(invalid: InvalidField) -> Self {
        Self::not_executed(invalid.reason(), invalid.to_string())
            .with("field", invalid.field.clone())
            .of_field(invalid)
    }
}

impl From<CallError> for Refusal {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Invalid(invalid) => invalid.into(),
            CallError::Failed(failure) => failure.as_ref().into(),
        }
    }
}

/// Returns the reason with which a denied request fails.
pub(crate) fn reason_of_denial(denied: AccessDenied) -> Reason {
    match denied {
        AccessDenied::IssuerUnavailable
        | AccessDenied::CredentialEnded(CredentialEnd::Unverifiable)
        | AccessDenied::DeviceCredentialEnded(CredentialEnd::Unverifiable) => Reason::IssuerUnavailable,
        AccessDenied::Unauthenticated
        | AccessDenied::KeyRevoked
        | AccessDenied::CredentialEnded(_)
        | AccessDenied::DeviceCredentialEnded(_) => Reason::Unauthenticated,
        AccessDenied::NotPermitted | AccessDenied::ForeignPage | AccessDenied::UnknownHost => {
            Reason::PermissionDenied
        }
        AccessDenied::StaleSession => Reason::StaleRoute,
        AccessDenied::TooManyConnections
        | AccessDenied::TooManyAnonymousRequests
        | AccessDenied::TooFast(_) => Reason::RateLimited,
    }
}

impl From<AccessDenied> for Refusal {
    fn from(denied: AccessDenied) -> Self {
        let (reason, message) = (reason_of_denial(denied), denied.to_string());
        match denied {
            AccessDenied::TooFast(pause) => Self::not_executed(reason, message).retry_after(pause),
            AccessDenied::IssuerUnavailable
            | AccessDenied::DeviceCredentialEnded(CredentialEnd::Unverifiable) => {
                Self::not_executed(reason, message).retry_after(MIN_KEYS_RETRY)
            }
            // The request may have been executed before the credential expired.
            AccessDenied::CredentialEnded(_) => Self::of_reason(reason, Outcome::Unknown, message),
            AccessDenied::DeviceCredentialEnded(_) => Self::new(kind::DEVICE_CREDENTIAL_ENDED, message),
            _ => Self::not_executed(reason, message),
        }
    }
}

impl From<MembershipError> for Refusal {
    fn from(error: MembershipError) -> Self {
        let message = error.to_string();
        match error {
            MembershipError::Refused { refusal, .. } => Self::new(of_membership(refusal), message),
            MembershipError::NoLeader => Self::of_reason(Reason::NoLeader, Outcome::NotExecuted, message),
            MembershipError::Unknown(_) => Self::new(kind::OUTCOME_UNKNOWN, message),
        }
    }
}

/// Returns the error kind for a membership change that the leader rejected.
fn of_membership(refusal: MembershipRefusal) -> ErrorKind {
    match refusal {
        MembershipRefusal::UnknownNode => kind::UNKNOWN_NODE,
        MembershipRefusal::ChangeInProgress => kind::CHANGE_IN_PROGRESS,
        MembershipRefusal::LastVoter => kind::LAST_VOTER,
        MembershipRefusal::QuorumAtRisk => kind::QUORUM_AT_RISK,
        MembershipRefusal::VotersComplete => kind::VOTERS_COMPLETE,
        MembershipRefusal::NotCaughtUp => kind::NOT_CAUGHT_UP,
        MembershipRefusal::NotAVoter => kind::NOT_A_VOTER,
        MembershipRefusal::NotReachable => kind::NOT_REACHABLE,
        MembershipRefusal::NoOtherVoter => kind::NO_OTHER_VOTER,
    }
}

impl From<SaveError> for Refusal {
    fn from(error: SaveError) -> Self {
        let message = error.to_string();
        let of_reason = |reason| Self::of_reason(reason, Outcome::NotExecuted, &message);
        match error {
            SaveError::NoCluster => of_reason(Reason::NoLeader),
            SaveError::Read(error) => Self::new(of_read(&error), message),
            SaveError::Busy => of_reason(Reason::Overloaded).retry_after(BACKUP_RETRY_AFTER),
            SaveError::Build(_) | SaveError::Snapshot(_) => of_reason(Reason::Internal),
        }
    }
}

impl From<ReadError> for Refusal {
    fn from(error: ReadError) -> Self {
        Self::new(of_read(&error), error.to_string())
    }
}

fn of_read(error: &ReadError) -> ErrorKind {
    match error {
        ReadError::NoLeader => ErrorKind {
            code: code(Reason::NoLeader, Outcome::NotExecuted),
            reason: Reason::NoLeader.as_str(),
        },
        ReadError::Behind { .. } => kind::REPLICA_BEHIND,
    }
}

impl From<WatchError> for Refusal {
    fn from(error: WatchError) -> Self {
        let message = error.to_string();
        match error {
            WatchError::TooOld { .. } | WatchError::OtherCluster => Self::new(kind::CURSOR_TOO_OLD, message),
            WatchError::Stopping => Self::of_reason(Reason::ShuttingDown, Outcome::NotExecuted, message),
        }
    }
}

impl From<InvalidField> for Status {
    fn from(invalid: InvalidField) -> Self {
        Refusal::from(invalid).into()
    }
}

impl From<CallError> for Status {
    fn from(error: CallError) -> Self {
        Refusal::from(error).into()
    }
}

impl From<AccessDenied> for Status {
    fn from(denied: AccessDenied) -> Self {
        let mut status = Self::from(Refusal::from(denied));
        if denied == AccessDenied::KeyRevoked {
            status.metadata_mut().insert(KEY_REVOKED, MetadataValue::from_static("true"));
        }
        status
    }
}
