//! What the files of one pool on one file system share: a ring and idle buffers.
//!
//! Invariant: no ring or lock on the data path is shared by two pools.
//! Does not: fail. Without a ring, calls go to the thread pool.

use std::collections::BTreeMap;
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use super::OsOptions;
use super::buffers::{Buffers, IdleBudget};
use super::file_systems;
use super::locks;
use super::ring::Ring;

/// A ring that could not be made (no descriptor, no memory) or that failed is tried again after this.
const RING_RETRY_PAUSE: Duration = Duration::from_secs(10);

/// The devices of a node, by the first part of the path and the file system.
pub(super) struct Devices {
    /// The root's lock file.
    lock: Arc<std::fs::File>,
    io_uring: bool,
    direct_io: bool,
    budget: Arc<IdleBudget>,
    known: Mutex<BTreeMap<(String, u64), Arc<Device>>>,
}

impl Devices {
    pub(super) fn new(lock: std::fs::File, io_uring: bool, options: OsOptions) -> Self {
        Self {
            lock: Arc::new(lock),
            io_uring,
            direct_io: options.direct_io,
            budget: Arc::new(IdleBudget::new(options.buffer_bytes)),
            known: Mutex::default(),
        }
    }

    /// The device of `file`, which is open at `path`. It may block.
    pub(super) fn of(&self, path: &str, file: &std::fs::File) -> std::io::Result<Arc<Device>> {
        let pool = path.split_once('/').map_or("", |(first, _)| first);
        let key = (pool.to_owned(), file.metadata()?.dev());
        let known = || self.known.lock().expect("no panic under this lock");
        if let Some(device) = known().get(&key) {
            return Ok(Arc::clone(device));
        }
        locks::lock_device(&self.lock, key.1)?;
        let device = Arc::new(Device {
            buffers: Buffers::new(Arc::clone(&self.budget)),
            writes_never_wait: self.io_uring && file_systems::submits_without_waiting(file, key.1),
            direct_io: self.direct_io,
            ring: self.io_uring.then(Mutex::default),
            lock: Arc::clone(&self.lock),
        });
        Ok(Arc::clone(known().entry(key).or_insert(device)))
    }

    /// Drops the devices of `pool`. Its next file system may get the same device number.
    pub(super) fn forget(&self, pool: &str) {
        let mut known = self.known.lock().expect("no panic under this lock");
        known.retain(|(own, _), _| own != pool);
    }

    /// Releases the lock of the root, and of each device on which no pool `is_busy`.
    pub(super) fn unlock(&self, is_busy: impl Fn(&str) -> bool) {
        let known = self.known.lock().expect("no panic under this lock");
        // Their reapers may have ended with the runtime.
        let rings = known
            .values()
            .filter_map(|device| device.ring.as_ref()?.lock().ok()?.ring.clone());
        rings.for_each(|ring| ring.reap());
        let busy = known
            .keys()
            .filter(|(pool, _)| !pool.is_empty() && is_busy(pool));
        locks::unlock_all_but(&self.lock, &busy.map(|(_, device)| *device).collect());
    }

    pub(super) fn lock_descriptor(&self) -> RawFd {
        self.lock.as_raw_fd()
    }

    /// How many requests each device's ring has taken.
    #[cfg(test)]
    pub(super) fn ring_requests(&self) -> Vec<u64> {
        let requests = |device: &Arc<Device>| {
            let slot = device.ring.as_ref()?.lock().unwrap();
            Some(slot.ring.as_ref()?.requests())
        };
        let known = self.known.lock().unwrap();
        known.values().filter_map(requests).collect()
    }
}

/// One pool's part of one file system.
pub(super) struct Device {
    pub(super) buffers: Arc<Buffers>,
    /// See [`file_systems::submits_without_waiting`].
    pub(super) writes_never_wait: bool,
    /// See [`OsOptions::direct_io`].
    pub(super) direct_io: bool,
    /// `None` without io_uring.
    ring: Option<Mutex<Slot>>,
    /// Keeps the root locked until the last file is closed.
    lock: Arc<std::fs::File>,
}

#[derive(Default)]
struct Slot {
    ring: Option<Arc<Ring>>,
    retry_at: Option<Instant>,
}

impl Device {
    /// The ring, which is made at first use, on the current runtime.
    pub(super) fn ring(&self) -> Option<Arc<Ring>> {
        let slot = self.ring.as_ref()?.lock();
        let mut slot = slot.expect("no panic under this lock");
        if slot.ring.as_ref().is_none_or(|ring| ring.is_retired()) {
            let now = Instant::now();
            if slot.retry_at.is_some_and(|at| now < at) {
                return None;
            }
            slot.retry_at = Some(now + RING_RETRY_PAUSE);
            slot.ring = Ring::start(&self.lock).ok();
        }
        slot.ring.clone()
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        let slot = self.ring.take().and_then(|slot| slot.into_inner().ok());
        if let Some(ring) = slot.and_then(|slot| slot.ring) {
            // Each request holds its file and so this device: none is in flight.
            ring.close();
        }
    }
}
