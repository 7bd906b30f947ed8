//! Requests on buckets, their objects and access keys (docs/operations/buckets.md).
//!
//! Invariant: another tenant's bucket or key is *not found*.
//! Does not: check a tenant's quota (the root does), or decide that a bucket is empty (its holder does).

mod create;
mod destinations;
mod import;
mod keys;
mod objects;
mod settings;
mod status;
mod transfer;
mod versions;

use std::sync::Arc;

use futures_util::FutureExt as _;
use hedgerow_env::{Env, TenantId};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    BUCKET_PAGE_MAX, BucketPage, BucketQuery, BucketRef, BucketReply, BucketRequest,
    DISK_NAME_BYTES_MAX, Expectation, Principal,
};

use crate::admin::cluster::ClusterClient;
use crate::admin::disks::Disks;
use crate::admin::guards::BucketGuards;
use crate::admin::holders::Holders;
use crate::admin::kms::Kms;
use crate::admin::lookup::{Lookup, without_hosts};
use crate::admin::secrets::Secrets;
use crate::admin::snapshots::Snapshots;
use crate::admin::survey::Surveyor;
use crate::control::AdminError;
use crate::objects::events::Webhooks;

/// Answers the requests on buckets, objects, access keys and destinations.
pub(super) struct Buckets {
    env: Env,
    groups: GroupClient,
    cluster: Arc<ClusterClient>,
    lookup: Arc<Lookup>,
    secrets: Arc<Secrets>,
    holders: Arc<Holders>,
    guards: Arc<BucketGuards>,
    surveyor: Arc<Surveyor>,
    disks: Arc<Disks>,
    snapshots: Arc<Snapshots>,
    kms: Arc<Kms>,
    webhooks: Webhooks,
    restores: versions::RunningRestores,
    bodies: import::ImportedBodies,
}

/// What [`Buckets`] is built from.
pub(super) struct Parts<'a> {
    pub(super) cluster: &'a Arc<ClusterClient>,
    pub(super) lookup: &'a Arc<Lookup>,
    pub(super) secrets: &'a Arc<Secrets>,
    pub(super) holders: &'a Arc<Holders>,
    pub(super) guards: &'a Arc<BucketGuards>,
    pub(super) surveyor: &'a Arc<Surveyor>,
    pub(super) disks: &'a Arc<Disks>,
    pub(super) snapshots: &'a Arc<Snapshots>,
    pub(super) kms: &'a Arc<Kms>,
    pub(super) webhooks: Webhooks,
}

impl Buckets {
    pub(super) fn new(parts: Parts<'_>) -> Arc<Self> {
        Arc::new(Self {
            env: parts.cluster.env().clone(),
            groups: parts.cluster.groups().clone(),
            cluster: Arc::clone(parts.cluster),
            lookup: Arc::clone(parts.lookup),
            secrets: Arc::clone(parts.secrets),
            holders: Arc::clone(parts.holders),
            guards: Arc::clone(parts.guards),
            surveyor: Arc::clone(parts.surveyor),
            disks: Arc::clone(parts.disks),
            snapshots: Arc::clone(parts.snapshots),
            kms: Arc::clone(parts.kms),
            webhooks: parts.webhooks,
            restores: <_>::default(),
            bodies: <_>::default(),
        })
    }

    pub(super) async fn answer_buckets(
        &self,
        principal: &Principal,
        request: BucketRequest,
        expected: &Expectation,
    ) -> Result<BucketReply, AdminError> {
        use BucketRequest as R;
        let owner = principal.tenant();
        let one = |entry| BucketReply::Bucket(Box::new(entry));
        Ok(match request {
            R::Create(new) => one(self.create_bucket(owner, *new, None).boxed().await?),
            R::List {
                tenant,
                after,
                limit,
            } => BucketReply::Page(self.page_buckets(owner, tenant, after, limit).await?),
            R::Find { name } => one(self.lookup.bucket_named(owner, &name).await?),
            R::ReadObject { name, .. } | R::BeginUpload { name } => {
                one(self.bucket_for_contents(owner, &name).await?)
            }
            R::Show { name } => {
                let entry = self.lookup.bucket_named(owner, &name).await?;
                BucketReply::Status(Box::new(self.bucket_status(principal, entry).await))
            }
            R::SetQuota {
                bucket,
                bytes,
                objects,
            } => (self.change_quotas(principal, &bucket, [bytes, objects], expected)).await?,
            R::Delete { bucket, force } => {
                self.delete_bucket(principal, &bucket, force)
                    .boxed()
                    .await?;
                BucketReply::Done
            }
            R::ListObjects { name, range } => self.list_objects(owner, &name, range, false).await?,
            R::Versions(request) => self.answer_versions(principal, *request).boxed().await?,
            R::Import { bucket, step } => {
                BucketReply::Imported(self.import(principal, &bucket, *step).boxed().await?)
            }
            R::PutObject {
                bucket,
                object,
                data,
            } => self.put_object(principal, &bucket, object, data).await?,
            R::DeleteObject { bucket, key } => self.delete_object(principal, &bucket, key).await?,
            R::CreateKey(new) => self.create_key(principal, *new).boxed().await?,
            R::ListKeys => self.list_keys(owner).await?,
            R::DeleteKey { id, name } => self.delete_key(owner, &id, &name).await?,
            R::Transfer(transfer) => self.transfer_bucket(*transfer).boxed().await?,
            R::ShowConfig { name } => {
                let entry = self.lookup.bucket_named(owner, &name).await?;
                self.show_bucket_config(owner, entry).boxed().await?
            }
            R::Configure { bucket, change } => {
                self.configure_bucket(owner, &bucket, change, expected)
                    .boxed()
                    .await?
            }
            R::Destinations(it) => {
                self.answer_destinations(principal, it, expected)
                    .boxed()
                    .await?
            }
        })
    }

    async fn change_quotas(
        &self,
        principal: &Principal,
        seen: &BucketRef,
        [bytes, objects]: [hedgerow_protocol::Edit<u64>; 2],
        expected: &Expectation,
    ) -> Result<BucketReply, AdminError> {
        let entry = self.lookup.bucket_seen(principal.tenant(), seen).await?;
        (self.set_bucket_quota(&entry, &bytes, &objects, expected)).await?;
        let status = self.bucket_status(principal, entry).await;
        Ok(BucketReply::Status(Box::new(status)))
    }

    async fn page_buckets(
        &self,
        owner: Option<TenantId>,
        tenant: Option<String>,
        after: String,
        limit: u32,
    ) -> Result<BucketPage, AdminError> {
        if !(1..=BUCKET_PAGE_MAX).contains(&limit) {
            let text = format!("limit {limit}: use 1 to {BUCKET_PAGE_MAX}");
            return Err(AdminError::invalid(text));
        }
        if after.len() > DISK_NAME_BYTES_MAX {
            return Err(AdminError::invalid(format!(
                "the name that a page follows has at most {DISK_NAME_BYTES_MAX} bytes"
            )));
        }
        let tenant = self.lookup.listed_tenant(owner, tenant.as_deref()).await?;
        let query = BucketQuery::Page {
            tenant,
            after,
            limit,
        };
        let BucketPage { buckets, next } = self.lookup.ask_buckets(query).await?;
        let buckets = buckets.into_iter().map(without_hosts).collect();
        Ok(BucketPage { buckets, next })
    }

    async fn delete_bucket(
        &self,
        caller: &Principal,
        seen: &BucketRef,
        force: bool,
    ) -> Result<(), AdminError> {
        if (self.lookup.entries_by_id(seen.disk).await?.entries).is_empty() {
            return Ok(());
        }
        self.lookup.bucket_seen(caller.tenant(), seen).await?;
        (self
            .disks
            .delete_called(caller, (&seen.name, seen.disk), force))
        .await
    }
}
