//! A plaintext or TLS connection.
//!
//! For connections accepted by a listener, the I/O methods also enforce the timeouts for the first
//! bytes and the first request, the timeout for a client that stops reading, the maximum connection
//! age, and a lingering close. They therefore apply to every protocol served on the connection.

use std::{
    convert::Infallible,
    fmt,
    future::Future,
    io::{self, IoSlice},
    mem,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, Interest, ReadBuf},
    net::TcpStream,
    sync::mpsc,
    time::{Instant, Sleep, sleep},
};
use tokio_rustls::TlsStream;
use tonic::transport::server::Connected;

use crate::{
    ConnectionBudget, ListenerOptions, PeerCertificate, address_limiter::ConnectionPermit,
    connection_age::ConnectionAge, first_request_timeout::FirstRequestTimeout, goaway::GoawayDetector,
    limits, metrics,
};

/// The remote end of a connection.
#[derive(Debug, Clone)]
pub struct Peer {
    /// The remote address, or `None` if the connection closed before it could be read.
    pub address: Option<SocketAddr>,
    /// The peer's verified certificate, if it presented one.
    pub certificate: Option<Arc<PeerCertificate>>,
    /// True if the connection uses TLS.
    pub is_encrypted: bool,
    /// When the connection reaches its maximum age, if it has one. Long-lived streams should end
    /// then.
    pub retires_at: Option<Instant>,
    /// The connection's resource accounting.
    pub budget: ConnectionBudget,
}

/// A plaintext or TLS stream, with information about its peer.
pub struct Connection {
    stream: Stream,
    peer: Peer,
    /// Peeked bytes that the next read returns. Boxed, because few connections have any.
    ahead: Option<Box<Bytes>>,
    /// Set until the connection has made its first request.
    first_request: Option<FirstRequestTimeout>,
    age: Option<ConnectionAge>,
    /// Counts the connection against its address until it is dropped.
    _permit: Option<ConnectionPermit>,
    /// Whether writes fail once they have been blocked for `STALL_TIMEOUT`.
    has_write_timeout: bool,
    /// A timer that runs while writes are blocked because the peer is not reading.
    stalled: Option<Pin<Box<Sleep>>>,
    lingering: Lingering,
    is_listener_closed: Option<Arc<AtomicBool>>,
    /// Whether the client has begun with the HTTP/2 preface.
    has_preface: bool,
    goaway: GoawayDetector,
    /// See [`ListenerOptions::transferred`].
    transferred: Option<Arc<AtomicU64>>,
    /// The value of the `listener` metric label. Empty for an outgoing connection.
    listener: &'static str,
    /// Dropping this sender notifies the server that the connection has closed. See
    /// [`Self::holding`].
    _open: Option<mpsc::Sender<Infallible>>,
}

/// The state of a lingering close.
///
/// Closing a socket while the client is still writing causes a TCP reset, which can destroy the
/// final frames that report how its streams ended. After the shutdown, the server therefore reads
/// and discards data until the client closes its side too.
enum Lingering {
    /// This is the client side, which does not linger.
    Never,
    /// The connection has not been shut down yet.
    Later,
    /// The connection is lingering until this timer fires.
    Until(Pin<Box<Sleep>>),
}

enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

impl Connection {
    pub(crate) fn plain(stream: TcpStream) -> Self {
        let address = stream.peer_addr().ok();
        Self::of(Stream::Plain(stream), address, None)
    }

    pub(crate) fn tls(stream: impl Into<TlsStream<TcpStream>>) -> Self {
        let stream = stream.into();
        let (tcp, session) = stream.get_ref();
        let certificate = session.peer_certificates().and_then(PeerCertificate::of_chain).map(Arc::new);
        let address = tcp.peer_addr().ok();
        Self::of(Stream::Tls(Box::new(stream)), address, certificate)
    }

    fn of(stream: Stream, address: Option<SocketAddr>, certificate: Option<Arc<PeerCertificate>>) -> Self {
        let is_encrypted = matches!(stream, Stream::Tls(_));
        let peer = Peer {
            address,
            certificate,
            is_encrypted,
            retires_at: None,
            budget: ConnectionBudget::default(),
        };
        Self {
            stream,
            peer,
            ahead: None,
            first_request: None,
            age: None,
            _permit: None,
            has_write_timeout: false,
            stalled: None,
            lingering: Lingering::Never,
            is_listener_closed: None,
            has_preface: false,
            goaway: GoawayDetector::default(),
            transferred: None,
            listener: "",
            _open: None,
        }
    }

    /// Enables the server-side timeouts and the memory budget from `options`. `permit` is held for
    /// the life of the connection.
    pub(crate) fn accepted(
        mut self,
        listener: &'static str,
        options: &ListenerOptions,
        permit: Option<ConnectionPermit>,
    ) -> Self {
        self.peer.budget = ConnectionBudget::within(options.memory.clone(), options.bytes);
        self.first_request =
            Some(FirstRequestTimeout::new(options.handshake_timeout, options.first_request_timeout));
        let is_remote = self.socket_address().is_some_and(|it| !it.ip().to_canonical().is_loopback());
        self.transferred = options.transferred.clone().filter(|_| is_remote);
        self._permit = permit;
        self.lingering = Lingering::Later;
        self.listener = listener;
        self.enable_write_timeout();
        self
    }

    /// Makes writes fail once they have been blocked for [`limits::STALL_TIMEOUT`].
    pub(crate) fn enable_write_timeout(&mut self) {
        self.has_write_timeout = true;
    }

    /// Sets a maximum age. The server should close the connection gracefully after `age`. If it is
    /// still open `grace` later, it is closed forcibly.
    #[must_use]
    pub fn retiring(mut self, age: Duration, grace: Duration) -> Self {
        let age = ConnectionAge::new(age, grace, self.listener);
        self.peer.retires_at = Some(age.due());
        self.age = Some(age);
        self
    }

    /// Holds `open` until the connection is dropped, so that a server can wait for all of its
    /// connections to close.
    #[must_use]
    pub fn holding(mut self, open: mpsc::Sender<Infallible>) -> Self {
        self._open = Some(open);
        self
    }

    /// Makes the connection linger for longer once `is_closed` is set, because a stopping server closes
    /// connections whose last replies are still in transit.
    pub(crate) fn of_listener(mut self, is_closed: Arc<AtomicBool>) -> Self {
        self.is_listener_closed = Some(is_closed);
        self
    }

    /// Replaces the peer address with the client address from a PROXY header, if there is one.
    pub(crate) fn opened_from(mut self, origin: Option<SocketAddr>) -> Self {
        self.peer.address = origin.or(self.peer.address);
        self
    }

    /// Peeks at the first `N` bytes to detect the protocol. Subsequent reads return them again.
    ///
    /// # Errors
    ///
    /// Fails if the connection closes, fails or times out before `N` bytes have arrived.
    pub async fn first_bytes<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut first = [0; N];
        self.read_exact(&mut first).await?;
        self.ahead = Some(Box::new(Bytes::copy_from_slice(&first)));
        Ok(first)
    }

    /// Pushes `bytes` back so that the next reads return them. They replace any peeked bytes, so
    /// they must include everything that was read but not consumed.
    #[must_use]
    pub fn unread(mut self, bytes: Bytes) -> Self {
        self.ahead = (!bytes.is_empty()).then(|| Box::new(bytes));
        self
    }

    pub fn peer(&self) -> &Peer {
        &self.peer
    }

    /// Returns the remote address of the socket, which is that of the proxy if there is one.
    pub fn socket_address(&self) -> Option<SocketAddr> {
        self.tcp().peer_addr().ok()
    }

    /// Returns the underlying socket, for access to its options.
    pub fn tcp(&self) -> &TcpStream {
        match &self.stream {
            Stream::Plain(stream) => stream,
            Stream::Tls(stream) => stream.get_ref().0,
        }
    }

    /// Registers the socket with the I/O driver of the current runtime instead of the one that opened it.
    /// Tasks that were waiting for the socket must poll it again.
    ///
    /// # Errors
    ///
    /// Fails if no file descriptor is available. The connection is then unchanged.
    pub fn move_to_current_runtime(&mut self) -> io::Result<()> {
        let moved = TcpStream::from_std(SockRef::from(self.tcp()).try_clone()?.into())?;
        match &mut self.stream {
            Stream::Plain(stream) => *stream = moved,
            Stream::Tls(stream) => *stream.get_mut().0 = moved,
        }
        Ok(())
    }

    /// Makes a shutdown complete without waiting for the client, so that the caller can read its
    /// reaction. Writes no longer time out.
    pub fn disable_lingering(&mut self) {
        self.lingering = Lingering::Never;
        self.has_write_timeout = false;
    }

    /// Returns true if ALPN negotiated HTTP/2.
    pub(crate) fn negotiated_http2(&self) -> bool {
        matches!(&self.stream, Stream::Tls(stream) if stream.get_ref().1.alpn_protocol() == Some(b"h2"))
    }

    /// Returns the error that ends the connection. A listener counts it with the label `why`.
    fn cut<T>(&self, why: &'static str) -> io::Result<T> {
        if !self.listener.is_empty() {
            metrics::cut(self.listener, why);
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    fn count_transfer(&self, bytes: usize) {
        if let Some(transferred) = self.transferred.as_ref().filter(|_| bytes >= limits::TRANSFER_BYTES) {
            transferred.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }

    fn after_write(
        &mut self,
        written: Poll<io::Result<usize>>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = written {
            self.count_transfer(bytes);
        }
        self.unless_stalled(written, cx)
    }

    /// Passes `written` through, or fails if writes have been blocked for `STALL_TIMEOUT`.
    /// Otherwise a peer that stops reading would pin the unsent data in memory forever.
    fn unless_stalled<T>(
        &mut self,
        written: Poll<io::Result<T>>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.stalled = None;
            return written;
        }
        if !self.has_write_timeout {
            return written;
        }
        let timer = self.stalled.get_or_insert_with(|| Box::pin(sleep(limits::STALL_TIMEOUT)));
        ready!(timer.as_mut().poll(cx));
        Poll::Ready(self.cut("takes nothing"))
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("peer", &self.peer).finish_non_exhaustive()
    }
}

impl Connected for Connection {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.peer.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if let Some(ahead) = &mut this.ahead {
            let fits = ahead.len().min(buf.remaining());
            buf.put_slice(&ahead.split_to(fits));
            if ahead.is_empty() {
                this.ahead = None;
            }
            this.peer.budget.note_received(buf.filled().len());
            return Poll::Ready(Ok(()));
        }
        let before = buf.filled().len();
        let read = match &mut this.stream {
            Stream::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            Stream::Tls(stream) => {
                let was_readable = stream.get_ref().0.try_io(Interest::READABLE, || Ok(())).is_ok();
                let read = Pin::new(&mut *stream).poll_read(cx, buf);
                // TLS has consumed part of a record, which takes seconds to arrive on a slow link.
                if was_readable && read.is_pending() {
                    this.peer.budget.note_progress(limits::SEGMENT_BYTES);
                }
                read
            }
        };
        if read.is_pending() && this.age.as_mut().is_some_and(|age| age.poll_cut(cx).is_ready()) {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        let received = buf.filled().len() - before;
        if received > 0 {
            this.peer.budget.note_received(received);
            this.count_transfer(received);
        }
        let Some(first_request) = &mut this.first_request else { return read };
        this.has_preface |= buf.filled().starts_with(b"PRI");
        if first_request.is_over_with(received) {
            this.first_request = None;
            return read;
        }
        if read.is_ready() {
            return read;
        }
        match ready!(first_request.poll_late(&this.peer.budget, cx)) {
            Some(why) => Poll::Ready(this.cut(why)),
            None => {
                this.first_request = None;
                read
            }
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.goaway.written(buf);
        let written = match &mut self.stream {
            Stream::Plain(stream) => Pin::new(stream).poll_write(cx, buf),
            Stream::Tls(stream) => Pin::new(stream).poll_write(cx, buf),
        };
        self.after_write(written, cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.goaway.written(bufs.last().map_or(&[], |last| last));
        let written = match &mut self.stream {
            Stream::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
            Stream::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
        };
        self.after_write(written, cx)
    }

    fn is_write_vectored(&self) -> bool {
        match &self.stream {
            Stream::Plain(stream) => stream.is_write_vectored(),
            Stream::Tls(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = match &mut self.stream {
            Stream::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Stream::Tls(stream) => Pin::new(stream).poll_flush(cx),
        };
        self.unless_stalled(written, cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        // Check for an abuse GOAWAY only on the first poll. A shutdown may take several polls, and
        // the client may disconnect before it completes.
        if matches!(this.lingering, Lingering::Later) && mem::take(&mut this.goaway).is_for_abuse() {
            metrics::cut(this.listener, "abuse of HTTP/2");
        }
        if !matches!(this.lingering, Lingering::Until(_)) {
            let shut_down = match &mut this.stream {
                Stream::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
                Stream::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
            };
            ready!(this.unless_stalled(shut_down, cx))?;
            if matches!(this.lingering, Lingering::Never) {
                return Poll::Ready(Ok(()));
            }
            let may_be_behind = if this.peer.budget.has_streamed() {
                this.has_preface
            } else {
                this.is_listener_closed.as_ref().is_some_and(|is_closed| is_closed.load(Ordering::Relaxed))
            };
            let wait = if may_be_behind { limits::STREAM_LINGERING } else { limits::LINGERING };
            this.lingering = Lingering::Until(Box::pin(sleep(wait)));
        }
        let gone = this.stream.poll_gone(cx);
        match &mut this.lingering {
            Lingering::Until(timer) if gone.is_pending() => timer.as_mut().poll(cx).map(Ok),
            _ => Poll::Ready(Ok(())),
        }
    }
}

impl Stream {
    /// Reads and discards data until the peer closes the connection.
    fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            let mut bytes = [0; 4096];
            let mut buffer = ReadBuf::new(&mut bytes);
            let read = match self {
                Self::Plain(stream) => Pin::new(stream).poll_read(cx, &mut buffer),
                Self::Tls(stream) => Pin::new(stream).poll_read(cx, &mut buffer),
            };
            if ready!(read).is_err() || buffer.filled().is_empty() {
                return Poll::Ready(());
            }
        }
    }
}
