//! Makes earlier versions of objects current again.
//!
//! Invariants: nothing is removed but delete markers; a change applies only if the key's current
//! version is still the one that was seen; a key that is as wanted is left alone, so a repetition
//! adds no version.

use hedgerow_env::WallTime;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{
    Attributes, CompleteUpload, DeleteObject, IMPORT_NOTE, LISTED_MAX, ListRange, ObjectError,
    ObjectHead, ObjectPart, ObjectRange, PartsOf, Precondition, Restoration, Stamp, Upload,
    VersionChoice, Versioning, WRITTEN_NOTE, WantedVersion, WantedVersions,
};

use crate::format::revocations::ACL;
use crate::sse::{self, Sse, SseRequest};
use crate::{Bucket, Staged, Staging};

/// Above a version with more delete markers, a copy takes fewer requests.
const MARKERS_MAX: usize = 16;
/// The note of an undeleted version with the times at which it was deleted, latest first, as
/// `FROM-UNTIL` in ms. Notes that begin with `s3.` may change under a lock.
const DELETED_NOTE: &str = "s3.was-deleted";
const DELETIONS_KEPT_MAX: usize = 8;

fn was_deleted(head: &ObjectHead, time: WallTime) -> bool {
    let spans = head.attributes.notes.get(DELETED_NOTE).map_or("", |it| it);
    let mut spans = spans.split(' ').filter_map(|span| span.split_once('-'));
    spans.any(|(from, until)| match (from.parse(), until.parse()) {
        (Ok(from), Ok(until)) => (from..until).contains(&time.0),
        _ => false,
    })
}

/// What one key has, from its newest version down to the wanted one.
#[derive(Debug, Clone)]
pub struct KeyHistory {
    /// Its newest version or marker.
    pub newest: ObjectHead,
    /// `None` if it had no object at the wanted time, or lacks the wanted version.
    pub wanted: Option<ObjectHead>,
    /// What is above that, newest first; `None` unless those are a few delete markers.
    markers: Option<Vec<(Stamp, WallTime)>>,
    is_resolved: bool,
}

impl KeyHistory {
    fn new(newest: &ObjectHead) -> Self {
        Self {
            newest: newest.clone(),
            wanted: None,
            markers: Some(Vec::new()),
            is_resolved: false,
        }
    }

    /// Takes the key's next older version.
    fn add(&mut self, head: &ObjectHead, wanted: WantedVersion) {
        if self.is_resolved {
            return;
        }
        self.is_resolved = match wanted {
            WantedVersion::Undeleted => !head.is_delete_marker,
            WantedVersion::Named(VersionChoice::Current) => true,
            WantedVersion::Named(VersionChoice::Null) => head.is_null,
            WantedVersion::Named(VersionChoice::Exactly(stamp)) => head.stamp == stamp,
            WantedVersion::AsOf(_) if active(Mutant::RollbackTakesLaterVersion) => true,
            WantedVersion::AsOf(time) => {
                let written = head.attributes.notes.get(WRITTEN_NOTE);
                written
                    .and_then(|ms| ms.parse().ok())
                    .unwrap_or(head.modified.0)
                    <= time.0
            }
        };
        let is_deleted = head.is_delete_marker
            || matches!(wanted, WantedVersion::AsOf(time) if was_deleted(head, time));
        match self.markers.as_mut() {
            _ if self.is_resolved => self.wanted = (!is_deleted).then(|| head.clone()),
            Some(markers) if head.is_delete_marker && markers.len() < MARKERS_MAX => {
                markers.push((head.stamp, head.modified));
            }
            _ => self.markers = None,
        }
    }

    fn precondition(&self) -> Precondition {
        let is_absent = self.newest.is_delete_marker;
        Precondition {
            absent: is_absent,
            stamp: (!is_absent).then_some(self.newest.stamp),
            ..Precondition::default()
        }
    }
}

/// What a copy has of its source's attributes.
fn inherited(mut attributes: Attributes) -> Attributes {
    let is_own = |note: &str| {
        matches!(note, ACL | IMPORT_NOTE | WRITTEN_NOTE | DELETED_NOTE)
            || note.starts_with(sse::NOTE)
    };
    attributes.notes.retain(|note, _| !is_own(note));
    Attributes {
        retention: None,
        legal_hold: None,
        ..attributes
    }
}

impl Bucket {
    /// The histories of the next keys after `after`, and whether more keys may follow.
    pub async fn histories(
        &self,
        wanted: &WantedVersions,
        after: &str,
    ) -> Result<(Vec<KeyHistory>, bool), ObjectError> {
        let mut range = ListRange {
            prefix: wanted.name.clone(),
            after: after.into(),
            limit: LISTED_MAX,
            ..ListRange::default()
        };
        let mut found = Vec::<KeyHistory>::new();
        loop {
            let page = self.versions(range.clone()).await?;
            for head in &page.entries {
                // A key comes before all that begin with it.
                if !wanted.is_prefix && head.key != wanted.name {
                    return Ok((found, false));
                }
                if found.last().is_none_or(|last| last.newest.key != head.key) {
                    found.push(KeyHistory::new(head));
                }
                (found.last_mut().expect("one was added")).add(head, wanted.version);
            }
            let (Some(last), true) = (page.entries.last(), page.is_truncated) else {
                return Ok((found, false));
            };
            // Only the first key is followed into later pages.
            let is_open = found.last().is_some_and(|last| !last.is_resolved);
            if !is_open || found.len() > 1 {
                found.truncate(found.len() - usize::from(is_open));
                return Ok((found, wanted.is_prefix));
            }
            range.after.clone_from(&last.key);
            range.after_version = Some(VersionChoice::Exactly(last.stamp));
        }
    }

    /// What would make the key as wanted; `None` if it is.
    pub async fn plan_restore(
        &self,
        history: &KeyHistory,
        deletes_newer: bool,
    ) -> Result<Option<Restoration>, ObjectError> {
        let (newest, key) = (&history.newest, &history.newest.key);
        let action = match &history.wanted {
            None if newest.is_delete_marker => return Ok(None),
            None if deletes_newer => Restoration::Deleted,
            None => return Ok(Some(Restoration::Newer)),
            Some(wanted) if wanted.stamp == newest.stamp => return Ok(None),
            Some(_) if history.markers.is_some() => return Ok(Some(Restoration::Undeleted)),
            Some(wanted) => {
                if (&wanted.etag, wanted.size) == (&newest.etag, newest.size) {
                    let wanted = self.head(key, VersionChoice::Exactly(wanted.stamp)).await?;
                    let newest = self.head(key, VersionChoice::Exactly(newest.stamp)).await?;
                    let sse = self.sse_of(&wanted.attributes);
                    let is_as_safe = sse.is_none() || sse == self.sse_of(&newest.attributes);
                    if is_as_safe && inherited(wanted.attributes) == inherited(newest.attributes) {
                        return Ok(None);
                    }
                }
                Restoration::Copied
            }
        };
        match self.config().versioning {
            Versioning::Enabled => Ok(Some(action)),
            _ => Err(ObjectError::Invalid(
                "the bucket's versioning is not on, so this could destroy a version".into(),
            )),
        }
    }

    /// Does what [`Bucket::plan_restore`] has returned.
    pub async fn restore_key(
        &self,
        history: &KeyHistory,
        action: &Restoration,
    ) -> Result<(), ObjectError> {
        let deletion = DeleteObject {
            key: history.newest.key.clone(),
            ..DeleteObject::default()
        };
        match (action, &history.wanted) {
            (Restoration::Undeleted, Some(wanted)) => {
                let markers = history.markers.as_deref().unwrap_or_default();
                if let Some((_, since)) = markers.last() {
                    self.note_deletion(wanted, *since).await?;
                }
                // The newest goes last, so the key changes once.
                for (marker, _) in markers.iter().rev() {
                    let (version, deletion) = (VersionChoice::Exactly(*marker), deletion.clone());
                    self.delete(DeleteObject {
                        version,
                        ..deletion
                    })
                    .await?;
                }
            }
            (Restoration::Deleted, _) => {
                let precondition = history.precondition();
                self.delete(DeleteObject {
                    precondition,
                    ..deletion
                })
                .await?;
            }
            (Restoration::Copied, Some(wanted)) => {
                self.copy_version(wanted, history.precondition()).await?;
            }
            _ => {}
        }
        Ok(())
    }

    /// A later restore to a time at which it was deleted must not need the markers.
    async fn note_deletion(&self, head: &ObjectHead, since: WallTime) -> Result<(), ObjectError> {
        let span = format!(
            "{}-{}",
            since.0,
            self.store().env().cluster_time().estimate.0
        );
        let edit = |head: &mut ObjectHead| {
            let note = head
                .attributes
                .notes
                .entry(DELETED_NOTE.into())
                .or_default();
            let spans = std::iter::once(span.as_str()).chain(note.split_whitespace());
            *note = Vec::from_iter(spans.take(DELETIONS_KEPT_MAX)).join(" ");
            Ok(())
        };
        let version = VersionChoice::Exactly(head.stamp);
        self.update(&head.key, version, false, edit).await.map(drop)
    }

    /// The copy has the same parts, and so the same entity tag and checksums.
    async fn copy_version(
        &self,
        listed: &ObjectHead,
        precondition: Precondition,
    ) -> Result<(), ObjectError> {
        let key = &listed.key;
        let old = self.head(key, VersionChoice::Exactly(listed.stamp)).await?;
        let sse = match self.sse_of(&old.attributes) {
            Some(Sse::S3) => SseRequest::S3,
            Some(Sse::Kms(id)) => SseRequest::Kms(id),
            Some(Sse::Customer) => {
                let text = "it is encrypted with a client's own key: copy it with an S3 client";
                return Err(ObjectError::Invalid(text.into()));
            }
            None => SseRequest::BucketDefault,
        };
        let mut attributes = inherited(old.attributes.clone());
        let now = self.store().env().cluster_time().latest;
        attributes.retention = (self.config().default_retention()).map(|it| it.starting_at(now));
        if old.parts == 0 {
            let staging = self.stage_object(key, Some(old.size), sse).await?;
            let body = self.stage_copy(&old, ObjectRange::All, staging).await?;
            return self
                .put(key, body, attributes, precondition)
                .await
                .map(drop);
        }
        self.encrypt_upload(&mut attributes, sse).await?;
        let upload = self.create_upload(key, attributes).await?;
        let copied = self.copy_parts(&old, &upload, precondition).await;
        if copied.is_err() {
            self.abort(key, upload.id).await.ok();
        }
        copied
    }

    async fn copy_parts(
        &self,
        old: &ObjectHead,
        upload: &Upload,
        precondition: Precondition,
    ) -> Result<(), ObjectError> {
        let (key, mut parts, mut has_more) = (old.key.as_str(), Vec::new(), true);
        while has_more {
            let page;
            let after = parts.last().map_or(0, |last: &ObjectPart| last.number);
            (page, has_more) =
                (self.parts(key, PartsOf::Object(old.stamp), after, LISTED_MAX)).await?;
            for part in page {
                let nth = ObjectRange::Part(u32::try_from(parts.len() + 1).expect("few parts"));
                let staging = self.stage_part(upload, Some(part.size), None).await?;
                let body = self.stage_copy(old, nth, staging).await?;
                let note = sse::without_nonce(&part.note);
                parts.push(
                    self.put_part((key, upload.id), part.number, body, note)
                        .await?,
                );
            }
        }
        let completion = CompleteUpload {
            key: key.into(),
            upload: upload.id,
            notes: Vec::from_iter(sse::part_size_note(&upload.attributes, &parts)),
            parts: parts.into_iter().map(|it| (it.number, it.etag)).collect(),
            part_bytes_min: 0,
            etag: old.etag.clone(),
            precondition,
        };
        self.complete(completion).await.map(drop)
    }

    async fn stage_copy(
        &self,
        old: &ObjectHead,
        range: ObjectRange,
        mut staging: Staging,
    ) -> Result<Staged, ObjectError> {
        let version = VersionChoice::Exactly(old.stamp);
        let mut download = self.get(&old.key, version, range).await?;
        while let Some(data) = download.next().await? {
            staging.write(&data).await?;
        }
        staging.finish().await
    }
}
