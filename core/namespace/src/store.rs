//! [`ObjectStore`]: the buckets of a cluster, for gateways.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use futures_util::FutureExt as _;
use hedgerow_env::{BoxFuture, Env, Knob, VirtualDiskId};
use hedgerow_iam::{Caller, CredentialError, key_of_session};
use hedgerow_protocol::{
    BucketConfig, BucketEntry, ObjectAction, ObjectError, ObjectReply, RequestTrace, encode,
    is_access_key_id,
};

use crate::{Bucket, ObjectService};

/// Configurations that are remembered, so that holders need not send them with every request.
const CONFIGS_MAX: usize = 1024;
/// Together they take at most one part in so many of the node's memory.
const CONFIGS_SHARE: u64 = 128;

/// Configurations with their sizes.
#[derive(Default)]
struct Configs {
    entries: BTreeMap<VirtualDiskId, (Arc<BucketConfig>, u64)>,
    bytes: u64,
}

impl Configs {
    fn insert(&mut self, disk: VirtualDiskId, config: Arc<BucketConfig>, bytes_max: u64) {
        let bytes = encode(&*config).len() as u64;
        self.bytes -= self.entries.remove(&disk).map_or(0, |(_, bytes)| bytes);
        while (self.entries.len() >= Knob::BucketConfigs.of(CONFIGS_MAX)
            || self.bytes + bytes > bytes_max)
            && let Some((_, (_, freed))) = self.entries.pop_first()
        {
            self.bytes -= freed;
        }
        self.entries.insert(disk, (config, bytes));
        self.bytes += bytes;
    }
}

/// The buckets of a cluster. Clones share one cache.
#[derive(Clone)]
pub struct ObjectStore(Arc<Inner>, RequestTrace);

struct Inner {
    env: Env,
    service: Arc<dyn ObjectService>,
    configs: Mutex<Configs>,
    handing_over: tokio::sync::Mutex<()>,
}

impl ObjectStore {
    /// The buckets that `service` reaches.
    #[must_use]
    pub fn new(env: Env, service: Arc<dyn ObjectService>) -> Self {
        let inner = Inner {
            env,
            service,
            configs: Mutex::default(),
            handing_over: tokio::sync::Mutex::default(),
        };
        Self(Arc::new(inner), RequestTrace::default())
    }

    /// The same buckets for one client's request, whose waits for them count in `trace`.
    #[must_use]
    pub fn traced(&self, trace: &RequestTrace) -> Self {
        Self(Arc::clone(&self.0), trace.clone())
    }

    pub(crate) fn call(
        &self,
        bucket: &BucketEntry,
        action: ObjectAction,
        data: Bytes,
    ) -> BoxFuture<'static, Result<(ObjectReply, Bytes), ObjectError>> {
        self.service().call_traced(bucket, action, data, &self.1)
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

    /// The holder of the access key `id`, if that is valid now.
    ///
    /// # Errors
    /// The outer one says that the key could not be looked up.
    pub async fn key_holder(
        &self,
        id: &str,
    ) -> Result<Result<Caller, CredentialError>, ObjectError> {
        let key = match is_access_key_id(id) {
            true => self.service().access_key(id).await?,
            false => None,
        };
        let now = self.env().cluster_time().estimate;
        Ok((key.ok_or(CredentialError::UnknownKey)).and_then(|key| Caller::of_key(key, now)))
    }

    /// The holder of a session token, if that and its key are valid now.
    ///
    /// # Errors
    /// As [`ObjectStore::key_holder`].
    pub async fn session_holder(
        &self,
        token: &str,
    ) -> Result<Result<Caller, CredentialError>, ObjectError> {
        let key = match key_of_session(token).filter(|id| is_access_key_id(id)) {
            Some(id) => self.service().access_key(&id).await?,
            None => None,
        };
        let (key, now) = (
            key.ok_or(CredentialError::InvalidSession),
            self.env().cluster_time(),
        );
        Ok(key.and_then(|key| Caller::of_session(key, token, now.estimate)))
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

    /// The bucket of this entry, with its configuration as it is now. If its change of tenant has
    /// yet to drop its grants, that is done first.
    ///
    /// # Errors
    /// [`ObjectError`].
    pub async fn describe(&self, entry: Arc<BucketEntry>) -> Result<Bucket, ObjectError> {
        let bucket = self.describe_as_stored(entry).await?;
        match bucket.is_handover_due() {
            true => bucket.complete_handover().boxed().await,
            false => Ok(bucket),
        }
    }

    /// Keeps the requests that find the same change of tenant from each dropping the grants.
    pub(crate) async fn handover_turn(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.0.handing_over.lock().await
    }

    #[inline(never)]
    pub(crate) fn describe_as_stored(
        &self,
        entry: Arc<BucketEntry>,
    ) -> BoxFuture<'_, Result<Bucket, ObjectError>> {
        Box::pin(async move {
            let disk = entry.disk.record.disk;
            let cached = self
                .configs()
                .entries
                .get(&disk)
                .map(|one| Arc::clone(&one.0));
            let known = cached.as_ref().map(|config| config.revision);
            let action = ObjectAction::Describe { known };
            let (reply, _) = self.call(&entry, action, Bytes::new()).await?;
            let config = match (reply, cached) {
                (ObjectReply::Config(None), Some(cached)) => cached,
                (ObjectReply::Config(Some(config)), _) => {
                    let config = Arc::from(config);
                    let bytes_max = self.env().tuning().memory_bytes / CONFIGS_SHARE;
                    self.configs().insert(disk, Arc::clone(&config), bytes_max);
                    config
                }
                _ => return Err(crate::bucket::unexpected()),
            };
            Ok(Bucket::new(self.clone(), entry, config))
        })
    }

    fn configs(&self) -> MutexGuard<'_, Configs> {
        self.0.configs.lock().expect("no panic under this lock")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_configurations_displace_each_other() {
        let (mut configs, mut config) = (Configs::default(), BucketConfig::default());
        config
            .documents
            .insert("s3.policy".into(), "x".repeat(30_000));
        for disk in [1, 2, 3, 4, 5, 5] {
            configs.insert(VirtualDiskId(disk), Arc::new(config.clone()), 100_000);
        }
        assert!(configs.entries.keys().map(|disk| disk.0).eq(3..=5));
        assert!((90_000..=100_000).contains(&configs.bytes));
    }
}
