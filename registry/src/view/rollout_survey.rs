//! Finds out which devices of a rollout are connected, and which have outlived their update.

use std::sync::Arc;

use super::RegistryView;
use crate::model::{
    device_command::{
        DeviceCommand, DeviceCommandState,
        rollout::{Rollout, RolloutSurvey},
    },
    ids::UnixMillis,
};

/// A survey that lacks the signs of life, which only the devices' holders have.
#[derive(Debug)]
pub struct SurveyDraft {
    survey: RolloutSurvey,
    /// The successes of connected devices that are due for their check, oldest first.
    pub due: Vec<Arc<DeviceCommand>>,
    /// The commands of the devices that the survey counts as missing or gone.
    pub lost: Vec<Arc<DeviceCommand>>,
    /// The time of the first success that is not due yet.
    first_early: Option<UnixMillis>,
}

impl RegistryView {
    /// Counts the devices of a rollout by their connection. Takes time in proportion to their number.
    pub fn survey(&self, rollout: &Rollout, now: UnixMillis) -> SurveyDraft {
        let (progress, wait) = (&rollout.progress, rollout.plan.wait_ms);
        let mut survey = RolloutSurvey {
            wave_began: progress.wave_began,
            checked_from_unix_ms: progress.checked_unix_ms,
            checked_unix_ms: progress.checked_unix_ms,
            ..RolloutSurvey::default()
        };
        let (mut due, mut lost, mut first_early) = (Vec::new(), Vec::new(), None::<UnixMillis>);
        let mut has_unchecked = false;
        for command in self.rollout_commands(rollout) {
            let at = command.ended_at;
            match command.state {
                DeviceCommandState::Succeeded if wait > 0 && at.0 > progress.checked_unix_ms => {
                    has_unchecked = true;
                    if at.0.saturating_add(wait) > now.0 {
                        first_early = Some(first_early.map_or(at, |first| first.min(at)));
                    } else if self.device(&command.device_key()).is_some_and(|it| it.session.is_some()) {
                        due.push(command);
                    } else {
                        survey.gone += 1;
                        lost.push(command);
                    }
                }
                state if state.has_ended() => {}
                _ if self.can_receive(&command) => survey.reachable += u64::from(command.attempts == 0),
                _ if command.attempts > 0 => {
                    survey.missing += 1;
                    lost.push(command);
                }
                _ => {}
            }
        }
        if wait > 0 && !has_unchecked {
            // Any other successes have been evicted.
            survey.checked_unix_ms = progress.succeeded_unix_ms;
        }
        due.sort_by_key(|command| command.ended_at);
        SurveyDraft { survey, due, lost, first_early }
    }
}

impl SurveyDraft {
    /// Completes the survey. `alive` is the number of leading entries of [`Self::due`] whose devices have
    /// been heard from since their waiting time ended. A session alone proves nothing, because it outlasts
    /// a device that has lost power.
    pub fn finish(self, alive: usize) -> RolloutSurvey {
        let Self { mut survey, due, lost, first_early } = self;
        let unchecked = due.get(alive).map(|silent| silent.ended_at).or(first_early);
        let is_checked = |command: &&Arc<DeviceCommand>| {
            command.state == DeviceCommandState::Succeeded && unchecked.is_none_or(|at| command.ended_at < at)
        };
        let times = due.iter().chain(&lost).filter(is_checked).map(|command| command.ended_at.0);
        survey.checked_unix_ms = times.fold(survey.checked_unix_ms, u64::max);
        survey.checked_gone = lost.iter().filter(is_checked).count() as u64;
        survey.unchecked_unix_ms = unchecked.unwrap_or_default().0;
        survey
    }
}
