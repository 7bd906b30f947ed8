//! No node spoke of a broken invariant, whether or not it stopped over it.

use crate::failure::Failure;
use crate::view::ReadOnlyCluster;
use crate::world::NodeIndex;

/// Judges what nodes have logged as errors.
///
/// # Errors
/// A node whose disk is sound spoke of a broken invariant.
pub fn check(errors: &[(NodeIndex, String)], cluster: &ReadOnlyCluster) -> Result<(), Failure> {
    // A store whose records rotted may hold something else under a name.
    let is_broken = |(node, text): &&(NodeIndex, String)| {
        text.contains("broken invariant") && !cluster.is_deeply_damaged(*node)
    };
    match errors.iter().find(is_broken) {
        Some((node, text)) => Err(Failure::crash(
            "invariants",
            format!("node {node} logged: {text}"),
        )),
        None => Ok(()),
    }
}
