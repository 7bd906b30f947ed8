//! GET, SCAN and DIFF: the rows that a chain of views sees.
//!
//! Invariants: a reader whose generation is fenced learns nothing; an answer's work and size are
//! bounded, and each one makes progress.

use bytes::Bytes;
use hedgerow_env::Knob;
use hedgerow_protocol::{
    LayerView, ROW_PAGE_BYTES_MAX, RowAnswer, RowChanges, RowPage, RowQuery, RowRead, RowScan,
    SCAN_ROWS_MAX, ShardRefusal, ShardReply, TRANSACTION_ROWS_MAX,
};

use super::merge::{Merge, Merged};
use super::{check_partition, row};
use crate::shard::apply::Stop;
use crate::shard::attempt::malformed;
use crate::shard::fence::check_not_deleted;
use crate::shard::tables::{self, standing_fence};
use crate::state::{StateError, View};

/// The work of one page, in rows read: a few milliseconds in which the replica applies nothing.
const SCAN_WORK: usize = 4096;

/// Answers `query`.
///
/// # Errors
/// [`StateError`].
pub fn answer(view: &dyn View, query: &RowQuery) -> Result<ShardReply, StateError> {
    match try_answer(view, query) {
        Ok(answer) => Ok(ShardReply::Rows(answer)),
        Err(Stop::Refused(refusal)) => Ok(ShardReply::Refused(refusal)),
        Err(Stop::State(error)) => Err(error),
    }
}

fn try_answer(view: &dyn View, query: &RowQuery) -> Result<RowAnswer, Stop> {
    check_partition(query.container, &query.chain)?;
    let floor = tables::floor(view, query.container.disk)?;
    check_not_deleted(floor.as_ref())?;
    if let Some(generation) = query.generation {
        let row = tables::container(view, query.container)?;
        let current = standing_fence(floor.as_ref(), row.as_ref()).map(|fence| fence.generation);
        if let Some(current) = current.filter(|current| *current > generation) {
            return Err(ShardRefusal::StaleGeneration { current }.into());
        }
    }
    match &query.read {
        RowRead::Get(keys) => get(view, query, keys).map(RowAnswer::Values),
        RowRead::Scan(wanted) => scan(view, query, wanted).map(RowAnswer::Page),
        RowRead::Diff {
            base,
            from,
            page_bytes,
        } => diff(view, query, base, (from, *page_bytes)).map(RowAnswer::Changes),
    }
}

fn get(view: &dyn View, query: &RowQuery, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, Stop> {
    if keys.len() > TRANSACTION_ROWS_MAX {
        return Err(malformed(format!("more than {TRANSACTION_ROWS_MAX} keys")).into());
    }
    let (mut values, mut bytes) = (Vec::with_capacity(keys.len()), 0);
    for key in keys {
        let row = row::look_up(view, query.container, &query.chain, key)?;
        let value = row.and_then(|row| row.content.into_value());
        bytes += value.as_ref().map_or(0, Vec::len);
        values.push(value.map(Bytes::from));
        if bytes > Knob::PageBytes.of(ROW_PAGE_BYTES_MAX) {
            break;
        }
    }
    Ok(values)
}

fn scan(view: &dyn View, query: &RowQuery, scan: &RowScan) -> Result<RowPage, Stop> {
    if scan.limit == 0 {
        return Err(malformed("a scan asks for at least one row").into());
    }
    let limit = scan.limit.min(Knob::ScanRows.of(SCAN_ROWS_MAX)) as usize;
    let bounds = (&scan.from[..]).max(&scan.prefix[..]);
    let bounds = (bounds, after_keys_with(&scan.prefix));
    let mut merge = Merge::new(view, query.container, &query.chain, bounds);
    let (mut page, mut bytes, mut is_full) = (RowPage::default(), 0, false);
    while let Some(Merged { key, own, behind }) = merge.next()? {
        if is_full {
            page.next = Some(key.into());
            break;
        }
        if let Some(value) = own.or(behind).and_then(|row| row.content.into_value()) {
            let skip_to = group_of(&key, scan).map(after_keys_with);
            bytes += key.len() + value.len();
            page.rows.push((key.into(), value.into()));
            match skip_to {
                Some(Some(next)) => merge.seek(&next),
                Some(None) => break,
                None => {}
            }
        }
        is_full = page.rows.len() == limit
            || bytes > Knob::PageBytes.of(ROW_PAGE_BYTES_MAX)
            || merge.work() >= Knob::ScanWork.of(SCAN_WORK);
    }
    Ok(page)
}

/// Compares values and not writers, since a revert or a flattening rewrites rows unchanged.
fn diff(
    view: &dyn View,
    query: &RowQuery,
    base: &[LayerView],
    (from, page_bytes): (&Bytes, u32),
) -> Result<RowChanges, Stop> {
    if !base.is_empty() {
        check_partition(query.container, base)?;
    }
    let bytes_max = (page_bytes as usize).min(Knob::PageBytes.of(ROW_PAGE_BYTES_MAX));
    let mut merges = [&query.chain[..], base]
        .map(|chain| Merge::new(view, query.container, chain, (&from[..], None)));
    let mut heads = [merges[0].next()?, merges[1].next()?];
    let (mut page, mut bytes, mut is_full) = (RowChanges::default(), 0, false);
    loop {
        let Some(key) = heads.iter().flatten().map(|head| &head.key).min().cloned() else {
            return Ok(page);
        };
        if is_full {
            page.next = Some(key.into());
            return Ok(page);
        }
        let mut take = |side: usize| -> Result<Option<Vec<u8>>, StateError> {
            let Some(head) = heads[side].take_if(|head| head.key == key) else {
                return Ok(None);
            };
            heads[side] = merges[side].next()?;
            Ok((head.own.or(head.behind)).and_then(|row| row.content.into_value()))
        };
        let (new, old) = (take(0)?, take(1)?);
        if new != old {
            bytes += key.len() + new.as_ref().map_or(0, Vec::len);
            page.rows.push((key.into(), new.map(Bytes::from)));
        }
        let work = merges[0].work() + merges[1].work();
        is_full = bytes > bytes_max || work >= Knob::ScanWork.of(SCAN_WORK);
    }
}

/// `key` up to the end of the first delimiter after the prefix, if it has one.
fn group_of<'a>(key: &'a [u8], scan: &RowScan) -> Option<&'a [u8]> {
    let (start, delimiter) = (scan.prefix.len(), &scan.delimiter[..]);
    if delimiter.is_empty() {
        return None;
    }
    let mut windows = key[start..].windows(delimiter.len());
    let at = windows.position(|window| window == delimiter)?;
    Some(&key[..start + at + delimiter.len()])
}

/// The least key above all that begin with `prefix`; `None` if there is no such key.
fn after_keys_with(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat())
}
