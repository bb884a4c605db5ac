//! A call as the core holds it until its handler starts.

use std::{collections::HashMap, time::Duration};

use bytes::Bytes;
use rollcall_proto::device as wire;
use rollcall_session::stream::Opening;

use super::{calls::duration, token::Token};
use crate::limits;

/// A decoded [`wire::Call`]. The payload may be incomplete.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct IncomingCall {
    pub(crate) tag: u64,
    pub(crate) token: Token,
    pub(crate) epoch: u64,
    pub(crate) action: String,
    pub(crate) request_id: String,
    pub(crate) remaining: Option<Duration>,
    pub(crate) payload: Bytes,
    pub(crate) payload_bytes: u64,
    pub(crate) content_type: String,
    pub(crate) metadata: HashMap<String, String>,
    pub(crate) idempotent: bool,
    pub(crate) group: String,
    pub(crate) report_start: bool,
    pub(crate) accept_gzip: bool,
    /// The stream that the handler may open. Set on admission.
    pub(crate) opening: Option<Box<Opening>>,
    /// The node's size limit for the reply. Set on admission.
    pub(crate) max_payload: u64,
}

impl From<wire::Call> for IncomingCall {
    fn from(call: wire::Call) -> Self {
        let wire::Call {
            tag,
            token,
            epoch,
            action,
            request_id,
            remaining,
            payload,
            payload_bytes,
            content_type,
            metadata,
            idempotent,
            group,
            report_start,
            accept_gzip,
        } = call;
        // Copy small payloads: a slice would pin the whole receive buffer while the handler runs.
        let is_small = payload.len() <= limits::COPIED_PAYLOAD_BYTES;
        Self {
            tag,
            token: (&token[..]).into(),
            epoch,
            action,
            request_id,
            remaining: remaining.map(duration),
            payload: if is_small { Bytes::copy_from_slice(&payload) } else { payload },
            payload_bytes,
            content_type,
            metadata,
            idempotent,
            group,
            report_start,
            accept_gzip,
            opening: None,
            max_payload: 0,
        }
    }
}
