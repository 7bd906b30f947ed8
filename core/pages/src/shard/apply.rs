//! What the commands of one log entry share: the transaction, rows kept until the entry's end, and
//! the bookkeeping of feeds.
//!
//! Invariants: a command that is refused has changed nothing; containers and marks are written
//! back before anything scans them and at the end of the entry; every live blob that a writable
//! member lacks is listed in that member's feed, or a sweep that will list it is recorded.

use std::collections::BTreeMap;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, ContainerId, Knob, StoreId, VirtualDiskId, WriterId};
use hedgerow_protocol::{Retention, ShardRefusal};

use super::change_log::Changes;
use super::counters::{self, Deltas};
use super::dedup::references::Owner;
use super::history::retention;
use super::keys::{self, NameKey, Position};
use super::map::{Entry, LayerAt};
use super::marks::Marks;
use super::moving::Own;
use super::rows::{BlobRow, ContainerRow, FeedRow, FloorRow, Listed};
use super::split::ShardRow;
use super::tables;
use crate::fields::after_prefix;
use crate::state::{StateError, Update, View};

/// Blobs that one step of a sweep looks at: a step costs about as much as a large commit.
pub(super) const SWEEP_STEP_BLOBS: usize = 512;

/// Why a command ended early.
#[derive(Debug)]
pub(super) enum Stop {
    /// It is refused.
    Refused(ShardRefusal),
    /// The state failed; the replica stops.
    State(StateError),
}

impl From<ShardRefusal> for Stop {
    fn from(refusal: ShardRefusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<StateError> for Stop {
    fn from(error: StateError) -> Self {
        Self::State(error)
    }
}

/// A row kept until the end of the entry.
struct Kept<T> {
    row: T,
    changed: bool,
}

/// One log entry being applied.
pub(super) struct Apply<'a> {
    state: &'a mut dyn Update,
    /// The entry's index in the log.
    entry: u64,
    /// What a split made of the shard, if one did.
    shard: Option<ShardRow>,
    next_sub: u32,
    /// The feature level, once it was read.
    level: Option<u16>,
    /// The cursor of the counters, likewise.
    cursor: Option<Vec<u8>>,
    deltas: Deltas,
    /// Present if a split has copied while some of this entry was applied.
    changes: Option<Changes>,
    containers: BTreeMap<ContainerId, Kept<Option<ContainerRow>>>,
    marks: BTreeMap<(ContainerId, WriterId), Kept<Marks>>,
    floors: BTreeMap<VirtualDiskId, Option<FloorRow>>,
    retentions: BTreeMap<VirtualDiskId, Retention>,
    /// The row that [`Self::read_to_change`] has read last, until it is written.
    last_read: Option<(NameKey, Vec<u8>)>,
    /// The large blobs that this entry has freed. They are no part of the state.
    pub(super) freed: Vec<BlobName>,
}

impl<'a> Apply<'a> {
    /// The entry at `entry` of the log.
    pub(super) fn new(state: &'a mut dyn Update, entry: u64) -> Result<Self, StateError> {
        let shard = tables::shard(&*state)?;
        Ok(Self {
            state,
            entry,
            changes: shard.as_ref().and_then(ShardRow::tracked).map(Changes::of),
            cursor: None,
            deltas: Deltas::default(),
            shard,
            next_sub: 0,
            level: None,
            containers: BTreeMap::new(),
            marks: BTreeMap::new(),
            floors: BTreeMap::new(),
            retentions: BTreeMap::new(),
            last_read: None,
            freed: Vec::new(),
        })
    }

    /// The index of the entry, counted on from the log of the shard that this one was split from.
    pub(super) fn index(&self) -> u64 {
        self.entry + self.shard.as_ref().map_or(0, |row| row.base)
    }

    /// The feature level that the log has committed.
    pub(super) fn level(&mut self) -> Result<u16, StateError> {
        if let Some(level) = self.level {
            return Ok(level);
        }
        let level = super::ShardMachine::feature_level(self.view())?;
        Ok(*self.level.insert(level))
    }

    /// What the shard has to do with splits.
    pub(super) fn shard(&self) -> Option<&ShardRow> {
        self.shard.as_ref()
    }

    pub(super) fn set_shard(&mut self, row: ShardRow) -> Result<(), StateError> {
        self.put(&keys::shard(), &row.encode())?;
        if self.changes.is_none() {
            self.changes = row.tracked().map(Changes::of);
        }
        self.shard = Some(row);
        Ok(())
    }

    /// Whether `container` is this shard's to change.
    pub(super) fn owns(&self, container: ContainerId) -> bool {
        let row = self.shard.as_ref();
        row.is_none_or(|row| row.refusal(container).is_none())
    }

    /// The next position within this entry.
    pub(super) fn position(&mut self) -> Position {
        let sub = self.next_sub;
        self.next_sub += 1;
        Position {
            index: self.index(),
            sub,
        }
    }

    /// The state as written so far; containers and marks of this entry are not in it before
    /// [`Self::write_back`].
    pub(super) fn view(&self) -> &dyn View {
        &*self.state
    }

    /// Sets a row, and keeps the counters.
    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StateError> {
        self.replace(key, Some(value))
    }

    /// Removes a row, and keeps the counters.
    pub(super) fn delete(&mut self, key: &[u8]) -> Result<(), StateError> {
        self.replace(key, None)
    }

    /// Reads a row that is about to be replaced, so that the counters need not read it again.
    pub(super) fn read_to_change(&mut self, key: NameKey) -> Result<Option<&[u8]>, StateError> {
        self.last_read = self.state.get(&key)?.map(|value| (key, value));
        Ok(self.last_read.as_ref().map(|(_, value)| &value[..]))
    }

    fn replace(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), StateError> {
        if counters::is_counted_table(key) {
            self.if_counted(key, |apply, cursor| {
                let old = match apply.last_read.take_if(|it| *it.0 == *key) {
                    Some((_, old)) => Some(old),
                    None => apply.state.get(key)?,
                };
                if let Some(old) = old {
                    counters::account(apply, cursor, (key, &old), false)?;
                }
                value.map_or(Ok(()), |new| {
                    counters::account(apply, cursor, (key, new), true)
                })
            })?;
        }
        self.write(key, value)
    }

    /// The same for the map's row of `old`, which is there as given, and of `new`. At least one is given,
    /// and both begin at the same block.
    pub(super) fn replace_entry(
        &mut self,
        at: LayerAt,
        old: Option<&Entry>,
        new: Option<&Entry>,
    ) -> Result<(), StateError> {
        let key = at.short_key(old.or(new).expect("one is given").first_block);
        self.if_counted(&key, |apply, cursor| {
            for (entry, sign) in [(old, -1), (new, 1)] {
                if let Some(entry) = entry {
                    counters::account_entry(apply, (cursor, &key), (at, entry), sign)?;
                }
            }
            Ok(())
        })?;
        self.write(&key, new.map(Entry::short_value).as_deref())
    }

    /// Calls `account` with the cursor of the counters, if they cover `key`.
    fn if_counted(
        &mut self,
        key: &[u8],
        account: impl FnOnce(&mut Self, &[u8]) -> Result<(), StateError>,
    ) -> Result<(), StateError> {
        let cursor = match self.cursor.take() {
            Some(cursor) => cursor,
            None => counters::cursor(self.view())?,
        };
        if key < cursor.as_slice() {
            account(self, &cursor)?;
        }
        self.cursor = Some(cursor);
        Ok(())
    }

    /// Sets or removes a row and no counter: those of a split move as rows of their own.
    pub(super) fn write(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), StateError> {
        self.last_read.take_if(|it| *it.0 == *key);
        if keys::is_feature(key) {
            self.level = None;
        }
        if let Some(changes) = &mut self.changes {
            changes.note(key);
        }
        match value {
            Some(value) => self.state.put(key, value),
            None => self.state.delete(key),
        }
    }

    /// Rows below `cursor` are counted from now on.
    pub(super) fn set_cursor(&mut self, cursor: Vec<u8>) -> Result<(), StateError> {
        self.write(&keys::kind(keys::COUNTED), Some(&cursor))?;
        self.cursor = Some(cursor);
        Ok(())
    }

    pub(super) fn view_and_deltas(&mut self) -> (&dyn View, &mut Deltas) {
        (&*self.state, &mut self.deltas)
    }

    /// Ends the entry.
    pub(super) fn finish(mut self) -> Result<(), StateError> {
        self.write_back()?;
        std::mem::take(&mut self.deltas).write(&mut self)?;
        let is_frozen = (self.shard.as_ref()).is_some_and(|row| row.tracked().is_none());
        let index = self.index();
        match self.changes {
            Some(_) if is_frozen && active(Mutant::SplitMissesLastEntry) => Ok(()),
            Some(changes) => changes.write(self.state, index),
            None => Ok(()),
        }
    }

    pub(super) fn container(
        &mut self,
        container: ContainerId,
    ) -> Result<Option<ContainerRow>, StateError> {
        if let Some(kept) = self.containers.get(&container) {
            return Ok(kept.row.clone());
        }
        let row = tables::container(&*self.state, container)?;
        let kept = Kept {
            row: row.clone(),
            changed: false,
        };
        self.containers.insert(container, kept);
        Ok(row)
    }

    /// The row of `container`, for a change in place.
    pub(super) fn container_mut(
        &mut self,
        container: ContainerId,
    ) -> Result<Option<&mut ContainerRow>, StateError> {
        if !self.containers.contains_key(&container) {
            self.container(container)?;
        }
        let kept = self.containers.get_mut(&container).expect("it was read");
        kept.changed |= kept.row.is_some();
        Ok(kept.row.as_mut())
    }

    pub(super) fn set_container(&mut self, container: ContainerId, row: Option<ContainerRow>) {
        let kept = Kept { row, changed: true };
        self.containers.insert(container, kept);
    }

    pub(super) fn marks(
        &mut self,
        container: ContainerId,
        writer: WriterId,
    ) -> Result<Marks, StateError> {
        let container = container.home();
        if let Some(kept) = self.marks.get(&(container, writer)) {
            return Ok(kept.row.clone());
        }
        let row = tables::marks(&*self.state, container, writer)?;
        let kept = Kept {
            row: row.clone(),
            changed: false,
        };
        self.marks.insert((container, writer), kept);
        Ok(row)
    }

    pub(super) fn set_marks(&mut self, container: ContainerId, writer: WriterId, row: Marks) {
        let kept = Kept { row, changed: true };
        self.marks.insert((container.home(), writer), kept);
    }

    pub(super) fn floor(&mut self, disk: VirtualDiskId) -> Result<Option<FloorRow>, StateError> {
        let disk = disk.home();
        if let Some(row) = self.floors.get(&disk) {
            return Ok(row.clone());
        }
        let row = tables::floor(&*self.state, disk)?;
        self.floors.insert(disk, row.clone());
        Ok(row)
    }

    pub(super) fn set_floor(
        &mut self,
        disk: VirtualDiskId,
        row: FloorRow,
    ) -> Result<(), StateError> {
        self.put(&keys::floor(disk), &row.encode())?;
        self.floors.insert(disk, Some(row));
        Ok(())
    }

    pub(super) fn retention(&mut self, disk: VirtualDiskId) -> Result<Retention, StateError> {
        let disk = disk.home();
        if let Some(row) = self.retentions.get(&disk) {
            return Ok(*row);
        }
        let row = retention::read(&*self.state, disk)?;
        self.retentions.insert(disk, row);
        Ok(row)
    }

    /// Replaces the retention of `disk`; the default has no row.
    pub(super) fn set_retention(
        &mut self,
        disk: VirtualDiskId,
        row: Retention,
    ) -> Result<(), StateError> {
        if self.retention(disk)? == row {
            return Ok(());
        }
        let unindexed = (self.level()? >= hedgerow_protocol::LEVEL_CHANGE_INDEX)
            .then(|| retention::newest_unindexed(self.view(), disk))
            .transpose()?;
        self.retentions.insert(disk, row);
        let key = keys::retention(disk);
        if row == Retention::default() {
            return self.delete(&key);
        }
        self.put(&key, &retention::encode(row, unindexed))
    }

    /// Records that this entry changed what refers to the blobs of `container`, so that the search
    /// for garbage looks at it again.
    pub(super) fn note_change(&mut self, container: ContainerId) -> Result<(), StateError> {
        let container = container.home();
        if let Some(mut row) = self.container(container)? {
            row.last_change = self.index();
            self.set_container(container, Some(row));
        }
        Ok(())
    }

    /// An overwrite in `container` has released blocks of `owner`, which after a revert may be an
    /// ancestor's: what is left of it may now be worth compacting.
    pub(super) fn note_release(
        &mut self,
        container: ContainerId,
        owner: Owner,
    ) -> Result<(), StateError> {
        if let Owner::Blob(blob) = owner
            && blob.container.home() != container
            && self.level()? >= hedgerow_protocol::LEVEL_OBJECTS
        {
            self.note_change(blob.container)?;
        }
        Ok(())
    }

    /// Writes the kept containers and marks, and forgets them.
    pub(super) fn write_back(&mut self) -> Result<(), StateError> {
        for (container, kept) in std::mem::take(&mut self.containers) {
            if !kept.changed {
                continue;
            }
            let key = keys::container(container);
            match kept.row {
                Some(row) => self.put(&key, &row.encode())?,
                None => self.delete(&key)?,
            }
        }
        for ((container, writer), kept) in std::mem::take(&mut self.marks) {
            if kept.changed {
                let key = keys::marks(container, writer);
                self.put(&key, &kept.row.encode())?;
            }
        }
        Ok(())
    }

    /// Tells `store` something, at a new position of its feed.
    pub(super) fn tell(&mut self, store: StoreId, news: FeedRow) -> Result<Position, StateError> {
        let position = self.position();
        let key = keys::feed(store, position);
        self.put(&key, &news.encode())?;
        Ok(position)
    }

    pub(super) fn untell(&mut self, store: StoreId, position: Position) -> Result<(), StateError> {
        self.delete(&keys::feed(store, position))
    }

    /// Lists `name` in the feed of `store`, in place of an older row.
    pub(super) fn list(
        &mut self,
        name: BlobName,
        blob: &mut BlobRow,
        store: StoreId,
    ) -> Result<(), StateError> {
        self.unlist(blob, store)?;
        let position = self.tell(store, FeedRow::Incomplete(name))?;
        blob.listed.push(Listed { store, position });
        Ok(())
    }

    /// Takes `name` out of the feed of `store`; answers whether it stood there.
    pub(super) fn unlist(
        &mut self,
        blob: &mut BlobRow,
        store: StoreId,
    ) -> Result<bool, StateError> {
        let Some(at) = blob.listed.iter().position(|listed| listed.store == store) else {
            return Ok(false);
        };
        let listed = blob.listed.remove(at);
        self.untell(store, listed.position)?;
        Ok(true)
    }

    /// Begins to list anew what `store` lacks of `container`, from its first blob.
    pub(super) fn start_sweep(
        &mut self,
        store: StoreId,
        container: ContainerId,
    ) -> Result<(), StateError> {
        let from = keys::blobs_of(container);
        self.put(&keys::sweep(store, container), &from)
    }

    /// Goes on with the first sweep of `store`: for each blob its feed comes to say what is true.
    pub(super) fn sweep_step(&mut self, store: StoreId) -> Result<(), StateError> {
        let own = Own::of(&*self.state)?;
        let Some((key, from)) = own.sweep_of(&*self.state, store)? else {
            return Ok(());
        };
        let (_, container) = keys::sweep_of_key(&key)?;
        let placement = self.container(container)?.and_then(|row| row.placement);
        let slot = placement
            .as_ref()
            .and_then(|placement| placement.member(store))
            .filter(|member| member.is_writable())
            .map(|member| member.slot);
        let end = after_prefix(&keys::blobs_of(container));
        let blobs = self
            .state
            .scan(&from, &end, Knob::RebuildPage.of(SWEEP_STEP_BLOBS))?;
        for (blob_key, value) in &blobs {
            let name = keys::name_of_key(blob_key)?;
            let mut blob = BlobRow::decode(value)?;
            let lacks = slot.is_some_and(|slot| !blob.is_held_by(slot));
            let changed = if lacks {
                self.list(name, &mut blob, store)?;
                true
            } else {
                self.unlist(&mut blob, store)?
            };
            if changed {
                self.put(blob_key, &blob.encode())?;
            }
        }
        match blobs.last() {
            Some((last, _)) if blobs.len() == Knob::RebuildPage.of(SWEEP_STEP_BLOBS) => {
                let mut next = last.clone();
                next.push(0);
                self.put(&key, &next)
            }
            _ => self.delete(&key),
        }
    }
}
