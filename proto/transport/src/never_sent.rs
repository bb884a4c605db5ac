//! Recognizes errors that prove that the server never processed a request, so that it is safe to
//! retry even if it is not idempotent.

use std::error::Error;

/// Returns true if the server certainly did not process the failed request.
///
/// This is the case if the connection closed while the request was still queued, if the server sent
/// a GOAWAY with a lower last stream id, or if it reset the stream with `REFUSED_STREAM` (RFC 9113,
/// sections 6.8 and 8.7).
///
/// When a server shuts a connection down gracefully with GOAWAY, hyper's client fails the requests
/// that are queued or have sent only their headers. grpc-go and grpcio retry them transparently.
pub fn was_never_sent(error: &(dyn Error + 'static)) -> bool {
    let mut next = Some(error);
    while let Some(error) = next {
        if error.downcast_ref().is_some_and(hyper::Error::is_canceled) {
            return true;
        }
        if let Some(error) = error.downcast_ref::<h2::Error>() {
            let is_refused = error.is_reset() && error.reason() == Some(h2::Reason::REFUSED_STREAM);
            return error.is_remote() && (error.is_go_away() || is_refused);
        }
        next = error.source();
    }
    false
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::Request;
    use http_body_util::Empty;
    use hyper::client::conn::http2::{SendRequest, handshake};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use tokio::io::DuplexStream;

    use super::*;

    type Sender = SendRequest<Empty<Bytes>>;
    type Server = h2::server::Connection<DuplexStream, Bytes>;

    async fn connected() -> (Sender, Server) {
        let (ours, theirs) = tokio::io::duplex(64 * 1024);
        let (client, server) =
            tokio::join!(handshake(TokioExecutor::new(), TokioIo::new(ours)), h2::server::handshake(theirs));
        let (sender, connection) = client.unwrap();
        tokio::spawn(connection);
        (sender, server.unwrap())
    }

    async fn failed(sender: &mut Sender) -> hyper::Error {
        let request = Request::builder().uri("http://there/").body(Empty::new()).unwrap();
        sender.send_request(request).await.unwrap_err()
    }

    #[tokio::test]
    async fn request_after_goaway_counts_as_unsent() {
        let (mut sender, mut server) = connected().await;
        server.graceful_shutdown();
        tokio::spawn(async move { while server.accept().await.is_some() {} });
        while !sender.is_closed() {
            tokio::task::yield_now().await;
        }
        assert!(was_never_sent(&failed(&mut sender).await));
    }

    #[tokio::test]
    async fn refused_stream_counts_as_unsent_but_cancelled_does_not() {
        for (reason, unsent) in [(h2::Reason::REFUSED_STREAM, true), (h2::Reason::CANCEL, false)] {
            let (mut sender, mut server) = connected().await;
            tokio::spawn(async move {
                while let Some(Ok((_, mut answer))) = server.accept().await {
                    answer.send_reset(reason);
                }
            });
            assert_eq!(was_never_sent(&failed(&mut sender).await), unsent, "{reason}");
        }
    }

    #[tokio::test]
    async fn request_on_dropped_connection_may_have_been_sent() {
        let (mut sender, mut server) = connected().await;
        tokio::spawn(async move { server.accept().await.map(drop) });
        assert!(!was_never_sent(&failed(&mut sender).await));
    }
}
