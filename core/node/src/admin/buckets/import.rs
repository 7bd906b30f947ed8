//! Performs the steps of an import, as a gateway would for a client.
//!
//! Invariants: a body is published only with the expected length and MD5; a step whose answer was
//! lost finds its own version, and adds no other; a body that gets no further piece is dropped.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::Env;
use hedgerow_namespace::sse::{self, SseRequest};
use hedgerow_namespace::{Bucket, Staging};
use hedgerow_protocol::{
    Attributes, BucketRef, CompleteUpload, IMPORT_DESCRIPTION, IMPORT_NOTE, ImportReply,
    ImportStep, ImportedBody, ImportedVersion, LEVEL_SAFE_DEFAULTS, LISTED_MAX, LOCK_DOCUMENT,
    ListRange, ObjectError, ObjectHead, PartsOf, Principal, Stamp, VersionChoice, Versioning,
};

use super::Buckets;
use super::objects::origin_of;
use crate::control::AdminError;

/// Bodies that wait for their next piece. Each has up to 1 MiB.
const BODIES_MAX: usize = 256;
/// Longer than an import retries a read of its source.
const BODY_IDLE_TIME: Duration = Duration::from_mins(3);
/// The bucket's document with the last count of [`ImportStep::Start`].
const ENTRIES: &str = "import.entries";
/// Object lock without a default retention, as the S3 gateway stores it.
const LOCK_ENABLED: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled\
                            </ObjectLockEnabled></ObjectLockConfiguration>";

/// By their nonce and the offset of their next piece.
#[derive(Default, Clone)]
pub(super) struct ImportedBodies(Arc<Mutex<BTreeMap<(u64, u64), Staging>>>);

impl ImportedBodies {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(u64, u64), Staging>> {
        self.0.lock().expect("no panic under this lock")
    }

    fn keep(&self, env: &Env, nonce: u64, staging: Staging) -> Result<(), AdminError> {
        if self.lock().len() >= BODIES_MAX {
            let text = format!("this node is importing {BODIES_MAX} objects");
            return Err(AdminError::TryAgain(text));
        }
        let (id, bodies, idle) = (
            (nonce, staging.size()),
            self.clone(),
            env.sleep(BODY_IDLE_TIME),
        );
        self.lock().insert(id, staging);
        env.spawn("import-body", async move {
            idle.await;
            bodies.lock().remove(&id);
        });
        Ok(())
    }
}

fn attributes_of(bucket: &Bucket, version: &ImportedVersion) -> Result<Attributes, ObjectError> {
    let given = &version.attributes;
    if (given.retention.is_some() || given.legal_hold.is_some())
        && !bucket.config().has_object_lock()
    {
        return Err(ObjectError::Invalid("the bucket has no object lock".into()));
    }
    Ok(Attributes {
        notes: [(IMPORT_NOTE.into(), version.origin.clone())].into(),
        ..given.clone()
    })
}

fn sse_of(version: &ImportedVersion) -> SseRequest {
    match version.is_encrypted {
        true => SseRequest::S3,
        false => SseRequest::BucketDefault,
    }
}

/// The answer to a step that has `written` a version or a marker, now or at an earlier attempt.
async fn confirmed(
    bucket: &Bucket,
    (key, origin): (&str, &str),
    written: Result<ObjectHead, ObjectError>,
) -> Result<ImportReply, ObjectError> {
    let Err(ObjectError::PreconditionFailed | ObjectError::NoSuchUpload) = written else {
        return written.map(|head| ImportReply::Stamp(head.stamp));
    };
    let range = ListRange {
        prefix: key.into(),
        limit: 1,
        ..ListRange::default()
    };
    let newest = bucket.versions(range).await?.entries.pop();
    let has_origin = |head: &ObjectHead| {
        head.key == key && (head.attributes.notes.get(IMPORT_NOTE)).is_some_and(|it| it == origin)
    };
    let head = newest.filter(has_origin).map_or(written, Ok)?;
    Ok(ImportReply::Stamp(head.stamp))
}

async fn start(bucket: &Bucket, with_locks: bool, entries: u64) -> Result<(), ObjectError> {
    let noting = bucket.configure(|config| {
        let former = config.documents.insert(ENTRIES.into(), entries.to_string());
        if former.and_then(|count| count.parse().ok()) > Some(entries) {
            return Err(ObjectError::Invalid(
                "somebody else has deleted objects of this bucket, and an import would bring them \
                 back: import into a new bucket"
                    .into(),
            ));
        }
        if with_locks {
            config.versioning = Versioning::Enabled;
            let document = config.documents.entry(LOCK_DOCUMENT.into());
            document.or_insert_with(|| LOCK_ENABLED.into());
        }
        Ok(())
    });
    noting.await?;
    let mut range = ListRange {
        limit: LISTED_MAX,
        ..ListRange::default()
    };
    loop {
        let page = bucket.uploads(range.clone()).await?;
        for upload in page.entries {
            if upload.attributes.notes.contains_key(IMPORT_NOTE) {
                match bucket.abort(&upload.key, upload.id).await {
                    Ok(()) | Err(ObjectError::NoSuchUpload) => {}
                    Err(error) => return Err(error),
                }
            }
            (range.after, range.after_version) =
                (upload.key, Some(VersionChoice::Exactly(upload.id)));
        }
        if !page.is_truncated {
            return Ok(());
        }
    }
}

async fn complete(
    bucket: &Bucket,
    version: &ImportedVersion,
    (upload, parts, etag): (Stamp, Vec<String>, String),
) -> Result<ObjectHead, ObjectError> {
    let (key, mut notes) = (&version.key, Vec::new());
    if version.is_encrypted {
        let (mut all, mut has_more) = (Vec::new(), true);
        while has_more {
            let page;
            let after = u32::try_from(all.len()).expect("few parts");
            (page, has_more) =
                (bucket.parts(key, PartsOf::Upload(upload), after, LISTED_MAX)).await?;
            all.extend(page);
        }
        let attributes = bucket.upload(key, upload).await?.attributes;
        notes.extend(sse::part_size_note(&attributes, &all));
    }
    let completion = CompleteUpload {
        key: key.clone(),
        upload,
        parts: (1..).zip(parts).collect(),
        part_bytes_min: 0,
        etag,
        notes,
        precondition: version.precondition(),
    };
    bucket.complete(completion).await
}

impl Buckets {
    /// Only the first step of a run asks the root. The others use the gateways' cache of names.
    async fn open_imported(
        &self,
        caller: &Principal,
        seen: &BucketRef,
        is_first: bool,
    ) -> Result<Bucket, AdminError> {
        let is_meant = |bucket: &Bucket| {
            let record = &bucket.entry().disk.record;
            record.disk == seen.disk && record.description.starts_with(IMPORT_DESCRIPTION)
        };
        if !is_first
            && let Ok(bucket) = self.holders.objects()?.bucket(&seen.name).await
            && is_meant(&bucket)
        {
            self.holders
                .proxy_for_contents(&bucket.entry().disk.record)?;
            return Ok(bucket.attributed_to(|| origin_of(caller)));
        }
        let bucket = Some(self.open(caller, seen).await?).filter(is_meant);
        let text = || format!("{} was not created by an import", seen.name);
        bucket.ok_or_else(|| AdminError::invalid(text()))
    }

    pub(super) async fn import(
        &self,
        caller: &Principal,
        seen: &BucketRef,
        step: ImportStep,
    ) -> Result<ImportReply, AdminError> {
        self.cluster.check_level(LEVEL_SAFE_DEFAULTS).await?;
        let is_first = matches!(step, ImportStep::Start { .. });
        let bucket = self.open_imported(caller, seen, is_first).await?;
        Ok(match step {
            ImportStep::Start {
                with_locks,
                entries,
            } => {
                start(&bucket, with_locks, entries).await?;
                ImportReply::Done
            }
            ImportStep::Mark {
                key,
                origin,
                newest,
            } => {
                let marked = bucket.mark_imported(&key, &origin, newest).await;
                confirmed(&bucket, (&key, &origin), marked).await?
            }
            ImportStep::CreateUpload(version) => {
                let mut attributes = attributes_of(&bucket, &version)?;
                (bucket.encrypt_upload(&mut attributes, sse_of(&version))).await?;
                ImportReply::Stamp(bucket.create_upload(&version.key, attributes).await?.id)
            }
            ImportStep::Write { body, offset, data } => {
                self.import_piece(&bucket, body, offset, &data).await?
            }
            ImportStep::Complete {
                version,
                upload,
                parts,
                etag,
            } => {
                let completed = complete(&bucket, &version, (upload, parts, etag)).await;
                confirmed(&bucket, (&version.key, &version.origin), completed).await?
            }
        })
    }

    async fn import_piece(
        &self,
        bucket: &Bucket,
        body: ImportedBody,
        offset: u64,
        data: &Bytes,
    ) -> Result<ImportReply, AdminError> {
        let (version, size) = (&body.version, Some(body.size));
        let key = version.key.as_str();
        let mut staging = match (offset, body.part) {
            (0, None) => bucket.stage_object(key, size, sse_of(version)).await?,
            (0, Some((upload, _))) => {
                let upload = bucket.upload(key, upload).await?;
                bucket.stage_part(&upload, size, None).await?
            }
            _ => {
                let waiting = self.bodies.lock().remove(&(body.nonce, offset));
                waiting.ok_or(ObjectError::Interrupted)?
            }
        };
        staging.write(data).await?;
        if staging.size() < body.size {
            self.bodies.keep(&self.env, body.nonce, staging)?;
            return Ok(ImportReply::Done);
        }
        let staged = staging.finish().await?;
        if body.md5.is_some_and(|md5| md5 != staged.etag()) {
            return Ok(ImportReply::Mismatch(staged.etag()));
        }
        if let Some((upload, number)) = body.part {
            let part = bucket.put_part((key, upload), number, staged, String::new());
            return Ok(ImportReply::Part(part.await?.etag));
        }
        let attributes = attributes_of(bucket, version)?;
        let put = (bucket.put(key, staged, attributes, version.precondition())).await;
        Ok(confirmed(bucket, (key, &version.origin), put).await?)
    }
}
