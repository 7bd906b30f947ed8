//! Reads, writes and changes of size: claims and the disk's ranges, around their decisions.
//!
//! Invariant: a change keeps its claim until its writes have returned, so it runs in a task of its
//! own.

use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use hedgerow_env::mutants::{Mutant, active};

use super::chores::run_all;
use super::claims::{Sharing, WHOLE};
use super::decide::attributes;
use super::decide::contents::{self, Planned, Segment, Write, WritePlan, whole_blocks};
use super::decide::edit::{Decided, Edit};
use super::format::keys::ChunkId;
use super::format::rows::Outcome;
use super::holder::{Holder, LIVE, View};
use super::{
    Caller, Data, FileError, FileHandle, Reply, SetAttributes, Stability, Timestamp, Written,
};

/// Reads of the disk that one request has in flight, if holes cut it into many.
const READS_AT_ONCE: usize = 16;

/// A change of attributes.
pub(super) struct Setting {
    pub(super) caller: Caller,
    pub(super) file: FileHandle,
    pub(super) set: SetAttributes,
    pub(super) guard: Option<Timestamp>,
    /// The creation that has found the file, and whose outcome this change has.
    pub(super) creation: Option<Outcome>,
}

/// The positions of `range` in a buffer that begins at `start`.
fn within(start: u64, range: Range<u64>) -> Range<usize> {
    let position = |offset| usize::try_from(offset - start).expect("within one request");
    position(range.start)..position(range.end)
}

impl Holder {
    pub(super) async fn read(
        &self,
        view: &View,
        caller: &Caller,
        file: FileHandle,
        range: Range<u64>,
    ) -> Result<Data, FileError> {
        let _claim = match view.id {
            0 => Some(
                self.claims
                    .claim(file.inode, range.clone(), Sharing::Shared)
                    .await,
            ),
            _ => None,
        };
        let plan = self.decide(view, |edit| contents::plan_read(edit, caller, file, &range));
        let plan = plan.await?;
        Ok(Data {
            bytes: self.gather(view, &plan.range, &plan.segments).await?,
            is_end: plan.range.end == plan.attributes.size,
            attributes: plan.attributes,
        })
    }

    fn read_segment<'a>(&'a self, view: &'a View, segment: Segment) -> Reply<'a, Bytes> {
        match segment.is_sparse {
            true => self.reader(view).read_sparse(segment.addresses()),
            false => self.reader(view).read(segment.addresses()),
        }
    }

    /// The bytes of `range`, which are zeros outside `segments`.
    async fn gather(
        &self,
        view: &View,
        range: &Range<u64>,
        segments: &[Segment],
    ) -> Result<Bytes, FileError> {
        if let [one] = segments
            && one.offset <= range.start
            && range.end <= one.offset + one.bytes
        {
            let bytes = self.read_segment(view, *one).await?;
            return Ok(bytes.slice(within(one.offset, range.clone())));
        }
        let reads: Vec<_> = (segments.iter().map(|it| self.read_segment(view, *it))).collect();
        let parts: Vec<Bytes> = stream::iter(reads)
            .buffered(READS_AT_ONCE)
            .try_collect()
            .await?;
        let mut bytes = vec![0; within(range.start, range.clone()).end];
        for (segment, part) in segments.iter().zip(parts) {
            let end = segment.offset + segment.bytes;
            let common = segment.offset.max(range.start)..end.min(range.end);
            bytes[within(range.start, common.clone())]
                .copy_from_slice(&part[within(segment.offset, common)]);
        }
        Ok(bytes.into())
    }

    pub(super) async fn write(
        &self,
        caller: &Caller,
        file: FileHandle,
        (offset, data): (u64, &Bytes),
        stability: Stability,
    ) -> Decided<Written> {
        let range = offset..offset + data.len() as u64;
        let whole = whole_blocks(&range, *self.block_bytes.get().expect("it was admitted"));
        let mut claimed_from = whole.start;
        loop {
            let claim =
                (self.claims).claim(file.inode, claimed_from..whole.end, Sharing::Exclusive);
            let claim = claim.await;
            let write = Write {
                caller,
                file,
                range: range.clone(),
                claimed_from,
                ticket: claim.ticket,
                capacity_bytes: self.host.capacity_bytes(),
            };
            let planning = self.try_decide(LIVE, |edit| contents::plan_write(edit, &write));
            let plan = match planning.await.inspect_err(|_| self.unreserve(&write))? {
                Planned::Ready(plan) => plan,
                Planned::Claim(from) => {
                    claimed_from = from;
                    continue;
                }
            };
            let finish = |edit: &mut Edit| contents::finish_write(edit, &write, stability);
            let result = match self.store(&plan, &whole, (offset, data)).await {
                Ok(()) => self.try_decide(LIVE, finish).await,
                Err(error) => Err(error.into()),
            };
            if result.is_err() {
                self.abandon(&write).await?;
            }
            return result;
        }
    }

    fn unreserve(&self, write: &Write) {
        self.state().reservations.remove(&write.ticket);
    }

    /// Leaves what a failed write may have written to be swept.
    async fn abandon(&self, write: &Write<'_>) -> Result<(), FileError> {
        self.unreserve(write);
        {
            let state = &mut *self.state();
            let chunks = ChunkId::covering(write.file.inode, &write.range);
            (state.unswept).extend(chunks.filter(|id| state.open.contains_key(id)));
        }
        self.changed.notify_waiters();
        // If this fails the file is gone, or the ceiling in its row shows the change.
        let _either_way =
            (self.try_decide(LIVE, |edit| contents::fail_write(edit, write.file))).await;
        match self.has_ended() {
            true => Err(FileError::Unknown),
            false => Ok(()),
        }
    }

    /// Writes the `whole` blocks that `data` touches.
    async fn store(
        &self,
        plan: &WritePlan,
        whole: &Range<u64>,
        (offset, data): (u64, &Bytes),
    ) -> Result<(), FileError> {
        if plan.targets.is_empty() {
            return Ok(());
        }
        if let Some(tail) = plan.tail {
            self.zero_within(tail, plan.size..u64::MAX).await?;
        }
        let range = offset..offset + data.len() as u64;
        let mut blocks = data.clone();
        if range != *whole {
            let mut padded = Vec::from(self.gather(LIVE, whole, &plan.edges).await?);
            if !active(Mutant::FileTailNotZeroed) {
                let beyond = plan.size.clamp(whole.start, whole.end)..whole.end;
                padded[within(whole.start, beyond)].fill(0);
            }
            padded[within(whole.start, range)].copy_from_slice(data);
            blocks = padded.into();
        }
        let mut writes = Vec::new();
        for target in &plan.targets {
            let part = within(whole.start, target.offset..target.offset + target.bytes);
            writes.push(self.disk.write(target.address, blocks.slice(part)));
        }
        run_all(writes).await.map(drop)
    }

    /// Zeroes the bytes of one block that are in `range` of its file.
    pub(super) async fn zero_within(
        &self,
        block: Segment,
        range: Range<u64>,
    ) -> Result<(), FileError> {
        let bytes = self.read_segment(LIVE, block).await?;
        let common = range.start.max(block.offset)..range.end.min(block.offset + block.bytes);
        let common = within(block.offset, common);
        if bytes[common.clone()].iter().all(|byte| *byte == 0) {
            return Ok(());
        }
        let mut bytes = Vec::from(bytes);
        bytes[common].fill(0);
        self.disk.write(block.address, bytes.into()).await
    }

    pub(super) async fn set_attributes(&self, setting: &Setting) -> Decided<Outcome> {
        let Setting { caller, file, .. } = setting;
        let (file, change) = (*file, (&setting.set, setting.guard));
        let size = setting.set.size;
        let sharing = size.map_or(Sharing::Shared, |_| Sharing::Exclusive);
        let _claim = self.claims.claim(file.inode, WHOLE, sharing).await;
        if let Some(size) = size.filter(|size| *size > 0) {
            let finding = self.try_decide(LIVE, |edit| {
                if edit.state.replies.has(caller.request) {
                    return Ok(None);
                }
                let old = attributes::check_set(edit, caller, file, change)?.size;
                match size > old {
                    true => Ok(contents::tail(edit, file.inode, old)?.zip(Some(old))),
                    false => Ok(None),
                }
            });
            if let Some((tail, old)) = finding.await? {
                self.zero_within(tail, old..u64::MAX).await?;
            }
        }
        let set = |edit: &mut Edit| -> Decided<Outcome> {
            let mut outcome = attributes::set(edit, caller, file, change)?;
            if let Some(creation) = &setting.creation {
                outcome
                    .files
                    .splice(..1, creation.files[..2].iter().cloned());
            }
            Ok(outcome)
        };
        (self.try_decide(LIVE, |edit| edit.once(caller.request, set))).await
    }
}
