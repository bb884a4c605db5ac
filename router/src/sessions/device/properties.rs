//! Property tests for the session state machine: for any sequence of inputs, the capacity is
//! respected, each call ends exactly once, and every reported outcome is accurate.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use proptest::prelude::*;
use tokio::time::Instant;

use super::{
    AcceptedCall, CallToWrite, CancelResult, Device, EndedCall,
    calls::{CallInfo, Tag},
    golden::token,
};
use crate::{
    model::{
        call_token::CallToken,
        delivery::{OnLoss, Queueing},
        outcome::Outcome,
    },
    sessions::resume_report::{CallDisposition, ReportedState, ResumeReport},
};

#[derive(Debug, Clone, Copy)]
enum Input {
    Call {
        due: u64,
        may_wait: bool,
    },
    Take(usize),
    Done(usize),
    Cancel(usize),
    Tick,
    Eject,
    Readmit,
    Retire,
    /// The connection drops and the device resumes. The bit masks select which written calls it
    /// received, finished and evicted. Its report is complete.
    Flap {
        got: u64,
        finished: u64,
        gone: u64,
    },
}

fn inputs() -> impl Strategy<Value = Input> {
    prop_oneof![
        60 => (0..60u64, any::<bool>()).prop_map(|(due, may_wait)| Input::Call { due, may_wait }),
        60 => any::<usize>().prop_map(Input::Take),
        40 => any::<usize>().prop_map(Input::Done),
        20 => any::<usize>().prop_map(Input::Cancel),
        10 => Just(Input::Tick),
        2 => Just(Input::Eject),
        4 => Just(Input::Readmit),
        1 => Just(Input::Retire),
        3 => any::<(u64, u64, u64)>().prop_map(|(got, finished, gone)| Input::Flap { got, finished, gone }),
    ]
}

/// The state machine under test, with an independent model of what the device has received.
struct Model {
    device: Device<usize, ()>,
    ready: Vec<Tag>,
    on_device: HashSet<Tag>,
    ended: HashMap<usize, u32>,
    tags: Vec<Tag>,
    /// Each call's number, which serves as both its waiter and its token.
    numbers: HashMap<Tag, usize>,
}

impl Model {
    fn flap(&mut self, number: usize, bits: [u64; 3], ended: &mut Vec<EndedCall<usize>>) {
        let [got, finished, gone] =
            bits.map(|bits| move |call: usize| bits >> ((call + number) % 64) & 1 == 1);
        self.device.suspend(ended);
        self.ready.clear();
        let reported: Vec<(CallToken, ReportedState)> = self
            .on_device
            .iter()
            .map(|tag| self.numbers[tag])
            .filter(|call| got(*call))
            .map(|call| {
                let reported = match (finished(call), gone(call)) {
                    (true, true) => ReportedState::Gone,
                    (true, false) => ReportedState::Finished,
                    (false, _) => ReportedState::Running,
                };
                (token(call as u64), reported)
            })
            .collect();
        let resume_report = ResumeReport::new(reported.into_iter(), true);
        let mut settled = Vec::new();
        let unwanted = self.device.settle(&resume_report, &mut settled);
        for settled in settled {
            assert_eq!(
                settled.disposition == CallDisposition::NeverBegan,
                !got(settled.waiter),
                "call should settle as never begun exactly when the device did not receive it"
            );
            self.end(settled.waiter);
        }
        assert!(unwanted.iter().all(|token| got(token.call as usize)));
        self.on_device.retain(|tag| {
            let call = self.numbers[tag];
            got(call) && !(finished(call) && gone(call))
        });
        self.device.resume();
    }

    /// Returns `true` if the device may have received the call of `waiter`.
    fn has(&self, waiter: usize) -> bool {
        self.on_device.iter().any(|tag| self.numbers[tag] == waiter)
    }

    /// Ends a call with the outcome `NOT_EXECUTED`, and checks that the device cannot have received
    /// it.
    fn end_unsent(&mut self, waiter: usize) {
        assert!(!self.has(waiter), "NOT_EXECUTED reported for a call that the device may have received");
        self.end(waiter);
    }

    fn report(&mut self, ended: Vec<EndedCall<usize>>) {
        for EndedCall { waiter, outcome, .. } in ended {
            assert_eq!(
                outcome == Outcome::NotExecuted,
                !self.has(waiter),
                "outcome should be NOT_EXECUTED exactly when the call was not written"
            );
            self.end(waiter);
        }
    }

    fn end(&mut self, waiter: usize) {
        *self.ended.entry(waiter).or_default() += 1;
    }

    fn step(&mut self, number: usize, input: Input, now: Instant) {
        let mut ended = Vec::new();
        match input {
            Input::Call { due, may_wait } => {
                let queueing = if may_wait { Queueing::Allowed } else { Queueing::Forbidden };
                let deadline = now + Duration::from_millis(due);
                let named = CallInfo { token: token(number as u64), deadline, on_loss: OnLoss::Wait };
                match self.device.admit(number, || (), named, queueing, now) {
                    Ok(AcceptedCall::Ready(tag)) => {
                        self.tags.push(tag);
                        self.ready.push(tag);
                        self.numbers.insert(tag, number);
                    }
                    Ok(AcceptedCall::Queued(tag)) => {
                        self.tags.push(tag);
                        self.numbers.insert(tag, number);
                    }
                    Err((waiter, _)) => self.end(waiter),
                }
            }
            Input::Take(at) if !self.ready.is_empty() => {
                let tag = self.ready.remove(at % self.ready.len());
                match self.device.take(tag, now) {
                    CallToWrite::Call((), _) => drop(self.on_device.insert(tag)),
                    CallToWrite::Late(waiter) => self.end_unsent(waiter),
                    CallToWrite::Gone => {}
                }
            }
            // Use any tag, because a faulty device may reply to a call that it never received.
            Input::Done(at) if !self.tags.is_empty() => {
                let tag = self.tags[at % self.tags.len()];
                if let Some((waiter, _)) = self.device.finish(tag, now) {
                    assert!(
                        self.on_device.contains(&tag),
                        "reply accepted for a call that was never written"
                    );
                    self.end(waiter);
                }
                self.on_device.remove(&tag);
            }
            Input::Cancel(at) if !self.tags.is_empty() => {
                match self.device.cancel(self.tags[at % self.tags.len()], now) {
                    CancelResult::Unsent(waiter, _) => self.end_unsent(waiter),
                    CancelResult::Sent(waiter) => self.end(waiter),
                    CancelResult::Gone => {}
                }
            }
            Input::Tick => self.device.expire(now, &mut ended),
            Input::Eject => self.device.eject(&mut ended),
            Input::Readmit => self.device.readmit(now),
            Input::Retire => self.device.retire(&mut ended),
            Input::Flap { got, finished, gone } => self.flap(number, [got, finished, gone], &mut ended),
            Input::Take(_) | Input::Done(_) | Input::Cancel(_) => {}
        }
        while let Some(tag) = self.device.promote(now, &mut ended) {
            self.ready.push(tag);
        }
        self.report(ended);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn capacity_is_respected_and_calls_end_once_with_accurate_outcome(
        capacity in 1..4u32, queue in 0..4usize, inputs in prop::collection::vec(inputs(), 1..200),
    ) {
        let start = Instant::now();
        let device = Device::new(capacity, queue);
        let mut model = Model {
            device, ready: Vec::new(), on_device: HashSet::new(), ended: HashMap::new(), tags: Vec::new(),
            numbers: HashMap::new(),
        };
        let mut calls = 0;
        for (number, input) in inputs.into_iter().enumerate() {
            calls += usize::from(matches!(input, Input::Call { .. }));
            let now = start + Duration::from_millis(number as u64 * 3);
            model.step(number, input, now);
            prop_assert!(model.on_device.len() <= capacity as usize, "device capacity exceeded");
            prop_assert!(model.device.occupied() <= capacity);
            let withheld_by_slow_start = (capacity - model.device.limit(now)) as usize;
            prop_assert!(model.device.queued() <= queue + withheld_by_slow_start, "queue limit exceeded");
        }
        let mut ended = Vec::new();
        model.device.end(&mut ended);
        model.report(ended);
        prop_assert_eq!(model.device.calls(), 0);
        prop_assert_eq!(model.ended.len(), calls, "a call never ended");
        prop_assert!(model.ended.values().all(|ends| *ends == 1), "a call ended twice");
    }
}
