//! The counters of one Raft group on this node. They outlast its replicas.

use hedgerow_env::metrics::Counter;
use hedgerow_env::{Env, GroupId};

/// Batches of commands that were proposed here.
pub(crate) fn proposals(env: &Env, group: GroupId) -> Counter {
    let help = "Batches of commands proposed to this node's replica.";
    counter(env, group, "hedgerow_raft_proposals_total", help)
}

/// Newly elected leaders that were accepted here.
pub(crate) fn elections(env: &Env, group: GroupId) -> Counter {
    let help = "Elections whose winner this node's replica has accepted.";
    counter(env, group, "hedgerow_raft_elections_total", help)
}

fn counter(env: &Env, group: GroupId, name: &'static str, help: &'static str) -> Counter {
    let group = group.0.to_string();
    env.metrics().counter(name, help, &[("group", &group)])
}
