//! Deleting what has expired: versions with `expires` through their index, and by a daily scan what
//! the bucket's rules name.
//!
//! Invariant: a scan only proposes. Each deletion is decided again under the key's lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{ContainerIndex, Knob, WallTime};
use hedgerow_protocol::{
    BucketConfig, DeleteObject, Digest, ExpiryRule, OBJECT_KEY_BYTES_MAX, ObjectError,
    VersionChoice, Versioning, digest, encode,
};

use super::edit::Edit;
use super::io::{holder_gone, run_all};
use super::life::BACKOFF;
use super::objects::Deleter;
use super::{Holder, rules};
use crate::format::keys::{self, FIRST_PARTITION, Table};
use crate::format::records::{
    Expiring, RuleScan, UploadRecord, Version, put, read, read_object_key,
};

/// Rows of one page of a scan.
pub(super) const PAGE_ROWS: usize = 256;
/// Rows of the index that one step reads of a partition.
const INDEX_ROWS: usize = 32;
/// Pause after each page, which keeps a scan below 13,000 rows a second.
pub(super) const PAGE_PAUSE: Duration = Duration::from_millis(20);
/// The wall clock may step, so a wait looks at it this often.
const CLOCK_CHECK_PERIOD: Duration = Duration::from_secs(60);

/// When something may expire.
#[derive(Default)]
pub(super) struct Schedule {
    /// For each partition with entries in the index, a time at or before its first.
    indexed: BTreeMap<ContainerIndex, WallTime>,
    rules: Arc<[ExpiryRule]>,
    rules_digest: Digest,
    pub(super) scan: Option<RuleScan>,
}

impl Schedule {
    pub(super) fn set_rules(&mut self, rules: &[ExpiryRule]) {
        let alone = BucketConfig {
            expiry: rules.to_vec(),
            ..BucketConfig::default()
        };
        self.rules_digest = digest(&encode(&alone));
        self.rules = alone.expiry.into();
    }

    fn index_due(&self) -> Option<WallTime> {
        self.indexed.values().min().copied()
    }

    /// The last scan, if it was for the present rules.
    fn valid_scan(&self) -> Option<&RuleScan> {
        (self.scan.as_ref()).filter(|scan| scan.rules == self.rules_digest)
    }

    fn rules_due(&self, partitions: u16) -> Option<WallTime> {
        let finished = (self.valid_scan()).filter(|scan| scan.partitions_done >= partitions);
        let due = finished.map_or(WallTime(0), |scan| {
            rules::next_scan(&self.rules, scan.began)
        });
        (!self.rules.is_empty()).then_some(due)
    }
}

impl Holder {
    pub(super) fn note_expiry(&self, partition: ContainerIndex, due: WallTime) {
        self.schedule.signal(|schedule| {
            let is_sooner = (schedule.indexed.get(&partition)).is_none_or(|known| due < *known);
            if is_sooner {
                schedule.indexed.insert(partition, due);
            }
            is_sooner
        });
    }

    pub(super) fn next_due(&self) -> Option<WallTime> {
        if self.has_locks_to_index() {
            return Some(WallTime(0));
        }
        self.schedule.with(|schedule| {
            let rules_due = schedule.rules_due(self.geometry.partitions);
            schedule.index_due().into_iter().chain(rules_due).min()
        })
    }

    /// Waits for the time that `due` names. False if the bucket is being released.
    async fn wait_for(&self, due: impl Fn(&Schedule) -> Option<WallTime>) -> bool {
        loop {
            let changed = self.changed.notified();
            if !self.is_serving() {
                return false;
            }
            let Some(due) = self.schedule.with(|schedule| due(schedule)) else {
                changed.await;
                continue;
            };
            let left =
                Duration::from_millis(due.0.saturating_sub(self.env.cluster_time().earliest.0));
            if left.is_zero() {
                return true;
            }
            let _either_way = (self.env.timeout(left.min(CLOCK_CHECK_PERIOD), changed)).await;
        }
    }

    pub(super) async fn keep_expiring(&self) {
        let mut backoff = BACKOFF;
        while self.wait_for(Schedule::index_due).await {
            let expiring = async {
                let now = self.env.cluster_time().earliest;
                let due: Vec<_> = self.schedule.with(|schedule| {
                    (schedule.indexed.extract_if(.., |_, due| *due <= now)).collect()
                });
                let (_round, mut steps) = (self.round().await, Vec::new());
                for (partition, due) in due {
                    steps.push(async move {
                        let expired = self.expire_indexed(partition).await;
                        expired.inspect_err(|_| self.note_expiry(partition, due))
                    });
                }
                run_all(steps).await.map(drop)
            };
            self.step("delete expired objects", &mut backoff, expiring)
                .await;
            self.pause(PAGE_PAUSE).await;
        }
    }

    /// Deletes the first versions of a partition's index, as far as they are due.
    async fn expire_indexed(&self, partition: ContainerIndex) -> Result<(), ObjectError> {
        let prefix = Table::Expires.prefix();
        let page = (self.rows(
            partition,
            &prefix,
            Bytes::new(),
            Knob::ExpiryPage.of(INDEX_ROWS),
        ))
        .await?;
        for (row, value) in &page.rows {
            let due = WallTime(keys::number(row).unwrap_or(0));
            if due > self.env.cluster_time().earliest
                || !self.is_serving()
                || !self.expire(read(value)?).await?
            {
                self.note_expiry(partition, due);
                return Ok(());
            }
        }
        if page.next.is_some() {
            self.note_expiry(partition, WallTime(0));
        }
        Ok(())
    }

    /// False if the version has changed, or the clock has stepped back.
    async fn expire(&self, entry: Expiring) -> Result<bool, ObjectError> {
        let lock = self.lock_key(&entry.key).await?;
        let head = self.head(&entry.key).await?;
        let choice = VersionChoice::Exactly(entry.version);
        let found = self.choose(&entry.key, &head, choice).await?;
        let now = self.env.cluster_time();
        let Some(version) = found.filter(|version| version.has_expired(now.earliest)) else {
            return Ok(false);
        };
        let mut edit = Edit::new(&entry.key, &head, now.latest);
        edit.remove(&version);
        edit.announce(Deleter::Lifecycle.announcement(&version, false));
        // Without a marker an older version would come back.
        if version.superseded.is_none() && self.config().versioning != Versioning::Off {
            edit.push(Version::marker(self.stamp(), false, now.latest));
        }
        self.commit(&lock, edit.finish(&*self.disk)).await?;
        Ok(true)
    }

    pub(super) async fn keep_applying_rules(&self) {
        let (mut backoff, partitions) = (BACKOFF, self.geometry.partitions);
        while self.wait_for(|all| all.rules_due(partitions)).await {
            let scanning = self.scan_next_partition();
            self.step("apply its rules of expiry", &mut backoff, scanning)
                .await;
        }
    }

    async fn scan_next_partition(&self) -> Result<(), ObjectError> {
        let now = self.env.cluster_time().earliest;
        let (rules, mut scan) = self.schedule.with(|schedule| {
            let begun = schedule.valid_scan().cloned();
            let begun = begun.filter(|scan| scan.partitions_done < self.geometry.partitions);
            let scan = begun.unwrap_or_else(|| RuleScan {
                rules: schedule.rules_digest,
                began: now,
                ..RuleScan::default()
            });
            (Arc::clone(&schedule.rules), scan)
        });
        let partition = ContainerIndex(scan.partitions_done.into());
        self.scan_versions(partition, &rules).await?;
        self.scan_uploads(partition, &rules).await?;
        if !self.are_in_force(&rules) {
            return Ok(());
        }
        scan.partitions_done += 1;
        let _entered = self.enter().await?;
        let changes = vec![(Table::RuleScan.prefix(), put(&scan))];
        self.change_rows(FIRST_PARTITION, changes).await?;
        self.schedule.with(|schedule| schedule.scan = Some(scan));
        Ok(())
    }

    fn are_in_force(&self, rules: &[ExpiryRule]) -> bool {
        self.schedule.with(|schedule| *schedule.rules == *rules)
    }

    /// The next page of a scan for `rules` with its round, after a pause; `None` at its end.
    async fn next_page(
        &self,
        partition: ContainerIndex,
        (prefix, next): (&Bytes, &mut Option<Bytes>),
        rules: &[ExpiryRule],
    ) -> Result<Option<(Vec<(Bytes, Bytes)>, tokio::sync::SemaphorePermit<'_>)>, ObjectError> {
        let is_possible = prefix.len() <= OBJECT_KEY_BYTES_MAX + 1;
        let Some(from) = next.take_if(|_| is_possible && self.are_in_force(rules)) else {
            return Ok(None);
        };
        self.pause(PAGE_PAUSE).await;
        let round = self.round().await;
        if !self.is_serving() {
            return Err(holder_gone());
        }
        let page = self
            .rows(partition, prefix, from, Knob::ExpiryPage.of(PAGE_ROWS))
            .await?;
        *next = page.next;
        Ok(Some((page.rows, round)))
    }

    async fn scan_versions(
        &self,
        partition: ContainerIndex,
        rules: &[ExpiryRule],
    ) -> Result<(), ObjectError> {
        let concerned = rules.iter().filter(|rule| rules::concerns_versions(rule));
        let Some(prefix) = rules::shared_prefix(concerned) else {
            return Ok(());
        };
        let (prefix, mut next) = (Table::Version.named(&prefix), Some(Bytes::new()));
        // The key that the scan is in, its noncurrent versions so far, and its marker if that is due.
        let (mut last_key, mut noncurrent, mut marker) = (String::new(), 0, None);
        while let Some((rows, _round)) =
            (self.next_page(partition, (&prefix, &mut next), rules)).await?
        {
            let (now, mut deletions, mut markers) =
                (self.env.cluster_time().earliest, Vec::new(), Vec::new());
            for (row, value) in rows {
                let (key, version): (_, Version) = (read_object_key(&row)?, read(&value)?);
                if key != last_key {
                    markers.extend(marker.take());
                    (last_key, noncurrent) = (key.clone(), 0);
                }
                let is_due = rules::is_due(rules, (&key, &version), noncurrent, now);
                noncurrent += u32::from(version.superseded.is_some());
                if !is_due {
                    marker = None;
                } else if version.is_marker() && version.superseded.is_none() {
                    marker = Some(self.apply_rules(rules, key, version));
                } else {
                    deletions.push(self.apply_rules(rules, key, version));
                }
            }
            markers.extend(marker.take_if(|_| next.is_none()));
            run_all(deletions).await?;
            run_all(markers).await?;
        }
        Ok(())
    }

    /// Deletes a version that `rules` name, unless it or they have changed, or it is locked.
    async fn apply_rules(
        &self,
        rules: &[ExpiryRule],
        key: String,
        seen: Version,
    ) -> Result<(), ObjectError> {
        let lock = self.lock_key(&key).await?;
        let head = self.head(&key).await?;
        let exactly = VersionChoice::Exactly(seen.stamp);
        if self.choose(&key, &head, exactly).await?.as_ref() != Some(&seen) {
            return Ok(());
        }
        let version = match (seen.superseded, seen.is_marker()) {
            (None, false) => VersionChoice::Current,
            (None, true) if self.older(&lock, seen.stamp).await?.is_some() => return Ok(()),
            _ => exactly,
        };
        if !self.are_in_force(rules) {
            return Ok(());
        }
        let request = DeleteObject {
            version,
            ..DeleteObject::default()
        };
        match (self.delete_locked(&lock, &head, &request, Deleter::Lifecycle)).await {
            Ok(_) | Err(ObjectError::Locked) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn scan_uploads(
        &self,
        partition: ContainerIndex,
        rules: &[ExpiryRule],
    ) -> Result<(), ObjectError> {
        let concerned = rules.iter().filter(|rule| rule.upload_days.is_some());
        let Some(prefix) = rules::shared_prefix(concerned) else {
            return Ok(());
        };
        let (prefix, mut next) = (Table::Upload.named(&prefix), Some(Bytes::new()));
        while let Some((rows, _round)) =
            (self.next_page(partition, (&prefix, &mut next), rules)).await?
        {
            for (row, value) in rows {
                let (key, upload): (_, UploadRecord) = (read_object_key(&row)?, read(&value)?);
                let is_due = rules::is_upload_due(
                    rules,
                    &key,
                    upload.begun,
                    self.env.cluster_time().earliest,
                );
                if is_due && self.are_in_force(rules) {
                    match self.abort(&key, upload.id).await {
                        Ok(()) | Err(ObjectError::NoSuchUpload) => {}
                        Err(error) => return Err(error),
                    }
                }
            }
        }
        Ok(())
    }
}
