//! Opens outgoing connections, with TLS if the URL's scheme is `https`.

use std::{
    fmt,
    future::Future,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use futures::{StreamExt, stream::FuturesUnordered};
use http::Uri;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls_pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    net::TcpStream,
    sync::OnceCell,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_rustls::TlsConnector;
use tower::Service;

use crate::{
    ClientConnection, ClientFiles, ClientTls, Connection, HttpProxies, HttpProxy, Network, Protocols,
    Reloaded, SegmentSize, TlsError,
    address_cache::AddressCache,
    addresses::{self, Addresses},
    http_proxy::host_and_port,
    limits,
    stall::unless_stalled,
    unsent::limit_unsent,
};

/// A connector for `http://` (plaintext) and `https://` (TLS) URLs.
///
/// A connection counts as established once the server has sent its first frame. The connector has
/// its own timeout, whose error names the step that did not finish. Do not also set
/// `connect_timeout` on the endpoint: when that timeout fires, the error does not show whether a
/// connection was opened.
#[derive(Clone)]
pub struct Connector {
    tls: Option<Arc<Tls>>,
    scheme: &'static str,
    protocols: Protocols,
    timeout: Duration,
    timeout_kind: TimeoutKind,
    /// The limit on unsent bytes per socket, or `None` for the system default.
    unsent_bytes: Option<u32>,
    has_write_timeout: bool,
    /// The maximum size of TCP segments, or `None` for the size that the MTU allows.
    segment_limit: Option<u32>,
    /// Receives the segment size of each new connection.
    segment_size: Option<SegmentSize>,
    /// The idle time before TCP keepalive probes.
    keepalive: Duration,
    /// The simulated network, if any.
    network: Option<Network>,
    proxies: Option<Arc<HttpProxies>>,
    cache: Option<AddressCache>,
}

/// What a connector's timeout limits.
#[derive(Debug, Clone, Copy)]
enum TimeoutKind {
    /// The whole attempt.
    Total,
    /// The time without progress, after the DNS lookup.
    Stall,
}

/// The steps of a connection attempt, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Dns,
    Tcp,
    Tls,
    FirstFrame,
}

/// The furthest step that an attempt has reached on any address.
struct Reached(Mutex<Step>);

impl Reached {
    fn new() -> Self {
        Self(Mutex::new(Step::Dns))
    }

    fn advance(&self, step: Step) {
        let mut reached = self.0.lock();
        *reached = step.max(*reached);
    }

    fn timed_out(&self, after: Duration) -> io::Error {
        let step = match *self.0.lock() {
            Step::Dns => "the DNS lookup",
            Step::Tcp => "the TCP connection",
            Step::Tls => "the TLS handshake",
            Step::FirstFrame => "the HTTP/2 handshake",
        };
        io::Error::new(
            io::ErrorKind::TimedOut,
            format!("{step} timed out after {:.1} s", after.as_secs_f64()),
        )
    }
}

/// The TLS configuration for outgoing connections.
struct Tls {
    files: ClientTls,
    /// When the files were last checked for changes.
    last_read: Mutex<Instant>,
    /// When a rejected server certificate was last logged.
    last_refusal: Mutex<Option<Instant>>,
}

impl Connector {
    /// Creates a connector that trusts the system's CAs. Addresses without a scheme use plaintext.
    pub fn system() -> Self {
        Self {
            tls: None,
            scheme: "http",
            protocols: Protocols::Grpc,
            timeout: limits::CONNECT_TIMEOUT,
            timeout_kind: TimeoutKind::Total,
            unsent_bytes: None,
            has_write_timeout: false,
            segment_limit: None,
            segment_size: None,
            keepalive: limits::TCP_KEEPALIVE,
            network: None,
            proxies: None,
            cache: None,
        }
    }

    /// Like [`Self::system`], but uses the certificates in `files`, which are reloaded before a new
    /// connection if they have changed.
    ///
    /// # Errors
    ///
    /// Fails if a file is unreadable or invalid.
    pub fn with_tls(files: ClientFiles) -> Result<Self, TlsError> {
        let tls = Tls {
            files: ClientTls::load(files)?,
            last_read: Mutex::new(Instant::now()),
            last_refusal: Mutex::default(),
        };
        Ok(Self { tls: Some(Arc::new(tls)), ..Self::system() })
    }

    /// Like [`Self::with_tls`], but refuses plaintext. Addresses without a scheme use TLS.
    ///
    /// # Errors
    ///
    /// Fails if a file is unreadable or invalid.
    pub fn tls_only(files: ClientFiles) -> Result<Self, TlsError> {
        Ok(Self { scheme: "https", ..Self::with_tls(files)? })
    }

    /// Does not wait for the server's first frame, so that HTTP/1.1 servers can be used.
    #[must_use]
    pub fn for_web(self) -> Self {
        Self { protocols: Protocols::Web, ..self }
    }

    /// Sets the timeout, which covers DNS, TCP, TLS and the server's first frame, across all
    /// addresses. Defaults to [`limits::CONNECT_TIMEOUT`].
    #[must_use]
    pub fn within(self, timeout: Duration) -> Self {
        Self { timeout, timeout_kind: TimeoutKind::Total, ..self }
    }

    /// Gives up only after `timeout` without progress, so that a slow network is not mistaken for a
    /// dead server. The DNS lookup has [`limits::DNS_TIMEOUT`], and the other steps together have
    /// [`limits::CONNECT_MAX`].
    #[must_use]
    pub fn until_stalled(self, timeout: Duration) -> Self {
        Self { timeout, timeout_kind: TimeoutKind::Stall, ..self }
    }

    /// Limits each socket to `bytes` unsent bytes.
    #[must_use]
    pub fn with_unsent_bytes(self, bytes: u32) -> Self {
        Self { unsent_bytes: Some(bytes), ..self }
    }

    /// Fails a connection whose writes have been blocked for [`limits::STALL_TIMEOUT`]. HTTP/2 closes a
    /// connection only after it has written all frames, so one on a dead path would otherwise stay open
    /// until TCP gives up, about 15 minutes later.
    #[must_use]
    pub fn with_write_timeout(self) -> Self {
        Self { has_write_timeout: true, ..self }
    }

    /// Limits TCP segments in both directions to `bytes`, where the system supports that, or removes the
    /// limit.
    #[must_use]
    pub fn with_segment_limit(self, bytes: Option<u32>) -> Self {
        Self { segment_limit: bytes, ..self }
    }

    /// Stores the segment size of each new connection in `size`.
    #[must_use]
    pub fn reporting_segment_size(self, size: SegmentSize) -> Self {
        Self { segment_size: Some(size), ..self }
    }

    /// Sets the idle time before TCP keepalive probes. Defaults to [`limits::TCP_KEEPALIVE`].
    #[must_use]
    pub fn with_keepalive(self, keepalive: Duration) -> Self {
        Self { keepalive, ..self }
    }

    /// Makes this connector and its clones use a host's previous addresses while DNS is slow or fails.
    #[must_use]
    pub fn remembering_addresses(self) -> Self {
        Self { cache: Some(AddressCache::default()), ..self }
    }

    /// Routes connections over a simulated network that can fail.
    #[must_use]
    pub(crate) fn over(self, network: Network) -> Self {
        Self { network: Some(network), ..self }
    }

    /// Tunnels connections through `proxies`.
    #[must_use]
    pub(crate) fn through(self, proxies: HttpProxies) -> Self {
        Self { proxies: Some(Arc::new(proxies)), ..self }
    }

    /// Adds the default scheme to `address` if it has none.
    pub fn url(&self, address: &str) -> String {
        if address.contains("://") { address.to_owned() } else { format!("{}://{address}", self.scheme) }
    }
}

impl Default for Connector {
    fn default() -> Self {
        Self::system()
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tls = self.tls.as_ref().map(|tls| tls.files.source());
        f.debug_struct("Connector").field("scheme", &self.scheme).field("tls", &tls).finish_non_exhaustive()
    }
}

impl Tls {
    /// Returns the current configuration, reloading the files at most once per `CLIENT_REREAD`. If
    /// the new files are invalid, it logs the error and keeps the previous configuration.
    async fn config(self: &Arc<Self>) -> Arc<rustls::ClientConfig> {
        if self.is_due() {
            let tls = Arc::clone(self);
            // Joining fails only while the runtime is shutting down.
            let _ = tokio::task::spawn_blocking(move || match tls.files.refresh() {
                Ok(Reloaded::Unchanged) => {}
                Ok(Reloaded::Changed) => {
                    tracing::info!("reloaded the TLS certificates for new outgoing connections")
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to reload the TLS certificates; keeping the previous ones")
                }
            })
            .await;
        }
        Arc::clone(&self.files.current().config)
    }

    fn is_due(&self) -> bool {
        let mut last_read = self.last_read.lock();
        let due = last_read.elapsed() >= limits::CLIENT_REREAD;
        if due {
            *last_read = Instant::now();
        }
        due
    }

    /// Writes a rejected node certificate to the audit log, since an impostor may be using the
    /// node's address. Rate-limited, because the address is redialled continuously.
    fn log_refusal(&self, server: &str, error: &io::Error) {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        let is_refusal = matches!(cause, Some(rustls::Error::InvalidCertificate(_)));
        let mut last_refusal = self.last_refusal.lock();
        if is_refusal
            && last_refusal.is_none_or(|last| last.elapsed() >= limits::CERTIFICATE_REFUSALS_LOG_INTERVAL)
        {
            *last_refusal = Some(Instant::now());
            tracing::warn!(target: "audit", server, why = %error, "rejected the TLS certificate of a node");
        }
    }
}

/// Returns a configuration with the system's CAs. They are loaded lazily, because most processes
/// use their own CA or no TLS.
async fn system_config() -> io::Result<Arc<rustls::ClientConfig>> {
    static SYSTEM: OnceCell<ClientTls> = OnceCell::const_new();
    let load = async || {
        let loaded = tokio::task::spawn_blocking(|| ClientTls::load(ClientFiles::default())).await;
        loaded.map_err(io::Error::other)?.map_err(io::Error::other)
    };
    Ok(Arc::clone(&SYSTEM.get_or_try_init(load).await?.current().config))
}

impl Connector {
    /// Opens a connection to `uri`.
    ///
    /// # Errors
    ///
    /// Fails if no connection could be established. No request has been sent in that case.
    pub async fn open(&self, uri: &Uri) -> io::Result<ClientConnection> {
        if uri.scheme_str() != Some("https") && self.scheme == "https" {
            return Err(io::Error::other("TLS is required: the address must use https://"));
        }
        let loss = self.network.as_ref().map(Network::loss).transpose()?;
        if let Some(proxies) = &self.proxies
            && let Some(proxy) = proxies.select(uri).map_err(io::Error::other)?
        {
            return Ok(self.open_through(proxy, uri).await?.until(loss));
        }
        let (host, port) = host_and_port(uri);
        let (start, reached) = (Instant::now(), Reached::new());
        let dns_timeout = match self.timeout_kind {
            TimeoutKind::Total => self.timeout,
            TimeoutKind::Stall => limits::DNS_TIMEOUT,
        };
        let resolve = async {
            match &self.cache {
                Some(cache) => cache.resolve(host, port).await,
                None => addresses::look_up(host, port).await,
            }
        };
        let found =
            timeout(dns_timeout, resolve).await.map_err(|_elapsed| reached.timed_out(dns_timeout))??;
        let addresses = Addresses::new(found).with_segment_limit(self.segment_limit);
        let mut problem = None;
        let opening = self.try_all(uri, host, addresses, &reached, &mut problem);
        match self.in_time(start, &reached, opening).await {
            Ok(Some(opened)) => Ok(opened.until(loss)),
            Ok(None) => {
                Err(problem.unwrap_or_else(|| io::Error::other("the host name resolved to no addresses")))
            }
            Err(timed_out) => Err(problem.unwrap_or(timed_out)),
        }
    }

    /// Returns the time that [`Self::open`] may spend on a proxy's tunnel to `uri`, in addition to
    /// the connect timeout.
    pub fn tunnel_timeout(&self, uri: &Uri) -> Duration {
        let is_proxied =
            self.proxies.as_ref().is_some_and(|proxies| matches!(proxies.select(uri), Ok(Some(_))));
        if is_proxied { limits::TUNNEL_TIMEOUT } else { Duration::ZERO }
    }

    async fn open_through(&self, proxy: &HttpProxy, uri: &Uri) -> io::Result<ClientConnection> {
        let (host, port) = host_and_port(uri);
        let (tunnel, reached) = (proxy.tunnel(host, port).await?, Reached::new());
        let opening = self.open_on(uri, host, tunnel, &reached);
        self.in_time(Instant::now(), &reached, opening).await?
    }

    /// Applies the timeout to the steps after the DNS lookup, in an attempt that began at `start`.
    async fn in_time<T>(
        &self,
        start: Instant,
        reached: &Reached,
        steps: impl Future<Output = T>,
    ) -> io::Result<T> {
        let output = match self.timeout_kind {
            TimeoutKind::Total => timeout(self.timeout.saturating_sub(start.elapsed()), steps).await.ok(),
            TimeoutKind::Stall => {
                timeout(limits::CONNECT_MAX, unless_stalled(self.timeout, steps)).await.ok().flatten()
            }
        };
        output.ok_or_else(|| reached.timed_out(start.elapsed()))
    }

    /// Returns the first connection that completes its handshake. If none does, returns `None` and
    /// stores the most informative error in `problem`.
    async fn try_all(
        &self,
        uri: &Uri,
        host: &str,
        mut addresses: Addresses,
        reached: &Reached,
        problem: &mut Option<io::Error>,
    ) -> Option<ClientConnection> {
        reached.advance(Step::Tcp);
        let end = Instant::now() + self.timeout;
        let mut handshakes = FuturesUnordered::new();
        while addresses.remaining() > 0 || !handshakes.is_empty() {
            // Give a pending handshake its share of the remaining time before trying the next
            // address. The handshake keeps running after that, because a busy server queues
            // connections.
            let share = match handshakes.is_empty() {
                true => Duration::ZERO,
                false => end.saturating_duration_since(Instant::now()) / (addresses.remaining() as u32 + 1),
            };
            tokio::select! {
                biased;
                Some(result) = handshakes.next() => match result {
                    Ok(opened) => return Some(opened),
                    Err(error) => *problem = Some(error),
                },
                Some(connected) = after(share, addresses.next()), if addresses.remaining() > 0 => match connected {
                    Ok(tcp) => handshakes.push(self.open_on(uri, host, tcp, reached)),
                    // Keep an earlier handshake error, which is more informative.
                    Err(error) => drop(problem.get_or_insert(error)),
                },
                else => break,
            }
        }
        None
    }

    async fn open_on(
        &self,
        uri: &Uri,
        host: &str,
        tcp: TcpStream,
        reached: &Reached,
    ) -> io::Result<ClientConnection> {
        SockRef::from(&tcp).set_tcp_keepalive(&TcpKeepalive::new().with_time(self.keepalive))?;
        if let Some(bytes) = self.unsent_bytes {
            limit_unsent(&tcp, bytes);
        }
        if let Some(size) = &self.segment_size {
            size.record(&tcp);
        }
        reached.advance(Step::Tls);
        let mut connection = match uri.scheme_str() {
            Some("https") => self.tls_handshake(uri, host, tcp).await?,
            _ => Connection::plain(tcp),
        };
        if self.has_write_timeout {
            connection.enable_write_timeout();
        }
        reached.advance(Step::FirstFrame);
        let address = connection.peer().address;
        let opened = match self.protocols {
            Protocols::Grpc => ClientConnection::after_first_frame(connection).await?,
            Protocols::Web => ClientConnection::without_waiting(connection),
        };
        if let Some(cache) = &self.cache {
            cache.connected(host, host_and_port(uri).1, address);
        }
        Ok(opened)
    }

    async fn tls_handshake(&self, uri: &Uri, host: &str, tcp: TcpStream) -> io::Result<Connection> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let config = match &self.tls {
            Some(tls) => tls.config().await,
            None => system_config().await?,
        };
        let opened = TlsConnector::from(config).connect(name, tcp).await;
        // Only node-to-node connectors log this. The CLI and agents report the error themselves.
        if let (Err(error), Some(tls), "https") = (&opened, &self.tls, self.scheme) {
            let server = uri.authority().map(ToString::to_string).unwrap_or_default();
            tls.log_refusal(&server, error);
        }
        opened.map(Connection::tls).map_err(explained)
    }
}

/// Names the step in an error of the operating system, and replaces the "invalid message" error of
/// rustls with a hint that the server uses plaintext.
fn explained(error: io::Error) -> io::Error {
    if error.raw_os_error().is_some() {
        return io::Error::new(error.kind(), format!("the TLS handshake failed: {error}"));
    }
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    if !matches!(cause, Some(rustls::Error::InvalidMessage(_))) {
        return error;
    }
    io::Error::new(
        error.kind(),
        "the server does not use TLS on this port: its address needs http://, not https://",
    )
}

async fn after<T>(pause: Duration, then: impl Future<Output = T>) -> T {
    sleep(pause).await;
    then.await
}

type OpenFuture = Pin<Box<dyn Future<Output = io::Result<TokioIo<ClientConnection>>> + Send>>;

impl Service<Uri> for Connector {
    type Response = TokioIo<ClientConnection>;
    type Error = io::Error;
    type Future = OpenFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> OpenFuture {
        let connector = self.clone();
        Box::pin(async move {
            // Connect in a separate task, which is aborted if this future is dropped. A channel
            // polls its connector only while a request is waiting. Without the task, the attempt
            // would stall between requests, and its timeout would fail the next one.
            let mut dial = JoinSet::new();
            dial.spawn(async move { connector.open(&uri).await });
            let opened = dial.join_next().await.and_then(Result::ok);
            opened
                .unwrap_or_else(|| Err(io::Error::other("the connection attempt was aborted")))
                .map(TokioIo::new)
        })
    }
}

#[cfg(test)]
mod tests;
