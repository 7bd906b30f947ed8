//! [`ObjectStore`]: the buckets of a cluster, for gateways.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{Either, select};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, Env, Expansion, Knob, VirtualDiskId};
use hedgerow_iam::{Caller, CredentialError, key_of_session};
use hedgerow_protocol::{
    AccessKeyRecord, Amounts, BucketConfig, BucketEntry, ObjectAction, ObjectError, ObjectReply,
    RequestFacts, RequestScope, encode, is_access_key_id,
};

use crate::{Bucket, ObjectService};

/// Configurations that are remembered, so that holders need not send them with every request.
const CONFIGS_MAX: usize = 16_384;
/// Together they take at most one part in so many of the node's memory.
const CONFIGS_SHARE: u64 = 128;

/// The memory of one small call to a holder: its futures and rows in the gateway, the holder and the proxy.
pub const CALL_BYTES: u64 = 48 << 10;

/// A step of a transfer that has begun is repeated for this long while its holder is busy: as long as
/// the holder keeps a transfer that does not advance.
const PATIENCE: Duration = Duration::from_secs(600);
/// The pause before it is repeated.
const BUSY_PAUSE: Duration = Duration::from_millis(100);

/// A step that waits asks this often whether its bucket has got a speed limit.
const LIMIT_CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Configurations with their sizes.
#[derive(Default)]
struct Configs {
    entries: BTreeMap<VirtualDiskId, (Arc<BucketConfig>, u64)>,
    bytes: u64,
}

impl Configs {
    fn insert(&mut self, disk: VirtualDiskId, config: Arc<BucketConfig>, bytes_max: u64) {
        let bytes = (size_of::<BucketConfig>() + encode(&*config).len()) as u64;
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
pub struct ObjectStore(Arc<Inner>, RequestScope, Audience);

/// Whom a store works for.
#[derive(Clone)]
enum Audience {
    Operators,
    /// They reach no bucket of a suspended tenant. The flag says that a transfer has learned of one.
    Clients(Arc<AtomicBool>),
}

fn refuse_if_suspended(is_suspended: bool) -> Result<(), ObjectError> {
    let refusal = || ObjectError::Denied("the bucket's tenant is suspended".into());
    (!is_suspended).then_some(()).ok_or_else(refusal)
}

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
        Self(
            Arc::new(inner),
            RequestScope::default(),
            Audience::Operators,
        )
    }

    /// The same buckets, but for those of suspended tenants.
    #[must_use]
    pub fn for_clients(&self) -> Self {
        let audience = Audience::Clients(Arc::default());
        Self(Arc::clone(&self.0), self.1.clone(), audience)
    }

    /// Refuses a client the bucket of a suspended tenant.
    pub(crate) fn check_open(&self, bucket: &BucketEntry) -> Result<(), ObjectError> {
        let is_client = matches!(self.2, Audience::Clients(_));
        refuse_if_suspended(is_client && bucket.disk.owner_terms().is_suspended)
    }

    /// The same for a step of a transfer, whose entry may be hours old. It does not wait for the root,
    /// whose answer counts for the next step.
    fn check_still_open(&self, bucket: &BucketEntry) -> Result<(), ObjectError> {
        let record = &bucket.disk.record;
        let (Audience::Clients(is_suspended), 1..) = (&self.2, record.tenant.0) else {
            return Ok(());
        };
        let finding = self.service().find(&record.name, false);
        let (disk, learned) = (record.disk, Arc::clone(is_suspended));
        let mut learning = Box::pin(async move {
            if let Ok(found) = finding.await
                && found.disk.record.disk == disk
            {
                learned.store(found.disk.owner_terms().is_suspended, Ordering::Relaxed);
            }
        });
        if learning.as_mut().now_or_never().is_none() {
            self.env().spawn("bucket-terms", learning);
        }
        refuse_if_suspended(is_suspended.load(Ordering::Relaxed))
    }

    /// The same buckets for one client's request.
    #[must_use]
    pub fn within(&self, scope: &RequestScope) -> Self {
        let audience = match self.2 {
            Audience::Operators => Audience::Operators,
            Audience::Clients(_) => Audience::Clients(Arc::default()),
        };
        Self(Arc::clone(&self.0), scope.clone(), audience)
    }

    /// The request that it works for.
    #[must_use]
    pub fn scope(&self) -> &RequestScope {
        &self.1
    }

    /// Memory for what that request turns out to need.
    #[must_use]
    pub fn expansion(&self) -> Expansion {
        self.env().client_memory().expansion()
    }

    /// Has the holder serve `action`. A speed limit refuses a request only before it has begun to
    /// transfer, which `has_begun` says where neither the action nor the client's request shows it.
    pub(crate) fn call(
        &self,
        bucket: &Arc<BucketEntry>,
        (action, data): (ObjectAction, Bytes),
        has_begun: bool,
    ) -> BoxFuture<'static, Result<(ObjectReply, Bytes), ObjectError>> {
        let RequestScope { trace, host, .. } = &self.1;
        let has_responded = host.as_ref().is_some_and(|host| host.has_responded());
        if has_begun || has_responded || action.continues_transfer() {
            return Box::pin(
                self.clone()
                    .call_patiently(Arc::clone(bucket), action, data),
            );
        }
        let call = self.service().call_traced(bucket, action, data, trace);
        let Some(host) = host
            .as_ref()
            .filter(|_| bucket.disk.speed_limits().is_some())
        else {
            return call;
        };
        let entering = Arc::clone(host).enter_limited(bucket.disk.record.disk);
        Box::pin(async move {
            match entering.await {
                true => call.await,
                false => Err(ObjectError::Busy),
            }
        })
    }

    async fn call_patiently(
        self,
        bucket: Arc<BucketEntry>,
        action: ObjectAction,
        mut data: Bytes,
    ) -> Result<(ObjectReply, Bytes), ObjectError> {
        let (env, trace) = (self.env(), &self.1.trace);
        self.check_still_open(&bucket)?;
        if matches!(action, ObjectAction::Open { .. }) {
            data = Bytes::from_static(ObjectAction::CONTINUES);
        }
        let mut limited = pin!(self.await_limit(&bucket).fuse());
        let bucket = (limited.as_mut().now_or_never()).unwrap_or_else(|| Arc::clone(&bucket));
        let calling = pin!(async {
            let give_up = env.now() + PATIENCE;
            loop {
                let call =
                    (self.service()).call_traced(&bucket, action.clone(), data.clone(), trace);
                match call.await {
                    Err(ObjectError::Busy)
                        if env.now() < give_up && !active(Mutant::LimitCutsTransfer) => {}
                    served => return served,
                }
                env.sleep(BUSY_PAUSE).await;
            }
        });
        match select(calling, limited).await {
            Either::Left((served, _)) => served,
            Either::Right((_, calling)) => calling.await,
        }
    }

    /// Returns the bucket's entry once it has a speed limit, which it may get during a transfer, and
    /// tells the request's server of that.
    async fn await_limit(&self, bucket: &Arc<BucketEntry>) -> Arc<BucketEntry> {
        let Some(host) = &self.1.host else {
            return std::future::pending().await;
        };
        let (record, mut latest) = (&bucket.disk.record, Arc::clone(bucket));
        while latest.disk.speed_limits().is_none() {
            match self.service().find(&record.name, false).await {
                Ok(found)
                    if found.disk.record.disk == record.disk
                        && found.disk.speed_limits().is_some() =>
                {
                    latest = found
                }
                _ => self.env().sleep(LIMIT_CHECK_PERIOD).await,
            }
        }
        host.note_limit();
        latest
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
        self.note_key(key.as_deref());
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
        self.note_key(key.as_deref());
        let (key, now) = (
            key.ok_or(CredentialError::InvalidSession),
            self.env().cluster_time(),
        );
        Ok(key.and_then(|key| Caller::of_session(key, token, now.estimate)))
    }

    /// Takes note of a client's request that has ended: of its key's use, and of the `amounts` that
    /// it adds to a tenant's usage.
    pub fn note_served(&self, facts: &RequestFacts, amounts: Amounts) {
        if let Some(key) = facts.key.as_ref().filter(|_| facts.is_authenticated) {
            self.service().note_key_use(key);
        }
        self.service().count_usage(facts.payer, amounts);
    }

    /// Only a key that exists is noted: what a client sends as an id may be its secret.
    fn note_key(&self, key: Option<&AccessKeyRecord>) {
        if let Some(AccessKeyRecord { view, .. }) = key {
            self.1.notes.note(|facts| {
                (facts.key, facts.tenant) = (Some(view.id.clone()), view.tenant_name.clone());
                facts.payer = view.tenant;
            });
        }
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
        self.check_open(&entry).inspect_err(|_| {
            let owner = entry.disk.labels().tenant;
            (self.1.notes).note(|facts| facts.owner = facts.owner.take().or(owner));
        })?;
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
            let (reply, _) = self.call(&entry, (action, Bytes::new()), false).await?;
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
