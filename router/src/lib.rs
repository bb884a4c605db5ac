//! Routes calls to devices, on this node or on any other node of the cluster.
//!
//! The router holds the sessions of the devices connected to this node and delivers calls to them.
//! To route a call, it reads the local replica of the registry, so it never has to ask another node
//! where a device is. If another node holds the device, the call is forwarded there in a single hop
//! over a link. Every failure carries a [`Reason`] and an [`Outcome`], which tells the caller
//! whether the device may have executed the call.
//!
//! [`Router`] is the entry point. Consensus lives in `rollcall-registry`, and listeners,
//! authentication and the public APIs live in `rollcall-server`. All limits and timeouts of this
//! crate are defined in [`limits`].
//!
//! # Layers
//! A module may import only from itself and from the layers below it in this table. A test in
//! `layers.rs` enforces the rule.
//!
//! | modules | responsibility |
//! |---|---|
//! | `router` | the public facade, which wires the components together |
//! | `observer`, `load_sampler` | react to registry changes, and measure the node's load |
//! | `calls` | the engine for unary, streamed and broadcast calls |
//! | `links` | forwarding calls to and from other nodes |
//! | `sessions` | local devices: attach, resume, detached sessions, duplicate IDs, draining |
//! | `placement` | choosing a node and a device: load, health, slow start, affinity |
//! | all others | shared types and state |
//!
//! `sessions` reaches other nodes only through the `OtherNodes` trait, which `links` implements.

mod calls;
pub mod config;
mod context;
mod history;
#[cfg(test)]
mod layers;
pub mod limits;
mod links;
mod load;
mod load_sampler;
pub mod metrics;
pub mod model;
mod observer;
mod placement;
pub mod router;
mod sessions;
mod sync;

pub use calls::dry_run::{Candidate, predict_group_call};
pub use calls::pipeline::{CallMetadata, FinishedCall, Pipeline};
pub use config::{Isolation, RouterConfig};
pub use history::activity::Activity;
pub use history::device_log::{FailedCall, PastConnection};
pub use links::{service::LinkServer, view::LinkView, wire::LINK_METHOD};
pub use load::{listings::ListingTurn, memory::memory_refusal};
pub use metrics::attach_refused;
pub use model::attempts::{FailedAttempt, FailedAttempts};
pub use model::broadcast::{Broadcast, BroadcastEvent, Offline, RunningBroadcast, Summary};
pub use model::call::{Call, CallKind, Reply, Timings};
pub use model::call_filter::{CALLER_KEY, CallFilter, CallSize, Mismatch, MismatchCause, is_plain_text};
pub use model::closed_groups::{ClosedGroups, ClosingRule};
pub use model::device_event::{DeviceEvent, DroppedEvents, EventSink};
pub use model::device_set::DeviceSet;
pub use model::handler_start::HandlerStart;
pub use model::headers::Headers;
pub use model::instance::connection_instance;
pub use model::outcome::{Failure, Fault, Message, Outcome, Reason, Stage};
pub use placement::balance::Balance;
pub use placement::failing::{CallFault, FailingAction};
pub use rollcall_registry::model::session_end::{CredentialEnd, EndReason};
pub use router::Router;
pub use sessions::table::{ends::SESSION_LOG, sites::SITE_LABEL};
pub use sessions::{
    audit::SessionAudit,
    connection::{
        device_connection::DeviceConnection,
        incoming::{IncomingEvent, IncomingFrame},
        outgoing::OutgoingFrames,
        outgoing_frame::OutgoingFrame,
        transport::{DeviceTransport, TransportEnd, TransportKind},
    },
    device::Start,
    moving::DeviceMoves,
    report::{SessionReport, SessionState},
    resume_token::was_attached,
};
