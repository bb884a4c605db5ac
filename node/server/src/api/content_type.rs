//! Recognizes gRPC requests by their content type.

use http::{Request, header::CONTENT_TYPE};

/// Returns whether the content type is `application/grpc`, with any message encoding. gRPC-Web does
/// not match.
pub(super) fn is_grpc<B>(request: &Request<B>) -> bool {
    const GRPC: &[u8] = b"application/grpc";
    let kind = request.headers().get(CONTENT_TYPE).map(|kind| kind.as_bytes());
    kind.and_then(|kind| kind.split_at_checked(GRPC.len())).is_some_and(|(start, rest)| {
        (start == GRPC || start.eq_ignore_ascii_case(GRPC))
            && matches!(rest.first(), None | Some(b'+' | b';'))
    })
}
