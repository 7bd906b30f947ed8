//! [`Budget`]: the memory of the bodies in flight, out of the node's budget for clients.
//!
//! Invariants: no request waits for memory while it holds some; one source leaves room for others;
//! requests that wait for speed limits leave most connections to others.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};

use futures_util::future::select;
use hedgerow_env::{Account, ClientMemory, Grant, VirtualDiskId};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::{CONNECTIONS_MAX, LIMITED_CONNECTIONS_SHARE, REQUEST_STATE_BYTES};

/// What each source may hold of the node's memory for streams.
pub(crate) struct Budget {
    sources: Shares<IpAddr>,
    /// The same for documents.
    document_sources: Shares<IpAddr>,
    /// A permit for each request under a speed limit.
    limited: Arc<Semaphore>,
    limited_buckets: Shares<VirtualDiskId>,
    /// The bytes of all such requests, but for one of each bucket.
    limited_bytes: ByteShare,
    /// That one need not queue behind the transfers of slower buckets.
    first_of_bucket: Shares<VirtualDiskId>,
    first_bytes: ByteShare,
    /// The bytes of each bucket's requests, in both of those.
    bucket_bytes: Shares<VirtualDiskId>,
}

/// A semaphore for each key, while somebody uses it.
struct Shares<K> {
    permits: usize,
    by_key: Mutex<BTreeMap<K, Weak<Semaphore>>>,
}

impl<K: Ord> Shares<K> {
    fn new(permits: usize) -> Self {
        let by_key = Mutex::default();
        Self { permits, by_key }
    }

    fn of(&self, key: K) -> Arc<Semaphore> {
        let mut all = self.by_key.lock().expect("no panic under this lock");
        if let Some(share) = all.get(&key).and_then(Weak::upgrade) {
            return share;
        }
        all.retain(|_, share| share.strong_count() > 0);
        let share = Arc::new(Semaphore::new(self.permits));
        all.insert(key, Arc::downgrade(&share));
        share
    }
}

/// Some bytes, which are handed out in order of arrival.
struct ByteShare {
    free: Arc<Semaphore>,
    bytes: u64,
}

impl ByteShare {
    fn new(bytes: u64) -> Self {
        let bytes = bytes.min(u32::MAX.into());
        let free = Arc::new(Semaphore::new(usize::try_from(bytes).expect("32 bits fit")));
        Self { free, bytes }
    }

    /// A request that is larger than the share takes all of it.
    async fn take(&self, bytes: u64) -> OwnedSemaphorePermit {
        let permits = u32::try_from(bytes.min(self.bytes)).expect("it has no more");
        let taken = Arc::clone(&self.free).acquire_many_owned(permits).await;
        taken.expect("it is never closed")
    }
}

/// Counts a request among those under speed limits, and those of its bucket.
pub(crate) type LimitedTurn = [OwnedSemaphorePermit; 2];

/// What a request needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// So many bytes for a short time. They never queue behind streams.
    Brief(u64),
    /// So many for as long as a large body is moving.
    Stream(u64),
    /// So many for a document and the work that it asks for. Streams do not queue behind those.
    Document(u64),
}

impl Need {
    pub(crate) const fn bytes(self) -> u64 {
        let (Self::Brief(bytes) | Self::Stream(bytes) | Self::Document(bytes)) = self;
        bytes
    }
}

/// Memory for one request, until it is dropped.
pub(crate) struct Reservation {
    pub(crate) grant: Grant,
    /// Its parts of the shares of its source or of the speed limits.
    shares: Vec<OwnedSemaphorePermit>,
}

impl Reservation {
    /// Counts it among those under speed limits, whether or not they have room.
    pub(crate) fn become_limited(&mut self, accounts: &Accounts) {
        self.grant.move_to(&accounts.limited);
        self.shares.clear();
    }
}

/// Where one connection gets its memory.
pub(crate) struct Accounts {
    pub(crate) brief: Account,
    streams: Account,
    limited: Account,
    documents: Account,
    source: Arc<Semaphore>,
    document_source: Arc<Semaphore>,
    source_bytes: usize,
}

impl Budget {
    pub(crate) fn new(memory: &ClientMemory) -> Self {
        let source_bytes = usize::try_from(memory.streams_bytes_max() / 4 * 3);
        let source_bytes = source_bytes.unwrap_or(usize::MAX);
        let limited = memory.connections_max().min(CONNECTIONS_MAX) / LIMITED_CONNECTIONS_SHARE;
        Self {
            document_sources: Shares::new(source_bytes.min(Semaphore::MAX_PERMITS)),
            sources: Shares::new(source_bytes.min(Semaphore::MAX_PERMITS)),
            limited: Arc::new(Semaphore::new(limited)),
            limited_buckets: Shares::new(limited - limited / 4),
            limited_bytes: ByteShare::new(memory.streams_bytes_max() / 8 * 3),
            first_of_bucket: Shares::new(1),
            bucket_bytes: Shares::new((source_bytes / 3).min(Semaphore::MAX_PERMITS)),
            first_bytes: ByteShare::new(memory.streams_bytes_max() / 4),
        }
    }

    /// `None` if too many requests wait for the limit of `bucket`, or for all limits together.
    pub(crate) fn limited_turn(&self, bucket: VirtualDiskId) -> Option<LimitedTurn> {
        let own = self.limited_buckets.of(bucket).try_acquire_owned().ok()?;
        Some([own, Arc::clone(&self.limited).try_acquire_owned().ok()?])
    }

    /// Waits until a request that may wait for the speed limit of `bucket` has `bytes`.
    pub(crate) async fn reserve_limited(
        &self,
        accounts: &Accounts,
        bucket: VirtualDiskId,
        bytes: u64,
    ) -> Reservation {
        let bytes = bytes + REQUEST_STATE_BYTES;
        let own = u32::try_from(bytes.min(self.bucket_bytes.permits as u64));
        let own =
            (self.bucket_bytes.of(bucket)).acquire_many_owned(own.expect("it holds some MiB"));
        let own = own.await.expect("it is never closed");
        let in_turn = async { vec![self.limited_bytes.take(bytes).await] };
        let as_first = async {
            let first = self.first_of_bucket.of(bucket).acquire_owned().await;
            let first = first.expect("it is never closed");
            vec![first, self.first_bytes.take(bytes).await]
        };
        let mut shares = select(pin!(in_turn), pin!(as_first)).await.factor_first().0;
        shares.push(own);
        let grant = accounts.limited.take(bytes).await;
        Reservation { grant, shares }
    }

    /// The accounts of a connection from the network `source`.
    pub(crate) fn accounts(&self, account: &Account, source: IpAddr) -> Accounts {
        Accounts {
            // No disk has such a name.
            brief: account.in_group(&format!("/{source}")),
            streams: account.for_streams(),
            limited: account.for_limited_streams(),
            documents: account.in_group("//documents"),
            source: self.sources.of(source),
            document_source: self.document_sources.of(source),
            source_bytes: self.sources.permits,
        }
    }
}

impl Accounts {
    /// Waits, in order of arrival, until there is room.
    pub(crate) async fn reserve(&self, need: Need) -> Reservation {
        let (account, source) = match need {
            Need::Brief(_) => (&self.brief, None),
            Need::Document(_) => (&self.documents, Some(&self.document_source)),
            Need::Stream(_) => (&self.streams, Some(&self.source)),
        };
        let (bytes, mut shares) = (need.bytes(), Vec::new());
        if let Some(source) = source {
            // A request that is larger than the source's share takes all of it.
            let permits = u32::try_from(bytes.min(self.source_bytes as u64));
            let permits = permits.expect("a request holds some MiB");
            let permit = Arc::clone(source).acquire_many_owned(permits).await;
            shares.push(permit.expect("it is never closed"));
        }
        Reservation {
            grant: account.take(bytes + REQUEST_STATE_BYTES).await,
            shares,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use hedgerow_net::testing::MemoryNetwork;

    use super::*;

    #[tokio::test]
    async fn slow_buckets_leave_room_for_other_buckets_and_for_disks() {
        let env = MemoryNetwork::new(1).env();
        let (memory, bytes) = (env.client_memory(), 2 << 20);
        let budget = Budget::new(memory);
        let accounts = budget.accounts(&memory.account(), IpAddr::from([10, 0, 0, 1]));
        let take_all = |bucket| -> Vec<Reservation> {
            let take = || budget.reserve_limited(&accounts, VirtualDiskId(bucket), bytes);
            std::iter::from_fn(|| take().now_or_never()).collect()
        };
        let held = [1, 2, 3].map(take_all);
        assert_eq!(held.each_ref().map(Vec::len), [7, 5, 1]);
        let disk = memory.account();
        disk.set_limited(true);
        assert!(disk.try_take(8 << 20).is_some());
        assert!(
            accounts
                .reserve(Need::Stream(bytes))
                .now_or_never()
                .is_some()
        );
    }

    #[tokio::test]
    async fn transfers_that_meet_a_new_limit_make_way_for_others() {
        let env = MemoryNetwork::new(1).env();
        let (memory, need) = (env.client_memory(), Need::Stream(2 << 20));
        let budget = Budget::new(memory);
        let of = |host| budget.accounts(&memory.account(), IpAddr::from([10, 0, 0, host]));
        let (mut held, other) = (Vec::new(), of(3));
        for accounts in [of(1), of(2)].map(Arc::new) {
            let take = || {
                Some((
                    accounts.reserve(need).now_or_never()?,
                    Arc::clone(&accounts),
                ))
            };
            held.extend(std::iter::from_fn(take));
        }
        assert!(other.reserve(need).now_or_never().is_none());
        for (reservation, accounts) in &mut held {
            reservation.become_limited(accounts);
        }
        assert!(other.reserve(need).now_or_never().is_some());
        drop(held);
        assert_eq!(memory.usage().used_bytes, 0);
    }

    #[tokio::test]
    async fn a_download_does_not_queue_behind_bulk_deletions() {
        let env = MemoryNetwork::new(1).env();
        let (memory, need) = (env.client_memory(), Need::Document(4 << 20));
        let accounts = Budget::new(memory).accounts(&memory.account(), IpAddr::from([10, 0, 0, 1]));
        let _held = Vec::from_iter(std::iter::from_fn(|| accounts.reserve(need).now_or_never()));
        let mut waiting = pin!(accounts.reserve(need));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(
            accounts
                .reserve(Need::Stream(2 << 20))
                .now_or_never()
                .is_some()
        );
    }

    #[tokio::test]
    async fn one_source_leaves_room_and_all_together_stay_within_the_total() {
        let env = MemoryNetwork::new(1).env();
        let (memory, need) = (env.client_memory(), Need::Stream(2 << 20));
        let budget = Budget::new(memory);
        let take_all = |host| -> Vec<Reservation> {
            let accounts = budget.accounts(&memory.account(), IpAddr::from([10, 0, 0, host]));
            std::iter::from_fn(|| accounts.reserve(need).now_or_never()).collect()
        };
        let (first, second) = (take_all(1), take_all(2));
        assert_eq!((first.len(), second.len()), (24, 7));
        assert!(memory.usage().used_bytes <= memory.streams_bytes_max());
        drop((first, second));
        assert_eq!(take_all(3).len(), 24);
        assert_eq!(budget.sources.by_key.lock().unwrap().len(), 1);
    }
}
