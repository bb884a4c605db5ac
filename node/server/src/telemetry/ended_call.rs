//! The description of a completed call that metrics, statistics and logs are derived from.

use std::{
    borrow::Cow,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use rollcall_router::{CallMetadata, Failure, Reply};
use tokio::time::Instant;

/// The identity name of callers without credentials.
pub(crate) const ANYONE: &str = "anyone";

/// The sender of a call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Caller<'a> {
    /// The name of the caller's identity.
    pub name: &'a str,
    pub address: Option<IpAddr>,
}

impl<'a> Caller<'a> {
    pub fn new(name: &'a str, address: Option<SocketAddr>) -> Self {
        Self { name, address: address.map(|address| address.ip()) }
    }

    /// Drops the address unless it is all that distinguishes this caller from others.
    pub(super) fn essential(self) -> Self {
        Self { address: self.address.filter(|_| self.name == ANYONE), ..self }
    }

    /// Returns the name to show: the identity's name, or `anyone@ADDRESS` without credentials.
    pub(crate) fn label(self) -> Cow<'a, str> {
        match self.essential().address {
            Some(address) => format!("{}@{}", self.name, address.to_canonical()).into(),
            None => self.name.into(),
        }
    }
}

/// A completed call.
#[derive(Debug, Clone, Copy)]
pub struct EndedCall<'a> {
    /// Names that are unknown or invalid are empty.
    pub call: &'a CallMetadata,
    pub caller: Caller<'a>,
    /// The length of the reply payload, after any compression by the device.
    pub reply_bytes: usize,
    /// The time from arrival to completion, as measured on this node.
    pub elapsed: Duration,
    /// The device that the call named or was routed to, or an empty string.
    pub device_id: &'a str,
    /// `None` if the call succeeded.
    pub failure: Option<&'a Failure>,
}

impl<'a> EndedCall<'a> {
    /// Describes a call that has just ended with `result`.
    pub fn new(call: &'a CallMetadata, caller: Caller<'a>, result: Result<&'a Reply, &'a Failure>) -> Self {
        let (device_id, reply_bytes, total) = match result {
            Ok(reply) => (reply.device_id.as_str(), reply.payload.len(), reply.timings.total),
            Err(failure) => (failure.device_id.as_deref().unwrap_or_default(), 0, None),
        };
        let elapsed = total.unwrap_or_else(|| call.arrived.elapsed());
        Self { call, caller, reply_bytes, elapsed, device_id, failure: result.err() }
    }

    /// Returns when the call ended, without reading the clock.
    pub(super) fn ended_at(&self) -> Instant {
        self.call.arrived + self.elapsed
    }
}
