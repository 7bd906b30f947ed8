//! Multipart uploads.
//!
//! Invariants: an upload's parts change only under its key's lock, and while its row exists; ending
//! an upload touches no part, so it is one small transaction however many there are.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_protocol::{
    Attributes, CompleteUpload, EventOrigin, Extensions, LISTED_MAX, ObjectError, ObjectHead,
    ObjectPart, ObjectReply, PARTS_MAX, PartsOf, PutPart, RowChange, Stamp, TRANSACTION_ROWS_MAX,
    Transaction, Upload, VersionChoice,
};

use super::Holder;
use super::edit::{check_attributes, check_etag, check_key};
use super::io::run_all;
use super::objects::KeyLock;
use super::queueing::Announcement;
use super::writing::Source;
use crate::events::EventName;
use crate::format::keys::{self, Table};
use crate::format::records::{
    Body, Freed, Garbage, Manifest, PartRecord, Totals, UploadRecord, Version, damaged, put, read,
};
use crate::format::revocations::ACL;

/// Longest note of a part, in bytes.
const NOTE_BYTES_MAX: usize = 256;

/// The manifest that `request` asks for, of the parts that were `uploaded`.
fn choose_parts(
    request: &CompleteUpload,
    uploaded: &BTreeMap<u32, ObjectPart>,
) -> Result<Manifest, ObjectError> {
    if request.parts.is_empty() || !request.parts.is_sorted_by(|one, next| one.0 < next.0) {
        return Err(ObjectError::Invalid(
            "name at least one part, in ascending order of their numbers".into(),
        ));
    }
    let mut manifest = Manifest::default();
    for (number, etag) in &request.parts {
        let part = uploaded.get(number).filter(|part| part.etag == *etag);
        let size = part.ok_or(ObjectError::InvalidPart(*number))?.size;
        manifest.0.push((*number, size));
    }
    let mut leading = manifest.0.iter().take(manifest.0.len() - 1);
    match leading.find(|(_, size)| *size < request.part_bytes_min) {
        Some((number, _)) => Err(ObjectError::PartTooSmall(*number)),
        None => Ok(manifest),
    }
}

fn bytes_of(parts: &BTreeMap<u32, ObjectPart>) -> i64 {
    parts.values().map(|part| part.size.cast_signed()).sum()
}

/// Parts that are read at once.
pub(super) const PAGE_PARTS: usize = 256;
/// About what a part takes in memory.
const PART_BYTES: usize = 256;

impl Holder {
    pub(super) async fn create_upload(
        &self,
        key: String,
        attributes: Attributes,
    ) -> Result<Upload, ObjectError> {
        check_attributes(&attributes)?;
        let lock = self.lock_key(&key).await?;
        let upload = UploadRecord {
            id: self.stamp(),
            begun: self.env.cluster_time().latest,
            attributes,
            extensions: Extensions::default(),
        };
        let changes = vec![(keys::upload(&key, upload.id), put(&upload))];
        self.change_rows(lock.partition, changes).await?;
        Ok(upload.into_upload(key.clone()))
    }

    pub(super) async fn put_part(
        self: &Arc<Self>,
        request: PutPart,
        source: Source,
    ) -> Result<ObjectPart, ObjectError> {
        check_key(&request.key)?;
        check_etag(&request.content.etag)?;
        if !(1..=PARTS_MAX).contains(&request.number) || request.note.len() > NOTE_BYTES_MAX {
            return Err(ObjectError::Invalid(format!(
                "a part has a number from 1 to {PARTS_MAX}, and a note of at most \
                 {NOTE_BYTES_MAX} bytes"
            )));
        }
        let mut written = self.take(&request.content, source, None).await?;
        (self.settle_credit(&mut written, request.content.size, None)).await?;
        let lock = self.lock_key(&request.key).await?;
        let row = keys::part(request.upload, request.number);
        let rows = [keys::upload(&request.key, request.upload), row.clone()];
        let [Some(_), former] = self.values(lock.partition, rows).await? else {
            return Err(ObjectError::NoSuchUpload);
        };
        let record = PartRecord {
            part: ObjectPart {
                number: request.number,
                size: request.content.size,
                etag: request.content.etag,
                modified: self.env.cluster_time().latest,
                note: request.note,
            },
            extents: written.extents(),
            extensions: Extensions::default(),
        };
        let mut changes = vec![(row, put(&record))];
        changes.extend(record.extents.iter().map(|extent| extent.used_row()));
        let mut total_bytes = record.part.size.cast_signed();
        if let Some(former) = former {
            let former: PartRecord = read(&former)?;
            total_bytes -= former.part.size.cast_signed();
            changes.extend(Garbage::row(Freed::Extents(former.extents), None));
        }
        written.settle(self.change_parts(&lock, changes, total_bytes).await)?;
        Ok(record.part)
    }

    async fn change_parts(
        &self,
        lock: &KeyLock<'_>,
        changes: Vec<(Bytes, RowChange)>,
        total_bytes: i64,
    ) -> Result<(), ObjectError> {
        let has_garbage = changes.iter().any(|(row, _)| Table::Garbage.holds(row));
        let transaction = Transaction {
            conditions: Vec::new(),
            changes,
        };
        let totals = Totals {
            total_bytes,
            ..Totals::default()
        };
        self.transact(lock.partition, transaction, totals).await?;
        if has_garbage {
            self.note_garbage(lock.partition);
        }
        Ok(())
    }

    pub(super) async fn complete(
        &self,
        request: CompleteUpload,
        origin: EventOrigin,
    ) -> Result<ObjectHead, ObjectError> {
        check_etag(&request.etag)?;
        let (key, id) = (&request.key, request.upload);
        let lock = self.lock_key(key).await?;
        let head = self.head(key).await?;
        let Some(mut upload) = self.upload(key, id).await? else {
            let is_repeated = |version: &&Version| {
                matches!(version.body, Body::Parts { upload, .. } if upload == id)
                    && version.etag == request.etag
            };
            let completed = head.version().filter(is_repeated);
            let completed = completed.ok_or(ObjectError::NoSuchUpload)?;
            return Ok(completed.clone().into_head(key.clone()));
        };
        let (uploaded, _memory) = self.all_parts(key, id).await?;
        let manifest = choose_parts(&request, &uploaded)?;
        if self.revocations.with(|log| log.voids_term(upload.id.0)) {
            // The version gets a new stamp, which would make the upload's ACL valid again.
            upload.attributes.notes.remove(ACL);
        }
        (upload.attributes.notes).extend(request.notes.iter().cloned());
        check_attributes(&upload.attributes)?;
        self.check_current(&head, &request.precondition, &upload.attributes)?;
        let (mut edit, blank) = self.supersede(key, &head, false).await?;
        let version = Version {
            size: manifest.0.iter().map(|(_, size)| size).sum(),
            etag: request.etag.clone(),
            attributes: upload.attributes,
            body: Body::Parts {
                upload: id,
                count: u32::try_from(manifest.0.len()).expect("at most PARTS_MAX"),
            },
            ..blank
        };
        edit.push(version.clone());
        edit.announce(Announcement::new(EventName::Complete, &version, origin));
        let mut changes = vec![
            (keys::upload(key, id), RowChange::Delete),
            (keys::manifest(id), RowChange::Put(manifest.encode())),
        ];
        if manifest.0.len() < uploaded.len() {
            changes.extend(Garbage::row(Freed::UnusedParts(id), None));
        }
        edit.also(changes, -bytes_of(&uploaded));
        self.publish(&lock, edit).await?;
        Ok(version.into_head(key.clone()))
    }

    pub(super) async fn abort(&self, key: &str, id: Stamp) -> Result<(), ObjectError> {
        let lock = self.lock_key(key).await?;
        (self.upload(key, id).await?).ok_or(ObjectError::NoSuchUpload)?;
        let (uploaded, _memory) = self.all_parts(key, id).await?;
        let mut changes = vec![(keys::upload(key, id), RowChange::Delete)];
        if !uploaded.is_empty() {
            changes.extend(Garbage::row(Freed::AllParts(id), None));
        }
        (self.change_parts(&lock, changes, -bytes_of(&uploaded))).await
    }

    pub(super) async fn list_parts(
        &self,
        key: String,
        of: PartsOf,
        after: u32,
        limit: u32,
    ) -> Result<ObjectReply, ObjectError> {
        check_key(&key)?;
        let limit = limit.min(LISTED_MAX) as usize;
        let wanted = if limit == 0 { 0 } else { limit + 1 };
        let (upload, mut parts): (_, Vec<ObjectPart>) = match of {
            PartsOf::Upload(id) => {
                let parts = self.parts_after(&key, id, after, wanted).await?;
                // Read last: if the upload still exists, none of its parts was being freed.
                let upload = (self.upload(&key, id).await?).ok_or(ObjectError::NoSuchUpload)?;
                let upload = Box::new(upload.into_upload(key));
                (Some(upload), parts.into_values().collect())
            }
            PartsOf::Object(stamp) => (None, self.object_parts(&key, stamp, after, wanted).await?),
        };
        let is_truncated = parts.len() > limit;
        parts.truncate(limit);
        Ok(ObjectReply::Parts {
            upload,
            parts,
            is_truncated,
        })
    }

    async fn object_parts(
        &self,
        key: &str,
        stamp: Stamp,
        after: u32,
        limit: usize,
    ) -> Result<Vec<ObjectPart>, ObjectError> {
        let (version, _pin) = self.find_pinned(key, VersionChoice::Exactly(stamp)).await?;
        let Body::Parts { upload, .. } = version.body else {
            return Ok(Vec::new());
        };
        let manifest = self.manifest(key, upload).await?;
        let numbers = manifest.0.into_iter().map(|(number, _)| number);
        let numbers: Vec<u32> = numbers.filter(|one| *one > after).take(limit).collect();
        let parts = self.named_parts(key, upload, &numbers).await?;
        Ok(parts.into_iter().map(|record| record.part).collect())
    }

    async fn upload(&self, key: &str, id: Stamp) -> Result<Option<UploadRecord>, ObjectError> {
        (self.record(self.partition_of(key), keys::upload(key, id))).await
    }

    /// Every part of an upload, with the memory that they take.
    async fn all_parts(
        &self,
        key: &str,
        upload: Stamp,
    ) -> Result<(BTreeMap<u32, ObjectPart>, hedgerow_env::Expansion), ObjectError> {
        let (mut all, mut memory) = (BTreeMap::new(), self.env.client_memory().expansion());
        loop {
            let after = all.last_key_value().map_or(0, |(number, _)| *number);
            let mut page = self.parts_after(key, upload, after, PAGE_PARTS).await?;
            let is_last = page.len() < PAGE_PARTS;
            // A last page is within what every request has.
            memory.add(usize::from(!is_last) * PAGE_PARTS * PART_BYTES)?;
            all.append(&mut page);
            if is_last {
                return Ok((all, memory));
            }
        }
    }

    /// The next `limit` parts of an upload, by their numbers.
    async fn parts_after(
        &self,
        key: &str,
        upload: Stamp,
        after: u32,
        limit: usize,
    ) -> Result<BTreeMap<u32, ObjectPart>, ObjectError> {
        let (prefix, from) = (keys::parts_of(upload), keys::part(upload, after));
        let from = keys::followed_by(&from, 0);
        let page = (self.rows(self.partition_of(key), &prefix, from, limit)).await?;
        let numbered = |record: PartRecord| (record.part.number, record.part);
        let parts = page.rows.iter().map(|(_, value)| read(value).map(numbered));
        parts.collect()
    }

    /// The manifest of a pinned version.
    pub(super) async fn manifest(&self, key: &str, upload: Stamp) -> Result<Manifest, ObjectError> {
        let rows = [keys::manifest(upload)];
        let [value] = self.values(self.partition_of(key), rows).await?;
        Manifest::decode(&value.ok_or_else(|| damaged("the object's list of parts is missing"))?)
    }

    /// Parts that the manifest of a pinned version names.
    pub(super) async fn named_parts(
        &self,
        key: &str,
        upload: Stamp,
        numbers: &[u32],
    ) -> Result<Vec<PartRecord>, ObjectError> {
        let partition = self.partition_of(key);
        let mut reads = Vec::new();
        for some in numbers.chunks(TRANSACTION_ROWS_MAX) {
            let rows = some.iter().map(|one| keys::part(upload, *one)).collect();
            reads.push(async move {
                let values = self.disk.get_rows(partition, rows).await;
                values.map_err(|error| self.failed(error))
            });
        }
        let values = run_all(reads).await?.into_iter().flatten().flatten();
        let parts: Vec<PartRecord> = values.map(|value| read(&value)).collect::<Result<_, _>>()?;
        if parts.len() != numbers.len() {
            return Err(damaged("a part of the object is missing"));
        }
        Ok(parts)
    }
}
