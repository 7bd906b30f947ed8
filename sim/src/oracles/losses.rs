//! Stores that are gone with their disks. Without a spare node, a lost
//! member stays in placements and groups, and the others are judged without it. That it is replaced
//! otherwise is what the oracles `replication` and `voters` demand.
//!
//! Invariant: no more stores are excused than disks were lost.

use std::collections::BTreeSet;

use hedgerow_env::StoreId;

use super::place;
use crate::failure::Failure;
use crate::view::ReadOnlyCluster;

/// How many stores may be gone, and who is there.
#[derive(Debug, Clone)]
pub struct Losses {
    lost_disks: usize,
    present: BTreeSet<StoreId>,
}

impl Losses {
    /// Looks at the stores of every node that runs.
    #[must_use]
    pub fn of(cluster: &ReadOnlyCluster, lost_disks: usize) -> Self {
        let nodes = cluster.nodes();
        let stores = nodes
            .iter()
            .flat_map(|(index, node)| cluster.stores_of(*index, node));
        Self {
            lost_disks,
            present: stores.map(|store| store.id()).collect(),
        }
    }

    /// Whether `store` may be gone, and is.
    #[must_use]
    pub fn excuse(&self, store: StoreId) -> bool {
        self.lost_disks > 0 && !self.present.contains(&store)
    }

    /// Whether these stores, which are gone, are as many as disks were lost, at most.
    ///
    /// # Errors
    /// They are more.
    pub fn bear(
        &self,
        cluster: &ReadOnlyCluster,
        gone: &BTreeSet<StoreId>,
        oracle: &'static str,
    ) -> Result<(), Failure> {
        if gone.len() <= self.lost_disks {
            return Ok(());
        }
        let (count, lost, gone) = (gone.len(), self.lost_disks, gone.iter().copied());
        let gone = place::all_placed(cluster, gone);
        let text =
            format!("{count} stores are gone, though faults destroyed only {lost} disks: {gone}");
        Err(Failure::correctness(oracle, text))
    }
}
