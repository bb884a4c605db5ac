//! The floor for `field fleet`: one server on Tokio and rustls that only relays. It has no cluster, credentials,
//! deadlines, heartbeats or limits, and speaks the part of the NATS protocol that requests need.

use std::{collections::HashMap, net::SocketAddr, path::PathBuf, sync::Arc};

use anyhow::{Context, bail};
use parking_lot::RwLock;
use rollcall_transport::{
    Clients, Connection, IdentityFiles, ListenerOptions, Protocols, ServerFiles, ServerTls, incoming,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    sync::mpsc,
};

const INFO: &[u8] = b"INFO {\"proto\":1,\"max_payload\":1048576,\"tls_required\":true}\r\n";
const READ_BYTES: usize = 1024;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    address: SocketAddr,
    certificate: PathBuf,
    key: PathBuf,
}

type Output = mpsc::UnboundedSender<Vec<u8>>;
/// The connections that have subscribed to each subject, with the IDs of their subscriptions.
type Subscriptions = RwLock<HashMap<String, Vec<(Output, String)>>>;

pub(crate) async fn serve(Options { address, certificate, key }: Options) -> anyhow::Result<()> {
    let identity = IdentityFiles { certificate, key };
    let tls =
        ServerTls::load(ServerFiles { identity, clients: Clients::NotRequested, protocols: Protocols::Web })?;
    let options = ListenerOptions { tls: Some(Arc::new(tls)), ..ListenerOptions::default() };
    let mut connections = incoming(TcpListener::bind(address).await?, "relay", options)?;
    let subscriptions = Arc::new(Subscriptions::default());
    while let Some(connection) = connections.next_connection().await {
        tokio::spawn(relay(connection, Arc::clone(&subscriptions)));
    }
    Ok(())
}

async fn relay(mut connection: Connection, subscriptions: Arc<Subscriptions>) -> anyhow::Result<()> {
    connection.write_all(INFO).await?;
    let (output, mut queued) = mpsc::unbounded_channel::<Vec<u8>>();
    let mut input = Vec::new();
    loop {
        input.reserve(READ_BYTES);
        tokio::select! {
            biased;
            Some(mut messages) = queued.recv() => {
                while let Ok(more) = queued.try_recv() {
                    messages.extend(more);
                }
                connection.write_all(&messages).await?;
                connection.flush().await?;
            }
            read = connection.read_buf(&mut input) => {
                if read? == 0 {
                    return Ok(());
                }
                let mut consumed = 0;
                while let Some(length) = handle(&input[consumed..], &output, &subscriptions)? {
                    consumed += length;
                }
                input.drain(..consumed);
            }
        }
    }
}

/// Handles the first operation in `input`. Returns its length, or `None` if it is incomplete.
fn handle(input: &[u8], output: &Output, subscriptions: &Subscriptions) -> anyhow::Result<Option<usize>> {
    let Some(line) = input.iter().position(|byte| *byte == b'\n').map(|end| &input[..=end]) else {
        return Ok(None);
    };
    let words: Vec<&str> = str::from_utf8(line)?.split_ascii_whitespace().collect();
    match words[..] {
        ["PUB", subject, ref rest @ ..] => {
            let bytes: usize = rest.last().context("PUB has no length")?.parse()?;
            let Some(payload) = input.get(line.len()..line.len() + bytes + 2) else { return Ok(None) };
            let all = subscriptions.read();
            let with_wildcard = || all.get(&format!("{}.*", subject.rsplit_once('.')?.0));
            for (subscriber, id) in all.get(subject).or_else(with_wildcard).into_iter().flatten() {
                let head = format!("MSG {subject} {id} {}\r\n", rest.join(" "));
                let _ = subscriber.send([head.as_bytes(), payload].concat());
            }
            return Ok(Some(line.len() + payload.len()));
        }
        ["SUB", subject, id] => {
            subscriptions
                .write()
                .entry(subject.to_owned())
                .or_default()
                .push((output.clone(), id.to_owned()));
        }
        ["PING"] => output.send(b"PONG\r\n".to_vec())?,
        ["CONNECT" | "UNSUB", ..] => {}
        _ => bail!("unknown operation {words:?}"),
    }
    Ok(Some(line.len()))
}
