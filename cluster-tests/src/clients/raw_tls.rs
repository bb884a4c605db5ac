//! A hand-encoded TLS `ClientHello`, for testing version negotiation.

use std::net::SocketAddr;

use anyhow::{Context, bail, ensure};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::limits;

/// Record content types.
const HANDSHAKE: u8 = 22;
const ALERT: u8 = 21;
/// The handshake message type of `ServerHello`.
const SERVER_HELLO: u8 = 2;
/// The `supported_versions` extension, the only place where a `ServerHello` indicates TLS 1.3.
const SUPPORTED_VERSIONS: u16 = 43;

/// Returns the version that the server selects from `offered` (0x0304 is TLS 1.3, 0x0303 is TLS
/// 1.2), or `None` if it responds with an alert.
pub async fn version_for(server: SocketAddr, offered: &[u16]) -> anyhow::Result<Option<u16>> {
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&client_hello(offered)).await?;
    let answer = timeout(limits::REQUEST_TIMEOUT, record(&mut stream)).await;
    match answer.context("timed out waiting for a response to the ClientHello")?? {
        (ALERT, _) => Ok(None),
        (HANDSHAKE, hello) => chosen(&hello).context("invalid ServerHello").map(Some),
        (other, _) => bail!("unexpected TLS record type {other}"),
    }
}

async fn record(stream: &mut TcpStream) -> anyhow::Result<(u8, Vec<u8>)> {
    let mut head = [0; 5];
    stream.read_exact(&mut head).await?;
    let mut body = vec![0; usize::from(u16::from_be_bytes([head[3], head[4]]))];
    stream.read_exact(&mut body).await?;
    ensure!(head[1] == 3, "invalid TLS record header: {head:?}");
    Ok((head[0], body))
}

/// Prefixes `body` with its length as two bytes.
fn long(body: &[u8]) -> Vec<u8> {
    [&(body.len() as u16).to_be_bytes(), body].concat()
}

fn extension(kind: u16, body: &[u8]) -> Vec<u8> {
    [&kind.to_be_bytes()[..], &long(body)].concat()
}

/// Encodes a `ClientHello` that offers X25519 and ECDSA.
fn client_hello(offered: &[u16]) -> Vec<u8> {
    let versions: Vec<u8> = offered.iter().flat_map(|version| version.to_be_bytes()).collect();
    let highest = offered.iter().copied().max().unwrap_or_default().min(0x0303);
    let share = [&[0, 29][..], &long(&[9; 32])].concat();
    let extensions = [
        extension(10, &long(&[0, 29])),
        extension(11, &[1, 0]),
        extension(13, &long(&[4, 3])),
        extension(SUPPORTED_VERSIONS, &[&[versions.len() as u8][..], &versions].concat()),
        extension(51, &long(&share)),
    ];
    let hello = [
        &highest.to_be_bytes()[..],
        // The client random and an empty session id.
        &[7; 32],
        &[0],
        // The AES-128 with SHA-256 cipher suites of TLS 1.3 and 1.2, and no compression.
        &long(&[0x13, 0x01, 0xc0, 0x2b]),
        &[1, 0],
        &long(&extensions.concat()),
    ]
    .concat();
    let handshake = [&[1, 0][..], &long(&hello)].concat();
    [&[HANDSHAKE, 3, 1][..], &long(&handshake)].concat()
}

/// Returns the version in a `ServerHello`, or `None` if `hello` is not one.
fn chosen(hello: &[u8]) -> Option<u16> {
    let number = |at: usize| Some(u16::from_be_bytes([*hello.get(at)?, *hello.get(at + 1)?]));
    if hello.first() != Some(&SERVER_HELLO) {
        return None;
    }
    // Skip the type and length, version, random, session id, cipher suite, compression method and
    // extensions length.
    let mut at = 4 + 2 + 32 + 1 + usize::from(*hello.get(38)?) + 2 + 1 + 2;
    let end = at + usize::from(number(at - 2)?);
    while at < end {
        if number(at)? == SUPPORTED_VERSIONS {
            return number(at + 4);
        }
        at += 4 + usize::from(number(at + 2)?);
    }
    number(4)
}
