//! Deletes the blobs of a container that a store has left.
//!
//! Invariant: no blob is deleted that the store has acknowledged since it joined the container again.

use hedgerow_env::{BlobName, ContainerId};
use hedgerow_protocol::HBlockRefusal;

use crate::local::LocalStore;

/// Names that the store neither takes nor counts as held, until this is dropped.
struct Dropping<'a> {
    local: &'a LocalStore,
    names: Vec<BlobName>,
}

impl Drop for Dropping<'_> {
    fn drop(&mut self) {
        self.local
            .with_member(|member| member.end_drop(&self.names));
    }
}

impl LocalStore {
    /// Deletes all that is held of a container that the store has left; how many blobs.
    ///
    /// # Errors
    /// The store's refusal.
    pub(crate) async fn drop_container(
        &self,
        container: ContainerId,
    ) -> Result<usize, HBlockRefusal> {
        let (mut after, mut dropped) = (None, 0);
        loop {
            let names = self.names_of(container, after).await;
            let names = names.map_err(|fault| self.refusal(fault))?;
            let Some(last) = names.last() else { break };
            after = Some(*last);
            let Some(names) = self.with_member(|member| member.begin_drop(container, names)) else {
                // Placed here again: what is listed now may be of the new placement.
                break;
            };
            dropped += names.len();
            let dropping = Dropping { local: self, names };
            self.delete(dropping.names.clone()).await?;
        }
        Ok(dropped)
    }
}
