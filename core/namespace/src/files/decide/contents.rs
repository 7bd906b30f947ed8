//! Where a read or a write of a regular file goes on the disk, and what a write changes in the
//! rows.
//!
//! Invariants: a block joins its chunk's bitmap only after it was written whole. The bytes of the
//! last block beyond the size are arbitrary, so they are zeroed before the file grows.

use std::ops::Range;

use hedgerow_env::mutants::{Mutant, active};

use super::attributes::{EXECUTE, READ, WRITE, check_growth};
use super::edit::{Decided, Edit};
use super::space;
use crate::files::format::keys::{ChunkId, Key};
use crate::files::format::rows::{Chunk, Inode, Row};
use crate::files::{Attributes, Caller, Changed, FileError, FileHandle, Stability, Written};

/// Whole blocks that follow each other both in the file and on the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Segment {
    pub(crate) offset: u64,
    pub(crate) address: u64,
    pub(crate) bytes: u64,
    /// Its file is preallocated, so some may never have been written.
    pub(crate) is_sparse: bool,
}

impl Segment {
    pub(crate) fn addresses(self) -> Range<u64> {
        self.address..self.address + self.bytes
    }
}

/// `range` widened to whole blocks.
pub(crate) fn whole_blocks(range: &Range<u64>, block_bytes: u64) -> Range<u64> {
    range.start - range.start % block_bytes..range.end.next_multiple_of(block_bytes)
}

/// The blocks of chunk `id` that `range` touches.
pub(crate) fn blocks_of(id: ChunkId, range: &Range<u64>, block_bytes: u64) -> Range<u64> {
    let Range { start, end } = id.range();
    let within = range.start.max(start) - start..range.end.min(end) - start;
    within.start / block_bytes..within.end.div_ceil(block_bytes)
}

fn append(segments: &mut Vec<Segment>, at: (ChunkId, &Chunk), run: Range<u64>, block_bytes: u64) {
    let new = Segment {
        offset: at.0.range().start + run.start * block_bytes,
        address: at.1.address + run.start * block_bytes,
        bytes: (run.end - run.start) * block_bytes,
        is_sparse: false,
    };
    match segments.last_mut() {
        Some(last)
            if (last.offset + last.bytes, last.addresses().end) == (new.offset, new.address) =>
        {
            last.bytes += new.bytes;
        }
        _ => segments.push(new),
    }
}

/// The file's blocks that `range` touches, without its holes.
fn segments(edit: &mut Edit, number: u64, range: &Range<u64>) -> Decided<Vec<Segment>> {
    edit.want(ChunkId::covering(number, range).map(Key::Chunk))?;
    let (block_bytes, mut segments) = (edit.format()?.block_bytes, Vec::new());
    for id in ChunkId::covering(number, range) {
        if let Some(chunk) = edit.chunk(id)? {
            for run in chunk.blocks.runs(blocks_of(id, range, block_bytes), true) {
                append(&mut segments, (id, &chunk), run, block_bytes);
            }
        }
    }
    if !segments.is_empty() && edit.inode(number)?.is_preallocated() {
        segments.iter_mut().for_each(|it| it.is_sparse = true);
    }
    Ok(segments)
}

/// The file's block that has the byte at `offset`, unless it is a hole.
pub(crate) fn block_at(edit: &mut Edit, number: u64, offset: u64) -> Decided<Option<Segment>> {
    Ok(segments(edit, number, &(offset..offset + 1))?.pop())
}

/// The file's last block, if it has bytes beyond the size.
pub(crate) fn tail(edit: &mut Edit, number: u64, size: u64) -> Decided<Option<Segment>> {
    if size.is_multiple_of(edit.state.format.block_bytes) || active(Mutant::FileTailNotZeroed) {
        return Ok(None);
    }
    block_at(edit, number, size)
}

pub(crate) struct ReadPlan {
    /// What was asked for, up to the size.
    pub(crate) range: Range<u64>,
    pub(crate) segments: Vec<Segment>,
    pub(crate) attributes: Attributes,
}

pub(crate) fn plan_read(
    edit: &mut Edit,
    caller: &Caller,
    file: FileHandle,
    range: &Range<u64>,
) -> Decided<ReadPlan> {
    let inode = edit.file(file)?;
    // A client cannot execute a file without reading it.
    caller.check_contents(&inode, &[READ, EXECUTE])?;
    let range = range.start.min(inode.size)..range.end.min(inode.size);
    Ok(ReadPlan {
        segments: segments(edit, file.inode, &range)?,
        range,
        attributes: inode.attributes(file, file.inode),
    })
}

/// One attempt at a write.
pub(crate) struct Write<'a> {
    pub(crate) caller: &'a Caller,
    pub(crate) file: FileHandle,
    pub(crate) range: Range<u64>,
    /// Its exclusive claim goes from here to the end of the range's last block.
    pub(crate) claimed_from: u64,
    pub(crate) ticket: u64,
    pub(crate) capacity_bytes: u64,
}

pub(crate) enum Planned {
    Ready(WritePlan),
    /// Claim the file from this offset on, and plan again.
    Claim(u64),
}

#[derive(Default)]
pub(crate) struct WritePlan {
    pub(crate) size: u64,
    /// An earlier block, which is first to be zeroed beyond the size.
    pub(crate) tail: Option<Segment>,
    /// The blocks of which some bytes stay.
    pub(crate) edges: Vec<Segment>,
    /// Where the range's blocks go.
    pub(crate) targets: Vec<Segment>,
}

/// Checks a write and reserves its space. Once this decision is durable, a crash during the write
/// leaks nothing, and leaves no changed bytes under unchanged times.
pub(crate) fn plan_write(edit: &mut Edit, write: &Write) -> Decided<Planned> {
    let (number, range) = (write.file.inode, &write.range);
    let block_bytes = edit.state.format.block_bytes;
    let mut inode = edit.file(write.file)?;
    write.caller.check_contents(&inode, &[WRITE])?;
    let (mut plan, whole) = (WritePlan::default(), whole_blocks(range, block_bytes));
    if range.is_empty() {
        return Ok(Planned::Ready(plan));
    }
    edit.check_queue()?;
    plan.size = inode.size;
    if range.end > inode.size {
        check_growth(edit, number)?;
    }
    if whole.start > inode.size {
        plan.tail = tail(edit, number, inode.size)?;
    }
    if let Some(tail) = plan.tail.filter(|tail| tail.offset < write.claimed_from) {
        return Ok(Planned::Claim(tail.offset));
    }
    let old = segments(edit, number, range)?;
    if range.start > whole.start {
        plan.edges.extend(block_at(edit, number, range.start)?);
    }
    if range.end < whole.end.min(inode.size) {
        plan.edges.extend(block_at(edit, number, range.end)?);
        plan.edges.dedup();
    }
    let new_bytes = whole.end - whole.start - old.iter().map(|it| it.bytes).sum::<u64>();
    edit.check_space(new_bytes, write.capacity_bytes)?;
    edit.changes.reservation = Some((write.ticket, new_bytes));
    let to_open;
    (plan.targets, to_open) = place(edit, number, range)?;
    // Earlier writes need not be durable yet, and a truncation keeps its claim until it is.
    edit.changes.seen = 0;
    to_open.into_iter().for_each(|id| space::open(edit, id));
    drop_privilege(edit, write, &mut inode);
    if !old.is_empty() && range.start < inode.size {
        edit.begin_overwrite(number, &inode);
    }
    Ok(Planned::Ready(plan))
}

/// Where the blocks of `range` go, and the chunks that gain blocks.
fn place(
    edit: &mut Edit,
    number: u64,
    range: &Range<u64>,
) -> Decided<(Vec<Segment>, Vec<ChunkId>)> {
    let block_bytes = edit.state.format.block_bytes;
    let (mut targets, mut gaining) = (Vec::new(), Vec::new());
    for id in ChunkId::covering(number, range) {
        let chunk = match edit.chunk(id)? {
            Some(chunk) => chunk,
            None => space::allocate(edit, id)?,
        };
        let blocks = blocks_of(id, range, block_bytes);
        if !blocks.clone().all(|block| chunk.blocks.contains(block)) {
            if !edit.state.open.contains_key(&id) {
                space::check_open_chunks(edit)?;
            }
            gaining.push(id);
        }
        append(&mut targets, (id, &chunk), blocks, block_bytes);
    }
    Ok((targets, gaining))
}

/// Clears the set-ID bits before any byte changes.
fn drop_privilege(edit: &mut Edit, write: &Write, inode: &mut Inode) {
    let mode = match write.caller.is_superuser() {
        true => inode.mode,
        false => write.caller.unprivileged_mode(inode),
    };
    if mode != inode.mode {
        inode.mode = mode;
        edit.touch(inode);
        edit.put_inode(write.file.inode, inode);
    }
}

/// Gives the file the blocks that have been written, and new times.
pub(crate) fn finish_write(edit: &mut Edit, write: &Write, wanted: Stability) -> Decided<Written> {
    let (file, range) = (write.file, &write.range);
    let block_bytes = edit.state.format.block_bytes;
    let before = edit.file(file)?;
    let mut inode = before.clone();
    edit.want(ChunkId::covering(file.inode, range).map(Key::Chunk))?;
    for id in ChunkId::covering(file.inode, range) {
        let missing = || FileError::Damaged(format!("inode {} lacks a chunk", id.inode));
        let mut chunk = edit.chunk(id)?.ok_or_else(missing)?;
        let blocks = blocks_of(id, range, block_bytes);
        let new = blocks
            .clone()
            .filter(|it| !chunk.blocks.contains(*it))
            .count() as u64;
        if new > 0 {
            inode.used_bytes += new * block_bytes;
            edit.changes.counters.data_bytes += new * block_bytes;
            chunk.blocks = chunk.blocks.with(blocks);
            edit.put(Key::Chunk(id), Some(Row::Chunk(chunk)));
        }
    }
    if !range.is_empty() {
        (inode.size, inode.verifier) = (inode.size.max(range.end), None);
        let changes_only_times = inode == before;
        edit.modify(&mut inode);
        match changes_only_times {
            true => edit.put_times(file.inode, &inode),
            false => edit.put_inode(file.inode, &inode),
        }
    }
    edit.changes.reservation = Some((write.ticket, 0));
    let is_unstable = wanted == Stability::Unstable && edit.is_pending();
    edit.changes.is_lazy = is_unstable || active(Mutant::FileSizeNotCommitted);
    Ok(Written {
        file: Changed {
            before: before.attributes(file, file.inode),
            after: inode.attributes(file, file.inode),
        },
        stability: if is_unstable {
            wanted
        } else {
            Stability::Stable
        },
    })
}

/// Gives the file new times after a write that has failed, perhaps in part.
pub(crate) fn fail_write(edit: &mut Edit, file: FileHandle) -> Decided<()> {
    let mut inode = edit.file(file)?;
    edit.modify(&mut inode);
    edit.put_times(file.inode, &inode);
    Ok(())
}
