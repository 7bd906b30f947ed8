//! The open files of extent segments: a cache that closes the least recently used.
//!
//! Invariants: a file that somebody else holds is never evicted, and writers hold theirs until it
//! is synced, so no write-back error is lost with a closed descriptor; after each insertion no more
//! than the capacity are open, apart from those in use.
//! Does not: open files, or know whether a segment exists.

use std::collections::BTreeMap;
use std::sync::Arc;

use hedgerow_env::File;

/// Open files by segment number.
pub(super) struct OpenFiles {
    capacity: usize,
    /// Each with the tick of its last use.
    files: BTreeMap<u64, (Arc<dyn File>, u64)>,
    /// Segment numbers by the tick of their last use.
    by_age: BTreeMap<u64, u64>,
    tick: u64,
}

impl OpenFiles {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            capacity,
            files: BTreeMap::new(),
            by_age: BTreeMap::new(),
            tick: 0,
        }
    }

    pub(super) fn lower_limit(&mut self, capacity: usize) {
        self.capacity = self.capacity.min(capacity);
        self.shrink_to(self.capacity);
    }

    /// The file of `segment`, if it is open.
    pub(super) fn get(&mut self, segment: u64) -> Option<Arc<dyn File>> {
        let (file, used) = self.files.get_mut(&segment)?;
        self.by_age.remove(used);
        self.tick += 1;
        *used = self.tick;
        self.by_age.insert(self.tick, segment);
        Some(Arc::clone(file))
    }

    /// Keeps `file` open, unless a concurrent caller was first. Returns the one that is kept.
    pub(super) fn insert(&mut self, segment: u64, file: Arc<dyn File>) -> Arc<dyn File> {
        if let Some(present) = self.get(segment) {
            return present;
        }
        self.tick += 1;
        self.files.insert(segment, (Arc::clone(&file), self.tick));
        self.by_age.insert(self.tick, segment);
        self.shrink_to(self.capacity);
        file
    }

    /// Takes the file of `segment` out.
    pub(super) fn remove(&mut self, segment: u64) -> Option<Arc<dyn File>> {
        let (file, used) = self.files.remove(&segment)?;
        self.by_age.remove(&used);
        Some(file)
    }

    /// Closes idle files, oldest first, until no more than `count` are open or none is idle.
    pub(super) fn shrink_to(&mut self, count: usize) {
        let excess = self.files.len().saturating_sub(count);
        let is_idle = |segment: &u64| Arc::strong_count(&self.files[segment].0) == 1;
        let idle = self.by_age.values().copied().filter(is_idle);
        let evicted: Vec<u64> = idle.take(excess).collect();
        for segment in evicted {
            self.remove(segment);
        }
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::OpenMode;

    use super::*;
    use crate::testing::World;

    #[test]
    fn the_least_recently_used_idle_file_is_closed_and_a_held_one_never() {
        let world = World::new(1);
        let env = world.env();
        world.run(async move {
            let open = |segment: u64| env.disk().open(&format!("{segment}"), OpenMode::Create);
            let kept = |files: &OpenFiles| files.files.keys().copied().collect::<Vec<_>>();
            let mut files = OpenFiles::new(3);
            let _unsynced = files.insert(0, open(0).await.unwrap());
            files.insert(1, open(1).await.unwrap());
            files.insert(2, open(2).await.unwrap());
            files.get(1).unwrap();
            files.insert(3, open(3).await.unwrap());
            assert_eq!(kept(&files), [0, 1, 3]);
            files.shrink_to(0);
            assert_eq!(kept(&files), [0]);
        });
    }
}
