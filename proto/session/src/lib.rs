//! The device protocol for both ends: a device's agent, and the node that holds its connection.
//!
//! Nothing in here does I/O, reads a clock or knows a transport. Time is an argument, and a frame is a value of [`messages`]: a
//! transport encodes and decodes those, and passes them on in order. What an agent or a node decides by itself (which server to
//! dial, which device to call) is in their crates; `docs/devices/protocol.md` describes the whole protocol.
//!
//! | to send | to receive | after a failure |
//! |---|---|---|
//! | [`FrameScheduler`], [`ResultQueue`] | [`ReceiveCredit`], [`Assembly`], [`IdempotencyTable`] | [`Reconnect`], [`CallsAfterClose`], [`Backoff`], [`RetryBudget`] |

mod backoff;
mod close;
mod event;
mod frame_scheduler;
mod idempotency;
pub mod limits;
mod payload;
mod receive_credit;
#[cfg(test)]
mod released_frames;
mod result_queue;
mod retry_budget;
#[cfg(test)]
mod script;

pub use backoff::{Backoff, advised};
pub use close::{CallsAfterClose, Reconnect};
pub use event::{InvalidEvent, RESERVED_TOPICS, check_event, event_cost};
pub use frame_scheduler::{Flow, FrameScheduler, Next};
pub use idempotency::{
    Begun, Bounds, Digest, Ending, ExecutionId, IdempotencyTable, Known, Left, Refusal, Timestamp, WaiterId,
    call_digest,
};
pub use payload::{Assembled, Assembly, Payload};
pub use receive_credit::{Full, ReceiveCredit};
pub use result_queue::ResultQueue;
pub use retry_budget::RetryBudget;

/// The frames, generated from `rollcall/device/v1/device.proto`.
#[allow(missing_docs, unreachable_pub, clippy::all)]
pub mod messages {
    include!(concat!(env!("OUT_DIR"), "/rollcall.device.v1.rs"));
}
