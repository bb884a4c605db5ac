//! Accounts for a device's streams.
//!
//! A node keeps no state for individual streams. The device reports how many it has, and each takes
//! one unit of its capacity. The requests that read and write them bypass the capacity and the
//! queue, and have a limit of their own. So do the calls that open tunnels, if the device has a tunnel
//! capacity, which it enforces itself.

use std::time::Duration;

use rollcall_session::limits::{CAPACITY, STREAM_REQUESTS, TUNNEL_CAPACITY};
use tokio::time::Instant;

use super::{AcceptedCall, CallInfo, Device, Phase, Refusal, SessionMode};

impl<W, C> Device<W, C> {
    /// Sets the number of open streams. After a decrease, call [`Self::promote`].
    pub(crate) fn set_streams(&mut self, streams: u32) {
        let streams = streams.min(CAPACITY);
        self.occupied = self.occupied - self.streams + streams;
        self.streams = streams;
    }

    pub(crate) fn set_tunnel_capacity(&mut self, tunnels: u32) {
        self.tunnel_capacity = u16::try_from(tunnels).unwrap_or(u16::MAX).min(TUNNEL_CAPACITY);
    }

    /// Returns whether a call that opens a tunnel is admitted like a stream request. While the session
    /// refuses or delays new calls, that applies to new tunnels too.
    pub(crate) fn tunnels_bypass_capacity(&self) -> bool {
        self.tunnel_capacity > 0 && self.mode == SessionMode::Serving
    }

    pub(super) fn admit_stream_request(
        &mut self,
        waiter: W,
        content: impl FnOnce() -> C,
        named: CallInfo,
        now: Instant,
    ) -> Result<AcceptedCall, (W, Refusal)> {
        match self.mode {
            // Streams continue during an ejection or a stop, like other calls that have started.
            SessionMode::Serving | SessionMode::Ejected | SessionMode::Stopping => {}
            SessionMode::Retiring | SessionMode::Moving => return Err((waiter, Refusal::Superseded)),
            SessionMode::Detached => return Err((waiter, Refusal::Detached)),
        }
        let streams = self.capacity.saturating_add(self.tunnel_capacity.into());
        if self.stream_requests >= streams.saturating_mul(STREAM_REQUESTS).min(CAPACITY) {
            return Err((waiter, Refusal::Busy));
        }
        let phase = Phase::Ready { content: content(), queued: Duration::ZERO, since: now };
        let tag = self.calls.insert(waiter, named, phase);
        if let Some(entry) = self.calls.get_mut(tag) {
            entry.is_stream_request = true;
            self.stream_requests += 1;
        }
        Ok(AcceptedCall::Ready(tag))
    }
}

#[cfg(test)]
mod tests {
    use rollcall_registry::model::ids::{Incarnation, NodeId};

    use super::*;
    use crate::model::{
        call_token::CallToken,
        delivery::{OnLoss, Queueing},
    };

    fn admit(device: &mut Device<(), ()>, queueing: Queueing, now: Instant) -> Result<AcceptedCall, Refusal> {
        let token = CallToken { origin: NodeId(1), incarnation: Incarnation(1), call: 1 };
        let named = CallInfo { token, deadline: now + Duration::from_secs(9), on_loss: OnLoss::End };
        device.admit((), || (), named, queueing, now).map_err(|((), refusal)| refusal)
    }

    #[test]
    fn stream_holds_capacity_while_its_requests_bypass_it() {
        let (mut device, now) = (Device::new(1, 4), Instant::now());
        device.set_streams(1);
        let Ok(AcceptedCall::Queued(queued)) = admit(&mut device, Queueing::Allowed, now) else {
            panic!("a call should wait for the stream");
        };
        let requests: Vec<_> =
            std::iter::from_fn(|| admit(&mut device, Queueing::StreamRequest, now).ok()).take(99).collect();
        assert_eq!((requests.len(), device.occupied()), (STREAM_REQUESTS as usize, 1));

        let AcceptedCall::Ready(request) = requests[0] else { panic!("a request should not be queued") };
        device.take(request, now);
        assert!(device.finish(request, now).is_some());
        assert_eq!((device.promote(now, &mut Vec::new()), device.backlog()), (None, None));
        assert!(admit(&mut device, Queueing::StreamRequest, now).is_ok());

        device.set_streams(0);
        assert_eq!(device.promote(now, &mut Vec::new()), Some(queued));
    }

    #[test]
    fn resumed_session_has_no_streams_until_device_reports_them() {
        let mut device = Device::<(), ()>::new(2, 4);
        device.set_streams(2);
        device.suspend(&mut Vec::new());
        device.resume();
        assert_eq!(device.occupied(), 0);
    }
}
