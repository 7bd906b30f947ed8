//! [`Room`]: how much a pool can still take, and how fast.
//!
//! Dead data is room, since the cleaner turns it into free space. A pool is *full* when live data and
//! metadata leave less than the cleaner's slack. Below that, writers are paced to the cleaner.
//!
//! Invariants: no write takes the cleaner's three segments, or what the pool's other users need next,
//! except that recovery may take half of both; a rewrite keeps its room when those users grow; nothing
//! here reads or writes.

use hedgerow_protocol::{BLOB_BYTES_MAX, PoolSpace};

/// Clients leave one part in so many of the capacity. With less dead data than that, the cleaner would
/// copy over ten bytes for each that it frees.
const SLACK_SHARE: u64 = 16;
/// The cleaner works while less than one part in so many is free. Space that is free is no slack.
const FREE_SHARE: u64 = 64;

/// The cleaner's reserve: what the fresh and the cold segment have not used yet, and the next cold one.
pub(crate) const CLEANER_SEGMENTS: u64 = 3;

/// Who writes, and so how much of the reserve it may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum WriteClass {
    /// New data, or a new copy of it: nothing of the reserve.
    Client,
    /// It replaces more than it stores, as a relocation or a repair does: half of the slack.
    Rewrite,
    /// A write that was acknowledged, without which its container cannot be read.
    Recovery,
}

/// What others than the store keep in its pool: Pages, in the system pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Others {
    /// Bytes of their files.
    pub used_bytes: u64,
    /// Bytes that they may want at once, and must not be refused. No client's blob takes that room on
    /// the file system.
    pub growth_bytes: u64,
}

/// The limits of a pool, as last seen.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Capacity {
    pub(crate) capacity_bytes: u64,
    /// What the file system could give to segments and their index, with what they had.
    pub(crate) ceiling_bytes: u64,
    /// The size of a segment, or of the largest one if an earlier release made larger ones.
    pub(crate) segment_bytes: u64,
    /// The last extent segment did not fit.
    pub(crate) refused: bool,
    /// Space was short in the last round, and the cleaner found nothing to free.
    pub(crate) is_stuck: bool,
    pub(crate) others: Others,
    /// How far their growth has pushed live data into the reserve. It is not held against rewrites and
    /// recoveries, which would else be refused just when a pool needs them.
    pub(crate) overrun_bytes: u64,
}

impl Capacity {
    pub(crate) fn of(capacity_bytes: u64) -> Self {
        Self {
            capacity_bytes,
            ..Self::default()
        }
    }
}

/// What a pool holds, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Contents {
    pub(crate) journal: u64,
    /// Segments as far as they are written, their index, and blobs on their way there.
    pub(crate) stored: u64,
    /// The part of that which the cleaner can free.
    pub(crate) dead: u64,
}

/// The room of a pool.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Room {
    pub(crate) capacity: Capacity,
    pub(crate) contents: Contents,
}

impl Room {
    /// What segments may take in all by the configuration, and by the file system.
    fn limits(self) -> [u64; 2] {
        let taken = self.contents.journal + self.capacity.others.used_bytes;
        let configured = self.capacity.capacity_bytes.saturating_sub(taken);
        [configured, self.capacity.ceiling_bytes]
    }

    /// What they may take for `class`. Metadata that outgrows its part of the configured capacity is not
    /// refused; the cleaner makes room for it afterwards.
    fn limit(self, class: WriteClass) -> u64 {
        let ([configured, ceiling], capacity) = (self.limits(), self.capacity);
        let growth = capacity.others.growth_bytes;
        let part = growth.min(capacity.capacity_bytes / FREE_SHARE);
        let less = |limit: u64, growth: u64| {
            let reserve = CLEANER_SEGMENTS * capacity.segment_bytes + growth;
            limit.saturating_sub(reserve >> u8::from(class == WriteClass::Recovery))
        };
        let limit = less(configured, part).min(less(ceiling, growth));
        if class == WriteClass::Client {
            return limit;
        }
        let most = ceiling.saturating_sub(CLEANER_SEGMENTS * capacity.segment_bytes);
        (limit + capacity.overrun_bytes).min(most).max(limit)
    }

    /// The overrun once the pool's other users have changed from `before` to what they are now.
    pub(crate) fn overrun_since(self, before: Others) -> u64 {
        let total = |others: Others| others.used_bytes + others.growth_bytes;
        let grown = total(self.capacity.others).saturating_sub(total(before));
        let live = self.contents.stored.saturating_sub(self.contents.dead);
        let wanted = live + self.size() / SLACK_SHARE;
        let excess = wanted.saturating_sub(self.limit(WriteClass::Client));
        excess.min(self.capacity.overrun_bytes + grown)
    }

    /// The capacity, or what the file system can give if that is less.
    fn size(self) -> u64 {
        let [configured, ceiling] = self.limits();
        self.capacity.capacity_bytes - configured.saturating_sub(ceiling)
    }

    /// What `class` can write before the cleaner has freed anything.
    pub(crate) fn free(self, class: WriteClass) -> u64 {
        self.limit(class).saturating_sub(self.contents.stored)
    }

    /// What `class` can write in all.
    pub(crate) fn available(self, class: WriteClass) -> u64 {
        let slack = match class {
            WriteClass::Client => self.size() / SLACK_SHARE,
            WriteClass::Rewrite => self.size() / SLACK_SHARE / 2,
            WriteClass::Recovery => 0,
        };
        let live = self.contents.stored.saturating_sub(self.contents.dead);
        let available = self.limit(class).saturating_sub(live + slack);
        match self.capacity {
            Capacity { refused: true, .. } => 0,
            Capacity { is_stuck: true, .. } => available.min(self.free(class)),
            _ => available,
        }
    }

    /// Whether `bytes` more do not fit, however long they wait.
    pub(crate) fn is_full(self, class: WriteClass, bytes: u64) -> bool {
        self.available(class) < bytes.max(1)
    }

    /// Below this much free space the cleaner works, and writers are paced.
    pub(crate) fn low_water(self) -> u64 {
        (self.size() / FREE_SHARE).max(self.capacity.segment_bytes)
    }

    /// Where every byte is, if blobs have `live_bytes` of payload.
    pub(crate) fn space(self, live_bytes: u64) -> PoolSpace {
        let Contents {
            journal,
            stored,
            dead,
        } = self.contents;
        let kept = stored.saturating_sub(dead);
        let live_bytes = live_bytes.min(kept);
        // A pool that refuses large writes is full, though small ones may use up the rest.
        let blob_bytes = u64::from(BLOB_BYTES_MAX).min(self.size() / FREE_SHARE);
        let available = self.available(WriteClass::Client);
        let mut space = PoolSpace {
            live_bytes,
            metadata_bytes: kept - live_bytes + self.capacity.others.used_bytes,
            journal_bytes: journal,
            reserve_bytes: 0,
            available_bytes: available * u64::from(available >= blob_bytes),
            reclaimable_bytes: dead,
        };
        let counted = kept + self.capacity.others.used_bytes + journal + space.available_bytes;
        space.reserve_bytes = self.size().saturating_sub(counted);
        space
    }

    /// What clients' writes leave of a pool that is filled to the end.
    pub(crate) fn reserve(self) -> u64 {
        let [configured, ceiling] = self.limits();
        configured.min(ceiling) - self.limit(WriteClass::Client) + self.size() / SLACK_SHARE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLASSES: [WriteClass; 3] = [
        WriteClass::Client,
        WriteClass::Rewrite,
        WriteClass::Recovery,
    ];

    /// Its reserve: 300 for the cleaner, 100 for growth and 400 of slack.
    fn room(stored: u64, dead: u64) -> Room {
        let others = Others {
            used_bytes: 300,
            growth_bytes: 1000,
        };
        Room {
            capacity: Capacity {
                capacity_bytes: 6400,
                ceiling_bytes: 1 << 20,
                segment_bytes: 100,
                others,
                ..Capacity::default()
            },
            contents: Contents {
                journal: 300,
                stored,
                dead,
            },
        }
    }

    #[test]
    fn dead_data_is_room_and_only_live_data_fills_a_pool() {
        let available = |room: Room| CLASSES.map(|class| room.available(class));
        assert_eq!(available(room(0, 0)), [5000, 5200, 5600]);
        assert_eq!(available(room(5000, 0)), [0, 200, 600]);
        assert_eq!(available(room(5400, 1400)), [1000, 1200, 1600]);
        assert_eq!(room(5400, 1400).free(WriteClass::Client), 0);
        let mut stuck = room(5390, 1400);
        stuck.capacity.is_stuck = true;
        assert_eq!(available(stuck), [10, 10, 210]);
    }

    #[test]
    fn a_small_file_system_keeps_all_of_the_growth_free() {
        let mut small = room(0, 0);
        small.capacity.ceiling_bytes = 2500;
        assert_eq!(small.free(WriteClass::Client), 1200);
        assert_eq!(small.available(WriteClass::Client), 1200 - 3100 / 16);
    }

    #[test]
    fn a_rewrite_keeps_its_room_when_metadata_grows_in_a_full_pool() {
        let mut room = room(5000, 0);
        let look = |room: &mut Room, used_bytes| {
            let before = room.capacity.others;
            room.capacity.others.used_bytes = used_bytes;
            room.capacity.overrun_bytes = room.overrun_since(before);
            CLASSES.map(|class| room.available(class))
        };
        assert_eq!(look(&mut room, 900), [0, 200, 600]);
        room.contents.stored += 150;
        assert_eq!(look(&mut room, 900), [0, 50, 450], "it is given once");
        room.contents.dead = 1000;
        assert_eq!(look(&mut room, 900), [250, 450, 850]);
        assert_eq!(room.capacity.overrun_bytes, 0);
    }

    #[test]
    fn every_byte_is_accounted_for() {
        let room = room(5400, 1400);
        let expected = PoolSpace {
            live_bytes: 3900,
            metadata_bytes: 400,
            journal_bytes: 300,
            reserve_bytes: 800,
            available_bytes: 1000,
            reclaimable_bytes: 1400,
        };
        assert_eq!((room.space(3900), room.reserve()), (expected, 800));
    }

    #[test]
    fn the_journal_does_not_count_as_fullness() {
        let percent = |stored| room(stored, 0).space(stored).used_percent();
        // Pages' 300 bytes are all that the empty pool uses, and clients can add 5,000.
        assert_eq!([0, 2350, 5000].map(percent), [5, 50, 100]);
    }

    #[test]
    fn a_pool_without_room_for_a_large_write_shows_none() {
        let space = room(4950, 0).space(4950);
        assert_eq!((space.available_bytes, space.reserve_bytes), (0, 850));
    }
}
