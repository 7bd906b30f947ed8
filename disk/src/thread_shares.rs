//! Each directory's share of the calls in flight. A call to a disk that hangs keeps its thread, ours or the
//! kernel's, though nobody waits for it any more; without shares such calls take every thread in the end, and
//! healthy disks stand still, too.
//!
//! Invariant: no more than [`CALLS`] calls to what lies in one directory have begun and not ended.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Enough to keep an SSD busy.
const CALLS: usize = 64;
/// A device that completes nothing for so long may be hung. Far above a healthy one's latency, and
/// far below the time-outs of peers.
pub(crate) const STALL_TIME: Duration = Duration::from_millis(250);

/// The shares that are in use, by directory.
#[derive(Default)]
pub(crate) struct ThreadShares {
    shares: Mutex<BTreeMap<String, Weak<Calls>>>,
    is_closed: Arc<AtomicBool>,
}

/// That of one directory.
#[derive(Debug, Clone)]
pub(crate) struct Share(Arc<Calls>);

#[derive(Debug)]
struct Calls {
    free: Semaphore,
    created: Instant,
    /// When, after `created`, a call last ended, or began while none was in flight.
    progress_ms: AtomicU64,
    /// Calls in flight on their callers' own threads, which need no place in the share.
    blocking: AtomicU64,
    is_closed: Arc<AtomicBool>,
}

/// One call's place in a share, until it is dropped.
pub(crate) struct Turn(Arc<Calls>);

impl ThreadShares {
    /// The share of the directory in which `path` lies; a name without any has its own.
    pub(crate) fn of(&self, path: &str) -> Share {
        let directory = path.rsplit_once('/').map_or(path, |(above, _)| above);
        let mut shares = self.shares.lock().expect("no panic under this lock");
        if let Some(share) = shares.get(directory).and_then(Weak::upgrade) {
            return Share(share);
        }
        shares.retain(|_, share| share.strong_count() > 0);
        let share = Arc::new(Calls {
            free: Semaphore::new(CALLS),
            created: Instant::now(),
            progress_ms: AtomicU64::new(0),
            blocking: AtomicU64::new(0),
            is_closed: Arc::clone(&self.is_closed),
        });
        shares.insert(directory.to_owned(), Arc::downgrade(&share));
        Share(share)
    }

    /// The shares of `directory` and of those below it that an open file or a call has.
    pub(crate) fn below(&self, directory: &str) -> Vec<Share> {
        let shares = self.shares.lock().expect("no panic under this lock");
        let is_below = |name: &str| std::path::Path::new(name).starts_with(directory);
        let below = shares.iter().filter(|(name, _)| is_below(name));
        below
            .filter_map(|(_, share)| share.upgrade().map(Share))
            .collect()
    }

    /// No call begins from now on: its caller waits for ever.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
    }
}

impl Share {
    /// Waits for a call's turn.
    pub(crate) async fn turn(&self) -> Turn {
        if self.0.is_idle() {
            self.0.note_progress();
        }
        let permit = self.0.free.acquire().await;
        permit.expect("it is never closed").forget();
        let turn = Turn(Arc::clone(&self.0));
        if self.0.is_closed() {
            drop(turn);
            return std::future::pending().await;
        }
        turn
    }

    /// Runs `call` on this thread, and counts it as in flight meanwhile.
    pub(crate) fn counted<T>(&self, call: impl FnOnce() -> T) -> T {
        self.0.blocking.fetch_add(1, Ordering::SeqCst);
        let result = (!self.0.is_closed()).then(call);
        self.0.blocking.fetch_sub(1, Ordering::SeqCst);
        result.unwrap_or_else(|| {
            loop {
                std::thread::park();
            }
        })
    }

    /// Whether any call is in flight.
    pub(crate) fn is_busy(&self) -> bool {
        !self.0.is_idle() || self.0.blocking.load(Ordering::SeqCst) > 0
    }

    /// Whether calls are in flight and none has ended for [`STALL_TIME`].
    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled_for(STALL_TIME)
    }

    pub(crate) fn is_stalled_for(&self, time: Duration) -> bool {
        let progress = Duration::from_millis(self.0.progress_ms.load(Ordering::Relaxed));
        !self.0.is_idle() && self.0.created.elapsed() > progress + time
    }
}

impl Calls {
    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    fn is_idle(&self) -> bool {
        self.free.available_permits() == CALLS
    }

    fn note_progress(&self) {
        let now_ms = u64::try_from(self.created.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.progress_ms.store(now_ms, Ordering::Relaxed);
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.note_progress();
        self.0.free.add_permits(1);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "stalls are in real time")]
    fn calls_that_hang_hold_up_their_own_directory_alone() {
        let shares = ThreadShares::default();
        let begin = |path: &str| shares.of(path).turn().now_or_never();
        let hanging = (0..CALLS).map(|file| begin(&format!("pool-1/extents/{file}")).unwrap());
        let mut hanging: Vec<_> = hanging.collect();
        let (hung, idle) = (shares.of("pool-1/extents/0"), shares.of("pool-0/extents/0"));
        std::thread::sleep(STALL_TIME + Duration::from_millis(2));
        assert!(hung.is_stalled() && !idle.is_stalled());
        assert!(begin("pool-1/extents/another").is_none());
        assert!(begin("pool-0/extents/0").is_some());
        let in_use =
            ["pool-1", "pool-1/extents", "pool-10", "pool"].map(|it| shares.below(it).len());
        assert_eq!(in_use, [1, 1, 0, 0]);
        hanging.pop();
        assert!(begin("pool-1/extents/another").is_some());
    }
}
