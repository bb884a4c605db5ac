//! Code that was written for a released version of this crate still compiles and works.

use std::{collections::HashSet, hash::Hash};

use rollcall_proto::{
    api::{self, stream_service_client::StreamServiceClient, stream_service_server},
    peer,
};
use tonic::{Code, Request, Response, Status};

/// Implements only the method that the service had in 0.2.0.
struct ReleasedMock;

#[tonic::async_trait]
impl stream_service_server::StreamService for ReleasedMock {
    type StreamReplyStream = tokio_stream::Empty<Result<api::StreamReplyResponse, Status>>;

    async fn stream_reply(
        &self,
        _: Request<api::InvokeRequest>,
    ) -> Result<Response<Self::StreamReplyStream>, Status> {
        Ok(Response::new(tokio_stream::empty()))
    }
}

#[tokio::test]
async fn server_need_not_implement_later_methods() {
    let mut client = StreamServiceClient::new(stream_service_server::StreamServiceServer::new(ReleasedMock));
    client.stream_reply(api::InvokeRequest::default()).await.unwrap();
    let status = client.list_streams(api::ListStreamsRequest::default()).await.unwrap_err();
    assert_eq!(status.code(), Code::Unimplemented);
    assert_eq!(status.message(), "this server does not implement `list_streams`");
}

#[track_caller]
fn assert_usable_as_key<T: Clone + Default + Eq + Hash>(message: T) {
    assert_eq!(HashSet::from([message.clone(), message, T::default()]).len(), 2);
}

#[test]
fn messages_keep_their_traits() {
    let entry = || [("key".to_owned(), "value".to_owned())];
    let event = api::Event { metadata: entry().into(), ..Default::default() };
    assert_usable_as_key(api::SubscribeEventsResponse { event: Some(event), ..Default::default() });
    assert_usable_as_key(api::ExplainRouteRequest { labels: entry().into(), ..Default::default() });

    let policy = || Some(api::GroupPolicy { rules: vec![Default::default()], ..Default::default() });
    assert_usable_as_key(api::GetGroupPolicyResponse { policy: policy(), ..Default::default() });
    assert_usable_as_key(api::SetGroupPolicyRequest { policy: policy(), ..Default::default() });
    assert_usable_as_key(api::SetGroupPolicyResponse { policy: policy(), ..Default::default() });

    let beat = peer::LinkBeat { number: 1, ..Default::default() };
    // Repeating the value requires `Copy`.
    assert_usable_as_key([beat; 2]);
}
