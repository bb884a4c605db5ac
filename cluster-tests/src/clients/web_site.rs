//! A static file server that gives test pages a separate origin.

use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::Context;
use axum::{
    Router,
    extract::{self, State},
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::get,
};
use tokio::{net::TcpListener, task::JoinHandle};

/// A running server, which stops when dropped.
#[derive(Debug)]
pub struct WebSite {
    origin: String,
    serving: JoinHandle<std::io::Result<()>>,
}

impl WebSite {
    /// Serves each directory under its name, such as `/pages/…`, on a free port of 127.0.0.1.
    pub async fn serve(directories: &[(&'static str, &Path)]) -> anyhow::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .context("failed to bind a port for the web server")?;
        let origin = format!("http://{}", listener.local_addr()?);
        let directories =
            directories.iter().map(|(name, directory)| (*name, directory.to_path_buf())).collect();
        let files = Router::new()
            .route("/{directory}/{*file}", get(file))
            .with_state(Arc::new(Directories(directories)));
        let serving = tokio::spawn(async { axum::serve(listener, files).await });
        Ok(Self { origin, serving })
    }

    /// Returns the origin as browsers send it in the `Origin` header.
    pub fn origin(&self) -> &str {
        &self.origin
    }
}

impl Drop for WebSite {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

struct Directories(Vec<(&'static str, PathBuf)>);

async fn file(
    State(directories): State<Arc<Directories>>,
    extract::Path((directory, file)): extract::Path<(String, String)>,
) -> Response {
    let Some((_, directory)) = directories.0.iter().find(|(name, _)| *name == directory) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let media_type = if file.ends_with(".js") { "text/javascript" } else { "text/html; charset=utf-8" };
    match tokio::fs::read(directory.join(&file)).await {
        Ok(bytes) => ([(CONTENT_TYPE, media_type)], bytes).into_response(),
        Err(_) => StatusCode::NOT_FOUND.into_response(),
    }
}
