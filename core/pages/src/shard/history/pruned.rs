//! The gaps that a shard has begun to prune, from feature level 25 on. They tell a recovery which
//! snapshots of an outdated root have lost their rows, and a join (`crate::shard::join`) where no snapshot lies.
//!
//! Invariant: a gap replaces those that begin within it, so a disk has about one for each snapshot.

use hedgerow_env::{VirtualDiskId, WriterId};
use hedgerow_protocol::{LEVEL_SAFE_DEFAULTS, WriterGap};

use crate::fields::{Put, Take, after_prefix};
use crate::shard::apply::Apply;
use crate::shard::{keys, tables};
use crate::state::{StateError, View};

fn prefix(disk: VirtualDiskId) -> Put {
    Put::new(keys::PRUNED).u64(disk.0)
}

fn decode(key: &[u8], value: &[u8]) -> Result<(VirtualDiskId, WriterGap), StateError> {
    let mut take = Take::new(&key[1..], "pruned gap's key");
    let (disk, previous) = (VirtualDiskId(take.u64()?), WriterId(take.u64()?));
    let next = WriterId(Take::new(value, "pruned gap").u64()?);
    Ok((disk, WriterGap { previous, next }))
}

/// Remembers the `gaps` of a prune.
pub(super) fn record(
    apply: &mut Apply<'_>,
    disk: VirtualDiskId,
    gaps: &[WriterGap],
) -> Result<(), StateError> {
    if apply.level()? < LEVEL_SAFE_DEFAULTS {
        return Ok(());
    }
    for gap in gaps {
        let [from, to] = [gap.previous, gap.next].map(|it| prefix(disk).u64(it.0).done());
        let mut next = gap.next;
        for (key, value) in apply.view().scan(&from, &to, usize::MAX)? {
            next = next.max(decode(&key, &value)?.1.next);
            apply.delete(&key)?;
        }
        apply.put(&from, &Put::value().u64(next.0).done())?;
    }
    Ok(())
}

/// The gap that has `writer`.
pub(in crate::shard) fn gap_of(
    view: &dyn View,
    disk: VirtualDiskId,
    writer: WriterId,
) -> Result<Option<WriterGap>, StateError> {
    let end = after_prefix(&prefix(disk).u64(writer.0).done());
    let Some((key, value)) = view.last(&prefix(disk).done(), &end)? else {
        return Ok(None);
    };
    Ok(Some(decode(&key, &value)?.1).filter(|gap| writer < gap.next))
}

/// Forgets the gaps of a disk that is dropped.
pub(in crate::shard) fn forget(
    apply: &mut Apply<'_>,
    disk: VirtualDiskId,
) -> Result<(), StateError> {
    let from = prefix(disk).done();
    for (key, _) in apply.view().scan(&from, &after_prefix(&from), usize::MAX)? {
        apply.delete(&key)?;
    }
    Ok(())
}

/// Those of every disk.
pub(in crate::shard) fn all(
    view: &dyn View,
) -> Result<Vec<(VirtualDiskId, WriterGap)>, StateError> {
    let mut gaps = Vec::new();
    tables::walk(view, &keys::kind(keys::PRUNED), None, |(key, value)| {
        gaps.push(decode(key, value)?);
        Ok(true)
    })?;
    Ok(gaps)
}
