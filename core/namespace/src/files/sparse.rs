//! Preallocation, holes and the search for them: claims, scans and the disk's ranges, around the
//! decisions.
//!
//! Invariant: a large range is done in bounded steps, each of which leaves a consistent file.

use std::ops::Range;

use hedgerow_env::mutants::{Mutant, active};

use super::claims::{Sharing, WHOLE};
use super::decide::attributes::{EXECUTE, READ};
use super::decide::contents::{self, blocks_of};
use super::decide::edit::{Decided, Edit};
use super::decide::sparse;
use super::format::keys::{ChunkId, Key};
use super::format::rows::Row;
use super::holder::{Holder, LIVE, View};
use super::{Caller, FileError, FileHandle, Seek};

/// Chunks in one transaction, which then has at most 130 rows and 110 KiB.
const CHANGED_AT_ONCE: usize = 64;
/// Chunks in one scan of a search.
const SCANNED_AT_ONCE: usize = 256;

impl Holder {
    fn file_block_bytes(&self) -> u64 {
        *self.block_bytes.get().expect("it was admitted")
    }

    pub(super) async fn allocate(
        &self,
        caller: &Caller,
        file: FileHandle,
        mut range: Range<u64>,
    ) -> Result<(), FileError> {
        // What cannot fit is refused before it takes all that is free.
        let capacity_bytes = self.host.capacity_bytes();
        let checking = self.decide(LIVE, |edit| {
            let used_bytes = sparse::check(edit, caller, file, 0)?.used_bytes;
            let least_bytes = (range.end - range.start).saturating_sub(used_bytes);
            edit.check_space(least_bytes, capacity_bytes)
        });
        checking.await?;
        while !range.is_empty() {
            let next = ChunkId::covering(file.inode, &range).nth(CHANGED_AT_ONCE);
            let part = range.start..next.map_or(range.end, |id| id.range().start);
            (self.patiently(|| self.allocate_part(caller, file, &part))).await?;
            range.start = part.end;
        }
        Ok(())
    }

    async fn allocate_part(
        &self,
        caller: &Caller,
        file: FileHandle,
        range: &Range<u64>,
    ) -> Decided<()> {
        let _claim = self
            .claims
            .claim(file.inode, WHOLE, Sharing::Exclusive)
            .await;
        let finding = self.try_decide(LIVE, |edit| {
            let size = sparse::check(edit, caller, file, range.end)?.size;
            let tail = contents::tail(edit, file.inode, size)?;
            Ok(tail.filter(|_| range.end > size).zip(Some(size)))
        });
        if let Some((tail, size)) = finding.await? {
            self.zero_within(tail, size..u64::MAX).await?;
        }
        // Also in new chunks: a recovery puts back the data of files whose rows were lost, at
        // addresses that the share then hands out again.
        let opening = |edit: &mut Edit| sparse::open_missing(edit, caller, (file, range));
        self.try_decide(LIVE, opening).await?;
        for id in ChunkId::covering(file.inode, range) {
            if !active(Mutant::PreallocationKeepsStrays) || self.state().unswept.contains(&id) {
                self.zero_strays(id).await?;
            }
        }
        let capacity_bytes = self.host.capacity_bytes();
        let allocate =
            |edit: &mut Edit| sparse::allocate(edit, caller, (file, range), capacity_bytes);
        self.try_decide(LIVE, allocate).await
    }

    pub(super) async fn deallocate(
        &self,
        caller: &Caller,
        file: FileHandle,
        mut range: Range<u64>,
    ) -> Result<(), FileError> {
        while !range.is_empty() {
            range.start = (self.patiently(|| self.deallocate_part(caller, file, &range))).await?;
        }
        Ok(())
    }

    /// Returns where the next part begins.
    async fn deallocate_part(
        &self,
        caller: &Caller,
        file: FileHandle,
        asked: &Range<u64>,
    ) -> Decided<u64> {
        let (block_bytes, number) = (self.file_block_bytes(), file.inode);
        let claimed = contents::whole_blocks(asked, block_bytes);
        let _claim = self.claims.claim(number, claimed, Sharing::Exclusive).await;
        // This waits for the rows of earlier writes, so the scan below finds their chunks.
        let checking = self.try_decide(LIVE, |edit| sparse::check(edit, caller, file, 0));
        let size = checking.await?.size;
        if asked.start >= size {
            return Ok(asked.end);
        }
        let end = match asked.end < size {
            true => asked.end,
            false => size.next_multiple_of(block_bytes),
        };
        let inner = asked.start.next_multiple_of(block_bytes)..end - end % block_bytes;
        let from = Key::Chunk(ChunkId::at(number, inner.start));
        let mut chunks = Vec::new();
        for (key, _) in self.scan_inode(LIVE, from, CHANGED_AT_ONCE + 1).await? {
            match key {
                Key::Chunk(id) if id.range().start.max(inner.start) < inner.end => chunks.push(id),
                _ => {}
            }
        }
        let next = chunks.get(CHANGED_AT_ONCE).map(|id| id.range().start);
        chunks.truncate(CHANGED_AT_ONCE);
        // New times are durable before any byte changes.
        let punch = |edit: &mut Edit| sparse::punch(edit, caller, (file, &inner), &chunks);
        self.try_decide(LIVE, punch).await?;
        let last = next.is_none().then_some(end);
        for edge in [asked.start].into_iter().chain(last) {
            if !edge.is_multiple_of(block_bytes)
                && let Some(block) =
                    (self.try_decide(LIVE, |edit| contents::block_at(edit, number, edge))).await?
            {
                self.zero_within(block, asked.start..end).await?;
            }
        }
        Ok(next.unwrap_or(asked.end))
    }

    pub(super) async fn seek(
        &self,
        view: &View,
        caller: &Caller,
        (file, mut offset): (FileHandle, u64),
        wanted: Seek,
    ) -> Result<Option<u64>, FileError> {
        let finding = self.decide(view, |edit| {
            let inode = edit.file(file)?;
            caller.check_contents(&inode, &[READ, EXECUTE])?;
            Ok((inode.size, edit.format()?.block_bytes))
        });
        let (size, block_bytes) = finding.await?;
        if offset >= size {
            return Ok(None);
        }
        let (wants_data, mut is_found) = (wanted == Seek::Data, false);
        while !is_found && offset < size {
            let from = Key::Chunk(ChunkId::at(file.inode, offset));
            let rows = self.scan_inode(view, from, SCANNED_AT_ONCE).await?;
            let is_last_page = rows.len() < SCANNED_AT_ONCE;
            for row in rows {
                let (Key::Chunk(id), Row::Chunk(chunk)) = row else {
                    continue;
                };
                let Range { start, end } = id.range();
                is_found = !wants_data && start > offset;
                if !is_found {
                    let blocks = blocks_of(id, &(offset..end), block_bytes);
                    let runs = chunk.blocks.runs(blocks, wants_data);
                    let first = runs.first().map(|run| start + run.start * block_bytes);
                    (is_found, offset) = (first.is_some(), first.unwrap_or(end).max(offset));
                }
                if is_found {
                    break;
                }
            }
            if is_last_page {
                break;
            }
        }
        Ok(match wanted {
            Seek::Data => Some(offset).filter(|offset| is_found && *offset < size),
            Seek::Hole => Some(offset.min(size)),
        })
    }
}
