//! Checks that the chunks of a backup exist, without reading them.
//!
//! Invariant: what it reports as damaged is marked, so that the next backup reads all data.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, stream};

use crate::manifest::{Entry, INDEX_BYTES, LEAF_BYTES, Manifest};
use crate::object::{Hash, folder};
use crate::repository::damage;
use crate::{IN_FLIGHT, Progress, Repository, Result};

/// Files that one turn of a rotating sample looks for.
pub(crate) const SAMPLE_FILES: usize = 16;
/// Chunks that are looked for together: 25 MB.
const BATCH_CHUNKS: usize = 1 << 19;
/// A folder is listed if at least so many of its chunks are looked for.
const LISTING_CHUNKS: usize = 32;
/// A search ends when it has marked so many chunks.
const MISSING_MAX: usize = 1_000;

/// The one of `items` whose `turn` it is. Leaves in `turn` how often all have had theirs.
fn rotate<'a, T>(items: &'a [T], turn: &mut usize) -> Option<&'a T> {
    let item = items.get(turn.checked_rem(items.len())?);
    *turn /= items.len();
    item
}

impl Repository {
    /// Fails with `Damaged` if a page of `manifest` is damaged or a chunk is missing.
    pub(crate) async fn require_all(&self, manifest: &Manifest, progress: &Progress) -> Result<()> {
        let mut batch = Vec::new();
        for index in &manifest.pages {
            for leaf in self.page_or_mark(index, INDEX_BYTES).await? {
                progress.check()?;
                batch.extend(self.page_or_mark(&leaf, LEAF_BYTES).await?);
                if batch.len() >= BATCH_CHUNKS {
                    self.require_chunks(std::mem::take(&mut batch)).await?;
                }
            }
        }
        self.require_chunks(batch).await
    }

    /// The same for two pages and a few chunks. Successive turns cover the whole backup.
    pub(crate) async fn require_sample(&self, manifest: &Manifest, mut turn: usize) -> Result<()> {
        let Some(index) = rotate(&manifest.pages, &mut turn) else {
            return Ok(());
        };
        let leaves = self.page_or_mark(index, INDEX_BYTES).await?;
        let Some(leaf) = rotate(&leaves, &mut turn) else {
            return Ok(());
        };
        let chunks = self.page_or_mark(leaf, LEAF_BYTES).await?;
        let samples: Vec<Vec<Entry>> = chunks.chunks(SAMPLE_FILES).map(<[Entry]>::to_vec).collect();
        let sample = rotate(&samples, &mut turn).cloned().unwrap_or_default();
        self.require_chunks(sample).await
    }

    async fn page_or_mark(&self, page: &Entry, span: u64) -> Result<Vec<Entry>> {
        let read = self.page(page, span).await;
        self.marking(page, read).await
    }

    async fn require_chunks(&self, chunks: Vec<Entry>) -> Result<()> {
        let unlisted = self.unlisted(chunks).await?;
        let look = |chunk: Entry| async move {
            let key = chunk.sha256.key();
            (chunk, self.store.exists(&key).await)
        };
        let mut looks = stream::iter(unlisted).map(look).buffered(IN_FLIGHT).boxed();
        let mut missing = Vec::<Entry>::new();
        while let Some((chunk, exists)) = looks.next().await {
            if !exists? {
                missing.push(chunk);
            }
            if missing.len() == MISSING_MAX {
                break;
            }
        }
        drop(looks);
        let Some(first) = missing.first() else {
            return Ok(());
        };
        if !self.exists().await? {
            return Err(self.missing());
        }
        for chunk in &missing {
            // The damage is the news, also in a repository that cannot be written.
            self.mark(chunk.sha256).await.ok();
        }
        Err(damage("chunk", first, "is missing"))
    }

    /// `chunks` without repeats, and without those that a listing of their folder shows.
    async fn unlisted(&self, mut chunks: Vec<Entry>) -> Result<Vec<Entry>> {
        chunks.sort_unstable_by_key(|chunk| chunk.sha256);
        chunks.dedup_by_key(|chunk| chunk.sha256);
        let (mut rest, mut unlisted) = (chunks.as_slice(), Vec::new());
        while let Some(next) = rest.first() {
            let first = next.sha256.0[0];
            let count = rest.partition_point(|chunk| chunk.sha256.0[0] == first);
            let (group, later) = rest.split_at(count);
            let mut listed = BTreeSet::<Hash>::new();
            if count >= LISTING_CHUNKS {
                let files = self.store.list(&folder(first)).await?;
                listed.extend(files.iter().filter_map(|file| Hash::parse(&file.name)));
            }
            let absent = group.iter().filter(|chunk| !listed.contains(&chunk.sha256));
            unlisted.extend(absent.copied());
            rest = later;
        }
        Ok(unlisted)
    }
}
