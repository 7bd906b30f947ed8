//! What the entity tag of each kind of object covers, and the client's check of one.
//!
//! Invariant: a tag covers an object's identity and what people set. It covers nothing that hosts
//! or background work change, such as usage, attachments or health, and no secret.

use hedgerow_protocol::{
    AccessKeyView, BackupScheduleRecord, BackupSubject, BucketConfigView, ClassRecord,
    DestinationView, DiskEntry, DiskRecord, MirrorRecord, PeerRecord, PoolReport, Settings,
    SilenceRecord, SnapshotId, TenantRecord, TokenView, WebhookUrl, entity_tag,
};

use crate::{AdminClient, AdminError, Disk, DiskDetails, ErrorCode, MailSettings};

/// A disk or share at this revision of its options, which each change of a setting raises.
#[must_use]
pub fn disk(record: &DiskRecord, revision: u64) -> String {
    entity_tag(&("disk", record.disk, revision, record.size_bytes))
}

/// A bucket with its quotas in bytes and objects, which are `None` if its holder did not answer.
/// The second tag is the one in lists, which show no quotas.
#[must_use]
pub fn bucket(entry: &DiskEntry, quotas: Option<(Option<u64>, Option<u64>)>) -> [String; 2] {
    let listed = disk(&entry.record, entry.revision);
    [entity_tag(&(&listed, quotas)), listed]
}

/// A bucket's versioning, policy and rules.
#[must_use]
pub fn bucket_settings(view: &BucketConfigView) -> String {
    entity_tag(&(
        ("bucket settings", view.bucket.disk),
        (view.versioning, view.has_object_lock, &view.policy),
        (&view.lifecycle, view.disabled_lifecycle_rules),
        (&view.notifications, view.events.limit),
    ))
}

/// A snapshot, whose contents never change.
#[must_use]
pub fn snapshot(id: SnapshotId) -> String {
    format!("\"{}-{}\"", id.disk.0, id.watermark.0)
}

/// The schedule that is stored under `key`. Only a disk's key says more than its subject: the id.
#[must_use]
pub fn backup_schedule(
    subject: &BackupSubject,
    key: &[u8],
    record: &BackupScheduleRecord,
) -> String {
    let key = matches!(subject, BackupSubject::Disk(_) | BackupSubject::Second(_)).then_some(key);
    entity_tag(&("backup schedule", subject, key, record))
}

/// A silence.
#[must_use]
pub fn silence(record: &SilenceRecord) -> String {
    entity_tag(&("silence", record))
}

/// The webhook or the mail server for alerts, as far as answers show it; `None` if it is not set.
#[must_use]
pub fn receiver(url: Option<&WebhookUrl>) -> String {
    let mail = url.and_then(MailSettings::of);
    let mail = mail.map(|it| (it.server, it.security, it.user, it.from, it.to));
    let webhook = url.filter(|_| mail.is_none()).map(WebhookUrl::redacted);
    entity_tag(&("receiver", mail, webhook))
}

/// A destination of events.
#[must_use]
pub fn destination(view: &DestinationView) -> String {
    entity_tag(&("destination", &view.name, view.changed, &view.tenant))
}

/// A pool.
#[must_use]
pub fn pool(report: &PoolReport) -> String {
    entity_tag(&(
        "pool",
        &report.directory,
        report.store,
        report.capacity_bytes,
    ))
}

/// A peer's settings.
#[must_use]
pub fn peer(record: &PeerRecord) -> String {
    entity_tag(&(
        ("peer", &record.name, &record.identity),
        (record.bandwidth, &record.class, &record.tenant),
        (&record.prefix, &record.fixed_addresses),
    ))
}

/// A mirror's members, interval and side. Its revision also rises with each round.
pub(crate) fn mirror(record: &MirrorRecord) -> String {
    let members = Vec::from_iter(record.members.iter().map(|member| member.disk));
    let side = (record.epoch, record.is_serving());
    entity_tag(&("mirror", record.id, record.every_ms, members, side))
}

pub(crate) fn tenant(record: &TenantRecord) -> String {
    entity_tag(&("tenant", record.tenant, record.revision))
}

pub(crate) fn class(record: &ClassRecord) -> String {
    entity_tag(&("class", &record.name, record.nonce, record.revision))
}

pub(crate) fn access_key(view: &AccessKeyView) -> String {
    entity_tag(&("key", &view.id, &view.name, view.created))
}

pub(crate) fn token(view: &TokenView) -> String {
    entity_tag(&("token", view.id))
}

pub(crate) fn settings(settings: &Settings) -> String {
    entity_tag(&("settings", settings))
}

impl AdminClient {
    /// Checks this client's expectation against the object `name` of this `kind`, just read with
    /// the tag `etag`. The request that follows must carry the id and revision of that same read.
    ///
    /// # Errors
    /// [`ErrorCode::Changed`].
    pub fn check_seen(&self, kind: &str, name: &str, etag: &str) -> Result<(), AdminError> {
        self.check_tags(&format!("{kind} {name}"), &[etag.to_owned()])
    }

    pub(crate) fn check_tags(&self, what: &str, tags: &[String]) -> Result<(), AdminError> {
        let checked = self.expected.check(&what, tags);
        checked.map_err(|text| AdminError::new(ErrorCode::Changed, text))
    }

    /// Whether this client's changes are conditional: see [`AdminClient::expecting`].
    #[must_use]
    pub const fn is_conditional(&self) -> bool {
        self.expected.is_given()
    }

    /// As [`AdminClient::show_disk`], for a disk that is about to be changed.
    ///
    /// # Errors
    /// Also [`ErrorCode::Changed`] if it is not as this client expects.
    pub async fn show_expected_disk(&self, name: &str) -> Result<DiskDetails, AdminError> {
        let seen = self.show_disk(name).await?;
        self.check_tags(name, std::slice::from_ref(&seen.etag))?;
        Ok(seen)
    }

    /// As [`AdminClient::find_expected_disk`], with the revision that a deletion must then name.
    ///
    /// # Errors
    /// As that.
    pub async fn find_expected_revision(
        &self,
        name: &str,
    ) -> Result<(Disk, Option<u64>), AdminError> {
        if !self.is_conditional() {
            return Ok((self.find_disk(name).await?, None));
        }
        let seen = Box::pin(self.show_expected_disk(name)).await?;
        Ok((seen.disk, Some(seen.revision)))
    }

    /// As [`AdminClient::find_disk`], for a disk that is about to be changed.
    ///
    /// # Errors
    /// Also [`ErrorCode::Changed`] if it is not as this client expects.
    pub async fn find_expected_disk(&self, name: &str) -> Result<Disk, AdminError> {
        Ok(self.find_expected_revision(name).await?.0)
    }
}
