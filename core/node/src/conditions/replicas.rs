//! The condition of a node whose metadata replicas are damaged.

use hedgerow_net::GroupName;
use hedgerow_pages::host::PagesHost;
use hedgerow_protocol::{Condition, ConditionCause, ReplicaHealth};

/// One for all damaged replicas of the node called `name`.
pub(super) fn condition(pages: &PagesHost, name: &str) -> Option<Condition> {
    let damaged = pages.damaged();
    // After a restart, a replica that its group removed long ago is retired too, until its leader says so.
    let is_lost = |group| damaged.iter().any(|it| it.group == group && it.is_lost);
    let mut details = pages.statuses().into_iter().filter_map(|replica| {
        let what = match replica.health {
            ReplicaHealth::Corrupt => "has no replacement yet, and may not survive a restart",
            ReplicaHealth::Repairing => "is being replaced by a copy",
            ReplicaHealth::Stuck => "waits for a peer with an intact, current state",
            ReplicaHealth::Retired if is_lost(replica.group) => "has to rejoin its group",
            _ => return None,
        };
        Some(format!("that of {} {what}", GroupName(replica.group)))
    });
    let detail = match (details.next()?, details.count()) {
        (first, 0) => first,
        (first, more) => format!("{first}, and there are {more} more"),
    };
    Some(Condition::new(
        ConditionCause::REPLICA_DAMAGED,
        name,
        0,
        &detail,
    ))
}
