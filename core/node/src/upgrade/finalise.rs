//! Raises a cluster to [`OLDEST_SERVING_LEVEL`], as `cluster upgrade` does: shards first, root last.
//!
//! Every node below the gate tries, since the root's leader may run 1.0.0, which never does.
//! `Finalise` is idempotent, so concurrent attempts are harmless.
//!
//! Invariant: the level is proposed only after every node that the root lists has reported it.

use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_net::{FinaliseError, GroupClient, GroupError};
use hedgerow_protocol::{
    FEATURE_LEVEL, LEVEL_COUNTERS, LEVEL_GUARDS, LEVEL_HEALING, LEVEL_WRITE_LOG, NodeLevel,
    OLDEST_SERVING_LEVEL, RootAnswer, RootQuery,
};

use crate::admin::Nodes;
use crate::control::AdminError;

/// One request to a group. It outlasts an election.
const GROUP_TIMEOUT: Duration = Duration::from_secs(5);

/// What a cluster begins to do once it has a level that it lacked before.
const EFFECTS: [(u16, &str); 5] = [
    (
        LEVEL_HEALING,
        "the cluster rebuilds lost copies and rebalances",
    ),
    (
        LEVEL_GUARDS,
        "a node with [kms] wraps the stored secrets: back up the master key",
    ),
    (LEVEL_GUARDS, "each bucket with object lock is scanned once"),
    (
        LEVEL_COUNTERS,
        "a node's next start moves its metadata to its journal_directory, if any",
    ),
    (LEVEL_WRITE_LOG, "attached disks use write logs"),
];

/// Why an attempt did not raise the level. Each calls for another attempt.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("the new build must be started on {0}")]
    Older(String),
    #[error(
        "waiting for {0}, which must run the new build; `hedgerow cluster upgrade --ignore-down` \
         goes on without nodes that are lost"
    )]
    Silent(String),
    #[error("waiting for the end of a shard split")]
    Split,
    #[error("{}", .0.text())]
    Levels(AdminError),
    #[error(transparent)]
    Root(#[from] GroupError),
    #[error(transparent)]
    Finalise(#[from] FinaliseError),
}

/// Raises the level, if every node is ready for it.
pub(super) async fn attempt(groups: &GroupClient, nodes: &Nodes) -> Result<(), Obstacle> {
    let report = nodes.levels().await.map_err(Obstacle::Levels)?;
    if report.committed >= OLDEST_SERVING_LEVEL {
        return Ok(());
    }
    check_nodes(&report.nodes)?;
    // The new shard of a split takes no level until it serves, and would stay behind the root.
    let split = groups.root_query(RootQuery::Split, GROUP_TIMEOUT).await?;
    if split != RootAnswer::Split(None) {
        return Err(Obstacle::Split);
    }
    let level = match active(Mutant::MigrationOvershoots) {
        true => FEATURE_LEVEL,
        false => OLDEST_SERVING_LEVEL,
    };
    Ok(groups.finalise(level, GROUP_TIMEOUT).await?)
}

fn check_nodes(nodes: &[NodeLevel]) -> Result<(), Obstacle> {
    let names = |is_named: fn(Option<u16>) -> bool| {
        let named = nodes.iter().filter(|node| is_named(node.level));
        let names = Vec::from_iter(named.map(|node| node.name.as_str()));
        (!names.is_empty()).then(|| names.join(", "))
    };
    if let Some(older) = names(|level| level.is_some_and(|own| own < OLDEST_SERVING_LEVEL))
        && !active(Mutant::MigrationIgnoresOlderNode)
    {
        return Err(Obstacle::Older(older));
    }
    names(|level| level.is_none()).map_or(Ok(()), |silent| Err(Obstacle::Silent(silent)))
}

/// What the migration of a cluster at level `from` starts, for the log.
pub(super) fn effects(from: u16) -> impl Iterator<Item = &'static str> {
    let new = EFFECTS.into_iter().filter(move |(level, _)| from < *level);
    new.map(|(_, effect)| effect)
}
