//! The transport-independent call path. [`CallService`] takes a request and its caller's context,
//! and returns a reply or a typed error.
//!
//! Before a call reaches the router, it passes through these steps in order:
//!
//! 1. `memory` charges the payload to the caller's connection.
//! 2. `validate` checks the fields and computes the deadline.
//! 3. The access rules must allow the caller to invoke the action on the group.
//! 4. `limiter` applies the node's per-caller and per-group limits.
//! 5. `policy` applies the group's rules, which may refuse, steer, copy or reply to the call.
//!
//! A request about an open stream skips step 4, and all rules except `deny` and `allow`. See
//! `streams`.
//!
//! When the call ends, its result is recorded in metrics, the access log and its trace. Wire
//! formats and status codes belong to the front ends in `api`, and device selection and delivery
//! belong to the router.

mod admitted_call;
mod arrival;
mod broadcast;
pub(crate) mod compression;
mod dry_run;
mod error;
mod from_device;
mod limiter;
pub(crate) mod memory;
mod names;
mod open_streams;
mod pipeline;
pub mod policy;
mod recorder;
mod request;
mod service;
mod stream_callers;
mod streams;
pub mod validate;

pub use arrival::Arrival;
pub use broadcast::BroadcastReplies;
pub use dry_run::{AfterFailure, DryRun};
pub use error::{CallError, InvalidField};
pub use names::{CallNames, InvalidCall};
pub(crate) use open_streams::OpenStream;
pub use open_streams::OpenStreams;
pub use pipeline::CallPipeline;
pub use recorder::CallRecorder;
pub use request::{BroadcastRequest, CallRequest};
pub use rollcall_router::Headers;
pub use service::{CallContext, CallOptions, CallReply, CallService};

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    /// gRPC-specific code must stay in `api`, so that other transports can share these modules.
    #[test]
    fn calls_access_and_events_are_transport_independent() {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        let mut directories = ["calls", "access", "events"].map(|directory| source.join(directory)).to_vec();
        let mut files = 0;
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(directory).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    directories.push(path);
                    continue;
                }
                files += 1;
                let text = fs::read_to_string(&path).unwrap();
                let names_it = |line: &str| {
                    let code = line.split("//").next().unwrap_or_default();
                    code.contains(concat!("ton", "ic"))
                };
                let line = text.lines().position(names_it);
                assert_eq!(
                    line,
                    None,
                    "{} refers to the gRPC library (line index starts at 0)",
                    path.display()
                );
            }
        }
        assert!(files > 20, "too few source files found; the directories may have moved");
    }
}
