//! [`Claims`]: the containers that this node's compaction or erasure coding is working on. Of two compactors in
//! one container, the later would fence the earlier.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use hedgerow_env::ContainerId;

/// Clones share the set.
#[derive(Clone, Default)]
pub(super) struct Claims(Arc<Mutex<BTreeSet<ContainerId>>>);

/// It ends when it is dropped.
pub(super) struct Claim<'a>(&'a Claims, ContainerId);

impl Claims {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<ContainerId>> {
        self.0.lock().expect("no panic under this lock")
    }

    /// `None` if `container` is claimed already.
    pub(super) fn take(&self, container: ContainerId) -> Option<Claim<'_>> {
        self.lock()
            .insert(container)
            .then(|| Claim(self, container))
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}
