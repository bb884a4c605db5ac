//! Child process that sends attack traffic to one of the benchmark's own nodes at a fixed rate.

use std::{
    io::ErrorKind,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::Context;
use clap::Args;
use rollcall_agent::Access;
use rollcall_cluster_tests::Certificates;
use tokio::{
    io::AsyncWriteExt,
    net::{TcpSocket, TcpStream},
    sync::mpsc,
    time::{Instant, MissedTickBehavior, interval_at, sleep},
};
use tonic::transport::Uri;

use super::{connection::AttackConnection, kinds::Kind, pattern::AttackPattern};
use crate::{
    children::{commands, send},
    limits::HALF_OPEN,
};

/// The attack and its target node.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Kind of attack.
    kind: Kind,
    /// URL of the node's API listener.
    api: Uri,
    /// URL of the node's device listener.
    device: Uri,
    /// URL of the node's peer listener.
    peer: Uri,
    /// Directory with the cluster's certificates.
    certificates: PathBuf,
    /// A token that the node rejects.
    token: String,
}

/// Delay before reconnecting after a failed connection attempt.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Attacks until the parent sends a line on stdin. Then reports the attack's rate (or the number of
/// half-open connections) and waits for the parent to exit.
pub(crate) async fn serve(options: Options) -> anyhow::Result<()> {
    let mut commands = commands();
    let done = if options.kind == Kind::HalfOpen {
        let open = half_open(&options).await?;
        send("begun");
        commands.next_line().await?;
        // Count only the connections that are still open at the end of the measurement.
        open.iter().filter(|stream| is_open(stream)).count() as f64
    } else {
        let access = Certificates::at(&options.certificates).access(Some("harness"))?;
        let pattern = Arc::new(AttackPattern::of(options.kind, &options.token));
        let (sent, (opening, mut open)) = (Arc::new(AtomicU64::new(0)), mpsc::channel::<()>(1));
        let to = match options.kind {
            Kind::Strangers => &options.peer,
            Kind::DeviceFrames => &options.device,
            _ => &options.api,
        };
        for _ in 0..pattern.connections {
            let (pattern, sent) = (Arc::clone(&pattern), Arc::clone(&sent));
            tokio::spawn(attack(access.clone(), to.clone(), pattern, sent, opening.clone()));
        }
        // Each task drops its sender after its first connection, so `recv` returns once all have
        // started.
        drop(opening);
        open.recv().await;
        let (from, begun) = (sent.load(Relaxed), Instant::now());
        send("begun");
        commands.next_line().await?;
        (sent.load(Relaxed) - from) as f64 / begun.elapsed().as_secs_f64()
    };
    send(done);
    while let Some(_command) = commands.next_line().await? {}
    Ok(())
}

/// Sends `pattern` on one connection, and reconnects whenever the node closes it.
async fn attack(
    access: Access,
    to: Uri,
    pattern: Arc<AttackPattern>,
    sent: Arc<AtomicU64>,
    opening: mpsc::Sender<()>,
) {
    let mut opening = Some(opening);
    loop {
        let Ok(mut connection) = AttackConnection::open(&access, &to).await else {
            if pattern.is_refused {
                sent.fetch_add(1, Relaxed);
                drop(opening.take());
            }
            sleep(if pattern.is_refused { pattern.every } else { RETRY_DELAY }).await;
            continue;
        };
        let mut accepted = connection.send(&pattern.begin).await;
        drop(opening.take());
        // Add jitter so that the connections do not all send at the same time.
        let first = Instant::now() + pattern.every.mul_f64(rand::random());
        let mut clock = interval_at(first, pattern.every);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for time in 0.. {
            clock.tick().await;
            if !accepted || connection.is_over() {
                break;
            }
            accepted = connection.send(&(pattern.more)(time)).await;
            sent.fetch_add(pattern.counts.into(), Relaxed);
        }
    }
}

/// Opens connections that never complete the TLS handshake, from five loopback addresses to the API
/// and device listeners. Half of them send the start of a handshake.
async fn half_open(options: &Options) -> anyhow::Result<Vec<TcpStream>> {
    let ports = [&options.api, &options.device].map(Uri::port_u16);
    let mut open = Vec::with_capacity(HALF_OPEN);
    for number in 0..HALF_OPEN {
        let socket = TcpSocket::new_v4()?;
        socket.bind(([127, 0, 0, 2 + (number % 5) as u8], 0).into())?;
        let port = ports[number % 2].context("the listener URL has no port")?;
        let mut stream = socket.connect(([127, 0, 0, 1], port).into()).await?;
        // Header of a TLS record that claims 256 bytes.
        stream.write_all(&[22, 3, 1, 1, 0][..number / 2 % 2 * 5]).await?;
        open.push(stream);
    }
    Ok(open)
}

fn is_open(stream: &TcpStream) -> bool {
    matches!(stream.try_read(&mut [0]), Err(error) if error.kind() == ErrorKind::WouldBlock)
}
