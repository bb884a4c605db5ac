//! The NATS request/reply baseline, using the official Rust client. Requests enter one of three
//! servers on loopback, and the responder is connected to another.

use anyhow::{Context, ensure};
use async_nats::Client;
use bytes::Bytes;
use clap::Args;
use futures::StreamExt;
use rollcall_cluster_tests::wait_until;

use crate::{
    children::{Helper, parent_gone, send},
    limits::PAYLOAD_BYTES,
    load::Caller,
    nats_servers::NatsServers,
};

const SUBJECT: &str = "echo";

/// A running NATS cluster and its responder process.
pub(crate) struct Nats {
    responder: Helper,
    servers: NatsServers,
}

/// The server that the responder is connected to.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// URL of the NATS server.
    server: String,
}

impl Nats {
    /// Starts the cluster and responder, and waits until a request is routed between the servers.
    pub(crate) async fn start() -> anyhow::Result<Self> {
        let servers = NatsServers::start().await?;
        let mut responder = Helper::start(&["nats-responder".to_owned(), servers.urls[1].clone()])?;
        responder.expect("subscribed").await?;
        let nats = Self { responder, servers };
        let mut caller = nats.callers(1, 1).await?.pop().context("failed to create a NATS caller")?;
        wait_until(
            "a request is routed between the NATS servers",
            rollcall_cluster_tests::SPREAD_TIMEOUT,
            async || {
                caller
                    .client
                    .request(SUBJECT, Bytes::new())
                    .await
                    .map(drop)
                    .context("the NATS request got no reply")
            },
        )
        .await?;
        caller.call().await?;
        Ok(nats)
    }

    /// Creates `callers` callers that share `connections` connections to a server other than the
    /// responder's.
    pub(crate) async fn callers(
        &self,
        callers: usize,
        connections: usize,
    ) -> anyhow::Result<Vec<NatsCaller>> {
        let mut clients = Vec::new();
        for _ in 0..connections {
            clients.push(async_nats::connect(&self.servers.urls[0]).await?);
        }
        let payload = Bytes::from(vec![b'x'; PAYLOAD_BYTES]);
        let caller = |number: usize| NatsCaller {
            client: clients[number % connections].clone(),
            payload: payload.clone(),
        };
        Ok((0..callers).map(caller).collect())
    }

    /// Stops the responder and servers, and removes their files.
    pub(crate) fn finish(self) -> anyhow::Result<()> {
        drop(self.responder);
        self.servers.finish()
    }
}

/// Sends one request at a time.
pub(crate) struct NatsCaller {
    client: Client,
    payload: Bytes,
}

impl Caller for NatsCaller {
    async fn call(&mut self) -> anyhow::Result<u64> {
        let answer = self.client.request(SUBJECT, self.payload.clone()).await?;
        ensure!(
            answer.payload.len() == self.payload.len(),
            "the reply length differs from the request length"
        );
        Ok(1)
    }
}

/// Echoes requests until the parent exits.
pub(crate) async fn respond(options: Options) -> anyhow::Result<()> {
    let client = async_nats::connect(&options.server).await?;
    let mut requests = client.subscribe(SUBJECT).await?;
    client.flush().await?;
    send("subscribed");
    let answering = async {
        while let Some(request) = requests.next().await {
            if let Some(reply) = request.reply {
                client.publish(reply, request.payload).await?;
            }
        }
        anyhow::Ok(())
    };
    tokio::select! {
        answered = answering => answered,
        () = parent_gone() => Ok(()),
    }
}
