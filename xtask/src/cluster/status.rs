//! What the JSON answers of `hedgerow` say about a cluster.

use serde_json::Value;

/// Of each Raft group, in a cluster that has so many nodes or more.
const REPLICAS_MAX: u64 = 5;

/// How the holders of a clustered disk hold it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Exclusive,
    Shared,
}

/// The mode and the holders' names in the answer of `disk show`, if a node holds the clustered disk.
pub(crate) fn holders(shown: &Value) -> Option<(Mode, Vec<&str>)> {
    let mode = match shown["disk"]["attachment_mode"].as_str()? {
        "exclusive" => Mode::Exclusive,
        "shared" => Mode::Shared,
        _ => return None,
    };
    let names = list(&shown["disk"], "attached_to").iter();
    Some((mode, names.filter_map(Value::as_str).collect()))
}

/// The array under `key`; empty if there is none.
pub(crate) fn list<'a>(answer: &'a Value, key: &str) -> &'a [Value] {
    answer[key].as_array().map_or(&[], Vec::as_slice)
}

/// The URL of a disk in the answer of `disk list`, once it is exported.
pub(crate) fn url_of(answer: &Value, name: &str) -> Option<String> {
    let mut disks = list(answer, "disks").iter();
    let disk = disks.find(|disk| disk["name"] == name)?;
    Some(disk["urls"][0].as_str()?.to_owned())
}

/// Whether `nodes` nodes are up, all of them and all groups have answered, and no copy is missing.
pub(crate) fn whole(status: &Value, nodes: usize) -> Option<()> {
    let listed = status["nodes"].as_array()?;
    let up = listed.iter().filter(|node| node["state"] == "up").count();
    let lacking = status["under_replicated_bytes"].as_u64()?;
    let silent = |who: &str| status[who].as_array().map(Vec::len);
    let told = silent("silent_groups")? == 0 && silent("silent_nodes")? == 0;
    (up == nodes && lacking == 0 && told && status["damaged"] == 0).then_some(())
}

/// Whether the root and every shard have five replicas on nodes that are up, so that two may be lost.
pub(crate) fn has_five_replicas(status: &Value) -> bool {
    let up = (list(status, "nodes").iter()).filter(|node| node["state"] == "up");
    let replicas: Option<u64> = up.map(|node| node["metadata_replicas"].as_u64()).sum();
    let groups = list(status, "shards").len() as u64 + 1;
    has_leaders(status) && replicas == Some(REPLICAS_MAX * groups)
}

/// The sum of one figure of all pools, such as `/space/live_bytes`.
pub(crate) fn pool_sum(status: &Value, pointer: &str) -> Option<u64> {
    let pools = status["pools"].as_array()?.iter();
    pools.map(|pool| pool.pointer(pointer)?.as_u64()).sum()
}

/// Whether the shards exist, and each has a leader.
pub(super) fn has_leaders(status: &Value) -> bool {
    let shards = list(status, "shards");
    !shards.is_empty() && shards.iter().all(|shard| shard["leader"].is_string())
}
