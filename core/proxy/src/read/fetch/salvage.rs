//! Reads what can be read of a list of extents, unit by unit.
//!
//! Invariant: a unit that cannot be read keeps no other unit from being returned.

use std::sync::Mutex;

use futures_util::future::join_all;
use hedgerow_env::BlobName;
use hedgerow_protocol::MapTarget;

use super::{FetchError, Fetcher, Units};
use crate::container::{Container, KnownExtent};
use crate::metrics::Trace;

/// The blob and the unit that an extent refers to.
pub(crate) fn unit_of(extent: &KnownExtent) -> Option<(BlobName, u16)> {
    match extent.target {
        MapTarget::Data { blob, unit, .. } => Some((blob, unit)),
        MapTarget::Hole => None,
    }
}

/// Whether `units` has the bytes of `extent`. A hole needs none.
pub(crate) fn is_read(extent: &KnownExtent, units: &Units) -> bool {
    unit_of(extent).is_none_or(|unit| units.contains_key(&unit))
}

/// The result of [`Fetcher::salvage`].
#[derive(Default)]
pub(crate) struct Salvaged {
    pub(crate) units: Units,
    /// The blobs of which a unit is not among `units` because a member did not answer. Any other
    /// missing unit has no intact copy.
    pub(crate) unreachable: Vec<BlobName>,
}

impl Fetcher {
    /// Fetches each unit that the extents name and that can be read.
    pub(crate) async fn salvage(&self, container: &Container, extents: &[KnownExtent]) -> Salvaged {
        let mut sorted = extents.to_vec();
        sorted.retain(|extent| unit_of(extent).is_some());
        sorted.sort_by_key(unit_of);
        let blob_of = |extent: &KnownExtent| unit_of(extent).map(|(blob, _)| blob);
        let by_blob = Vec::from_iter(sorted.chunk_by(|one, next| blob_of(one) == blob_of(next)));
        let mut reads = Vec::new();
        for of_blob in &by_blob {
            reads.push(self.salvage_blob(container, of_blob));
        }
        let mut salvaged = Salvaged::default();
        for (results, of_blob) in join_all(reads).await.into_iter().zip(&by_blob) {
            if results.contains(&Err(FetchError::Unreachable)) {
                salvaged.unreachable.extend(blob_of(&of_blob[0]));
            }
            salvaged
                .units
                .extend(results.into_iter().flatten().flatten());
        }
        salvaged
    }

    /// Asks for all units together, and for each by itself if that fails. `extents` are sorted by unit.
    async fn salvage_blob(
        &self,
        container: &Container,
        extents: &[KnownExtent],
    ) -> Vec<Result<Units, FetchError>> {
        let (lacking, trace) = (Mutex::default(), Trace::default());
        let whole = self.fetch_units(container, extents, &lacking, &trace).await;
        let by_unit = Vec::from_iter(extents.chunk_by(|one, next| unit_of(one) == unit_of(next)));
        if whole.is_ok() || by_unit.len() == 1 {
            return vec![whole];
        }
        let mut reads = Vec::new();
        for of_unit in by_unit {
            reads.push(self.fetch_units(container, of_unit, &lacking, &trace));
        }
        join_all(reads).await
    }
}
