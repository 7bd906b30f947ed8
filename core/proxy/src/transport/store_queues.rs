//! Blobs on their way to stores: those for one store share requests, whatever their containers and disks.
//!
//! A request forms because earlier ones are under way.
//!
//! Invariants: a blob waits for other requests no longer than [`HOLD_MAX`]; what nobody waits for any more
//! goes on only within the proxy's budget.
//! Does not: retry, or count acknowledgements (`fan_out` does).

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::{Either, select};
use hedgerow_env::{Env, Knob, MemoryShare, StoreId};
use hedgerow_net::{CallOptions, GroupClient, Message, Rpc, ServiceId};
use hedgerow_protocol::{
    BlobToStore, HBlockRefusal, HBlockReply, HBlockRequest, SERVICE_HBLOCK, STORE_BLOBS_MAX,
    decode, encode,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::timeouts::STORE_TIMEOUT;

/// A larger blob has a request of its own: copying it would cost more than the request.
const SHARED_BYTES_MAX: usize = 64 << 10;
/// A request takes no more blobs once it has this many bytes.
const REQUEST_BYTES: usize = 512 << 10;
/// How long a request holds the next one back. A busy local store answers within it. To a distant or
/// stalled one, requests leave at this interval and overlap in flight.
const HOLD_MAX: Duration = Duration::from_millis(2);
/// Blobs that may outlast their writes have this fraction of [`MemoryShare::Replication`].
const SHARE_DIVISOR: u64 = 4;

/// What a store said of one blob. The channel closes if it said nothing.
pub(crate) type Answer = Result<(), HBlockRefusal>;

struct QueuedBlob {
    blob: BlobToStore,
    payload: Bytes,
    answer: oneshot::Sender<Answer>,
    /// With it the blob is sent even if nobody waits.
    budget: Option<OwnedSemaphorePermit>,
}

impl QueuedBlob {
    fn is_wanted(&self) -> bool {
        self.budget.is_some() || !self.answer.is_closed()
    }
}

/// The queues of one proxy.
pub(crate) struct StoreQueues {
    env: Env,
    rpc: Rpc,
    groups: GroupClient,
    /// A store has an entry while a task sends its blobs.
    waiting: Mutex<BTreeMap<StoreId, Vec<QueuedBlob>>>,
    /// In KiB.
    budget: Arc<Semaphore>,
}

impl StoreQueues {
    pub(crate) fn new(env: Env, rpc: Rpc, groups: GroupClient) -> Self {
        let bytes = env.tuning().share(MemoryShare::Replication) / SHARE_DIVISOR;
        let kib = u32::try_from(Knob::UncommittedBytes.of(bytes) >> 10).unwrap_or(u32::MAX);
        Self {
            budget: Arc::new(Semaphore::new(kib as usize)),
            waiting: Mutex::default(),
            env,
            rpc,
            groups,
        }
    }

    fn waiting(&self) -> MutexGuard<'_, BTreeMap<StoreId, Vec<QueuedBlob>>> {
        self.waiting.lock().expect("no panic under this lock")
    }

    /// Sends a blob to `store`.
    pub(crate) fn send(
        self: &Arc<Self>,
        store: StoreId,
        blob: BlobToStore,
        payload: Bytes,
    ) -> oneshot::Receiver<Answer> {
        let kib = u32::try_from(payload.len().div_ceil(1024)).unwrap_or(u32::MAX);
        let (answer, answered) = oneshot::channel();
        let queued = QueuedBlob {
            budget: Arc::clone(&self.budget).try_acquire_many_owned(kib).ok(),
            blob,
            payload,
            answer,
        };
        if queued.payload.len() > SHARED_BYTES_MAX {
            let request = Arc::clone(self).request(store, vec![queued]);
            self.env.spawn("proxy-store", request);
            return answered;
        }
        let mut waiting = self.waiting();
        let has_task = waiting.contains_key(&store);
        waiting.entry(store).or_default().push(queued);
        drop(waiting);
        if !has_task {
            self.env
                .spawn("proxy-stores", Arc::clone(self).drain(store));
        }
        answered
    }

    /// Sends request after request, until nothing waits for `store`.
    async fn drain(self: Arc<Self>, store: StoreId) {
        while let Some((blobs, has_rest)) = self.take(store) {
            let mut request = Box::pin(Arc::clone(&self).request(store, blobs));
            if has_rest || self.env.timeout(HOLD_MAX, &mut request).await.is_err() {
                self.env.spawn("proxy-store", request);
            }
        }
    }

    /// The blobs of the next request, and whether more wait. `None` ends the store's entry.
    fn take(&self, store: StoreId) -> Option<(Vec<QueuedBlob>, bool)> {
        let mut waiting = self.waiting();
        let queue = waiting.get_mut(&store)?;
        queue.retain(QueuedBlob::is_wanted);
        if queue.is_empty() {
            waiting.remove(&store);
            return None;
        }
        let mut bytes = 0;
        let fits = |one: &&QueuedBlob| {
            let had_room = bytes < REQUEST_BYTES;
            bytes += one.payload.len();
            had_room
        };
        let most = Knob::BatchWrites.of(STORE_BLOBS_MAX);
        let count = queue.iter().take(most).take_while(fits).count();
        let blobs = queue.drain(..count).collect();
        Some((blobs, !queue.is_empty()))
    }

    async fn request(self: Arc<Self>, store: StoreId, mut queued: Vec<QueuedBlob>) {
        let Some(peer) = self.groups.directory().peer_of_store(store) else {
            return;
        };
        let blobs = queued.iter().map(|one| one.blob.clone()).collect();
        let request = HBlockRequest::StoreMany { store, blobs };
        let options = CallOptions::within(STORE_TIMEOUT);
        let message = Message::new(encode(&request), payload_of(&mut queued));
        let call = (self.rpc).call_with(&peer, ServiceId(SERVICE_HBLOCK), message, options);
        let reply = match select(call, pin!(abandoned(&mut queued))).await {
            Either::Left((Ok(reply), _)) => decode(&reply.head),
            _ => return,
        };
        let answers = match reply {
            Ok(HBlockReply::StoredMany(answers)) if answers.len() == queued.len() => answers,
            Ok(HBlockReply::Refused(refusal)) => vec![Err(refusal); queued.len()],
            _ => return,
        };
        for (one, answer) in queued.into_iter().zip(answers) {
            // Its write may have gone on without this store.
            drop(one.answer.send(answer));
        }
    }
}

/// Takes the payloads, in order. A single one is not copied.
fn payload_of(queued: &mut [QueuedBlob]) -> Bytes {
    if let [one] = queued {
        return std::mem::take(&mut one.payload);
    }
    let mut joined = BytesMut::with_capacity(queued.iter().map(|one| one.payload.len()).sum());
    for one in queued {
        joined.extend_from_slice(&std::mem::take(&mut one.payload));
    }
    joined.freeze()
}

/// Completes when none of the blobs is wanted.
async fn abandoned(queued: &mut [QueuedBlob]) {
    if queued.iter().any(|one| one.budget.is_some()) {
        return std::future::pending().await;
    }
    for one in queued {
        one.answer.closed().await;
    }
}
