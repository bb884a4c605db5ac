//! The built-in handler for `rollcall.health`.

use crate::{
    call::{Call, HandlerError, Reply},
    handler::Handler,
};

/// Replies immediately with an empty payload. It runs on the same runtime as the other handlers, so
/// it stalls when they do.
#[derive(Debug, Clone, Copy)]
pub struct Health;

impl Handler for Health {
    async fn handle(&self, _call: Call) -> Result<Reply, HandlerError> {
        Ok(Reply::default())
    }
}
