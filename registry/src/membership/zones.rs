//! Balances voters across zones, so that the cluster survives the loss of a zone whenever possible.
//! Runs on the leader and performs no I/O.
//!
//! A voter is exchanged for a learner whose zone has at least two fewer voters. Every exchange
//! strictly improves the balance, so the process terminates and never reverses an exchange. When it
//! ends, the largest number of voters in any one zone is as low as possible.

use compact_str::CompactString;

use crate::model::ids::NodeId;

/// A member and its zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZonedMember {
    pub id: NodeId,
    /// Empty if the member has no zone or its zone has not been recorded yet.
    pub zone: CompactString,
}

/// A voter to demote and the learner to promote in its place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VoteExchange {
    pub voter: NodeId,
    pub learner: NodeId,
}

/// Returns the number of voters that may fail together with a member of `zone`. A member without a
/// zone is assumed to share a failure domain with every voter.
pub fn voters_in_domain(zone: &str, voters: &[ZonedMember]) -> usize {
    if zone.is_empty() {
        return voters.len();
    }
    voters.iter().filter(|voter| voter.zone == zone).count()
}

/// Returns the exchange that improves the balance most, if any. `learners` must contain only
/// learners that are ready for promotion. The leader is never demoted.
///
/// Returns `None` until the zones of all voters are known. Otherwise, a rolling restart that
/// introduces zones would trigger exchanges that are undone once the remaining nodes report their
/// zones.
pub fn exchange(voters: &[ZonedMember], learners: &[ZonedMember], leader: NodeId) -> Option<VoteExchange> {
    if voters.iter().any(|voter| voter.zone.is_empty()) {
        return None;
    }
    let beside = |member: &ZonedMember| voters_in_domain(&member.zone, voters);
    let learner = learners.iter().min_by_key(|learner| (beside(learner), learner.id))?;
    // Excluding the leader never prevents an exchange: the voter's zone must have at least two
    // voters, so one of them is not the leader.
    let others = voters.iter().filter(|voter| voter.id != leader);
    let voter = others.max_by_key(|voter| (beside(voter), voter.id))?;
    (beside(voter) >= beside(learner) + 2).then_some(VoteExchange { voter: voter.id, learner: learner.id })
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    const LEADER: NodeId = NodeId(1);

    fn members(zones: &[u8]) -> Vec<ZonedMember> {
        let member = |(id, zone): (u64, &u8)| ZonedMember { id: NodeId(id), zone: format!("z{zone}").into() };
        (1..).zip(zones).map(member).collect()
    }

    /// Returns the highest number of voters in any zone.
    fn most_in_one_zone(voters: &[ZonedMember]) -> usize {
        voters.iter().map(|voter| voters_in_domain(&voter.zone, voters)).max().unwrap_or(0)
    }

    /// Returns the lowest achievable `most_in_one_zone` for a given number of voters.
    fn fewest_possible(members: &[ZonedMember], voters: usize) -> usize {
        let choices = (0_u32..1 << members.len()).filter(|choice| choice.count_ones() as usize == voters);
        let chosen = |choice: u32| -> Vec<ZonedMember> {
            let is_chosen = |(at, _): &(usize, &ZonedMember)| choice & (1 << at) != 0;
            members.iter().enumerate().filter(is_chosen).map(|(_, member)| member.clone()).collect()
        };
        choices.map(|choice| most_in_one_zone(&chosen(choice))).min().unwrap_or(0)
    }

    #[test]
    fn voter_without_zone_prevents_all_exchanges() {
        let (mut voters, learners) =
            (members(&[1, 1, 1]), [ZonedMember { id: NodeId(4), zone: "z2".into() }]);
        assert!(exchange(&voters, &learners, LEADER).is_some());
        voters[2].zone = "".into();
        assert_eq!(exchange(&voters, &learners, LEADER), None);
    }

    #[test]
    fn cluster_without_zones_makes_no_exchanges() {
        let no_zone = |id| ZonedMember { id: NodeId(id), zone: "".into() };
        let (voters, learners) = ([1, 2, 3].map(no_zone), [4, 5].map(no_zone));
        assert!(learners.iter().all(|learner| voters_in_domain(&learner.zone, &voters) == 3));
        assert_eq!(exchange(&voters, &learners, LEADER), None);
    }

    proptest! {
        #[test]
        fn exchanges_minimize_voters_per_zone(zones in vec(0..5_u8, 3..10), five: bool) {
            let count = if five && zones.len() >= 5 { 5 } else { 3 };
            let all = members(&zones);
            let (mut voters, mut learners) = (all[..count].to_vec(), all[count..].to_vec());
            let mut exchanges = 0;
            while let Some(VoteExchange { voter, learner }) = exchange(&voters, &learners, LEADER) {
                exchanges += 1;
                prop_assert!(exchanges < count, "should need at most one exchange per non-leader voter");
                prop_assert_ne!(voter, LEADER);
                let out = voters.iter().position(|it| it.id == voter).expect("demoted node should be a voter");
                let next = learners.iter().position(|it| it.id == learner).expect("promoted node should be a learner");
                std::mem::swap(&mut voters[out], &mut learners[next]);
            }
            prop_assert_eq!(most_in_one_zone(&voters), fewest_possible(&all, count), "{:?}", voters);
        }
    }
}
