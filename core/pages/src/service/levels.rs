//! The feature-level check in front of every proposal.
//!
//! Invariant: no command enters a log before that log has committed the command's level, and no
//! level above the leader's own is committed. A replica of an older build stops at the entry that
//! commits a level it does not know ([`StateError::BuildTooOld`](crate::StateError::BuildTooOld)),
//! so it never meets a command that it cannot decode.
//! Does not: know what the other nodes run; whoever finalises asks them first.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{
    FEATURE_LEVEL, GroupBody, GroupReply, LEVEL_OBJECTS, RootCommand, RootOutcome, RootRefusal,
    RootReply, RootRequest, ShardCommand, ShardOutcome, ShardRefusal, ShardReply, ShardRequest,
    protocol_version_of,
};

/// Whether [`refusal`] can refuse `body`. Nearly all requests pass without a look at the state.
///
/// The group is known to have committed `known`. A level never falls, so transactions, which
/// clients wait for, pay for a round of the read index only once.
pub(super) fn needs_check(body: &GroupBody, caller_version: u16, known: u16) -> bool {
    let level = body.level();
    let is_old_caller = caller_version < protocol_version_of(FEATURE_LEVEL);
    (level > 1 && !(LEVEL_OBJECTS..=known).contains(&level))
        || finalised_by(body) > FEATURE_LEVEL
        || (is_old_caller && matches!(body, GroupBody::Root(RootRequest::Propose(_))))
}

/// Refuses all commands of `body` if a group at level `committed` may not be given them.
///
/// The root also refuses the commands of a build that does not know its level: such a node could
/// join, and serve a disk without its options.
pub(super) fn refusal(body: &GroupBody, caller_version: u16, committed: u16) -> Option<GroupReply> {
    let unknown = Some(finalised_by(body)).filter(|level| *level > FEATURE_LEVEL);
    let early = Some(body.level())
        .filter(|level| *level > committed && !active(Mutant::FeatureLevelUnchecked));
    let needed = unknown.or(early);
    match body {
        GroupBody::Root(RootRequest::Propose(commands)) => {
            let refusal = match needed {
                Some(needed) => RootRefusal::FeatureLevel { needed, committed },
                None if caller_version < protocol_version_of(committed) => RootRefusal::Invalid {
                    reason: format!(
                        "the cluster is at feature level {committed}: upgrade this node"
                    ),
                },
                None => return None,
            };
            let refused = vec![RootOutcome::Refused(refusal); commands.len()];
            Some(GroupReply::Root(RootReply::Outcomes(refused)))
        }
        GroupBody::Shard(ShardRequest::Propose(commands)) => {
            let refused = ShardOutcome::Refused(ShardRefusal::FeatureLevel { needed: needed? });
            let refused = vec![refused; commands.len()];
            Some(GroupReply::Shard(ShardReply::Outcomes(refused)))
        }
        _ => None,
    }
}

/// The highest level that `body` would commit; 0 if none.
fn finalised_by(body: &GroupBody) -> u16 {
    let highest = match body {
        GroupBody::Root(RootRequest::Propose(commands)) => {
            let levels = commands.iter().filter_map(|command| match command {
                RootCommand::Finalise { feature_level } => Some(*feature_level),
                _ => None,
            });
            levels.max()
        }
        GroupBody::Shard(ShardRequest::Propose(commands)) => {
            let levels = commands.iter().filter_map(|command| match command {
                ShardCommand::Finalise { feature_level } => Some(*feature_level),
                _ => None,
            });
            levels.max()
        }
        _ => None,
    };
    highest.unwrap_or(0)
}
