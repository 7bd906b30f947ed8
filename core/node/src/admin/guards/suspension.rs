//! The Swift containers' keys of temporary URLs while a recovery has suspended them. The root has
//! no record of these keys, so they are read from each bucket's configuration.
//!
//! Invariant: a bucket whose configuration cannot be read is listed with both keys, since a
//! confirmation of all containers' keys would let them in.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use hedgerow_env::WallTime;
use hedgerow_namespace::grants::{ContainerSettings, TEMP_URL_KEYS};
use hedgerow_protocol::{BucketQuery, DiskRecord, Issued, IssuedKind, ObjectError};

use super::BucketGuards;
use crate::control::AdminError;

/// Buckets whose configurations are read at once.
const PAGE_BUCKETS: u32 = 64;

/// A container's key of temporary URLs.
pub(in crate::admin) struct ContainerKey {
    /// Its name and id are `BUCKET:ITEM`.
    pub(in crate::admin) issued: Issued,
    bucket: DiskRecord,
    item: &'static str,
    suspension: WallTime,
}

impl BucketGuards {
    /// The keys of all containers; none without a suspension.
    pub(in crate::admin) async fn container_keys(&self) -> Result<Vec<ContainerKey>, AdminError> {
        let Some(suspension) = self.cluster.container_key_suspension().await? else {
            return Ok(Vec::new());
        };
        let tenants = self.lookup.tenants().await?.into_iter();
        let tenants = BTreeMap::from_iter(tenants.map(|it| (it.record.tenant, it.record.name)));
        let (mut keys, mut next) = (Vec::new(), Some(String::new()));
        while let Some(after) = next {
            let query = BucketQuery::Page {
                tenant: None,
                after,
                limit: PAGE_BUCKETS,
            };
            let page = self.lookup.ask_buckets(query).await?;
            next = page.next;
            let mut reads = Vec::new();
            for entry in page.buckets {
                let tenant = tenants.get(&entry.disk.record.tenant).cloned();
                reads.push(self.keys_of_container(entry.disk.record, tenant, suspension));
            }
            keys.extend(join_all(reads).await.into_iter().flatten());
        }
        Ok(keys)
    }

    async fn keys_of_container(
        &self,
        bucket: DiskRecord,
        tenant: Option<String>,
        suspension: WallTime,
    ) -> Vec<ContainerKey> {
        let rows = self.present_access(&bucket).await.ok();
        let settings = rows.map(|rows| ContainerSettings::under(rows.config(), bucket.tenant));
        let mut keys = Vec::new();
        for item in TEMP_URL_KEYS {
            let is_suspended = match &settings {
                Some(settings) if settings.get(item).is_none() => continue,
                Some(settings) => settings.keys_set_after.get(item) != Some(&suspension),
                None => true,
            };
            let name = format!("{}:{item}", bucket.name);
            let issued = Issued {
                kind: IssuedKind::TempUrlKey,
                id: name.clone(),
                name,
                tenant: tenant.clone(),
                created: WallTime(0),
                expires: None,
                is_suspended,
            };
            keys.push(ContainerKey {
                issued,
                bucket: bucket.clone(),
                item,
                suspension,
            });
        }
        keys
    }

    /// Lifts the suspension of `key`, as setting it again does. Idempotent.
    pub(in crate::admin) async fn confirm_container_key(
        &self,
        key: &ContainerKey,
    ) -> Result<(), AdminError> {
        let described = self.described(&key.bucket).await?;
        let storing = described.configure::<ObjectError>(|config| {
            let mut settings = ContainerSettings::of(config);
            (settings.keys_set_after).insert(key.item.into(), key.suspension);
            settings.store(config);
            Ok(())
        });
        Ok(storing.await?)
    }
}
