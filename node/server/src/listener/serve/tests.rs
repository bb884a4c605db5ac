use std::future::ready;

use http_body_util::Empty;
use hyper::client::conn::http2;
use hyper_util::rt::TokioExecutor;
use rollcall_transport::{ListenerOptions, incoming};
use tokio::net::{TcpListener, TcpStream};

use super::*;

const LONG: Duration = Duration::from_secs(600);
const MAX_WAIT: Duration = Duration::from_secs(30);

fn options() -> ServerOptions {
    let limits = ConnectionLimits {
        of_identity: 0,
        bytes: 1 << 20,
        streams: 100,
        devices: 1,
        headers_bytes: 1 << 16,
        handshake_timeout: LONG,
        attach_timeout: LONG,
        request_timeout: LONG,
    };
    ServerOptions {
        limits,
        streams: None,
        frame_bytes: 1 << 14,
        unsent_bytes: None,
        stream_window_bytes: 1 << 16,
        keepalive: LONG,
        inline: &[],
        idle: LONG,
        retirement: None,
    }
}

#[tokio::test]
async fn http2_connection_closes_while_http1_connections_are_held() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let incoming = incoming(listener, "test", ListenerOptions::default()).unwrap();
    let address = incoming.address();
    let service = tower::service_fn(|_| ready(Ok(Response::new(Empty::<Bytes>::new()))));
    let last_requests = LastRequests::default();
    let _held = last_requests.hold();
    let stop = CancellationToken::new();
    let server = Server::new(service, None::<Arc<Infallible>>, options(), last_requests, None);
    let server = tokio::spawn(server.run(incoming, stop.clone()));

    let socket = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let (mut requests, connection) = http2::handshake(TokioExecutor::new(), socket).await.unwrap();
    tokio::spawn(connection);
    let request = Request::get("http://node/").body(Empty::<Bytes>::new()).unwrap();
    requests.send_request(request).await.unwrap();

    stop.cancel();
    timeout(MAX_WAIT, server).await.expect("the HTTP/2 connection should receive GOAWAY and close").unwrap();
}
