//! The pure function that makes every change to the session table.
//!
//! A session has two owners: a connection, which has its calls, and the registry, which routes calls
//! to it. Either can end the session first, so its entry stays until both have released it.
//!
//! ```text
//!            Lost                    Unregistered                  Closed
//!   Live ──────────► Resumable ──┬──────────────► Unregistered ──────────────► (no entry)
//!    │ ▲               │         │     Closed                   Unregistered
//!    │ └───────────────┘         ├──────────────► Closing ───────────────────► (no entry)
//!    │      Resumed              │
//!    └───────────────────────────┘
//! ```
//!
//! An event from a connection carries that connection's version of the session, and is ignored if
//! the entry belongs to another connection.

#[cfg(test)]
mod tests;

use rollcall_proto::device::CloseCode;
use rollcall_registry::model::ids::DeviceKey;

use crate::sessions::connection::state::Location;

/// A version of a session. Only tests implement this for a type other than `Arc<LiveSession>`.
pub(crate) trait Version: Clone {
    fn device(&self) -> &DeviceKey;
    /// Returns the ID of the connection that has this version.
    fn connection(&self) -> u64;
}

/// The state of one epoch on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Entry<S> {
    /// The session accepts calls.
    Live(S),
    /// The connection is lost, and the device may resume the session.
    Resumable(S),
    /// The registry has ended the session. Its connection may still receive results.
    Unregistered(S),
    /// No connection has the session, and the registry has been asked to close it.
    Closing(Box<DeviceKey>),
}

impl<S> Entry<S> {
    /// Returns the session if a connection has it.
    pub(crate) fn session(&self) -> Option<&S> {
        match self {
            Self::Live(session) | Self::Resumable(session) | Self::Unregistered(session) => Some(session),
            Self::Closing(_) => None,
        }
    }

    /// Returns the session if both a connection and the registry have it.
    pub(crate) fn registered(&self) -> Option<&S> {
        self.session().filter(|_| !matches!(self, Self::Unregistered(_)))
    }

    /// Returns the session if it accepts calls.
    pub(crate) fn live(&self) -> Option<&S> {
        match self {
            Self::Live(session) => Some(session),
            Self::Resumable(_) | Self::Unregistered(_) | Self::Closing(_) => None,
        }
    }
}

/// A change to one epoch.
#[derive(Debug, Clone)]
pub(crate) enum Event<S> {
    /// A connection has installed a newly committed session.
    Opened(S),
    /// A connection has continued one of its sessions under this new epoch.
    Renewed(S),
    /// The counterpart of `Renewed`, for the previous epoch.
    Replaced(S),
    /// The session has a new profile.
    Updated(S),
    /// The session has lost its connection.
    Lost(S, CloseCode),
    /// The session is about to move from the connection `from`. It moves only if the event is applied.
    Resumed { from: u64, session: S },
    /// The connection has ended the session.
    Closed(S, CloseCode),
    /// The audit has found the session at this location in its connection.
    Audited(S, Location),
    /// The registry has closed or superseded the session.
    Unregistered(CloseCode),
    /// The registry has committed a session that no attach is waiting for.
    Abandoned(Box<DeviceKey>),
}

impl<S> Event<S> {
    /// Returns why the session or its connection ended, if this event reports an end.
    pub(crate) fn code(&self) -> Option<CloseCode> {
        match self {
            Self::Lost(_, code) | Self::Closed(_, code) | Self::Unregistered(code) => Some(*code),
            Self::Opened(_)
            | Self::Renewed(_)
            | Self::Replaced(_)
            | Self::Updated(_)
            | Self::Resumed { .. }
            | Self::Audited(..)
            | Self::Abandoned(_) => None,
        }
    }
}

/// Work that follows from a transition. The group index and the site counts need no effect, because
/// they follow from whether the entry is live.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    RecordOpen,
    RecordLoss,
    RecordResume,
    RecordConnectionEnd,
    /// The device resumed its session before the loss of its previous connection was detected.
    RecordConnectionReplaced,
    RecordSessionEnd,
    /// The entry disagreed with its connection.
    RecordRepair,
    CloseInRegistry,
}

/// The new entry, and the effects to run in order.
pub(crate) type Transition<S> = (Option<Entry<S>>, &'static [Effect]);

/// Applies `event` to `entry`. Returns `None` if the event changes nothing.
pub(crate) fn transition<S: Version>(entry: Option<&Entry<S>>, event: Event<S>) -> Option<Transition<S>> {
    use Effect::{
        CloseInRegistry, RecordConnectionEnd, RecordConnectionReplaced, RecordLoss, RecordOpen, RecordRepair,
        RecordResume, RecordSessionEnd,
    };
    use Entry::{Closing, Live, Resumable, Unregistered};

    let owner = entry.and_then(Entry::session).map(S::connection);
    let owns = |session: &S| owner == Some(session.connection());
    let closing = |session: &S| Some(Closing(Box::new(session.device().clone())));
    Some(match (entry, event) {
        (None | Some(Closing(_)), Event::Opened(new)) => (Some(Live(new)), &[RecordOpen]),
        (None | Some(Closing(_)), Event::Renewed(new)) => (Some(Live(new)), &[]),
        (_, Event::Replaced(old)) if owns(&old) => (None, &[]),
        (Some(Live(_)), Event::Updated(new)) if owns(&new) => (Some(Live(new)), &[]),

        (Some(Live(_)), Event::Lost(session, _)) if owns(&session) => {
            (Some(Resumable(session)), &[RecordLoss, RecordConnectionEnd])
        }
        (Some(Live(_)), Event::Resumed { from, session }) if owner == Some(from) => {
            (Some(Live(session)), &[RecordConnectionReplaced, RecordResume])
        }
        (Some(Resumable(_)), Event::Resumed { from, session }) if owner == Some(from) => {
            (Some(Live(session)), &[RecordResume])
        }

        (Some(Live(_)), Event::Closed(session, _)) if owns(&session) => {
            (closing(&session), &[RecordConnectionEnd, RecordSessionEnd, CloseInRegistry])
        }
        (Some(Resumable(_)), Event::Closed(session, _)) if owns(&session) => {
            (closing(&session), &[RecordSessionEnd, CloseInRegistry])
        }
        (Some(Unregistered(_)), Event::Closed(session, _)) if owns(&session) => (None, &[]),

        (Some(Live(session)), Event::Unregistered(_)) => {
            (Some(Unregistered(session.clone())), &[RecordConnectionEnd, RecordSessionEnd])
        }
        (Some(Resumable(session)), Event::Unregistered(_)) => (Some(Unregistered(session.clone())), &[]),
        (Some(Closing(_)), Event::Unregistered(_)) => (None, &[]),
        (None | Some(Closing(_)), Event::Abandoned(device)) => (Some(Closing(device)), &[CloseInRegistry]),

        (_, Event::Audited(session, location)) => match (entry, location) {
            (_, Location::Gone) if owns(&session) => (closing(&session), &[RecordRepair, CloseInRegistry]),
            (_, Location::Gone) => return None,
            (Some(Live(_)), Location::Slot)
            | (Some(Resumable(_)), Location::Detached)
            | (Some(Unregistered(_)), _)
                if owns(&session) =>
            {
                return None;
            }
            (_, Location::Slot) => (Some(Live(session)), &[RecordRepair]),
            (_, Location::Detached) => (Some(Resumable(session)), &[RecordRepair]),
        },

        _ => return None,
    })
}
