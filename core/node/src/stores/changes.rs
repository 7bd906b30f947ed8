//! Changes the list of a running node's pools, and keeps it in the first pool's superblock.
//!
//! Invariant: the caller makes one change at a time.

use std::path::Path;
use std::time::Duration;

use hedgerow_disk::{Recovery, Store, Superblock, descriptors};
use hedgerow_protocol::{PoolChanges, PoolSettings, encode};

use super::list::{self, Listed};
use super::opening::{self, Opening};
use super::{CHANGES_KEY, Pool, PoolState, Stores};
use crate::config::POOLS_MAX;
use crate::config::check::check_memory_for_pools;
use crate::marker::Marker;

/// The superblock and the pool's report keep the path.
const DIRECTORY_BYTES_MAX: usize = 255;
/// For a look into a directory: other changes wait meanwhile.
const LOOK_TIMEOUT: Duration = Duration::from_secs(5);
/// What an empty file system may hold, or a pool whose creation was interrupted.
const HARMLESS_NAMES: [&str; 2] = ["lost+found", "superblock"];
const CONFIGURED_OTHERWISE: &str = "has other settings in the node's configuration";

/// Why the drive of a first pool cannot be removed.
pub(crate) const NO_SPARE_DRIVE: &str = "the first pool holds the node's identity and metadata, \
    and the node has no other pool for them: add one first";

impl Stores {
    pub(super) fn listed(&self) -> Vec<Listed> {
        self.pools().into_iter().map(|pool| pool.listed).collect()
    }

    fn find(&self, directory: &str) -> Option<Pool> {
        let mut pools = self.pools().into_iter();
        pools.find(|pool| pool.listed.directory() == directory)
    }

    fn change<T>(&self, directory: &str, act: impl FnOnce(&mut Pool) -> T) -> Option<T> {
        let mut pools = self.lock();
        let mut pools = pools.iter_mut();
        pools.find(|it| it.listed.directory() == directory).map(act)
    }

    /// Makes it durable that the node has `pools`.
    pub(super) async fn keep(&self, pools: &[Listed]) -> Result<(), String> {
        let changes = list::changes(&self.configured, pools);
        let value = (changes != PoolChanges::default()).then(|| encode(&changes).to_vec());
        if value == self.value(CHANGES_KEY) {
            return Ok(());
        }
        let updated = self.system.superblock().update(move |content| match value {
            Some(value) => content.values.insert(CHANGES_KEY.to_vec(), value),
            None => content.values.remove(CHANGES_KEY),
        });
        updated.await.map(drop).map_err(|error| error.to_string())
    }

    pub(crate) async fn set_draining(&self, directory: &str, is_on: bool) -> Result<(), String> {
        let mut pools = self.listed();
        let pool = pools.iter_mut().find(|pool| pool.directory() == directory);
        pool.ok_or("the node has no such pool")?.is_draining = is_on;
        self.keep(&pools).await?;
        self.change(directory, |pool| pool.listed.is_draining = is_on);
        self.refresh_marker().await;
        Ok(())
    }

    /// Takes a pool that is draining or has failed off the list. Returns its store, which is still open.
    pub(crate) async fn remove(&self, directory: &str) -> Result<Option<Store>, String> {
        let Some(pool) = self.find(directory) else {
            return Ok(None);
        };
        if pool.listed.is_nested() {
            let drive = pool.listed.drive();
            return Err(format!(
                "it holds the node's metadata, and leaves its drive with {drive}"
            ));
        }
        if pool.failure().is_none() && !pool.listed.is_draining {
            return Err("it is in service: drain it first".into());
        }
        if self.has_first_pool_in(directory) {
            return self.leave_first_drive().await.map(|()| None);
        }
        let mut pools = self.listed();
        pools.retain(|other| other.directory() != directory);
        self.keep(&pools).await?;
        (self.lock()).retain(|other| other.listed.directory() != directory);
        self.refresh_marker().await;
        Ok(pool.store().cloned())
    }

    /// Asks for a restart, and has the next start put the first pool on another drive.
    async fn leave_first_drive(&self) -> Result<(), String> {
        if !self.has_spare_drive() {
            return Err(NO_SPARE_DRIVE.into());
        }
        let marking = self.change_marker(async |marker| marker.first_drive_removed = true);
        marking.await.map_err(|error| error.to_string())?;
        self.leaving.close();
        Ok(())
    }

    /// The pool to open for an operator who adds `directory`; `None` if it serves already.
    /// `in_file` is the capacity that the configuration file gives the pool by now.
    pub(crate) async fn to_add(
        &self,
        directory: &str,
        settings: &PoolSettings,
        in_file: Option<u64>,
    ) -> Result<Option<Listed>, String> {
        if self.late_directories().iter().any(|it| it == directory) {
            return Err(format!(
                "{directory} is still being opened: if its device hangs, take that offline"
            ));
        }
        let present = self.find(directory);
        let mut configured = self.configured.iter();
        let configured = configured.find(|pool| pool.directory() == directory);
        // A configured pool may have grown since the start.
        let listed = present.as_ref().map(|pool| &pool.listed);
        let in_file = in_file.or(configured.map(|it| listed.unwrap_or(it).config.capacity_bytes));
        if let Some(serving) = present.as_ref().filter(|pool| pool.failure().is_none()) {
            return self.grow(serving, settings, in_file).await.map(|()| None);
        }
        if let Some((mut known, capacity_bytes)) = configured.cloned().zip(in_file) {
            known.config.capacity_bytes = capacity_bytes;
            if merged(settings, &known.settings()) != known.settings() {
                return Err(format!("{directory} {CONFIGURED_OTHERWISE}"));
            }
            self.check_beside_others(&known)?;
            return Ok(Some(known));
        }
        let former = present.map(|pool| pool.listed.settings());
        let mut settings = merged(settings, &former.unwrap_or_default());
        let residence = list::residence_beside(&self.listed(), &settings);
        settings.residence = Some(residence);
        if settings.capacity_bytes.is_none() {
            return Err(format!("{directory} is a new pool, and needs a capacity"));
        }
        let position = self.configured.len().max(self.lock().len());
        let pool = Listed::added(directory, &settings, position);
        self.check_beside_others(&pool)?;
        let checked = (self.env).timeout(LOOK_TIMEOUT, self.check_prepared(directory));
        (checked.await).map_err(|_| format!("the device of {directory} does not answer"))??;
        Ok(Some(pool))
    }

    /// Raises the capacity of a pool that serves. The configuration file must agree if it lists the
    /// pool, or the next start would shrink the pool below its data.
    async fn grow(
        &self,
        pool: &Pool,
        settings: &PoolSettings,
        in_file: Option<u64>,
    ) -> Result<(), String> {
        let (directory, before) = (pool.listed.directory(), pool.listed.config.capacity_bytes);
        let default = in_file.unwrap_or(before).max(before);
        let wanted = settings.capacity_bytes.unwrap_or(default);
        let mut grown = pool.listed.clone();
        grown.config.capacity_bytes = wanted;
        if wanted < before || merged(settings, &grown.settings()) != grown.settings() {
            return Err(format!(
                "{directory} serves already, with other settings: only its capacity can be raised"
            ));
        }
        if wanted == before {
            return Ok(());
        }
        if in_file.is_some_and(|bytes| bytes != wanted) {
            return Err(format!(
                "{directory} {CONFIGURED_OTHERWISE}: raise its capacity there first"
            ));
        }
        let size = self
            .env
            .timeout(LOOK_TIMEOUT, self.env.disk().total_bytes(directory));
        if let Ok(Ok(Some(size))) = size.await
            && wanted > size
        {
            let size = hedgerow_env::ByteCount(size);
            return Err(format!(
                "the file system of {directory} holds only {size}: grow it first"
            ));
        }
        self.check_beside_others(&grown)?;
        let mut pools = self.listed();
        if let Some(own) = pools.iter_mut().find(|it| it.directory() == directory) {
            own.clone_from(&grown);
        }
        self.keep(&pools).await?;
        if let Some(store) = pool.store() {
            store.raise_capacity(wanted);
        }
        self.change(directory, |pool| pool.listed = grown);
        self.refresh_marker().await;
        Ok(())
    }

    /// Checks `pool` as a part of the configuration.
    fn check_beside_others(&self, pool: &Listed) -> Result<(), String> {
        let directory = pool.directory();
        if directory.len() > DIRECTORY_BYTES_MAX || directory.contains(char::is_control) {
            return Err(format!(
                "a pool's directory has at most {DIRECTORY_BYTES_MAX} bytes, and no control character"
            ));
        }
        let mut pools = self.listed();
        // The checks tell the first pool by its position.
        match pools.iter_mut().find(|it| it.directory() == directory) {
            Some(former) => former.clone_from(pool),
            None => pools.push(pool.clone()),
        }
        if pools.len() > POOLS_MAX {
            return Err(format!("a node has at most {POOLS_MAX} pools"));
        }
        pools.retain(|other| !other.is_nested());
        let mut config = self.config.clone();
        config.pools = pools.iter().map(|pool| pool.config.clone()).collect();
        let problem = |error: crate::config::check::ConfigError| error.problem;
        config.check().map_err(problem)?;
        check_memory_for_pools(self.env.tuning(), pools.len()).map_err(problem)?;
        let flash = pools
            .iter()
            .map(|pool| pool.flash.clone().unwrap_or_default());
        for (position, flash) in flash.enumerate() {
            flash.check(&config, position).map_err(problem)?;
        }
        Ok(())
    }

    /// A mistyped name must not make a pool on the file system of the data directory, or among other files.
    async fn check_prepared(&self, directory: &str) -> Result<(), String> {
        let env = &self.env;
        let (parent, name) = directory.rsplit_once('/').unwrap_or(("", directory));
        let text = |error: hedgerow_env::DiskError| error.to_string();
        let beside = descriptors::list(env, parent).await.map_err(text)?;
        if beside.iter().all(|other| other != name) {
            return Err(format!(
                "the node's data directory has no {directory:?}: mount the drive there, or make \
                 that a symbolic link to it"
            ));
        }
        if Superblock::exists(env, directory).await.map_err(text)? {
            return Ok(());
        }
        let is_harmless = |name: &str| {
            let stem = Path::new(name).file_stem().unwrap_or_default();
            HARMLESS_NAMES.iter().any(|harmless| stem == *harmless)
        };
        let names = descriptors::list(env, directory).await.map_err(text)?;
        match names.iter().find(|name| !is_harmless(name)) {
            Some(name) => Err(format!("{directory} is not empty: it holds {name:?}")),
            None => Ok(()),
        }
    }

    /// Opens `pool`, after the others have left it its share of the memory.
    pub(crate) async fn open_one(&self, pool: &Listed) -> Result<(Store, Recovery), String> {
        let is_new = self.find(pool.directory()).is_none();
        let count = self.lock().len() + usize::from(is_new);
        let (share, files) = (
            opening::pool_env(&self.env, count),
            opening::open_files(&self.env, count),
        );
        for store in self.all() {
            store.limit_resources(share.tuning(), files);
        }
        let marker = Marker::read(&self.env).await;
        let marker = marker.map_err(|error| error.to_string())?;
        let mut opening = (self.opener).begin(pool, count, (&self.system, marker.as_ref()));
        match opening.end_or_hang(&self.env).await {
            Some(opened) => opened.map_err(|error| error.to_string()),
            None => {
                self.opener.forget(pool.directory());
                Err(format!(
                    "the device of {} does not answer",
                    pool.directory()
                ))
            }
        }
    }

    /// Lists `pool` with its open `store`, durably. The root does not hear of it yet. A store that
    /// returns goes on draining.
    pub(crate) async fn insert(
        &self,
        pool: &Listed,
        store: &Store,
        is_new: bool,
    ) -> Result<(), String> {
        if store.superblock().content().rolled_back {
            let directory = pool.directory().to_owned();
            return Err(crate::error::NodeError::RolledBack(directory).to_string());
        }
        let followed = opening::follow_into_cluster(store, &self.system).await;
        followed.map_err(|error| error.to_string())?;
        let mut pools = self.pools();
        let mut own = Pool {
            listed: pool.clone(),
            state: PoolState::Arriving(store.clone()),
        };
        let is_own = |other: &&mut Pool| other.listed.directory() == pool.directory();
        match pools.iter_mut().find(is_own) {
            Some(former) => {
                own.listed.is_draining = former.listed.is_draining && !is_new;
                *former = own;
            }
            None => pools.push(own),
        }
        self.keep(&Vec::from_iter(pools.iter().map(|it| it.listed.clone())))
            .await?;
        let count = pools.len();
        *self.lock() = pools;
        self.start_read_cache(pool, store, count);
        self.refresh_marker().await;
        Ok(())
    }

    /// A peer has shown `store` to be an old image. True if it is arriving, and so has served nothing.
    pub(crate) fn refuse_arrival(&self, store: &Store, proof: &str) -> bool {
        let refuse = |pool: &mut Pool| {
            let is_arriving = matches!(pool.state, PoolState::Arriving(_));
            if is_arriving {
                pool.state = PoolState::OldImage(proof.to_owned());
            }
            is_arriving
        };
        self.change(store.directory(), refuse) == Some(true)
    }

    /// If the arrival of `store` was refused: marks it, takes it off the list, and returns why.
    pub(crate) async fn bar_old_image(&self, store: &Store) -> Result<(), String> {
        let state = self.find(store.directory()).map(|pool| pool.state);
        let Some(PoolState::OldImage(proof)) = state else {
            return Ok(());
        };
        // On the list it would keep the node from starting.
        self.remove(store.directory()).await?;
        let marked = store.superblock().update(|it| it.rolled_back = true).await;
        marked.map_err(|error| format!("{proof} (not marked: {error})"))?;
        Err(proof)
    }

    pub(crate) fn set_serving(&self, directory: &str) {
        self.change(directory, |pool| {
            if let Some(store) = pool.store().cloned() {
                pool.state = PoolState::Open(store);
            }
        });
    }

    /// Notes why `pool` has no store, if it is on the list.
    pub(crate) fn set_failed(&self, pool: &Listed, reason: String) {
        self.change(pool.directory(), |it| it.state = PoolState::Closed(reason));
    }

    /// Takes the store out of a pool that stays on the list.
    pub(crate) fn take_store(&self, directory: &str) -> Option<Store> {
        self.change(directory, |pool| {
            let store = pool.store().cloned();
            pool.state = PoolState::Closed(pool.failure().unwrap_or_default());
            store
        })?
    }

    /// The store in `directory` is closed.
    pub(crate) fn forget_store(&self, directory: &str) {
        self.opener.forget(directory);
    }

    /// The openings that the start did not wait for.
    pub(crate) fn take_late(&self) -> Vec<Opening> {
        std::mem::take(&mut self.late.lock().expect("no panic under this lock").openings)
    }

    fn late_directories(&self) -> Vec<String> {
        let late = self.late.lock().expect("no panic under this lock");
        late.directories.clone()
    }

    /// Such an opening has ended. Returns its pool, unless that was removed.
    pub(crate) fn end_late(&self, directory: &str) -> Option<Listed> {
        let mut late = self.late.lock().expect("no panic under this lock");
        late.directories.retain(|other| other != directory);
        self.find(directory).map(|pool| pool.listed)
    }
}

/// `settings`, and those of `former` where they give none.
fn merged(settings: &PoolSettings, former: &PoolSettings) -> PoolSettings {
    let mut all = former.clone();
    all.capacity_bytes = settings.capacity_bytes.or(all.capacity_bytes);
    all.residence = settings.residence.or(all.residence);
    all.journal_directory = settings.journal_directory.clone().or(all.journal_directory);
    all
}
