//! The body of a streamed HTTP reply. The status has already been sent when a stream fails, so the
//! body ends with an error. hyper then closes an HTTP/1.1 connection without the final chunk, or
//! resets an HTTP/2 stream.

use std::{future::pending, io};

use axum::body::Body;
use futures::{FutureExt, StreamExt, stream::unfold};
use tokio::time::sleep;

use crate::{access::SessionCredential, api::streamed_reply::Pieces, limits::STREAM_ABORT_DELAY};

/// Returns a body that is aborted if `pieces` fails or `credential` ends.
pub(super) fn of(pieces: Pieces, credential: Option<SessionCredential>) -> Body {
    let ended = async move {
        match credential {
            Some(credential) => credential.ended().await,
            None => pending().await,
        }
    };
    Body::from_stream(unfold(Some((pieces, ended.boxed())), |state| async move {
        let (mut pieces, mut ended) = state?;
        let cause = tokio::select! {
            biased;
            _ = &mut ended => "the caller's credential has ended".to_owned(),
            piece = pieces.next() => match piece? {
                Ok(bytes) => return Some((Ok(bytes), Some((pieces, ended)))),
                Err(failure) => failure.to_string(),
            },
        };
        drop(pieces);
        tracing::debug!(cause, "aborting a streamed reply");
        sleep(STREAM_ABORT_DELAY).await;
        Some((Err(io::Error::other(cause)), None))
    }))
}
