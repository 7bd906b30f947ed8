//! The names of state files.

use hedgerow_env::{GroupId, ReplicaNumber};

/// What the name of a replica's state file ends with; the files beside it add to it.
pub(crate) const STATE_SUFFIX: &str = ".state";

/// What the name of a state file ends with if it is in sorted runs.
pub const RUNS_SUFFIX: &str = ".runs";

/// The name of a replica's state file.
pub(crate) fn state_name(group: GroupId, replica: ReplicaNumber) -> String {
    format!("{group}-{replica}{STATE_SUFFIX}")
}

/// Whose state a file is, by its [`state_name`].
pub(crate) fn state_owner(name: &str) -> Option<(GroupId, ReplicaNumber)> {
    let name = name.strip_suffix(RUNS_SUFFIX).unwrap_or(name);
    let numbers = name.strip_prefix('g')?.strip_suffix(STATE_SUFFIX)?;
    let (group, replica) = numbers.split_once("-r")?;
    Some((
        GroupId(group.parse().ok()?),
        ReplicaNumber(replica.parse().ok()?),
    ))
}
