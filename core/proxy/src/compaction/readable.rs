//! What every job that moves data does with unreadable data: it skips it, and moves the rest.
//!
//! Invariants: a skipped row stays in the map as it is; a unit is skipped if it has no intact copy, or if
//! a store that may have one is known to be down; a blob with too few live holders costs no request.
//! Does not: retry (each job's schedule does), or report (`stalls::jobs` does).

use std::collections::BTreeSet;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, Knob};
use hedgerow_protocol::{ClusterView, Liveness};

use super::Mover;
use crate::container::{Container, KnownExtent, blob_of};
use crate::dedup::Freshness;
use crate::read::{Units, is_read, unit_of};

/// Units read at once, so that 2 MiB are ahead of clients' reads.
const UNITS_AT_ONCE: usize = 32;

/// Which of a blob's members are up, by this node's view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Members {
    AllUp,
    SomeDown,
    /// Those that are up have no copy, or too few fragments.
    TooFewUp,
}

fn members(view: &ClusterView, container: &Container, extent: &KnownExtent) -> Members {
    let placed = |blob: BlobName| Some((blob, container.placement_of(blob.container)?));
    let Some((blob, placement)) = blob_of(extent).and_then(placed) else {
        return Members::AllUp;
    };
    let stores = placement.members.iter().map(|member| member.store);
    let mut up = Vec::from_iter(stores.filter(|it| view.store_liveness(*it) == Liveness::Up));
    if up.len() == placement.members.len() || active(Mutant::MoveWaitsForDeadHolder) {
        return Members::AllUp;
    }
    up.retain(|store| {
        extent
            .missing
            .iter()
            .all(|missing| !missing.contains(store))
    });
    match up.len() < usize::from(blob.container.read_quorum()) {
        true => Members::TooFewUp,
        false => Members::SomeDown,
    }
}

/// The blobs of the extents whose bytes `units` lacks.
pub(super) fn unread_blobs(listed: &[KnownExtent], units: &Units) -> BTreeSet<BlobName> {
    let unread = listed.iter().filter(|extent| !is_read(extent, units));
    unread.filter_map(blob_of).collect()
}

impl Mover {
    /// The units of `listed` that can be read. The others were overwritten and freed meanwhile, are
    /// corrupt, or are on stores that are down. `None`: a store that is up, or a shard, did not answer.
    pub(super) async fn fetch_readable(
        &self,
        container: &Container,
        listed: &[KnownExtent],
    ) -> Option<Units> {
        let mut listed = listed.to_vec();
        // Under a stale placement an intact blob would seem to have no copy.
        let is_fresh = (self.reader.locate(container, &mut listed, Freshness::Fresh)).await;
        let view = self.groups.directory().view();
        let mut degraded = BTreeSet::new();
        listed.retain(|extent| {
            let members = members(&view, container, extent);
            degraded.extend(blob_of(extent).filter(|_| members == Members::SomeDown));
            members != Members::TooFewUp
        });
        // A unit is read once, with all grains that are needed of it.
        listed.sort_by_key(unit_of);
        let by_unit = Vec::from_iter(listed.chunk_by(|one, next| unit_of(one) == unit_of(next)));
        let mut units = Units::new();
        for some in by_unit.chunks(Knob::RelocateRanges.of(UNITS_AT_ONCE)) {
            let some = some.concat();
            let salvaged = self.reader.salvage(container, &some).await;
            let is_explained = salvaged.unreachable.iter().all(|it| degraded.contains(it));
            if !is_explained || !is_fresh && !unread_blobs(&some, &salvaged.units).is_empty() {
                return None;
            }
            units.extend(salvaged.units);
        }
        Some(units)
    }
}
