//! [`Merge`]: the keys of a chain of views in ascending order.
//!
//! Invariants: a view without a watermark never reads history; a key costs at most two seeks in
//! each history, however many versions it has; every key that any table has is returned, seen or
//! not, so that the caller can bound its work.

use std::collections::VecDeque;

use hedgerow_env::{ContainerId, Knob, WriterId};
use hedgerow_protocol::LayerView;

use super::row::{self, Overwritten, Row};
use crate::fields::after_prefix;
use crate::shard::map::LayerAt;
use crate::shard::{keys, tables};
use crate::state::{StateError, View};

/// Most rows that a table is read ahead. It doubles from one after each seek, so a scan that skips
/// much reads little in vain.
const READ_AHEAD_ROWS_MAX: usize = 128;

/// Reading this many bytes counts as much as reading one more row.
const BYTES_PER_WORK: usize = 1024;

/// The work of reading a row with `bytes` of key and value.
pub(super) fn read_work(bytes: usize) -> usize {
    1 + bytes / BYTES_PER_WORK
}

/// What the views have under one key.
pub(super) struct Merged {
    pub(super) key: Vec<u8>,
    /// The first view's row.
    pub(super) own: Option<Row>,
    /// The row of the nearest other view that has one.
    pub(super) behind: Option<Row>,
}

/// One table of one view.
struct Source {
    at: LayerAt,
    watermark: Option<WriterId>,
    is_history: bool,
    is_own: bool,
    /// Keys that were read, each with its row if the view sees one.
    ahead: VecDeque<(Vec<u8>, Option<Row>)>,
    /// The least key that was not read; `None` at the end.
    unread: Option<Vec<u8>>,
    read_ahead: usize,
}

/// A scan under way.
pub(super) struct Merge<'a> {
    view: &'a dyn View,
    /// Nearest first.
    sources: Vec<Source>,
    /// Keys from here on are left out.
    end: Option<Vec<u8>>,
    work: usize,
}

impl<'a> Merge<'a> {
    /// Merges `chain` from the key `from` on, up to `end`.
    pub(super) fn new(
        view: &'a dyn View,
        container: ContainerId,
        chain: &[LayerView],
        (from, end): (&[u8], Option<Vec<u8>>),
    ) -> Self {
        let mut sources = Vec::new();
        for (depth, layer) in chain.iter().enumerate() {
            let source = |is_history| Source {
                at: LayerAt::of(container, layer.layer),
                watermark: layer.watermark,
                is_history,
                is_own: depth == 0,
                ahead: VecDeque::new(),
                unread: Some(from.to_vec()),
                read_ahead: 1,
            };
            sources.push(source(false));
            sources.extend(layer.watermark.map(|_| source(true)));
        }
        Self {
            view,
            sources,
            end,
            work: 0,
        }
    }

    /// The work of the keys returned so far, in rows read.
    pub(super) fn work(&self) -> usize {
        self.work
    }

    /// The next key; `None` after the last.
    pub(super) fn next(&mut self) -> Result<Option<Merged>, StateError> {
        for source in &mut self.sources {
            source.fill(self.view, self.end.as_deref())?;
        }
        let heads = self.sources.iter().filter_map(|one| one.ahead.front());
        let Some(key) = heads.map(|(key, _)| key).min().cloned() else {
            return Ok(None);
        };
        let (mut own, mut behind) = (None, None);
        for source in &mut self.sources {
            let Some((_, row)) = source.ahead.pop_front_if(|(head, _)| *head == key) else {
                continue;
            };
            self.work += read_work(key.len() + row.as_ref().map_or(0, Row::bytes));
            let slot = if source.is_own { &mut own } else { &mut behind };
            if slot.is_none() {
                *slot = row;
            }
        }
        Ok(Some(Merged { key, own, behind }))
    }

    /// Leaves out the keys below `key`.
    pub(super) fn seek(&mut self, key: &[u8]) {
        for source in &mut self.sources {
            let skipped = source.ahead.partition_point(|(ahead, _)| &ahead[..] < key);
            source.ahead.drain(..skipped);
            if let Some(unread) = source.unread.as_mut().filter(|unread| &unread[..] < key) {
                *unread = key.to_vec();
                source.read_ahead = 1;
            }
        }
    }
}

impl Source {
    /// Reads on, unless something is ahead.
    fn fill(&mut self, view: &dyn View, end: Option<&[u8]>) -> Result<(), StateError> {
        let Some(from) = self.unread.take_if(|_| self.ahead.is_empty()) else {
            return Ok(());
        };
        let has_more = match self.watermark.filter(|_| self.is_history) {
            Some(watermark) => self.read_history(view, (&from, end), watermark)?,
            None => self.read_live(view, (&from, end))?,
        };
        let last = self.ahead.back().filter(|_| has_more);
        self.unread = last.map(|(key, _)| [key, &[0][..]].concat());
        Ok(())
    }

    /// Returns whether more may follow.
    fn read_live(
        &mut self,
        view: &dyn View,
        (from, end): (&[u8], Option<&[u8]>),
    ) -> Result<bool, StateError> {
        let prefix = row::prefix(keys::ROW, self.at);
        let end = end.map_or_else(|| after_prefix(&prefix), |end| row::live_key(self.at, end));
        let from = row::live_key(self.at, from);
        let (pairs, has_more) = tables::read_page(view, &from, &end, self.read_ahead)?;
        self.read_ahead = (2 * self.read_ahead).min(Knob::LongRows.of(READ_AHEAD_ROWS_MAX));
        for (mut key, value) in pairs {
            key.drain(..prefix.len());
            let row = Some(Row::decode(value)?).filter(|row| row.precedes(self.watermark));
            self.ahead.push_back((key, row));
        }
        Ok(has_more)
    }

    /// Reads one key; returns whether there was one.
    fn read_history(
        &mut self,
        view: &dyn View,
        (from, end): (&[u8], Option<&[u8]>),
        watermark: WriterId,
    ) -> Result<bool, StateError> {
        let end = match end {
            Some(end) => row::history_key(self.at, end, WriterId(0)),
            None => after_prefix(&row::prefix(keys::ROW_HISTORY, self.at)),
        };
        let from = row::history_key(self.at, from, watermark);
        let Some((key, value)) = view.scan(&from, &end, 1)?.pop() else {
            return Ok(false);
        };
        let found = Overwritten::decode(&key, value)?;
        let row = if found.overwriter >= watermark {
            Some(found.row).filter(|row| row.writer < watermark)
        } else {
            // This is the oldest version of a later key: seek to the watermark there.
            row::overwritten_at(view, self.at, &found.key, watermark)?
        };
        self.ahead.push_back((found.key, row));
        Ok(true)
    }
}
