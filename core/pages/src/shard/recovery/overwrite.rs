//! Puts a write that a shard has not seen into its map and history, with its data or as lost.
//!
//! Invariants: a block only moves to a later write; where the survivors do not tell which of two writes is
//! the later, the block is lost; snapshots keep what is overwritten, by the usual rule.
//! Does not: count blocks. The caller takes and releases those of the entries that are returned.

use hedgerow_env::{BlobName, ContainerId};
use hedgerow_protocol::{MapTarget, Version};

use super::replay::is_unseen;
use super::{DiskRules, history};
use crate::shard::apply::Apply;
use crate::shard::dedup::references::Owner;
use crate::shard::map::{self, Entry, LayerAt, Overwritten};
use crate::state::{StateError, View};

/// When an entry of the map was written, compared with an unseen write of its blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Order {
    Earlier,
    NotEarlier,
    Unknown,
}

/// Where the ranges of one blob, or of one revert, go.
#[derive(Debug, Clone, Copy)]
pub(super) struct Overwrite<'a> {
    pub(super) disk: &'a DiskRules,
    /// A home.
    pub(super) container: ContainerId,
    pub(super) at: LayerAt,
    /// The blob that is being replayed. It has no row yet, so its blocks could not be released.
    pub(super) own: Option<BlobName>,
}

impl Overwrite<'_> {
    /// Puts the range `new` of the blob `name` in its place, if the map lacks it.
    pub(super) fn range_of(
        &self,
        apply: &mut Apply<'_>,
        name: BlobName,
        new: &Entry,
    ) -> Result<Overwritten, StateError> {
        if !self.disk.record.layers.contains(&self.at.layer) || self.disk.is_reverting {
            return Ok(Overwritten::default());
        }
        if is_unseen(apply.view(), self.container, new.version)? {
            return self.unseen(apply, new);
        }
        // In a clone, nothing but flattening puts an older write into a gap.
        match self.disk.retention.keeps_holes && new.version.writer < name.writer {
            true => self.put(apply, new, &|_, _| Ok(Order::NotEarlier)),
            false => Ok(Overwritten::default()),
        }
    }

    /// Puts `new` over earlier writes, into gaps, and below later writes for the snapshots that see it.
    pub(super) fn unseen(
        &self,
        apply: &mut Apply<'_>,
        new: &Entry,
    ) -> Result<Overwritten, StateError> {
        let mut done = self.put(apply, new, &|view, old| self.order(view, old, new.version))?;
        // A relocation gives what a snapshot sees a later name than that of its overwrite.
        if new.version.writer < apply.retention(self.container.disk)?.keep_below {
            let kept = history::insert(apply, self.at, new, &|old| self.may_replace(old))?;
            done.taken.extend(kept.taken);
            done.released.extend(kept.released);
        }
        Ok(done)
    }

    fn put(
        &self,
        apply: &mut Apply<'_>,
        new: &Entry,
        order: &dyn Fn(&dyn View, &Entry) -> Result<Order, StateError>,
    ) -> Result<Overwritten, StateError> {
        let (mut parts, mut next) = (Vec::new(), new.first_block);
        for old in map::overlapping(apply.view(), self.at, next, new.end())? {
            let order = match self.may_replace(&old) {
                true => order(apply.view(), &old)?,
                false => Order::NotEarlier,
            };
            if order == Order::Earlier {
                continue;
            }
            let (first, end) = (old.first_block.max(next), old.end().min(new.end()));
            parts.extend((next < first).then(|| new.part(next, first)));
            parts.extend((order == Order::Unknown).then(|| Entry {
                target: MapTarget::lost(self.container),
                version: old.version.max(new.version),
                ..new.part(first, end)
            }));
            next = end;
        }
        parts.extend((next < new.end()).then(|| new.part(next, new.end())));
        let mut done = Overwritten::default();
        for part in parts {
            done.overwrite(apply, self.container, self.at, &part)?;
        }
        Ok(done)
    }

    fn may_replace(&self, old: &Entry) -> bool {
        self.own
            .is_none_or(|own| old.owner() != Some(Owner::Blob(own)))
    }

    /// Versions order all writes but those of a clustered disk's concurrent writers.
    fn order(&self, view: &dyn View, old: &Entry, new: Version) -> Result<Order, StateError> {
        let is_other_writer = old.version.writer != new.writer;
        if self.disk.may_be_concurrent(old.version.writer, new.writer) {
            // A lost entry may stand for another writer's write too.
            match is_unseen(view, self.container, old.version)? {
                true if is_other_writer || old.target.is_lost() => return Ok(Order::Unknown),
                false if is_other_writer => return Ok(Order::Earlier),
                _ => {}
            }
        }
        Ok(match old.version < new {
            true => Order::Earlier,
            false => Order::NotEarlier,
        })
    }
}
