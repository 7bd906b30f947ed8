//! The hosts that `hedgerow cluster upgrade` would cut off: their table, and the operator's
//! consent.
//!
//! Invariant: `--yes` alone cuts off no host, since scripts pass it without having seen the table.

use hedgerow_admin::{FeatureLevels, RefusedHost};

use crate::render::Column::Left;
use crate::{confirm, render};

/// The hosts and the nodes whose hosts are unknown, each after an empty line.
pub(crate) fn text(levels: &FeatureLevels) -> String {
    let mut text = String::new();
    if !levels.refused_hosts.is_empty() {
        let columns = [
            Left("HOST", 16),
            Left("DISK", 12),
            Left("PROTOCOL", 8),
            Left("NODE", 10),
            Left("REASON", 0),
        ];
        let row = |it: &RefusedHost| {
            [&it.host, &it.disk, &it.protocol, &it.node, &it.reason].map(String::clone)
        };
        let table = render::table(columns, levels.refused_hosts.iter().map(row));
        let level = levels.newest_level;
        text = format!("\nFeature level {level} would refuse these hosts:\n{table}\n");
    }
    if !levels.unchecked_nodes.is_empty() {
        let nodes = render::printable(&levels.unchecked_nodes.join(", "));
        text += &format!("\nThe hosts of these nodes are not checked: {nodes}\n");
    }
    text
}

/// Fails unless the level may be raised. With `asks`, the person at the terminal decides.
pub(crate) fn consent(levels: &FeatureLevels, asks: bool, cut_off: bool) -> anyhow::Result<()> {
    let objection = levels.check_hosts().err().filter(|_| !cut_off);
    if !asks {
        return objection.map_or(Ok(()), |error| Err(error.into()));
    }
    let consequence = format!(
        "At feature level {}, no node can go back to a version that lacks that level.",
        levels.newest_level
    );
    match objection {
        Some(error) => {
            let question = "Upgrade the cluster, and cut those hosts off?";
            confirm::ask_warned(&[error.message], &consequence, question)
        }
        None => confirm::ask(&consequence, "Upgrade the cluster?"),
    }
}
