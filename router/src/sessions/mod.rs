//! Sessions of the devices that are connected to this node, independent of the transport.
//!
//! A *connection* is one transport stream from an agent. It can multiplex many devices, each in a
//! numbered *slot*. A *session* is one device's attachment to this node. It is identified by the
//! epoch that the registry assigned to it, and can outlive its connection.
//!
//! # Lifecycle
//! 1. **Opening.** The agent sends `Attach`, and the node commits a new session to the registry
//!    (`attach`).
//! 2. **Live.** The session is in the `table` and accepts calls (`local_calls`).
//! 3. **Detached.** The connection is lost. New calls are refused, but calls that the device may
//!    have received keep waiting. If the agent reconnects to this node within the resume window,
//!    the session becomes live again without a commit.
//! 4. **Closed.** The resume window expires, the agent or an operator ends the session, or a newer
//!    session supersedes it.
//!
//! The registry is authoritative: whenever a session and its device record disagree, the session is
//! updated or closed.
//!
//! # Structure
//! [`device_sessions`] wires the components together. `connection` implements the device protocol,
//! `device` tracks the calls of one session, and `sweeper` drives their timers. `audit` checks
//! that the table, the connections and the registry agree.

pub(crate) mod attach;
pub(crate) mod attach_request;
pub(crate) mod audit;
pub(crate) mod connection;
pub(crate) mod connections;
pub(crate) mod device;
pub(crate) mod device_sessions;
pub(crate) mod failures;
pub(crate) mod live_device;
pub(crate) mod local_calls;
pub(crate) mod moving;
pub(crate) mod other_nodes;
pub(crate) mod report;
pub(crate) mod resume_report;
pub(crate) mod resume_token;
pub(crate) mod status;
pub(crate) mod sweeper;
pub(crate) mod table;
pub(crate) mod ticket;
