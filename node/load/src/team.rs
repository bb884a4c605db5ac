//! The coordinator's side of a distributed test: admits machines (`rollcall bench --join`
//! processes) until the expected number have joined, then sets the start time.

use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::limits::{BEGIN_DELAY, CLOCKS_APART};

/// The members of a distributed test and their start time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Team {
    /// The start time in Unix milliseconds, or 0 while the team is incomplete.
    begin: u64,
    pub(crate) machines: BTreeSet<String>,
}

impl Team {
    /// Returns the start time as a duration since the Unix epoch.
    ///
    /// # Errors
    /// Fails if the start time has passed, or is too far in the future given the allowed clock
    /// skew.
    pub(crate) fn begin(&self, now: Duration) -> Result<Duration, String> {
        let begin = Duration::from_millis(self.begin);
        if begin < now {
            return Err(format!("the test started {:.1?} ago, or the clocks differ", now - begin));
        }
        if begin > now + BEGIN_DELAY + CLOCKS_APART {
            return Err(format!("clocks differ by {:.1?}", begin - now - BEGIN_DELAY));
        }
        Ok(begin)
    }
}

/// Admits machines until there are `count`. One slot is reserved for the coordinator, `own`.
pub(crate) struct Gathering {
    own: String,
    count: usize,
    team: watch::Sender<Team>,
}

/// A guard that frees a machine's slot if it stops waiting before the team is complete.
struct Waiting<'a> {
    gathering: &'a Gathering,
    name: &'a str,
}

impl Gathering {
    pub(crate) fn new(own: &str, count: usize) -> Self {
        Self { own: own.to_owned(), count, team: watch::Sender::default() }
    }

    /// Adds `name` to the team and waits until the team is complete. Returns `None` if the team
    /// filled up without the machine `name`.
    pub(crate) async fn join(&self, name: &str) -> Option<Team> {
        let mut seen = self.team.subscribe();
        let _waiting = Waiting { gathering: self, name };
        self.team.send_if_modified(|team| {
            let reserved_slots = usize::from(name != self.own && !team.machines.contains(&self.own));
            let has_slot = team.begin == 0 && team.machines.len() + reserved_slots < self.count;
            let is_new = has_slot && team.machines.insert(name.to_owned());
            if is_new && team.machines.len() >= self.count {
                team.begin = millis(now() + BEGIN_DELAY);
            }
            is_new
        });
        let team = seen.wait_for(|team| team.begin > 0).await.ok()?.clone();
        team.machines.contains(name).then_some(team)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.gathering.team.send_if_modified(|team| team.begin == 0 && team.machines.remove(self.name));
    }
}

/// Returns the time since the Unix epoch.
pub(crate) fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn concurrently_waiting_machines_form_team() {
        let gathering = Gathering::new("one", 2);
        assert_eq!(gathering.join("gave-up").now_or_never(), None);
        let mut one = Box::pin(gathering.join("one"));
        assert_eq!(one.as_mut().now_or_never(), None, "cancelled join should not count towards the team");
        let other = gathering.join("other").await.expect("second machine should complete the team");
        assert_eq!(one.await.as_ref(), Some(&other));
        assert_eq!(other.machines.iter().collect::<Vec<_>>(), ["one", "other"]);
        assert_eq!(
            gathering.join("other").await.as_ref(),
            Some(&other),
            "retried join should return the same team"
        );
        assert_eq!(gathering.join("late").await, None);
    }

    #[tokio::test]
    async fn coordinator_always_has_reserved_slot() {
        let gathering = Gathering::new("own", 2);
        let mut others = ["one", "two"].map(|name| Box::pin(gathering.join(name)));
        assert!(others.iter_mut().all(|other| other.as_mut().now_or_never().is_none()));
        let team = gathering.join("own").await.expect("coordinator should be admitted to the team");
        assert_eq!(team.machines.iter().collect::<Vec<_>>(), ["one", "own"]);
        let [one, two] = others;
        assert_eq!((one.await, two.await), (Some(team), None));
    }

    #[test]
    fn late_start_or_clock_skew_is_reported() {
        let (now, millis) = (Duration::from_secs(1_000), |seconds: f64| (seconds * 1e3) as u64);
        let begin = |seconds| Team { begin: millis(seconds), machines: BTreeSet::new() }.begin(now);
        assert_eq!(begin(1_002.0), Ok(Duration::from_secs(1_002)));
        assert_eq!(begin(999.0), Err("the test started 1.0s ago, or the clocks differ".to_owned()));
        assert_eq!(begin(1_062.0), Err("clocks differ by 60.0s".to_owned()));
    }
}
