//! Built-in handlers: those that `rollcall-agent --action` offers (`echo`, `exec:COMMAND`,
//! `http://…`, `tcp:HOST:PORT`, `pipe:COMMAND` and `block`), and the default health check.

pub mod block;
pub mod echo;
pub mod exec;
mod exit_error;
pub mod health;
pub mod http;
mod metadata;
mod output;
mod pipe;
mod shell_syntax;
mod tcp;

use std::sync::Arc;

pub use self::{block::Block, echo::Echo, exec::Exec, health::Health, http::Http};
use crate::handler::{DynHandler, Handler};

/// A built-in handler selected by [`parse`].
#[derive(Clone)]
pub struct Chosen {
    pub(crate) handler: Arc<dyn DynHandler>,
    /// Whether the handler may block its thread.
    pub(crate) blocks: bool,
    pub(crate) is_tunnel: bool,
    /// Why the handler's program could not be run when the handler was selected.
    pub(crate) unavailable: Option<InvalidHandler>,
}

impl Chosen {
    fn non_blocking(handler: impl Handler) -> Self {
        Self { handler: Arc::new(handler), blocks: false, is_tunnel: false, unavailable: None }
    }
}

/// An error in a handler specification.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidHandler {
    /// The specification matches no built-in handler.
    #[error(
        "unknown handler {0:?}: use echo, exec:COMMAND, http://HOST[:PORT]/PATH, tcp:HOST:PORT, pipe:COMMAND or block"
    )]
    Unknown(String),
    /// The command cannot be split into words, or its program cannot be run.
    #[error("exec: {0}")]
    Command(String),
    /// Like [`Self::Command`], for `pipe:COMMAND`.
    #[error("pipe: {0}")]
    Pipe(String),
    /// The URL is not of the form `http://HOST[:PORT]/PATH`.
    #[error("{0:?} is not of the form http://HOST[:PORT]/PATH")]
    Url(String),
    /// The tunnel's address is not of the form `tcp:HOST:PORT`.
    #[error("{0:?} is not of the form tcp:HOST:PORT, such as tcp:127.0.0.1:22")]
    Address(String),
}

/// Parses a handler specification, such as `echo` or `exec:COMMAND`.
///
/// # Errors
/// Fails if the handler is unknown, its command or URL is invalid, or its program cannot be run.
pub fn parse(text: &str) -> Result<Chosen, InvalidHandler> {
    let chosen = parse_allowing_unavailable(text)?;
    chosen.unavailable.clone().map_or(Ok(chosen), Err)
}

/// Like [`parse`], but accepts a program that cannot be run, because it may be installed later.
pub(crate) fn parse_allowing_unavailable(text: &str) -> Result<Chosen, InvalidHandler> {
    if text == "echo" {
        return Ok(Chosen::non_blocking(Echo));
    }
    if text == "block" {
        return Ok(Chosen { handler: Arc::new(Block), blocks: true, is_tunnel: false, unavailable: None });
    }
    if let Some(command) = text.strip_prefix("exec:") {
        let exec = Exec::parse(command)?;
        let unavailable = exec.check().err();
        // Starting a process blocks until its program has been loaded from disk.
        return Ok(Chosen { handler: Arc::new(exec), blocks: true, is_tunnel: false, unavailable });
    }
    if let Some(command) = text.strip_prefix("pipe:") {
        let for_pipe = |error| match error {
            InvalidHandler::Command(problem) => InvalidHandler::Pipe(problem),
            other => other,
        };
        let exec = Exec::parse(command).map_err(for_pipe)?;
        let unavailable = exec.check().map_err(for_pipe).err();
        return Ok(Chosen {
            handler: Arc::new(pipe::Pipe(exec)),
            blocks: true,
            is_tunnel: true,
            unavailable,
        });
    }
    if text.starts_with("http://") {
        return Ok(Chosen::non_blocking(Http::parse(text)?));
    }
    if let Some(address) = text.strip_prefix("tcp:") {
        return Ok(Chosen {
            handler: Arc::new(tcp::Tcp::parse(address)?),
            blocks: false,
            is_tunnel: true,
            unavailable: None,
        });
    }
    Err(InvalidHandler::Unknown(redact(text)))
}

/// Returns the part of a specification that an error may quote. It omits a command's arguments, and a
/// URL's user information and query.
pub(crate) fn redact(text: &str) -> String {
    match text.trim_start().split_once(char::is_whitespace) {
        // A password may contain a space.
        Some((first, _)) if !first.contains("://") => {
            format!("{} ***", rollcall_transport::redact_url(first))
        }
        _ => rollcall_transport::redact_url(text),
    }
}
