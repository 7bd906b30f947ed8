//! Nothing is damaged where the disk is sound and reads true: no journal calls records lost, and no blob is found
//! damaged when it is read, moved or scrubbed.

use hedgerow_disk::Incarnation;

use crate::failure::Failure;
use crate::view::ReadOnlyCluster;
use crate::world::NodeIndex;

const ORACLE: &str = "damage";

/// Judges what nodes have logged as errors.
///
/// # Errors
/// A journal lost records on a disk that lost nothing: they were never durable, or were overwritten too soon.
pub fn check(errors: &[(NodeIndex, String)], cluster: &ReadOnlyCluster) -> Result<(), Failure> {
    let is_lost = |(node, text): &&(NodeIndex, String)| {
        let is_lost = text.contains(": journal ") && text.contains(" is damaged, ");
        is_lost && !cluster.is_deeply_damaged(*node)
    };
    match errors.iter().find(is_lost) {
        Some((node, text)) => Err(Failure::correctness(
            ORACLE,
            format!("node {node} lost journal records, though no fault damaged its disk: {text}"),
        )),
        None => Ok(()),
    }
}

/// Judges what an incarnation of a pool has found, be it over or not.
///
/// # Errors
/// A blob was found damaged on a disk that is sound.
pub(super) fn check_incarnation(
    cluster: &ReadOnlyCluster,
    node: NodeIndex,
    incarnation: &Incarnation,
) -> Result<(), Failure> {
    let store = incarnation.store();
    // Until its journal fails too, a store scrubs a dead disk, and finds every sector unreadable.
    if incarnation.damage() == 0
        || cluster.may_look_damaged(node)
        || cluster.lost_stores().contains(&store)
    {
        return Ok(());
    }
    let text = format!(
        "store {store} on node {node} found damaged data, though no fault damaged its disk"
    );
    Err(Failure::correctness(ORACLE, text))
}
