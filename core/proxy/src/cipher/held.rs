//! [`HeldKeys`]: how long a proxy keeps a disk's unwrapped keys.
//!
//! Invariants: keys are kept for each disk, not for each ring, and go when the disk is released, so
//! a new attach asks the key service; the successor of a lost attachment does not.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{Env, Instant, KeyError, VirtualDiskId, event};
use hedgerow_net::GroupClient;
use hedgerow_protocol::DiskRecord;

use super::keys::Keys;
use super::rings::{KeyRings, RingError};
use crate::error::AttachError;

/// Keys outlive their last use by this long: the calls of an export follow one another within it.
const KEEP_UNUSED: Duration = Duration::from_secs(2);
/// Those of a lost attachment outlive it by this long, which outlasts a lease and an election.
const KEEP_AFTER_LOSS: Duration = Duration::from_secs(30);
/// A failure is repeated for this long, so that queued commands do not each wait for a time-out.
const KEEP_FAILURE: Duration = Duration::from_millis(500);

struct HeldEntry {
    keys: Result<Arc<Keys>, KeyError>,
    until: Instant,
}

/// The keys of the disks that a proxy has attached or reads.
pub(crate) struct HeldKeys {
    env: Env,
    groups: GroupClient,
    entries: Mutex<BTreeMap<VirtualDiskId, HeldEntry>>,
}

impl HeldKeys {
    pub(crate) fn new(env: Env, groups: GroupClient) -> Self {
        let entries = Mutex::default();
        Self {
            env,
            groups,
            entries,
        }
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<VirtualDiskId, HeldEntry>> {
        self.entries.lock().expect("no panic under this lock")
    }

    fn get(&self, disk: VirtualDiskId, now: Instant) -> Option<Result<Arc<Keys>, KeyError>> {
        let mut entries = self.entries();
        let entry = entries.get_mut(&disk)?;
        match entry.keys {
            Ok(_) => entry.until = entry.until.max(now + KEEP_UNUSED),
            Err(_) if now >= entry.until => return None,
            Err(_) => {}
        }
        Some(entry.keys.clone())
    }

    /// Returns what is kept from now on: keys that another task has got meanwhile stay.
    fn put(
        &self,
        disk: VirtualDiskId,
        keys: Result<Arc<Keys>, KeyError>,
        now: Instant,
    ) -> Result<Arc<Keys>, KeyError> {
        let mut entries = self.entries();
        if let Some(HeldEntry { keys: Ok(kept), .. }) = entries.get(&disk) {
            return Ok(Arc::clone(kept));
        }
        let until = now + keys.as_ref().map_or(KEEP_FAILURE, |_| KEEP_UNUSED);
        entries.insert(disk, HeldEntry { keys, until });
        entries[&disk].keys.clone()
    }

    /// Drops the keys of a disk that was released.
    pub(crate) fn forget(&self, disk: VirtualDiskId) {
        self.entries().remove(&disk);
    }

    /// Keeps the keys of a disk that was released after all, for as long as the caller has them.
    pub(crate) fn keep(&self, record: &DiskRecord, keys: &Arc<Keys>) {
        if record.policy.has_key_ring() {
            let _kept = self.put(record.disk, Ok(Arc::clone(keys)), self.env.now());
        }
    }

    /// Drops what nobody has used for its time.
    pub(crate) fn sweep(&self, now: Instant, attached: impl Iterator<Item = VirtualDiskId>) {
        let mut entries = self.entries();
        for disk in attached {
            if let Some(HeldEntry { keys: Ok(_), until }) = entries.get_mut(&disk) {
                *until = now + KEEP_AFTER_LOSS;
            }
        }
        let is_used = |keys: &Arc<Keys>| Arc::strong_count(keys) > 1;
        entries.retain(|_, entry| now < entry.until || entry.keys.as_ref().is_ok_and(is_used));
    }

    /// The keys of the disk `record`. For a disk without a ring it asks nobody and does not wait.
    pub(crate) async fn keys_for(&self, record: &DiskRecord) -> Result<Arc<Keys>, AttachError> {
        if !record.policy.has_key_ring() {
            return Ok(Arc::new(Keys::none(&record.policy)));
        }
        let (env, disk, name) = (&self.env, record.disk, &record.name);
        if let Some(kept) = self.get(disk, env.now()) {
            return Ok(kept?);
        }
        let rings = KeyRings::new(env.clone(), self.groups.clone());
        let keys = match Box::pin(rings.keys_of(disk)).await {
            Ok(Some(keys)) if keys.fit(&record.policy) => Ok(Arc::new(keys)),
            Ok(Some(_)) => Err(KeyError::WrongKey("its ring is of another cipher".into())),
            Ok(None) => return Err(AttachError::NoSuchDisk(name.clone())),
            Err(RingError::Key(error)) => Err(error),
            Err(error) => return Err(AttachError::TryAgain(error.to_string())),
        };
        if let Err(error) = &keys {
            event!(env, Warn, "proxy", "{name}: its keys: {error}");
        }
        Ok(self.put(disk, keys, env.now())?)
    }
}
