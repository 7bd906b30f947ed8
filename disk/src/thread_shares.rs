//! Each directory's share of the blocking threads. A call to a disk that hangs keeps its thread though nobody waits
//! for it any more; without shares such calls take every thread in the end, and sound disks stand still, too.
//!
//! Invariant: no more than [`THREADS`] calls to what lies in one directory have begun and not ended.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use tokio::sync::Semaphore;

/// Enough to keep an SSD busy.
const THREADS: usize = 64;

/// The shares that are in use, by directory.
#[derive(Default)]
pub(crate) struct ThreadShares(Mutex<BTreeMap<String, Weak<Semaphore>>>);

/// That of one directory.
#[derive(Debug, Clone)]
pub(crate) struct Share(Arc<Semaphore>);

impl ThreadShares {
    /// The share of the directory in which `path` lies; a name without any has its own.
    pub(crate) fn of(&self, path: &str) -> Share {
        let directory = path.rsplit_once('/').map_or(path, |(above, _)| above);
        let mut shares = self.0.lock().expect("no panic under this lock");
        if let Some(share) = shares.get(directory).and_then(Weak::upgrade) {
            return Share(share);
        }
        shares.retain(|_, share| share.strong_count() > 0);
        let share = Arc::new(Semaphore::new(THREADS));
        shares.insert(directory.to_owned(), Arc::downgrade(&share));
        Share(share)
    }
}

impl Share {
    /// Waits for the turn of `job`, which lasts until it has run.
    pub(crate) async fn admit<T>(self, job: impl FnOnce() -> T) -> impl FnOnce() -> T {
        let turn = self.0.acquire_owned().await.expect("it is never closed");
        move || {
            let _turn = turn;
            job()
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn calls_that_hang_hold_up_their_own_directory_alone() {
        let shares = ThreadShares::default();
        let begin = |path: &str| shares.of(path).admit(|| ()).now_or_never();
        let hanging = (0..THREADS).map(|file| begin(&format!("pool-1/extents/{file}")).unwrap());
        let mut hanging: Vec<_> = hanging.collect();
        assert!(begin("pool-1/extents/another").is_none());
        assert!(begin("pool-0/extents/0").is_some());
        hanging.pop().unwrap()();
        assert!(begin("pool-1/extents/another").is_some());
    }
}
