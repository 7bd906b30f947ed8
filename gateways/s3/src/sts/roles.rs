//! [`Roles`]: finds the key that a role's ARN names.
//!
//! Keys are stored by id, so finding one by name lists them all. This remembers the ids, and checks
//! each against the key as it is now.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use hedgerow_iam::{Caller, CredentialError, key_path};
use hedgerow_namespace::ObjectStore;

use crate::error::Result;

/// The ids of the cluster's keys by `TENANT/NAME`, as of the last listing.
#[derive(Default)]
pub(crate) struct Roles(Mutex<BTreeMap<String, String>>);

impl Roles {
    fn ids(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.0.lock().expect("no panic under this lock")
    }

    /// The holder of the key `TENANT/NAME`, if that is valid now.
    pub(super) async fn find(&self, store: &ObjectStore, path: &str) -> Result<Option<Caller>> {
        if let Some(holder) = self.known(store, path).await? {
            return Ok(Some(holder));
        }
        let keys = store.service().access_keys().await?;
        *self.ids() = (keys.into_iter().map(|key| (key_path(&key), key.id))).collect();
        self.known(store, path).await
    }

    async fn known(&self, store: &ObjectStore, path: &str) -> Result<Option<Caller>> {
        let Some(id) = self.ids().get(path).cloned() else {
            return Ok(None);
        };
        let holder = match store.key_holder(&id).await? {
            Err(error @ CredentialError::Suspended(_)) => return Err(error.into()),
            found => found.ok(),
        };
        Ok(holder.filter(|holder| key_path(holder.key()) == path))
    }
}
