//! The [`Handler`] trait and its type-erased form.

use std::{future::Future, pin::Pin, sync::Arc};

use crate::{
    call::{Call, HandlerError, Reply},
    compression,
};

/// Handles the calls of one action.
///
/// Closures that return a future implement this trait, for example `|call: Call| async move {
/// Ok(Reply::from(call.payload)) }`.
///
/// # Scheduling
/// By default a handler is first polled in the connection's task, so that replies to a batch of
/// calls are written together. It moves to a separate task if it has to wait. If handlers take more
/// than about 50 microseconds on average, they are spawned immediately and run on all threads of
/// the runtime.
///
/// A handler that unexpectedly blocks its thread delays other calls by a few tens of milliseconds,
/// after which another thread takes over, if the runtime has one.
///
/// # Cancel safety
/// The future is dropped, at any `.await`, when the caller cancels the call or the deadline passes.
/// A handler that blocks its thread cannot be cancelled; use `tokio::task::spawn_blocking` for
/// blocking work. A panic is converted into a [`HandlerError`].
pub trait Handler: Send + Sync + 'static {
    /// Handles one call and returns its reply.
    fn handle(&self, call: Call) -> impl Future<Output = Result<Reply, HandlerError>> + Send;
}

impl<F, Fut> Handler for F
where
    F: Fn(Call) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<Reply, HandlerError>> + Send,
{
    fn handle(&self, call: Call) -> impl Future<Output = Result<Reply, HandlerError>> + Send {
        self(call)
    }
}

/// The future of a running handler.
pub(crate) type HandlerFuture = Pin<Box<dyn Future<Output = Result<Reply, HandlerError>> + Send>>;

/// A dyn-compatible version of [`Handler`].
pub(crate) trait DynHandler: Send + Sync {
    /// Returns the handler's future. No handler code runs until it is polled. The reply may be
    /// compressed if it is at most `compress_up_to` bytes long.
    fn start(self: Arc<Self>, call: Call, compress_up_to: u64) -> HandlerFuture;

    /// Returns whether the handler serves tunnels, and nothing else.
    fn is_tunnel(&self) -> bool {
        false
    }
}

impl<H: Handler> DynHandler for H {
    fn start(self: Arc<Self>, call: Call, compress_up_to: u64) -> HandlerFuture {
        Box::pin(async move {
            let reply = self.handle(call).await?;
            match compression::applies(&reply, compress_up_to) {
                true => Ok(compression::compress(reply).await),
                false => Ok(reply),
            }
        })
    }
}
