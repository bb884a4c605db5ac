//! The body of a streamed HTTP reply. The status has already been sent when a stream fails, so the
//! body ends with an error. hyper then closes an HTTP/1.1 connection without the final chunk, or
//! resets an HTTP/2 stream.

use axum::body::Body;
use bytes::Bytes;
use futures::{StreamExt, stream::unfold};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    api::streamed_reply::Pieces,
    limits::{STREAM_ABORT_DELAY, STREAM_FLUSH_TIMEOUT},
};

/// A piece that the connection has not written yet, for example because of HTTP/2 flow control.
/// hyper has no way to flush a body, but it drops each piece once it has been written.
struct Unsent {
    bytes: Bytes,
    _counted: watch::Receiver<()>,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Returns a body that is aborted if `pieces` fails, after the earlier pieces have been written.
pub(super) fn of(pieces: Pieces) -> Body {
    Body::from_stream(
        unfold((pieces, watch::Sender::new(())), |(mut pieces, unsent)| async move {
            let next = pieces.next().await?;
            if let Err(failure) = &next {
                tracing::debug!(reason = %failure.reason, why = failure.loggable_message(), "aborting a streamed reply");
                let _ = timeout(STREAM_FLUSH_TIMEOUT, unsent.closed()).await;
                sleep(STREAM_ABORT_DELAY).await;
            }
            let next = next.map(|bytes| Bytes::from_owner(Unsent { bytes, _counted: unsent.subscribe() }));
            Some((next, (pieces, unsent)))
        })
        .fuse(),
    )
}
