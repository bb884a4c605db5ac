//! Tests that a node depends neither on reaching its own address, nor on its peers' addresses being right.

use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rollcall_server::config::table;
use tokio::{net::TcpStream, time::timeout};
use tonic::body::Body;

use super::support::node::{Place, TestNode};

#[tokio::test(flavor = "multi_thread")]
async fn only_node_starts_and_restarts_although_its_advertised_address_is_unreachable() {
    // Nothing listens on the ports of this place.
    let elsewhere = Place::new();
    let address = elsewhere.peer_addr();
    let settings = [(&table::ADVERTISE_PEER_ADDR, address.as_str()), (&table::JOIN, address.as_str())];
    let place = TestNode::ready(&settings).await.stopped().await;
    let node = TestNode::ready_at(place, &settings).await;
    assert_eq!(node.page("/readyz").await.1.trim(), "ready");
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_is_closed_after_a_request_for_another_node() {
    let place = Place::new();
    let address = place.peer_addr();
    let _node = TestNode::ready_at(place, &[]).await;
    let socket = TcpStream::connect(&address).await.expect("failed to connect");
    let opened = http2::handshake(TokioExecutor::new(), TokioIo::new(socket)).await;
    let (mut requests, connection) = opened.expect("the handshake failed");
    let connection = tokio::spawn(connection);
    let mut describe = async |target: &str| {
        let request =
            http::Request::post(format!("http://{address}/rollcall.peer.v1.MembershipService/Describe"))
                .header("content-type", "application/grpc")
                .header("rollcall-target-id", target)
                .body(Body::empty());
        requests.send_request(request.expect("the request should be valid")).await.map(drop)
    };
    for target in ["1", "1", "2"] {
        describe(target).await.expect("the connection should be open");
    }
    let closed = timeout(std::time::Duration::from_secs(30), connection).await;
    assert!(closed.is_ok(), "the node should have closed the connection");
}
