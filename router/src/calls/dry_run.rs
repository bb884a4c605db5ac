//! Runs the limits and choose stages for a call without sending it, to explain its route.

use rollcall_registry::{
    Registrar,
    model::ids::{Epoch, NodeId},
};

use super::{
    choose::{
        no_device,
        refusal::Selection,
        search::{Best, Search, Skip, Step, Verdict},
    },
    engine::Engine,
};
use crate::{
    limits::SEARCH_ATTEMPTS,
    links::outbound::unreachable,
    model::{call::Call, delivery::Queueing, outcome::Failure},
    sessions::{
        device::{Refusal, Start},
        failures,
    },
};

/// A node to which a call could be sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub node: NodeId,
    /// The session of the device, or `None` if the node picks a device.
    pub epoch: Option<Epoch>,
    /// The failure of an attempt, if the node cannot be reached.
    pub unreachable: Option<Failure>,
}

impl<R: Registrar> Engine<R> {
    /// See [`crate::Router::check_admission`].
    pub(crate) fn check_admission(&self, call: &Call) -> Result<(), Failure> {
        self.check_load(self.context.calls.total())?;
        self.check(&call.payload)
    }

    /// See [`crate::Router::candidates`].
    pub(crate) fn candidates(&self, call: &Call) -> Result<Vec<Candidate>, Failure> {
        let labels: Vec<(&str, &str)> = call.labels().collect();
        let targets = match &call.device_id {
            Some(device) => {
                self.session_of(call, device).map(|session| vec![(session.node, Some(session.epoch))])
            }
            None if self.is_limited(call) => self.members(call).map(|members| {
                let tried = members.iter().take(SEARCH_ATTEMPTS);
                tried.map(|member| (member.session.node, Some(member.session.epoch))).collect()
            }),
            None => self
                .holders(call.query(&labels))
                .map(|holders| holders.iter().map(|holder| (holder.node, None)).collect()),
        };
        let candidate = |(node, epoch)| Candidate {
            node,
            epoch,
            unreachable: (!self.is_reachable(node)).then(unreachable),
        };
        targets
            .map(|targets| targets.into_iter().map(candidate).collect())
            .map_err(|failure| self.final_failure(call, failure))
    }
}

/// Runs the search of a group call against the results of [`crate::Router::check_delivery`] on its
/// candidates.
///
/// # Errors
/// Returns the failure with which the call would end.
pub fn predict_group_call(checked: &[(NodeId, Result<Start, Failure>)]) -> Result<(), Failure> {
    let mut search = Search::default();
    loop {
        let mut result = &Ok(Start::Immediately);
        let best = |skip: Skip<'_>| {
            // A check has only one result per node, so a device's refusal rules out its node.
            let mut left =
                checked.iter().filter(|(node, _)| !skip.node(*node) && skip.avoided(*node).is_empty());
            let (node, first) = left.next().ok_or_else(no_device)?;
            result = first;
            Ok(Best { node: *node, session: None, is_only: left.next().is_none() })
        };
        let target = match search.next(best) {
            Step::Try(target) => target,
            Step::Wait(failure) | Step::Fail(failure) => return Err(*failure),
        };
        let mut failure = match result {
            Ok(Start::AfterQueueing) if target.queueing == Queueing::Forbidden => {
                failures::not_admitted(Refusal::Busy, None)
            }
            Ok(_) => return Ok(()),
            Err(failure) => failure.clone(),
        };
        if search.refused(target, Selection::Holder, &mut failure) == Verdict::Final {
            return Err(failure);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prediction_continues_at_the_next_node_after_a_device_refuses() {
        let refused = (NodeId(1), Err(failures::ejected().on_device("d")));
        assert!(predict_group_call(&[refused, (NodeId(2), Ok(Start::Immediately))]).is_ok());
    }
}
