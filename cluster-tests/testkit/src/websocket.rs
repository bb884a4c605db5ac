//! The client's side of a WebSocket handshake, without TLS.

use anyhow::{Context, ensure};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_tungstenite::{WebSocketStream, tungstenite::protocol::Role};

/// An open WebSocket.
pub type WebSocket = WebSocketStream<TcpStream>;

/// Opens a WebSocket at `path`, and returns it with the head of the server's response. Each line
/// of `headers` must end with CRLF.
///
/// # Errors
/// If the server refuses the upgrade, the error contains the head of its response.
pub async fn connect(address: &str, path: &str, headers: &str) -> anyhow::Result<(WebSocket, String)> {
    let mut stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let request = format!(
        "GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
         sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n{headers}\r\n"
    );
    stream.write_all(request.as_bytes()).await?;
    // Read one byte at a time, because the first message may follow the response head in the same
    // TCP segment.
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.context("no response to the WebSocket handshake")?);
    }
    let head = String::from_utf8(head)?;
    ensure!(head.starts_with("HTTP/1.1 101 "), "{head}");
    Ok((WebSocketStream::from_raw_socket(stream, Role::Client, None).await, head))
}
