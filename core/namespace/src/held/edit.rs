//! [`Edit`]: one change of a key's versions, as a transaction. Also the checks that precede one.
//!
//! Invariant: the versions, the copy of the newest, the indexes of expiry and of locks, the garbage
//! and the totals change together.

use std::collections::BTreeMap;

use bytes::Bytes;
use hedgerow_env::WallTime;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{
    ATTRIBUTES_BYTES_MAX, Attributes, Extensions, OBJECT_KEY_BYTES_MAX, ObjectError, Precondition,
    RowChange, RowCondition, Stamp, Transaction, encode,
};

use super::disk::BucketDisk;
use super::heads::Head;
use super::queueing::Announcement;
use crate::format::keys::{self, Table};
use crate::format::records::{Body, Freed, Garbage, Newest, Totals, Version, put};

/// Most bytes of encoded attributes. A transaction has room for three versions and a manifest.
const ENCODED_ATTRIBUTES_BYTES_MAX: usize = 48 << 10;
/// Longest entity tag. S3's have at most 38 bytes.
const ETAG_BYTES_MAX: usize = 256;

pub(super) struct Edit<'a> {
    key: &'a str,
    before: &'a Head,
    now: WallTime,
    newest: Option<Version>,
    null: Option<Stamp>,
    changes: BTreeMap<Bytes, RowChange>,
    totals: Totals,
    due: Option<WallTime>,
    announcement: Option<Announcement>,
}

/// What an [`Edit`] comes to.
pub(super) struct Edited {
    pub(super) transaction: Transaction,
    pub(super) totals: Totals,
    pub(super) head: Head,
    /// When a version that it writes expires.
    pub(super) due: Option<WallTime>,
    /// `None` for a change that causes no event.
    pub(super) announcement: Option<Announcement>,
}

impl<'a> Edit<'a> {
    pub(super) fn new(key: &'a str, before: &'a Head, now: WallTime) -> Self {
        Self {
            key,
            before,
            now,
            newest: before.version().cloned(),
            null: before.newest.as_ref().and_then(|newest| newest.null),
            changes: BTreeMap::new(),
            totals: Totals::default(),
            due: None,
            announcement: None,
        }
    }

    /// Adds changes of other rows, which account for `total_bytes` more.
    pub(super) fn also(
        &mut self,
        changes: impl IntoIterator<Item = (Bytes, RowChange)>,
        total_bytes: i64,
    ) {
        self.changes.extend(changes);
        self.totals.total_bytes += total_bytes;
    }

    /// Says what the change is, for the rules of notification.
    pub(super) fn announce(&mut self, announcement: Announcement) {
        self.announcement = Some(announcement);
    }

    /// Adds the newest version. If it is a null version, the former one has been removed.
    pub(super) fn push(&mut self, version: Version) {
        if let Some(mut former) = self.newest.take() {
            former.superseded = Some(self.now);
            self.store(&former);
        }
        if version.is_null {
            assert!(self.null.is_none(), "a key has one null version");
            self.null = Some(version.stamp);
        }
        if let Body::Extents(extents) = &version.body {
            (self.changes).extend(extents.iter().map(|extent| extent.used_row()));
        }
        self.totals.versions += 1;
        self.totals.total_bytes += version.size.cast_signed();
        self.index(&version);
        self.store(&version);
        self.newest = Some(version);
    }

    /// Removes a version. If it was the newest, another must be pushed or promoted, if there is one.
    pub(super) fn remove(&mut self, version: &Version) {
        let row = keys::version(self.key, version.stamp);
        self.changes.insert(row, RowChange::Delete);
        self.unindex(version);
        self.newest.take_if(|newest| newest.stamp == version.stamp);
        self.null.take_if(|null| *null == version.stamp);
        self.totals.versions -= 1;
        self.totals.total_bytes -= version.size.cast_signed();
        let freed = match &version.body {
            Body::Marker => return,
            Body::Extents(extents) => Freed::Extents(extents.clone()),
            Body::Parts { upload, .. } => Freed::AllParts(*upload),
        };
        (self.changes).extend(Garbage::row(freed, Some(version.stamp)));
    }

    /// Removes the null version, which a new one replaces.
    pub(super) fn replace(&mut self, version: &Version) {
        self.remove(version);
        if active(Mutant::ReplacedObjectLeaks) {
            self.changes.retain(|row, _| !Table::Garbage.holds(row));
        }
    }

    /// Makes the version that followed the removed newest one the newest.
    pub(super) fn promote(&mut self, mut version: Version) {
        version.superseded = None;
        self.store(&version);
        self.newest = Some(version);
    }

    /// Gives a version other attributes.
    pub(super) fn rewrite(&mut self, before: &Version, after: &Version) {
        self.unindex(before);
        self.index(after);
        self.store(after);
        if after.superseded.is_none() {
            self.newest = Some(after.clone());
        }
    }

    /// Whether the version that was the newest had an ACL, and the newest now has another or none.
    pub(super) fn replaces_acl(&self) -> bool {
        let former = self.before.version().and_then(Version::acl);
        former.is_some() && former != self.newest.as_ref().and_then(Version::acl)
    }

    fn store(&mut self, version: &Version) {
        let row = keys::version(self.key, version.stamp);
        self.changes.insert(row, put(version));
    }

    fn index(&mut self, version: &Version) {
        for row in version.lock_rows() {
            self.changes.insert(row, version.index_entry(self.key));
        }
        let Some(due) = version.due() else { return };
        let row = keys::expires(due, version.stamp);
        self.changes.insert(row, version.index_entry(self.key));
        self.due = Some(due);
    }

    fn unindex(&mut self, version: &Version) {
        (self.changes).extend(version.lock_rows().map(|row| (row, RowChange::Delete)));
        if let Some(due) = version.due() {
            (self.changes).insert(keys::expires(due, version.stamp), RowChange::Delete);
        }
    }

    pub(super) fn finish(mut self, disk: &dyn BucketDisk) -> Edited {
        for (version, sign) in [(self.before.version(), -1), (self.newest.as_ref(), 1)] {
            if let Some(object) = version.filter(|version| !version.is_marker()) {
                self.totals.objects += sign;
                self.totals.bytes += sign * object.size.cast_signed();
            }
        }
        let former = self.before.newest.as_ref().map(Newest::table);
        let conditions = [Table::Current, Table::Deleted].map(|table| {
            let key = table.named(self.key);
            let newest = (self.before.newest.as_ref()).filter(|_| former == Some(table));
            let value = newest.and_then(|row| disk.sealed_digest(&key, row).or(self.before.digest));
            RowCondition { key, value }
        });
        if let Some(table) = former {
            self.changes
                .insert(table.named(self.key), RowChange::Delete);
        }
        let head = self.newest.map_or_else(Head::default, |version| {
            let newest = Newest {
                version,
                null: self.null,
                extensions: Extensions::default(),
            };
            let (row, value) = (newest.table().named(self.key), encode(&newest));
            self.changes.insert(row, RowChange::Put(value.clone()));
            Head::new(newest, &value)
        });
        Edited {
            transaction: Transaction {
                conditions: conditions.into(),
                changes: self.changes.into_iter().collect(),
            },
            totals: self.totals,
            head,
            due: self.due,
            announcement: self.announcement,
        }
    }
}

/// Decides a precondition about `object`, which is neither a marker nor expired.
pub(super) fn check_precondition(
    wanted: &Precondition,
    object: Option<&Version>,
) -> Result<(), ObjectError> {
    let holds = match object {
        None if wanted.etag_in.is_some() => return Err(ObjectError::NoSuchKey),
        None => wanted.size.is_none() && wanted.modified.is_none() && wanted.stamp.is_none(),
        Some(object) => {
            let matches =
                |tags: &[String]| tags.iter().any(|tag| tag == "*" || *tag == object.etag);
            let second = |time: WallTime| time.0 / 1000;
            !wanted.absent
                && wanted.etag_in.as_deref().is_none_or(matches)
                && !matches(&wanted.etag_not_in)
                && wanted.size.is_none_or(|size| size == object.size)
                && (wanted.modified).is_none_or(|time| second(time) == second(object.modified))
                && wanted.stamp.is_none_or(|stamp| stamp == object.stamp)
        }
    };
    if holds || active(Mutant::PreconditionIgnored) {
        return Ok(());
    }
    Err(ObjectError::PreconditionFailed)
}

/// Whether a version may be removed.
pub(super) fn check_unlocked(
    version: &Version,
    bypass_retention: bool,
    now: WallTime,
) -> Result<(), ObjectError> {
    let retention = version.attributes.retention.filter(|kept| kept.until > now);
    let is_retained = retention.is_some_and(|kept| kept.is_compliance || !bypass_retention);
    if is_retained || version.attributes.legal_hold == Some(true) {
        return Err(ObjectError::Locked);
    }
    Ok(())
}

/// A retention for compliance can only be extended.
pub(super) fn check_retention_kept(
    before: &Attributes,
    after: &Attributes,
    now: WallTime,
) -> Result<(), ObjectError> {
    let binding = (before.retention).filter(|kept| kept.is_compliance && kept.until > now);
    match (binding, after.retention) {
        (None, _) => Ok(()),
        (Some(old), Some(new)) if new.is_compliance && new.until >= old.until => Ok(()),
        _ => Err(ObjectError::Locked),
    }
}

/// Of a locked version only that changes which S3 lets change: its locks, its tags and its ACL.
/// Another protocol's notes may say what its contents are.
pub(super) fn check_locked_kept(
    before: &Attributes,
    (after, touch): (&Attributes, bool),
    now: WallTime,
) -> Result<(), ObjectError> {
    fn frozen_notes(attributes: &Attributes) -> impl Iterator<Item = (&String, &String)> {
        (attributes.notes.iter()).filter(|(name, _)| !name.starts_with("s3."))
    }
    let is_kept = !touch
        && before.headers == after.headers
        && before.metadata == after.metadata
        && before.expires == after.expires
        && frozen_notes(before).eq(frozen_notes(after));
    if is_kept || !before.is_locked(now) {
        return Ok(());
    }
    Err(ObjectError::Locked)
}

pub(super) fn check_key(key: &str) -> Result<(), ObjectError> {
    if (1..=OBJECT_KEY_BYTES_MAX).contains(&key.len()) {
        return Ok(());
    }
    Err(ObjectError::Invalid(format!(
        "a key has 1 to {OBJECT_KEY_BYTES_MAX} bytes, not {}",
        key.len()
    )))
}

pub(super) fn check_etag(etag: &str) -> Result<(), ObjectError> {
    if etag.len() <= ETAG_BYTES_MAX {
        return Ok(());
    }
    Err(ObjectError::Invalid(format!(
        "an entity tag has at most {ETAG_BYTES_MAX} bytes"
    )))
}

pub(super) fn check_attributes(attributes: &Attributes) -> Result<(), ObjectError> {
    /// What the encoding adds to an entry of fewer than 251 bytes; longer ones are few.
    const ENTRY_BYTES: usize = 2;
    let (bytes, entries) = measure(attributes);
    if bytes > ATTRIBUTES_BYTES_MAX || bytes + ENTRY_BYTES * entries > ENCODED_ATTRIBUTES_BYTES_MAX
    {
        return Err(ObjectError::Invalid(format!(
            "an object's headers, metadata and tags exceed {ATTRIBUTES_BYTES_MAX} bytes"
        )));
    }
    let extensions = attributes.extensions.check(&[]);
    extensions.map_err(|error| ObjectError::Invalid(error.to_string()))
}

/// The bytes of the names and values, and their number.
pub(super) fn measure(attributes: &Attributes) -> (usize, usize) {
    let maps = [
        &attributes.headers,
        &attributes.metadata,
        &attributes.tags,
        &attributes.notes,
    ];
    let entries = maps.into_iter().flatten();
    entries.fold((0, 0), |(bytes, count), (name, value)| {
        (bytes + name.len() + value.len(), count + 1)
    })
}
