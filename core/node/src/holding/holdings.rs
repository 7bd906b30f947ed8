//! [`Holdings`]: the disks of one kind that this node holds.
//!
//! Invariants: a disk has one holding here at most, provided that it is attached only under its
//! [`Turn`] and when it has none; an attachment that was granted is released; a holding that
//! starts after the shutdown has begun is closed at once.

use std::collections::BTreeMap;
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Env, Instant, Knob, VirtualDiskId};
use hedgerow_protocol::{DiskRecord, RATE_HISTORY_SECONDS};
use hedgerow_proxy::{AttachError, Proxy, Traffic, VirtualDisk};
use tokio::sync::OwnedMutexGuard;

use super::{Held, Life, Unattached, life};

/// Disks of one kind that a node holds at once. Each has tasks, caches and a report every tick.
const HELD_MAX: u64 = 1024;
/// It holds fewer unless it has this much `memory` for each.
const MEMORY_BYTES_EACH: u64 = 1 << 20;
/// How long a clean stop waits for disks to settle. The root's leader has the others visited.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// Locked for one attempt to attach a disk. It keeps the last miss and its time, so that requests
/// that arrive together share one attempt.
pub(crate) type Turn<M> = tokio::sync::Mutex<Option<(Instant, M)>>;
pub(crate) type TurnGuard<M> = OwnedMutexGuard<Option<(Instant, M)>>;

/// A value for each disk, which lives as long as somebody uses it.
struct WhileUsed<T> {
    values: BTreeMap<VirtualDiskId, Weak<T>>,
    /// Those that were in use when the others were last removed.
    used: usize,
}

impl<T> WhileUsed<T> {
    const fn new() -> Self {
        let values = BTreeMap::new();
        Self { values, used: 0 }
    }

    fn get_or_insert(&mut self, disk: VirtualDiskId, new: impl FnOnce() -> T) -> Arc<T> {
        if self.values.len() > 2 * self.used {
            self.values.retain(|_, value| value.strong_count() > 0);
            self.used = self.values.len();
        }
        let known = self.values.get(&disk).and_then(Weak::upgrade);
        known.unwrap_or_else(|| {
            let value = Arc::new(new());
            self.values.insert(disk, Arc::downgrade(&value));
            value
        })
    }
}

struct State<H: Held> {
    held: BTreeMap<VirtualDiskId, Arc<H>>,
    turns: WhileUsed<Turn<H::Miss>>,
    /// Outlives a holding, so that a disk's figures and its QoS debt do.
    traffic: WhileUsed<Traffic>,
    /// Attaches that are under way.
    attaching: usize,
    is_stopping: bool,
}

pub(crate) struct Holdings<H: Held> {
    env: Env,
    /// Requests only read it.
    state: RwLock<State<H>>,
}

impl<H: Held> Holdings<H> {
    pub(crate) fn new(env: &Env) -> Arc<Self> {
        Arc::new(Self {
            env: env.clone(),
            state: RwLock::new(State {
                held: BTreeMap::new(),
                turns: WhileUsed::new(),
                traffic: WhileUsed::new(),
                attaching: 0,
                is_stopping: false,
            }),
        })
    }

    fn state(&self) -> RwLockReadGuard<'_, State<H>> {
        self.state.read().expect("no panic under this lock")
    }

    fn state_mut(&self) -> RwLockWriteGuard<'_, State<H>> {
        self.state.write().expect("no panic under this lock")
    }

    pub(crate) fn get(&self, disk: VirtualDiskId) -> Option<Arc<H>> {
        self.state().held.get(&disk).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<H>> {
        self.state().held.values().cloned().collect()
    }

    fn capacity(&self) -> usize {
        let affordable = self.env.tuning().memory_bytes / MEMORY_BYTES_EACH;
        usize::try_from(affordable.clamp(1, HELD_MAX)).expect("a small number")
    }

    /// How many more it takes on.
    pub(crate) fn room(&self) -> u32 {
        let (state, capacity) = (self.state(), Knob::HeldDisks.of(self.capacity()));
        let room = capacity.saturating_sub(state.held.len() + state.attaching)
            * usize::from(!state.is_stopping);
        u32::try_from(room).expect("a small number")
    }

    /// Whether another node should hold the next disk.
    pub(crate) fn is_full(&self) -> bool {
        self.room() == 0 && !active(Mutant::FullNodeEvicts)
    }

    /// Closes a holding if the node has too many. Those that are closing count only if they pile up.
    fn make_room(&self) -> Result<(), H::Miss> {
        let capacity = self.capacity();
        let attaching = self.state().attaching;
        if self.state().held.len() + attaching < capacity {
            return Ok(());
        }
        let (closing, open): (Vec<_>, Vec<_>) =
            (self.all().into_iter()).partition(|holding| holding.life().state().is_closed());
        if closing.len() > capacity / 8 {
            let text = format!("a node holds at most {capacity} {}", H::NAMES.plural);
            return Err(Unattached::NotYet(text).into());
        }
        match open.len() + attaching < capacity {
            true => Ok(()),
            false => H::make_room(open),
        }
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.state().is_stopping
    }

    pub(crate) fn turn(&self, disk: VirtualDiskId) -> Arc<Turn<H::Miss>> {
        (self.state_mut().turns).get_or_insert(disk, || tokio::sync::Mutex::new(None))
    }

    /// Attaches a disk, has `start` make its holding, and keeps that until it is released.
    /// The future must not be dropped, or the attachment would leak.
    pub(crate) async fn attach<F>(
        self: &Arc<Self>,
        proxy: &Proxy,
        record: &DiskRecord,
        start: impl FnOnce(Life<H::State>, Arc<Traffic>) -> F,
    ) -> Result<Arc<H>, H::Miss>
    where
        F: Future<Output = Result<H, H::Error>>,
    {
        self.make_room()?;
        self.state_mut().attaching += 1;
        let started = async {
            let disk = attach_disk(proxy, record).await?;
            let new_traffic = || Traffic::new(proxy, record);
            let traffic = (self.state_mut().traffic).get_or_insert(record.disk, new_traffic);
            let life = Life::new(self.env.clone(), proxy.clone(), disk.clone());
            let started = start(life, Arc::clone(&traffic)).await;
            let holding = started.inspect_err(|_| {
                // Ended first, so that the next attempt gets a new generation.
                disk.detached();
                self.release_lost(proxy.clone(), disk.clone());
            })?;
            Ok::<_, H::Miss>((Arc::new(holding), traffic))
        };
        let started = started.await;
        let mut state = self.state_mut();
        state.attaching -= 1;
        let (holding, traffic) = started?;
        state.held.insert(record.disk, Arc::clone(&holding));
        if state.is_stopping {
            holding.life().close();
        }
        drop(state);
        let keeping = Arc::clone(self).keep(Arc::clone(&holding), traffic);
        self.env.spawn(H::NAMES.holding_task, keeping);
        Ok(holding)
    }

    /// The root may still count an attachment that has ended here. A later one is not affected.
    fn release_lost(&self, proxy: Proxy, disk: VirtualDisk) {
        self.env.spawn(H::NAMES.release_task, async move {
            let _released_or_left_in_doubt = proxy.detach(&disk).await;
        });
    }

    async fn keep(self: Arc<Self>, holding: Arc<H>, traffic: Arc<Traffic>) {
        let is_released = life::run(&*holding).await;
        let life = holding.life();
        self.state_mut().held.remove(&life.disk.id());
        life.end(is_released);
        if !is_released {
            self.release_lost(life.proxy.clone(), life.disk.clone());
        }
        let keeps_figures = holding.has_figures();
        drop(holding);
        if keeps_figures {
            let shown = Duration::from_secs(RATE_HISTORY_SECONDS.into());
            self.env.sleep(shown).await;
        }
        drop(traffic);
    }

    /// Settles and releases the disks that are held now. The future may be dropped.
    pub(crate) async fn release_all(&self) {
        let held = self.all();
        held.iter().for_each(|holding| holding.life().close());
        join_all(held.iter().map(|holding| holding.life().ended())).await;
    }

    /// Settles and releases every disk, within a bounded time.
    pub(crate) async fn shutdown(&self) {
        self.state_mut().is_stopping = true;
        let released = self.release_all();
        let _settled_or_left_to_a_visit = self.env.timeout(SHUTDOWN_TIMEOUT, released).await;
    }
}

async fn attach_disk(proxy: &Proxy, record: &DiskRecord) -> Result<VirtualDisk, Unattached> {
    let attached = proxy.attach_by_id(&record.name, record.disk).await;
    attached.map_err(|error| match error {
        AttachError::Held { holder } if holder.node != proxy.session().node => {
            Unattached::HeldBy(holder.node)
        }
        AttachError::NoSuchDisk(_) => Unattached::Gone,
        AttachError::Key(error) => Unattached::Key {
            name: record.name.clone(),
            error,
        },
        error => Unattached::NotYet(error.to_string()),
    })
}
