//! The response stream of a broadcast: a start message, one result per device, and a summary.

use tokio::time::{Instant, timeout_at};
use tonic::{Status, Streaming};

use super::CallError;
use crate::api::{
    BroadcastResponse, BroadcastStart, BroadcastSummary, InvokeResponse, Outcome, broadcast_response::Kind,
    broadcast_result,
};

/// An item of a [`BroadcastStream`].
#[derive(Debug, Clone, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "all items but one are results")]
pub enum BroadcastItem {
    /// The result of one device's call.
    Result {
        /// The id of the device that was called.
        device_id: String,
        /// The device's reply, or the failure.
        result: Result<InvokeResponse, CallError>,
    },
    /// The totals of the broadcast. This is always the last item.
    Summary(BroadcastSummary),
}

/// A broadcast in progress.
///
/// Reading slowly applies backpressure to the broadcast. Dropping the stream cancels the calls in
/// flight and sends no further ones.
#[derive(Debug)]
pub struct BroadcastStream {
    start: BroadcastStart,
    answers: Streaming<BroadcastResponse>,
    give_up: Instant,
    over: bool,
}

impl BroadcastStream {
    /// Waits for the start message. Later reads time out at `give_up`.
    pub(super) async fn begin(
        mut answers: Streaming<BroadcastResponse>,
        give_up: Instant,
    ) -> Result<Self, Status> {
        match answers.message().await?.and_then(|answer| answer.kind) {
            Some(Kind::Start(start)) => Ok(Self { start, answers, give_up, over: false }),
            _ => Err(Status::unknown("the broadcast stream did not begin with a start message")),
        }
    }

    /// Returns the start message, with the number of devices and the request id.
    #[must_use]
    pub fn start(&self) -> &BroadcastStart {
        &self.start
    }

    /// Returns the next item, or `None` after the summary.
    ///
    /// # Errors
    ///
    /// Fails if the stream ends or times out before the summary. Devices without a result may have
    /// executed the call.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: dropping the future loses no items.
    pub async fn next(&mut self) -> Result<Option<BroadcastItem>, CallError> {
        while !self.over {
            let answer = timeout_at(self.give_up, self.answers.message()).await;
            let answer =
                answer.map_err(|_elapsed| CallError::deadline(Outcome::Unknown)).and_then(|answer| {
                    // Devices without a result may have executed the call.
                    answer.map_err(|status| CallError { outcome: Outcome::Unknown, ..status.into() })
                });
            let answer = match answer {
                Ok(Some(answer)) => answer,
                Ok(None) => {
                    return Err(self.ended(Status::unknown("the broadcast ended without a summary").into()));
                }
                Err(error) => return Err(self.ended(error)),
            };
            match answer.kind {
                Some(Kind::Result(result)) => {
                    let ended = match result.result {
                        Some(broadcast_result::Result::Response(response)) => Ok(response),
                        Some(broadcast_result::Result::Failure(failure)) => Err(failure.into()),
                        None => Err(Status::unknown("the node sent an empty result").into()),
                    };
                    return Ok(Some(BroadcastItem::Result { device_id: result.device_id, result: ended }));
                }
                Some(Kind::Summary(summary)) => {
                    self.over = true;
                    return Ok(Some(BroadcastItem::Summary(summary)));
                }
                // Skip message kinds that newer nodes may send.
                Some(Kind::Start(_)) | None => {}
            }
        }
        Ok(None)
    }

    fn ended(&mut self, error: CallError) -> CallError {
        self.over = true;
        error
    }
}
