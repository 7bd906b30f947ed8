//! Damage that the cluster has shown stays known when all nodes lose power.
//!
//! Invariant: nothing is read or scrubbed on request meanwhile, so only stored findings can satisfy
//! it.

use hedgerow_admin::{ClusterStatus, Health};
use hedgerow_protocol::NodeState;

use super::LOSS;
use crate::failure::Failure;
use crate::workloads::site::{SECOND, Site};

/// Statuses that are asked for, ten a second, until every node answers. `settle` judges a slower
/// start.
const LOOKS_MAX: usize = 600;

/// The disks with unavailable data, if every node and shard has answered.
fn unreadable_disks(status: &ClusterStatus) -> Option<Vec<&str>> {
    let is_complete = status.silent_nodes.is_empty()
        && status.nodes.iter().all(|node| node.state == NodeState::Up)
        && !status.warnings.iter().any(|it| it.contains("is starting"));
    let disks = status.disk_health.as_ref().filter(|_| is_complete)?.iter();
    let unreadable = disks.filter(|disk| disk.copies.unavailable_bytes > 0);
    Some(unreadable.map(|disk| disk.name.as_str()).collect())
}

/// Health is never `ok` after the blackout, and the first complete status has each of `damaged`.
pub(super) async fn black_out_and_check(site: &Site, damaged: &[&str]) -> Result<(), Failure> {
    // A finding is durable a quarter of a second after it was made.
    site.world.sleep(SECOND).await;
    site.black_out();
    for _ in 0..LOOKS_MAX {
        site.world.sleep(SECOND / 10).await;
        let Ok(status) = site.client().status().await else {
            continue;
        };
        let known = unreadable_disks(&status);
        let is_forgotten = |disk: &&str| known.as_ref().is_some_and(|it| !it.contains(disk));
        if status.health == Health::Ok || damaged.iter().any(is_forgotten) {
            let health = status.health;
            let text = format!(
                "{damaged:?} had corrupt data before a restart; now health is {health:?}, and the \
                 disks with such data are {known:?}"
            );
            return Err(Failure::correctness(LOSS, text));
        }
        if known.is_some() {
            break;
        }
    }
    site.settle().await
}
