//! The newest changes to the list of disks, by which a node brings its copy of the list up to date.
//!
//! The table has a row for each name that a log entry has changed, under that entry's index. Its head
//! says from which revision on it is complete. It exists from feature level 25 on.
//!
//! Invariants: every revision from the head's on has a row, or is the head's own, so a revision of
//! another history is not mistaken for one of these. A change that concerns every disk empties the table.

use std::collections::BTreeSet;

use hedgerow_env::Knob;
use hedgerow_env::mutants::{Mutant, active};

use super::{keys, tables};
use crate::fields::{Put, Take, after_prefix};
use crate::state::{StateError, Update, View};

/// Rows that are kept: the changes of many seconds, while a node asks every second.
const ROWS_MAX: u64 = 4096;
/// The head.
const HEAD: u8 = 53;
/// A changed name, by log index. The empty name only marks a revision.
const CHANGE: u8 = 54;

#[derive(Debug, Clone, Copy)]
struct Head {
    /// Every change after this revision has a row.
    complete_from: u64,
    rows: u64,
}

fn head(view: &dyn View) -> Result<Option<Head>, StateError> {
    let Some(bytes) = view.get(&keys::kind(HEAD))? else {
        return Ok(None);
    };
    let mut take = Take::new(&bytes, "head of the disk list's changes");
    let head = Head {
        complete_from: take.u64()?,
        rows: take.u64()?,
    };
    take.end()?;
    Ok(Some(head))
}

fn key(index: u64, name: &str) -> Vec<u8> {
    Put::new(CHANGE).u64(index).bytes(name.as_bytes()).done()
}

/// The index and the name of a row.
fn parse(key: &[u8]) -> Result<(u64, String), StateError> {
    let damaged = || StateError::Damaged("a change of the disk list".into());
    let (index, name) = key[1..].split_first_chunk().ok_or_else(damaged)?;
    let name = String::from_utf8(name.to_vec()).map_err(|_| damaged())?;
    Ok((u64::from_be_bytes(*index), name))
}

/// Notes that the log entry at `index` has changed the entries of `names`, which may be none.
pub(super) fn record(
    state: &mut dyn Update,
    index: u64,
    names: &BTreeSet<String>,
) -> Result<(), StateError> {
    let mut head = head(state)?.unwrap_or(Head {
        complete_from: index,
        rows: 0,
    });
    let marker = names.is_empty().then_some("");
    for name in names.iter().map(String::as_str).chain(marker) {
        if state.get(&key(index, name))?.is_none() {
            state.put(&key(index, name), &[])?;
            head.rows += 1;
        }
    }
    let excess = usize::try_from(head.rows.saturating_sub(Knob::ListChanges.of(ROWS_MAX)));
    if let Ok(excess @ 1..) = excess {
        let all = keys::kind(CHANGE);
        for (oldest, _) in state.scan(&all, &after_prefix(&all), excess)? {
            state.delete(&oldest)?;
            head.rows -= 1;
            if !active(Mutant::ListGapUnnoticed) {
                head.complete_from = parse(&oldest)?.0;
            }
        }
    }
    let value = Put::value().u64(head.complete_from).u64(head.rows).done();
    state.put(&keys::kind(HEAD), &value)
}

/// Forgets all changes, so that every node fetches the whole list.
pub(super) fn forget(state: &mut dyn Update) -> Result<(), StateError> {
    for (key, _) in tables::rows(state, &keys::kind(CHANGE))? {
        state.delete(&key)?;
    }
    state.delete(&keys::kind(HEAD))
}

/// The names whose entries have changed after `revision`; `None` if that is no longer known.
pub(super) fn since(
    view: &dyn View,
    revision: u64,
) -> Result<Option<BTreeSet<String>>, StateError> {
    let Some(head) = head(view)?.filter(|head| head.complete_from <= revision) else {
        return Ok(None);
    };
    let end = after_prefix(&keys::kind(CHANGE));
    let (mut names, mut is_known) = (BTreeSet::new(), revision == head.complete_from);
    for (key, _) in view.scan(&key(revision, ""), &end, usize::MAX)? {
        let (index, name) = parse(&key)?;
        is_known |= index == revision;
        names.extend((index > revision && !name.is_empty()).then_some(name));
    }
    Ok((is_known || active(Mutant::ListGapUnnoticed)).then_some(names))
}
