//! The `fallback` rule, which handles a failed call with a fixed reply or a call to another group.

use bytes::Bytes;
use compact_str::CompactString;
use rollcall_proto::{
    api::{self, fallback_rule},
    names,
};
use rollcall_registry::model::ids::{Epoch, LogIndex};
use rollcall_router::{Failure, Fault, Outcome, Reason, Reply, Timings};
use tokio::time::Instant;

use crate::calls::{Headers, InvalidField, validate};

/// The reply metadata key that names the `fallback` rule responsible for the reply.
pub const MARK: &str = "rollcall-fallback";

/// A compiled `fallback` rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Fallback {
    /// The failure reasons to handle. If empty, the default in [`Self::answers`] applies.
    reasons: Vec<Reason>,
    pub(super) source: Source,
}

/// The source of a fallback reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Source {
    /// A fixed reply stored in the rule.
    Answer {
        payload: Bytes,
        /// The content type and the [`MARK`] entry.
        headers: Headers,
    },
    /// A call to this group.
    Group(CompactString),
}

impl Fallback {
    /// Validates and compiles the fallback of the rule named `rule`.
    pub(super) fn read(written: &api::FallbackRule, rule: &str) -> Result<Self, InvalidField> {
        let reasons = written.reasons.iter().enumerate().map(|(at, name)| {
            let known = Reason::ALL.into_iter().find(|reason| reason.as_str() == name);
            known.ok_or_else(|| {
                let problem = format!("`{name}` is not a failure reason (for example, NO_DEVICE)");
                InvalidField::new(format!("reasons[{at}]"), problem)
            })
        });
        let source = match &written.source {
            None => return Err(InvalidField::new("answer", "is required unless `group` is set")),
            Some(fallback_rule::Source::Group(group)) => {
                validate::required("group", group)?;
                Source::Group(names::unescape(group).into())
            }
            Some(fallback_rule::Source::Answer(answer)) => {
                if !answer.text.is_empty() && !answer.payload.is_empty() {
                    return Err(InvalidField::new("answer.payload", "cannot be combined with `text`"));
                }
                let text = || Bytes::copy_from_slice(answer.text.as_bytes());
                let payload = if answer.payload.is_empty() { text() } else { answer.payload.clone() };
                let mark = [(MARK.to_owned(), rule.to_owned())].into();
                Source::Answer { payload, headers: Headers::new(answer.content_type.clone(), mark) }
            }
        };
        Ok(Self { reasons: reasons.collect::<Result<_, _>>()?, source })
    }

    /// Returns whether the rule handles `failure`. By default, it handles `NO_DEVICE` and every
    /// failure that is not the caller's fault.
    pub(super) fn answers(&self, failure: &Failure) -> bool {
        if self.reasons.is_empty() {
            return failure.reason == Reason::NoDevice || failure.reason.fault() != Fault::Caller;
        }
        self.reasons.contains(&failure.reason)
    }
}

/// Returns whether a failed call can safely be sent to another group before its deadline.
pub(super) fn may_run_elsewhere(
    failure: &Failure,
    idempotent: bool,
    deadline: Instant,
    now: Instant,
) -> bool {
    (idempotent || failure.outcome == Outcome::NotExecuted) && now < deadline
}

/// Builds the fixed reply of a rule. No device produced it, so its device, node and epoch are
/// empty.
pub(super) fn stored_reply(payload: &Bytes, headers: &Headers, arrived: Instant, now: Instant) -> Reply {
    let total = Some(now.saturating_duration_since(arrived));
    Reply {
        payload: payload.clone(),
        headers: headers.clone(),
        device_id: CompactString::default(),
        epoch: Epoch(0),
        node: CompactString::default(),
        attempts: 0,
        index: LogIndex(0),
        timings: Timings { total, ..Timings::default() },
    }
}
