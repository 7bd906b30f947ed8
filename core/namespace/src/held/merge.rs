//! [`Merge`]: the rows of all partitions in one order, from scans that fetch few more than are used.

use std::collections::VecDeque;

use bytes::Bytes;
use hedgerow_protocol::{RowPage, SCAN_ROWS_MAX};

use crate::format::keys::TERMINATOR;

struct Cursor {
    rows: VecDeque<(Bytes, Bytes)>,
    /// Where its next scan begins; `None` after the last.
    next: Option<Bytes>,
    taken: usize,
}

pub(super) enum Merged {
    Row(Bytes, Bytes),
    /// Some partitions must be scanned first.
    Starved,
    End,
}

pub(super) struct Merge(Vec<Cursor>);

impl Merge {
    pub(super) fn new(partitions: u16, from: &Bytes) -> Self {
        let cursor = |_| Cursor {
            rows: VecDeque::new(),
            next: Some(from.clone()),
            taken: 0,
        };
        Self((0..partitions).map(cursor).collect())
    }

    pub(super) fn pop(&mut self) -> Merged {
        if (self.0.iter()).any(|cursor| cursor.rows.is_empty() && cursor.next.is_some()) {
            return Merged::Starved;
        }
        let filled = self.0.iter_mut().filter(|cursor| !cursor.rows.is_empty());
        let Some(least) = filled.min_by(|one, other| one.rows[0].0.cmp(&other.rows[0].0)) else {
            return Merged::End;
        };
        least.taken += 1;
        let (row, value) = least.rows.pop_front().expect("it is filled");
        Merged::Row(row, value)
    }

    /// The scans that are needed, as partition, start and limit, if the rows so far have made
    /// `listed` entries and `missing` more are wanted.
    pub(super) fn scans(&self, listed: usize, missing: usize) -> Vec<(usize, Bytes, u32)> {
        let scan = |(index, cursor): (usize, &Cursor)| {
            let from = cursor.next.clone().filter(|_| cursor.rows.is_empty())?;
            let even = missing.div_ceil(self.0.len());
            // One key's versions, or common prefixes, make a partition's share larger than even.
            let expected = even.max(missing * cursor.taken / listed.max(1));
            // Two standard deviations more, so that a second scan is rare.
            let limit = (expected + 2 * expected.isqrt() + 1).min(missing.max(expected));
            let limit = u32::try_from(limit).unwrap_or(u32::MAX);
            Some((index, from, limit.min(SCAN_ROWS_MAX)))
        };
        self.0.iter().enumerate().filter_map(scan).collect()
    }

    pub(super) fn fill(&mut self, partition: usize, page: RowPage) {
        let cursor = &mut self.0[partition];
        let reached = page.rows.last().map(|(row, _)| row.clone());
        let reached = reached.or(cursor.next.take()).unwrap_or_default();
        // A key's version may be replaced by one that sorts before it, so the scan of a key that has
        // not been reached begins at its first row.
        cursor.next =
            page.next.map(
                |next| match next.iter().position(|byte| *byte == TERMINATOR) {
                    Some(end) if !reached.starts_with(&next[..=end]) => next.slice(..=end),
                    _ => next,
                },
            );
        cursor.rows.extend(page.rows);
    }
}
