//! The mutex-protected state of an inbound link: its calls, the flow control credit for incoming
//! payloads, and the outgoing frames.

use std::{collections::VecDeque, sync::Arc, task::Waker};

use bytes::Bytes;
use rollcall_proto::peer::{PickedDevice, ReplyFrame, reply_frame};
use rollcall_registry::rng::SeededMap;
use rollcall_session::{Assembly, Flow, ReceiveCredit};
use rollcall_transport::Charge;
use tokio::time::Instant;

use super::{deliveries::DeliveryReport, replays::Replays};
use crate::{
    limits,
    links::lanes::Outboxes,
    model::{
        call_token::CallToken,
        delivery::{DeliveryResult, LateResult},
    },
    placement::group_load::GroupLoad,
    sessions::ticket::Ticket,
};

/// The state of a forwarded call on the node that holds its device.
pub(super) enum Call {
    /// Chunks of the payload are still arriving.
    Assembling(Box<PartialCall>),
    /// Waiting for the local registry replica to reach the call's route index.
    CatchingUp,
    /// Being delivered to a device, which may have received the call.
    Starting,
    /// Answered while it was still `Starting`. The result waits for the call's ticket, without which it
    /// could not be resent.
    Answered(Box<DeliveryResult>),
    /// Being cancelled at its device.
    Cancelling,
    /// Running on a device or queued for it. A group call also has its group's load counter.
    Running(Ticket, CallToken, Option<Arc<GroupLoad>>, DeliveryReport),
    /// Not accepted by any device. A group call has its group's load counter.
    Refused(Option<Arc<GroupLoad>>),
}

impl Call {
    /// Returns the device of a group call that can have a late result.
    pub(super) fn picked_device(&self) -> Option<PickedDevice> {
        let Self::Running(Ticket::Own(place), _, Some(_), _) = self else { return None };
        Some(PickedDevice {
            device_id: place.live.key.device.to_string(),
            epoch: place.live.epoch.0,
            instance: place.live.instance.0,
        })
    }
}

/// A call whose payload is incomplete.
pub(crate) struct PartialCall {
    /// The encoded call from the first frame.
    pub(crate) contents: Bytes,
    pub(crate) assembly: Assembly,
    pub(crate) charge: Charge,
    /// The time from which the call's remaining timeout is measured.
    pub(crate) since: Instant,
}

pub(super) struct State {
    pub(super) calls: SeededMap<u64, Call>,
    /// IDs and start times of the calls whose device this node picked, oldest first.
    /// `InboundLink::report_picked_devices` reports those devices to the origin.
    pub(super) chosen: VecDeque<(u64, Instant)>,
    /// IDs of the calls that the next heartbeats check for delivery. Refilled from `calls` when empty.
    pub(super) unreported: Vec<u64>,
    /// When the last heartbeat was queued or, before that, when the first data arrived.
    pub(super) last_beat: Option<Instant>,
    /// When a part of a large payload was last delivered, in either direction.
    pub(super) transferred_at: Option<Instant>,
    /// The replies on the bulk lane that the origin has not released yet. They become late results if the
    /// link breaks.
    pub(super) unconfirmed: SeededMap<u64, LateResult>,
    pub(super) replays: Replays,
    pub(super) outboxes: Outboxes,
    /// Flow control for incoming chunked payloads.
    pub(super) credit: ReceiveCredit<u64>,
    pub(super) waker: Option<Waker>,
    pub(super) closed: bool,
}

impl State {
    pub(super) fn new() -> Self {
        Self {
            calls: SeededMap::default(),
            chosen: VecDeque::new(),
            unreported: Vec::new(),
            last_beat: None,
            unconfirmed: SeededMap::default(),
            transferred_at: None,
            replays: Replays::default(),
            outboxes: Outboxes::new(),
            credit: ReceiveCredit::new(limits::LINK_CREDIT_BYTES),
            waker: None,
            closed: false,
        }
    }

    /// Requests credit for the `missing` bytes of a call's payload, and sends the origin any credit
    /// that is granted.
    pub(super) fn await_payload(&mut self, call_id: u64, missing: u64) {
        // `begin` never fails with `Flow::OnCredit`.
        let _ = self.credit.begin(call_id, missing, Flow::OnCredit);
        self.send_credit();
    }

    /// Releases the credit of a payload that is complete or was abandoned.
    pub(super) fn end_payload(&mut self, call_id: u64) {
        self.credit.end(call_id);
        self.send_credit();
    }

    fn send_credit(&mut self) {
        while let Some((call_id, bytes)) = self.credit.next_credit() {
            self.push_control(call_id, reply_frame::Kind::CreditBytes(bytes));
        }
    }

    /// Queues a control frame, which is sent ahead of all other frames.
    pub(super) fn push_control(&mut self, call_id: u64, kind: reply_frame::Kind) {
        self.outboxes.main.push_control(&ReplyFrame { call_id, kind: Some(kind), ..Default::default() });
    }

    /// Takes the writer's waker if there is anything to send.
    pub(super) fn waker_if_due(&mut self) -> Option<Waker> {
        if self.outboxes.main.is_idle() { None } else { self.waker.take() }
    }
}
