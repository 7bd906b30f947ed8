//! The stores of a node and what their superblocks say of it.
//!
//! Invariants: a node enters one cluster, once; what it needs to know of the cluster is durable
//! together with that, in one update of the system store; entering goes on to its end, whoever
//! stops waiting for it. Does not: decide which cluster to enter.

mod flash;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hedgerow_disk::superblock::SuperblockError;
use hedgerow_disk::{JournalPlace, Recovery, Store, StoreError};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ClusterId, Env, NodeId, StoreId, event};
use hedgerow_net::StoreStamp;
use hedgerow_protocol::{Roles, StoreRecord};

use crate::bootstrap::marker::{MARKER_FILE, Marker};
use crate::bootstrap::{empty_pool, pools};
use crate::config::NodeConfig;
use crate::config::flash::PoolFlash;
use crate::error::{self, NodeError};

/// A pool that takes long to open is spoken of so often.
const SLOW_OPENING: Duration = Duration::from_secs(60);

/// Values to be kept in the system store's superblock.
pub(crate) type Values = Vec<(Vec<u8>, Vec<u8>)>;

/// The open stores of a node; the first is the system store.
pub(crate) struct Stores {
    env: Env,
    /// Held while the node enters a cluster.
    entering: tokio::sync::Mutex<()>,
    pub(crate) node: NodeId,
    pub(crate) all: Vec<Store>,
    records: Vec<StoreRecord>,
    /// The data directory's marker as this start found it.
    marker: Option<Marker>,
    /// Whether the node was in a cluster when it started.
    was_member: bool,
    caches: BTreeMap<StoreId, flash::PoolCache>,
    /// Why pools were left out because of their journals, by directory.
    pub(crate) refusals: BTreeMap<String, String>,
}

impl Stores {
    /// As [`Stores::open_with`], without read caches, and with the journals where they are.
    pub(crate) async fn open(
        env: &Env,
        config: &NodeConfig,
    ) -> Result<(Self, Vec<Recovery>), NodeError> {
        Self::open_pools(env, config, None).await
    }

    /// Opens every pool. Answers what the recovery of each found, in the same order.
    ///
    /// A pool with data alone whose disk fails is left out, as when that happens while the node runs.
    /// So is one whose file system is not mounted, or whose journal's device is not.
    pub(crate) async fn open_with(
        env: &Env,
        config: &NodeConfig,
        flash: &[PoolFlash],
    ) -> Result<(Self, Vec<Recovery>), NodeError> {
        for (position, pool) in flash.iter().enumerate() {
            pool.check(config, position)?;
        }
        let (mut stores, recoveries) = Self::open_pools(env, config, Some(flash)).await?;
        stores.warn_of_other_journals().await;
        stores.start_read_caches(config, flash);
        Ok((stores, recoveries))
    }

    async fn open_pools(
        env: &Env,
        config: &NodeConfig,
        flash: Option<&[PoolFlash]>,
    ) -> Result<(Self, Vec<Recovery>), NodeError> {
        let marker = telling(env, MARKER_FILE, Marker::read(env)).await;
        let marker = marker.map_err(StoreError::Disk)?;
        let mut all: Vec<Store> = Vec::new();
        let mut records = Vec::new();
        let (mut recoveries, mut refusals) = (Vec::new(), BTreeMap::new());
        for (position, pool) in config.pools.iter().enumerate() {
            let opening = async {
                pools::check(env, config, position, marker.as_ref()).await?;
                Ok(open_pool(env, config, flash, position, all.first()).await?)
            };
            let (store, recovery) = match telling(env, &pool.directory, opening).await {
                Ok(opened) => opened,
                Err(error) if position == 0 => return Err(error),
                Err(error) => {
                    if let NodeError::Store(error @ StoreError::JournalUnusable { .. }) = &error {
                        refusals.insert(pool.directory.clone(), error.to_string());
                    }
                    leave_out(env, &pool.directory, error)?;
                    continue;
                }
            };
            event!(
                env,
                Info,
                "node",
                "store {} in {}: {} blobs, start {}",
                store.id(),
                pool.directory,
                recovery.blobs,
                recovery.session
            );
            records.push(StoreRecord {
                store: store.id(),
                capacity_bytes: pool.capacity_bytes,
                residence: pool.residence,
                system: position == 0,
            });
            all.push(store);
            recoveries.push(recovery);
        }
        let system = all.first().expect("a configuration has a pool");
        let stores = Self {
            env: env.clone(),
            entering: tokio::sync::Mutex::default(),
            node: system.superblock().content().node,
            was_member: system.superblock().content().cluster.is_some(),
            all,
            records,
            marker,
            caches: BTreeMap::new(),
            refusals,
        };
        if let Some(cluster) = stores.cluster() {
            stores.write_marker(cluster).await;
        }
        Ok((stores, recoveries))
    }

    /// Marks the data directory of a node that has entered `cluster` since it started.
    pub(crate) async fn record_membership(&self, cluster: ClusterId) {
        if !self.was_member {
            self.write_marker(cluster).await;
        }
    }

    /// The marker only guards later starts, so a node that cannot write it serves all the same.
    async fn write_marker(&self, cluster: ClusterId) {
        let open = self.all.iter().map(|store| store.directory().to_owned());
        let written = pools::record(&self.env, self.marker.as_ref(), cluster, open.collect());
        if let Err(error) = written.await {
            event!(
                self.env,
                Warn,
                "node",
                "{error}: until a later start writes it, a missing mount may go unnoticed"
            );
        }
    }

    /// Why this node must not take part in founding a cluster: it is blank, and its data directory
    /// has been in one.
    pub(crate) fn why_not_founding(&self) -> Option<String> {
        let marker = self.marker.as_ref().filter(|_| self.cluster().is_none())?;
        Some(empty_pool::waits_for_member(marker))
    }

    pub(crate) fn system(&self) -> &Store {
        &self.all[0]
    }

    /// What the root is told of the stores; a node without the role keeps its blobs to itself.
    pub(crate) fn records(&self, roles: Roles) -> Vec<StoreRecord> {
        let serves = roles.contains(Roles::HBLOCK);
        self.records
            .iter()
            .filter(|record| serves || record.system)
            .cloned()
            .collect()
    }

    /// The cluster that the system store belongs to.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.system().superblock().content().cluster
    }

    /// Makes every store belong to `cluster`, durably, and keeps `values`, unless the node belongs
    /// to another cluster. Answers the cluster that it belongs to.
    pub(crate) async fn enter(
        self: &Arc<Self>,
        cluster: ClusterId,
        values: Values,
    ) -> Result<ClusterId, SuperblockError> {
        let this = Arc::clone(self);
        let entering = async move { this.enter_now(cluster, values).await };
        self.env.to_the_end("enter-cluster", entering).await
    }

    async fn enter_now(
        &self,
        cluster: ClusterId,
        mut values: Values,
    ) -> Result<ClusterId, SuperblockError> {
        let _one = self.entering.lock().await;
        let own = self.cluster();
        let foreign = own.filter(|own| *own != cluster);
        if let Some(other) = foreign.filter(|_| !active(Mutant::ClaimOverwrites)) {
            return Ok(other);
        }
        if own.is_some() {
            // Claimed again, or claimed after it joined: what it keeps stays.
            values.retain(|(key, _)| self.value(key).is_none());
            if values.is_empty() {
                return Ok(cluster);
            }
        }
        // The system store last, since it decides.
        for store in self.all[1..].iter().rev() {
            if store.superblock().content().cluster == Some(cluster) {
                continue;
            }
            let change = store.superblock();
            let updated = change.update(move |content| content.cluster = Some(cluster));
            match updated.await {
                // The node goes on without it, as when its disk fails later. It gets its cluster when it is
                // opened next.
                Err(error) if error::superblock_failed(&error) => {
                    store.journal().stop(&error.to_string());
                }
                updated => updated?,
            }
        }
        self.system()
            .superblock()
            .update(move |content| {
                content.cluster = Some(cluster);
                content.values.extend(values);
            })
            .await?;
        Ok(cluster)
    }

    /// The stamps that handshakes show.
    pub(crate) fn stamps(&self) -> Vec<StoreStamp> {
        let stamp = |store: &Store| {
            let (end, reported) = (store.journal().end(), store.journal().reported());
            let undurable = end > reported && active(Mutant::StampsShowUndurable);
            StoreStamp {
                store: store.id(),
                start_count: store.session(),
                start_nonce: store.start_nonce(),
                reported_durable: if undurable { end.0 } else { reported.0 },
            }
        };
        self.all.iter().map(stamp).collect()
    }

    /// A value that the node keeps in the system store's superblock.
    pub(crate) fn value(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.system()
            .superblock()
            .content()
            .values
            .get(key)
            .cloned()
    }

    /// Removes such a value, durably.
    pub(crate) async fn forget_value(&self, key: &'static [u8]) -> Result<(), SuperblockError> {
        self.system()
            .superblock()
            .update(move |content| {
                content.values.remove(key);
            })
            .await
    }
}

/// Logs that the node goes on without the data pool in `directory`, if `error` allows that.
fn leave_out(env: &Env, directory: &str, error: NodeError) -> Result<(), NodeError> {
    match error {
        NodeError::Store(error) if error::store_failed(&error) => event!(
            env,
            Error,
            "node",
            "{directory}: {error}: the node goes on without this pool. Start it anew when the \
             disk works, or is replaced"
        ),
        NodeError::Store(error @ StoreError::JournalUnusable { .. }) => event!(
            env,
            Error,
            "node",
            "{error}. Meanwhile the node goes on without this pool"
        ),
        NodeError::PoolMissing(reason) => {
            event!(
                env,
                Error,
                "node",
                "{reason}. Meanwhile the node goes on without this pool"
            );
        }
        error => return Err(error),
    }
    Ok(())
}

/// Waits for a pool to open, and says so. There is no limit: a large pool takes minutes on a sound disk.
async fn telling<T>(env: &Env, directory: &str, opening: impl Future<Output = T>) -> T {
    let (mut opening, began) = (pin!(opening), env.now());
    loop {
        if let Ok(opened) = env.timeout(SLOW_OPENING, opening.as_mut()).await {
            return opened;
        }
        event!(
            env,
            Warn,
            "node",
            "{directory}: not open after {} s, and the node waits for it. If its disk hangs, \
             take the device offline: a node starts without a data disk that fails",
            env.now().since(began).as_secs()
        );
    }
}

/// A store takes its shares of what its `Env` calls the memory, so the pools split that.
fn pool_env(env: &Env, config: &NodeConfig) -> Env {
    let mut tuning = *env.tuning();
    tuning.memory_bytes /= u64::try_from(config.pools.len()).expect("a node has few pools");
    env.with_tuning(tuning)
}

/// Opens the pool at a position of the configuration; `system` is the first one, once that is open.
async fn open_pool(
    env: &Env,
    config: &NodeConfig,
    flash: Option<&[PoolFlash]>,
    position: usize,
    system: Option<&Store>,
) -> Result<(Store, Recovery), StoreError> {
    let pool = &config.pools[position];
    let system = system.map(|store| store.superblock().content());
    let mut store_config = config.scale.store();
    store_config.node = system.as_ref().map(|system| system.node);
    store_config.pool = u16::try_from(position).expect("a node has few pools");
    store_config.is_system = position == 0;
    store_config.capacity_bytes = Some(pool.capacity_bytes);
    let pool_env = pool_env(env, config);
    let own = flash.map(|all| all.get(position).cloned().unwrap_or_default());
    if own.as_ref().is_some_and(|own| own.read_cache.is_some()) {
        flash::leave_memory_for_cache(&pool_env, &mut store_config);
    }
    let place = match own.map(|own| own.journal_directory) {
        None => JournalPlace::Unchanged,
        Some(None) => JournalPlace::InPool,
        Some(Some(directory)) => JournalPlace::Below(directory),
    };
    let (store, recovery) =
        Store::open_with(&pool_env, &pool.directory, store_config, &place).await?;
    // A blank pool in a node that has long been in its cluster, such as on a disk that was replaced.
    let cluster = system.and_then(|system| system.cluster);
    if cluster.is_some() && store.superblock().content().cluster.is_none() {
        let superblock = store.superblock();
        superblock
            .update(move |content| content.cluster = cluster)
            .await?;
    }
    Ok((store, recovery))
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use futures_util::future::join;
    use hedgerow_disk::testing::World;

    use super::*;
    use crate::tests::config;

    const KEY: &[u8] = b"cluster.root";

    #[test]
    fn a_pool_whose_disk_hangs_is_named() {
        let world = World::new(1);
        let env = world.env();
        world.disk().hold_syncs(Some("pool-1"));
        world.run(async move {
            let config = config();
            let opening = Stores::open(&env, &config);
            assert!(env.timeout(2 * SLOW_OPENING, opening).await.is_err());
        });
        let said = world.events().join("\n");
        assert!(said.contains("pool-1: not open after 60 s"), "{said}");
    }

    async fn open(env: &Env) -> Arc<Stores> {
        Arc::new(Stores::open(env, &config()).await.unwrap().0)
    }

    fn ids(stores: &Stores) -> Vec<StoreId> {
        stores.all.iter().map(Store::id).collect()
    }

    #[test]
    fn a_node_starts_without_a_data_pool_whose_disk_fails_and_with_it_when_it_works_again() {
        let world = World::new(3);
        let env = world.env();
        let before = world.run(async move { ids(&*open(&env).await) });
        for (failing, present) in [(Some("pool-1"), 1), (None, 2)] {
            world.power_cut();
            world.disk().fail_syncs(failing);
            let env = world.env();
            let after = world.run(async move { ids(&*open(&env).await) });
            assert_eq!(after, before[..present], "{failing:?}");
        }
        world.power_cut();
        world.disk().fail_syncs(Some("pool-0"));
        let env = world.env();
        let refused = world.run(async move { Stores::open(&env, &config()).await.is_err() });
        assert!(refused, "metadata has no other place");
    }

    #[test]
    fn a_pool_on_a_disk_that_was_replaced_belongs_to_the_cluster_of_its_node() {
        let world = World::new(4);
        let env = world.env();
        world.run(async move {
            let mut alone = config();
            alone.pools.truncate(1);
            let stores = Arc::new(Stores::open(&env, &alone).await.unwrap().0);
            stores.enter(ClusterId(7), Vec::new()).await.unwrap();
        });
        world.power_cut();
        let env = world.env();
        let clusters = world.run(async move { clusters(&*open(&env).await) });
        assert_eq!(clusters, [Some(ClusterId(7)); 2]);
    }

    fn clusters(stores: &Stores) -> Vec<Option<ClusterId>> {
        let of = |store: &Store| store.superblock().content().cluster;
        stores.all.iter().map(of).collect()
    }

    #[test]
    fn an_entry_that_nobody_awaits_any_more_goes_on_to_its_end() {
        let world = World::new(1);
        let env = world.env();
        world.run(async move {
            let stores = open(&env).await;
            let value = vec![(KEY.to_vec(), b"root".to_vec())];
            {
                let mut entering = std::pin::pin!(stores.enter(ClusterId(7), value));
                std::future::poll_fn(|context| {
                    assert!(entering.as_mut().poll(context).is_pending());
                    Poll::Ready(())
                })
                .await;
            }
            env.sleep(std::time::Duration::from_secs(1)).await;
            assert_eq!(clusters(&stores), [Some(ClusterId(7)); 2]);
            assert_eq!(stores.value(KEY), Some(b"root".to_vec()));
        });
    }

    #[test]
    fn a_node_enters_its_cluster_without_a_data_pool_whose_disk_fails_meanwhile() {
        let world = World::new(5);
        let env = world.env();
        let stores = world.run(async move { open(&env).await });
        world.disk().fail_syncs(Some("pool-1"));
        world.run(async move {
            let entered = stores.enter(ClusterId(7), Vec::new()).await;
            assert_eq!(entered, Ok(ClusterId(7)));
            assert_eq!(clusters(&stores), [Some(ClusterId(7)), None]);
            let is_stopped = |store: &Store| store.journal().is_stopped().is_some();
            let stopped: Vec<bool> = stores.all.iter().map(is_stopped).collect();
            assert_eq!(stopped, [false, true]);
        });
        world.power_cut();
        world.disk().fail_syncs(None);
        let env = world.env();
        let clusters = world.run(async move { clusters(&*open(&env).await) });
        assert_eq!(clusters, [Some(ClusterId(7)); 2]);
    }

    #[test]
    fn of_two_clusters_one_is_entered_with_its_own_values() {
        let world = World::new(2);
        let env = world.env();
        world.run(async move {
            let stores = open(&env).await;
            let value = |text: &[u8]| vec![(KEY.to_vec(), text.to_vec())];
            let (one, two) = join(
                stores.enter(ClusterId(1), value(b"one")),
                stores.enter(ClusterId(2), value(b"two")),
            )
            .await;
            let entered = one.unwrap();
            assert_eq!(two, Ok(entered));
            assert_eq!(clusters(&stores), [Some(entered); 2]);
            let expected: &[u8] = if entered == ClusterId(1) {
                b"one"
            } else {
                b"two"
            };
            assert_eq!(stores.value(KEY).as_deref(), Some(expected));
            // Claimed again by the same cluster: what it keeps stays.
            let again = stores.enter(entered, value(b"other")).await;
            assert_eq!(again, Ok(entered));
            assert_eq!(stores.value(KEY).as_deref(), Some(expected));
        });
    }
}
