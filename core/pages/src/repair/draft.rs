//! [`Draft`]: a state file that a recovery fills outside any log.
//!
//! Invariant: it has the name of a replica that is not registered, so the next normal start removes it
//! unless the recovery was applied.

use std::collections::BTreeMap;
use std::sync::Arc;

use hedgerow_disk::descriptors;
use hedgerow_env::{Env, GroupId, ReplicaNumber};
use hedgerow_protocol::GroupMember;

use crate::raft::host_config::HostError;
use crate::raft::state_files::open_runs;
use crate::raft_types::{LogId, Membership, StoredMembership};
use crate::state::{StateError, Update, View};
use crate::store::runs::sorted_config;
use crate::store::state_names::state_name;
use crate::store::state_store::{Applied, StateStore};

/// The cache of each file. A recovery may have two open for each of 1,024 shards.
const CACHE_BYTES: usize = 1 << 20;
/// Changed rows that a draft keeps in memory.
const CHANGES_BYTES: usize = 8 << 20;

/// Where a node's state files are.
#[derive(Clone)]
#[non_exhaustive]
pub struct StateFiles {
    pub(crate) env: Env,
    pub(crate) directory: String,
}

impl StateFiles {
    /// Those in `directory`.
    #[must_use]
    pub fn new(env: Env, directory: String) -> Self {
        Self { env, directory }
    }

    pub(crate) async fn open(
        &self,
        group: GroupId,
        replica: ReplicaNumber,
    ) -> Result<StateStore, HostError> {
        let path = format!("{}/{}", self.directory, state_name(group, replica));
        let env = self.env.clone();
        let file = open_runs(&env, &path, sorted_config(CACHE_BYTES)).await?;
        let open = move || StateStore::open(&env, file, 0);
        Ok(self.env.blocking("pages-open", open).await?)
    }

    /// Removes the files whose names `is_removed` accepts.
    pub(crate) async fn remove(&self, is_removed: impl Fn(&str) -> bool) -> Result<(), HostError> {
        for name in descriptors::list(&self.env, &self.directory).await? {
            if is_removed(&name) {
                let path = format!("{}/{name}", self.directory);
                self.env.disk_handle().remove(&path).await?;
            }
        }
        Ok(())
    }
}

/// The log id of a sealed draft. Every elected leader has a higher term.
pub(super) fn founding_log_id(index: u64) -> LogId {
    LogId::new(0.into(), index)
}

/// An unregistered state.
pub(crate) struct Draft {
    files: StateFiles,
    name: String,
    store: Arc<StateStore>,
}

impl Draft {
    /// An empty one, in place of what an earlier attempt has left.
    pub(crate) async fn create(
        files: &StateFiles,
        group: GroupId,
        replica: ReplicaNumber,
    ) -> Result<Self, HostError> {
        let name = state_name(group, replica);
        files.remove(|found| found.starts_with(&name)).await?;
        Ok(Self {
            store: Arc::new(files.open(group, replica).await?),
            files: files.clone(),
            name,
        })
    }

    async fn blocking<T: Send + 'static>(
        &self,
        job: impl FnOnce(&StateStore) -> T + Send + 'static,
    ) -> T {
        let store = Arc::clone(&self.store);
        (self.files.env)
            .blocking("pages-draft", move || job(&store))
            .await
    }

    pub(crate) async fn read<T: Send + 'static>(
        &self,
        job: impl FnOnce(&dyn View) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, StateError> {
        self.blocking(|store| store.look(|view, _| job(view?)))
            .await
    }

    pub(crate) async fn edit<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut dyn Update) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, StateError> {
        self.blocking(|store| store.edit(CHANGES_BYTES, job)).await
    }

    /// Frees the memory of its changes.
    pub(crate) async fn flush(&self) -> Result<(), StateError> {
        self.blocking(|store| store.edit(0, |_| Ok(()))).await
    }

    /// Makes it the durable state of a group whose only voter is `me`, as of `index`.
    pub(crate) async fn seal(&self, index: u64, me: &GroupMember) -> Result<(), StateError> {
        let log_id = Some(founding_log_id(index));
        let members = Membership::from(BTreeMap::from([(me.member, me.clone())]));
        let membership = StoredMembership::new(log_id, members);
        (self.blocking(move |store| store.seal(Applied { log_id, membership }))).await
    }

    /// Closes it, and removes its files unless it `is_kept`.
    pub(crate) async fn close(self, is_kept: bool) -> Result<(), HostError> {
        let Self { files, name, store } = self;
        files.env.blocking("pages-close", move || drop(store)).await;
        if is_kept {
            return Ok(descriptors::sync_directory(&files.env, &files.directory).await?);
        }
        files.remove(|found| found.starts_with(&name)).await
    }
}
