//! [`Matches`]: which chunks of a write earlier blobs have.
//!
//! Invariant: a run of matches stays in its blob as long as it can, so it takes one pin, and one map
//! entry for each unit. Does not: ask anybody; it searches the cache.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hedgerow_env::BlobName;
use hedgerow_protocol::{CHUNK_BLOCKS, DomainId, Fingerprint, GrainMask, GrainSet};

use super::cache::{DedupCache, Indexed, Source};
use super::chunks::{Chunk, Chunks};

/// A fill takes only a source of so many equal chunks: half a unit.
const FILL_SOURCE_CHUNKS: usize = 8;

/// A write's chunks, and their sources.
#[derive(Debug, Clone)]
pub(super) struct Matches {
    pub(super) chunks: Chunks,
    /// One for each chunk.
    pub(super) sources: Vec<Option<Source>>,
    /// Blobs that this write could not pin.
    refused: BTreeSet<BlobName>,
}

/// The unit of `source`, and its grains there.
fn grains_of(source: &Source) -> (u16, GrainMask) {
    let chunk = source.chunk();
    let grains = GrainMask::of_blocks(chunk.unit_offset_blocks.into(), CHUNK_BLOCKS);
    (chunk.unit, grains)
}

impl Matches {
    pub(super) fn new(chunks: Chunks) -> Self {
        Self {
            sources: vec![None; chunks.all.len()],
            chunks,
            refused: BTreeSet::new(),
        }
    }

    /// Looks for the chunks that have no source yet. True if it found any.
    pub(super) fn search(&mut self, cache: &DedupCache, domain: DomainId) -> bool {
        let mut has_found = false;
        for (at, chunk) in self.chunks.all.iter().enumerate() {
            let (Some(fingerprint), None) = (chunk.fingerprint(), &self.sources[at]) else {
                continue;
            };
            let before = self.sources[..at].last().and_then(Option::as_ref);
            let is_usable = |source: &Source| {
                !self.refused.contains(&source.indexed.blob)
                    && (*chunk == Chunk::Data(fingerprint) || source.repeats(FILL_SOURCE_CHUNKS))
            };
            let source = before
                .and_then(|before| before.followed_by(fingerprint))
                .or_else(|| cache.find(domain, fingerprint).filter(is_usable));
            has_found |= source.is_some();
            self.sources[at] = source;
        }
        has_found
    }

    /// The fingerprints of the chunks without a source.
    pub(super) fn unmatched(&self) -> impl Iterator<Item = Fingerprint> {
        let all = self.chunks.all.iter().zip(&self.sources);
        all.filter_map(|(chunk, source)| chunk.fingerprint().filter(|_| source.is_none()))
    }

    /// The blobs that the sources are in, each with the grains that they take.
    pub(super) fn blobs(&self) -> BTreeMap<BlobName, (Arc<Indexed>, GrainSet)> {
        let mut blobs = BTreeMap::new();
        for source in self.sources.iter().flatten() {
            let first = || (source.indexed.clone(), GrainSet::default());
            let (_, wanted) = blobs.entry(source.indexed.blob).or_insert_with(first);
            let (unit, grains) = grains_of(source);
            wanted.add(unit, grains);
        }
        blobs
    }

    /// Gives up every source whose grains are not all `granted`.
    pub(super) fn keep_granted(&mut self, granted: &BTreeMap<BlobName, GrainSet>) {
        for source in &mut self.sources {
            source.take_if(|source| {
                let (unit, grains) = grains_of(source);
                let has = granted
                    .get(&source.indexed.blob)
                    .map(|set| set.of_unit(unit));
                grains.without(has.unwrap_or_default()) != GrainMask::NONE
            });
        }
    }

    /// Gives `blob` up as a source.
    pub(super) fn refuse(&mut self, blob: BlobName) {
        self.refused.insert(blob);
        for source in &mut self.sources {
            source.take_if(|source| source.indexed.blob == blob);
        }
    }

    /// Whether any chunk need not be stored.
    pub(super) fn saves(&self) -> bool {
        let mut unique = Vec::from_iter(self.unmatched());
        unique.sort_unstable();
        unique.dedup();
        unique.len() < self.sources.len()
    }
}
