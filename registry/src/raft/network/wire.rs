//! Converts openraft's messages to and from `rollcall.peer.v1`.

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use rollcall_proto::{peer, storage};

pub(crate) use crate::raft::log::entry_codec::{log_id_from_proto, log_id_to_proto, vote_to_proto};
use crate::{
    limits::LOG_ENTRY_BYTES,
    raft::{
        log::entry_codec::{self, EntryCodecError, decode_entry, encode_entry},
        type_config::{Entry, TypeConfig, Vote},
    },
};

/// Decodes a required vote field.
pub(crate) fn vote_from_proto(vote: Option<storage::Vote>) -> Result<Vote, EntryCodecError> {
    vote.map(entry_codec::vote_from_proto).ok_or(EntryCodecError::Missing("vote"))
}

pub(crate) fn vote_request_to_proto(request: &VoteRequest<TypeConfig>) -> peer::VoteRequest {
    peer::VoteRequest {
        vote: Some(vote_to_proto(&request.vote)),
        last_log_id: request.last_log_id.as_ref().map(log_id_to_proto),
        leadership_transfer: request.leadership_transfer_from.is_some(),
        transferring_leader: request.leadership_transfer_from.as_ref().map(vote_to_proto),
    }
}

/// Decodes a vote request for a voter whose current vote is `own_vote`.
///
/// A 0.3.0 candidate marks a transfer without naming the leader that initiated it. That leader had
/// the term before the candidate's, so a voter that follows a later leader keeps its lease.
pub(crate) fn vote_request_from_proto(
    request: peer::VoteRequest,
    own_vote: Vote,
) -> Result<VoteRequest<TypeConfig>, EntryCodecError> {
    let vote = vote_from_proto(request.vote)?;
    let follows_previous_term = own_vote.leader_id.term.checked_add(1) == Some(vote.leader_id.term);
    let unnamed_leader = (request.leadership_transfer && follows_previous_term).then_some(own_vote);
    Ok(VoteRequest {
        vote,
        last_log_id: request.last_log_id.map(log_id_from_proto),
        leadership_transfer_from: request
            .transferring_leader
            .map(entry_codec::vote_from_proto)
            .or(unnamed_leader),
    })
}

pub(crate) fn vote_response_to_proto(response: &VoteResponse<TypeConfig>) -> peer::VoteResponse {
    peer::VoteResponse {
        vote: Some(vote_to_proto(&response.vote)),
        granted: response.vote_granted,
        last_log_id: response.last_log_id.as_ref().map(log_id_to_proto),
    }
}

pub(crate) fn vote_response_from_proto(
    response: peer::VoteResponse,
) -> Result<VoteResponse<TypeConfig>, EntryCodecError> {
    let vote = vote_from_proto(response.vote)?;
    Ok(VoteResponse::new(vote, response.last_log_id.map(log_id_from_proto), response.granted))
}

pub(crate) fn append_request_to_proto(request: &AppendEntriesRequest<TypeConfig>) -> peer::AppendRequest {
    peer::AppendRequest {
        vote: Some(vote_to_proto(&request.vote)),
        prev_log_id: request.prev_log_id.as_ref().map(log_id_to_proto),
        leader_commit: request.leader_commit.as_ref().map(log_id_to_proto),
        entries: request.entries.iter().map(encode_entry).collect(),
    }
}

pub(crate) fn append_request_from_proto(
    request: peer::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, EntryCodecError> {
    Ok(AppendEntriesRequest {
        vote: vote_from_proto(request.vote)?,
        prev_log_id: request.prev_log_id.map(log_id_from_proto),
        leader_commit: request.leader_commit.map(log_id_from_proto),
        entries: request.entries.into_iter().map(received_entry).collect::<Result<_, _>>()?,
    })
}

/// Decodes a replicated entry. The size is checked again, because a leader running a different
/// version may have a different limit.
fn received_entry(bytes: Bytes) -> Result<Entry, EntryCodecError> {
    if bytes.len() > LOG_ENTRY_BYTES {
        return Err(EntryCodecError::TooLarge { bytes: bytes.len(), limit: LOG_ENTRY_BYTES });
    }
    decode_entry(bytes)
}

pub(crate) fn append_result_to_proto(result: &AppendResult<TypeConfig>) -> peer::AppendResponse {
    use peer::append_response::Result as Kind;
    let kind = match result {
        Ok(matching) => {
            Kind::Success(peer::AppendSuccess { matching: matching.as_ref().map(log_id_to_proto) })
        }
        Err(AppendError::Conflict { log_id: expected, .. }) => {
            Kind::Conflict(peer::AppendConflict { expected: Some(log_id_to_proto(expected)) })
        }
        Err(AppendError::HigherVote(vote)) => Kind::HigherVote(vote_to_proto(vote)),
    };
    peer::AppendResponse { result: Some(kind) }
}

pub(crate) fn append_result_from_proto(
    response: peer::AppendResponse,
) -> Result<AppendResult<TypeConfig>, EntryCodecError> {
    use peer::append_response::Result as Kind;
    Ok(match response.result.ok_or(EntryCodecError::Missing("result"))? {
        Kind::Success(success) => Ok(success.matching.map(log_id_from_proto)),
        Kind::Conflict(conflict) => {
            let expected = conflict.expected.ok_or(EntryCodecError::Missing("expected"))?;
            Err(AppendError::Conflict { log_id: log_id_from_proto(expected), hint: None })
        }
        Kind::HigherVote(vote) => Err(AppendError::HigherVote(vote_from_proto(Some(vote))?)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(entry: Vec<u8>) -> peer::AppendRequest {
        let vote = Some(storage::Vote { term: 1, node: 1, committed: true });
        peer::AppendRequest { vote, entries: vec![entry.into()], ..Default::default() }
    }

    fn transfer(term: u64, leader: Vote) -> peer::VoteRequest {
        let request = VoteRequest::new(Vote::new(term, 2), None);
        vote_request_to_proto(&VoteRequest { leadership_transfer_from: Some(leader), ..request })
    }

    fn transferring_leader(request: peer::VoteRequest, own_vote: Vote) -> Option<Vote> {
        vote_request_from_proto(request, own_vote).unwrap().leadership_transfer_from
    }

    #[test]
    fn transfer_names_its_leader_and_sets_the_flag_for_released_voters() {
        let leader = Vote::new_committed(4, 1);
        assert!(transfer(5, leader).leadership_transfer);
        assert_eq!(transferring_leader(transfer(5, leader), Vote::new_committed(4, 3)), Some(leader));

        let election = vote_request_to_proto(&VoteRequest::new(Vote::new(5, 2), None));
        assert!(!election.leadership_transfer);
        assert_eq!(transferring_leader(election, leader), None);
    }

    #[test]
    fn transfer_to_released_candidate_overrides_only_the_lease_of_the_previous_term() {
        let leader = Vote::new_committed(4, 1);
        let released = peer::VoteRequest { transferring_leader: None, ..transfer(5, leader) };
        assert_eq!(transferring_leader(released, leader), Some(leader));
        assert_eq!(transferring_leader(released, Vote::new_committed(5, 3)), None);
    }

    #[test]
    fn oversized_entry_is_rejected() {
        let refused = append_request_from_proto(append(vec![0; LOG_ENTRY_BYTES + 1])).unwrap_err();
        assert!(matches!(refused, EntryCodecError::TooLarge { limit: LOG_ENTRY_BYTES, .. }), "{refused}");
        let other = append_request_from_proto(append(vec![0; LOG_ENTRY_BYTES])).unwrap_err();
        assert!(!matches!(other, EntryCodecError::TooLarge { .. }), "{other}");
    }
}
