//! Adds the calls that admission control refuses to the call statistics and the access log file.

use std::fmt;

use http::Uri;
use rollcall_router::Failure;

use super::call_route;
use crate::{
    access::{AccessDenied, DeniedCalls},
    api::error::status::reason_of_denial,
    calls::CallRecorder,
    telemetry::Caller,
};

/// Records the denied calls of all front ends. Their bodies are never read, so only HTTP calls,
/// which have their names in the URI, are recorded with a namespace, group and action.
pub(crate) struct DeniedCallRecorder(pub(crate) CallRecorder);

impl DeniedCalls for DeniedCallRecorder {
    fn record(&self, uri: &Uri, caller: Caller<'_>, denied: AccessDenied) {
        let failure = Failure::not_executed(reason_of_denial(denied), denied.to_string());
        self.0.denied(&call_route::names(uri), caller, &failure);
    }
}

impl fmt::Debug for DeniedCallRecorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DeniedCallRecorder")
    }
}
