//! What only a bucket's holder knows: its exact totals, its versioning, its quotas and its locks.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::join;
use hedgerow_admin::etag;
use hedgerow_protocol::{
    BucketConfig, BucketEntry, BucketSettings, BucketStatus, BucketUsage, Edit, Expectation,
    Extensions, LockStatus, Principal,
};

use super::{Buckets, settings};
use crate::admin::cluster::{check_expected, name_of};
use crate::admin::disks::{SUSPENDED_WARNING, erasure_warning};
use crate::admin::guards::HOLDER_TIMEOUT;
use crate::control::AdminError;

fn settings_of(config: &BucketConfig) -> BucketSettings {
    BucketSettings {
        versioning: config.versioning,
        quota_bytes: config.quota_bytes,
        quota_objects: config.quota_objects,
    }
}

impl Buckets {
    /// Only the root is essential: what the holder does not deliver in time is named in a warning.
    pub(super) async fn bucket_status(
        &self,
        caller: &Principal,
        mut entry: BucketEntry,
    ) -> BucketStatus {
        let mut warnings = Vec::new();
        let asked = self
            .ask_bucket_holder(caller, &entry, &mut warnings)
            .boxed();
        let health = self
            .surveyor
            .health_of(std::slice::from_ref(&entry.disk))
            .boxed();
        let (answer, mut health) = join(self.env.timeout(HOLDER_TIMEOUT, asked), health).await;
        let answer = answer.unwrap_or_else(|_| Err(AdminError::TryAgain("timed out".into())));
        let (settings, lock) = match answer {
            Ok((usage, settings, lock)) => {
                entry.usage = usage;
                (Some(settings), lock)
            }
            Err(error) => {
                warnings.push(format!(
                    "versioning and quotas are unknown, and the totals may be out of date: {}",
                    error.text()
                ));
                (None, None)
            }
        };
        // Asking has attached it.
        let now = self.lookup.entry(entry.disk.record.disk).await.ok();
        let attachment = now
            .as_ref()
            .unwrap_or(&entry.disk)
            .record
            .attachments
            .first();
        let topology = self.cluster.known_topology().await;
        warnings.extend(erasure_warning(&entry.disk, &topology));
        let is_suspended = entry.disk.owner_terms().is_suspended;
        warnings.extend(is_suspended.then(|| SUSPENDED_WARNING.into()));
        let (view, mut extensions) = (self.groups.directory().view(), Extensions::default());
        if let Some(condition) = self
            .surveyor
            .conditions(&view)
            .await
            .of_disk(&entry.disk.record)
        {
            condition.clone().redacted().attach_to(&mut extensions);
        }
        let mut status = BucketStatus {
            holder: attachment.map(|held| name_of(&topology, held.session.node)),
            entry,
            settings,
            warnings,
            extensions,
        };
        if let Some(lock) = &lock {
            status.set_lock(lock);
        }
        if let Some(health) = health.pop() {
            status.set_replication(health.copies);
            status.warnings.extend(health.warning);
        }
        status
    }

    async fn ask_bucket_holder(
        &self,
        caller: &Principal,
        entry: &BucketEntry,
        warnings: &mut Vec<String>,
    ) -> Result<(BucketUsage, BucketSettings, Option<LockStatus>), AdminError> {
        if let Some(standby) = entry.disk.options.standby() {
            warnings.push(standby.refusal(&entry.disk.record.name));
            let rows = self
                .guards
                .present_access(&entry.disk.record)
                .boxed()
                .await?;
            return Ok((entry.usage, settings_of(rows.config()), None));
        }
        let bucket = self
            .holders
            .objects()?
            .describe(Arc::new(entry.clone()))
            .await?;
        let config = bucket.config();
        warnings.extend(
            self.guards
                .review_grants(config, &entry.disk.record.name)
                .await,
        );
        let missing = settings::missing_destinations(&bucket).await?;
        warnings.extend(missing.iter().map(|name| settings::waiting_for(name)));
        let settings = settings_of(config);
        let mut lock = config.has_object_lock().then(LockStatus::default);
        if let Some(lock) = &mut lock {
            lock.default_retention = config.default_retention();
            lock.locks = self.guards.ask_locks(entry, false).await?;
            lock.can_override = self.guards.can_override(caller).await?;
        }
        Ok((bucket.usage().await?, settings, lock))
    }

    pub(super) async fn set_bucket_quota(
        &self,
        entry: &BucketEntry,
        bytes: &Edit<u64>,
        objects: &Edit<u64>,
        expected: &Expectation,
    ) -> Result<(), AdminError> {
        let bucket = self
            .holders
            .objects()?
            .describe(Arc::new(entry.clone()))
            .await?;
        let what = format!("bucket {}", entry.disk.record.name);
        let configured = bucket.configure::<AdminError>(|config| {
            let quotas = Some((config.quota_bytes, config.quota_objects));
            check_expected(expected, &what, &etag::bucket(&entry.disk, quotas))?;
            config.quota_bytes = bytes.applied_to(config.quota_bytes);
            config.quota_objects = objects.applied_to(config.quota_objects);
            Ok(())
        });
        configured.await
    }
}
