//! The change log: the keys of the rows that change while a split copies them.
//!
//! It is the last table, so a split that has passed all others goes on in it. A page gives the present value
//! for each key. So the new shard has the old one's rows once it has read the log of a frozen shard to its end.
//!
//! Invariant: each change of a row that moves, from TRACK to the end of the entry that has SPLIT, is followed
//! by its key here.

use std::collections::BTreeSet;

use hedgerow_protocol::ShardRange;

use super::keys::{self, Home};
use super::moving;
use crate::fields::{Put, Take};
use crate::state::{Pair, StateError, Update, View};

/// The keys that one log entry changes of what moves.
pub(super) struct Changes {
    range: ShardRange,
    keys: BTreeSet<Vec<u8>>,
}

impl Changes {
    pub(super) fn of(range: ShardRange) -> Self {
        let keys = BTreeSet::new();
        Self { range, keys }
    }

    pub(super) fn note(&mut self, key: &[u8]) {
        let may_move = match keys::home_of_kind(key) {
            Home::Nowhere => false,
            // Only its value tells, which a deleted row has no more.
            Home::InFeed | Home::InCollected | Home::Everywhere => true,
            Home::InKey | Home::BehindStore => match moving::home_of(key, &[]) {
                Ok(Some((family, index))) => self.range.contains(family, index),
                Ok(None) | Err(_) => true,
            },
        };
        if may_move {
            self.keys.insert(key.to_vec());
        }
    }

    /// Appends them to the log, as those of the entry at `index`.
    pub(super) fn write(self, state: &mut dyn Update, index: u64) -> Result<(), StateError> {
        for (number, key) in (0..).zip(self.keys) {
            let position = Put::new(keys::CHANGE_LOG).u64(index).u32(number);
            state.put(&position.done(), &key)?;
        }
        Ok(())
    }
}

/// Whether `key` is one of the log.
pub(super) fn has(key: &[u8]) -> bool {
    key.first() == Some(&keys::CHANGE_LOG)
}

/// What a page has as the value of a row of the log: the row `key` has `value` now, or is gone.
pub(super) fn encode(key: &[u8], value: Option<&[u8]>) -> Vec<u8> {
    let length = u32::try_from(key.len()).expect("a key is short");
    let put = Put::value().u8(value.is_some().into()).u32(length);
    put.bytes(key).bytes(value.unwrap_or_default()).done()
}

/// The row that a row of a page sets or removes; `None` if it is malformed.
pub(super) fn change_of((key, value): &Pair) -> Option<(&[u8], Option<&[u8]>)> {
    if !has(key) {
        return Some((key, Some(value)));
    }
    let mut take = Take::new(value, "change");
    let (is_present, length) = (take.u8().ok()? != 0, take.u32().ok()?);
    let (key, value) = take.rest().split_at_checked(length.try_into().ok()?)?;
    Some((key, is_present.then_some(value)))
}

/// The entries that have rows from `cursor` on, at most; `None` if that has not reached the log.
pub(super) fn lag(view: &dyn View, cursor: &[u8]) -> Result<Option<u64>, StateError> {
    let last = view.last(&[keys::CHANGE_LOG], &[keys::CHANGE_LOG + 1])?;
    let Some((last, _)) = last.filter(|_| has(cursor)) else {
        return Ok(None);
    };
    let index = |key: &[u8]| Take::new(&key[1..], "change log key").u64();
    Ok(Some(index(&last)?.saturating_sub(index(cursor)?) + 1))
}
