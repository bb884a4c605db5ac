//! The accept loop of a listener.
//!
//! Each accepted socket passes through these stages, cheapest first:
//!
//! 1. It is closed if the process is close to its file descriptor limit.
//! 2. The per-address limits are checked. For a connection from a trusted proxy, the check is
//!    deferred until stage 4 has provided the client's address.
//! 3. If the listener has a rate limit, the socket waits in a `FairQueue`.
//! 4. The PROXY header is read and the TLS handshake is performed, where they apply. This runs in a
//!    separate task with timeouts, so a slow client delays no other.
//! 5. The established [`Connection`] is yielded by [`Incoming`].

use std::{
    convert::Infallible,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures::Stream;
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{mpsc, oneshot},
    task::yield_now,
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};

use crate::{
    AddressLimiter, Alpn, ConnectRate, Connection, FailedHandshake, MemoryBudget, ServerTls, TrustedProxies,
    address_limiter::{AddressRefusal, ConnectionPermit, network},
    backlog, critical_task,
    fair_queue::FairQueue,
    handshakes::Handshakes,
    limit_log, limits, metrics,
    platform::files_below,
    proxy_protocol::{self, BadHeader},
    tls_accept,
    unsent::limit_unsent,
};

/// A stream of a listener's established connections. Dropping it closes the listener.
#[derive(Debug)]
pub struct Incoming {
    connections: mpsc::Receiver<Connection>,
    address: SocketAddr,
    /// Dropping this closes the listener.
    listening: Option<oneshot::Sender<Infallible>>,
    /// Set by [`Self::close`], and shared with the connections.
    is_closed: Arc<AtomicBool>,
}

impl Incoming {
    /// Returns the next connection. While the runtime is running, returns `None` only after
    /// [`Self::close`].
    pub async fn next_connection(&mut self) -> Option<Connection> {
        Some(self.connections.recv().await?.of_listener(Arc::clone(&self.is_closed)))
    }

    /// Stops accepting connections. Those that were already accepted are still returned, except for
    /// any that are queued by the rate limit.
    pub fn close(&mut self) {
        self.listening = None;
        self.is_closed.store(true, Ordering::Relaxed);
    }

    /// Filters the connections by protocol. `sort` returns a connection to keep it in this stream,
    /// or hands it to another server and returns `None`. Each connection is sorted in its own task.
    #[must_use]
    pub fn sorted<F>(self, sort: impl Fn(Connection) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Option<Connection>> + Send + 'static,
    {
        let Self { mut connections, address, listening, is_closed } = self;
        let (returned, sorted) = mpsc::channel(limits::ESTABLISHED_QUEUE);
        tokio::spawn(critical_task(async move {
            while let Some(connection) = connections.recv().await {
                let (sorting, returned) = (sort(connection), returned.clone());
                tokio::spawn(async move {
                    if let Some(connection) = sorting.await {
                        // Sending fails only if the server has stopped.
                        let _ = returned.send(connection).await;
                    }
                });
            }
        }));
        Self { connections: sorted, address, listening, is_closed }
    }

    /// Returns the listener's local address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Stream for Incoming {
    type Item = io::Result<Connection>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.connections.poll_recv(cx).map(|next| next.map(Ok))
    }
}

/// The configuration of a listener.
#[derive(Debug)]
pub struct ListenerOptions {
    /// The TLS configuration, or `None` for plaintext.
    pub tls: Option<Arc<ServerTls>>,
    /// The application protocols to offer in the TLS handshake.
    pub alpn: Alpn,
    /// The maximum size of a TLS record before encryption, or `None` for the standard 16 KiB.
    pub tls_record_bytes: Option<usize>,
    /// Called for every failed TLS handshake. It must not block.
    pub on_failed_handshake: fn(FailedHandshake),
    /// Whether clients routinely abandon their handshakes, which is then not reported as a failure.
    pub clients_cancel: bool,
    /// Also accepts plaintext connections if `tls` is set.
    pub takes_plain_text: bool,
    /// The per-address limits, if any.
    pub address_limiter: Option<AddressLimiter>,
    /// The setting that log messages name for all per-address limits, if the listener has its own.
    pub address_setting: Option<&'static str>,
    /// The proxies that must send a PROXY header, if any.
    pub proxies: Option<TrustedProxies>,
    /// The rate at which connections are admitted, or `None` for unlimited.
    pub connect_rate: Option<ConnectRate>,
    /// The timeout for each of the PROXY header, the TLS handshake and the first bytes after it.
    pub handshake_timeout: Duration,
    /// The time allowed between a connection's first bytes and its first request
    /// ([`mark_active`](crate::ConnectionBudget::mark_active)), or `None` for unlimited.
    pub first_request_timeout: Option<Duration>,
    /// The memory limit for one connection's requests and replies, or `None` for unlimited.
    pub bytes: Option<u64>,
    /// The node's budget, against which the memory of all connections counts.
    pub memory: MemoryBudget,
    /// The number of open file descriptors at which new connections are closed immediately, or
    /// `None` for unlimited.
    pub files: Option<u64>,
    /// The limit on unsent bytes per socket, or `None` for the system default.
    pub unsent_bytes: Option<u32>,
    /// The idle time before TCP keepalive probes.
    pub keepalive: Duration,
    /// Counts the bytes of large reads and writes, except over loopback.
    pub transferred: Option<Arc<AtomicU64>>,
}

impl Default for ListenerOptions {
    /// Returns options for plaintext without limits.
    fn default() -> Self {
        Self {
            tls: None,
            alpn: Alpn::Http,
            tls_record_bytes: None,
            on_failed_handshake: |_| {},
            clients_cancel: false,
            takes_plain_text: false,
            address_limiter: None,
            address_setting: None,
            proxies: None,
            connect_rate: None,
            handshake_timeout: limits::HANDSHAKE_TIMEOUT,
            first_request_timeout: None,
            bytes: None,
            memory: MemoryBudget::default(),
            files: None,
            unsent_bytes: None,
            keepalive: limits::TCP_KEEPALIVE,
            transferred: None,
        }
    }
}

/// Starts accepting connections on `listener`. `name` is the `listener` label of its metrics.
///
/// A connection is closed if it fails the TLS handshake, sends its first bytes too late, or stops
/// reading. If its address has reached a limit, it is closed before anything is read from it. A
/// trusted proxy must first send the client's address in a PROXY header, and the limits then apply
/// to that address. From any other peer, such a header is a protocol error.
///
/// Connections that exceed `connect_rate` are queued fairly by address for up to
/// [`limits::QUEUE_WAIT`]. Nothing is read from them while they wait.
///
/// # Errors
///
/// Fails if the listener's local address cannot be read.
pub fn incoming(listener: TcpListener, name: &'static str, options: ListenerOptions) -> io::Result<Incoming> {
    let address = listener.local_addr()?;
    if let Some(bytes) = options.unsent_bytes {
        limit_unsent(&listener, bytes);
    }
    let (accepted, connections) = mpsc::channel(limits::ESTABLISHED_QUEUE);
    let (listening, closed) = oneshot::channel();
    let handshakes = Handshakes::new(limits::MAX_CONCURRENT_HANDSHAKES);
    let queue = options.connect_rate.as_ref().map(|rate| FairQueue::new(rate.minimum(), Instant::now()));
    let accept_loop = AcceptLoop {
        listener,
        name,
        options: Arc::new(options),
        accepted,
        handshakes,
        queue,
        files_logged: None,
    };
    tokio::spawn(critical_task(accept_loop.run(closed)));
    Ok(Incoming { connections, address, listening: Some(listening), is_closed: Arc::default() })
}

struct AcceptLoop {
    listener: TcpListener,
    name: &'static str,
    options: Arc<ListenerOptions>,
    accepted: mpsc::Sender<Connection>,
    handshakes: Arc<Handshakes>,
    /// The connections that are delayed by the rate limit.
    queue: Option<FairQueue<PendingConnection>>,
    /// When the file descriptor limit was last logged.
    files_logged: Option<Instant>,
}

/// An accepted socket from which nothing has been read yet.
struct PendingConnection {
    stream: TcpStream,
    is_proxied: bool,
    permit: Option<ConnectionPermit>,
}

impl AcceptLoop {
    async fn run(mut self, mut closed: oneshot::Receiver<Infallible>) {
        let mut queued_in_turn = 0;
        loop {
            let turn = self.queue.as_ref().and_then(FairQueue::next_at);
            let next = tokio::select! {
                next = self.listener.accept() => next,
                () = sleep_until(turn.unwrap_or_else(Instant::now)), if turn.is_some() => {
                    queued_in_turn = 0;
                    self.open_due().await;
                    continue;
                }
                _ = &mut closed => return self.accept_last().await,
            };
            // Emptying the kernel's backlog in one turn would occupy a worker for milliseconds.
            queued_in_turn += usize::from(turn.is_some());
            if queued_in_turn == limits::ACCEPTS_PER_TURN {
                queued_in_turn = 0;
                yield_now().await;
            }
            match next {
                Ok((stream, _)) => self.accept(stream).await,
                Err(error) => {
                    tracing::debug!(%error, listener = self.name, "failed to accept a connection");
                    if !is_of_one_connection(&error) {
                        sleep(limits::ACCEPT_RETRY_DELAY).await;
                    }
                }
            }
        }
    }

    /// Accepts the connections in the kernel's backlog before the listener closes. They would
    /// otherwise be reset.
    async fn accept_last(&mut self) {
        let end = Instant::now() + limits::BACKLOG_DRAIN_TIME;
        while !self.accepted.is_closed()
            && let Ok(Ok((stream, _))) = timeout_at(end, self.listener.accept()).await
        {
            self.accept(stream).await;
        }
        for stream in backlog::take_last(&self.listener) {
            self.accept(stream).await;
        }
    }

    async fn accept(&mut self, stream: TcpStream) {
        if self.options.files.is_some_and(|max_files| files_below(&stream) >= max_files) {
            return self.too_many_files();
        }
        let keepalive = TcpKeepalive::new().with_time(self.options.keepalive);
        if let Err(error) = stream.set_nodelay(true).and(SockRef::from(&stream).set_tcp_keepalive(&keepalive))
        {
            tracing::debug!(%error, listener = self.name, "failed to set the options of a connection");
        }
        let from = stream.peer_addr().ok();
        let is_proxied = self.options.is_proxy(from);
        let permit = match if is_proxied { Ok(None) } else { self.options.admit(from) } {
            Ok(permit) => permit,
            Err(refusal) => return limit_log::address_limit(self.name, &self.options, refusal, from),
        };
        let pending = PendingConnection { stream, is_proxied, permit };
        let Some(queue) = &mut self.queue else { return self.open(pending).await };
        let Some(from) = from else { return };
        if let Some(evicted) = queue.push(network(from.ip()), pending) {
            limit_log::full_queue(self.name, evicted.stream.peer_addr().ok());
        }
        self.open_due().await;
    }

    fn too_many_files(&mut self) {
        metrics::turned_away(self.name, "open files");
        let now = Instant::now();
        if self.files_logged.is_none_or(|logged| now - logged >= limits::OPEN_FILES_LOG_INTERVAL) {
            self.files_logged = Some(now);
            tracing::warn!(
                listener = self.name,
                open_files = self.options.files,
                "closing new connections because the remaining file descriptors are reserved for the node; \
                 raise the limit on open files (ulimit -Hn, or LimitNOFILE= in systemd)"
            );
        }
    }

    /// Opens the queued connections that are due.
    async fn open_due(&mut self) {
        while let Some(pending) = self.queue.as_mut().and_then(|queue| queue.pop(Instant::now())) {
            self.open(pending).await;
        }
        if let Some((queue, rate)) = self.queue.as_mut().zip(self.options.connect_rate.as_ref()) {
            let now = Instant::now();
            if queue.waiting() > 0 {
                rate.adapt(now);
            }
            queue.set_rate(rate.per_second(now));
            metrics::waiting(self.name, queue.waiting());
        }
    }

    async fn open(&self, pending: PendingConnection) {
        let PendingConnection { stream, is_proxied, permit } = pending;
        if !is_proxied && self.options.tls.is_none() {
            // The server takes connections immediately, unless it is shutting down.
            let _ = self
                .accepted
                .send(Connection::plain(stream).accepted(self.name, &self.options, permit))
                .await;
            return;
        }
        let handshake = match permit.as_ref().map(ConnectionPermit::begin_handshake).transpose() {
            Ok(handshake) => handshake,
            Err(refusal) => {
                return limit_log::address_limit(self.name, &self.options, refusal, stream.peer_addr().ok());
            }
        };
        let mut slot = self.handshakes.begin();
        let (accepted, name, options) = (self.accepted.clone(), self.name, Arc::clone(&self.options));
        let from = stream.peer_addr().ok();
        tokio::spawn(async move {
            let opening = async {
                match is_proxied {
                    true => options.open_proxied(stream, name).await,
                    false => {
                        let connection = options.open(stream, name, from).await;
                        connection.map(|connection| connection.accepted(name, &options, permit))
                    }
                }
            };
            let connection = tokio::select! {
                connection = opening => connection,
                () = slot.evicted() => {
                    metrics::handshake(name, "crowded out");
                    None
                }
            };
            drop((slot, handshake));
            if let Some(connection) = connection {
                let _ = accepted.send(connection).await;
            }
        });
    }
}

impl ListenerOptions {
    fn is_proxy(&self, from: Option<SocketAddr>) -> bool {
        self.proxies.as_ref().zip(from).is_some_and(|(proxies, from)| proxies.contains(from.ip()))
    }

    /// Applies the per-address limits. Returns no permit if there is no limiter, or if the address
    /// is unknown because the peer has already disconnected.
    fn admit(&self, from: Option<SocketAddr>) -> Result<Option<ConnectionPermit>, AddressRefusal> {
        let (Some(limiter), Some(address)) = (&self.address_limiter, from) else { return Ok(None) };
        limiter.admit(address.ip()).map(Some)
    }

    /// Reads the PROXY header, then handles the connection as if the client had connected directly.
    async fn open_proxied(&self, mut stream: TcpStream, name: &'static str) -> Option<Connection> {
        let proxy = stream.peer_addr().ok();
        let read = timeout(self.handshake_timeout, proxy_protocol::origin(&mut stream)).await;
        let origin = match read.unwrap_or(Err(BadHeader::Late)) {
            Ok(origin) => origin,
            Err(error) => {
                metrics::turned_away(name, "proxy header");
                self.proxies.as_ref()?.log(name, proxy, &error);
                return None;
            }
        };
        let refused =
            |refusal: AddressRefusal| limit_log::address_limit(name, self, refusal, origin.or(proxy));
        let permit = self.admit(origin.or(proxy)).map_err(refused).ok()?;
        let with_handshake = permit.as_ref().filter(|_| self.tls.is_some());
        let _handshake =
            with_handshake.map(ConnectionPermit::begin_handshake).transpose().map_err(refused).ok()?;
        let connection = self.open(stream, name, origin.or(proxy)).await?;
        Some(connection.opened_from(origin).accepted(name, self, permit))
    }

    /// Returns true if the first byte marks a TLS handshake record.
    async fn begins_with_tls(&self, stream: &TcpStream) -> bool {
        let mut first = [0];
        let peeked = timeout(self.handshake_timeout, stream.peek(&mut first)).await;
        matches!(peeked, Ok(Ok(1))) && first == [limits::TLS_HANDSHAKE]
    }

    async fn open(
        &self,
        stream: TcpStream,
        name: &'static str,
        from: Option<SocketAddr>,
    ) -> Option<Connection> {
        let Some(tls) = &self.tls else { return Some(Connection::plain(stream)) };
        if self.takes_plain_text && !self.begins_with_tls(&stream).await {
            return Some(Connection::plain(stream));
        }
        let config = |groups: &[_]| {
            let mut config = tls.current().config(self.alpn, groups);
            if let Some(bytes) = self.tls_record_bytes {
                Arc::make_mut(&mut config).max_fragment_size = Some(bytes);
            }
            config
        };
        let mut has_begun = false;
        let handshake = async {
            has_begun = stream.peek(&mut [0]).await? > 0;
            tls_accept::accept(config, stream).await
        };
        let (result, error) = match timeout(self.handshake_timeout, handshake).await {
            Ok(Ok(stream)) => {
                metrics::handshake(name, "done");
                return Some(Connection::tls(stream));
            }
            Ok(Err(error)) => ("failed", error),
            Err(elapsed) => ("late", elapsed.into()),
        };
        // A load balancer's health check connects without sending anything.
        let failure = FailedHandshake::new(name, from, &error);
        if has_begun && !(self.clients_cancel && failure.is_closed()) {
            failure.log(&error);
            (self.on_failed_handshake)(failure);
        }
        metrics::handshake(name, result);
        None
    }
}

/// Returns true if `error` affects only one connection, so that accepting can continue immediately.
fn is_of_one_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn connections_established_before_close_are_accepted() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut incoming = incoming(listener, "test", ListenerOptions::default()).unwrap();
        let client = TcpStream::connect(incoming.address()).await.unwrap();
        incoming.close();
        let last =
            incoming.next_connection().await.expect("connection established before close should be accepted");
        assert_eq!(last.peer().address, client.local_addr().ok());
        assert!(incoming.next_connection().await.is_none());
        assert!(TcpStream::connect(incoming.address()).await.is_err());
    }

    #[tokio::test]
    async fn protocol_detection_preserves_first_bytes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let incoming = incoming(listener, "test", ListenerOptions::default()).unwrap();
        let mut text = incoming.sorted(|mut connection| async move {
            let first = connection.first_bytes::<4>().await.ok()?;
            (first == *b"text").then_some(connection)
        });
        let mut silent = TcpStream::connect(text.address()).await.unwrap();
        let mut other = TcpStream::connect(text.address()).await.unwrap();
        other.write_all(b"other protocol").await.unwrap();
        let mut client = TcpStream::connect(text.address()).await.unwrap();
        client.write_all(b"text and more").await.unwrap();
        let mut connection = text.next_connection().await.unwrap();
        let mut read = [0; 13];
        connection.read_exact(&mut read[..3]).await.unwrap();
        connection.read_exact(&mut read[3..]).await.unwrap();
        assert_eq!(&read, b"text and more");
        assert!(
            !matches!(other.read(&mut [0]).await, Ok(1..)),
            "connection with another protocol should be closed"
        );
        silent.write_all(b"text").await.unwrap();
        assert!(text.next_connection().await.is_some(), "slow client should be accepted once it sends data");
    }

    #[tokio::test]
    async fn connections_are_closed_near_file_descriptor_limit() {
        for (files, is_taken) in [(Some(0), false), (Some(u64::MAX), true)] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut incoming =
                incoming(listener, "test", ListenerOptions { files, ..ListenerOptions::default() }).unwrap();
            let mut client = TcpStream::connect(incoming.address()).await.unwrap();
            let mut byte = [0];
            tokio::select! {
                taken = incoming.next_connection() => assert!(taken.is_some() && is_taken, "{files:?}"),
                read = client.read(&mut byte) => assert!(!matches!(read, Ok(1..)) && !is_taken, "{files:?}"),
            }
        }
    }

    #[tokio::test]
    async fn connections_over_rate_are_queued_and_overflow_is_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let options =
            ListenerOptions { connect_rate: Some(ConnectRate::new(1..=1)), ..ListenerOptions::default() };
        let mut incoming = incoming(listener, "test", options).unwrap();
        let mut clients = Vec::new();
        // One connection is admitted immediately, and the queue holds three seconds' worth.
        for _ in 0..5 {
            clients.push(TcpStream::connect(incoming.address()).await.unwrap());
        }
        let ours = incoming.next_connection().await.unwrap();
        assert_eq!(ours.peer().address, clients[0].local_addr().ok());
        let read = timeout(limits::QUEUE_WAIT, clients[4].read(&mut [0])).await;
        assert!(!matches!(read.expect("excess connection should be closed immediately"), Ok(1..)));
        let next = timeout(limits::QUEUE_WAIT, incoming.next_connection())
            .await
            .expect("queued connection should be admitted");
        assert_eq!(next.unwrap().peer().address, clients[1].local_addr().ok());
    }
}
