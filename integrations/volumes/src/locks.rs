//! [`Locks`]: one call at a time for each volume, so that a retry never overtakes its original.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::sync::OwnedMutexGuard;

use crate::error::{Kind, Result};

/// Bounds the retries that queue behind a call that hangs. Docker waits 2 minutes for a mount.
const WAIT_MAX: Duration = Duration::from_secs(100);

#[derive(Default)]
pub(crate) struct Locks(Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>);

impl Locks {
    pub(crate) async fn lock(&self, name: &str) -> Result<OwnedMutexGuard<()>> {
        let locked = tokio::time::timeout(WAIT_MAX, self.of(name).lock_owned()).await;
        locked.map_err(|_| Kind::Busy.because(format!("an earlier call for {name} still runs")))
    }

    fn of(&self, name: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.0.lock().expect("no panic under this lock");
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(name).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(name.to_owned(), Arc::downgrade(&lock));
        lock
    }
}
