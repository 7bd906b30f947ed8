//! Finds out which format a replica's state has, and opens it.
//!
//! Invariants: a sorted file with a valid root is the state, and files of redb beside it are left over from its
//! conversion; one without a root is an unfinished conversion if those exist, and damaged if they do not.

use std::sync::atomic::Ordering;

use hedgerow_disk::sorted::{SortedConfig, SortedFile};
use hedgerow_disk::verified::file_paths;
use hedgerow_disk::{VerifiedConfig, VerifiedFile};
use hedgerow_env::{DiskError, Env, GroupId, OpenMode, ReplicaNumber};

use super::host::HostState;
use super::host_config::HostError;
use crate::state::StateError;
use crate::store::runs::sorted_config;
use crate::store::state_names::RUNS_SUFFIX;
use crate::store::state_store::StateStore;

/// The sorted file of the state whose file of redb is, or would be, at `path`.
pub(crate) fn runs_path(path: &str) -> String {
    format!("{path}{RUNS_SUFFIX}")
}

pub(crate) async fn remove_file(env: &Env, path: &str) -> Result<(), DiskError> {
    match env.disk().remove(path).await {
        Err(DiskError::NotFound { .. }) => Ok(()),
        removed => removed,
    }
}

/// Removes the files of redb at `path`. The main one goes last, since it shows that there are any.
pub(crate) async fn remove_btree(env: &Env, path: &str) -> Result<(), DiskError> {
    for path in file_paths(path).iter().rev() {
        remove_file(env, path).await?;
    }
    Ok(())
}

/// The length of the file at `path`, if there is one.
async fn length_of(env: &Env, path: &str) -> Result<Option<u64>, DiskError> {
    match hedgerow_disk::descriptors::open(env, path, OpenMode::Existing).await {
        Ok(file) => file.length().await.map(Some),
        Err(DiskError::NotFound { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The state at `path` if it is in sorted runs. With `may_create`, a state that does not exist is made so.
pub(crate) async fn open_runs(
    env: &Env,
    path: &str,
    config: SortedConfig,
    may_create: bool,
) -> Result<Option<SortedFile>, HostError> {
    let runs = runs_path(path);
    let runs_bytes = length_of(env, &runs).await?;
    if runs_bytes.is_none() && !may_create {
        return Ok(None);
    }
    let has_btree = length_of(env, path).await?.is_some();
    if runs_bytes > Some(0) {
        if let Some(file) = SortedFile::open(env, &runs, config).await? {
            if has_btree {
                remove_btree(env, path).await?;
            }
            return Ok(Some(file));
        }
        if !has_btree {
            return Err(StateError::Damaged(format!("{runs} has no valid root")).into());
        }
    }
    if has_btree || !may_create {
        if runs_bytes.is_some() {
            remove_file(env, &runs).await?;
        }
        return Ok(None);
    }
    let file = SortedFile::create(env, &runs, config).await?;
    let persist = move || file.persist().map(|()| file);
    Ok(Some(env.blocking("pages-create", persist).await?))
}

impl HostState {
    /// The cache of a state that was granted so many bytes.
    pub(crate) fn cache_bytes(&self, granted_bytes: usize) -> usize {
        self.timing.state_cache_bytes.min(granted_bytes)
    }

    pub(crate) fn allows_runs(&self) -> bool {
        self.allows_runs.load(Ordering::Acquire)
    }

    pub(crate) async fn open_state(
        &self,
        group: GroupId,
        replica: ReplicaNumber,
    ) -> Result<StateStore, HostError> {
        let (path, grant) = (self.state_path(group, replica), self.memory.grant());
        let (env, rows) = (self.env.clone(), self.timing.state_rows_bytes);
        let config = sorted_config(self.cache_bytes(grant.page_cache_bytes(0)));
        if let Some(file) = open_runs(&env, &path, config, self.allows_runs()).await? {
            file.use_reserve(self.reserve.clone());
            let open = move || StateStore::open_runs(&env, file, rows)?.within(grant);
            return Ok(self.env.blocking("pages-open", open).await?);
        }
        let verified = VerifiedConfig {
            dirty_bytes: self.verified.dirty_bytes.min(grant.dirty_bytes()),
            ..self.verified.clone()
        };
        let reserve = Some(self.reserve.clone());
        let file = VerifiedFile::open_with(&self.env, &path, verified, reserve).await?;
        let cache = self.cache_bytes(grant.page_cache_bytes(file.len()));
        let open = move || StateStore::open(&env, file, cache, rows)?.within(grant);
        Ok(self.env.blocking("pages-open", open).await?)
    }
}
