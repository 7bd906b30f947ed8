//! [`Budget`]: the memory of the bodies in flight.
//!
//! Invariants: a request reserves once, so none waits for memory while it holds some; one source
//! leaves room for others.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::{BODIES_BYTES_MAX, SMALL_BODY_BYTES, SOURCE_BODIES_BYTES_MAX, STREAM_BYTES};

/// Bytes that are still free, in all and for each source that holds or awaits some.
pub(crate) struct Budget {
    total: Arc<Semaphore>,
    sources: Mutex<BTreeMap<IpAddr, Weak<Semaphore>>>,
}

/// Memory for one body, until it is dropped.
#[derive(Default)]
pub(crate) struct Reservation {
    _permits: Option<[OwnedSemaphorePermit; 2]>,
}

impl Budget {
    pub(crate) fn new() -> Self {
        Self {
            total: Arc::new(Semaphore::new(BODIES_BYTES_MAX)),
            sources: Mutex::default(),
        }
    }

    /// Whether a body of `length` bytes, or of an unknown length, needs a reservation.
    pub(crate) fn counts(length: Option<u64>) -> bool {
        length.is_none_or(|length| length > SMALL_BODY_BYTES)
    }

    /// Waits, in order of arrival, until there is room for such a body.
    pub(crate) async fn reserve(&self, source: IpAddr, length: Option<u64>) -> Reservation {
        let bytes = length.unwrap_or(u64::MAX).min(STREAM_BYTES as u64);
        let bytes = u32::try_from(bytes).expect("a stream holds a few MiB");
        let own = self.share(source).acquire_many_owned(bytes).await;
        let total = Arc::clone(&self.total).acquire_many_owned(bytes).await;
        Reservation {
            _permits: Some([own, total].map(|permit| permit.expect("it is never closed"))),
        }
    }

    fn share(&self, source: IpAddr) -> Arc<Semaphore> {
        let mut sources = self.sources.lock().expect("no panic under this lock");
        if let Some(share) = sources.get(&source).and_then(Weak::upgrade) {
            return share;
        }
        sources.retain(|_, share| share.strong_count() > 0);
        let share = Arc::new(Semaphore::new(SOURCE_BODIES_BYTES_MAX));
        sources.insert(source, Arc::downgrade(&share));
        share
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn one_source_leaves_room_and_all_together_stay_within_the_total() {
        let budget = Budget::new();
        let take_all = |host| -> Vec<Reservation> {
            let source = IpAddr::from([10, 0, 0, host]);
            std::iter::from_fn(|| budget.reserve(source, None).now_or_never()).collect()
        };
        let (first, second) = (take_all(1), take_all(2));
        assert_eq!(first.len(), SOURCE_BODIES_BYTES_MAX / STREAM_BYTES);
        assert_eq!(first.len() + second.len(), BODIES_BYTES_MAX / STREAM_BYTES);
        drop((first, second));
        assert_eq!(take_all(3).len(), SOURCE_BODIES_BYTES_MAX / STREAM_BYTES);
        assert_eq!(budget.sources.lock().unwrap().len(), 1);
    }
}
