//! The background tasks that drive the timers of connections.
//!
//! The sweeper visits every connection several times per heartbeat interval to send pings, close silent
//! connections and expire calls. Each round is split into small steps, because sending thousands of
//! pings at once would delay concurrent calls.
//!
//! After the process has been paused, the sweeper may run before the frames that arrived in the
//! meantime have been read. It then closes nothing for one round.

use std::{sync::Weak, time::Duration};

use rollcall_registry::Registrar;
use tokio::time::{Instant, MissedTickBehavior};

use super::{connection::state::Sweep, device_sessions::DeviceSessions};
use crate::limits;

/// Runs until `sessions` is dropped.
pub(crate) async fn sweep<R: Registrar>(sessions: Weak<DeviceSessions<R>>) {
    let Some(round) =
        sessions.upgrade().map(|sessions| round_of(sessions.table.context.config.heartbeat_interval))
    else {
        return;
    };
    let mut ticks = tokio::time::interval(round.step);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut connections, mut visited) = (Vec::new(), 0);
    let mut paused_at = None;
    for step in (0..round.steps).cycle() {
        let late = ticks.tick().await.elapsed();
        let Some(sessions) = sessions.upgrade() else { return };
        let now = Instant::now();
        if late >= round.whole {
            paused_at = Some(now);
        }
        // After a pause, suspend timeouts for a whole round, so that every connection's pending
        // frames can be read first.
        let recently_paused = paused_at.is_some_and(|at| now.saturating_duration_since(at) < round.whole);
        let sweep = if recently_paused { Sweep::Lenient } else { Sweep::Strict };
        if step == 0 {
            let context = &sessions.table.context;
            context.metrics.reply_memory.set(context.reply_memory.reserved() as f64);
            sessions.local_calls.idempotent.expire();
            sessions
                .table
                .entries
                .detached_connections()
                .iter()
                .for_each(|connection| connection.tick_detached(sweep));
            sessions.other_nodes.review();
            (connections, visited) = (sessions.connections.ids(), 0);
        }
        let until = connections.len() * (step as usize + 1) / round.steps as usize;
        // A node without a lease calls only devices that were active recently, so it pings all of
        // them at the shortest interval.
        let is_isolated = !sessions.table.registry.lease_held();
        for id in &connections[visited..until] {
            if let Some(connection) = sessions.connections.get(*id) {
                connection.tick(sweep);
                if is_isolated {
                    connection.ping_at_shortest_interval();
                }
            }
        }
        visited = until;
    }
}

/// Checks the connections with a recent call for silence, until `sessions` is dropped. This is
/// separate from the sweep, whose pace depends on the heartbeat interval.
pub(crate) async fn watch_for_silence<R: Registrar>(sessions: Weak<DeviceSessions<R>>) {
    let mut ticks = tokio::time::interval(limits::SILENCE_CHECK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let was_paused = ticks.tick().await.elapsed() >= 2 * limits::SILENCE_CHECK;
        let sweep = if was_paused { Sweep::Lenient } else { Sweep::Strict };
        let Some(sessions) = sessions.upgrade() else { return };
        sessions.connections.check_watched(|connection| connection.check_silence(sweep));
    }
}

/// The timing of one pass over all connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Round {
    whole: Duration,
    step: Duration,
    /// Number of steps per round. At least 1.
    steps: u32,
}

fn round_of(heartbeat: Duration) -> Round {
    let whole = (heartbeat / limits::SWEEPS_PER_HEARTBEAT).min(limits::LONGEST_SWEEP);
    let steps = u32::try_from(whole.as_millis() / limits::SWEEP_STEP.as_millis()).unwrap_or(u32::MAX).max(1);
    Round { whole, step: whole / steps, steps }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_round_is_split_and_short_round_is_one_step() {
        let ms = Duration::from_millis;
        assert_eq!(round_of(ms(5_000)), Round { whole: ms(1_250), step: ms(1_250) / 62, steps: 62 });
        assert_eq!(round_of(ms(40)), Round { whole: ms(10), step: ms(10), steps: 1 });
        assert_eq!(round_of(ms(120_000)).whole, limits::LONGEST_SWEEP);
    }
}
