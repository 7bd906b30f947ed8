//! The stores of a node and what their superblocks say of it.
//!
//! Invariants: a node enters one cluster, once; what it needs to know of the cluster is durable
//! together with that, in one update of the system store; entering goes on to its end, whoever
//! stops waiting for it. Does not: decide which cluster to enter.

mod changes;
mod flash;
mod level;
mod list;
mod marking;
mod metadata;
mod opening;
mod succession;
mod takeover;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_disk::superblock::SuperblockError;
use hedgerow_disk::{Recovery, Store, StoreError};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ClusterId, Env, HaltReason, NodeId, StoreId, event};
use hedgerow_net::{Rpc, StoreStamp};
use hedgerow_protocol::{PoolChanges, Residence, Roles, StoreRecord, decode};

pub(crate) use self::changes::NO_SPARE_DRIVE;
pub(crate) use self::list::Listed;
pub(crate) use self::opening::follow_recovery;
use self::opening::{Opener, Opening, telling};
use crate::config::flash::PoolFlash;
use crate::config::options::Takeover;
use crate::config::{NodeConfig, StoreScale};
use crate::error::{self, NodeError};
use crate::marker::{MARKER_FILE, Marker};

/// The value of the system store's superblock that holds the envelope `PoolChanges`.
const CHANGES_KEY: &[u8] = b"node.pools";
/// A node that stops gives up a pool whose drive has answered nothing for this long.
const CLOSE_PATIENCE: Duration = Duration::from_secs(3);

/// Values to be kept in the system store's superblock.
pub(crate) type Values = Vec<(Vec<u8>, Vec<u8>)>;

/// A pool of the node.
#[derive(Clone)]
pub(crate) struct Pool {
    pub(crate) listed: Listed,
    state: PoolState,
}

#[derive(Clone)]
enum PoolState {
    Open(Store),
    /// Opened while the node serves, and not yet in service.
    Arriving(Store),
    /// It was arriving, and a peer has this proof against it.
    OldImage(String),
    /// Why.
    Closed(String),
}

impl Pool {
    pub(crate) fn store(&self) -> Option<&Store> {
        match &self.state {
            PoolState::Open(store) | PoolState::Arriving(store) => Some(store),
            PoolState::OldImage(_) | PoolState::Closed(_) => None,
        }
    }

    /// Why it is out of service, if it is.
    pub(crate) fn failure(&self) -> Option<String> {
        match &self.state {
            PoolState::OldImage(reason) | PoolState::Closed(reason) => Some(reason.clone()),
            _ => Some(self.store()?.journal().is_stopped()?.reason),
        }
    }
}

/// The pools whose devices hung at the start, and which are still being opened.
#[derive(Default)]
struct Late {
    /// Until somebody waits for them.
    openings: Vec<Opening>,
    directories: Vec<String>,
}

/// The pools of a node; the first has the system store.
pub(crate) struct Stores {
    env: Env,
    config: NodeConfig,
    /// Held while the node enters a cluster.
    entering: tokio::sync::Mutex<()>,
    pub(crate) node: NodeId,
    system: Store,
    configured: Vec<Listed>,
    pools: Mutex<Vec<Pool>>,
    opener: Arc<Opener>,
    late: Mutex<Late>,
    /// The data directory's marker as this start found it.
    marker: Option<Marker>,
    /// Whether the node was in a cluster when it started.
    was_member: bool,
    /// Held while the marker is updated.
    marking: tokio::sync::Mutex<()>,
    takeover: Takeover,
    /// Has no permits, and is closed when an operator has removed the first pool's drive.
    leaving: tokio::sync::Semaphore,
    caches: Mutex<BTreeMap<StoreId, flash::PoolCache>>,
}

impl Stores {
    /// As [`Stores::open_with`], without read caches, and with journals and metadata where they are.
    pub(crate) async fn open(
        env: &Env,
        config: &NodeConfig,
    ) -> Result<(Self, Vec<Recovery>), NodeError> {
        Self::open_pools(env, config, None, (Takeover::Never, false), false).await
    }

    /// Opens every pool. Answers what the recovery of each open one found, in the same order.
    ///
    /// A pool with data alone whose disk fails or hangs is left out, as when that happens while the node
    /// runs. So is one whose file system is not mounted, or whose journal's device is not.
    /// `takeover` comes with whether the node has a certificate.
    pub(crate) async fn open_with(
        env: &Env,
        config: &NodeConfig,
        flash: &[PoolFlash],
        takeover: (Takeover, bool),
        is_recovering: bool,
    ) -> Result<(Self, Vec<Recovery>), NodeError> {
        for (position, pool) in flash.iter().enumerate() {
            pool.check(config, position)?;
        }
        let (stores, recoveries) =
            Self::open_pools(env, config, Some(flash), takeover, is_recovering).await?;
        stores.warn_of_other_journals().await;
        let pools = stores.pools();
        for pool in &pools {
            if let Some(store) = pool.store() {
                stores.start_read_cache(&pool.listed, store, pools.len());
            }
        }
        let listed = Vec::from_iter(pools.into_iter().map(|pool| pool.listed));
        let moved = metadata::follow_journal(env, &stores.system, &listed).await;
        moved.map_err(StoreError::Superblock)?;
        // Forgets what the configuration has caught up with. The next start does if this fails.
        drop(stores.keep(&listed).await);
        Ok((stores, recoveries))
    }

    async fn open_pools(
        env: &Env,
        config: &NodeConfig,
        flash: Option<&[PoolFlash]>,
        (takeover, is_certified): (Takeover, bool),
        is_recovering: bool,
    ) -> Result<(Self, Vec<Recovery>), NodeError> {
        let marker = telling(env, MARKER_FILE, Marker::read(env)).await;
        let mut marker = marker.map_err(StoreError::Disk)?;
        let opener = Opener::new(env, config, is_recovering);
        let search = takeover::Search {
            env,
            opener: &opener,
            configured: list::configured(config, flash),
            marker: &mut marker,
            is_certified,
        };
        let first = Box::pin(search.open(takeover)).await?;
        let (configured, system) = (first.configured, first.store);
        if let Some(marker) = &marker {
            let inherited = succession::inherit(env, &system, &configured, marker).await;
            inherited.map_err(StoreError::Superblock)?;
        }
        let content = system.superblock().content();
        let changes = content.values.get(CHANGES_KEY).map(|value| decode(value));
        let changes: Option<PoolChanges> = changes.transpose().map_err(|error| {
            StoreError::Configuration(format!("the list of pools is unreadable: {error}"))
        })?;
        let listed = list::changed(&configured, &changes.unwrap_or_default());
        let count = listed.len();
        let drives = count - usize::from(listed[0].is_nested());
        crate::config::check::check_memory_for_pools(env.tuning(), drives)?;
        let files = opening::open_files(env, count);
        system.limit_resources(opening::pool_env(env, count).tuning(), files);

        let begin = |pool| opener.begin(pool, count, (&system, marker.as_ref()));
        let mut openings = Vec::from_iter(listed[1..].iter().map(begin));
        let ends = Vec::from_iter(openings.iter_mut().map(|it| it.end_or_hang(env)));
        let ends = join_all(ends).await;
        let (mut states, mut recoveries) =
            (vec![PoolState::Open(system.clone())], vec![first.recovery]);
        let mut late = Late::default();
        for (opening, end) in openings.into_iter().zip(ends) {
            states.push(late.state_of(env, opening, end, &mut recoveries)?);
        }
        let pools = listed.into_iter().zip(states);
        let stores = Self {
            env: env.clone(),
            config: config.clone(),
            entering: tokio::sync::Mutex::default(),
            node: content.node,
            was_member: content.cluster.is_some(),
            pools: Mutex::new(
                pools
                    .map(|(listed, state)| Pool { listed, state })
                    .collect(),
            ),
            late: Mutex::new(late),
            system,
            configured,
            opener,
            marker,
            marking: tokio::sync::Mutex::default(),
            takeover,
            leaving: tokio::sync::Semaphore::new(0),
            caches: Mutex::default(),
        };
        stores.refresh_marker().await;
        Ok((stores, recoveries))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Pool>> {
        self.pools.lock().expect("no panic under this lock")
    }

    /// Every pool, also those that are not open.
    pub(crate) fn pools(&self) -> Vec<Pool> {
        self.lock().clone()
    }

    /// The open stores; the first is the system store.
    pub(crate) fn all(&self) -> Vec<Store> {
        let pools = self.lock();
        pools.iter().filter_map(Pool::store).cloned().collect()
    }

    /// The directory that holds Pages' state.
    pub(crate) fn metadata_directory(&self) -> String {
        metadata::directory(&self.system)
    }

    /// The files of Pages' states.
    pub(crate) fn state_files(&self) -> hedgerow_pages::repair::StateFiles {
        hedgerow_pages::repair::StateFiles::new(self.env.clone(), self.metadata_directory())
    }

    /// Records that the cluster, which is migrated, has `feature_level`. Returns [`Stores::seen_level`].
    pub(crate) async fn note_level(&self, feature_level: u16) -> u16 {
        level::note(&self.system, feature_level).await;
        self.seen_level()
    }

    /// Lets the pools use what feature level 25 has brought. Call it once that was recorded.
    pub(crate) fn use_streams(&self) {
        // A simulation has few pools on flash, and a page file is as correct on any drive.
        let is_simulated = matches!(
            self.config.scale,
            StoreScale::Simulation | StoreScale::Extreme(_)
        );
        for pool in self.lock().iter() {
            if let Some(store) = pool.store() {
                store.use_streams(pool.listed.config.residence == Residence::Flash || is_simulated);
            }
        }
    }

    /// The highest level that was recorded; 0 if none was.
    pub(crate) fn seen_level(&self) -> u16 {
        level::seen(&self.system)
    }

    /// Whether the metadata is in the first pool.
    pub(crate) fn has_metadata_in_pool(&self) -> bool {
        metadata::is_in_pool(&self.system)
    }

    /// Closes the read caches and the stores, the system store last. A pool whose drive hangs is
    /// left as a crash would leave it.
    pub(crate) async fn close(&self) {
        let close = async |pool: &Pool| {
            let Some(store) = pool.store() else { return };
            let closing = async {
                self.close_read_cache(store.id()).await;
                store.close().await;
            };
            self.unless_hung(&pool.listed, closing).await;
        };
        let pools = self.pools();
        join_all(pools[1..].iter().map(close)).await;
        close(&pools[0]).await;
    }

    /// Awaits `work`, unless a drive of `pool` hangs.
    async fn unless_hung(&self, pool: &Listed, work: impl Future<Output = ()>) {
        let (env, mut work) = (&self.env, pin!(work));
        while env.timeout(CLOSE_PATIENCE, work.as_mut()).await.is_err() {
            let is_hung = |directory: &&str| env.disk().is_stalled(directory, CLOSE_PATIENCE / 2);
            if let Some(directory) = pool.directories().find(is_hung) {
                return event!(
                    env,
                    Warn,
                    "node",
                    "{directory}: not closed: its drive does not answer"
                );
            }
        }
    }

    /// The store of the data pool that has the first pool inside it, if there is one and it is open.
    pub(crate) fn host_of_first_pool(&self) -> Option<Store> {
        let pools = self.pools();
        let is_host = |pool: &&Pool| pool.listed.directory() == pools[0].listed.drive();
        pools[1..].iter().find(is_host)?.store().cloned()
    }

    pub(crate) fn has_first_pool_in(&self, directory: &str) -> bool {
        self.configured[0].drive() == directory
    }

    /// Whether a takeover has created the first pool.
    pub(crate) fn has_taken_over(&self) -> bool {
        self.configured[0].is_nested()
    }

    /// Whether a pool works on another drive than the first pool's, so that it could take over.
    pub(crate) fn has_spare_drive(&self) -> bool {
        let is_spare = |pool: &Pool| {
            pool.listed.drive() != self.configured[0].drive() && pool.failure().is_none()
        };
        self.takeover != Takeover::Never && self.lock().iter().any(is_spare)
    }

    fn is_leaving_first_drive(&self) -> bool {
        self.leaving.is_closed()
    }

    /// Completes when an operator has removed the first pool's drive.
    pub(crate) async fn first_drive_removed(&self) {
        drop(self.leaving.acquire().await);
    }

    /// Shows the cluster and the newest stamps in handshakes.
    pub(crate) fn show_in(&self, rpc: &Rpc) {
        let mut identity = (*rpc.identity()).clone();
        (identity.cluster, identity.stores) = (self.cluster(), self.stamps());
        rpc.set_identity(identity);
    }

    pub(crate) fn system(&self) -> &Store {
        &self.system
    }

    /// What the root is told of the stores; a node without the role keeps its blobs to itself.
    pub(crate) fn records(&self, roles: Roles) -> Vec<StoreRecord> {
        let serves = roles.contains(Roles::HBLOCK);
        let record = |pool: &Pool| match &pool.state {
            PoolState::Open(store) if serves || pool.listed.number == 0 => Some(StoreRecord {
                store: store.id(),
                capacity_bytes: match pool.listed.is_draining {
                    true => 0,
                    false => pool.listed.config.capacity_bytes,
                },
                residence: pool.listed.config.residence,
                system: pool.listed.number == 0,
            }),
            _ => None,
        };
        self.lock().iter().filter_map(record).collect()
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
        for store in self.all()[1..].iter().rev() {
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
        self.all().iter().map(stamp).collect()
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

impl Late {
    /// The state of a data pool whose `opening` has come to `end`, or hangs.
    fn state_of(
        &mut self,
        env: &Env,
        opening: Opening,
        end: Option<opening::Opened>,
        recoveries: &mut Vec<Recovery>,
    ) -> Result<PoolState, NodeError> {
        Ok(match end {
            Some(Ok((store, recovery))) => {
                recoveries.push(recovery);
                PoolState::Open(store)
            }
            Some(Err(error)) => {
                PoolState::Closed(opening::leave_out(env, &opening.directory, error)?)
            }
            None => self.add(env, opening),
        })
    }

    fn add(&mut self, env: &Env, opening: Opening) -> PoolState {
        let reason = "its device does not answer";
        event!(
            env,
            Error,
            "node",
            "{}: {reason}: the node goes on without this pool, until it is open",
            opening.directory
        );
        self.directories.push(opening.directory.clone());
        self.openings.push(opening);
        PoolState::Closed(reason.into())
    }
}

/// Logs it if `store` stops, and halts the node if that is the system store.
pub(crate) fn watch(env: &Env, store: &Store) {
    let (own, store) = (env.clone(), store.clone());
    env.spawn("store-watch", async move {
        let stopped = store.stopped().await;
        if stopped.is_clean {
            return;
        }
        let id = store.id();
        event!(own, Error, "node", "store {id} stopped: {stopped}");
        if store.superblock().content().pool == 0 {
            own.halt(HaltReason::DiskFailed(stopped.to_string()));
        }
    });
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
    fn a_node_starts_without_a_data_pool_that_hangs_and_names_a_first_pool_that_does() {
        for (hanging, opened) in [("pool-1", Some(1)), ("pool-0", None)] {
            let world = World::new(1);
            let env = world.env();
            world.disk().hold_syncs(Some(hanging));
            world.run(async move {
                let config = config();
                let opening = Stores::open(&env, &config);
                let stores = env.timeout(4 * opening::HUNG_AFTER, opening).await.ok();
                assert_eq!(stores.map(|it| it.unwrap().0.all().len()), opened);
            });
            let said = world.events().join("\n");
            let expected = opened.map_or("pool-0: not open after 60 s", |_| "pool-1: its device");
            assert!(said.contains(expected), "{said}");
        }
    }

    #[test]
    fn a_data_pool_may_change_its_place_in_the_list() {
        let (world, mut three) = (World::new(1), config());
        three.pools.push(crate::config::PoolConfig {
            directory: "pool-2".into(),
            ..three.pools[1].clone()
        });
        let open = |config: NodeConfig| {
            world.power_cut();
            let env = world.env();
            world.run(async move { ids(&Stores::open(&env, &config).await.unwrap().0) })
        };
        let before = open(three.clone());
        three.pools.remove(1);
        assert_eq!(open(three), [before[0], before[2]]);
    }

    async fn open(env: &Env) -> Arc<Stores> {
        Arc::new(Stores::open(env, &config()).await.unwrap().0)
    }

    fn ids(stores: &Stores) -> Vec<StoreId> {
        stores.all().iter().map(Store::id).collect()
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
        stores.all().iter().map(of).collect()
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
            let stopped: Vec<bool> = stores.all().iter().map(is_stopped).collect();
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
