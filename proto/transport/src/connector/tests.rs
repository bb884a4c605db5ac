use std::net::SocketAddr;

use bytes::Bytes;
use http::Request;
use http_body_util::Empty;
use hyper::client::conn::http2::handshake;
use hyper_util::rt::TokioExecutor;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket},
};

use super::*;
use crate::{
    ListenerOptions, Trust, incoming,
    test_files::{TestFiles, server},
};

const SHORT: Duration = Duration::from_secs(2);

/// Starts an HTTP/2 server that responds to every request with 200.
async fn serving() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                // The handshake fails for clients that use another protocol.
                let Ok(mut connection) = h2::server::handshake(stream).await else { return };
                while let Some(Ok((_, mut answer))) = connection.accept().await {
                    answer.send_response(http::Response::new(()), true).unwrap();
                }
            });
        }
    });
    address
}

fn uri(address: SocketAddr) -> Uri {
    format!("http://{address}").parse().unwrap()
}

async fn problem(connector: &Connector, uri: &str) -> String {
    connector.open(&uri.parse().unwrap()).await.expect_err("connection attempt should fail").to_string()
}

#[tokio::test]
async fn request_succeeds_after_first_server_frame() {
    let address = serving().await;
    let opened = Connector::system().call(uri(address)).await.unwrap();
    let (mut sender, connection) = handshake(TokioExecutor::new(), opened).await.unwrap();
    tokio::spawn(connection);
    let request = Request::builder().uri(uri(address)).body(Empty::<Bytes>::new()).unwrap();
    assert_eq!(sender.send_request(request).await.unwrap().status(), 200);
}

#[tokio::test]
async fn network_loss_resets_connections() {
    let (address, network) = (serving().await, Network::default());
    let connector = Connector::system().over(network.clone());
    let mut opened = connector.open(&uri(address)).await.unwrap();
    assert!(opened.read_u8().await.is_ok());
    network.lose();
    let broken = opened.read_u8().await.unwrap_err();
    assert_eq!(broken.kind(), io::ErrorKind::ConnectionReset);
    assert_eq!(problem(&connector, &uri(address).to_string()).await, "the simulated network is down");

    network.restore();
    let mut opened = connector.open(&uri(address)).await.unwrap();
    // Restoring a network that was not lost leaves connections open.
    network.restore();
    assert!(opened.read_u8().await.is_ok());
    // Even a brief loss breaks the connection.
    network.lose();
    network.restore();
    assert!(opened.read_u8().await.is_err());
}

#[tokio::test]
async fn all_resolved_addresses_are_tried() {
    // The first address has a full accept backlog, so it behaves like a host that is down. The
    // second address accepts connections but never responds.
    let dark = TcpSocket::new_v4().unwrap();
    dark.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let dark = dark.listen(0).unwrap();
    let full: Vec<_> =
        (0..4).map(|_| tokio::spawn(tokio::net::TcpStream::connect(dark.local_addr().unwrap()))).collect();
    let hung = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let live = serving().await;
    let addresses = [dark.local_addr().unwrap(), hung.local_addr().unwrap(), live];
    let connector = Connector::system().within(SHORT);
    let mut problem = None;
    let opened = connector
        .try_all(&uri(live), "", Addresses::new(addresses.into()), &Reached::new(), &mut problem)
        .await;
    assert!(opened.is_some(), "{problem:?}");
    full.iter().for_each(tokio::task::JoinHandle::abort);
}

#[tokio::test]
async fn timeout_names_the_step_in_which_the_server_hangs() {
    let hung = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let files = TestFiles::new();
    let trust = Trust::Authorities(files.identity("node", -1, 1).certificate);
    let connector = Connector::with_tls(ClientFiles { trust, identity: None }).unwrap();
    for connector in [connector.clone().within(SHORT / 4), connector.until_stalled(SHORT / 4)] {
        for (scheme, step) in [("http", "the HTTP/2 handshake"), ("https", "the TLS handshake")] {
            let problem = problem(&connector, &format!("{scheme}://{}", hung.local_addr().unwrap())).await;
            assert!(problem.starts_with(&format!("{step} timed out after")), "{problem}");
        }
    }
}

#[tokio::test]
async fn slow_handshake_outlasts_the_stall_timeout() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let uri = uri(listener.local_addr().unwrap());
    let connector = Connector::system().until_stalled(SHORT);
    let trickle = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        // An empty SETTINGS frame.
        for byte in [0, 0, 0, 4, 0, 0, 0, 0, 0] {
            sleep(SHORT / 6).await;
            stream.write_all(&[byte]).await.unwrap();
        }
        stream
    };
    tokio::join!(connector.open(&uri), trickle).0.unwrap();
}

#[tokio::test]
async fn scheme_mismatch_error_names_correct_scheme() {
    let files = TestFiles::new();
    let identity = files.identity("node", -1, 1);
    let trust = Trust::Authorities(identity.certificate.clone());
    let connector = Connector::with_tls(ClientFiles { trust, identity: None }).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let entry = ListenerOptions { tls: Some(server(identity).unwrap()), ..ListenerOptions::default() };
    let incoming = incoming(listener, "test", entry).unwrap();
    let plain = problem(&connector, &connector.url(&incoming.address().to_string())).await;
    assert!(plain.contains("needs https://"), "{plain}");
    let by_tls = problem(&connector, &format!("https://{}", serving().await)).await;
    assert!(by_tls.contains("needs http://"), "{by_tls}");
}

#[tokio::test]
async fn blocked_write_times_out_only_on_request() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (uri, plain) = (uri(listener.local_addr().unwrap()), Connector::system().for_web());
    for (connector, expected) in
        [(plain.clone(), None), (plain.with_write_timeout(), Some(io::ErrorKind::TimedOut))]
    {
        let mut connection = connector.open(&uri).await.unwrap();
        tokio::time::pause();
        let written = timeout(limits::STALL_TIMEOUT * 10, connection.write_all(&vec![0; 32 << 20])).await;
        assert_eq!(written.ok().map(|written| written.unwrap_err().kind()), expected);
        tokio::time::resume();
    }
}
