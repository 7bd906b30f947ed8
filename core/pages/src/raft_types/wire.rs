//! The messages whose encoding is ours, because openraft's own types for them have changed since 1.0.0.
//!
//! Invariant: the order of fields and variants is the wire format, which `host/tests/golden.rs` pins.
//! Does not: carry openraft's conflict hints. A leader finds a follower's last matching entry by bisection.

use std::fmt;

use openraft::raft::{AppendError, AppendResult, VoteRequest};
use serde::{Deserialize, Serialize};

use super::{LogId, Types, Vote};

/// A request for a vote or a pre-vote.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Candidacy {
    pub(crate) vote: Vote,
    pub(crate) last_log_id: Option<LogId>,
    /// The leader of the preceding term has transferred its leadership to the candidate.
    pub(crate) is_transfer: bool,
}

impl Candidacy {
    /// openraft's request, for a voter whose vote is `own`.
    ///
    /// A transfer overrides only the lease of the leader that ordered it. A term has one leader, so the voter
    /// follows that leader exactly if its vote is committed in the term before the candidate's.
    pub(crate) fn into_request(self, own: Vote) -> VoteRequest<Types> {
        let is_next_term = own.leader_id.term.checked_add(1) == Some(self.vote.leader_id.term);
        let is_authorized = self.is_transfer && own.committed && is_next_term;
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: is_authorized.then_some(own),
        }
    }
}

impl From<VoteRequest<Types>> for Candidacy {
    fn from(request: VoteRequest<Types>) -> Self {
        Self {
            vote: request.vote,
            last_log_id: request.last_log_id,
            is_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

impl fmt::Display for Candidacy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.vote)?;
        if let Some(last) = self.last_log_id {
            write!(formatter, ", log ends at {last}")?;
        }
        if self.is_transfer {
            formatter.write_str(", by transfer")?;
        }
        Ok(())
    }
}

/// A follower's reply to entries or a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Appended {
    /// It has all the entries.
    Success,
    /// It has the entries up to this one. No release sends this variant, which keeps the numbers of the next.
    PartialSuccess(Option<LogId>),
    /// It lacks the entry that precedes them.
    Conflict,
    /// It has refused the sender's vote for this one.
    HigherVote(Vote),
}

impl Appended {
    /// openraft's result for a request whose entries follow `previous` and end at `last`. `None` for a conflict
    /// with the start of the log, which no follower can have.
    pub(crate) fn into_result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<Types>> {
        Some(match self {
            Self::Success => Ok(last),
            Self::PartialSuccess(matched) => Ok(matched),
            Self::Conflict => Err(AppendError::Conflict {
                log_id: previous?,
                hint: None,
            }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

impl From<AppendResult<Types>> for Appended {
    fn from(result: AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl fmt::Display for Appended {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HigherVote(vote) => write!(formatter, "Higher vote, {vote}"),
            other => write!(formatter, "{other:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::MemberId;

    use super::*;

    #[test]
    fn a_transfer_overrides_only_the_lease_of_the_preceding_terms_leader() {
        let member = MemberId::default();
        let authority = |is_transfer: bool, own: Vote| {
            let candidacy = Candidacy {
                vote: Vote::new(6, member),
                last_log_id: None,
                is_transfer,
            };
            candidacy.into_request(own).leadership_transfer_from
        };
        let preceding = Vote::new_committed(5, member);
        assert_eq!(authority(true, preceding), Some(preceding));
        assert_eq!(authority(false, preceding), None);
        assert_eq!(authority(true, Vote::new(5, member)), None);
        assert_eq!(authority(true, Vote::new_committed(4, member)), None);
        assert_eq!(authority(true, Vote::new_committed(6, member)), None);
    }
}
