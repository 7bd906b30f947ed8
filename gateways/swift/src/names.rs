//! [`Names`]: which tenant an account is, and which bucket a container.
//!
//! Container names are per account, bucket names global. A container is the bucket of its name
//! where that is possible, and otherwise a bucket whose name is *derived* from tenant and name.
//! Invariants: the derived bucket takes precedence, so a bucket that is created later never hides a
//! container; a bucket of another tenant is never returned.
//! Does not: authorize.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hedgerow_env::TenantId;
use hedgerow_namespace::grants::TenantIds;
use hedgerow_namespace::{Account, Bucket, ObjectStore};
use hedgerow_protocol::{
    BucketEntry, DiskEdit, Edit, NewBucket, ObjectError, Principal, check_bucket_name, check_label,
};
use sha2::{Digest as _, Sha256};

use crate::cache::Cache;
use crate::error::{Error, Result};

/// What the name of every account begins with.
pub(crate) const ACCOUNT_PREFIX: &str = "AUTH_";
/// Stands for no tenant. No tenant can have this name.
pub(crate) const NO_TENANT: &str = "none";
const DERIVED_PREFIX: &str = "swift-";
/// 160 bits: nobody finds two names with one digest, and the name fits a bucket's 63 bytes.
const DERIVED_DIGITS: usize = 40;
/// How long a look-up in the root is reused: as long as the node reuses a bucket's owner.
const REUSED_FOR: Duration = Duration::from_secs(2);

/// The owner of an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Tenant {
    pub(crate) id: TenantId,
    /// [`NO_TENANT`] for tenant 0.
    pub(crate) name: String,
}

pub(crate) struct Names {
    store: ObjectStore,
    /// Tenants by Keystone project, whose catalogue names accounts after projects.
    aliases: BTreeMap<String, String>,
    tenants: Cache<String, TenantId>,
    /// Containers that were the bucket of their name. Saves asking the root for the derived one,
    /// which is not created while that bucket exists.
    plain: Cache<(TenantId, String), ()>,
}

impl Names {
    pub(crate) fn new(store: ObjectStore, aliases: BTreeMap<String, String>) -> Self {
        Self {
            store,
            aliases,
            tenants: Cache::default(),
            plain: Cache::default(),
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
        (account.filter(|account| account.tenant == tenant.id))
            .ok_or_else(|| Error::not_found("the account's tenant was deleted"))
    }

    async fn account_named(&self, name: &str) -> Result<Option<Account>> {
        let name = Some(name).filter(|name| *name != NO_TENANT);
        Ok(self.store.service().account(name).await?)
    }

    /// The bucket that is the container `name` of `tenant`.
    pub(crate) async fn bucket(&self, tenant: TenantId, name: &str) -> Result<Option<Bucket>> {
        let (key, now) = ((tenant, name.to_owned()), self.store.env().now());
        if self.plain.get(&key, now).is_some()
            && let Some(bucket) = self.bucket_as(name, tenant, name).await?
        {
            return Ok(Some(bucket));
        }
        let derived = derived_name(tenant, name);
        if let Some(bucket) = self.bucket_as(&derived, tenant, name).await? {
            return Ok(Some(bucket));
        }
        if check_bucket_name(name).is_err() {
            return Ok(None);
        }
        let bucket = self.bucket_as(name, tenant, name).await?;
        if bucket.is_some() {
            self.plain.insert(key, (), now + REUSED_FOR);
        }
        Ok(bucket)
    }

    /// The bucket called `bucket`, if it is that container.
    async fn bucket_as(
        &self,
        bucket: &str,
        tenant: TenantId,
        name: &str,
    ) -> Result<Option<Bucket>> {
        for is_fresh in [false, true] {
            let entry = match self.store.service().find(bucket, is_fresh).await {
                Err(ObjectError::NoSuchBucket) => return Ok(None),
                found => found?,
            };
            // Checked first: another tenant's bucket is not attached, and need not be available.
            if entry.disk.record.tenant == tenant && container_name(&entry) == name {
                match self.store.describe(entry).await {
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
        let is_plain = check_bucket_name(name).is_ok() && !looks_derived(name);
        let plain = is_plain.then(|| (name.to_owned(), None));
        let derived = (derived_name(tenant, name), Some(name.to_owned()));
        for (bucket, container) in [plain, Some(derived)].into_iter().flatten() {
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
        let taken = derived_name(tenant, name);
        Err(Error::conflict(format!("another disk is called {taken}")))
    }

    /// The tenant's buckets, by their names as containers.
    pub(crate) async fn containers(&self, id: TenantId) -> Result<BTreeMap<String, BucketEntry>> {
        let mut containers = BTreeMap::new();
        for entry in self.store.service().buckets(id).await? {
            let name = container_name(&entry).to_owned();
            if name != entry.disk.record.name || !containers.contains_key(&name) {
                containers.insert(name, entry);
            }
        }
        Ok(containers)
    }
}

/// Whether a tenant can have this name, or it stands for none.
pub(crate) fn is_tenant_name(name: &str) -> bool {
    name == NO_TENANT || check_label("tenant", name, "").is_ok()
}

/// A clone, or a bucket that was given to another tenant, goes by its name as a bucket.
fn container_name(entry: &BucketEntry) -> &str {
    let record = &entry.disk.record;
    let container = entry.shape.container.as_deref();
    let is_derived = |name: &&str| derived_name(record.tenant, name) == record.name;
    container.filter(is_derived).unwrap_or(&record.name)
}

fn derived_name(tenant: TenantId, container: &str) -> String {
    let digest = Sha256::new().chain_update(tenant.0.to_be_bytes());
    let digest = digest.chain_update(container).finalize();
    let digits = hex::encode(&digest[..DERIVED_DIGITS / 2]);
    format!("{DERIVED_PREFIX}{digits}")
}

/// Such a name could block another tenant's container.
fn looks_derived(name: &str) -> bool {
    name.strip_prefix(DERIVED_PREFIX).is_some_and(|digits| {
        digits.len() == DERIVED_DIGITS && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}
