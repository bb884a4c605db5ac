//! Sends single commands to one device, each after the previous one was acknowledged.

use std::{collections::VecDeque, ops::Range, sync::Arc, time::Duration};

use anyhow::ensure;
use rand::{Rng, rngs::StdRng};
use rollcall_proto::api::SendCommandRequest;
use tokio::time::sleep;

use super::{Shared, client::Client};
use crate::command_to;

/// The maximum number of commands per device and run, enough for about a minute.
pub(super) const COMMANDS: usize = 130;
/// The devices have different limits on their unfinished commands, from 1 to this number. With a limit
/// of 1, a cancellation races with the delivery.
const MAX_UNFINISHED: usize = 3;
const HANDLER_MS: Range<u32> = 50..500;
const POLL: Duration = Duration::from_millis(200);
const SHORT_TTL: prost_types::Duration = prost_types::Duration { seconds: 1, nanos: 0 };

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Plain,
    Idempotent,
    Failing,
    ShortLived,
    Cancelled,
}

impl Kind {
    fn random(rng: &mut StdRng) -> Self {
        match rng.random_range(0..10) {
            0 => Self::Idempotent,
            1 => Self::Failing,
            2 => Self::ShortLived,
            3 => Self::Cancelled,
            _ => Self::Plain,
        }
    }

    /// The cluster ends an expired or cancelled command without waiting for its handler, and then sends
    /// the next one. These kinds use a handler that returns immediately, so that no overlap is excusable.
    fn action(self) -> &'static str {
        match self {
            Self::Plain | Self::Idempotent => "sleep",
            Self::Failing => "fail",
            Self::ShortLived | Self::Cancelled => "echo",
        }
    }
}

/// Sends commands to the device `number` until the traffic stops, and records the cluster's reports.
pub(super) async fn send(
    shared: Arc<Shared>,
    number: usize,
    mut client: Client,
    mut rng: StdRng,
) -> anyhow::Result<()> {
    let device_id = shared.fleet.device_id(number);
    let mut unfinished: VecDeque<String> = VecDeque::new();
    let mut sent = 0;
    while sent < COMMANDS && !shared.is_stopped() {
        if let Some(oldest) = unfinished.front().filter(|_| unfinished.len() > number % MAX_UNFINISHED) {
            sleep(POLL).await;
            let command = client.get(oldest.clone()).await?;
            if command.end_time.is_some() {
                unfinished.pop_front();
            }
            shared.journal.command_reported(command);
            continue;
        }
        let kind = Kind::random(&mut rng);
        let request = SendCommandRequest {
            key: format!("{device_id}-{sent}"),
            payload: rng.random_range(HANDLER_MS).to_string().into(),
            idempotent: kind == Kind::Idempotent,
            ttl: (kind == Kind::ShortLived).then_some(SHORT_TTL),
            ..command_to(&device_id, &shared.fleet.group, kind.action())
        };
        let command = client.send(request).await?;
        ensure!(command.idempotent == (kind == Kind::Idempotent), "{kind:?} was stored as {command:?}");
        let command_id = command.command_id.clone();
        shared.journal.command_reported(command);
        if kind == Kind::Cancelled {
            shared.journal.command_reported(client.cancel(command_id.clone()).await?);
        }
        unfinished.push_back(command_id);
        sent += 1;
    }
    Ok(())
}
