//! Opens pools: all of them side by side at a start, and single ones later.
//!
//! Invariants: no store is open twice, under whatever directories it is found; a start waits for a
//! data pool as long as its device answers, and no longer.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_disk::superblock::SuperblockContent;
use hedgerow_disk::{JournalPlace, Recovery, Store, StoreError, Superblock};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{AbortOnDrop, ClusterId, Env, StoreId, event};
use hedgerow_hblock::DiskStore;
use hedgerow_pages::import::{Import, ImportError};
use tokio::sync::oneshot;

use super::list::Listed;
use super::{flash, metadata, succession};
use crate::config::NodeConfig;
use crate::error::{self, NodeError};
use crate::marker::{Marker, pools};

/// A pool that takes long to open is spoken of so often.
const SLOW_OPENING: Duration = Duration::from_secs(60);
/// A node starts without a data pool whose device has not answered for so long.
pub(super) const HUNG_AFTER: Duration = Duration::from_secs(20);
/// All pools together keep open at most one in so many of the process's descriptors.
const DESCRIPTOR_SHARE: u64 = 4;
/// A first pool inside a data pool holds no blobs. It gets the journal of a data pool of this size, 256 MiB.
const NESTED_POOL_BYTES: u64 = 4 << 30;

pub(crate) type Opened = Result<(Store, Recovery), NodeError>;

/// A pool that is being opened in a task of its own.
pub(crate) struct Opening {
    pub(crate) directory: String,
    journal_directory: Option<String>,
    result: oneshot::Receiver<Opened>,
    _task: AbortOnDrop,
}

impl Opening {
    pub(crate) async fn end(&mut self) -> Opened {
        let stopping = |_| Err(NodeError::PoolMissing("the node is stopping".into()));
        (&mut self.result).await.unwrap_or_else(stopping)
    }

    /// Waits for the end; `None` if the device hangs.
    pub(super) async fn end_or_hang(&mut self, env: &Env) -> Option<Opened> {
        loop {
            if let Ok(opened) = env.timeout(HUNG_AFTER, self.end()).await {
                return Some(opened);
            }
            let mut directories = self.journal_directory.iter().chain([&self.directory]);
            if directories.any(|directory| env.disk().is_stalled(directory, HUNG_AFTER / 2)) {
                return None;
            }
        }
    }
}

/// What the openings of one node share.
pub(super) struct Opener {
    env: Env,
    config: NodeConfig,
    /// Whether the node is in recovery mode.
    is_recovering: bool,
    /// The directory under which each store was found.
    found: Mutex<BTreeMap<StoreId, String>>,
    /// Held while a store is created: two empty directories may be one.
    creating: tokio::sync::Mutex<()>,
}

/// A store takes its shares of what its `Env` calls the memory, so the pools split that.
pub(super) fn pool_env(env: &Env, pools: usize) -> Env {
    let mut tuning = *env.tuning();
    tuning.memory_bytes /= u64::try_from(pools).expect("a node has few pools");
    env.with_tuning(tuning)
}

/// How many segment files each of so many pools may keep open.
pub(super) fn open_files(env: &Env, pools: usize) -> usize {
    let all = env.disk().descriptor_limit().unwrap_or(u64::MAX) / DESCRIPTOR_SHARE;
    usize::try_from(all).unwrap_or(usize::MAX) / pools
}

impl Opener {
    pub(super) fn new(env: &Env, config: &NodeConfig, is_recovering: bool) -> Arc<Self> {
        Arc::new(Self {
            env: env.clone(),
            config: config.clone(),
            is_recovering,
            found: Mutex::default(),
            creating: tokio::sync::Mutex::default(),
        })
    }

    /// Begins to open a data pool, as one of `count`.
    pub(super) fn begin(
        self: &Arc<Self>,
        pool: &Listed,
        count: usize,
        (system, marker): (&Store, Option<&Marker>),
    ) -> Opening {
        let (this, pool) = (Arc::clone(self), pool.clone());
        let (system, marker) = (system.clone(), marker.cloned());
        let (directory, (answer, result)) = (pool.config.directory.clone(), oneshot::channel());
        let journal_directory = pool.settings().journal_directory;
        let task = self.env.spawn("open-pool", async move {
            let opened = this.open(&pool, count, Some(&system), marker.as_ref());
            drop(answer.send(opened.await));
        });
        Opening {
            directory,
            journal_directory,
            result,
            _task: task.abort_on_drop(),
        }
    }

    /// Opens a pool, as one of `count`; `system` is the first one, once that is open.
    pub(super) async fn open(
        &self,
        pool: &Listed,
        count: usize,
        system: Option<&Store>,
        marker: Option<&Marker>,
    ) -> Opened {
        let (env, directory) = (&self.env, pool.directory());
        let opening = async {
            pool.directories().for_each(|own| env.disk().forget(own));
            pools::check(env, &self.config, (directory, system.is_none()), marker).await?;
            let exists = async || Superblock::exists(env, directory).await;
            exists().await.map_err(StoreError::Disk)?;
            // Not for ever: the device of a store that is being created may hang.
            let mut creating = env.timeout(HUNG_AFTER / 2, self.creating.lock()).await.ok();
            let mut segment_bytes = None;
            if exists().await.map_err(StoreError::Disk)? {
                drop(creating.take());
                let content = Superblock::read(env, directory).await;
                let content = content.map_err(StoreError::Superblock)?;
                match system {
                    Some(system) => check_data_pool(directory, &content, system)?,
                    None => check_room_to_import(env, directory, &content).await?,
                }
                self.note_found(content.store, directory)?;
                segment_bytes = Some(content.journal.segment_bytes);
            }
            let (store, recovery) = self.open_store(pool, count, system, segment_bytes).await?;
            self.note_found(store.id(), directory)?;
            drop(creating);
            Ok((store, recovery))
        };
        let opened: Opened = telling(env, directory, opening).await;
        match &opened {
            Ok((store, recovery)) => event!(
                env,
                Info,
                "node",
                "store {} in {directory}: {} blobs, start {}",
                store.id(),
                recovery.blobs,
                recovery.session
            ),
            Err(_) => self.forget(directory),
        }
        opened
    }

    fn note_found(&self, store: StoreId, directory: &str) -> Result<(), NodeError> {
        let mut found = self.found.lock().expect("no panic under this lock");
        match found.entry(store).or_insert_with(|| directory.to_owned()) {
            first if first == directory => Ok(()),
            first => Err(NodeError::PoolMissing(format!(
                "pool {directory} holds the same store as pool {first}: give each pool a device \
                 of its own"
            ))),
        }
    }

    pub(super) fn config(&self) -> &NodeConfig {
        &self.config
    }

    /// The store in `directory` is closed.
    pub(super) fn forget(&self, directory: &str) {
        let mut found = self.found.lock().expect("no panic under this lock");
        found.retain(|_, own| own != directory);
    }

    /// `segment_bytes` is that of the journal of a pool that exists.
    async fn open_store(
        &self,
        pool: &Listed,
        count: usize,
        system: Option<&Store>,
        segment_bytes: Option<u64>,
    ) -> Result<(Store, Recovery), StoreError> {
        let (scale, capacity_bytes) = (self.config.scale, pool.config.capacity_bytes);
        let mut config = match system {
            None if pool.is_nested() => scale.data_store(NESTED_POOL_BYTES, segment_bytes),
            None => self.config.first_store(capacity_bytes, segment_bytes),
            Some(_) => scale.data_store(capacity_bytes, segment_bytes),
        };
        config.node = system.map(succession::pool_owner);
        (config.pool, config.is_system) = (pool.number, system.is_none());
        config.capacity_bytes = (!pool.is_nested()).then_some(capacity_bytes);
        if self.is_recovering {
            // A dead grain proves a newer write, and cleaning would erase where it belongs.
            config.extent.compact_dead_percent = 100;
            config.extent.compact_dead_percent_when_full = 100;
        }
        let files = &mut config.extent.open_segments_max;
        *files = open_files(&self.env, count).min(*files);
        let env = pool_env(&self.env, count);
        if (pool.flash.as_ref()).is_some_and(|own| own.read_cache.is_some()) {
            flash::leave_memory_for_cache(&env, &mut config);
        }
        let place = match pool.flash.clone().map(|own| own.journal_directory) {
            None => JournalPlace::Unchanged,
            Some(None) => JournalPlace::InPool,
            Some(Some(directory)) => JournalPlace::Below(directory),
        };
        let (store, mut recovery) =
            Store::open_with(&env, pool.directory(), config, &place).await?;
        if let Some(system) = system {
            follow_recovery(&store, &mut recovery, system).await?;
            follow_into_cluster(&store, system).await?;
        }
        Ok((store, recovery))
    }
}

/// Refuses a first pool whose metadata there is no room to convert, before anything is written to it.
async fn check_room_to_import(
    env: &Env,
    pool: &str,
    content: &SuperblockContent,
) -> Result<(), NodeError> {
    match Import::check_room(env, &metadata::directory_of(pool, content)).await {
        Err(refusal @ ImportError::NoRoom { .. }) => Err(refusal.into()),
        // A failing drive is judged where the pool or the metadata is opened.
        Ok(()) | Err(ImportError::Disk(_)) => Ok(()),
    }
}

/// Says in an operator's words why the store with `content` cannot be a data pool beside `system`.
fn check_data_pool(
    directory: &str,
    content: &SuperblockContent,
    system: &Store,
) -> Result<(), NodeError> {
    let is_own = content.node == succession::pool_owner(system);
    let found = match (is_own, content.pool) {
        _ if active(Mutant::ForeignPoolServed) => return Ok(()),
        (true, _) if content.rolled_back && !active(Mutant::RolledBackStarts) => {
            return Err(NodeError::RolledBack(directory.to_owned()));
        }
        (true, 0) => "a first pool that this node no longer uses, which may have the only copy of \
                      some data (docs/operations/drives.md, \"The first drive\")"
            .to_owned(),
        (true, _) => return Ok(()),
        (false, _) => format!("a pool that belongs to another node, {}", content.node),
    };
    Err(NodeError::PoolMissing(format!(
        "{directory} holds {found}. Mount the right drive there, or empty this one if its data is \
         not needed, and run `hedgerow pool add`"
    )))
}

/// Moves a data pool to the cluster of `system`, if that was recovered from the pool's.
pub(crate) async fn follow_recovery(
    store: &Store,
    found: &mut Recovery,
    system: &Store,
) -> Result<(), StoreError> {
    let cluster_of = |store: &Store| store.superblock().content().cluster;
    let cluster = cluster_of(system);
    let succeeds = |(new, own): (ClusterId, ClusterId)| new.succeeds(own);
    if !cluster.zip(cluster_of(store)).is_some_and(succeeds) {
        return Ok(());
    }
    DiskStore::forget_cluster(store, found).await?;
    let is_held = system.superblock().has_value(DiskStore::HELD_KEY);
    let update = store.superblock().update(move |content| {
        content.cluster = cluster;
        (content.values).extend(is_held.then(|| (DiskStore::HELD_KEY.to_vec(), Vec::new())));
    });
    Ok(update.await?)
}

/// For a blank pool in a node that has long been in its cluster, such as on a disk that was replaced.
pub(super) async fn follow_into_cluster(store: &Store, system: &Store) -> Result<(), StoreError> {
    let cluster = system.superblock().content().cluster;
    let own = store.superblock().content().cluster;
    if let Some((found, expected)) = own.zip(cluster).filter(|(own, cluster)| own != cluster) {
        return Err(StoreError::Foreign {
            directory: store.directory().to_owned(),
            found: format!("cluster {found}"),
            expected: format!("cluster {expected}"),
        });
    }
    if cluster.is_some() && own.is_none() {
        let superblock = store.superblock();
        superblock
            .update(move |content| content.cluster = cluster)
            .await?;
    }
    Ok(())
}

/// Logs that the node goes on without the data pool in `directory`, if `error` allows that. Returns why.
pub(super) fn leave_out(env: &Env, directory: &str, error: NodeError) -> Result<String, NodeError> {
    let reason = match error {
        NodeError::Store(error) if error::store_failed(&error) => {
            event!(
                env,
                Error,
                "node",
                "{directory}: {error}: the node goes on without this pool. Run `hedgerow pool \
                 add` when the disk works, or is replaced"
            );
            return Ok(error.to_string());
        }
        error if !error::is_of_one_pool(&error) => return Err(error),
        NodeError::Store(error) => error.to_string(),
        error => error.to_string(),
    };
    event!(
        env,
        Error,
        "node",
        "{reason}. Meanwhile the node goes on without this pool"
    );
    Ok(reason)
}

/// Waits for something to open, and says so. There is no limit: that may take minutes on a sound disk.
pub(super) async fn telling<T>(env: &Env, directory: &str, opening: impl Future<Output = T>) -> T {
    let (mut opening, began) = (pin!(opening), env.now());
    loop {
        if let Ok(opened) = env.timeout(SLOW_OPENING, opening.as_mut()).await {
            return opened;
        }
        let seconds = env.now().since(began).as_secs();
        event!(env, Warn, "node", "{directory}: not open after {seconds} s");
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use hedgerow_disk::testing::World;
    use hedgerow_env::{BlobName, Sequence};

    use super::*;
    use crate::config::flash::PoolFlash;
    use crate::stores::Stores;

    /// The dead bytes that a store still has a minute after three of four blobs were deleted.
    async fn dead_bytes(env: Env, is_recovering: bool) -> u64 {
        let (config, takeover) = (crate::tests::config(), Default::default());
        let flash = [PoolFlash::default()];
        let opening = Stores::open_with(&env, &config, &flash, takeover, is_recovering);
        let (stores, _) = opening.await.unwrap();
        let store = stores.all().pop().unwrap();
        let name = |sequence| BlobName {
            sequence: Sequence(sequence),
            ..BlobName::default()
        };
        for sequence in 1..=128 {
            let payload = Bytes::from(vec![7; 16 << 10]);
            drop(
                store
                    .put_blob(name(sequence), "header".into(), payload)
                    .unwrap(),
            );
            store.flush().await.unwrap();
        }
        for sequence in (1..=128).filter(|it| it % 4 != 0) {
            drop(store.delete_blob(name(sequence)).unwrap());
        }
        store.flush().await.unwrap();
        env.sleep(Duration::from_secs(60)).await;
        store.usage().dead
    }

    #[test]
    fn a_node_in_recovery_mode_cleans_no_segments() {
        let [usual, recovering] = [false, true].map(|is_recovering| {
            let world = World::new(1);
            world.run(dead_bytes(world.env(), is_recovering))
        });
        let deleted = 96 * (16 << 10);
        assert!(usual < deleted / 2, "{usual}");
        assert!(recovering >= deleted, "{recovering}");
    }
}
