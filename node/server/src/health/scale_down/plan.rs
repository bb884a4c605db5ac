//! Decides, without I/O, the next step of a Raft voter whose StatefulSet pod is terminating. The
//! parent module explains the rules.

/// The state of a voter, as the terminating voter sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum VoterState {
    /// Up, and not asked to stop.
    Staying,
    /// Up, and terminating.
    Stopping,
    /// Down, and expected to return.
    Down,
    /// Down, and its pod no longer exists.
    Gone,
}

/// The terminating voter's next action. The numbers are positions in the list of voters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Make this voter a learner. It may be the terminating voter itself.
    ReleaseVote(usize),
    /// Wait, because this voter stops first.
    WaitFor(usize),
    /// Stop as soon as all other voters are healthy, and keep this node's vote.
    TakeTurn,
}

/// Chooses the next step of the voter at position `me`. `voters` is sorted by pod ordinal, and
/// `is_overdue` is true once the voter has waited for longer than a healthy cluster would take.
pub(super) fn next_step(voters: &[VoterState], me: usize, is_overdue: bool) -> Step {
    use VoterState::{Gone, Staying, Stopping};

    let count = voters.len();
    // A scale-down removes the highest ordinals, and never the first voter.
    let leaving = voters[1..].iter().rev().take_while(|state| matches!(state, Stopping | Gone)).count();
    let first_leaving = count - leaving;

    // A voter that will return must not shrink the cluster to two voters, since its own restart
    // would then break the quorum.
    let may_release_others = me >= first_leaving || count > 3;
    let gone = (first_leaving..count).rev().find(|position| voters[*position] == Gone);
    if let Some(gone) = gone.filter(|_| may_release_others) {
        return Step::ReleaseVote(gone);
    }

    let others_up = voters.iter().filter(|state| matches!(state, Staying | Stopping)).count() - 1;
    let others_are_a_quorum = others_up > (count - 1) / 2;
    let is_blocked_scale_down = is_overdue && leaving >= 2;
    if me == count - 1 && others_are_a_quorum && (count.is_multiple_of(2) || is_blocked_scale_down) {
        return Step::ReleaseVote(me);
    }

    let higher = (me + 1..count).rev().find(|position| voters[*position] == Stopping);
    higher.map_or(Step::TakeTurn, Step::WaitFor)
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::{VoterState::*, *};

    #[test]
    fn rolling_update_releases_no_vote() {
        for count in [1, 3, 5] {
            for me in 0..count {
                let mut voters = vec![Staying; count];
                voters[me] = Stopping;
                assert_eq!(next_step(&voters, me, true), Step::TakeTurn, "voter {me} of {count}");
            }
        }
    }

    #[test]
    fn missing_pod_below_staying_pod_is_not_scale_down() {
        assert_eq!(next_step(&[Staying, Gone, Staying, Stopping, Staying], 3, true), Step::TakeTurn);
        assert_eq!(next_step(&[Gone, Staying, Stopping], 2, true), Step::TakeTurn);
    }

    #[test]
    fn restarting_voter_does_not_shrink_cluster_to_two() {
        assert_eq!(next_step(&[Stopping, Staying, Gone], 0, true), Step::TakeTurn);
    }

    #[test]
    fn highest_ordinal_stops_first() {
        assert_eq!(next_step(&[Stopping; 3], 0, false), Step::WaitFor(2));
        assert_eq!(next_step(&[Stopping; 3], 2, false), Step::TakeTurn);
    }

    #[test]
    fn scale_down_proceeds_with_down_voter_if_quorum_remains() {
        let five = [Down, Staying, Staying, Stopping, Stopping];
        assert_eq!(next_step(&five, 4, false), Step::TakeTurn);
        assert_eq!(next_step(&five, 4, true), Step::ReleaseVote(4));
        assert_eq!(next_step(&five[..4], 3, false), Step::ReleaseVote(3));
        assert_eq!(next_step(&[Down, Stopping, Stopping], 2, true), Step::TakeTurn);
    }

    /// The pods of a StatefulSet that is being scaled down.
    #[derive(Debug, Clone, PartialEq, Eq, Hash)]
    struct World {
        pods: Vec<VoterState>,
        votes: Vec<bool>,
        /// Pods that Kubernetes has yet to terminate.
        due: Vec<bool>,
    }

    impl World {
        fn voters(&self) -> Vec<usize> {
            (0..self.pods.len()).filter(|pod| self.votes[*pod]).collect()
        }

        fn has_quorum(&self) -> bool {
            let voters = self.voters();
            let up = voters.iter().filter(|pod| matches!(self.pods[**pod], Staying | Stopping)).count();
            up > voters.len() / 2
        }

        /// Returns the state after the next action of `pod`, or `None` if it cannot act.
        fn after(&self, pod: usize, replicas: usize, is_overdue: bool) -> Option<Self> {
            let mut next = self.clone();
            match self.pods[pod] {
                Staying if self.due[pod] => (next.pods[pod], next.due[pod]) = (Stopping, false),
                Staying | Gone => return None,
                Down => next.pods[pod] = if pod < replicas { Staying } else { Gone },
                Stopping if !self.votes[pod] => next.pods[pod] = Down,
                Stopping if !self.has_quorum() => return None,
                Stopping => {
                    let voters = self.voters();
                    let states: Vec<_> = voters.iter().map(|voter| self.pods[*voter]).collect();
                    let me = voters.iter().position(|voter| *voter == pod)?;
                    let all_are_up = states.iter().all(|state| matches!(state, Staying | Stopping));
                    match next_step(&states, me, is_overdue) {
                        Step::ReleaseVote(position) => next.votes[voters[position]] = false,
                        Step::TakeTurn if all_are_up => next.pods[pod] = Down,
                        Step::TakeTurn | Step::WaitFor(_) => return None,
                    }
                }
            }
            Some(next)
        }
    }

    /// Explores all event orders of a scale-down from `before` pods to `replicas`. The pods in the
    /// bit set `restarted` are also replaced.
    fn explore(before: usize, replicas: usize, restarted: usize) {
        let due = (0..before).map(|pod| pod >= replicas || (restarted >> pod) & 1 == 1).collect();
        let mut open = vec![World { pods: vec![Staying; before], votes: vec![true; before], due }];
        let mut seen = HashSet::new();
        while let Some(world) = open.pop() {
            let moves =
                (0..before).flat_map(|pod| [false, true].map(|late| world.after(pod, replicas, late)));
            let moves: Vec<_> = moves.flatten().collect();
            let context = format!("{before} to {replicas}: {world:?}");
            assert!(world.votes[0], "{context}");
            if restarted == 0 || world.voters().len() > 2 {
                assert!(world.has_quorum(), "{context}");
            }
            if moves.is_empty() {
                assert!(world.has_quorum(), "{context}");
                assert!(
                    world.pods[replicas..].iter().all(|pod| *pod == Gone),
                    "scale-down is stuck: {context}"
                );
            }
            open.extend(moves.into_iter().filter(|next| seen.insert(next.clone())));
        }
    }

    #[test]
    fn every_scale_down_finishes_with_a_quorum_in_any_order_of_events() {
        for before in 2..=5 {
            for replicas in 1..before {
                (0..1 << replicas).for_each(|restarted| explore(before, replicas, restarted));
            }
        }
    }
}
