//! [`ReadGraph`]: whose data each disk may read. The reconciler passes demands for copies up this
//! graph, and health passes faults down it.
//!
//! Invariant: it errs towards reading. A clone is taken to read all of each ancestor, for as long
//! as it or one of its snapshots is linked to its parent.

use std::collections::BTreeMap;

use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{CHAIN_LAYERS_MAX, DiskEntry, DomainId};

/// The parent and the deduplication domain of some disks.
#[derive(Debug, Default)]
pub struct ReadGraph(BTreeMap<VirtualDiskId, (Option<VirtualDiskId>, Option<DomainId>)>);

impl ReadGraph {
    /// Of two entries of one disk, the first counts.
    pub fn new<'a>(entries: impl IntoIterator<Item = &'a DiskEntry>) -> Self {
        let mut graph = BTreeMap::new();
        for entry in entries {
            let links = || {
                let domain = entry.options.dedup_domain().map(DomainId);
                (entry.parent_disk(), domain)
            };
            graph.entry(entry.record.disk).or_insert_with(links);
        }
        Self(graph)
    }

    /// `disk` and its ancestors, nearest first, each with the domain that it may refer to. It ends
    /// before a disk that the graph lacks.
    pub fn chain(
        &self,
        disk: VirtualDiskId,
    ) -> impl Iterator<Item = (VirtualDiskId, Option<DomainId>)> + '_ {
        let mut next = Some(disk);
        let chain = std::iter::from_fn(move || {
            let disk = next?;
            let (parent, domain) = *self.0.get(&disk)?;
            next = parent;
            Some((disk, domain))
        });
        chain.take(CHAIN_LAYERS_MAX)
    }
}
