//! [`HBlock`]: the data service of one node, assembled from its parts.
//!
//! Invariants: every task that it starts ends with it; it answers nothing before every store's
//! records are recovered; a store that stops takes the node with it when it is the system pool.
//! Does not: open stores, or decide anything.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use hedgerow_env::{AbortOnDrop, BoxFuture, Env, GroupId, Instant, StoreId, TaskHandle, event};
use hedgerow_protocol::{
    CodecError, CorruptBlob, CorruptBlobs, HBlockReply, HBlockRequest, ScrubAction, ScrubProgress,
    UnrepairableBlobs, decode,
};

use crate::background::Background;
use crate::context::Context;
use crate::damaged_logs::DamagedLogs;
use crate::durability_audit::StorePromises;
use crate::findings::Findings;
use crate::local::LocalStore;
use crate::member::{ContainerRecord, Member};
use crate::ports::{BlobStore, ControlKey, Members, Shards, StoreFault, StoreUsage};
use crate::pull::{FeedRecord, Place, Reader};
use crate::scrub_now::Scrubber;
use crate::service::Front;
use crate::{HBlockConfig, repair, scrub, sweep};

/// How often the shard table is looked at for new shards.
const TABLE_INTERVAL: Duration = Duration::from_millis(500);

/// Why HBlock could not start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HBlockError {
    /// The store failed while its records were read.
    #[error("{store}: {fault}")]
    Store {
        /// The store.
        store: StoreId,
        /// What it said.
        fault: StoreFault,
    },
    /// A record does not decode: the store was written by a newer build.
    #[error("{store}: a control record is unreadable: {fault}")]
    Record {
        /// The store.
        store: StoreId,
        /// What the codec said.
        fault: CodecError,
    },
}

/// What one store tells of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreStatus {
    /// The store.
    pub store: StoreId,
    /// Its room.
    pub usage: StoreUsage,
    /// Copies that are known to be damaged now.
    pub damaged: u64,
    /// Copies that were written anew since the start.
    pub repaired: u64,
    /// Blobs that their shards do not know.
    pub quarantined: u64,
    /// Why it stopped, if it did.
    pub stopped: Option<String>,
}

/// The data service of one node. Clones share everything.
#[derive(Clone)]
pub struct HBlock(Arc<Inner>);

struct Inner {
    context: Arc<Context>,
    front: Front,
    loops: Mutex<BTreeMap<StoreId, Loops>>,
}

/// The background work of one store, which ends when this is dropped.
struct Loops {
    scrubber: Arc<Scrubber>,
    _tasks: Vec<AbortOnDrop>,
}

/// An HBlock that this does not keep alive.
pub(crate) struct WeakHBlock(Weak<Inner>);

impl WeakHBlock {
    pub(crate) fn upgrade(&self) -> Option<HBlock> {
        self.0.upgrade().map(HBlock)
    }
}

impl HBlock {
    pub(crate) fn downgrade(&self) -> WeakHBlock {
        WeakHBlock(Arc::downgrade(&self.0))
    }

    /// Recovers the stores' records and starts the loops.
    ///
    /// # Errors
    /// [`HBlockError`]: nothing runs then.
    pub async fn with_ports(
        env: Env,
        stores: Vec<Arc<dyn BlobStore>>,
        members: Arc<dyn Members>,
        shards: Arc<dyn Shards>,
        config: HBlockConfig,
    ) -> Result<Self, HBlockError> {
        Self::with_ports_boxed(env, stores, members, shards, config).await
    }

    #[inline(never)]
    fn with_ports_boxed(
        env: Env,
        stores: Vec<Arc<dyn BlobStore>>,
        members: Arc<dyn Members>,
        shards: Arc<dyn Shards>,
        config: HBlockConfig,
    ) -> BoxFuture<'static, Result<Self, HBlockError>> {
        Box::pin(async move {
            let context = Context::new(env, config, members, shards);
            let mut recovered = Vec::new();
            for store in stores {
                recovered.push(recover_local(&context, store).await?);
            }
            let inner = Inner {
                front: Front::new(Arc::clone(&context)),
                context,
                loops: Mutex::default(),
            };
            recovered.into_iter().for_each(|store| inner.start(store));
            Ok(Self(Arc::new(inner)))
        })
    }

    /// Recovers the records of one more store, and serves it.
    ///
    /// # Errors
    /// [`HBlockError`]: the other stores go on.
    pub async fn add_store(&self, store: Arc<dyn BlobStore>) -> Result<(), HBlockError> {
        let recovered: BoxFuture<'_, _> = Box::pin(recover_local(&self.0.context, store));
        self.0.start(recovered.await?);
        Ok(())
    }

    /// Refuses new requests for `store`, and ends its background work. It stays open.
    pub fn remove_store(&self, store: StoreId) {
        self.0.front.remove(store);
        let loops = self.0.loops().remove(&store);
        drop(loops);
    }

    /// Frees what the stores have kept while they were held.
    pub async fn free_kept(&self) {
        for local in self.0.front.locals() {
            local.sweep_soon();
            Box::pin(drop_what_came_back(&self.0.context.env, &local)).await;
        }
    }

    /// Answers one request.
    pub async fn answer(
        &self,
        request: HBlockRequest,
        payload: Bytes,
        deadline: Instant,
    ) -> (HBlockReply, Bytes) {
        self.0.front.answer(request, payload, deadline).await
    }

    /// What each store tells of itself, by id.
    #[must_use]
    pub fn status(&self) -> Vec<StoreStatus> {
        let locals = self.0.front.locals().into_iter();
        locals
            .map(|local| {
                let repair_queue = local.wound_counters();
                StoreStatus {
                    store: local.id(),
                    usage: local.store().usage(),
                    damaged: repair_queue.damaged,
                    repaired: repair_queue.repaired,
                    quarantined: local.quarantined(),
                    stopped: local.stopped(),
                }
            })
            .collect()
    }

    /// Performs an operator's `action` on `store`, and returns how far the scrub that covers it is;
    /// `None` if there has been no such scrub since this HBlock started.
    #[must_use]
    pub fn scrub(&self, store: StoreId, action: ScrubAction) -> Option<ScrubProgress> {
        self.0.loops().get(&store)?.scrubber.answer(action)
    }

    /// The scheduler of this node's background work.
    #[must_use]
    pub fn background(&self) -> Background {
        self.0.context.background.clone()
    }

    /// Room of all stores together.
    #[must_use]
    pub fn usage(&self) -> StoreUsage {
        let mut total = StoreUsage::default();
        for status in self.status() {
            total.capacity_bytes += status.usage.capacity_bytes;
            total.used_bytes += status.usage.used_bytes;
            total.blobs += status.usage.blobs;
        }
        total
    }

    /// What each store promises in this life.
    #[must_use]
    pub fn promises(&self) -> Vec<(StoreId, Arc<StorePromises>)> {
        let locals = self.0.front.locals().into_iter();
        locals.map(|local| (local.id(), local.promises())).collect()
    }

    /// Copies that are known to be damaged now, in all stores.
    #[must_use]
    pub fn damaged(&self) -> u64 {
        self.status().iter().map(|status| status.damaged).sum()
    }

    /// The damaged blobs whose repair finds no intact source, in all stores that run.
    #[must_use]
    pub fn unrepairable(&self) -> UnrepairableBlobs {
        UnrepairableBlobs::new(self.beyond_repair().map(|(blob, bytes)| (blob.name, bytes)))
    }

    /// The corrupt units of those blobs.
    #[must_use]
    pub fn corrupt(&self) -> CorruptBlobs {
        CorruptBlobs::new(self.beyond_repair().map(|(blob, _)| blob))
    }

    fn beyond_repair(&self) -> impl Iterator<Item = (CorruptBlob, u64)> {
        let locals = self.0.front.locals().into_iter();
        let running = locals.filter(|local| local.stopped().is_none());
        running.flat_map(|local| local.with_wounds(|queue| queue.unrepairable()))
    }

    /// Stops: new requests are refused at once, running writes may finish for the configured time,
    /// then every loop ends. The stores stay open.
    pub async fn shutdown(&self) {
        self.shutdown_boxed().await
    }

    #[inline(never)]
    fn shutdown_boxed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let context = &self.0.context;
            context.stop();
            let drained = async {
                context.writes.drained().await;
                context.stores.drained().await;
            };
            let limit = context.config.drain_limit;
            if context.env.timeout(limit, drained).await.is_err() {
                event!(
                    context.env,
                    Info,
                    "hblock",
                    "stopping with writes under way"
                );
            }
            self.0.end_tasks();
        })
    }
}

impl Inner {
    fn loops(&self) -> MutexGuard<'_, BTreeMap<StoreId, Loops>> {
        self.loops.lock().expect("no panic under this lock")
    }

    fn start(&self, (local, handled, damage): Recovered) {
        let context = &self.context;
        let mut tasks = start_store(context, &local, handled, damage);
        let scrubber = Scrubber::new(Arc::clone(context), Arc::clone(&local));
        let scrubbing = Arc::clone(&scrubber).run();
        tasks.push(context.env.spawn("hblock-scrub-now", scrubbing));
        let _tasks = tasks.into_iter().map(TaskHandle::abort_on_drop).collect();
        self.loops().insert(local.id(), Loops { scrubber, _tasks });
        self.front.insert(local);
    }

    fn end_tasks(&self) {
        let loops = std::mem::take(&mut *self.loops());
        drop(loops);
    }
}

/// A store that is ready to serve, how far each feed was handled, and its known damage.
type Recovered = (Arc<LocalStore>, BTreeMap<GroupId, u64>, KnownDamage);
type KnownDamage = (DamagedLogs, Findings);

async fn recover_local(
    context: &Context,
    store: Arc<dyn BlobStore>,
) -> Result<Recovered, HBlockError> {
    let (member, handled, (mut logs, findings)) = recover(store.as_ref()).await?;
    let local = LocalStore::new(context.env.clone(), store, member);
    local.doubt.load(local.store().has_lost_records(), &handled);
    for name in local
        .store()
        .damaged()
        .into_iter()
        .chain(logs.0.iter().copied())
    {
        local.wound(name);
    }
    findings.recall(&local);
    logs.update(&local).await;
    drop_what_came_back(&context.env, &local).await;
    Ok((local, handled, (logs, findings)))
}

/// What a store's records say: its member core, how far each feed was handled, and its known
/// damage.
async fn recover(
    store: &dyn BlobStore,
) -> Result<(Member, BTreeMap<GroupId, u64>, KnownDamage), HBlockError> {
    let id = store.id();
    let records = store.records().await;
    let records = records.map_err(|fault| HBlockError::Store { store: id, fault })?;
    let unreadable = |fault| HBlockError::Record { store: id, fault };
    let mut containers = Vec::new();
    let (mut handled, mut logs) = (BTreeMap::new(), DamagedLogs::default());
    let mut findings = Findings::default();
    for (key, value) in records {
        match key {
            ControlKey::Container(_) => {
                let record: ContainerRecord = decode(&value).map_err(unreadable)?;
                containers.push(record);
            }
            ControlKey::Feed(_) => {
                let record: FeedRecord = decode(&value).map_err(unreadable)?;
                handled.insert(record.group, record.handled);
            }
            ControlKey::DamagedLogs => logs = decode(&value).map_err(unreadable)?,
            ControlKey::Findings(page) => {
                findings.0.insert(page, decode(&value).map_err(unreadable)?);
            }
        }
    }
    Ok((Member::recovered(containers), handled, (logs, findings)))
}

/// Frees what is held of containers that the store has left: a damaged journal lost its deletion, and no
/// shard speaks of it again.
async fn drop_what_came_back(env: &Env, local: &LocalStore) {
    let left = local.with_member(|member| member.left());
    for container in left {
        // A store that refuses this is about to stop; its next start tries again.
        if let Ok(dropped @ 1..) = local.drop_container(container).await {
            let store = local.id();
            event!(
                env,
                Info,
                "hblock",
                "{store}: {dropped} blobs of {container} were back, and are dropped"
            );
        }
    }
}

/// Starts the loops of one store.
fn start_store(
    context: &Arc<Context>,
    local: &Arc<LocalStore>,
    handled: BTreeMap<GroupId, u64>,
    (logs, findings): KnownDamage,
) -> Vec<TaskHandle> {
    let env = &context.env;
    let pair = || (Arc::clone(context), Arc::clone(local));
    let mut tasks = Vec::new();
    let (loop_context, loop_local) = pair();
    tasks.push(env.spawn("hblock-repair", async move {
        let repairing = repair::run(Arc::clone(&loop_context), Arc::clone(&loop_local), logs);
        join(repairing, findings.keep(&loop_context, &loop_local)).await;
    }));
    let (loop_context, loop_local) = pair();
    tasks.push(env.spawn("hblock-sweep", sweep::run(loop_context, loop_local)));
    let (loop_context, loop_local) = pair();
    tasks.push(env.spawn("hblock-scrub", scrub::run(loop_context, loop_local)));
    let watched = Arc::clone(local);
    tasks.push(env.spawn("hblock-store-watch", async move {
        let fault = watched.store().stopped().await;
        watched.refusal(fault);
    }));
    let (loop_context, loop_local) = pair();
    let feeds = read_feeds(loop_context, loop_local, handled);
    tasks.push(env.spawn("hblock-feeds", feeds));
    if local.store().may_lack_blobs() {
        let (loop_context, loop_local) = pair();
        let comparing = crate::holdings::find_missing_everywhere(loop_context, loop_local);
        tasks.push(env.spawn("hblock-compare-all", comparing));
    }
    tasks
}

/// Runs one reader for each shard of the table, as shards come and go.
async fn read_feeds(
    context: Arc<Context>,
    local: Arc<LocalStore>,
    mut handled: BTreeMap<GroupId, u64>,
) {
    let mut readers = BTreeMap::new();
    let lost = local.store().has_lost_records();
    while local.stopped().is_none() {
        let groups = context.shards.groups();
        for group in &groups {
            readers.entry(*group).or_insert_with(|| {
                let place = match handled.remove(group) {
                    Some(0) => Place::Lost,
                    Some(position) => Place::After(position),
                    None if lost => Place::Lost,
                    None => Place::New,
                };
                let reader = Reader::new(Arc::clone(&context), Arc::clone(&local), *group, place);
                let task = context.env.spawn("hblock-feed", reader.run());
                task.abort_on_drop()
            });
        }
        // Dropping a reader ends it. A shard that comes back is read from its beginning.
        readers.retain(|group, _| groups.contains(group));
        context.env.sleep(TABLE_INTERVAL).await;
    }
}
