//! How files get chunks and give blocks back.
//!
//! Invariants: a written block is in its chunk's bitmap, or the chunk is open. A chunk without
//! blocks is open. A file has blocks beyond its size only while its orphan row says from where to
//! trim.

use std::time::Duration;

use hedgerow_env::Knob;
use hedgerow_env::mutants::{Mutant, active};

use super::edit::{Decided, Edit, Stop, ensure};
use super::state::Mark;
use crate::files::format::blocks::Blocks;
use crate::files::format::keys::{CHUNK_BYTES_MIN, ChunkId, Key};
use crate::files::format::rows::{Chunk, Inode, Orphan, Row};
use crate::files::{FileError, FileKind};

/// Open chunks of a share, beyond which work that opens more waits. A new holder reads and sweeps
/// them all.
const OPEN_CHUNKS_MAX: usize = 16_384;
/// Chunks that a truncation or removal trims in its own transaction: those of 224 MiB.
const TRIMMED_AT_ONCE: usize = 16;

/// Holds work back that would open chunks, while too many are open.
pub(super) fn check_open_chunks(edit: &Edit) -> Decided<()> {
    match edit.state.open.len() < Knob::OpenChunks.of(OPEN_CHUNKS_MAX) {
        true => Ok(()),
        false => Err(Stop::Blocked("too much space is waiting to be freed")),
    }
}

/// Gives a chunk addresses that no other has had.
pub(super) fn allocate(edit: &mut Edit, id: ChunkId) -> Decided<Chunk> {
    let (addresses, counters) = (&edit.state.addresses, &mut edit.changes.counters);
    let address = (counters.next_address.max(addresses.start)).next_multiple_of(CHUNK_BYTES_MIN);
    counters.next_address = address + id.bytes();
    ensure(counters.next_address <= addresses.end, FileError::NoSpace)?;
    let blocks = Blocks::default();
    let chunk = Chunk { address, blocks };
    edit.put(Key::Chunk(id), Some(Row::Chunk(chunk.clone())));
    Ok(chunk)
}

/// Makes the decision wait until the chunk is durably open.
pub(super) fn open(edit: &mut Edit, id: ChunkId) {
    let batch = edit.state.open.get(&id).and_then(|mark| mark.batch);
    match batch {
        Some(batch) => edit.see(batch),
        None => edit.put(Key::Open(id), Some(Row::Open)),
    }
    let used = edit.moment.now;
    edit.changes.open.insert(id, Some(Mark { batch, used }));
}

/// Saves the first write of a new file a transaction.
pub(super) fn open_first_chunk(edit: &mut Edit, inode: u64) -> Decided<()> {
    if edit.state.open.len() < Knob::OpenChunks.of(OPEN_CHUNKS_MAX) / 2 {
        let id = ChunkId { inode, index: 0 };
        allocate(edit, id)?;
        open(edit, id);
    }
    Ok(())
}

/// Sets a file's size, and takes the blocks beyond it away, now or later.
pub(super) fn resize(edit: &mut Edit, number: u64, inode: &mut Inode, size: u64) -> Decided<()> {
    let cut = size..std::mem::replace(&mut inode.size, size);
    if cut.is_empty() || inode.used_bytes == 0 {
        return Ok(());
    }
    let chunks: Vec<_> = ChunkId::covering(number, &cut)
        .take(Knob::TrimmedChunks.of(TRIMMED_AT_ONCE) + 1)
        .collect();
    let orphan = edit.orphan(number);
    if chunks.len() <= Knob::TrimmedChunks.of(TRIMMED_AT_ONCE)
        && orphan.trim_from.is_none()
        && check_open_chunks(edit).is_ok()
    {
        return trim(edit, inode, &chunks);
    }
    let trim_from = Some(chunks[0].index);
    edit.put_orphan(
        number,
        Orphan {
            trim_from,
            ..orphan
        },
    );
    Ok(())
}

/// Takes the blocks beyond the file's size out of `chunks`, and leaves them to be swept.
fn trim(edit: &mut Edit, inode: &mut Inode, chunks: &[ChunkId]) -> Decided<()> {
    edit.want(chunks.iter().copied().map(Key::Chunk))?;
    let block_bytes = edit.state.format.block_bytes;
    for &id in chunks {
        let Some(chunk) = edit.chunk(id)? else {
            continue;
        };
        let kept = inode.size.saturating_sub(id.range().start).min(id.bytes());
        let blocks = chunk.blocks.below(kept.div_ceil(block_bytes));
        let freed = (chunk.blocks.count() - blocks.count()) * block_bytes;
        if freed == 0 {
            continue;
        }
        inode.used_bytes -= freed;
        edit.changes.counters.data_bytes -= freed;
        edit.put(Key::Chunk(id), Some(Row::Chunk(Chunk { blocks, ..chunk })));
        open(edit, id);
        if inode.links > 0 || !active(Mutant::RemovedFileLeaks) {
            edit.changes.unswept.push(id);
        }
    }
    Ok(())
}

/// Stores a file that has no name: it is kept while it is open, and then emptied and deleted.
pub(super) fn release(edit: &mut Edit, number: u64, mut inode: Inode) -> Decided<()> {
    let is_kept = edit.state.holds.contains_key(&number);
    let orphan = edit.orphan(number);
    edit.put_orphan(number, Orphan { is_kept, ..orphan });
    if !is_kept && inode.kind == FileKind::Regular {
        resize(edit, number, &mut inode, 0)?;
    }
    store(edit, number, &inode);
    Ok(())
}

/// Stores an inode, or deletes it if it has neither a name nor an orphan row.
fn store(edit: &mut Edit, number: u64, inode: &Inode) {
    if inode.links > 0 || edit.orphan(number) != Orphan::default() {
        return edit.put_inode(number, inode);
    }
    if inode.kind == FileKind::Symlink {
        edit.changes.counters.data_bytes -= inode.used_bytes;
        edit.put(Key::Target(number), None);
    }
    edit.delete_inode(number, inode);
}

/// Where the trimming of a file goes on, and for which size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Trimming {
    pub(crate) from: ChunkId,
    size: u64,
}

/// Releases an orphan that is open no more, and tells what is left to trim. The chunks from there
/// on gain no blocks beyond the size, so a scan after this decision finds all that have any.
pub(crate) fn next_trimming(edit: &mut Edit, number: u64) -> Decided<Option<Trimming>> {
    if edit.orphan(number).is_kept && !edit.state.holds.contains_key(&number) {
        let inode = edit.inode(number)?;
        release(edit, number, inode)?;
    }
    let Some(index) = edit.orphan(number).trim_from else {
        return Ok(None);
    };
    let (inode, size) = (number, edit.inode(number)?.size);
    let from = ChunkId { inode, index };
    Ok(Some(Trimming { from, size }))
}

/// Trims the `chunks` that a scan has found. `next` is where it goes on, unless it has ended.
pub(crate) fn trim_page(
    edit: &mut Edit,
    trimming: Trimming,
    chunks: &[ChunkId],
    next: Option<u32>,
) -> Decided<()> {
    check_open_chunks(edit)?;
    let number = trimming.from.inode;
    if next_trimming(edit, number)? != Some(trimming) {
        return Ok(());
    }
    let (mut inode, mut orphan) = (edit.inode(number)?, edit.orphan(number));
    trim(edit, &mut inode, chunks)?;
    orphan.trim_from = next;
    edit.put_orphan(number, orphan);
    store(edit, number, &inode);
    Ok(())
}

/// Closes a chunk that has no written block but those of its bitmap. No write to it may be under
/// way.
pub(crate) fn close(edit: &mut Edit, id: ChunkId) -> Decided<()> {
    if edit.chunk(id)?.is_some_and(|chunk| chunk.blocks.is_empty()) {
        edit.put(Key::Chunk(id), None);
    }
    edit.put(Key::Open(id), None);
    edit.changes.open.insert(id, None);
    Ok(())
}

/// Closes those of `chunks` and stores the exact times of those of `files` that have been unused
/// for `idle`. No write to any of them may be under way.
pub(crate) fn retire(
    edit: &mut Edit,
    chunks: &[ChunkId],
    files: &[u64],
    idle: Duration,
) -> Decided<()> {
    edit.check_queue()?;
    edit.want(chunks.iter().copied().map(Key::Chunk))?;
    edit.want(files.iter().copied().map(Key::Inode))?;
    let (state, now) = (edit.state, edit.moment.now);
    let is_idle = |mark: &Mark| mark.used + idle <= now;
    for id in chunks {
        if state.open.get(id).is_some_and(is_idle) && !state.unswept.contains(id) {
            close(edit, *id)?;
        }
    }
    for number in files {
        if (state.overwriting.get(number)).is_some_and(|it| is_idle(&it.mark)) {
            let inode = edit.inode(*number)?;
            edit.put_exact_inode(*number, &inode);
        }
    }
    edit.changes.is_lazy = true;
    Ok(())
}
