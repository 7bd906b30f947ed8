//! Compares what the client cache would answer with what the cluster has, for the simulator's
//! oracle.
//!
//! Invariant: what a commit or a failure leaves in doubt is passed over, so it may run beside
//! clients.

use std::sync::Mutex;

use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{GrainMask, MapTarget};

use super::MapReader;
use crate::cache::{DiskCache, with_saved};
use crate::container::{Container, KnownExtent, blocks_of, known_extents};
use crate::metrics::Trace;
use crate::pieces::bytes_of;

/// Units of one page that are fetched for a comparison.
const UNITS_MAX: usize = 16;

/// What [`crate::VirtualDisk::audit_cache`] has found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CacheAudit {
    /// Saved pages of the map that were compared.
    pub pages: u64,
    /// Cached units that were compared.
    pub units: u64,
    /// Where the cache differs.
    pub differences: Vec<String>,
}

impl MapReader {
    /// Compares each saved page of the map with its shard's, and its cached units with their members'.
    pub(crate) async fn audit_cache(&self) -> CacheAudit {
        let mut audit = CacheAudit::default();
        let Some(cache) = self.client_cache() else {
            return audit;
        };
        for container in self.containers.known() {
            for saved in with_saved(&container, |saved| saved.list()).unwrap_or_default() {
                self.audit_page(cache, &container, saved, &mut audit).await;
            }
        }
        audit
    }

    async fn audit_page(
        &self,
        cache: &DiskCache,
        container: &Container,
        (page, stamp): (u32, u64),
        audit: &mut CacheAudit,
    ) -> Option<()> {
        let commits = || {
            let if_current = with_saved(container, |saved| {
                (saved.stamp(page) == Some(stamp)).then(|| saved.commits())
            });
            if_current.flatten()
        };
        let before = commits()?;
        let saved = cache.load_page(stamp).await?;
        let (_, view) = cache.view_of(container, &blocks_of(page..page + 1)).await?;
        let mut current = known_extents(&view);
        if commits() == Some(before) {
            audit.pages += 1;
            if let Some(difference) = difference(container.id.disk, &saved, &current) {
                let id = container.id;
                audit.differences.push(format!("{id}: {difference}"));
            }
        }
        current.retain(|extent| match extent.target {
            MapTarget::Data { blob, unit, .. } => cache.contains(blob, unit),
            MapTarget::Hole => false,
        });
        current.truncate(UNITS_MAX);
        let (lacking, trace) = (Mutex::default(), Trace::default());
        let fetcher = &self.fetcher;
        let stored = fetcher.fetch_units(container, &current, &lacking, &trace);
        let stored = stored.await.ok()?;
        for extent in current {
            if let MapTarget::Data {
                blob,
                unit,
                unit_offset_blocks,
                digest,
            } = extent.target
                && let first = u32::from(unit_offset_blocks)
                && let wanted = (digest, GrainMask::of_blocks(first, extent.blocks))
                && let Some(cached) = fetcher.cached_unit(cache, blob, unit, wanted).await
            {
                audit.units += 1;
                let within = bytes_of(first)..bytes_of(first + extent.blocks);
                let stored = stored.get(&(blob, unit));
                if stored.and_then(|unit| unit.get(within.clone())) != cached.get(within) {
                    let text = format!("{blob} unit {unit}: the cache has other bytes");
                    audit.differences.push(text);
                }
            }
        }
        Some(())
    }
}

/// Whether `new` has only the version of a neighbour instead of `old`'s. Others than the holder of `disk` join
/// entries: a prune in place, and an ancestor's holder as it merges.
fn is_joined(disk: VirtualDiskId, old: &KnownExtent, new: &KnownExtent) -> bool {
    let bytes = |extent: &KnownExtent| match extent.target {
        MapTarget::Data {
            blob,
            unit,
            unit_offset_blocks,
            ..
        } => Some((
            blob,
            unit,
            extent.first_block.wrapping_sub(unit_offset_blocks.into()),
        )),
        MapTarget::Hole => None,
    };
    let (Some(before), Some(now)) = (bytes(old), bytes(new)) else {
        return false;
    };
    let (home, merger) = (now.0.container.home(), now.0.writer);
    let is_merged_by_ancestor = home.disk != disk
        && home == before.0.container.home()
        && new.version.is_some_and(|version| version.writer < merger);
    old.version < new.version && (before == now || is_merged_by_ancestor)
}

/// The first place where two maps of one range of `disk` name different writes. Moves change blobs but not
/// versions, and holes lose their versions.
fn difference(
    disk: VirtualDiskId,
    saved: &[KnownExtent],
    current: &[KnownExtent],
) -> Option<String> {
    let write = |extent: &KnownExtent| (extent.target != MapTarget::Hole).then_some(extent.version);
    saved.iter().find_map(|old| {
        let blocks = old.first_block..old.first_block + old.blocks;
        let mut overlapping = current.iter().filter(|new| new.overlaps(&blocks));
        let new = overlapping.find(|new| write(new) != write(old) && !is_joined(disk, old, new))?;
        Some(format!("the saved map has {old:?}, the shard {new:?}"))
    })
}
