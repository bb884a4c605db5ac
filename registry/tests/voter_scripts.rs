//! Runs the golden scripts for voter selection in `src/membership/testscripts`.
//!
//! Each block describes a cluster of healthy members, written `id@zone`, or `id@` without a zone.
//! The leader promotes learners and exchanges voters until nothing changes.

use std::fmt::Write;

use rollcall_registry::{
    clock::BootInstant,
    limits::PROMOTE_STABLE,
    membership::{
        promotion::{Learner, PromotionTracker},
        zones::{VoteExchange, ZonedMember, exchange, voters_in_domain},
    },
    model::ids::{Incarnation, NodeId},
};
use rollcall_testkit::{golden, package_path};

/// An upper bound on the changes in any script, to detect endless loops.
const MAX_CHANGES: usize = 20;

#[test]
fn voter_scripts_match_golden_output() {
    for path in golden::scripts(&package_path!("src/membership/testscripts")) {
        golden::check_blocks(&path, |inputs| Cluster::read(inputs).settle());
    }
}

#[derive(Default)]
struct Cluster {
    wanted: usize,
    leader: NodeId,
    voters: Vec<ZonedMember>,
    learners: Vec<ZonedMember>,
}

impl Cluster {
    fn read(inputs: &[&str]) -> Self {
        let mut cluster = Self { wanted: 3, ..Self::default() };
        for &line in inputs {
            let (kind, rest) = line.split_once(' ').unwrap();
            match kind {
                "wanted" => cluster.wanted = rest.parse().unwrap(),
                "voters" => cluster.voters = members(rest),
                "learners" => cluster.learners = members(rest),
                other => panic!("unknown input {other:?}"),
            }
        }
        cluster.leader = cluster.voters[0].id;
        cluster
    }

    fn settle(mut self) -> String {
        let mut written = String::new();
        for _ in 0..MAX_CHANGES {
            if let Some(learner) = self.promoted() {
                writeln!(written, "{learner} is promoted").unwrap();
                self.voters.extend(take(&mut self.learners, learner));
            } else if let Some(VoteExchange { voter, learner }) =
                exchange(&self.voters, &self.learners, self.leader)
            {
                writeln!(written, "{learner} votes in place of {voter}").unwrap();
                let leaves = take(&mut self.voters, voter);
                self.voters.extend(take(&mut self.learners, learner));
                self.learners.extend(leaves);
            } else {
                let voters: Vec<String> =
                    self.voters.iter().map(|voter| format!("{}@{}", voter.id, voter.zone)).collect();
                writeln!(written, "voters {}", voters.join(" ")).unwrap();
                return written;
            }
        }
        written + "voter selection did not converge\n"
    }

    /// Returns the learner that the leader promotes once all learners have been ready for long
    /// enough.
    fn promoted(&self) -> Option<NodeId> {
        let learner = |member: &ZonedMember| Learner {
            id: member.id,
            incarnation: Incarnation(1),
            matched: Some(1),
            eligible: true,
            voters_in_domain: voters_in_domain(&member.zone, &self.voters),
        };
        let learners: Vec<Learner> = self.learners.iter().map(learner).collect();
        let (mut promotions, begun) = (PromotionTracker::default(), BootInstant::from_millis(0));
        promotions.next(begun, self.voters.len(), self.wanted, &learners, 1);
        promotions.next(begun + PROMOTE_STABLE, self.voters.len(), self.wanted, &learners, 1)
    }
}

fn members(text: &str) -> Vec<ZonedMember> {
    let member = |word: &str| {
        let (id, zone) = word.split_once('@').unwrap();
        ZonedMember { id: NodeId(id.parse().unwrap()), zone: zone.into() }
    };
    text.split_whitespace().map(member).collect()
}

fn take(members: &mut Vec<ZonedMember>, id: NodeId) -> Option<ZonedMember> {
    let at = members.iter().position(|member| member.id == id)?;
    Some(members.remove(at))
}
