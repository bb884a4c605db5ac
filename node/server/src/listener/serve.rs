//! The accept loop of every listener. It serves a tower service over HTTP/1.1 and HTTP/2, supports
//! upgrades, and applies per-connection limits. Connections are closed gracefully when they reach
//! their maximum age or the node stops.

use std::{
    convert::Infallible,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::{Either, select};
use http::{Request, Response, Version};
use http_body::Body;
use hyper::body::Incoming as HyperBody;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::conn::auto::Builder,
};
use rollcall_transport::{Connection, Incoming, Peer, when_woken};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use tower::{BoxError, Service, ServiceExt, util::Oneshot};

use super::{
    batched_writes::BatchedWrites,
    connection_task::{ConnectionTask, StreamExecutor},
    ending::{CloseSignal, LastResponse, closing_response, takes_closing_response},
    header_timer::HeaderTimer,
    last_requests::{CountedConnection, LastRequests},
    peers::Peers,
    retirement::{Retirement, certificate_left},
    unread_body::TrackedBody,
};
use crate::{
    config::ConnectionLimits,
    limits::{
        CONNECTION_WINDOW_BYTES, KEEPALIVE_TIMEOUT, LAST_OPENED, LOCAL_RESETS, PENDING_RESETS, RETIRED_GRACE,
    },
};

/// How a listener serves its connections.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ServerOptions {
    /// Per-connection limits and timeouts.
    pub(crate) limits: ConnectionLimits,
    /// The maximum number of concurrent HTTP/2 streams, or `None` for no limit.
    pub(crate) streams: Option<u32>,
    /// The maximum HTTP/2 frame size.
    pub(crate) frame_bytes: u32,
    /// The send buffer size of an HTTP/2 stream, or `None` for hyper's default of 400 KiB.
    pub(crate) unsent_bytes: Option<u32>,
    /// The HTTP/2 flow-control window of a stream.
    pub(crate) stream_window_bytes: u32,
    /// The idle time before an HTTP/2 ping.
    pub(crate) keepalive: Duration,
    /// The paths of the methods whose HTTP/2 streams run in the task of their connection.
    pub(crate) inline: &'static [&'static str],
    /// The idle timeout of an HTTP/1.1 connection.
    pub(crate) idle: Duration,
    /// When connections are asked to close, or `None` if only the server's stop ends them.
    pub(crate) retirement: Option<Retirement>,
}

/// Serves a new connection without hyper, until a request arrives that only hyper can handle.
pub(crate) trait FastPath: Send + Sync + 'static {
    /// Resolves to the connection if hyper must take it over, or to `None` once it has ended.
    fn serve_connection(
        self: Arc<Self>,
        connection: Connection,
        ending: CloseSignal,
        idle: Duration,
    ) -> impl Future<Output = Option<Connection>> + Send;
}

/// For listeners without a fast path.
impl FastPath for Infallible {
    async fn serve_connection(
        self: Arc<Self>,
        _: Connection,
        _: CloseSignal,
        _: Duration,
    ) -> Option<Connection> {
        match *self {}
    }
}

/// Serves connections until `stop` is cancelled. Then stops accepting, asks the open connections to
/// close, and resolves once all have closed, including upgraded ones.
pub(crate) async fn serve<S, B>(
    incoming: Incoming,
    service: S,
    options: ServerOptions,
    stop: CancellationToken,
) where
    S: Service<Request<TrackedBody>, Response = Response<B>, Error = Infallible>,
    S: Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    Server::new(service, None::<Arc<Infallible>>, options, LastRequests::default(), None)
        .run(incoming, stop)
        .await;
}

/// Like [`serve`], for the connections of other nodes.
pub(crate) async fn serve_peers<S, B>(
    incoming: Incoming,
    service: S,
    options: ServerOptions,
    stop: CancellationToken,
    peers: Peers,
) where
    S: Service<Request<TrackedBody>, Response = Response<B>, Error = Infallible>,
    S: Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let server = Server::new(service, None::<Arc<Infallible>>, options, LastRequests::default(), Some(peers));
    server.run(incoming, stop).await;
}

/// Like [`serve`], but offers each connection to `fast_path` first, and counts it in `last_requests`.
pub(crate) async fn serve_with_fast_path<S, B>(
    incoming: Incoming,
    service: S,
    fast_path: Arc<impl FastPath>,
    options: ServerOptions,
    stop: CancellationToken,
    last_requests: LastRequests,
) where
    S: Service<Request<TrackedBody>, Response = Response<B>, Error = Infallible>,
    S: Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    Server::new(service, Some(fast_path), options, last_requests, None).run(incoming, stop).await;
}

struct Server<S, F> {
    service: Arc<S>,
    fast_path: Option<Arc<F>>,
    options: ServerOptions,
    /// Cancelled when the connections should close.
    ending: CancellationToken,
    last_requests: LastRequests,
    peers: Option<Peers>,
}

impl<S, B, F: FastPath> Server<S, F>
where
    S: Service<Request<TrackedBody>, Response = Response<B>, Error = Infallible>,
    S: Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    fn new(
        service: S,
        fast_path: Option<Arc<F>>,
        options: ServerOptions,
        last_requests: LastRequests,
        peers: Option<Peers>,
    ) -> Arc<Self> {
        let ending = CancellationToken::new();
        Arc::new(Self { service: Arc::new(service), fast_path, options, ending, last_requests, peers })
    }

    async fn run(self: Arc<Self>, mut incoming: Incoming, stop: CancellationToken) {
        // Every open connection holds a clone of the sender, so the channel closes when the last
        // connection ends.
        let (open, mut closed) = mpsc::channel(1);
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.accept(&mut incoming, &open) => {}
        }
        incoming.close();
        // Briefly keep accepting the connections that are still in their handshake, since they have
        // not sent their request yet.
        let _ = timeout(LAST_OPENED, self.accept(&mut incoming, &open)).await;
        drop((incoming, open));
        self.ending.cancel();
        closed.recv().await;
    }

    async fn accept(self: &Arc<Self>, incoming: &mut Incoming, open: &mpsc::Sender<Infallible>) {
        while let Some(connection) = incoming.next_connection().await {
            let connection = connection.holding(open.clone());
            let age = self.options.retirement.and_then(|rule| rule.age(certificate_left(connection.peer())));
            let connection = match age {
                Some(age) => connection.retiring(age, RETIRED_GRACE),
                None => connection,
            };
            let counted = self.last_requests.count();
            match (&self.fast_path, &self.peers) {
                (Some(path), _) => {
                    tokio::spawn(Arc::clone(self).serve_fast(connection, counted, Arc::clone(path)))
                }
                (None, Some(peers)) => {
                    let peer = connection.peer().clone();
                    let (serving, io, executor) = self.serve(connection, counted);
                    tokio::spawn(peers.clone().supervise(serving, peer, io, executor))
                }
                (None, None) => {
                    let serving = self.serve(connection, counted).0;
                    tokio::spawn(serving)
                }
            };
        }
    }

    /// Serves a connection on the fast path, and then with hyper if the fast path hands it over.
    async fn serve_fast(
        self: Arc<Self>,
        connection: Connection,
        counted: CountedConnection,
        fast_path: Arc<F>,
    ) {
        let ending = self.ending_of(&connection);
        if let Some(connection) = fast_path.serve_connection(connection, ending, self.options.idle).await {
            // Spawn a new task, to free the memory of the fast path's future.
            let serving = self.serve(connection, counted).0;
            tokio::spawn(serving);
        }
    }

    fn ending_of(&self, connection: &Connection) -> CloseSignal {
        let left = self.options.retirement.and_then(|_| certificate_left(connection.peer()));
        CloseSignal {
            expires_at: left.and_then(|left| Instant::now().checked_add(left)),
            stop: if self.peers.is_some() { self.ending.child_token() } else { self.ending.clone() },
            retires_at: connection.peer().retires_at,
            last_requests: self.last_requests.clone(),
        }
    }

    /// Returns the future that serves a connection with hyper, and its socket and executor.
    fn serve(
        &self,
        connection: Connection,
        counted: CountedConnection,
    ) -> (impl Future<Output = ()> + Send + use<S, B, F>, BatchedWrites<Connection>, StreamExecutor) {
        let (peer, ending) = (connection.peer().clone(), self.ending_of(&connection));
        let timer = HeaderTimer::new(self.options.limits.request_timeout, peer.budget.clone());
        let (is_http1, announces_close) =
            (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
        let is_idle = timer.is_waiting();
        let (budget, executor) = (peer.budget.clone(), StreamExecutor::default());
        let service = PeerService {
            service: Arc::clone(&self.service),
            peer,
            ending: ending.clone(),
            executor: executor.clone(),
            inline: self.options.inline,
            is_http1: Arc::clone(&is_http1),
            announces_close: self.fast_path.is_some().then(|| Arc::clone(&announces_close)),
            peers: self.peers.clone().map(Box::new),
        };
        let io = BatchedWrites::new(connection, Arc::clone(&is_http1));
        let builder = builder(&self.options, executor.clone(), timer);
        let serving = builder.serve_connection_with_upgrades(TokioIo::new(io.clone()), service).into_owned();
        let mut task = ConnectionTask::new(serving, io.clone(), executor.clone());
        let closing = io.clone();
        let serving = async move {
            // The signal comes first, because a busy connection uses up Tokio's cooperative budget.
            if let Either::Right(_) = select(when_woken(pin!(ending.begun())), &mut task).await {
                return;
            }
            if !is_http1.load(Relaxed) {
                // A new connection's first request is probably in transit. Otherwise one poll lets hyper
                // read the request that the fast path may have handed over.
                let pause = if budget.has_received() { Duration::ZERO } else { LAST_OPENED };
                if timeout(pause, &mut task).await.is_ok() {
                    return;
                }
            }
            if is_http1.load(Relaxed)
                && let Either::Right(_) = select(when_woken(pin!(ending.overdue())), &mut task).await
            {
                return;
            }
            drop(counted);
            if announces_close.load(Relaxed) && is_idle() {
                closing.end_with(&closing_response());
            }
            drop(closing);
            if let Some(connection) = task.connection() {
                connection.graceful_shutdown();
            }
            (&mut task).await;
        };
        (serving, io, executor)
    }
}

fn builder(options: &ServerOptions, executor: StreamExecutor, timer: HeaderTimer) -> Builder<StreamExecutor> {
    let limits = &options.limits;
    let mut builder = Builder::new(executor);
    // `HeaderTimer` shortens the idle timeout once a request has started.
    builder
        .http1()
        .timer(timer)
        .header_read_timeout(options.idle)
        .max_buf_size(limits.headers_bytes as usize);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(options.keepalive)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .max_frame_size(options.frame_bytes)
        .max_header_list_size(limits.headers_bytes)
        .max_concurrent_streams(options.streams)
        .max_pending_accept_reset_streams(PENDING_RESETS)
        .max_local_error_reset_streams(LOCAL_RESETS)
        .initial_stream_window_size(options.stream_window_bytes)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    if let Some(bytes) = options.unsent_bytes {
        builder.http2().max_send_buf_size(bytes as usize);
    }
    builder
}

/// The service of one connection. It adds the [`Peer`] to each request, and `connection: close` to
/// the last HTTP/1.1 response.
struct PeerService<S> {
    service: Arc<S>,
    peer: Peer,
    ending: CloseSignal,
    executor: StreamExecutor,
    inline: &'static [&'static str],
    /// Set once the connection has delivered an HTTP/1.1 request.
    is_http1: Arc<AtomicBool>,
    /// On the port for calls, whether the client gets a [`closing_response`].
    announces_close: Option<Arc<AtomicBool>>,
    peers: Option<Box<Peers>>,
}

impl<S, B> hyper::service::Service<Request<HyperBody>> for PeerService<S>
where
    S: Service<Request<TrackedBody>, Response = Response<B>, Error = Infallible> + Clone,
{
    type Response = Response<B>;
    type Error = Infallible;
    type Future = LastResponse<Oneshot<S, Request<TrackedBody>>>;

    fn call(&self, mut request: Request<HyperBody>) -> Self::Future {
        request.extensions_mut().insert(self.peer.clone());
        let is_http1 = request.version() < Version::HTTP_2;
        self.is_http1.store(is_http1, Relaxed);
        if is_http1 && let Some(announces_close) = &self.announces_close {
            announces_close.store(takes_closing_response(request.headers()), Relaxed);
        }
        self.executor.set_next_inline(self.inline.contains(&request.uri().path()));
        if let Some(peers) = &self.peers {
            peers.inspect(&request, &self.executor, &self.ending.stop);
        }
        let request = request.map(if is_http1 { TrackedBody::http1 } else { TrackedBody::http2 });
        let unread = request.body().unread();
        let response = S::clone(&self.service).oneshot(request);
        LastResponse::new(response, is_http1.then(|| self.ending.clone()), unread)
    }
}

#[cfg(test)]
mod tests;
