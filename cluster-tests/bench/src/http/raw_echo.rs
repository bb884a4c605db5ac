//! The HTTP baseline: a bare hyper echo server with the same thread configuration as a node.

use std::convert::Infallible;

use hyper::{Request, Response, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use crate::children::{Helper, parent_gone, send};

/// Starts the server in a child process, and returns the process and its URL.
pub(super) async fn start() -> anyhow::Result<(Helper, String)> {
    let mut helper = Helper::start(&["http-echo-server"])?;
    let url = helper.recv().await?;
    Ok((helper, url))
}

/// Serves requests until the parent exits.
pub(crate) async fn serve() -> anyhow::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    send(format!("http://{}", listener.local_addr()?));
    tokio::select! {
        accepted = accept(listener) => accepted,
        () = parent_gone() => Ok(()),
    }
}

async fn accept(listener: TcpListener) -> anyhow::Result<()> {
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(echo)));
    }
}

async fn echo(request: Request<Incoming>) -> Result<Response<Incoming>, Infallible> {
    Ok(Response::new(request.into_body()))
}
