//! Accepts local connections, and opens a tunnel for each.

use std::{io, net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use rollcall_server::lifecycle::raise_file_limit;
use rollcall_session::limits::{TUNNEL_CAPACITY, TUNNEL_KEEPALIVE};
use rollcall_transport::TunnelSocket;
use tokio::{
    io::Interest,
    net::{TcpListener, TcpSocket, TcpStream},
    task::JoinSet,
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use super::{
    copy,
    opener::{Notice, Opener},
};
use crate::cli::{CliError, output, pipes};

/// The maximum number of local connections. As many again can wait in each listener's backlog.
const CONNECTIONS: u16 = TUNNEL_CAPACITY;
/// The delay after a failed `accept`, which typically means that file descriptors have run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(200);

/// Forwards the connections of each address to its action, until a signal arrives.
pub(super) async fn listen(ports: Vec<(String, SocketAddr)>, opener: Opener) -> Result<(), CliError> {
    let mut interrupted = pin!(pipes::stop_signal()?);
    raise_file_limit();
    let mut listeners = Vec::new();
    for (action, address) in &ports {
        let cannot_listen = |error| CliError::Io(format!("cannot listen on {address}: {error}"));
        listeners.push((action, bind(*address).map_err(cannot_listen)?));
    }
    for (action, listener) in &listeners {
        let address = listener.local_addr()?;
        if !address.ip().to_canonical().is_loopback() {
            output::print_stderr(
                "warning: everybody who can reach this address can use the tunnel, with your credentials",
            );
        }
        let purpose = if ports.len() > 1 { format!(" for {action}") } else { String::new() };
        output::print_line(&format!("Listening on {address}{purpose}"))?;
    }
    let mut incoming = stream::SelectAll::new();
    for (action, listener) in listeners {
        incoming
            .push(stream::poll_fn(move |cx| listener.poll_accept(cx).map(|it| Some((action.clone(), it)))));
    }
    let opener = Arc::new(opener);
    let at_limit = Notice::default();
    let mut connections = JoinSet::new();
    let stop = CancellationToken::new();
    loop {
        let has_capacity = connections.len() < CONNECTIONS.into();
        if !has_capacity {
            at_limit
                .print(&format!("{CONNECTIONS} connections are open, which is the limit; further ones wait"));
        }
        tokio::select! {
            _ = &mut interrupted => break,
            Some(_) = connections.join_next() => {}
            Some((action, accepted)) = incoming.next(), if has_capacity => match accepted {
                Ok((socket, peer)) => {
                    let (opener, stop) = (Arc::clone(&opener), stop.clone());
                    connections.spawn(async move {
                        if let Err(error) = serve(socket, &opener, &action, &stop).await {
                            output::print_stderr(&format!("connection from {peer}: {error}"));
                        }
                    });
                }
                Err(error) => {
                    output::print_stderr(&format!("cannot accept a connection: {error}"));
                    sleep(ACCEPT_BACKOFF).await;
                }
            },
        }
    }
    drop(incoming);
    stop.cancel();
    connections.join_all().await;
    Ok(())
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(CONNECTIONS.into())
}

async fn serve(
    socket: TcpStream,
    opener: &Opener,
    action: &str,
    stop: &CancellationToken,
) -> Result<(), CliError> {
    let mut socket = TunnelSocket::new(socket, TUNNEL_KEEPALIVE)?;
    let (source, _) = socket.split();
    let opening = Box::pin(opener.open(action, source.ready(Interest::ERROR)));
    let Some(opened) = stop.run_until_cancelled(opening).await else { return Ok(()) };
    let (reader, writer) = opened?;
    let result = copy::forward_socket(socket, reader, writer, stop).await;
    opener.tunnel_closed();
    result
}
