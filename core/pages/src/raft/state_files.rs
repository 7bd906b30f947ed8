//! Opens a replica's state, or creates it.
//!
//! Invariant: a state is created only where there is none. A sorted file without a valid root is damaged, and so
//! is a state of an older release that its import has left in place.

use hedgerow_disk::descriptors;
use hedgerow_disk::sorted::{SortedConfig, SortedFile};
use hedgerow_env::{DiskError, Env, GroupId, OpenMode, ReplicaNumber};

use super::host::HostState;
use super::host_config::HostError;
use crate::state::StateError;
use crate::store::runs::sorted_config;
use crate::store::state_names::runs_path;
use crate::store::state_store::StateStore;

/// The length of the file at `path`, if there is one.
pub(crate) async fn length_of(env: &Env, path: &str) -> Result<Option<u64>, DiskError> {
    match descriptors::open(env, path, OpenMode::Existing).await {
        Ok(file) => file.length().await.map(Some),
        Err(DiskError::NotFound { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The sorted file of the state at `path`. A state that does not exist is created, durably.
pub(crate) async fn open_runs(
    env: &Env,
    path: &str,
    config: SortedConfig,
) -> Result<SortedFile, HostError> {
    let runs = runs_path(path);
    if length_of(env, &runs).await? > Some(0) {
        let rootless = || StateError::Damaged(format!("{runs} has no valid root"));
        let file = SortedFile::open(env, &runs, config).await?;
        return Ok(file.ok_or_else(rootless)?);
    }
    if length_of(env, path).await?.is_some() {
        return Err(StateError::Damaged(format!("{path} could not be imported")).into());
    }
    let file = SortedFile::create(env, &runs, config).await?;
    let persist = move || file.persist().map(|()| file);
    Ok(env.blocking("pages-create", persist).await?)
}

impl HostState {
    pub(crate) async fn open_state(
        &self,
        group: GroupId,
        replica: ReplicaNumber,
    ) -> Result<StateStore, HostError> {
        let (path, grant) = (self.state_path(group, replica), self.memory.grant());
        let (env, rows) = (self.env.clone(), self.timing.state_rows_bytes);
        let cache_bytes = self.timing.state_cache_bytes.min(grant.block_cache_bytes());
        let file = open_runs(&env, &path, sorted_config(cache_bytes)).await?;
        file.use_reserve(self.reserve.clone());
        let open = move || StateStore::open(&env, file, rows)?.within(grant);
        Ok(self.env.blocking("pages-open", open).await?)
    }
}
