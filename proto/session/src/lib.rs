//! The parts of the device protocol that agents and nodes share.
//!
//! This crate is sans-I/O: it performs no I/O, reads no clock and does not depend on a transport.
//! Time is passed as an argument, and frames are values from [`messages`], which a transport
//! encodes, decodes and delivers in order. Decisions that only one side makes, such as which node
//! to connect to or which device to call, are in that side's crate. See `docs/devices/protocol.md`
//! for the specification.
//!
//! | sending | receiving | handling failures |
//! |---|---|---|
//! | [`FrameScheduler`], [`ResultQueue`], [`Pacer`] | [`ReceiveCredit`], [`Assembly`], [`IdempotencyTable`] | [`Reconnect`], [`CallsAfterClose`], [`Backoff`], [`RetryBudget`] |

mod backoff;
mod chunk_limit;
mod close;
pub mod compression;
mod descriptions;
mod event;
mod frame_scheduler;
mod handler_error;
mod idempotency;
pub mod limits;
mod pacer;
mod payload;
mod receive_credit;
#[cfg(test)]
mod released_frames;
mod result_queue;
mod retry_budget;
#[cfg(test)]
mod script;
pub mod stream;

pub use backoff::{Backoff, advised};
pub use chunk_limit::ChunkLimit;
pub use close::{CallsAfterClose, Reconnect};
pub use descriptions::check_descriptions;
pub use event::{InvalidEvent, RESERVED_TOPICS, check_event, event_cost};
pub use frame_scheduler::{Flow, FrameScheduler, Next};
pub use handler_error::{ERROR_KEY, REJECTED_KEY, is_error_code, marked_error};
pub use idempotency::{
    Begun, Bounds, Digest, Ending, ExecutionId, IdempotencyTable, Known, Left, Refusal, Timestamp, WaiterId,
    call_digest, scoped_request_id,
};
pub use pacer::{Pacer, PacerProfile};
pub use payload::{Assembled, Assembly, Payload};
pub use receive_credit::{Full, ReceiveCredit};
pub use result_queue::ResultQueue;
pub use retry_budget::RetryBudget;

/// The frames, generated from `rollcall/device/v1/device.proto`.
#[allow(missing_docs, unreachable_pub, clippy::all)]
pub mod messages {
    include!(concat!(env!("OUT_DIR"), "/rollcall.device.v1.rs"));
}
