//! The body of a streamed HTTP reply. The status has already been sent when a stream fails, so the
//! body ends with an error. hyper then closes an HTTP/1.1 connection without the final chunk, or
//! resets an HTTP/2 stream.

use axum::body::Body;
use futures::TryStreamExt;
use tokio::time::sleep;

use crate::{api::streamed_reply::Pieces, limits::STREAM_ABORT_DELAY};

/// Returns a body that is aborted if `pieces` fails.
pub(super) fn of(pieces: Pieces) -> Body {
    Body::from_stream(pieces.or_else(async |failure| {
        tracing::debug!(%failure, "aborting a streamed reply");
        sleep(STREAM_ABORT_DELAY).await;
        Err(failure)
    }))
}
