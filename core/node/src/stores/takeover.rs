//! Opens the first pool, or replaces a lost one with a new first pool inside a data pool.
//!
//! The new first pool makes the node a new member: it has a new id and empty Raft replicas, and
//! inherits the data pools (`succession.rs`).
//!
//! Invariants: nothing is copied from the former first pool or written to it; a takeover begins only
//! while every Raft group has a majority without this node; the marker names the new first pool
//! before that is created, so a former one that returns is never started.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_admin::{AdminClient, NewJoinToken};
use hedgerow_disk::{Recovery, Store, StoreError, Superblock, SuperblockContent, descriptors};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Env, event};
use hedgerow_protocol::Residence;

use super::list::{self, Listed};
use super::opening::{HUNG_AFTER, Opener};
use super::succession;
use crate::config::options::Takeover;
use crate::error::{self, NodeError};
use crate::marker::{MARKER_FILE, Marker, pools};

/// A nested first pool is called this, followed by the number of its takeover.
const NAME_PREFIX: &str = "system-";
/// For the other nodes to elect leaders after this one has stopped.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(15);
const MAJORITY_PAUSE: Duration = Duration::from_millis(500);

/// An open first pool.
pub(super) struct First {
    /// The pools of the configuration, beginning with the first pool.
    pub(super) configured: Vec<Listed>,
    pub(super) store: Store,
    pub(super) recovery: Recovery,
}

/// Finds the first pool of one start.
pub(super) struct Search<'a> {
    pub(super) env: &'a Env,
    pub(super) opener: &'a Opener,
    /// The pools as the configuration lists them.
    pub(super) configured: Vec<Listed>,
    pub(super) marker: &'a mut Option<Marker>,
    /// Whether a new id would need a new certificate.
    pub(super) is_certified: bool,
}

impl Search<'_> {
    pub(super) async fn open(mut self, takeover: Takeover) -> Result<First, NodeError> {
        self.locate_nested().await;
        let Some(marker) = self.marker.clone().filter(|_| takeover != Takeover::Never) else {
            let pools = self.pools(self.marker.as_ref());
            let opened = (self.opener).open(&pools[0], pools.len(), None, self.marker.as_ref());
            return opened.await.map(|opened| first(pools, opened));
        };
        let pools = self.pools(Some(&marker));
        let directory = pools[0].directory().to_owned();
        if marker.first_drive_removed || takeover == Takeover::Now {
            let cause = match marker.first_drive_removed {
                true => "an operator has removed its drive",
                false => "it keeps failing",
            };
            match self.take_over(&marker, cause).await {
                Ok(first) => return Ok(first),
                Err(why) => event!(self.env, Warn, "node", "{directory} stays in use: {why}"),
            }
        }
        let lost = match self.open_unless_hung(&pools, &marker).await {
            Err(error) if is_lost(&error) => error,
            result => return result,
        };
        match self.take_over(&marker, &lost.to_string()).await {
            Ok(first) => Ok(first),
            Err(why) => {
                event!(
                    self.env,
                    Error,
                    "node",
                    "no other drive takes over from {directory}: {why}"
                );
                Err(lost)
            }
        }
    }

    /// The pools of the configuration, beginning with the first pool that `marker` names.
    fn pools(&self, marker: Option<&Marker>) -> Vec<Listed> {
        match marker.and_then(|marker| Some((marker.first_pool.as_ref()?, marker.changes()))) {
            Some((first, changes)) => list::with_nested_first(&self.configured, &changes, first),
            None => self.configured.clone(),
        }
    }

    /// Looks on every drive for the nested first pool, if the marker is lost or names a place where it
    /// is not: data pools may change their mount points.
    async fn locate_nested(&mut self) {
        let env = self.env;
        let known = (self.marker.as_ref()).filter(|marker| !marker.cluster.is_empty());
        match known.map(|marker| marker.first_pool.as_deref()) {
            Some(None) => return,
            Some(Some(directory)) if !is_absent(env, directory).await => return,
            _ => {}
        }
        let mut drives = names(env, "").await;
        drives.extend(self.configured.iter().map(|it| it.directory().to_owned()));
        let found = join_all(drives.iter().map(|drive| nested_pools(env, drive))).await;
        let mut found = Vec::from_iter(found.into_iter().flatten());
        match known {
            Some(marker) => found.retain(|(_, it)| marker.nodes().last() == Some(&it.node)),
            None if found.is_empty() => {}
            // A first pool at its configured place is the present one, unless these have replaced it.
            None => {
                let first = succession::read(env, self.configured[0].directory()).await;
                let owner = first.as_ref().map(succession::owner_in);
                found.retain(|(_, it)| owner.is_none_or(|owner| owner == succession::owner_in(it)));
            }
        }
        if let Some((newest, _)) = found
            .into_iter()
            .max_by_key(|(path, _)| takeover_number(path))
        {
            self.marker.get_or_insert_default().first_pool = Some(newest);
        }
    }

    /// Opens the first of `pools`, or lets another drive take over if its drive hangs.
    async fn open_unless_hung(
        &mut self,
        pools: &[Listed],
        marker: &Marker,
    ) -> Result<First, NodeError> {
        let (env, opener) = (self.env, self.opener);
        let configured = self.configured.clone();
        let mut opening = pin!(async {
            check_is_own(env, &pools[0], &configured, marker).await?;
            opener
                .open(&pools[0], pools.len(), None, Some(marker))
                .await
        });
        loop {
            if let Ok(opened) = env.timeout(HUNG_AFTER, opening.as_mut()).await {
                return opened.map(|opened| first(pools.to_vec(), opened));
            }
            let is_stalled = |directory| env.disk().is_stalled(directory, HUNG_AFTER / 2);
            if pools[0].directories().any(is_stalled)
                && let Ok(first) = self.take_over(marker, "its drive does not answer").await
            {
                return Ok(first);
            }
        }
    }

    /// Creates a first pool on another drive. `cause` is what happened to the one that `before`
    /// names. The error says why the node stays with that one.
    async fn take_over(&mut self, before: &Marker, cause: &str) -> Result<First, String> {
        let (env, former) = (self.env, self.pools(Some(before)).remove(0));
        let hosts = self.hosts(before, former.drive()).await?;
        let contacts = pools::contacts(self.opener.config(), Some(before));
        let client = await_majority(env, contacts, before).await?;
        if self.is_certified {
            let token = client
                .create_join_token(NewJoinToken {
                    lifetime_seconds: Some(1),
                })
                .await;
            token.map_err(|error| format!("no other node can sign a new certificate ({error})"))?;
        }
        let mut marker = before.clone();
        if std::mem::take(&mut marker.first_drive_removed) {
            marker.remove_pool(former.drive());
        }
        let (mut number, mut failures) =
            (takeover_number(former.directory()).unwrap_or(0), Vec::new());
        for (host, taken) in hosts {
            number = number.max(taken) + 1;
            let directory = format!("{host}/{NAME_PREFIX}{number}");
            marker.first_pool = Some(directory.clone());
            marker.write(env).await.map_err(|error| error.to_string())?;
            let pools = self.pools(Some(&marker));
            let opening = (self.opener).open(&pools[0], pools.len(), None, Some(&marker));
            match env.timeout(HUNG_AFTER, opening).await {
                Ok(Ok(opened)) => {
                    let former = former.directory();
                    event!(
                        env,
                        Error,
                        "node",
                        "{directory} replaces the first pool {former}: {cause}"
                    );
                    *self.marker = Some(marker);
                    return Ok(first(pools, opened));
                }
                Ok(Err(error)) => failures.push(error.to_string()),
                Err(_) => failures.push(format!("the drive of {host} does not answer")),
            }
        }
        before.write(env).await.map_err(|error| error.to_string())?;
        Err(failures.join("; "))
    }

    /// The data pools that can take a first pool, the best first, each with the highest takeover
    /// number that it has used. `lost` is the drive of the present first pool.
    async fn hosts(&self, marker: &Marker, lost: &str) -> Result<Vec<(String, u32)>, String> {
        let env = self.env;
        let mut pools = list::changed(&self.pools(Some(marker)), &marker.changes());
        pools.retain(|pool| pool.drive() != lost);
        let look = async |pool: &Listed| {
            let content = succession::read(env, pool.directory()).await?;
            // Without its journal's device a pool cannot open, and a new journal would go to the
            // file system beneath that mount point.
            if let Some(flash) = pool.settings().journal_directory {
                let journal = format!("{flash}/store-{:016x}", content.store.0);
                names(env, &journal).await.first()?;
            }
            let free = env.disk().free_bytes(pool.directory()).await.ok()?;
            let names = descriptors::list(env, pool.directory()).await.ok()?;
            let taken = names.iter().filter_map(|name| takeover_number(name)).max();
            Some((content, free, taken.unwrap_or(0)))
        };
        let found = join_all(pools.iter().map(|pool| env.timeout(HUNG_AFTER, look(pool)))).await;
        let mut hosts = Vec::new();
        for (pool, found) in pools.iter().zip(found) {
            let Ok(Some((content, free_bytes, taken))) = found else {
                continue;
            };
            let directory = pool.directory();
            if content.pool == 0 && marker.nodes().last() == Some(&content.node) {
                return Err(format!(
                    "the first pool is mounted at {directory}: swap the mounts back"
                ));
            }
            if content.pool != 0 && marker.pool_owner() == Some(content.node) {
                let is_fast = pool.config.residence == Residence::Flash
                    || pool.settings().journal_directory.is_some();
                let rank = (!pool.is_draining, is_fast, free_bytes);
                hosts.push((std::cmp::Reverse(rank), directory.to_owned(), taken));
            }
        }
        hosts.sort();
        match hosts.is_empty() {
            true => Err("the node has no other pool that works".into()),
            false => Ok(hosts
                .into_iter()
                .map(|(_, host, taken)| (host, taken))
                .collect()),
        }
    }
}

fn first(configured: Vec<Listed>, (store, recovery): (Store, Recovery)) -> First {
    First {
        configured,
        store,
        recovery,
    }
}

async fn names(env: &Env, directory: &str) -> Vec<String> {
    let listed = env.timeout(HUNG_AFTER / 4, descriptors::list(env, directory));
    listed.await.ok().and_then(Result::ok).unwrap_or_default()
}

/// Whether the drive answers that `directory` has no store.
async fn is_absent(env: &Env, directory: &str) -> bool {
    let exists = env.timeout(HUNG_AFTER / 4, Superblock::exists(env, directory));
    matches!(exists.await, Ok(Ok(false)))
}

/// The first pools inside the data pool on `drive` that have taken that pool over.
async fn nested_pools(env: &Env, drive: &str) -> Vec<(String, SuperblockContent)> {
    let mut found = Vec::new();
    for name in names(env, drive).await {
        let path = format!("{drive}/{name}");
        if takeover_number(&path).is_some()
            && let Some(content) = succession::read(env, &path).await
            && let Some(host) = succession::read(env, drive).await
            && succession::owner_in(&content) == host.node
        {
            found.push((path, content));
        }
    }
    found
}

/// A drive that is full, or whose files belong to another user, is not lost.
fn is_lost(error: &NodeError) -> bool {
    use hedgerow_disk::superblock::SuperblockError::Disk;
    use hedgerow_env::DiskError::NoSpace;
    let is_full = matches!(
        error,
        NodeError::Store(
            StoreError::Full
                | StoreError::Disk(NoSpace { .. })
                | StoreError::Superblock(Disk(NoSpace { .. }))
        )
    );
    error::is_of_one_pool(error) && !is_full && !error::is_access_denied(&error.to_string())
}

/// The number of the takeover that created the nested first pool at `path`, if it is one.
fn takeover_number(path: &str) -> Option<u32> {
    let name = path.rsplit('/').next()?;
    name.strip_prefix(NAME_PREFIX)?.parse().ok()
}

/// Refuses to create a nested first pool anew, which only a takeover may, and to open another
/// node's first pool among this node's data pools. If all drives are another
/// node's, that node has moved to this server.
async fn check_is_own(
    env: &Env,
    first: &Listed,
    configured: &[Listed],
    marker: &Marker,
) -> Result<(), NodeError> {
    if first.is_nested() && is_absent(env, first.directory()).await {
        return Err(NodeError::PoolMissing(format!(
            "the first pool {} is missing: mount its drive. If all drives were replaced, delete \
             `first_pool` from {MARKER_FILE}",
            first.directory()
        )));
    }
    let found = succession::read(env, first.directory()).await;
    let found = found.filter(|content| content.cluster.is_some());
    let Some(found) = found.filter(|it| Some(succession::owner_in(it)) != marker.pool_owner())
    else {
        return Ok(());
    };
    for pool in list::changed(configured, &marker.changes()) {
        let content = succession::read(env, pool.directory()).await;
        if content.is_some_and(|content| Some(content.node) == marker.pool_owner()) {
            return Err(NodeError::PoolMissing(format!(
                "{} holds a pool that belongs to another node, {}: mount the right drive there",
                first.directory(),
                found.node
            )));
        }
    }
    Ok(())
}

/// Waits until the root and every shard answer through one of `contacts`. This node does not listen
/// yet, so they then have a majority without it.
async fn await_majority(
    env: &Env,
    contacts: Vec<String>,
    marker: &Marker,
) -> Result<AdminClient, String> {
    if contacts.is_empty() {
        return Err("no other node is known".into());
    }
    let client = AdminClient::new(env.clone(), contacts).map_err(|error| error.to_string())?;
    if active(Mutant::TakeoverWithoutMajority) {
        return Ok(client);
    }
    let mut why = "no other node answers".to_owned();
    let waiting = async {
        loop {
            why = match client.status().await {
                Ok(status) if status.cluster != marker.cluster => {
                    format!("{} is in another cluster", client.current_address())
                }
                Ok(status) if status.silent_groups.is_empty() && !status.shards.is_empty() => {
                    return;
                }
                Ok(_) => "a shard has no leader".to_owned(),
                Err(error) => error.to_string(),
            };
            env.sleep(MAJORITY_PAUSE).await;
        }
    };
    let waited = env.timeout(MAJORITY_TIMEOUT, waiting).await;
    waited.map_err(|_| format!("the metadata has no majority without this node ({why})"))?;
    Ok(client)
}
