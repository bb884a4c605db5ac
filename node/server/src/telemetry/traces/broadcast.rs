//! The span of a broadcast, from its arrival to its summary or early end.

use std::time::SystemTime;

use opentelemetry::{KeyValue, SpanId, trace::SpanKind};
use rollcall_router::{CallMetadata, Failure, Outcome, Reason, Summary};

use super::{
    Method, Recording, TraceContext, ago,
    spans::{SpanHeader, is_servers_fault, of_call, of_failure, of_rpc},
};

/// The trace state of a sampled broadcast. The span is exported on drop, and counts as cancelled by
/// the caller if no result was recorded.
#[derive(Debug)]
pub struct BroadcastTrace {
    recording: Recording,
    method: &'static Method,
    parent: Option<SpanId>,
    span: TraceContext,
    call: CallMetadata,
    began: SystemTime,
    end: Option<Result<Vec<KeyValue>, Failure>>,
}

impl BroadcastTrace {
    pub(super) fn new(
        recording: Recording,
        method: &'static Method,
        parent: Option<SpanId>,
        span: TraceContext,
        call: CallMetadata,
    ) -> Self {
        let began = ago(call.arrived.elapsed());
        Self { recording, method, parent, span, call, began, end: None }
    }

    /// Records the summary of a completed broadcast.
    pub fn summed_up(&mut self, summary: &Summary) {
        let count =
            |key: &'static str, count: u64| KeyValue::new(key, i64::try_from(count).unwrap_or(i64::MAX));
        let [not_executed, unknown, executed] = summary.failed;
        self.end = Some(Ok(vec![
            count("rollcall.targets", summary.targets),
            count("rollcall.answered", summary.answered),
            count("rollcall.not_executed", not_executed),
            count("rollcall.unknown", unknown),
            count("rollcall.executed", executed),
        ]));
    }

    /// Records the failure that ended the broadcast early.
    pub fn failed(&mut self, failure: &Failure) {
        self.end = Some(Err(failure.clone()));
    }
}

impl Drop for BroadcastTrace {
    fn drop(&mut self) {
        let cancelled = || Failure::new(Reason::Cancelled, Outcome::Unknown, "cancelled by the caller");
        let end = self.end.take().unwrap_or_else(|| Err(cancelled()));
        let header = SpanHeader {
            name: self.method.name,
            kind: SpanKind::Server,
            context: self.span,
            parent: self.parent,
            failed: end.as_ref().err().filter(|failure| is_servers_fault(failure)),
        };
        let result_attributes = end.as_ref().map_or_else(of_failure, Clone::clone);
        let attributes =
            [of_rpc(self.method, end.as_ref().err()), of_call(&self.call), result_attributes].concat();
        let span = header.span((self.began, self.call.arrived.elapsed()), attributes);
        self.recording.export(span);
    }
}
