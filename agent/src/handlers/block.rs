//! The `block` handler, for testing how a cluster treats an unresponsive device.

use std::{thread, time::Duration};

use crate::{
    call::{Call, HandlerError, Reply},
    handler::Handler,
    limits,
};

/// Blocks its thread for the number of milliseconds given in the payload, up to
/// [`limits::BLOCK_MAX`]. It cannot be cancelled, and stalls all other handlers on that thread.
#[derive(Debug, Clone, Copy)]
pub struct Block;

impl Handler for Block {
    async fn handle(&self, call: Call) -> Result<Reply, HandlerError> {
        let millis: u64 = String::from_utf8_lossy(&call.payload).trim().parse()?;
        thread::sleep(Duration::from_millis(millis).min(limits::BLOCK_MAX));
        Ok(Reply::from(call.payload))
    }
}
