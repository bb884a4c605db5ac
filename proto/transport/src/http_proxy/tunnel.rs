//! The `CONNECT` handshake with a proxy.

use std::io;

use http::StatusCode;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use super::HttpProxy;
use crate::{
    addresses::{Addresses, look_up},
    limits::{TUNNEL_RESPONSE_BYTES, TUNNEL_TIMEOUT},
};

impl HttpProxy {
    /// Opens a tunnel to a server. The proxy resolves `host`.
    ///
    /// # Errors
    ///
    /// Fails if the proxy is unreachable or refuses the tunnel. The message names the proxy.
    pub(crate) async fn tunnel(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let target = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let opened = timeout(TUNNEL_TIMEOUT, self.handshake(&target)).await.unwrap_or_else(|_elapsed| {
            let problem = format!("no tunnel to {target} was opened within {TUNNEL_TIMEOUT:?}");
            Err(io::Error::new(io::ErrorKind::TimedOut, problem))
        });
        opened.map_err(|error| io::Error::new(error.kind(), format!("proxy {self}: {error}")))
    }

    async fn handshake(&self, target: &str) -> io::Result<TcpStream> {
        let mut stream = self.connect().await?;
        let mut request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n");
        if let Some(credentials) = &self.credentials {
            request.push_str(&format!("Proxy-Authorization: Basic {credentials}\r\n"));
        }
        request.push_str("\r\n");
        stream.write_all(request.as_bytes()).await?;
        let status = read_status(&mut stream).await?;
        if status.is_success() {
            return Ok(stream);
        }
        let advice = match (status.as_u16(), &self.credentials) {
            // tinyproxy responds to a wrong password with 401.
            (401 | 407, Some(_)) => {
                "check the user name and password, and that the proxy accepts Basic authentication"
            }
            (401 | 407, None) => "add credentials to its URL, as in http://USER:PASSWORD@HOST:PORT",
            (500.., _) => "check that the proxy can reach the server",
            _ => "check that the proxy allows CONNECT to this host and port; many allow only port 443",
        };
        Err(io::Error::other(format!("CONNECT {target} failed with status {status}; {advice}")))
    }

    async fn connect(&self) -> io::Result<TcpStream> {
        let mut addresses = Addresses::new(look_up(self.host.trim_matches(['[', ']']), self.port).await?);
        let mut problem = io::Error::other("the host name resolved to no addresses");
        while let Some(connected) = addresses.next().await {
            match connected {
                Ok(stream) => return Ok(stream),
                Err(error) => problem = error,
            }
        }
        Err(problem)
    }
}

/// Reads the head of a response one byte at a time, because what follows belongs to the tunnel.
/// Errors quote none of the response, since a proxy may echo the credentials.
pub(super) async fn read_status(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<StatusCode> {
    let not_http = || io::Error::other("the response is not HTTP; check the proxy's port");
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        if head.len() == TUNNEL_RESPONSE_BYTES {
            return Err(io::Error::other(format!("the response head exceeds {TUNNEL_RESPONSE_BYTES} bytes")));
        }
        let mut byte = [0];
        if stream.read(&mut byte).await? == 0 {
            return Err(io::Error::other("the connection was closed before a complete response to CONNECT"));
        }
        head.extend(byte);
        if !head.starts_with(b"HTTP/1.") && !b"HTTP/1.".starts_with(&head) {
            return Err(not_http());
        }
    }
    let code = head.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).nth(1);
    code.and_then(|code| StatusCode::from_bytes(code).ok()).ok_or_else(not_http)
}
