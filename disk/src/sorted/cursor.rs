//! [`Cursor`]: a position in one run, which moves in one direction within a range of keys.
//!
//! Does not: know other runs, or skip tombstones (`snapshot` does both).

use std::sync::Arc;

use super::block::{Block, Change, Decoded};
use super::table::{Index, Table};
use crate::FileError;

/// The order in which rows are returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From the least key on.
    Ascending,
    /// From the greatest key on.
    Descending,
}

impl Direction {
    /// The neighbour of `position` among `0..count`.
    fn step(self, position: usize, count: usize) -> Option<usize> {
        match self {
            Self::Ascending => Some(position + 1).filter(|next| *next < count),
            Self::Descending => position.checked_sub(1),
        }
    }

    /// The first of `0..count` in this direction.
    fn first(self, count: usize) -> usize {
        match self {
            Self::Ascending => 0,
            Self::Descending => count - 1,
        }
    }
}

/// The keys with `from <= key < to`.
#[derive(Debug, Clone)]
pub(super) struct Bounds {
    pub(super) from: Vec<u8>,
    pub(super) to: Option<Vec<u8>>,
}

impl Bounds {
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        &self.from[..] <= key && self.to.as_deref().is_none_or(|to| key < to)
    }

    fn overlaps(&self, table: &Table) -> bool {
        let summary = &table.summary;
        self.from <= summary.last_key && self.to.as_ref().is_none_or(|to| summary.first_key < *to)
    }
}

pub(super) struct Cursor<'a> {
    run: &'a [Arc<Table>],
    direction: Direction,
    table: usize,
    index: Index,
    block: usize,
    block_bytes: Arc<[u8]>,
    group: usize,
    rows: Decoded,
    row: usize,
}

impl<'a> Cursor<'a> {
    /// At the first row of `run` within `bounds`, if it has one there.
    pub(super) fn seek(
        run: &'a [Arc<Table>],
        bounds: &Bounds,
        direction: Direction,
    ) -> Result<Option<Self>, FileError> {
        // The first row at or above this key is the one to begin with, or lies just beyond it.
        let key = match direction {
            Direction::Ascending => Some(&bounds.from),
            Direction::Descending => bounds.to.as_ref(),
        };
        let is_below = |other: &Vec<u8>| key.is_none_or(|key| other < key);
        let at = match direction {
            Direction::Ascending => Some(run.partition_point(|it| is_below(&it.summary.last_key))),
            Direction::Descending => {
                (run.partition_point(|it| is_below(&it.summary.first_key))).checked_sub(1)
            }
        };
        let Some(at) = at.filter(|at| run.get(*at).is_some_and(|it| bounds.overlaps(it))) else {
            return Ok(None);
        };
        let table = &run[at];
        let key = key.map_or(&table.summary.last_key, |key| {
            key.min(&table.summary.last_key)
        });
        let index = table.index()?;
        let block = table.sound(index.block_of(key))?;
        let block_bytes = table.block(&index, block)?;
        let group = table.sound(Block::parse(&block_bytes).and_then(|it| it.group_of(key)))?;
        let mut cursor = Self {
            run,
            direction,
            table: at,
            index,
            block,
            block_bytes,
            group,
            rows: Decoded::default(),
            row: 0,
        };
        cursor.decode_group()?;
        cursor.row = cursor.rows.count_below(key).min(cursor.rows.len() - 1);
        let is_found = bounds.contains(cursor.row().0) || cursor.advance(bounds)?;
        Ok(is_found.then_some(cursor))
    }

    pub(super) fn row(&self) -> Change<'_> {
        self.rows.row(self.row)
    }

    /// Moves to the next row. False if there is none within `bounds`.
    pub(super) fn advance(&mut self, bounds: &Bounds) -> Result<bool, FileError> {
        self.row = match self.direction.step(self.row, self.rows.len()) {
            Some(row) => row,
            None if self.next_group(bounds)? => self.direction.first(self.rows.len()),
            None => return Ok(false),
        };
        Ok(bounds.contains(self.row().0))
    }

    fn groups(&self) -> Result<usize, FileError> {
        let block = Block::parse(&self.block_bytes);
        self.run[self.table].sound(block.map(Block::groups))
    }

    fn decode_group(&mut self) -> Result<(), FileError> {
        self.rows.clear();
        let group = Block::parse(&self.block_bytes).and_then(|block| block.group(self.group));
        self.run[self.table].sound(group.and_then(|group| self.rows.add_group(group)))
    }

    fn next_group(&mut self, bounds: &Bounds) -> Result<bool, FileError> {
        self.group = match self.direction.step(self.group, self.groups()?) {
            Some(group) => group,
            None if self.next_block(bounds)? => self.direction.first(self.groups()?),
            None => return Ok(false),
        };
        self.decode_group().map(|()| true)
    }

    fn next_block(&mut self, bounds: &Bounds) -> Result<bool, FileError> {
        self.block = match self.direction.step(self.block, self.index.blocks) {
            Some(block) => block,
            None => {
                let next = self.direction.step(self.table, self.run.len());
                let Some(next) = next.filter(|next| bounds.overlaps(&self.run[*next])) else {
                    return Ok(false);
                };
                (self.table, self.index) = (next, self.run[next].index()?);
                self.direction.first(self.index.blocks)
            }
        };
        self.block_bytes = self.run[self.table].block(&self.index, self.block)?;
        Ok(true)
    }
}
