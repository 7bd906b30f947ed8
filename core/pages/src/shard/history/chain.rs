//! Looking a range up through a chain of views.
//!
//! Invariants: the nearest view that has a block decides it; history is read only where a view's
//! watermark sees no map entry; the cost is at most two seeks for each distinct first block near
//! the range, however many versions the blocks have.

use hedgerow_env::{ContainerId, WriterId};
use hedgerow_protocol::{CHAIN_LAYERS_MAX, LayerView, MapExtent, MapTarget, ShardRefusal};

use super::row::{self, DATA_CLASS, SPANS};
use crate::fields::after_prefix;
use crate::shard::attempt::malformed;
use crate::shard::map::{self, Entry, LayerAt};
use crate::state::{StateError, View};

/// A part of an entry or of a history row that a chain sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) struct Seen {
    pub(in crate::shard) entry: Entry,
    /// The position in the chain of the view that has it.
    pub(in crate::shard) depth: usize,
}

/// What a chain sees of `first..end`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::shard) struct Resolved {
    pub(in crate::shard) first: u32,
    /// Above `first`; below the end that was asked for if the limit was reached.
    pub(in crate::shard) end: u32,
    /// Ascending and within the range. No view has the blocks between them.
    pub(in crate::shard) parts: Vec<Seen>,
}

impl Resolved {
    /// Ends the range at `end` at the latest.
    pub(in crate::shard) fn truncate(&mut self, end: u32) {
        self.end = self.end.min(end);
        self.parts.retain(|seen| seen.entry.first_block < end);
        for seen in &mut self.parts {
            seen.entry.blocks = seen.entry.end().min(end) - seen.entry.first_block;
        }
    }

    /// The whole range, as look-ups answer it.
    pub(in crate::shard) fn extents(&self) -> Vec<MapExtent> {
        let unwritten = |first_block, end| MapExtent {
            first_block,
            blocks: end - first_block,
            target: MapTarget::Hole,
            version: None,
        };
        let mut extents = Vec::with_capacity(self.parts.len());
        let mut next = self.first;
        for Seen { entry, .. } in &self.parts {
            if next < entry.first_block {
                extents.push(unwritten(next, entry.first_block));
            }
            extents.push(entry.extent());
            next = entry.end();
        }
        if next < self.end {
            extents.push(unwritten(next, self.end));
        }
        extents
    }
}

/// Refuses a chain that is empty, too long, or not of the disk of `container`.
pub(in crate::shard) fn check(
    container: ContainerId,
    chain: &[LayerView],
) -> Result<(), ShardRefusal> {
    let own = check_length(chain)?;
    if own.disk != container.disk {
        return Err(malformed(format!(
            "the chain begins with {}, not with the disk of {container}",
            own.disk
        )));
    }
    Ok(())
}

/// Refuses a chain that is empty or too long; returns its first view.
pub(in crate::shard) fn check_length(chain: &[LayerView]) -> Result<LayerView, ShardRefusal> {
    match chain.first() {
        Some(own) if chain.len() <= CHAIN_LAYERS_MAX => Ok(*own),
        _ => Err(malformed(format!(
            "{} views: a chain has 1 to {CHAIN_LAYERS_MAX}",
            chain.len()
        ))),
    }
}

/// Looks `first..end` up. The views share `limit`: each reads about its share of map entries, and
/// of first blocks in each span class, and the range ends where the first of them had to stop.
pub(in crate::shard) fn resolve(
    view: &dyn View,
    container: ContainerId,
    chain: &[LayerView],
    (first, end): (u32, u32),
    limit: usize,
) -> Result<Resolved, StateError> {
    assert!(first < end, "an empty range is refused before");
    let mut search = Search {
        view,
        limit: (limit / chain.len().max(1)).max(1),
        open: vec![(first, end)],
        end,
        parts: Vec::new(),
    };
    for (depth, layer) in chain.iter().enumerate() {
        let at = LayerAt::of(container, layer.layer);
        search.fill_from_map(at, layer.watermark, depth)?;
        if let Some(watermark) = layer.watermark {
            search.fill_from_history(at, watermark, depth)?;
        }
    }
    let mut resolved = Resolved {
        first,
        end,
        parts: search.parts,
    };
    let parts = &mut resolved.parts;
    parts.sort_unstable_by_key(|seen| seen.entry.first_block);
    resolved.truncate(search.end);
    Ok(resolved)
}

/// A look-up under way.
struct Search<'a> {
    view: &'a dyn View,
    limit: usize,
    /// Ranges below `end` that no view has decided yet, ascending.
    open: Vec<(u32, u32)>,
    end: u32,
    parts: Vec<Seen>,
}

impl Search<'_> {
    /// The least range that contains every open one.
    fn hull(&self) -> Option<(u32, u32)> {
        Some((self.open.first()?.0, self.open.last()?.1))
    }

    /// Leaves everything from `end` on to the next page.
    fn stop_at(&mut self, end: u32) {
        self.end = self.end.min(end);
        self.open.retain(|(first, _)| *first < end);
        if let Some((_, last)) = self.open.last_mut() {
            *last = end.min(*last);
        }
    }

    fn fill_from_map(
        &mut self,
        at: LayerAt,
        watermark: Option<WriterId>,
        depth: usize,
    ) -> Result<(), StateError> {
        let Some((first, end)) = self.hull() else {
            return Ok(());
        };
        let mut entries = map::overlapping_up_to(self.view, at, first, end, self.limit)?;
        if let Some(last) = entries.last().filter(|_| entries.len() >= self.limit)
            && last.end() < end
        {
            self.stop_at(last.end());
        }
        entries.retain(|entry| watermark.is_none_or(|below| entry.version.writer < below));
        self.fill(&entries, depth);
        Ok(())
    }

    fn fill_from_history(
        &mut self,
        at: LayerAt,
        watermark: WriterId,
        depth: usize,
    ) -> Result<(), StateError> {
        self.fill_from_class(at, DATA_CLASS, watermark, depth)?;
        if self.open.is_empty() {
            return Ok(());
        }
        // Few layers have long rows: one seek rules all their classes out.
        let long = row::key(at, DATA_CLASS + 1, 0, WriterId(0));
        let end = after_prefix(&row::prefix(at));
        if !self.view.scan(&long, &end, 1)?.is_empty() {
            for (class, _) in (0..).zip(SPANS).skip(1) {
                self.fill_from_class(at, class, watermark, depth)?;
            }
        }
        Ok(())
    }

    /// Visits each distinct first block that can reach an open range, at its first row that was
    /// overwritten at or after `watermark`.
    fn fill_from_class(
        &mut self,
        at: LayerAt,
        class: u8,
        watermark: WriterId,
        depth: usize,
    ) -> Result<(), StateError> {
        let Some((first, end)) = self.hull() else {
            return Ok(());
        };
        let to = row::key(at, class, end, WriterId(0));
        let (mut entries, mut block, mut range, mut seeks) = (Vec::new(), 0, 0, 0);
        while let Some(&(open_first, open_end)) = self.open.get(range) {
            if open_end <= block {
                range += 1;
                continue;
            }
            block = block.max(row::reach_back(class, open_first));
            // Seeks before the range do not count, so that every page makes progress.
            seeks += usize::from(block > first);
            if seeks > self.limit {
                self.stop_at(block);
                break;
            }
            let from = row::key(at, class, block, watermark);
            let Some(found) = row::scan(self.view, &from, &to, 1)?.pop() else {
                break;
            };
            // An earlier overwriter is the oldest row of a later first block: seek there again.
            block = found.entry.first_block + u32::from(found.overwriter >= watermark);
            if found.is_seen_at(watermark) {
                entries.push(found.entry);
            }
        }
        self.fill(&entries, depth);
        Ok(())
    }

    /// Decides the open blocks that `entries` cover; they are ascending and do not overlap.
    fn fill(&mut self, entries: &[Entry], depth: usize) {
        let mut still_open = Vec::new();
        for &(mut next, end) in &self.open {
            let start = entries.partition_point(|entry| entry.end() <= next);
            for entry in entries[start..].iter() {
                let (from, to) = (entry.first_block.max(next), entry.end().min(end));
                if from >= to {
                    break;
                }
                if next < from {
                    still_open.push((next, from));
                }
                let entry = entry.part(from, to);
                self.parts.push(Seen { entry, depth });
                next = to;
            }
            if next < end {
                still_open.push((next, end));
            }
        }
        self.open = still_open;
    }
}
