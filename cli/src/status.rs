//! The commands `hedgerow status` and `hedgerow drain`.
//!
//! Invariant: a total that lacks some node or shard names it.

use hedgerow_admin::{ClusterStatus, Node, Pool};
use hedgerow_env::ByteCount;
use serde_json::json;

use crate::client::Session;
use crate::out::say;
use crate::render::Column::{Left, Right};
use crate::render::{self, printable, size, word};
use crate::shard::split_text;

/// Runs `hedgerow status`.
pub(crate) async fn run(session: &Session) -> anyhow::Result<()> {
    let status = session.client.status();
    let status = session.wait("reading the status", status).await?;
    if session.options.json {
        say!("{}", render::json(&status));
    } else {
        say!("{}", text(&status));
    }
    Ok(())
}

/// Runs `hedgerow drain`.
pub(crate) async fn drain(session: &Session, node: &str, draining: bool) -> anyhow::Result<()> {
    let request = session.client.set_draining(node, draining);
    session.wait("changing the node's state", request).await?;
    if session.options.json {
        say!("{}", render::json(&json!({})));
    } else if draining {
        say!("draining; `hedgerow status` tells what is left");
    } else {
        say!("done");
    }
    Ok(())
}

fn text(status: &ClusterStatus) -> String {
    let (nodes, pools) = (nodes(&status.nodes), pools(&status.pools));
    let mut text = format!("{}\n\n{nodes}\n\n{pools}", totals(status));
    if let Some(split) = status.split {
        text.push_str(&format!("\n\n{}", split_text(split)));
    }
    if !status.warnings.is_empty() {
        text.push_str(&format!("\n{}", render::warnings(&status.warnings)));
    }
    text
}

fn percent(percent: Option<u8>) -> String {
    percent.map_or_else(|| "-".into(), |percent| format!("{percent}%"))
}

/// The totals, and who is missing from them.
fn totals(status: &ClusterStatus) -> String {
    let mut used = size(status.used_bytes);
    if let Some(share) = status.used_percent {
        used.push_str(&format!(" ({share}%)"));
    }
    let mut text = render::fields([
        ("cluster", status.cluster.clone()),
        ("disks", status.disks.to_string()),
        (
            "under-replicated",
            size(Some(status.under_replicated_bytes)),
        ),
        ("damaged copies", status.damaged.to_string()),
        ("health", word(status.health)),
        ("capacity", ByteCount(status.capacity_bytes).to_string()),
        ("used", used),
        ("available", size(status.available_bytes)),
    ]);
    if !status.silent_groups.is_empty() {
        text.push_str(&format!(
            "\nno leader answered for shards {:?}: the bytes above lack theirs",
            status.silent_groups
        ));
    }
    if !status.silent_nodes.is_empty() {
        text.push_str(&format!(
            "\nno answer from {}: the damaged copies above lack theirs",
            printable(&status.silent_nodes.join(", "))
        ));
    }
    text
}

fn nodes(nodes: &[Node]) -> String {
    let columns = [
        Left("NODE", 16),
        Left("STATE", 9),
        Left("ADDRESS", 22),
        Left("ROLES", 22),
        Left("LOCATION", 0),
    ];
    let row = |node: &Node| {
        let mut location = format!("{}/{}", node.data_centre, node.rack);
        if !node.reason.is_empty() {
            location.push_str(&format!("  ({})", node.reason));
        }
        [
            node.name.clone(),
            word(node.state),
            node.address.clone(),
            node.roles.join("+"),
            location,
        ]
    };
    render::table(columns, nodes.iter().map(row))
}

/// A row starts with the pool, so that a script which looks for a node's row finds only one.
fn pools(pools: &[Pool]) -> String {
    let columns = [
        Left("POOL", 16),
        Left("NODE", 9),
        Left("STATE", 7),
        Right("CAPACITY", 10),
        Right("USED", 10),
        Right("AVAILABLE", 10),
        Right("USE%", 5),
    ];
    let row = |pool: &Pool| {
        [
            pool.label().to_owned(),
            pool.node.clone(),
            word(pool.state),
            ByteCount(pool.capacity_bytes).to_string(),
            size(pool.used_bytes),
            size(pool.available_bytes),
            percent(pool.used_percent),
        ]
    };
    render::table(columns, pools.iter().map(row))
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{NodeId, StoreId};
    use hedgerow_protocol::{
        ClusterReport, FullStatus, Location, NodeRecord, NodeState, Residence, Roles, StatusView,
        StoreRecord,
    };

    use super::*;

    #[test]
    fn what_a_silent_node_leaves_unknown_is_named_and_never_zero() {
        let node = NodeRecord {
            node: NodeId(2),
            name: "node-2".into(),
            address: "10.0.0.2:7100".into(),
            roles: Roles::ALL,
            location: Location::default(),
            stores: vec![StoreRecord {
                store: StoreId(20),
                capacity_bytes: 1 << 30,
                residence: Residence::Hdd,
                system: true,
            }],
            state: NodeState::Down,
            reason: "no heartbeat".into(),
        };
        let status = FullStatus {
            view: StatusView {
                nodes: vec![node],
                ..StatusView::default()
            },
            silent_nodes: vec!["node-2".into()],
            shards: Vec::new(),
        };
        let report = ClusterReport {
            status,
            pools: Vec::new(),
            replication_factors: Vec::new(),
            feature_level: hedgerow_protocol::FEATURE_LEVEL,
            extensions: Default::default(),
        };
        let text = text(&report.into());
        for line in [
            "used              unknown",
            "no answer from node-2: the damaged copies above lack theirs",
            "node-2           down      10.0.0.2:7100          pages+hblock+proxy     /  (no heartbeat)",
            "0000000000000014 node-2    unknown      1 GiB    unknown    unknown     -",
            "warning: node node-2 is down",
        ] {
            assert!(text.lines().any(|shown| shown == line), "{line}\n{text}");
        }
    }
}
