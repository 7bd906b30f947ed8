//! [`ObjectService`]: what an [`crate::ObjectStore`] needs of the node that it runs in.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, KeyError, Secret, TenantId, WallTime};
use hedgerow_protocol::{
    AccessKeyRecord, AccessKeyView, AccountRecord, Amounts, BucketEntry, ClassRecord,
    DestinationView, IoKind, NewBucket, ObjectAction, ObjectError, ObjectReply, Principal,
    RequestFacts, RequestTrace, swift_containers,
};

type Answer<T> = BoxFuture<'static, Result<T, ObjectError>>;

/// A tenant, as the owner of buckets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Account {
    /// The tenant; 0 for the buckets that have none.
    pub tenant: TenantId,
    /// Its quota.
    pub quota_bytes: Option<u64>,
    /// No client may reach its data.
    pub is_suspended: bool,
    /// Its record.
    pub record: AccountRecord,
    /// The record's revision, for compare-and-set.
    pub revision: u64,
}

/// A node. Every answer comes within a bounded time, and its future may be dropped at any point.
pub trait ObjectService: Send + Sync {
    /// Has the bucket's holder serve `action`, with `data` beside it. Waits while the holder changes.
    fn call(
        &self,
        bucket: &BucketEntry,
        action: ObjectAction,
        data: Bytes,
    ) -> Answer<(ObjectReply, Bytes)>;

    /// Begins to time a client's request, for `hedgerow why`.
    fn trace(&self, _kind: IoKind) -> RequestTrace {
        RequestTrace::default()
    }

    /// As [`ObjectService::call`], with its waits counted in `trace`.
    fn call_traced(
        &self,
        bucket: &BucketEntry,
        action: ObjectAction,
        data: Bytes,
        _trace: &RequestTrace,
    ) -> Answer<(ObjectReply, Bytes)> {
        self.call(bucket, action, data)
    }

    /// The bucket of this name. Unless `fresh`, it may be a cached one that has been deleted, but
    /// its owner is at most a second or two old. That there is none is never cached.
    fn find(&self, name: &str, fresh: bool) -> Answer<Arc<BucketEntry>>;

    /// All buckets of a tenant, by name.
    fn buckets(&self, tenant: TenantId) -> Answer<Vec<BucketEntry>>;

    /// The first `limit` of them after the name `after`, and whether there are more.
    fn bucket_page(
        &self,
        tenant: TenantId,
        (after, limit): (&str, u32),
    ) -> Answer<(Vec<BucketEntry>, bool)> {
        let (listing, after) = (self.buckets(tenant), after.to_owned());
        Box::pin(async move {
            let mut buckets = listing.await?;
            buckets.retain(|bucket| bucket.disk.record.name > after);
            let has_more = buckets.len() > limit as usize;
            buckets.truncate(limit as usize);
            Ok((buckets, has_more))
        })
    }

    /// The name of the bucket that is a tenant's Swift container, by [`swift_containers`]. The
    /// answer is never cached, and costs more than [`ObjectService::find`].
    fn container_bucket(&self, tenant: TenantId, container: &str) -> Answer<Option<String>> {
        let (listing, key) = (self.buckets(tenant), (tenant, container.to_owned()));
        Box::pin(async move {
            let buckets = listing.await?;
            let containers = swift_containers(buckets.iter().map(|entry| &entry.disk));
            Ok(containers.get(&key).map(|disk| disk.record.name.clone()))
        })
    }

    /// Creates a bucket as the administrative request of `principal` does. `settings` names no
    /// tenant: the owner is that of a principal in a tenant's role, and otherwise none.
    fn create(&self, principal: Principal, bucket: NewBucket) -> Answer<BucketEntry>;

    /// The access key with this id. A new one works at once, a deleted one for 2 s at most.
    fn access_key(&self, id: &str) -> Answer<Option<Arc<AccessKeyRecord>>>;

    /// Notes that a request was authenticated with the access key of this id.
    fn note_key_use(&self, _id: &str) {}

    /// Puts a client's change of a bucket into the audit log: its operation, from an address.
    fn audit_change(&self, _facts: &RequestFacts, _change: (&'static str, IpAddr)) {}

    /// Adds a client's traffic to the usage of `tenant`.
    fn count_usage(&self, _tenant: TenantId, _amounts: Amounts) {}

    /// Every access key, for binding a grant to the one that has a name now.
    fn access_keys(&self) -> Answer<Vec<AccessKeyView>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// The destination of events that has this name.
    fn destination(&self, _name: &str) -> Answer<Option<DestinationView>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// The account of the tenant of this name, or of no tenant; `None` if there is no such tenant.
    fn account(&self, tenant: Option<&str>) -> Answer<Option<Account>>;

    /// Replaces an account's record; a conflict unless it still has that revision.
    fn set_account(&self, account: Account) -> Answer<()>;

    /// The time of the recovery that has suspended the containers' keys of temporary URLs; `None`
    /// if there was none, or an admin has confirmed them.
    fn container_key_suspension(&self) -> Answer<Option<WallTime>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// The classes of service, by name.
    fn classes(&self) -> Answer<Vec<ClassRecord>>;

    /// The form in which a bucket's key is stored, under a master key of the key service.
    fn wrap_bucket_key(&self, _key: Secret) -> Answer<String> {
        Box::pin(std::future::ready(Err(ObjectError::Key(
            KeyError::NotConfigured,
        ))))
    }

    /// The inverse of [`ObjectService::wrap_bucket_key`].
    fn unwrap_bucket_key(&self, _stored: &str) -> Answer<Secret> {
        Box::pin(std::future::ready(Err(ObjectError::Key(
            KeyError::NotConfigured,
        ))))
    }
}
