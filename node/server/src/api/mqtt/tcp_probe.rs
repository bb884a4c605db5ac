//! Finds out whether a client's network stack responds, without sending it any data.
//!
//! MQTT has no ping from the server, so this makes the kernel send a TCP keepalive probe early. Linux stores
//! the CPU that has processed a socket's latest segment in `SO_INCOMING_CPU`. The probe overwrites that value,
//! and polls until the acknowledgement has replaced it. Reading `TCP_INFO` instead would need `unsafe` code.
//!
//! The check has to precede a command. A missing acknowledgement of the command itself would prove nothing,
//! because a device can run a handler and reboot before it sends a delayed ACK.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use socket2::{SockRef, TcpKeepalive};
use tokio::{
    net::TcpStream,
    time::{Instant, Sleep, sleep},
};

use crate::platform::{incoming_cpu, set_incoming_cpu};

const NO_CPU: usize = i32::MAX as usize;
/// The shortest idle time before a keepalive probe that the kernel accepts.
const IDLE: Duration = Duration::from_secs(1);
/// Probes are repeated this often, at doubling intervals. The kernel's usual probes follow, and eventually
/// close the connection.
const REPEATS: u32 = 6;
const MIN_POLL: Duration = Duration::from_millis(1);
const MAX_POLL: Duration = Duration::from_secs(10);

/// A probe in progress. [`Self::stop`] restores the socket's settings.
pub(super) struct TcpProbe {
    since: Instant,
    repeats: u32,
    timer: Pin<Box<Sleep>>,
    usual: TcpKeepalive,
}

impl TcpProbe {
    /// # Errors
    /// Fails if the kernel does not record incoming segments, as on macOS and in some sandboxes.
    pub(super) fn start(tcp: &TcpStream) -> io::Result<Self> {
        let socket = SockRef::from(tcp);
        if incoming_cpu(&socket)? > NO_CPU {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let retries = socket.tcp_keepalive_retries()?;
        let usual = TcpKeepalive::new().with_time(socket.tcp_keepalive_time()?).with_retries(retries);
        set_incoming_cpu(&socket, NO_CPU)?;
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_retries(retries + REPEATS))?;
        send(&socket)?;
        Ok(Self { since: Instant::now(), repeats: 0, timer: Box::pin(sleep(MIN_POLL)), usual })
    }

    /// Resolves once a segment other than a reset has arrived.
    pub(super) fn poll(&mut self, tcp: &TcpStream, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let socket = SockRef::from(tcp);
        loop {
            ready!(self.timer.as_mut().poll(cx));
            // A socket that has been reset has no peer.
            if incoming_cpu(&socket)? != NO_CPU && tcp.peer_addr().is_ok() {
                return Poll::Ready(Ok(()));
            }
            let waited = self.since.elapsed();
            if self.repeats < REPEATS && waited >= IDLE * (2 << self.repeats) {
                self.repeats += 1;
                send(&socket)?;
            }
            self.timer.as_mut().reset(Instant::now() + (waited / 4).clamp(MIN_POLL, MAX_POLL));
        }
    }

    pub(super) fn stop(self, tcp: &TcpStream) {
        if let Err(error) = SockRef::from(tcp).set_tcp_keepalive(&self.usual) {
            tracing::debug!(%error, "failed to restore the TCP keepalive of an MQTT connection");
        }
    }
}

/// Sends a probe once the connection has been idle for [`IDLE`], which is usually immediately.
fn send(socket: &SockRef<'_>) -> io::Result<()> {
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(IDLE))
}
