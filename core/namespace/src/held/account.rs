//! A bucket's configuration, totals and quotas.
//!
//! Invariants: the totals and what is promised together never exceed a quota through an upload;
//! memory answers only while nobody else can have changed the bucket; a revision is never used twice.

use std::sync::Arc;

use hedgerow_protocol::{
    BUCKET_CONFIG_BYTES_MAX, BucketConfig, ObjectError, ObjectReply, RowChange, Versioning, encode,
};

use super::Holder;
use super::io::run_all;
use super::shared::Shared;
use crate::events::Notifications;
use crate::format::keys::{FIRST_PARTITION, Table};
use crate::format::records::Totals;

/// A revision is a writer id followed by a count of so many bits. A revert brings an old revision
/// back, but no old writer id.
const REVISION_COUNT_BITS: u32 = 24;

#[derive(Default)]
pub(super) struct Account {
    pub(super) totals: Totals,
    promised_bytes: u64,
    promised_objects: u64,
    config: Arc<BucketConfig>,
    is_config_in_doubt: bool,
}

impl Account {
    pub(super) fn committed_bytes(&self) -> u64 {
        self.totals.usage().total_bytes + self.promised_bytes
    }
}

/// Room within the quotas, until it is dropped.
pub(super) struct Promise {
    account: Shared<Account>,
    bytes: u64,
    objects: u64,
}

impl Drop for Promise {
    fn drop(&mut self) {
        self.account.with(|account| {
            account.promised_bytes -= self.bytes;
            account.promised_objects -= self.objects;
        });
    }
}

impl Promise {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn absorb(&mut self, mut other: Self) {
        self.bytes += std::mem::take(&mut other.bytes);
        self.objects += std::mem::take(&mut other.objects);
    }
}

impl Holder {
    /// Makes room for more `bytes`, within the quotas of the bucket and its tenant.
    pub(super) async fn promise_bytes(&self, bytes: u64) -> Result<Promise, ObjectError> {
        let committed = self.account.with(|account| {
            let committed = account.committed_bytes() + bytes;
            match account.config.quota_bytes {
                Some(quota) if bytes > 0 && committed > quota => {
                    return Err(self.over_quota(quota, "bytes"));
                }
                _ => account.promised_bytes += bytes,
            }
            Ok(committed)
        })?;
        let promise = Promise {
            account: self.account.clone(),
            bytes,
            objects: 0,
        };
        if bytes > 0 {
            match self.ledger.reserve(committed).await {
                // Whatever became of the reservation, no object has changed.
                Err(ObjectError::Unknown(why)) => return Err(ObjectError::Unavailable(why)),
                reserved => reserved?,
            }
        }
        Ok(promise)
    }

    /// Makes room for more `objects`.
    pub(super) fn promise_objects(&self, objects: u64) -> Result<Promise, ObjectError> {
        self.account.with(|account| {
            let committed = account.totals.usage().objects + account.promised_objects + objects;
            match account.config.quota_objects {
                Some(quota) if objects > 0 && committed > quota => {
                    return Err(self.over_quota(quota, "objects"));
                }
                _ => account.promised_objects += objects,
            }
            Ok(())
        })?;
        Ok(Promise {
            account: self.account.clone(),
            bytes: 0,
            objects,
        })
    }

    fn over_quota(&self, quota: u64, unit: &str) -> ObjectError {
        let name = &self.name;
        ObjectError::QuotaExceeded(format!(
            "bucket {name} would exceed its quota of {quota} {unit}"
        ))
    }

    pub(super) async fn exact_totals(&self) -> Result<Totals, ObjectError> {
        let totals = self.account.with(|account| account.totals);
        if self.disk.is_exclusive() {
            return Ok(totals);
        }
        self.read_totals().await
    }

    pub(super) async fn read_totals(&self) -> Result<Totals, ObjectError> {
        let partitions = self.geometry.all_partitions();
        let reads = partitions.map(|partition| self.values(partition, [Table::Totals.prefix()]));
        let mut totals = Totals::default();
        for [value] in run_all(reads.collect()).await? {
            totals.add(Totals::decode(&value.unwrap_or_default()));
        }
        Ok(totals)
    }

    /// The configuration, for a change: a stale holder's transaction is fenced.
    pub(super) fn config(&self) -> Arc<BucketConfig> {
        self.account.with(|account| Arc::clone(&account.config))
    }

    pub(super) fn set_config(&self, config: BucketConfig, notifications: Notifications) {
        (self.outbox).with(|outbox| outbox.settings = notifications.into());
        if !self.geometry.is_read_only {
            (self.schedule).update(|schedule| schedule.set_rules(&config.expiry));
        }
        self.account.with(|account| account.config = config.into());
    }

    async fn exact_config(&self) -> Result<Arc<BucketConfig>, ObjectError> {
        let cached = self
            .account
            .with(|account| (!account.is_config_in_doubt).then(|| Arc::clone(&account.config)));
        if let Some(config) = cached.filter(|_| self.disk.is_exclusive()) {
            return Ok(config);
        }
        let stored: Option<BucketConfig> =
            self.record(FIRST_PARTITION, Table::Config.prefix()).await?;
        Ok(stored.unwrap_or_default().into())
    }

    /// `config` without what the bucket loses by a new name. It is stored before anything is served.
    pub(super) async fn config_after_rename(
        &self,
        mut config: BucketConfig,
    ) -> Result<BucketConfig, ObjectError> {
        let Some(rename) = self.geometry.rename else {
            return Ok(config);
        };
        if crate::grants::apply_rename(&mut config, &self.name, rename) {
            config.revision = (config.revision + 1).max(self.term() << REVISION_COUNT_BITS);
            if !self.geometry.is_read_only {
                let changes = vec![(Table::Config.prefix(), RowChange::Put(encode(&config)))];
                let stored = self.change_rows(FIRST_PARTITION, changes).await;
                stored.map_err(super::revoking::without_effect)?;
            }
        }
        Ok(config)
    }

    pub(super) async fn describe(&self, known: Option<u64>) -> Result<ObjectReply, ObjectError> {
        let config = self.exact_config().await?;
        let is_news = known != Some(config.revision);
        Ok(ObjectReply::Config(
            is_news.then(|| Box::new(BucketConfig::clone(&config))),
        ))
    }

    pub(super) async fn configure(
        &self,
        mut config: BucketConfig,
    ) -> Result<ObjectReply, ObjectError> {
        let _entered = self.enter().await?;
        let _turn = self.configuring.lock().await;
        let before = self.exact_config().await?;
        if config.revision != before.revision {
            return Err(ObjectError::Conflict);
        }
        if config.versioning == Versioning::Off && before.versioning != Versioning::Off {
            return Err(ObjectError::Invalid(
                "versioning can be suspended, but not turned off".into(),
            ));
        }
        let notifications = Notifications::of(&config)?;
        config.revision = (before.revision + 1).max(self.term() << REVISION_COUNT_BITS);
        let value = encode(&config);
        if value.len() > BUCKET_CONFIG_BYTES_MAX {
            return Err(ObjectError::Invalid(format!(
                "a bucket's configuration has at most {BUCKET_CONFIG_BYTES_MAX} bytes"
            )));
        }
        let set_doubt = |doubt| self.account.with(|all| all.is_config_in_doubt = doubt);
        set_doubt(true);
        let mut changes = vec![(Table::Config.prefix(), RowChange::Put(value))];
        // No version had a lock until now, so there is nothing to scan for.
        let is_indexed = config.has_object_lock() && !before.has_object_lock();
        changes.extend(is_indexed.then(|| self.lock_index_row(self.geometry.partitions)));
        let stored = self.change_rows(FIRST_PARTITION, changes).await;
        if stored.is_ok() {
            if is_indexed {
                self.note_locks_indexed(self.geometry.partitions);
            }
            self.set_config(config.clone(), notifications);
        }
        set_doubt(false);
        stored.map(|()| ObjectReply::Config(Some(Box::new(config))))
    }
}
