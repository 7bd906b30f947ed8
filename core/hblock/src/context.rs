//! What every driver of one HBlock shares: ports, limits, budgets.
//!
//! Does not: decide anything.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::metrics::Counter;
use hedgerow_env::{BlobName, Env, StoreId, event};
use hedgerow_protocol::{HBlockRefusal, NameState, ShardReply, ShardRequest};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::HBlockConfig;
use crate::background::Background;
use crate::budget::Budget;
use crate::catch_up::Priority;
use crate::config::{budget_bytes, room_for, room_of};
use crate::ports::{Members, Shards};
use crate::sources::Sources;

/// How often a bulk fetch looks whether the last copies have been fetched.
const YIELD_PAUSE: Duration = Duration::from_millis(100);
/// It goes on after so many looks, since their source may not answer.
const YIELD_LOOKS_MAX: usize = 50;

/// Room for one kind of work, counted in bytes.
pub(crate) struct Room {
    limit: u32,
    permits: Arc<Semaphore>,
}

impl Room {
    fn new(limit: u32) -> Self {
        let permits = usize::try_from(room_of(limit)).expect("32 bits fit usize here");
        Self {
            limit,
            permits: Arc::new(Semaphore::new(permits)),
        }
    }

    /// Room for `bytes` at once, or none.
    pub(crate) fn take(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        let room = room_for(bytes, self.limit);
        Arc::clone(&self.permits).try_acquire_many_owned(room).ok()
    }

    async fn wait(&self, bytes: u64) -> OwnedSemaphorePermit {
        let room = room_for(bytes, self.limit);
        let permits = Arc::clone(&self.permits);
        let permit = permits.acquire_many_owned(room).await;
        permit.expect("the semaphore is never closed")
    }

    /// Waits until nothing is under way.
    pub(crate) async fn drained(&self) {
        drop(self.wait(u64::from(self.limit)).await);
    }
}

/// What every driver of one HBlock shares.
pub(crate) struct Context {
    pub(crate) env: Env,
    pub(crate) config: HBlockConfig,
    pub(crate) members: Arc<dyn Members>,
    pub(crate) shards: Arc<dyn Shards>,
    pub(crate) writes: Room,
    pub(crate) stores: Room,
    pub(crate) late: Room,
    pub(crate) reads: Arc<Semaphore>,
    read_bytes: Room,
    pub(crate) background: Background,
    pub(crate) fetched_bytes: Counter,
    /// For each [`Priority`].
    fetch_slots: [Semaphore; 3],
    fetch_budget: Mutex<Budget>,
    sources: Mutex<Sources>,
    stopping: AtomicBool,
}

impl Context {
    pub(crate) fn new(
        env: Env,
        config: HBlockConfig,
        members: Arc<dyn Members>,
        shards: Arc<dyn Shards>,
    ) -> Arc<Self> {
        let config = config.within(env.tuning());
        let permits = |count: u32| usize::try_from(count.max(1)).expect("32 bits fit usize here");
        let budget = Budget::new(config.fetch_bytes_per_second, env.now());
        let help = "Data fetched from other nodes for rebuilds, moves, catch-up and repair.";
        let name = "hedgerow_rebuild_fetched_bytes_total";
        Arc::new(Self {
            fetched_bytes: env.metrics().counter(name, help, &[]),
            background: Background::new(env.clone(), Arc::clone(&shards)),
            members,
            shards,
            writes: Room::new(config.write_bytes),
            stores: Room::new(config.store_bytes),
            late: Room::new(config.late_bytes),
            reads: Arc::new(Semaphore::new(permits(config.reads))),
            read_bytes: Room::new(budget_bytes(env.tuning())),
            fetch_slots: std::array::from_fn(|_| Semaphore::new(permits(config.fetches))),
            fetch_budget: Mutex::new(budget),
            sources: Mutex::default(),
            stopping: AtomicBool::new(false),
            env,
            config,
        })
    }

    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    /// Waits for room, for as long as a request may.
    pub(crate) async fn room(
        &self,
        room: &Room,
        bytes: u64,
    ) -> Result<OwnedSemaphorePermit, HBlockRefusal> {
        // Without a timer, in the usual case. Waiters are not overtaken: freed room is theirs first.
        if self.env.tuning().inline_jobs
            && let Some(permit) = room.take(bytes)
        {
            return Ok(permit);
        }
        let waited = self
            .env
            .timeout(self.config.room_wait, room.wait(bytes))
            .await;
        waited.map_err(|_| HBlockRefusal::Busy {
            reason: "too many bytes in flight".to_owned(),
        })
    }

    /// Waits for room for a read of up to `bytes`.
    pub(crate) async fn read_room(
        &self,
        bytes: u64,
    ) -> Result<OwnedSemaphorePermit, HBlockRefusal> {
        match self.read_bytes.take(bytes) {
            Some(permit) => Ok(permit),
            None => self.room(&self.read_bytes, bytes).await,
        }
    }

    /// Waits for one of the node's fetch slots.
    pub(crate) async fn fetch_slot(&self, priority: Priority) -> SemaphorePermit<'_> {
        let [recent, last_copy, bulk] = &self.fetch_slots;
        let slots = match priority {
            Priority::Recent => recent,
            Priority::LastCopy => last_copy,
            Priority::Bulk => bulk,
        };
        let slot = slots.acquire().await;
        slot.expect("the semaphore is never closed")
    }

    /// Waits while this node fetches blobs that have only one live copy, for a few seconds at most.
    pub(crate) async fn yield_to_last_copies(&self) {
        let (slots, [_, last_copy, _]) = (self.config.fetches.max(1) as usize, &self.fetch_slots);
        for _ in 0..YIELD_LOOKS_MAX {
            if last_copy.available_permits() == slots {
                return;
            }
            self.env.sleep(YIELD_PAUSE).await;
        }
    }

    /// Waits until `bytes` that were fetched fit the configured limit.
    pub(crate) async fn pace_fetch(&self, bytes: u64) {
        let now = self.env.now();
        let free_at = {
            let mut budget = self.fetch_budget.lock().expect("no panic under this lock");
            budget.spend(now, bytes)
        };
        if free_at > now {
            self.env.sleep_until(free_at).await;
        }
    }

    /// See [`Sources::choose`].
    pub(crate) fn choose_source(&self, own: StoreId, candidates: &[StoreId]) -> Option<StoreId> {
        let view = self.shards.view();
        let mut sources = self.sources.lock().expect("no panic under this lock");
        sources.choose(self.env.now(), &view, own, candidates)
    }

    /// See [`Sources::ended`].
    pub(crate) fn source_ended(&self, source: StoreId, answered: bool) {
        let mut sources = self.sources.lock().expect("no panic under this lock");
        sources.ended(self.env.now(), source, answered);
    }

    /// What the shard of `names`, all of one container, knows of them; `None` without an answer.
    pub(crate) async fn name_states(
        &self,
        store: StoreId,
        names: &[BlobName],
    ) -> Option<Vec<NameState>> {
        let group = self.shards.shard_of(names.first()?.container)?;
        let request = ShardRequest::Names {
            store,
            names: names.to_vec(),
        };
        let asked = self
            .shards
            .ask(group, request, self.config.shard_timeout)
            .await;
        match asked {
            Ok(ShardReply::Names(states)) if states.len() == names.len() => Some(states),
            Ok(reply) => {
                event!(
                    self.env,
                    Warn,
                    "hblock",
                    "{group}: unexpected answer {reply:?}"
                );
                None
            }
            Err(fault) => {
                event!(self.env, Debug, "hblock", "{group}: names: {fault}");
                None
            }
        }
    }
}
