//! Preallocating blocks and punching holes.
//!
//! Invariant: a block joins a bitmap unwritten only if nothing is written at its address, so that it
//! reads as zeros.

use std::ops::Range;

use super::attributes::{WRITE, check_growth};
use super::contents::blocks_of;
use super::edit::{Decided, Edit};
use super::space;
use crate::files::format::keys::{ChunkId, Key};
use crate::files::format::rows::{Inode, Row};
use crate::files::{Caller, FileHandle};

/// The file, if `caller` may change its bytes up to `end` now.
pub(crate) fn check(
    edit: &mut Edit,
    caller: &Caller,
    file: FileHandle,
    end: u64,
) -> Decided<Inode> {
    let inode = edit.file(file)?;
    caller.check_contents(&inode, &[WRITE])?;
    edit.check_queue()?;
    if end > inode.size {
        check_growth(edit, file.inode)?;
    }
    Ok(inode)
}

fn store_modified(edit: &mut Edit, caller: &Caller, number: u64, mut inode: Inode) {
    if !caller.is_superuser() {
        inode.mode = caller.unprivileged_mode(&inode);
    }
    inode.verifier = None;
    edit.modify(&mut inode);
    edit.put_inode(number, &inode);
}

/// Gives addresses to the chunks of `range` that have none, and opens those.
pub(crate) fn open_missing(
    edit: &mut Edit,
    caller: &Caller,
    (file, range): (FileHandle, &Range<u64>),
) -> Decided<()> {
    check(edit, caller, file, range.end)?;
    space::check_open_chunks(edit)?;
    edit.want(ChunkId::covering(file.inode, range).map(Key::Chunk))?;
    for id in ChunkId::covering(file.inode, range) {
        if edit.chunk(id)?.is_none() {
            space::allocate(edit, id)?;
            space::open(edit, id);
        }
    }
    Ok(())
}

/// Gives the file all blocks of `range`, and grows it to its end. The caller has claimed the file,
/// and has zeroed its tail and the stray blocks of those chunks.
pub(crate) fn allocate(
    edit: &mut Edit,
    caller: &Caller,
    (file, range): (FileHandle, &Range<u64>),
    capacity_bytes: u64,
) -> Decided<()> {
    let before = check(edit, caller, file, range.end)?;
    let (mut inode, block_bytes) = (before.clone(), edit.state.format.block_bytes);
    edit.want(ChunkId::covering(file.inode, range).map(Key::Chunk))?;
    for id in ChunkId::covering(file.inode, range) {
        let mut chunk = match edit.chunk(id)? {
            Some(chunk) => chunk,
            None => space::allocate(edit, id)?,
        };
        let blocks = chunk.blocks.with(blocks_of(id, range, block_bytes));
        if blocks != chunk.blocks {
            inode.used_bytes += (blocks.count() - chunk.blocks.count()) * block_bytes;
            inode.set_preallocated();
            chunk.blocks = blocks;
            edit.put(Key::Chunk(id), Some(Row::Chunk(chunk)));
        }
    }
    let gained_bytes = inode.used_bytes - before.used_bytes;
    edit.check_space(gained_bytes, capacity_bytes)?;
    edit.changes.counters.data_bytes += gained_bytes;
    inode.size = inode.size.max(range.end);
    if inode != before {
        store_modified(edit, caller, file.inode, inode);
    }
    Ok(())
}

/// Takes the whole blocks of `range` out of `chunks`, and leaves them to be swept. The file gets new
/// times in any case. The caller has claimed the range.
pub(crate) fn punch(
    edit: &mut Edit,
    caller: &Caller,
    (file, range): (FileHandle, &Range<u64>),
    chunks: &[ChunkId],
) -> Decided<()> {
    let mut inode = check(edit, caller, file, 0)?;
    space::check_open_chunks(edit)?;
    let block_bytes = edit.state.format.block_bytes;
    edit.want(chunks.iter().copied().map(Key::Chunk))?;
    for &id in chunks {
        let Some(mut chunk) = edit.chunk(id)? else {
            continue;
        };
        let blocks = chunk.blocks.without(blocks_of(id, range, block_bytes));
        let freed_bytes = (chunk.blocks.count() - blocks.count()) * block_bytes;
        if freed_bytes > 0 {
            inode.used_bytes -= freed_bytes;
            edit.changes.counters.data_bytes -= freed_bytes;
            chunk.blocks = blocks;
            edit.put(Key::Chunk(id), Some(Row::Chunk(chunk)));
            space::open(edit, id);
            edit.changes.unswept.push(id);
        }
    }
    store_modified(edit, caller, file.inode, inode);
    Ok(())
}
