//! The names of state files.

use hedgerow_env::{GroupId, ReplicaNumber};

/// What the name of a replica's state ends with. The names of its files add to it.
pub(crate) const STATE_SUFFIX: &str = ".state";

/// What the name of a state's sorted file adds.
const RUNS_SUFFIX: &str = ".runs";

/// The sorted file of the state at `path`.
pub(crate) fn runs_path(path: &str) -> String {
    format!("{path}{RUNS_SUFFIX}")
}

/// The name of a replica's state.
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
