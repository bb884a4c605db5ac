//! Starts one rollout after another, so that a fault finds a rollout of each kind in progress. Paused
//! rollouts stay paused until the end of the run, and so are exposed to all later faults.

use std::{sync::Arc, time::Duration};

use rollcall_proto::api::{Rollout, RolloutState, SendCommandRequest, StartRolloutRequest};
use tokio::time::sleep;

use super::{
    Shared,
    client::Client,
    fleet::{BUSY, IDLE, IDLE_LABEL, INSTALL, STEADY, STEADY_LABEL},
};
use crate::{
    command_to,
    devices::agents::FAIL_AFTER_MS,
    history::{RolloutRecord, Update},
};

/// The maximum number of rollouts per kind and run, enough for about a minute.
pub(super) const ROLLOUTS: usize = 40;
pub(super) const KINDS: [Kind; 3] = [Kind::Once, Kind::Idempotent, Kind::Bad];
const WAVES_PERCENT: [u8; 3] = [30, 60, 100];
const WAVE_WAIT: prost_types::Duration = prost_types::Duration { seconds: 0, nanos: 200_000_000 };
const GOOD_HANDLER_MS: u32 = 100;
/// Long enough for a fault to interrupt the handler, and for a faulty cluster to overfill the wave.
const BAD_HANDLER_MS: u32 = 800;
const POLL: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A good update that starts at most once. It goes only to the steady devices, because a killed
    /// handler would rightly pause it.
    Once,
    /// A good, idempotent update for the busy devices.
    Idempotent,
    /// A bad update for the idle devices. Every second one is idempotent.
    Bad,
}

/// Starts rollouts of `kind` and follows each, until the traffic stops.
pub(super) async fn roll_out(shared: Arc<Shared>, kind: Kind, mut client: Client) -> anyhow::Result<()> {
    let journal = &shared.journal;
    let update = if kind == Kind::Bad { Update::Bad } else { Update::Good };
    let devices = match kind {
        Kind::Once => STEADY,
        Kind::Idempotent => BUSY,
        Kind::Bad => IDLE,
    };
    let first_wave = (devices * usize::from(WAVES_PERCENT[0])).div_ceil(100);
    for number in 0..ROLLOUTS {
        if shared.is_stopped() {
            break;
        }
        let request = StartRolloutRequest {
            command: Some(command(&shared.fleet.group, kind, number)),
            waves: WAVES_PERCENT.map(f64::from).to_vec(),
            wave_wait: Some(WAVE_WAIT),
            ..StartRolloutRequest::default()
        };
        let started_at = journal.now();
        let mut report = client.start_rollout(request).await?;
        while is_active(&report) && !shared.is_stopped() {
            sleep(POLL).await;
            report = client.rollout(&report).await?;
        }
        let active = started_at..journal.now();
        journal.rolled_out(RolloutRecord { update, devices, first_wave, active, report });
    }
    Ok(())
}

/// Returns whether the rollout is still on its way to completing or pausing.
pub(super) fn is_active(rollout: &Rollout) -> bool {
    use RolloutState::{Passed, Running, Scheduled, Storing};
    matches!(rollout.state(), Storing | Scheduled | Running | Passed)
}

fn command(group: &str, kind: Kind, number: usize) -> SendCommandRequest {
    let good = SendCommandRequest {
        key: format!("{kind:?}-{number}"),
        payload: GOOD_HANDLER_MS.to_string().into(),
        ..command_to("", group, INSTALL)
    };
    let labels = |label: &str, value: bool| [(label.to_owned(), value.to_string())].into();
    match kind {
        Kind::Once => SendCommandRequest { labels: labels(STEADY_LABEL, true), ..good },
        Kind::Idempotent => {
            SendCommandRequest { labels: labels(IDLE_LABEL, false), idempotent: true, ..good }
        }
        Kind::Bad => SendCommandRequest {
            action: "fail".into(),
            labels: labels(IDLE_LABEL, true),
            metadata: [(FAIL_AFTER_MS.into(), BAD_HANDLER_MS.to_string())].into(),
            idempotent: !number.is_multiple_of(2),
            ..good
        },
    }
}
