//! The differences between operating systems.

use std::{fs::OpenOptions, io};

use rustls::{ClientConfig, ConfigBuilder, WantsVerifier, client::WantsClientCert};
use socket2::Socket;
use tokio::net::TcpStream;

use crate::TlsError;

type Builder<State> = ConfigBuilder<ClientConfig, State>;

/// Trusts the system's CA certificates, skipping malformed ones.
#[cfg(not(windows))]
pub(crate) fn with_system_cas(builder: Builder<WantsVerifier>) -> Result<Builder<WantsClientCert>, TlsError> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        Err(TlsError::NoSystemAuthorities)
    } else {
        Ok(builder.with_root_certificates(roots))
    }
}

/// Lets Windows verify certificates, because it downloads a root CA only when it first needs it.
#[cfg(windows)]
pub(crate) fn with_system_cas(builder: Builder<WantsVerifier>) -> Result<Builder<WantsClientCert>, TlsError> {
    use rustls_platform_verifier::BuilderVerifierExt;
    builder.with_platform_verifier().map_err(|_| TlsError::NoSystemAuthorities)
}

/// Returns options for writing a file that only its owner can read. On Windows, the file inherits the
/// permissions of its directory instead.
pub(crate) fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

/// Returns a lower bound on the number of open files. The kernel assigns the lowest free
/// descriptor, so all lower ones are in use.
#[cfg(unix)]
pub(crate) fn files_below(stream: &TcpStream) -> u64 {
    u64::try_from(std::os::fd::AsRawFd::as_raw_fd(stream)).unwrap_or_default()
}

#[cfg(not(unix))]
pub(crate) fn files_below(_stream: &TcpStream) -> u64 {
    0
}

/// Sets `TCP_NOTSENT_LOWAT`.
#[cfg(any(target_os = "linux", target_os = "android"))]
pub(crate) fn set_unsent_limit(socket: &Socket, bytes: u32) -> io::Result<()> {
    socket.set_tcp_notsent_lowat(bytes)
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
pub(crate) fn set_unsent_limit(_socket: &Socket, _bytes: u32) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Reads `TCP_MAXSEG`.
#[cfg(unix)]
pub(crate) fn segment_size(socket: &Socket) -> io::Result<u32> {
    socket.tcp_mss()
}

#[cfg(not(unix))]
pub(crate) fn segment_size(_socket: &Socket) -> io::Result<u32> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Sets `TCP_MAXSEG`.
#[cfg(unix)]
pub(crate) fn set_segment_limit(socket: &Socket, bytes: u32) -> io::Result<()> {
    socket.set_tcp_mss(bytes)
}

#[cfg(not(unix))]
pub(crate) fn set_segment_limit(_socket: &Socket, _bytes: u32) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Makes `listener` drop SYN segments, with a classic BPF program that runs on the TCP header.
#[cfg(target_os = "linux")]
pub(crate) fn drop_syn(listener: &Socket) -> io::Result<()> {
    use socket2::SockFilter;
    const LOAD_BYTE: u16 = 0x30;
    const JUMP_IF_SET: u16 = 0x45;
    const KEEP_BYTES: u16 = 0x06;
    const FLAGS_OFFSET: u32 = 13;
    const SYN: u32 = 0x02;
    listener.attach_filter(&[
        SockFilter::new(LOAD_BYTE, 0, 0, FLAGS_OFFSET),
        SockFilter::new(JUMP_IF_SET, 0, 1, SYN),
        SockFilter::new(KEEP_BYTES, 0, 0, 0),
        SockFilter::new(KEEP_BYTES, 0, 0, u32::MAX),
    ])
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn drop_syn(_listener: &Socket) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
