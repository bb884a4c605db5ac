//! Machine-readable failure reasons and their classification.
//!
//! The mapping from reasons to gRPC status codes belongs to the API layer.

use std::fmt;

use rollcall_proto::api;

macro_rules! reasons {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// Why a call failed. New reasons may be added, so callers must tolerate unknown names.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Reason { $($(#[$doc])* $name,)* }

        impl Reason {
            /// All reasons, in the order of their protobuf values.
            pub const ALL: [Self; [$(stringify!($name)),*].len()] = [$(Self::$name),*];

            /// Returns the name used in error details (`google.rpc.ErrorInfo.reason`).
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }

            pub fn to_proto(self) -> api::Reason {
                match self { $(Self::$name => api::Reason::$name,)* }
            }

            /// Converts a protobuf value. `Unspecified` becomes [`Self::Internal`].
            pub fn from_proto(value: api::Reason) -> Self {
                match value {
                    api::Reason::Unspecified => Self::Internal,
                    $(api::Reason::$name => Self::$name,)*
                }
            }
        }
    };
}

reasons! {
    /// No connected device matches the namespace, group and labels.
    NoDevice = "NO_DEVICE",
    /// The named device is not connected.
    NotConnected = "NOT_CONNECTED",
    /// The device moved to a newer session while the call was being forwarded.
    StaleRoute = "STALE_ROUTE",
    /// The node that holds the device cannot be reached.
    HolderUnreachable = "HOLDER_UNREACHABLE",
    /// The node that holds the device has lost its lease and refuses forwarded calls.
    HolderFenced = "HOLDER_FENCED",
    /// The node that holds the device is shutting down.
    HolderDraining = "HOLDER_DRAINING",
    /// The device is running as many calls as its capacity allows.
    DeviceBusy = "DEVICE_BUSY",
    /// The device's call queue is full.
    QueueFull = "QUEUE_FULL",
    /// The device failed its health check and temporarily receives no calls.
    DeviceEjected = "DEVICE_EJECTED",
    /// An administrator disabled the device.
    DeviceDisabled = "DEVICE_DISABLED",
    /// Matching devices are connected, but none of them offers the action.
    ActionUnknown = "ACTION_UNKNOWN",
    /// The device's connection was lost with the call in flight.
    DeviceLost = "DEVICE_LOST",
    /// The device's handler reported an error.
    DeviceError = "DEVICE_ERROR",
    /// The deadline expired. The failure's stage identifies where.
    Deadline = "DEADLINE",
    /// The caller cancelled the call.
    Cancelled = "CANCELLED",
    /// The payload of the call or reply exceeds the size limit.
    PayloadTooLarge = "PAYLOAD_TOO_LARGE",
    /// The request ID was already used with a different action or payload.
    RequestIdConflict = "REQUEST_ID_CONFLICT",
    /// The call was already executed, but its stored reply has been evicted.
    ReplyLost = "REPLY_LOST",
    /// The cluster has no leader to commit the change.
    NoLeader = "NO_LEADER",
    /// The node is shedding load.
    Overloaded = "OVERLOADED",
    /// A rate limit was exceeded.
    RateLimited = "RATE_LIMITED",
    /// The caller could not be authenticated.
    Unauthenticated = "UNAUTHENTICATED",
    /// The caller lacks the required permission.
    PermissionDenied = "PERMISSION_DENIED",
    /// The request is malformed; the message names the field.
    InvalidArgument = "INVALID_ARGUMENT",
    /// The node that received the call is shutting down.
    ShuttingDown = "SHUTTING_DOWN",
    /// An internal error in the gateway.
    Internal = "INTERNAL",
    /// Most devices of a site disconnected at the same time, and the target device has not
    /// responded since. For a group call, this applies to every matching device.
    SiteLost = "SITE_LOST",
    /// The node cannot fetch the keys that would verify the caller's JWT.
    IssuerUnavailable = "ISSUER_UNAVAILABLE",
    /// The device rejected the request as invalid.
    Rejected = "REJECTED",
}

/// The party responsible for a failure, which tells an operator where to investigate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Fault {
    /// The caller requested something that does not exist or is not allowed, exceeded a limit, or
    /// cancelled.
    Caller,
    /// The device is disconnected, busy, slow or failing.
    Device,
    /// A node, a link or the cluster as a whole failed.
    Cluster,
}

impl Fault {
    /// Returns the metric label value: `caller`, `device` or `cluster`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Caller => "caller",
            Self::Device => "device",
            Self::Cluster => "cluster",
        }
    }
}

impl Reason {
    /// Returns the responsible party. Deadlines are attributed to the device, because all other
    /// stages take only milliseconds.
    pub fn fault(self) -> Fault {
        match self {
            Self::NoDevice
            | Self::DeviceDisabled
            | Self::ActionUnknown
            | Self::Cancelled
            | Self::PayloadTooLarge
            | Self::RequestIdConflict
            | Self::RateLimited
            | Self::Unauthenticated
            | Self::PermissionDenied
            | Self::Rejected
            | Self::InvalidArgument => Fault::Caller,
            Self::NotConnected
            | Self::DeviceBusy
            | Self::QueueFull
            | Self::DeviceEjected
            | Self::DeviceLost
            | Self::DeviceError
            | Self::Deadline
            | Self::SiteLost => Fault::Device,
            Self::StaleRoute
            | Self::HolderUnreachable
            | Self::HolderFenced
            | Self::HolderDraining
            | Self::ReplyLost
            | Self::NoLeader
            | Self::IssuerUnavailable
            | Self::Overloaded
            | Self::ShuttingDown
            | Self::Internal => Fault::Cluster,
        }
    }

    /// Returns `true` if another node or device might accept a call that was refused for this
    /// reason.
    pub fn others_may_help(self) -> bool {
        match self {
            Self::NotConnected
            | Self::StaleRoute
            | Self::HolderUnreachable
            | Self::HolderFenced
            | Self::HolderDraining
            | Self::DeviceBusy
            | Self::QueueFull
            | Self::DeviceEjected
            | Self::DeviceLost
            | Self::SiteLost
            | Self::Overloaded => true,
            Self::NoDevice
            | Self::DeviceDisabled
            | Self::ActionUnknown
            | Self::DeviceError
            | Self::Rejected
            | Self::Deadline
            | Self::Cancelled
            | Self::PayloadTooLarge
            | Self::RequestIdConflict
            | Self::ReplyLost
            | Self::NoLeader
            | Self::IssuerUnavailable
            | Self::RateLimited
            | Self::Unauthenticated
            | Self::PermissionDenied
            | Self::InvalidArgument
            | Self::ShuttingDown
            | Self::Internal => false,
        }
    }

    /// Returns `true` if the reason concerns the called device rather than only the caller or the
    /// origin.
    pub fn is_about_device(self) -> bool {
        match self {
            Self::NoDevice
            | Self::NotConnected
            | Self::StaleRoute
            | Self::HolderUnreachable
            | Self::HolderFenced
            | Self::HolderDraining
            | Self::DeviceBusy
            | Self::QueueFull
            | Self::DeviceEjected
            | Self::DeviceDisabled
            | Self::ActionUnknown
            | Self::DeviceLost
            | Self::DeviceError
            | Self::Rejected
            | Self::Deadline
            | Self::PayloadTooLarge
            | Self::ReplyLost
            | Self::SiteLost => true,
            Self::Cancelled
            | Self::RequestIdConflict
            | Self::NoLeader
            | Self::IssuerUnavailable
            | Self::Overloaded
            | Self::RateLimited
            | Self::Unauthenticated
            | Self::PermissionDenied
            | Self::InvalidArgument
            | Self::ShuttingDown
            | Self::Internal => false,
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_names_match_proto_enum() {
        for reason in Reason::ALL {
            assert_eq!(format!("REASON_{reason}"), reason.to_proto().as_str_name());
            assert_eq!(Reason::from_proto(reason.to_proto()), reason);
        }
    }
}
