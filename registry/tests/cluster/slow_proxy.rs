//! A TCP proxy in front of a node that can be throttled.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, tcp::OwnedReadHalf, tcp::OwnedWriteHalf},
};

use super::NodeSetup;

/// The bytes that a throttled proxy forwards per step, and the delay between steps. This allows
/// about ten small entries per second, including responses.
const SLOW_BYTES: usize = 100;
const SLOW_PAUSE: Duration = Duration::from_millis(50);

/// Forwards all connections to a node until the test's runtime ends.
pub(crate) struct SlowProxy {
    is_slow: Arc<AtomicBool>,
}

impl SlowProxy {
    /// Starts a proxy in front of a stopped node, and makes the node advertise the proxy's address.
    pub(crate) async fn before(setup: &mut NodeSetup) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        setup.addr = listener.local_addr().unwrap();
        let is_slow = Arc::new(AtomicBool::new(false));
        tokio::spawn(listen(listener, setup.listen_addr, Arc::clone(&is_slow)));
        Self { is_slow }
    }

    pub(crate) fn set_slow(&self, is_slow: bool) {
        self.is_slow.store(is_slow, Ordering::SeqCst);
    }
}

async fn listen(listener: TcpListener, target: SocketAddr, is_slow: Arc<AtomicBool>) {
    while let Ok((client, _)) = listener.accept().await {
        let Ok(server) = TcpStream::connect(target).await else { continue };
        let ((client_in, client_out), (server_in, server_out)) = (client.into_split(), server.into_split());
        tokio::spawn(forward(client_in, server_out, Arc::clone(&is_slow)));
        tokio::spawn(forward(server_in, client_out, Arc::clone(&is_slow)));
    }
}

async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, is_slow: Arc<AtomicBool>) {
    let mut bytes = vec![0; 64 * 1024];
    loop {
        let is_slow = is_slow.load(Ordering::SeqCst);
        let max_bytes = if is_slow { SLOW_BYTES } else { bytes.len() };
        match from.read(&mut bytes[..max_bytes]).await {
            Ok(read) if read > 0 && to.write_all(&bytes[..read]).await.is_ok() => {}
            _ => return,
        }
        if is_slow {
            tokio::time::sleep(SLOW_PAUSE).await;
        }
    }
}
