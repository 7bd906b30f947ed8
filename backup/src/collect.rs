//! Deletes the objects that no manifest or checkpoint leads to: mark and sweep.
//!
//! Invariant: nothing is deleted while it is unknown what some backup needs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::catalog::{BACKUPS, COMPLETED, Item, UNFINISHED};
use crate::lock::Lock;
use crate::manifest::{Entry, INDEX_BYTES, LEAF_BYTES};
use crate::object::{self, CHUNK_BYTES, Hash};
use crate::store::{Listed, TEMPORARY_SUFFIX};
use crate::{BackupError, IN_FLIGHT, Progress, Repository, Result};

/// Hashes in memory at once, about 200 MB. A larger repository takes several passes over its leaf
/// pages, each for a part of the hashes.
const PASS_HASHES_MAX: u64 = 4 << 20;
/// A pass takes one hash, of about 50 bytes, for so many bytes of the process's memory.
const MEMORY_BYTES_PER_HASH: u64 = 1024;

fn refusal(id: &str, problem: &str) -> BackupError {
    BackupError::Damaged(format!(
        "no space was freed, because it is unknown which chunks {id} needs: {problem}. Put the \
         file back, or remove that backup with `hedgerow backup delete`"
    ))
}

/// An unreadable checkpoint does not count: it is never resumed.
pub(crate) fn check_readable(items: &[Item]) -> Result<()> {
    match (items.iter()).find(|item| item.is_finished && item.manifest.is_none()) {
        Some(item) => Err(refusal(&item.id, item.problem.as_deref().unwrap_or(""))),
        None => Ok(()),
    }
}

/// What the backups need, but for the chunks in leaf pages.
#[derive(Default)]
struct Needed<'a> {
    objects: BTreeSet<Hash>,
    /// Each with the id of one backup that has it.
    leaves: BTreeMap<Entry, &'a str>,
}

impl Repository {
    /// Returns the bytes that were freed. `lock` is the exclusive one.
    pub(crate) async fn collect(&self, lock: &Lock<'_>, progress: &Progress) -> Result<u64> {
        progress.doing("finding the chunks that no backup needs");
        let items = self.catalog(None).await?;
        check_readable(&items)?;
        let needed = self.needed(&items).await?;
        // A file system that was unmounted has listed no backup, and may come back.
        lock.confirm().await?;
        let chunks = (needed.leaves.keys()).map(|leaf| leaf.bytes.div_ceil(CHUNK_BYTES));
        let passes = chunks
            .sum::<u64>()
            .div_ceil(
                (self.env.tuning().memory_bytes / MEMORY_BYTES_PER_HASH).clamp(1, PASS_HASHES_MAX),
            )
            .clamp(1, 256);
        let folders = u8::try_from(256 / passes - 1).expect("at most 255");
        let (marks, mut freed_bytes) = (self.marks().await?, 0);
        for first in (0..=u8::MAX).step_by(usize::from(folders) + 1) {
            let part = first..=first.saturating_add(folders);
            let live = self.live(&needed, &part, progress).await?;
            freed_bytes += self.sweep(part.clone(), &live, lock, progress).await?;
            for mark in &marks {
                if part.contains(&mark.0[0]) && !live.contains(mark) {
                    self.unmark(*mark).await?;
                }
            }
        }
        for folder in [BACKUPS, COMPLETED, UNFINISHED] {
            for file in self.store.list(folder).await? {
                if file.name.ends_with(TEMPORARY_SUFFIX) {
                    self.store
                        .delete(&format!("{folder}/{}", file.name))
                        .await?;
                }
            }
        }
        Ok(freed_bytes)
    }

    async fn page_of(&self, id: &str, page: Entry, span: u64) -> Result<Vec<Entry>> {
        match self.marking(&page, self.page(&page, span).await).await {
            Err(BackupError::Damaged(problem)) => Err(refusal(id, &problem)),
            result => result,
        }
    }

    async fn needed<'a>(&self, items: &'a [Item]) -> Result<Needed<'a>> {
        let (mut needed, mut indexes) = (Needed::default(), BTreeSet::new());
        for item in items {
            let Some(manifest) = &item.manifest else {
                continue;
            };
            let (leaves, chunks) = manifest.open_entries();
            let mut leaves = leaves.to_vec();
            for index in &manifest.pages {
                if indexes.insert(*index) {
                    leaves.extend(self.page_of(&item.id, *index, INDEX_BYTES).await?);
                }
            }
            let objects = manifest.pages.iter().chain(&leaves).chain(chunks);
            needed.objects.extend(objects.map(|entry| entry.sha256));
            (needed.leaves).extend(leaves.into_iter().map(|leaf| (leaf, item.id.as_str())));
        }
        Ok(needed)
    }

    /// The needed objects whose first byte is in `part`.
    async fn live(
        &self,
        needed: &Needed<'_>,
        part: &RangeInclusive<u8>,
        progress: &Progress,
    ) -> Result<BTreeSet<Hash>> {
        let is_in_part = |hash: &Hash| part.contains(&hash.0[0]);
        let mut live: BTreeSet<Hash> = needed.objects.iter().copied().filter(is_in_part).collect();
        let leaves: Vec<Entry> = needed.leaves.keys().copied().collect();
        let read = |leaf: Entry| self.page_of(needed.leaves[&leaf], leaf, LEAF_BYTES);
        let mut pages = stream::iter(leaves).map(read).buffered(IN_FLIGHT).boxed();
        while let Some(chunks) = pages.try_next().await? {
            progress.check()?;
            live.extend(chunks.iter().map(|chunk| chunk.sha256).filter(is_in_part));
        }
        Ok(live)
    }

    /// Deletes what is not live in these folders. Files that are not ours stay.
    async fn sweep(
        &self,
        folders: RangeInclusive<u8>,
        live: &BTreeSet<Hash>,
        lock: &Lock<'_>,
        progress: &Progress,
    ) -> Result<u64> {
        let list = |first: u8| async move {
            let files = self.store.list(&object::folder(first)).await?;
            let is_garbage = |file: &Listed| match Hash::parse(&file.name) {
                Some(hash) => !live.contains(&hash),
                None => file.name.ends_with(TEMPORARY_SUFFIX),
            };
            let garbage: Vec<Listed> = files.into_iter().filter(is_garbage).collect();
            Ok::<_, BackupError>((first, garbage))
        };
        let mut listings = stream::iter(folders).map(list).buffered(IN_FLIGHT).boxed();
        let mut freed_bytes = 0;
        while let Some((first, garbage)) = listings.try_next().await? {
            if garbage.is_empty() {
                continue;
            }
            progress.doing(format!("deleting chunks, in folder {first} of 255"));
            lock.confirm().await?;
            let delete = |file: Listed| async move {
                progress.check()?;
                let key = format!("{}/{}", object::folder(first), file.name);
                self.store.delete(&key).await.map(|()| file.bytes)
            };
            let deletions = stream::iter(garbage).map(delete);
            let mut deletions = deletions.buffer_unordered(IN_FLIGHT).boxed();
            while let Some(bytes) = deletions.try_next().await? {
                freed_bytes += bytes;
            }
        }
        Ok(freed_bytes)
    }
}
