//! Admission: while free space is short, writers go no faster than the cleaner.
//!
//! Writers may take the free space in [`DRAIN_TIME`]. So it settles where they take as much as the
//! cleaner frees, and a pause of the cleaner slows them down without stopping them.
//!
//! Invariants: writers are admitted in their order; none waits while free space is above the low-water
//! mark, or for longer than [`WAIT_MAX`].

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hedgerow_env::Instant;
use hedgerow_env::mutants::{Mutant, active};

use crate::room::{Room, WriteClass};
use crate::store::{Inner, Store, StoreError};

/// Longer than a flush or the cleaning of a segment, during which no space is freed.
const DRAIN_TIME: Duration = Duration::from_secs(1);
/// Writers may be ahead of their pace by this much: timers are no finer.
const BURST: Duration = Duration::from_millis(4);
/// A waiting writer looks at the free space this often.
const LOOK_PAUSE: Duration = Duration::from_millis(10);
/// By then whoever sent the blob has sent it again.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// What writers and the cleaner share.
#[derive(Default)]
pub(crate) struct Admission {
    pace: tokio::sync::Mutex<Pace>,
    /// The largest blob that has found too little free space since the cleaner last made enough.
    pub(crate) wanted_bytes: AtomicU64,
    /// What the cleaner has copied out of a segment that it is about to remove.
    pub(crate) copied_bytes: AtomicU64,
    /// The same since the pool was opened.
    pub(crate) all_copied_bytes: AtomicU64,
}

/// A leaky bucket.
#[derive(Debug, Default)]
struct Pace {
    /// Admitted, and not paid for with time yet.
    ahead_bytes: u64,
    looked: Instant,
}

impl Pace {
    /// How long the next writer has to wait, if `free_bytes` stay as they are.
    fn wait(&mut self, now: Instant, free_bytes: u64) -> Duration {
        let (free, drain) = (u128::from(free_bytes.max(1)), DRAIN_TIME.as_nanos());
        let paid = now.since(self.looked).as_nanos() * free / drain;
        if paid > 0 || self.ahead_bytes == 0 {
            self.ahead_bytes -=
                u64::try_from(paid.min(self.ahead_bytes.into())).expect("at most that");
            self.looked = now;
        }
        let nanos = u128::from(self.ahead_bytes) * drain / free;
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)).saturating_sub(BURST)
    }
}

impl Inner {
    /// Refuses `bytes` that do not fit, or not before the cleaner has made room.
    pub(crate) fn check_room(&self, class: WriteClass, bytes: u64) -> Result<Room, StoreError> {
        let room = self.room();
        let refusal = if room.is_full(class, bytes) {
            StoreError::Full
        } else if room.free(class) < bytes {
            let wanted = &self.admission.wanted_bytes;
            wanted.fetch_max(bytes, Ordering::Relaxed);
            StoreError::Busy
        } else {
            return Ok(room);
        };
        self.work.notify_one();
        Err(refusal)
    }

    fn pacing_bytes(&self, room: Room) -> u64 {
        room.free(WriteClass::Client) + self.admission.copied_bytes.load(Ordering::Relaxed)
    }

    async fn wait_for_turn(&self, class: WriteClass, bytes: u64) -> Result<(), StoreError> {
        let mut pace = self.admission.pace.lock().await;
        loop {
            let wait = match self.check_room(class, bytes) {
                Ok(room) => pace.wait(self.env.now(), self.pacing_bytes(room)),
                Err(StoreError::Busy) => LOOK_PAUSE,
                Err(error) => return Err(error),
            };
            if wait.is_zero() {
                pace.ahead_bytes += bytes;
                return Ok(());
            }
            self.env.sleep(wait.min(LOOK_PAUSE)).await;
        }
    }
}

impl Store {
    /// Waits until a blob of `bytes` may be put.
    ///
    /// # Errors
    /// [`StoreError::Full`] if live data leaves it no room; [`StoreError::Busy`] if the cleaner has not
    /// made any in time.
    pub async fn admit(&self, class: WriteClass, bytes: u64) -> Result<(), StoreError> {
        let inner = &self.inner;
        match inner.check_room(class, bytes) {
            Err(StoreError::Full) => return Err(StoreError::Full),
            Ok(room) if room.free(WriteClass::Client) >= room.low_water() => return Ok(()),
            Ok(_) if class == WriteClass::Recovery => return Ok(()),
            Ok(_) if inner.capacity().is_stuck => {}
            Ok(_) | Err(_) => inner.work.notify_one(),
        }
        let turn = Box::pin(inner.wait_for_turn(class, bytes));
        let waited = inner.env.timeout(WAIT_MAX, turn).await;
        waited.unwrap_or(Err(StoreError::Busy))
    }

    /// Whether live data leaves `class` no room for `bytes`.
    #[must_use]
    pub fn is_full_for(&self, class: WriteClass, bytes: u64) -> bool {
        self.inner.room().is_full(class, bytes)
    }

    /// Whether write logs may grow by `bytes`. A drain stores a log's writes a second time before it frees
    /// the log, and may use the reserve for that.
    #[must_use]
    pub fn has_room_to_drain(&self, bytes: u64) -> bool {
        let logged_bytes = self.inner.index().unflushed_log_bytes();
        !self.is_full_for(WriteClass::Recovery, logged_bytes + 2 * bytes)
            || active(Mutant::LogOutgrowsDrain)
    }

    /// How long [`Store::admit`] would make the next blob wait, about.
    #[must_use]
    pub fn put_delay(&self) -> Duration {
        let inner = &self.inner;
        let pace = inner.admission.pace.try_lock();
        pace.map_or(LOOK_PAUSE, |mut pace| {
            let free_bytes = inner.pacing_bytes(inner.room());
            pace.wait(inner.env.now(), free_bytes).min(WAIT_MAX)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writers_may_take_the_free_space_in_a_second() {
        let at = |ms| Instant::default() + Duration::from_millis(ms);
        let mut pace = Pace::default();
        assert_eq!(pace.wait(at(0), 1000), Duration::ZERO);
        pace.ahead_bytes += 104;
        assert_eq!(pace.wait(at(0), 1000), Duration::from_millis(100));
        assert_eq!(pace.wait(at(50), 1000), Duration::from_millis(50));
        assert_eq!(pace.wait(at(50), 2000), Duration::from_millis(23));
        assert_eq!(pace.wait(at(5000), 1000), Duration::ZERO);
        assert_eq!(pace.ahead_bytes, 0, "a rest earns no burst");
    }
}
