//! Open-loop callers, which send calls at a fixed rate regardless of the results of earlier calls.

use std::{io, sync::Arc, time::Duration};

use rollcall_cluster_tests::{Cluster, refusal};
use rollcall_proto::api::{InvokeRequest, invoke_service_client::InvokeServiceClient};
use rollcall_testkit::load::{Schedule, pace};
use tokio::{
    sync::mpsc,
    task::{JoinHandle, JoinSet},
    time::Instant,
};
use tonic::transport::Channel;

use super::{
    devices::{BUSINESS, SIGN, group},
    tally::{Kind, Site, Tally},
};
use crate::{
    limits::{BUSINESS_RATE, CALL_LASTS, END_TIMEOUT, MESSAGE_BYTES, SIGNATURE_RATE},
    router::unary::connect,
};

/// A load that runs until `finish` is called.
pub(super) struct Load {
    sources: Vec<JoinHandle<JoinSet<()>>>,
    stop: tokio_util::sync::CancellationToken,
}

/// Timeout of a signature call: a short call with a small payload.
const SIGNATURE_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of a business call: a long call whose handler runs for 20 s.
const BUSINESS_TIMEOUT: Duration = Duration::from_secs(30);
/// Grace period after a call's deadline before its result counts as late.
const SLACK: Duration = Duration::from_millis(500);

impl Load {
    /// Starts sending calls through all nodes, round-robin.
    pub(super) async fn start(cluster: &Cluster, tally: Arc<Tally>) -> anyhow::Result<Self> {
        let mut channels = Vec::new();
        for node in &cluster.nodes {
            channels.push(connect(&node.api_url()).await?);
        }
        let stop = tokio_util::sync::CancellationToken::new();
        let sources = [(Kind::Signature, SIGNATURE_RATE), (Kind::Business, BUSINESS_RATE)];
        let start = |(kind, rate)| {
            let due_calls = pace::start(Schedule::constant(rate, Duration::MAX), Instant::now().into_std())?;
            Ok(tokio::spawn(call_when_due(
                due_calls,
                kind,
                channels.clone(),
                Arc::clone(&tally),
                stop.clone(),
            )))
        };
        Ok(Self { sources: sources.into_iter().map(start).collect::<io::Result<_>>()?, stop })
    }

    /// Stops making calls, and waits for the calls in flight.
    pub(super) async fn finish(self) {
        self.stop.cancel();
        for source in self.sources {
            if let Ok(mut calls) = source.await {
                let all = async { while calls.join_next().await.is_some() {} };
                let _ = tokio::time::timeout(END_TIMEOUT, all).await;
            }
        }
    }
}

async fn call_when_due(
    mut due_calls: mpsc::Receiver<Duration>,
    kind: Kind,
    channels: Vec<Channel>,
    tally: Arc<Tally>,
    stop: tokio_util::sync::CancellationToken,
) -> JoinSet<()> {
    let mut calls = JoinSet::new();
    for number in 0.. {
        tokio::select! {
            Some(_) = due_calls.recv() => {}
            () = stop.cancelled() => break,
        }
        while calls.try_join_next().is_some() {}
        // The larger site has three fifths of the devices, so it receives three fifths of the
        // calls.
        let site = if number % 5 < 3 { Site::Well } else { Site::Behind };
        let channel = channels[number % channels.len()].clone();
        calls.spawn(call(channel, kind, site, Arc::clone(&tally)));
    }
    calls
}

async fn call(channel: Channel, kind: Kind, site: Site, tally: Arc<Tally>) {
    let (action, timeout) = match kind {
        Kind::Signature => (SIGN, SIGNATURE_TIMEOUT),
        Kind::Business => (BUSINESS, BUSINESS_TIMEOUT.max(CALL_LASTS)),
    };
    let request = InvokeRequest {
        group: group(site).to_owned(),
        action: action.to_owned(),
        payload: vec![b'x'; crate::limits::PAYLOAD_BYTES].into(),
        timeout: prost_types::Duration::try_from(timeout).ok(),
        ..InvokeRequest::default()
    };
    let mut client = InvokeServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES);
    let (phase, begun) = (tally.phase(), Instant::now());
    let answer = client.invoke(request).await;
    let took = begun.elapsed();
    if took > timeout + SLACK {
        tally.was_late();
    }
    let failure = answer.is_err().then(|| match refusal(answer) {
        Ok(refused) => format!("{} {}", refused.reason, refused.outcome),
        Err(error) => format!("{error:#}"),
    });
    tally.ended(phase, kind, site, failure, took);
}
