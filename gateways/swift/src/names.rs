//! [`Names`]: which tenant an account is, and which bucket a container.
//!
//! Container names are per account, bucket names global. A container is the bucket of its name
//! where that is possible, and otherwise a bucket whose name is *derived* from tenant and name.
//! A container keeps its bucket when it gets another tenant, so one that has neither name is looked
//! up in the list of buckets. `hedgerow_protocol::swift_containers` decides between several claims.
//! Invariant: a bucket of another tenant is never returned.
//! Does not: authorize.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hedgerow_env::TenantId;
use hedgerow_namespace::grants::TenantIds;
use hedgerow_namespace::{Account, Bucket, BucketRange, ObjectStore};
use hedgerow_protocol::{
    BucketEntry, DiskEdit, Edit, NewBucket, ObjectError, Principal, RequestScope,
    check_bucket_name, check_label, derived_bucket_name, is_derived_bucket_name, swift_containers,
};

use crate::cache::Cache;
use crate::error::{Error, Result};

/// What the name of every account begins with.
pub(crate) const ACCOUNT_PREFIX: &str = "AUTH_";
/// Stands for no tenant. No tenant can have this name.
pub(crate) const NO_TENANT: &str = "none";
/// Derived names that a new container may try. Each container of that name which its tenant has
/// given away still has one. They are tried in order, so that concurrent creations meet.
const SALTS_MAX: u64 = 64;
/// How long a look-up in the root is reused: as long as the node reuses a bucket's owner.
const REUSED_FOR: Duration = Duration::from_secs(2);

/// The owner of an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Tenant {
    pub(crate) id: TenantId,
    /// [`NO_TENANT`] for tenant 0.
    pub(crate) name: String,
}

impl Tenant {
    /// `None` for tenant 0.
    pub(crate) fn logged_name(&self) -> Option<String> {
        (self.id != TenantId(0)).then(|| self.name.clone())
    }
}

pub(crate) struct Names {
    store: ObjectStore,
    /// Tenants by Keystone project, whose catalogue names accounts after projects.
    aliases: BTreeMap<String, String>,
    tenants: Cache<String, TenantId>,
    /// The buckets of containers that were not under the first derived name. Saves asking the root
    /// for that name, which is not created while the container exists.
    buckets: Cache<(TenantId, String), String>,
}

impl Names {
    pub(crate) fn new(store: ObjectStore, aliases: BTreeMap<String, String>) -> Self {
        Self {
            store,
            aliases,
            tenants: Cache::default(),
            buckets: Cache::default(),
        }
    }

    /// The name of the tenant that `account` stands for, whether or not it exists.
    pub(crate) fn tenant_name<'a>(&'a self, account: &'a str) -> Option<&'a str> {
        let name = account.strip_prefix(ACCOUNT_PREFIX)?;
        let name = self.aliases.get(name).map_or(name, String::as_str);
        is_tenant_name(name).then_some(name)
    }

    pub(crate) async fn tenant(&self, account: &str) -> Result<Option<Tenant>> {
        let Some(name) = self.tenant_name(account).map(str::to_owned) else {
            return Ok(None);
        };
        let now = self.store.env().now();
        if let Some(id) = self.tenants.get(&name, now) {
            return Ok(Some(Tenant { id, name }));
        }
        let Some(Account { tenant: id, .. }) = self.account_named(&name).await? else {
            return Ok(None);
        };
        self.tenants.insert(name.clone(), id, now + REUSED_FOR);
        Ok(Some(Tenant { id, name }))
    }

    /// The tenants that have these names now.
    pub(crate) async fn tenant_ids(&self, names: BTreeSet<&str>) -> Result<TenantIds> {
        let mut ids = TenantIds::new();
        for name in names {
            if let Some(account) = self.account_named(name).await? {
                ids.insert(name.into(), account.tenant);
            }
        }
        Ok(ids)
    }

    /// The tenant's account as it is now.
    pub(crate) async fn account(&self, tenant: &Tenant) -> Result<Account> {
        let account = self.account_named(&tenant.name).await?;
        match account.filter(|account| account.tenant == tenant.id) {
            None => Err(Error::not_found("the account's tenant was deleted")),
            Some(account) if account.is_suspended => {
                Err(Error::forbidden("the account's tenant is suspended"))
            }
            Some(account) => Ok(account),
        }
    }

    async fn account_named(&self, name: &str) -> Result<Option<Account>> {
        let name = Some(name).filter(|name| *name != NO_TENANT);
        Ok(self.store.service().account(name).await?)
    }

    /// The bucket that is the container `name` of `tenant`.
    pub(crate) async fn bucket(&self, tenant: TenantId, name: &str) -> Result<Option<Bucket>> {
        self.bucket_within(tenant, name, &RequestScope::default())
            .await
    }

    /// As [`Names::bucket`], for the client's request that has this `scope`.
    pub(crate) async fn bucket_within(
        &self,
        tenant: TenantId,
        name: &str,
        scope: &RequestScope,
    ) -> Result<Option<Bucket>> {
        let (key, now) = ((tenant, name.to_owned()), self.store.env().now());
        if let Some(known) = self.buckets.get(&key, now)
            && let Some(bucket) = self.bucket_as(&known, tenant, name, scope).await?
        {
            return Ok(Some(bucket));
        }
        let derived = derived_bucket_name(tenant, name, 0);
        if let Some(bucket) = self.bucket_as(&derived, tenant, name, scope).await? {
            return Ok(Some(bucket));
        }
        let mut found = match check_bucket_name(name) {
            Ok(()) => self.bucket_as(name, tenant, name, scope).await?,
            Err(_) => None,
        };
        if found.is_none()
            && let Some(listed) = self.store.service().container_bucket(tenant, name).await?
        {
            found = self.bucket_as(&listed, tenant, name, scope).await?;
        }
        if let Some(bucket) = &found {
            let known = bucket.entry().disk.record.name.clone();
            self.buckets.insert(key, known, now + REUSED_FOR);
        }
        Ok(found)
    }

    /// The bucket called `bucket`, if it is that container.
    async fn bucket_as(
        &self,
        bucket: &str,
        tenant: TenantId,
        name: &str,
        scope: &RequestScope,
    ) -> Result<Option<Bucket>> {
        let store = self.store.within(scope);
        for is_fresh in [false, true] {
            let entry = match self.store.service().find(bucket, is_fresh).await {
                Err(ObjectError::NoSuchBucket) => return Ok(None),
                found => found?,
            };
            // Checked first: another tenant's bucket is not attached, and need not be available.
            if entry.disk.record.tenant == tenant && answers_to(&entry, name) {
                match store.describe(entry).await {
                    Err(ObjectError::NoSuchBucket) => {}
                    described => return Ok(Some(described?)),
                }
            }
        }
        Ok(None)
    }

    /// Creates a container that was not found. Returns whether this call created it.
    pub(crate) async fn create(
        &self,
        principal: Principal,
        tenant: TenantId,
        name: &str,
        class: Option<String>,
    ) -> Result<(Bucket, bool)> {
        let is_plain = check_bucket_name(name).is_ok() && !is_derived_bucket_name(name);
        let plain = is_plain.then(|| (name.to_owned(), None));
        let mut candidates = Vec::from_iter(plain);
        for salt in 0..SALTS_MAX {
            let derived = derived_bucket_name(tenant, name, salt);
            candidates.push((derived, Some(name.to_owned())));
        }
        for (bucket, container) in candidates {
            let nonce = self.store.env().secret(8).try_into();
            let new = NewBucket {
                nonce: u64::from_be_bytes(nonce.expect("8 bytes were asked for")),
                name: bucket,
                container,
                partitions: None,
                settings: DiskEdit {
                    class: class.clone().map_or(Edit::Keep, Edit::Set),
                    ..DiskEdit::default()
                },
            };
            match self.store.service().create(principal.clone(), new).await {
                Err(ObjectError::NameTaken) => {}
                created => return Ok((self.store.describe(created?.into()).await?, true)),
            }
            if let Some(bucket) = self.bucket(tenant, name).await? {
                return Ok((bucket, false));
            }
        }
        Err(Error::conflict(format!(
            "this account has given {SALTS_MAX} containers of this name to other tenants: choose \
             another name"
        )))
    }

    /// The tenant's buckets, by their names as containers.
    pub(crate) async fn containers(
        &self,
        id: TenantId,
        memory: &mut hedgerow_env::Expansion,
    ) -> Result<BTreeMap<String, BucketEntry>> {
        let all = BucketRange::default();
        let buckets = self.store.buckets(id, all, |_| true, memory).await?;
        let containers = swift_containers(buckets.iter().map(|entry| &entry.disk)).into_iter();
        let mut names: BTreeMap<_, _> =
            (containers.map(|((_, name), disk)| (disk.record.disk, name))).collect();
        let named = |entry: BucketEntry| Some((names.remove(&entry.disk.record.disk)?, entry));
        Ok(buckets.into_iter().filter_map(named).collect())
    }
}

/// Whether a tenant can have this name, or it stands for none.
pub(crate) fn is_tenant_name(name: &str) -> bool {
    name == NO_TENANT || check_label("tenant", name, "").is_ok()
}

/// Whether the bucket can be its tenant's container `name`. One that is not under its first derived
/// name also answers to its name as a bucket, since another container may have taken its own.
fn answers_to(entry: &BucketEntry, name: &str) -> bool {
    let (record, container) = (&entry.disk.record, entry.shape.container.as_deref());
    let is_derived = |container| derived_bucket_name(record.tenant, container, 0) == record.name;
    container == Some(name) || record.name == name && !container.is_some_and(is_derived)
}
