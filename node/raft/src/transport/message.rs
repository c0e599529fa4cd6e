//! Converts between the gRPC messages and the requests and responses of openraft.

use fleet_proto::internal::{
    RaftAppendRequest, RaftAppendResponse, RaftLogId, RaftMatched, RaftTransferAccepted,
    RaftTransferNotFlushed, RaftTransferRequest, RaftTransferResponse, RaftTransferVoteChanged,
    RaftVote, RaftVoteRequest, RaftVoteResponse, raft_append_response, raft_transfer_response,
};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tonic::Status;

use crate::codec::{
    DecodeError, entry_from_proto, entry_to_proto, log_id_from_proto, log_id_to_proto, required,
    vote_from_proto, vote_required, vote_to_proto,
};
use crate::types::{LogId, TypeConfig};

type Decoded<T> = Result<T, DecodeError>;

// === append ===

pub(super) fn append_to_proto(request: AppendEntriesRequest<TypeConfig>) -> RaftAppendRequest {
    RaftAppendRequest {
        vote: Some(vote_to_proto(&request.vote)),
        previous: id_to_proto(request.prev_log_id.as_ref()),
        entries: request.entries.iter().map(entry_to_proto).collect(),
        committed: id_to_proto(request.leader_commit.as_ref()),
    }
}

pub(super) fn append_from_proto(
    request: RaftAppendRequest,
) -> Decoded<AppendEntriesRequest<TypeConfig>> {
    let entries: Decoded<Vec<_>> = request.entries.into_iter().map(entry_from_proto).collect();
    Ok(AppendEntriesRequest {
        vote: vote_required(request.vote.as_ref(), "RaftAppendRequest")?,
        prev_log_id: id_from_proto(request.previous.as_ref()),
        entries: entries?,
        leader_commit: id_from_proto(request.committed.as_ref()),
    })
}

pub(super) fn append_response_to_proto(result: AppendResult<TypeConfig>) -> RaftAppendResponse {
    use raft_append_response::Outcome;
    let outcome = match result {
        Ok(matched) => Outcome::Matched(RaftMatched {
            log_id: id_to_proto(matched.as_ref()),
        }),
        // The hint would only shorten the leader's binary search for the last common entry.
        Err(AppendError::Conflict { log_id, hint: _ }) => {
            Outcome::Conflict(log_id_to_proto(&log_id))
        }
        Err(AppendError::HigherVote(vote)) => Outcome::HigherVote(vote_to_proto(&vote)),
    };
    RaftAppendResponse {
        outcome: Some(outcome),
    }
}

pub(super) fn append_response_from_proto(
    response: RaftAppendResponse,
) -> Decoded<AppendResult<TypeConfig>> {
    use raft_append_response::Outcome;
    let outcome = required(response.outcome, "RaftAppendResponse", "outcome")?;
    Ok(match outcome {
        Outcome::Matched(matched) => Ok(id_from_proto(matched.log_id.as_ref())),
        Outcome::Conflict(id) => Err(AppendError::Conflict {
            log_id: log_id_from_proto(&id),
            hint: None,
        }),
        Outcome::HigherVote(vote) => Err(AppendError::HigherVote(vote_from_proto(&vote))),
    })
}

// === vote ===

pub(super) fn vote_request_to_proto(request: &VoteRequest<TypeConfig>) -> RaftVoteRequest {
    RaftVoteRequest {
        vote: Some(vote_to_proto(&request.vote)),
        last_log_id: id_to_proto(request.last_log_id.as_ref()),
        transfer_from: request.leadership_transfer_from.as_ref().map(vote_to_proto),
        ..RaftVoteRequest::default()
    }
}

pub(super) fn vote_request_from_proto(
    request: &RaftVoteRequest,
) -> Decoded<VoteRequest<TypeConfig>> {
    let vote = vote_required(request.vote.as_ref(), "RaftVoteRequest")?;
    let mut decoded = VoteRequest::new(vote, id_from_proto(request.last_log_id.as_ref()));
    decoded.leadership_transfer_from = request.transfer_from.as_ref().map(vote_from_proto);
    Ok(decoded)
}

pub(super) fn vote_response_to_proto(response: &VoteResponse<TypeConfig>) -> RaftVoteResponse {
    RaftVoteResponse {
        vote: Some(vote_to_proto(&response.vote)),
        granted: response.vote_granted,
        last_log_id: id_to_proto(response.last_log_id.as_ref()),
    }
}

pub(super) fn vote_response_from_proto(
    response: &RaftVoteResponse,
) -> Decoded<VoteResponse<TypeConfig>> {
    let vote = vote_required(response.vote.as_ref(), "RaftVoteResponse")?;
    let last_log_id = id_from_proto(response.last_log_id.as_ref());
    Ok(VoteResponse::new(vote, last_log_id, response.granted))
}

// === transfer of leadership ===

pub(super) fn transfer_to_proto(
    request: &TransferLeaderRequest<TypeConfig>,
) -> RaftTransferRequest {
    RaftTransferRequest {
        from_leader: Some(vote_to_proto(request.from_leader())),
        to_node_id: *request.to_node_id(),
        last_log_id: id_to_proto(request.last_log_id()),
    }
}

pub(super) fn transfer_from_proto(
    request: &RaftTransferRequest,
) -> Decoded<TransferLeaderRequest<TypeConfig>> {
    let from = vote_required(request.from_leader.as_ref(), "RaftTransferRequest")?;
    let last_log_id = id_from_proto(request.last_log_id.as_ref());
    Ok(TransferLeaderRequest::new(
        from,
        request.to_node_id,
        last_log_id,
    ))
}

pub(super) fn transfer_response_to_proto(
    response: TransferLeaderResponse<TypeConfig>,
) -> RaftTransferResponse {
    use raft_transfer_response::Outcome;
    let outcome = match response {
        Ok(()) => Outcome::Accepted(RaftTransferAccepted {}),
        Err(TransferLeaderError::VoteChanged { expected, actual }) => {
            let (expected, actual) = (vote_to_proto(&expected), vote_to_proto(&actual));
            Outcome::VoteChanged(RaftTransferVoteChanged {
                expected: Some(expected),
                actual: Some(actual),
            })
        }
        Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
            Outcome::NotFlushed(RaftTransferNotFlushed {
                expected: id_to_proto(expected.as_ref()),
                actual: id_to_proto(actual.as_ref()),
            })
        }
    };
    RaftTransferResponse {
        outcome: Some(outcome),
    }
}

pub(super) fn transfer_response_from_proto(
    response: RaftTransferResponse,
) -> Decoded<TransferLeaderResponse<TypeConfig>> {
    use raft_transfer_response::Outcome;
    let vote = |vote: Option<RaftVote>| vote_required(vote.as_ref(), "RaftTransferVoteChanged");
    let outcome = required(response.outcome, "RaftTransferResponse", "outcome")?;
    Ok(match outcome {
        Outcome::Accepted(_) => Ok(()),
        Outcome::VoteChanged(changed) => Err(TransferLeaderError::VoteChanged {
            expected: vote(changed.expected)?,
            actual: vote(changed.actual)?,
        }),
        Outcome::NotFlushed(behind) => Err(TransferLeaderError::LogNotFlushed {
            expected: id_from_proto(behind.expected.as_ref()),
            actual: id_from_proto(behind.actual.as_ref()),
        }),
    })
}

fn id_to_proto(id: Option<&LogId>) -> Option<RaftLogId> {
    id.map(log_id_to_proto)
}

fn id_from_proto(id: Option<&RaftLogId>) -> Option<LogId> {
    id.map(log_id_from_proto)
}

pub(super) fn malformed(error: DecodeError) -> Status {
    Status::invalid_argument(error.to_string())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::types::Vote;

    #[test]
    fn a_vote_request_names_the_leader_that_has_asked_for_the_election() {
        for leader in [None, Some(Vote::new_committed(4, 1))] {
            let mut request = VoteRequest::new(Vote::new(5, 2), None);
            request.leadership_transfer_from = leader;
            let decoded = vote_request_from_proto(&vote_request_to_proto(&request)).unwrap();
            assert_eq!(decoded.leadership_transfer_from, leader);
        }
    }
}
