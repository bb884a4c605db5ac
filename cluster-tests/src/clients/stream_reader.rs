//! Reads a streamed reply in each of the ways that callers have, behind one interface.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, anyhow, bail, ensure};
use bytes::{Bytes, BytesMut};
use futures::{
    StreamExt, TryStreamExt,
    stream::{BoxStream, try_unfold},
};
use rollcall_agent::{Access, AccessFiles};
use rollcall_proto::{api::InvokeRequest, client::Client};
use tokio::{io::AsyncReadExt, process::Child, time::timeout};

use crate::{Api, Cli, HEAL_TIMEOUT, Node, call, refusal, require, tool};

/// A way to read a streamed reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamCaller {
    /// `Client::stream_reply`.
    Library,
    /// `StreamService/StreamReply`.
    Grpc,
    /// `rollcall invoke --stream`.
    Cli,
    /// `curl -N` with `stream=true`, over HTTP/1.1.
    CurlHttp1,
    /// `curl -N` with `stream=true`, over HTTP/2.
    CurlHttp2,
}

impl StreamCaller {
    /// Returns the callers that this machine has. Reports NOT RUN for the others.
    pub fn available() -> Vec<Self> {
        let with_curl = require("curl").into_iter().flat_map(|_| [Self::CurlHttp1, Self::CurlHttp2]);
        [Self::Library, Self::Grpc, Self::Cli].into_iter().chain(with_curl).collect()
    }

    /// Calls a device through `node`, which must not use TLS. The call is given as group, action
    /// and payload.
    pub async fn open(self, node: &Node, call: [&str; 3]) -> anyhow::Result<StreamReader> {
        self.open_as(None, node, call).await
    }

    /// Like [`Self::open`], with the bearer token in the file `token`.
    pub async fn open_as(
        self,
        token: Option<&Path>,
        node: &Node,
        [group, action, payload]: [&str; 3],
    ) -> anyhow::Result<StreamReader> {
        let url = node.api_url();
        let request = InvokeRequest { payload: payload.to_owned().into(), ..call(group, action) };
        let access =
            Access::load(AccessFiles { ca: None, identity: None, token: token.map(Path::to_owned) })?;
        let command = match self {
            Self::Library => {
                let stream = Client::builder([url]).access(access).build()?.stream_reply(request).await?;
                let pieces = stream.map_err(|error| {
                    anyhow!("{} {}: {}", error.reason_name, outcome_name(error.outcome), error.message)
                });
                return Ok(StreamReader { caller: self, pieces: pieces.boxed(), pid: None });
            }
            Self::Grpc => {
                let stream = Api::at(&node.name, &url, &access)?.streams().stream_reply(request).await?;
                let pieces = stream.into_inner().map_ok(|message| message.data).map_err(describe_status);
                return Ok(StreamReader { caller: self, pieces: pieces.boxed(), pid: None });
            }
            Self::Cli => {
                let mut command = Cli::new().await?.command();
                command.args(["invoke", group, action, payload, "--stream", "--addr", &url]);
                if let Some(token) = token {
                    command.arg("--token-file").arg(token);
                }
                command
            }
            Self::CurlHttp1 | Self::CurlHttp2 => {
                let version = if self == Self::CurlHttp1 { "--http1.1" } else { "--http2-prior-knowledge" };
                let mut command = Command::new(tool("curl").context("curl is missing")?);
                command.args(["-sSN", "--fail-with-body", version, "--data-binary", payload]);
                command.arg(format!("{url}/v1/groups/{group}/actions/{action}?stream=true"));
                if let Some(token) = token {
                    command.arg("--oauth2-bearer").arg(fs::read_to_string(token)?);
                }
                command
            }
        };
        let mut command = tokio::process::Command::from(command);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let child = command.spawn()?;
        Ok(StreamReader { caller: self, pid: child.id(), pieces: try_unfold(child, next_output).boxed() })
    }
}

fn outcome_name(outcome: rollcall_proto::api::Outcome) -> &'static str {
    outcome.as_str_name().trim_start_matches("OUTCOME_")
}

fn describe_status(status: tonic::Status) -> anyhow::Error {
    let message = status.message().to_owned();
    match refusal::<()>(Err(status)) {
        Ok(failure) => anyhow!("{} {}: {message}", failure.reason, failure.outcome),
        Err(undecodable) => undecodable,
    }
}

/// Reads from the child's standard output. At its end, fails unless the child has succeeded.
async fn next_output(mut child: Child) -> anyhow::Result<Option<(Bytes, Child)>> {
    let mut piece = BytesMut::with_capacity(64 * 1024);
    if child.stdout.as_mut().context("stdout is not piped")?.read_buf(&mut piece).await? > 0 {
        return Ok(Some((piece.freeze(), child)));
    }
    let output = child.wait_with_output().await?;
    ensure!(output.status.success(), "{}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    Ok(None)
}

/// A streamed reply that is being read. Dropping it drops the client's stream, or kills the process.
pub struct StreamReader {
    caller: StreamCaller,
    pieces: BoxStream<'static, anyhow::Result<Bytes>>,
    /// The ID of the process, if the caller is one.
    pub pid: Option<u32>,
}

impl StreamReader {
    /// Waits for `expected`, which must be all the output that has not been read yet.
    pub async fn expect(&mut self, expected: &str) -> anyhow::Result<()> {
        let mut read = Vec::new();
        while read.len() < expected.len() {
            let piece = self.next().await?.with_context(|| format!("{:?} ended early", self.caller))?;
            read.extend_from_slice(&piece.with_context(|| format!("{:?} failed", self.caller))?);
        }
        let read = String::from_utf8_lossy(&read);
        ensure!(read == expected, "{:?} read {read:?}, expected {expected:?}", self.caller);
        Ok(())
    }

    /// Returns the remaining bytes. Fails unless the stream completes.
    pub async fn rest(mut self) -> anyhow::Result<Bytes> {
        let mut rest = BytesMut::new();
        while let Some(piece) = self.next().await? {
            rest.extend_from_slice(&piece.with_context(|| format!("{:?} failed", self.caller))?);
        }
        Ok(rest.freeze())
    }

    /// Discards the remaining bytes, and returns the error that must follow them: either
    /// `REASON OUTCOME: MESSAGE`, or a process's exit status and standard error.
    pub async fn failure(mut self) -> anyhow::Result<String> {
        while let Some(piece) = self.next().await? {
            if let Err(error) = piece {
                return Ok(format!("{error:#}"));
            }
        }
        bail!("the stream looks complete to {:?}", self.caller)
    }

    async fn next(&mut self) -> anyhow::Result<Option<anyhow::Result<Bytes>>> {
        let next = timeout(HEAL_TIMEOUT, self.pieces.next()).await;
        next.with_context(|| format!("{:?} received neither bytes nor the end", self.caller))
    }
}
