//! Child process that sends calls through the client library, as instructed by the parent.

use anyhow::{Context, ensure};
use clap::Args;
use rollcall_proto::{
    api::{InvokeRequest, InvokeResponse},
    client::{CallError, CallStream, Client},
};
use tokio::task::JoinSet;

use super::scenario::UNARY;
use crate::{
    children::{commands, send},
    limits::CALLERS,
    router::unary::echo,
};

/// The node to call through.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// URL of the node's API listener.
    server: String,
}

/// Sends calls either as unary requests or on a call stream.
#[derive(Clone)]
enum Calls {
    Unary(Client),
    Streamed(CallStream),
}

impl Calls {
    async fn call(&self, request: InvokeRequest) -> Result<InvokeResponse, CallError> {
        match self {
            Self::Unary(client) => client.invoke(request).await,
            Self::Streamed(stream) => stream.call(request).await,
        }
    }
}

/// A connection to a node, with an open call stream.
pub(super) struct Caller {
    client: Client,
    stream: CallStream,
}

/// Connects to the node and executes the parent's commands.
pub(crate) async fn serve(options: Options) -> anyhow::Result<()> {
    Caller::connect(options.server).await?.serve().await
}

impl Caller {
    pub(super) async fn connect(server: String) -> anyhow::Result<Self> {
        let client = Client::builder([server]).build()?;
        Ok(Self { stream: client.stream(CALLERS).await?, client })
    }

    /// Executes commands from stdin. A line such as `unary on-n2 256 1024` gives the method, the
    /// group, the number of concurrent callers and the total number of calls.
    pub(super) async fn serve(self) -> anyhow::Result<()> {
        let mut commands = commands();
        send("ready");
        while let Some(line) = commands.next_line().await? {
            let words: Vec<&str> = line.split(' ').collect();
            let [way, group, callers, calls] = words[..] else { anyhow::bail!("unknown command {line:?}") };
            let way = if way == UNARY {
                Calls::Unary(self.client.clone())
            } else {
                Calls::Streamed(self.stream.clone())
            };
            call(&way, &echo(group), callers.parse()?, calls.parse()?).await?;
            send("done");
        }
        Ok(())
    }
}

/// Sends `calls` calls in total from `callers` closed-loop callers.
async fn call(way: &Calls, request: &InvokeRequest, callers: usize, calls: usize) -> anyhow::Result<()> {
    let mut running = JoinSet::new();
    for _ in 0..callers {
        let (way, request) = (way.clone(), request.clone());
        running.spawn(async move {
            for _ in 0..calls / callers {
                let answer = way.call(request.clone()).await?;
                ensure!(
                    answer.payload == request.payload,
                    "the reply payload differs from the request payload"
                );
                ensure!(answer.attempts == 1, "the call took {} attempts, expected 1", answer.attempts);
            }
            Ok(())
        });
    }
    while let Some(ended) = running.join_next().await {
        ended?.context("a call failed")?;
    }
    Ok(())
}
