//! Open-loop calls, sent at a fixed rate regardless of pending calls.

use std::{sync::Arc, time::Duration};

use rollcall_proto::api::InvokeRequest;
use rollcall_testkit::load::{Schedule, open_loop};
use tokio::task::JoinHandle;

use super::{TestBed, load::ending, setup::sleep_call};
use crate::Node;

/// The rate through each node.
const CALLS_PER_SECOND: f64 = 20.0;
const TIMEOUT: prost_types::Duration = prost_types::Duration { seconds: 5, nanos: 0 };

/// Calls that are sent at a fixed rate.
#[derive(Debug)]
pub struct OpenLoopCalls(Vec<JoinHandle<()>>);

impl OpenLoopCalls {
    /// Waits until all calls have ended.
    pub async fn ended(self) {
        for through in self.0 {
            let _ = through.await;
        }
    }
}

impl TestBed {
    /// Calls `devices` round-robin through each node in `through`, for the duration `length`.
    pub fn open_loop(
        &self,
        through: &[Arc<Node>],
        devices: &[String],
        length: Duration,
    ) -> anyhow::Result<OpenLoopCalls> {
        let callers = through.iter().filter(|_| !devices.is_empty()).map(|node| {
            let (api, journal, devices) = (node.api()?, self.journal.clone(), devices.to_vec());
            let begun_at = self.journal.now();
            let calls = open_loop(Schedule::constant(CALLS_PER_SECOND, length), move |number, _| {
                let device = &devices[number % devices.len()];
                let request_id = format!("fresh-{begun_at:?}-{}-{number}", api.node);
                let call = InvokeRequest {
                    timeout: Some(TIMEOUT),
                    ..sleep_call(device, request_id, Duration::ZERO)
                };
                let open = journal.sent(&call, &api.node);
                let (api, journal) = (api.clone(), journal.clone());
                async move { journal.ended(open, ending(api.call(call).await)) }
            });
            anyhow::Ok(tokio::spawn(async move {
                match calls.await {
                    Ok(calls) => drop(calls.join_all().await),
                    Err(error) => eprintln!("cannot start an open loop: {error}"),
                }
            }))
        });
        callers.collect::<anyhow::Result<_>>().map(OpenLoopCalls)
    }
}
