//! Finding, putting, updating and deleting the versions of a key.
//!
//! Invariant: a change reads the key, takes its stamp and commits under the key's lock.

use std::sync::Arc;

use futures_util::future::join;
use hedgerow_env::ContainerIndex;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{
    Attributes, DeleteObject, Deletion, EventOrigin, IMPORT_NOTE, ObjectError, ObjectHead,
    Precondition, PutObject, Stamp, Transaction, UpdateObject, VersionChoice, Versioning,
};
use tokio::sync::{OwnedMutexGuard, RwLockReadGuard};

use super::Holder;
use super::edit::{
    Edit, Edited, check_attributes, check_etag, check_key, check_locked_kept, check_precondition,
    check_retention_kept, check_unlocked,
};
use super::heads::{Head, KeyUse};
use super::queueing::Announcement;
use super::writing::Source;
use crate::events::EventName;
use crate::format::keys::{self, Table};
use crate::format::records::{Body, Totals, Version, damaged, read};

/// The longest id of a version at S3.
const ORIGIN_BYTES_MAX: usize = 1024;

/// How often a read follows a null version that is being replaced.
const LOOK_UPS_MAX: usize = 16;

/// Who deletes a version.
pub(super) enum Deleter {
    Client(EventOrigin),
    Lifecycle,
}

impl Deleter {
    /// `version` is the one that is removed, or the marker that is added.
    pub(super) fn announcement(self, version: &Version, adds_marker: bool) -> Announcement {
        let (name, origin) = match (self, adds_marker) {
            (Self::Client(origin), false) => (EventName::Delete, origin),
            (Self::Client(origin), true) => (EventName::DeleteMarker, origin),
            (Self::Lifecycle, false) => (EventName::Expired, EventOrigin::default()),
            (Self::Lifecycle, true) => (EventName::ExpiredMarker, EventOrigin::default()),
        };
        Announcement::new(name, version, origin)
    }
}

/// The right to change a key.
pub(super) struct KeyLock<'a> {
    _turn: OwnedMutexGuard<()>,
    in_use: KeyUse<'a>,
    _entered: RwLockReadGuard<'a, ()>,
    pub(super) partition: ContainerIndex,
}

impl<'a> KeyLock<'a> {
    pub(super) fn key(&self) -> &'a str {
        self.in_use.key
    }
}

impl Holder {
    pub(super) async fn lock_key<'a>(&'a self, key: &'a str) -> Result<KeyLock<'a>, ObjectError> {
        check_key(key)?;
        let entered = self.enter().await?;
        let in_use = KeyUse::new(&self.heads, key);
        Ok(KeyLock {
            _turn: in_use.lock().lock_owned().await,
            in_use,
            _entered: entered,
            partition: self.partition_of(key),
        })
    }

    pub(super) async fn head(&self, key: &str) -> Result<Arc<Head>, ObjectError> {
        check_key(key)?;
        let cached = self.heads.with(|heads| heads.cached(key));
        if let Some(head) = cached.filter(|_| self.disk.is_exclusive()) {
            return Ok(head);
        }
        let in_use = KeyUse::new(&self.heads, key);
        let token = in_use.begin_fill();
        let rows = [Table::Current, Table::Deleted].map(|table| table.named(key));
        let [current, deleted] = self.values(self.partition_of(key), rows).await?;
        let head = Arc::new(Head::decode(current.or(deleted).as_deref())?);
        in_use.fill(token, &head);
        Ok(head)
    }

    /// A version of the key whose newest is `head`.
    pub(super) async fn choose(
        &self,
        key: &str,
        head: &Head,
        choice: VersionChoice,
    ) -> Result<Option<Version>, ObjectError> {
        let Some(newest) = &head.newest else {
            return Ok(None);
        };
        let stamp = match (choice, newest.null) {
            (VersionChoice::Current, _) => newest.version.stamp,
            (VersionChoice::Exactly(stamp), _) | (VersionChoice::Null, Some(stamp)) => stamp,
            (VersionChoice::Null, None) => return Ok(None),
        };
        if stamp == newest.version.stamp {
            return Ok(Some(newest.version.clone()));
        }
        (self.record(self.partition_of(key), keys::version(key, stamp))).await
    }

    /// A version or a delete marker, without the key's lock.
    pub(super) async fn find(
        &self,
        key: &str,
        choice: VersionChoice,
    ) -> Result<Option<Version>, ObjectError> {
        for _ in 0..LOOK_UPS_MAX {
            let head = self.head(key).await?;
            let found = self.choose(key, &head, choice).await?;
            let null = head.newest.as_ref().and_then(|newest| newest.null);
            if found.is_some() || choice != VersionChoice::Null || null.is_none() {
                return Ok(found);
            }
        }
        Err(ObjectError::Busy)
    }

    pub(super) async fn find_object(
        &self,
        key: &str,
        choice: VersionChoice,
    ) -> Result<Version, ObjectError> {
        match self.find(key, choice).await? {
            Some(version) if version.is_object(self.env.cluster_time().earliest) => {
                Ok(self.without_void_acl(key, version))
            }
            Some(marker) if marker.is_marker() => Err(ObjectError::DeleteMarker {
                stamp: marker.stamp,
                is_null: marker.is_null,
            }),
            _ if choice == VersionChoice::Current => Err(ObjectError::NoSuchKey),
            _ => Err(ObjectError::NoSuchVersion),
        }
    }

    /// The newest version before `stamp`.
    pub(super) async fn older(
        &self,
        lock: &KeyLock<'_>,
        stamp: Stamp,
    ) -> Result<Option<Version>, ObjectError> {
        if self.config().versioning == Versioning::Off {
            return Ok(None);
        }
        let prefix = Table::Version.of_key(lock.key());
        let from = keys::followed_by(&keys::version(lock.key(), stamp), 0);
        let page = self.rows(lock.partition, &prefix, from, 1).await?;
        page.rows.first().map(|(_, value)| read(value)).transpose()
    }

    pub(super) async fn commit(
        &self,
        lock: &KeyLock<'_>,
        mut edited: Edited,
    ) -> Result<(), ObjectError> {
        let events = self.new_events(lock, edited.announcement.take())?;
        let is_apart = active(Mutant::EventStoredAfterChange);
        if let Some(events) = events.as_ref().filter(|_| !is_apart) {
            events.add_to(&mut edited.transaction, &mut edited.totals);
        }
        let mut rows = edited.transaction.changes.iter();
        let has_garbage = rows.any(|(row, _)| Table::Garbage.holds(row));
        self.report_locks(&edited.transaction).await?;
        lock.in_use.begin_change();
        let applied = (self.transact(lock.partition, edited.transaction, edited.totals)).await;
        (lock.in_use).end_change(applied.is_ok().then_some(edited.head));
        applied?;
        if let Some(events) = events {
            if is_apart {
                let (mut transaction, mut totals) = (Transaction::default(), Totals::default());
                events.add_to(&mut transaction, &mut totals);
                Box::pin(self.transact(lock.partition, transaction, totals)).await?;
            }
            events.note(lock.partition);
        }
        if has_garbage {
            self.note_garbage(lock.partition);
        }
        if let Some(due) = edited.due {
            self.note_expiry(lock.partition, due);
        }
        Ok(())
    }

    /// Begins an edit that adds a version, and returns that as a marker for the caller to fill in
    /// and push. Unless versioning is enabled it replaces the null version.
    pub(super) async fn supersede<'a>(
        &self,
        key: &'a str,
        head: &'a Head,
        bypass_retention: bool,
    ) -> Result<(Edit<'a>, Version), ObjectError> {
        let is_null = self.config().versioning != Versioning::Enabled;
        let has_null = (head.newest.as_ref()).is_some_and(|newest| newest.null.is_some());
        let mut replaced = None;
        if is_null && has_null {
            let null = self.choose(key, head, VersionChoice::Null).await?;
            replaced = Some(null.ok_or_else(|| damaged("the null version has no row"))?);
        }
        let now = self.env.cluster_time();
        let mut edit = Edit::new(key, head, now.latest);
        if let Some(replaced) = &replaced {
            check_unlocked(replaced, bypass_retention, now.earliest)?;
            edit.replace(replaced);
        }
        Ok((edit, Version::marker(self.stamp(), is_null, now.latest)))
    }

    /// Decides the precondition of a version with the attributes `new`. An imported one follows
    /// exactly the version or marker of that stamp, or is its key's first, so a late copy of its
    /// request adds nothing.
    pub(super) fn check_current(
        &self,
        head: &Head,
        precondition: &Precondition,
        new: &Attributes,
    ) -> Result<(), ObjectError> {
        if new.notes.contains_key(IMPORT_NOTE) {
            let follows = head.version().map(|version| version.stamp) == precondition.stamp;
            return follows.then_some(()).ok_or(ObjectError::PreconditionFailed);
        }
        let now = self.env.cluster_time().earliest;
        let object = head.version().filter(|version| version.is_object(now));
        check_precondition(precondition, object)
    }

    /// Commits an edit that has pushed an object, within the quota of objects.
    pub(super) async fn publish(
        &self,
        lock: &KeyLock<'_>,
        edit: Edit<'_>,
    ) -> Result<(), ObjectError> {
        let replaces_acl = edit.replaces_acl();
        let edited = edit.finish(&*self.disk);
        let _promise = self.promise_objects(edited.totals.usage().objects)?;
        self.commit_revoking(lock, edited, replaces_acl).await
    }

    pub(super) async fn put(
        self: &Arc<Self>,
        put: PutObject,
        source: Source,
        origin: EventOrigin,
    ) -> Result<ObjectHead, ObjectError> {
        check_key(&put.key)?;
        check_etag(&put.content.etag)?;
        check_attributes(&put.attributes)?;
        // The look-up fills the cache while the data is written.
        let taking = self.take(&put.content, source, Some(&put.key));
        let (written, _cached) = join(taking, self.head(&put.key)).await;
        let mut written = written?;
        let lock = self.lock_key(&put.key).await?;
        let head = self.head(&put.key).await?;
        self.check_current(&head, &put.precondition, &put.attributes)?;
        (self.settle_credit(&mut written, put.content.size, Some(&put.key))).await?;
        let (mut edit, blank) = self.supersede(&put.key, &head, false).await?;
        let version = Version {
            size: put.content.size,
            etag: put.content.etag,
            attributes: put.attributes,
            body: Body::Extents(written.extents()),
            ..blank
        };
        edit.push(version.clone());
        edit.announce(Announcement::new(origin.method.into(), &version, origin));
        written.settle(self.publish(&lock, edit).await)?;
        Ok(version.into_head(put.key.clone()))
    }

    pub(super) async fn update(&self, update: UpdateObject) -> Result<ObjectHead, ObjectError> {
        let wanted = update.head;
        check_attributes(&wanted.attributes)?;
        let lock = self.lock_key(&wanted.key).await?;
        let head = self.head(&wanted.key).await?;
        let choice = VersionChoice::Exactly(wanted.stamp);
        let found = self.choose(&wanted.key, &head, choice).await?;
        let now = self.env.cluster_time();
        let is_as_read = |version: &Version| {
            version.is_object(now.earliest)
                && version.revision == wanted.revision
                && version.superseded.is_none() == wanted.is_current
        };
        let before = found.filter(is_as_read).ok_or(ObjectError::Conflict)?;
        check_retention_kept(&before.attributes, &wanted.attributes, now.earliest)?;
        check_locked_kept(
            &before.attributes,
            (&wanted.attributes, update.touch),
            now.earliest,
        )?;
        let mut after = Version {
            revision: before.revision + 1,
            modified: if update.touch {
                now.latest
            } else {
                before.modified
            },
            attributes: wanted.attributes,
            ..before.clone()
        };
        after.set_acl_term(self.term());
        let replaces_acl = before.acl().is_some() && before.acl() != after.acl();
        let mut edit = Edit::new(&wanted.key, &head, now.latest);
        edit.rewrite(&before, &after);
        (self.commit_revoking(&lock, edit.finish(&*self.disk), replaces_acl)).await?;
        Ok(after.into_head(wanted.key.clone()))
    }

    pub(super) async fn delete(
        &self,
        request: &DeleteObject,
        origin: EventOrigin,
    ) -> Result<Deletion, ObjectError> {
        let lock = self.lock_key(&request.key).await?;
        let head = self.head(&request.key).await?;
        (self.delete_locked(&lock, &head, request, Deleter::Client(origin))).await
    }

    pub(super) async fn mark_imported(
        &self,
        key: String,
        origin: String,
        newest: Option<Stamp>,
    ) -> Result<ObjectHead, ObjectError> {
        if self.config().versioning != Versioning::Enabled || origin.len() > ORIGIN_BYTES_MAX {
            let text = "a delete marker needs versioning, and a short id at its source";
            return Err(ObjectError::Invalid(text.into()));
        }
        let lock = self.lock_key(&key).await?;
        let head = self.head(&key).await?;
        if head.version().map(|version| version.stamp) != newest {
            return Err(ObjectError::PreconditionFailed);
        }
        let (mut edit, mut marker) = self.supersede(&key, &head, false).await?;
        (marker.attributes.notes).insert(IMPORT_NOTE.into(), origin);
        edit.push(marker.clone());
        edit.announce(Deleter::Client(EventOrigin::default()).announcement(&marker, true));
        self.commit(&lock, edit.finish(&*self.disk)).await?;
        Ok(marker.into_head(key.clone()))
    }

    pub(super) async fn delete_locked(
        &self,
        lock: &KeyLock<'_>,
        head: &Head,
        request: &DeleteObject,
        deleter: Deleter,
    ) -> Result<Deletion, ObjectError> {
        let key = lock.key();
        let chosen = self.choose(key, head, request.version).await?;
        let now = self.env.cluster_time();
        let object = chosen
            .as_ref()
            .filter(|version| version.is_object(now.earliest));
        let found = object.is_some();
        if found {
            check_precondition(&request.precondition, object)?;
        }
        let is_current = request.version == VersionChoice::Current;
        if is_current && self.config().versioning != Versioning::Off {
            if !found && request.precondition != Precondition::default() {
                return Ok(Deletion::default());
            }
            let (mut edit, marker) = self.supersede(key, head, request.bypass_retention).await?;
            edit.push(marker.clone());
            edit.announce(deleter.announcement(&marker, true));
            self.commit(lock, edit.finish(&*self.disk)).await?;
            let marker = Some(Box::new(marker.into_head(key.into())));
            return Ok(Deletion { found, marker });
        }
        let Some(version) = chosen else {
            return Ok(Deletion::default());
        };
        check_unlocked(&version, request.bypass_retention, now.earliest)?;
        let mut edit = Edit::new(key, head, now.latest);
        edit.remove(&version);
        edit.announce(deleter.announcement(&version, false));
        if version.superseded.is_none()
            && let Some(next) = self.older(lock, version.stamp).await?
        {
            edit.promote(next);
        }
        self.commit(lock, edit.finish(&*self.disk)).await?;
        let marker = (version.is_marker()).then(|| Box::new(version.into_head(key.into())));
        Ok(Deletion { found, marker })
    }
}
