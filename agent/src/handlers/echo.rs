//! The `echo` handler.

use crate::{
    call::{Call, HandlerError, Reply},
    handler::Handler,
};

/// Replies with the call's payload, media type and metadata.
#[derive(Debug, Clone, Copy)]
pub struct Echo;

impl Handler for Echo {
    async fn handle(&self, call: Call) -> Result<Reply, HandlerError> {
        Ok(Reply { payload: call.payload, content_type: call.content_type, metadata: call.metadata })
    }
}
