//! A holder's background work: trimming orphans, sweeping chunks, and retiring what was left
//! unused.
//!
//! Invariants: a block is zeroed only once its removal from the bitmap is durable, and under an
//! exclusive claim, so no read or write has it. Every step may be repeated by a later holder.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, join4};

use hedgerow_env::Knob;

use super::FileError;
use super::claims::{Sharing, WHOLE};
use super::decide::edit::Decided;
use super::decide::space;
use super::decide::state::Mark;
use super::format::keys::{ChunkId, Key};
use super::format::rows::Chunk;
use super::holder::{Holder, LIVE};
use super::life::BACKOFF;

/// An open chunk or a ceiling is retired once it has been unused for this long.
const UNUSED_FOR: Duration = Duration::from_secs(1);
/// How often that is checked, while there is any.
const RETIRE_EVERY: Duration = Duration::from_millis(500);
/// Chunks or files in one decision, which then has at most 130 rows and 100 KiB.
const DECIDED_AT_ONCE: usize = 64;
/// Orphans that are worked on at once.
const ORPHANS_AT_ONCE: usize = 16;
/// Chunks that are swept at once.
const SWEPT_AT_ONCE: usize = 64;
/// Ranges of one chunk that are zeroed at once.
const ZEROED_AT_ONCE: usize = 8;
/// How long files stay that an earlier holder kept open: twice the usual grace period of NFSv4.
const KEPT_FOR: Duration = Duration::from_mins(3);

/// Runs all of `jobs` to their ends, also after an error, so that none is left with an open
/// outcome.
pub(super) async fn run_all<T, E>(
    jobs: Vec<impl Future<Output = Result<T, E>>>,
) -> Result<Vec<T>, E> {
    join_all(jobs).await.into_iter().collect()
}

impl Holder {
    pub(super) async fn do_chores(self: &Arc<Self>) {
        let (trimming, sweeping) = (self.keep_trimming(), self.keep_sweeping());
        join4(
            trimming,
            sweeping,
            self.keep_retiring(),
            self.end_inherited_holds(),
        )
        .await;
    }

    async fn end_inherited_holds(&self) {
        let inherited = std::mem::take(&mut self.state().inherited_holds);
        if !inherited.is_empty() {
            self.env.sleep(KEPT_FOR).await;
            inherited
                .into_iter()
                .for_each(|number| self.release(number));
        }
    }

    /// Ends one hold on a file.
    pub(super) fn release(&self, number: u64) {
        let is_due = self.state().release(number);
        if is_due {
            self.changed.notify_waiters();
        }
    }

    async fn keep_trimming(self: &Arc<Self>) {
        let (mut backoff, mut last) = (BACKOFF, None);
        loop {
            (self.wait_until(|| self.state().due_orphans().next().is_some())).await;
            let due = next_turn(
                self.state().due_orphans(),
                &mut last,
                Knob::FileChores.of(ORPHANS_AT_ONCE),
            );
            let jobs = due.into_iter().map(|number| self.trim(number)).collect();
            let trimming = async { run_all(jobs).await.map(drop) };
            if !self.round("truncate a file", &mut backoff, trimming).await {
                return;
            }
        }
    }

    /// Takes one bounded step with an orphan.
    async fn trim(&self, number: u64) -> Result<(), FileError> {
        let next = self.decide(LIVE, |edit| space::next_trimming(edit, number));
        let Some(trimming) = next.await? else {
            return Ok(());
        };
        let from = Key::Chunk(trimming.from);
        let mut chunks = Vec::new();
        for (key, _) in self
            .scan_inode(LIVE, from, Knob::FileChores.of(DECIDED_AT_ONCE) + 1)
            .await?
        {
            if let Key::Chunk(id) = key {
                chunks.push(id);
            }
        }
        let next = chunks
            .get(Knob::FileChores.of(DECIDED_AT_ONCE))
            .map(|id| id.index);
        chunks.truncate(Knob::FileChores.of(DECIDED_AT_ONCE));
        (self.decide(LIVE, |edit| space::trim_page(edit, trimming, &chunks, next))).await
    }

    async fn keep_sweeping(self: &Arc<Self>) {
        let (mut backoff, mut last) = (BACKOFF, None);
        loop {
            self.wait_until(|| !self.state().unswept.is_empty()).await;
            let due = next_turn(
                self.state().unswept.iter().copied(),
                &mut last,
                Knob::FileChores.of(SWEPT_AT_ONCE),
            );
            let sweep = |id| self.patiently(move || self.sweep(id));
            let jobs = due.into_iter().map(sweep).collect();
            let sweeping = async { run_all(jobs).await.map(drop) };
            if !self.round("free space", &mut backoff, sweeping).await {
                return;
            }
        }
    }

    /// Zeroes the written blocks of a claimed chunk that its bitmap lacks. Returns that chunk.
    pub(super) async fn zero_strays(&self, id: ChunkId) -> Decided<Option<Chunk>> {
        let chunk = self.try_decide(LIVE, |edit| edit.chunk(id)).await?;
        if let Some(chunk) = &chunk {
            let written = self.disk.written(chunk.address..chunk.address + id.bytes());
            let written = written.await?;
            let block_bytes = self.state().format.block_bytes;
            let (stray, freed_bytes) = stray_ranges(chunk, id.bytes(), block_bytes, &written);
            for some in stray.chunks(ZEROED_AT_ONCE) {
                let jobs = some.iter().map(|range| self.disk.clear(range.clone()));
                run_all(jobs.collect()).await?;
            }
            self.state().metrics.freed_bytes += freed_bytes;
        }
        Ok(chunk)
    }

    /// Frees the stray blocks of a chunk, and closes it.
    async fn sweep(&self, id: ChunkId) -> Decided<()> {
        let claim = self.claims.claim(id.inode, id.range(), Sharing::Exclusive);
        let _claim = claim.await;
        let chunk = self.zero_strays(id).await?;
        // A removal needs no claim, so it may have taken more blocks away meanwhile.
        let closing = self.try_decide(LIVE, |edit| match edit.chunk(id)? == chunk {
            true => space::close(edit, id),
            false => Ok(()),
        });
        closing.await
    }

    async fn keep_retiring(self: &Arc<Self>) {
        let mut backoff = BACKOFF;
        let has_work = || {
            let state = self.state();
            !state.open.is_empty() || !state.overwriting.is_empty()
        };
        loop {
            self.wait_until(has_work).await;
            self.env.sleep(RETIRE_EVERY).await;
            let retiring = self.retire(UNUSED_FOR);
            if !self.round("close its chunks", &mut backoff, retiring).await {
                return;
            }
        }
    }

    /// Closes the chunks, and stores the exact times of the files, that have been unused for
    /// `idle`.
    pub(super) async fn retire(&self, idle: Duration) -> Result<(), FileError> {
        let (chunks, files) = self.unused(idle);
        for some in chunks.chunks(Knob::FileChores.of(DECIDED_AT_ONCE)) {
            self.patiently(|| self.retire_some(some, &[], idle)).await?;
        }
        for some in files.chunks(Knob::FileChores.of(DECIDED_AT_ONCE)) {
            self.patiently(|| self.retire_some(&[], some, idle)).await?;
        }
        Ok(())
    }

    fn unused(&self, idle: Duration) -> (Vec<ChunkId>, Vec<u64>) {
        let (state, now) = (self.state(), self.env.now());
        let is_idle = |mark: &Mark| mark.used + idle <= now;
        let chunks = state.open.iter().filter(|(_, mark)| is_idle(mark));
        let files = state.overwriting.iter().filter(|(_, it)| is_idle(&it.mark));
        (
            chunks.map(|(id, _)| *id).collect(),
            files.map(|(number, _)| *number).collect(),
        )
    }

    async fn retire_some(&self, chunks: &[ChunkId], files: &[u64], idle: Duration) -> Decided<()> {
        let (mut claims, mut chunks, mut files) = (Vec::new(), chunks.to_vec(), files.to_vec());
        let mut is_quiet = |inode, range| {
            let claim = self.claims.try_share(inode, range);
            claim.map(|claim| claims.push(claim)).is_some()
        };
        chunks.retain(|id| is_quiet(id.inode, id.range()));
        files.retain(|number| is_quiet(*number, WHOLE));
        (self.try_decide(LIVE, |edit| space::retire(edit, &chunks, &files, idle))).await
    }
}

/// Up to `count` of the ascending `items` after `last`, so that one that keeps failing starves no
/// other.
fn next_turn<T: Copy + Ord>(
    items: impl Iterator<Item = T>,
    last: &mut Option<T>,
    count: usize,
) -> Vec<T> {
    let turn: Vec<T> = items
        .filter(|item| Some(*item) > *last)
        .take(count)
        .collect();
    *last = turn.get(count - 1).copied();
    turn
}

/// One range for each gap of the chunk's bitmap that has `written` bytes, and how many those are.
fn stray_ranges(
    chunk: &Chunk,
    chunk_bytes: u64,
    block_bytes: u64,
    written: &[Range<u64>],
) -> (Vec<Range<u64>>, u64) {
    let (mut stray, mut bytes) = (Vec::new(), 0);
    for gap in chunk.blocks.runs(0..chunk_bytes / block_bytes, false) {
        let gap = chunk.address + gap.start * block_bytes..chunk.address + gap.end * block_bytes;
        let from = written.partition_point(|range| range.end <= gap.start);
        let to = written.partition_point(|range| range.start < gap.end);
        if from < to {
            stray.push(written[from].start.max(gap.start)..written[to - 1].end.min(gap.end));
            let within = |it: &Range<u64>| it.end.min(gap.end) - it.start.max(gap.start);
            bytes += written[from..to].iter().map(within).sum::<u64>();
        }
    }
    (stray, bytes)
}
