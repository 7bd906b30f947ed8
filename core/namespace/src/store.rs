//! [`ObjectStore`]: the buckets of a cluster, for gateways.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use hedgerow_env::{Env, VirtualDiskId};
use hedgerow_protocol::{BucketConfig, BucketEntry, ObjectAction, ObjectError, ObjectReply};

use crate::{Bucket, ObjectService};

/// Configurations that are remembered, so that holders need not send them with every request.
const CONFIGS_MAX: usize = 1024;

/// The buckets of a cluster. Clones share one cache.
#[derive(Clone)]
pub struct ObjectStore(Arc<Inner>);

struct Inner {
    env: Env,
    service: Arc<dyn ObjectService>,
    configs: Mutex<BTreeMap<VirtualDiskId, Arc<BucketConfig>>>,
}

impl ObjectStore {
    /// The buckets that `service` reaches.
    #[must_use]
    pub fn new(env: Env, service: Arc<dyn ObjectService>) -> Self {
        Self(Arc::new(Inner {
            env,
            service,
            configs: Mutex::default(),
        }))
    }

    /// The node's environment.
    #[must_use]
    pub fn env(&self) -> &Env {
        &self.0.env
    }

    /// For creating and listing buckets, and for keys and accounts.
    #[must_use]
    pub fn service(&self) -> &Arc<dyn ObjectService> {
        &self.0.service
    }

    /// The bucket of this name, with its configuration as it is now.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub async fn bucket(&self, name: &str) -> Result<Bucket, ObjectError> {
        let cached = self.service().find(name, false).await?;
        match self.describe(cached).await {
            Err(ObjectError::NoSuchBucket) => {
                let fresh = self.service().find(name, true).await?;
                self.describe(fresh).await
            }
            described => described,
        }
    }

    /// The bucket of this entry, with its configuration as it is now.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub async fn describe(&self, entry: Arc<BucketEntry>) -> Result<Bucket, ObjectError> {
        let disk = entry.disk.record.disk;
        let cached = self.configs().get(&disk).cloned();
        let known = cached.as_ref().map(|config| config.revision);
        let action = ObjectAction::Describe { known };
        let (reply, _) = self.service().call(&entry, action, Bytes::new()).await?;
        let config = match (reply, cached) {
            (ObjectReply::Config(None), Some(cached)) => cached,
            (ObjectReply::Config(Some(config)), _) => {
                let (config, mut configs) = (Arc::from(config), self.configs());
                if configs.len() >= CONFIGS_MAX {
                    configs.pop_first();
                }
                configs.insert(disk, Arc::clone(&config));
                config
            }
            _ => return Err(crate::bucket::unexpected()),
        };
        Ok(Bucket::new(self.clone(), entry, config))
    }

    fn configs(&self) -> MutexGuard<'_, BTreeMap<VirtualDiskId, Arc<BucketConfig>>> {
        self.0.configs.lock().expect("no panic under this lock")
    }
}
