//! [`Bucket`]: one bucket, for the length of a client's request.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_protocol::{
    Attributes, BucketConfig, BucketEntry, BucketUsage, CompleteUpload, DeleteObject, Deletion,
    EventOrigin, EventQueueStatus, ListRange, Listing, OBJECT_PIECE_BYTES, ObjectAction,
    ObjectChange, ObjectError, ObjectHead, ObjectPart, ObjectRange, ObjectReply, PartsOf,
    Precondition, PutObject, PutPart, Stamp, TransferId, UpdateObject, Upload, VersionChoice,
};

use crate::events;
use crate::sse::{CustomerKey, Encryptor};
use crate::{Download, ObjectStore, Staged, Staging};

/// How often a read-modify-write is begun again because somebody else was quicker.
const CONFLICTS_MAX: usize = 16;
/// A limit has to allow this many pieces a second for each further one that a transfer has in flight.
const PIECES_PER_SECOND_MIN: u64 = 16;

/// Sends an action, and takes what it expects from the reply.
macro_rules! ask {
    ($bucket:expr, $action:expr, $data:expr, $reply:pat => $taken:expr) => {
        match $bucket.call($action, $data).await?.0 {
            $reply => Ok($taken),
            _ => Err(unexpected()),
        }
    };
    ($bucket:expr, $action:expr, $reply:pat => $taken:expr) => {
        ask!($bucket, $action, Bytes::new(), $reply => $taken)
    };
}

pub(crate) fn unexpected() -> ObjectError {
    ObjectError::Unknown("the holder's reply does not fit the request".into())
}

/// One bucket. The methods are those of [`ObjectAction`], which describes them.
#[derive(Clone)]
pub struct Bucket {
    store: ObjectStore,
    entry: Arc<BucketEntry>,
    config: Arc<BucketConfig>,
    origin: Option<Arc<EventOrigin>>,
    is_pinned: bool,
    has_begun: bool,
}

impl Bucket {
    pub(crate) fn new(
        store: ObjectStore,
        entry: Arc<BucketEntry>,
        config: Arc<BucketConfig>,
    ) -> Self {
        Self {
            store,
            entry,
            config,
            origin: None,
            is_pinned: false,
            has_begun: false,
        }
    }

    /// Has a change of its configuration fail with [`ObjectError::Conflict`] if that is no longer
    /// [`Bucket::config`], for a caller that has checked it.
    #[must_use]
    pub const fn pinned(mut self) -> Self {
        self.is_pinned = true;
        self
    }

    /// Has the events of its changes name this request. `origin` runs only if there may be any.
    #[must_use]
    pub fn attributed_to(mut self, origin: impl FnOnce() -> EventOrigin) -> Self {
        let has_rules = self.config.documents.contains_key(events::DOCUMENT);
        self.origin = has_rules.then(|| origin().into());
        self
    }

    fn action_of(&self, change: ObjectChange) -> ObjectAction {
        match &self.origin {
            Some(origin) => ObjectAction::Attributed {
                change,
                origin: Box::new(EventOrigin::clone(origin)),
            },
            None => change.into(),
        }
    }

    /// Its undelivered events.
    pub async fn event_queue(&self) -> Result<EventQueueStatus, ObjectError> {
        ask!(self, ObjectAction::EventQueue, ObjectReply::EventQueue(status) => *status)
    }

    /// The store that it belongs to.
    #[must_use]
    pub fn store(&self) -> &ObjectStore {
        &self.store
    }

    /// Its name, owner and policy.
    #[must_use]
    pub fn entry(&self) -> &BucketEntry {
        &self.entry
    }

    /// Its configuration when it was looked up.
    #[must_use]
    pub fn config(&self) -> &Arc<BucketConfig> {
        &self.config
    }

    pub(crate) fn call(
        &self,
        action: ObjectAction,
        data: Bytes,
    ) -> hedgerow_env::BoxFuture<'static, Result<(ObjectReply, Bytes), ObjectError>> {
        self.store.call(&self.entry, (action, data), self.has_begun)
    }

    /// For the rest of a transfer, which a speed limit must not refuse.
    pub(crate) const fn begun(mut self) -> Self {
        self.has_begun = true;
        self
    }

    /// Memory for one more piece in flight, of a transfer that has `pieces`; `None` if it is scarce.
    /// Under a low speed limit further pieces would only lengthen the queue.
    pub(crate) fn spare_piece(&self, pieces: usize) -> Option<hedgerow_env::Grant> {
        let (memory, piece) = (self.store.env().client_memory(), OBJECT_PIECE_BYTES as u64);
        let Some(limits) = self.entry.disk.speed_limits() else {
            let host = self.store.scope().host.as_ref();
            return (!host.is_some_and(|it| it.is_slowed())).then(|| memory.spare(piece))?;
        };
        let needed = pieces as u64 * piece * PIECES_PER_SECOND_MIN;
        let is_fast = limits.bytes_per_second.is_none_or(|rate| rate >= needed);
        is_fast.then(|| memory.spare_limited(piece))?
    }

    /// Ends a stage or a reader in the background. If that fails, the holder's time limit does.
    pub(crate) fn close(&self, transfer: TransferId) {
        // Not traced: the client does not wait for it.
        let (service, close) = (self.store.service(), ObjectAction::Close(transfer));
        let closing = service.call(&self.entry, close, Bytes::new());
        self.store.env().spawn("object-close", async move {
            let _closed_or_left_to_expire = closing.await;
        });
    }

    /// Changes the configuration atomically. `edit` runs again if another change came first.
    pub async fn configure<E: From<ObjectError>>(
        &self,
        mut edit: impl FnMut(&mut BucketConfig) -> Result<(), E> + Send,
    ) -> Result<(), E> {
        let mut config = Arc::clone(&self.config);
        for _ in 0..CONFLICTS_MAX {
            let mut edited = Box::new(BucketConfig::clone(&config));
            edit(&mut edited)?;
            match self
                .call(ObjectAction::Configure(edited), Bytes::new())
                .await
            {
                Err(ObjectError::Conflict) if !self.is_pinned => {}
                done => return Ok(done.map(drop)?),
            }
            config = self.refreshed().await?.config;
        }
        Err(ObjectError::Busy.into())
    }

    /// With its configuration as it is now.
    pub(crate) async fn refreshed(&self) -> Result<Self, ObjectError> {
        self.store.describe_as_stored(Arc::clone(&self.entry)).await
    }

    /// The exact totals.
    pub async fn usage(&self) -> Result<BucketUsage, ObjectError> {
        ask!(self, ObjectAction::Usage, ObjectReply::Usage(usage) => usage)
    }

    /// Takes in a body of `size` bytes, if that is known. Unlike [`Bucket::stage_object`] it applies no
    /// default encryption.
    pub fn stage(&self, size: Option<u64>) -> Result<Staging, ObjectError> {
        Staging::new(self.clone(), size)
    }

    /// Makes a body the newest version of `key`.
    pub async fn put(
        &self,
        key: &str,
        body: Staged,
        mut attributes: Attributes,
        precondition: Precondition,
    ) -> Result<ObjectHead, ObjectError> {
        body.describe(&mut attributes);
        let (content, data) = body.into_content();
        let change = ObjectChange::Put(Box::new(PutObject {
            key: key.into(),
            content,
            attributes,
            precondition,
        }));
        ask!(self, self.action_of(change), data, ObjectReply::Head(head) => *head)
    }

    /// One version, without its bytes.
    pub async fn head(&self, key: &str, version: VersionChoice) -> Result<ObjectHead, ObjectError> {
        let key = key.into();
        ask!(self, ObjectAction::Head { key, version }, ObjectReply::Head(head) => *head)
    }

    /// One version, with a range of its bytes.
    pub async fn get(
        &self,
        key: &str,
        version: VersionChoice,
        range: ObjectRange,
    ) -> Result<Download, ObjectError> {
        self.get_with_key(key, version, range, None).await
    }

    /// As [`Bucket::get`], also of a version that is encrypted with the client's key.
    pub async fn get_with_key(
        &self,
        key: &str,
        version: VersionChoice,
        range: ObjectRange,
        customer: Option<&CustomerKey>,
    ) -> Result<Download, ObjectError> {
        for _ in 0..CONFLICTS_MAX {
            let mut download = Download::open(self.clone(), key, version, range).await?;
            match download.unlock(customer).await {
                // It was replaced before its parts were listed.
                Err(ObjectError::NoSuchVersion) => {}
                unlocked => return unlocked.map(|()| download),
            }
        }
        Err(ObjectError::Busy)
    }

    /// Changes a version's attributes atomically; with `touch` it also counts as written now.
    /// `edit` runs again if another change came first.
    pub async fn update<E: From<ObjectError>>(
        &self,
        key: &str,
        version: VersionChoice,
        touch: bool,
        mut edit: impl FnMut(&mut ObjectHead) -> Result<(), E> + Send,
    ) -> Result<ObjectHead, E> {
        for _ in 0..CONFLICTS_MAX {
            let mut head = self.head(key, version).await?;
            edit(&mut head)?;
            let action = ObjectAction::Update(Box::new(UpdateObject { head, touch }));
            match self.call(action, Bytes::new()).await {
                Ok((ObjectReply::Head(head), _)) => return Ok(*head),
                Ok(_) => return Err(unexpected().into()),
                Err(ObjectError::Conflict) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(ObjectError::Busy.into())
    }

    /// Deletes a key or a version.
    pub async fn delete(&self, request: DeleteObject) -> Result<Deletion, ObjectError> {
        let action = self.action_of(ObjectChange::Delete(Box::new(request)));
        ask!(self, action, ObjectReply::Deleted(done) => done)
    }

    /// Adds a delete marker that an import has copied, above the version or marker `newest`.
    pub async fn mark_imported(
        &self,
        key: &str,
        origin: &str,
        newest: Option<Stamp>,
    ) -> Result<ObjectHead, ObjectError> {
        let (key, origin) = (key.into(), origin.into());
        let action = ObjectAction::MarkImported {
            key,
            origin,
            newest,
        };
        ask!(self, action, ObjectReply::Head(head) => *head)
    }

    /// One page of the current objects.
    pub async fn list(&self, range: ListRange) -> Result<Listing<ObjectHead>, ObjectError> {
        let versions = false;
        ask!(self, ObjectAction::List { range, versions }, ObjectReply::Objects(page) => page)
    }

    /// One page of the versions and delete markers.
    pub async fn versions(&self, range: ListRange) -> Result<Listing<ObjectHead>, ObjectError> {
        let versions = true;
        ask!(self, ObjectAction::List { range, versions }, ObjectReply::Objects(page) => page)
    }

    /// Begins a multipart upload.
    pub async fn create_upload(
        &self,
        key: &str,
        attributes: Attributes,
    ) -> Result<Upload, ObjectError> {
        let (key, attributes) = (key.into(), Box::new(attributes));
        let action = ObjectAction::CreateUpload { key, attributes };
        ask!(self, action, ObjectReply::Upload(upload) => *upload)
    }

    /// An upload that has not ended.
    pub async fn upload(&self, key: &str, id: Stamp) -> Result<Upload, ObjectError> {
        let action = ObjectAction::ListParts {
            key: key.into(),
            of: PartsOf::Upload(id),
            after: 0,
            limit: 0,
        };
        ask!(self, action, ObjectReply::Parts { upload: Some(upload), .. } => *upload)
    }

    /// Makes a body a part of an upload.
    pub async fn put_part(
        &self,
        (key, upload): (&str, Stamp),
        number: u32,
        body: Staged,
        note: String,
    ) -> Result<ObjectPart, ObjectError> {
        let note = match &body.note {
            Some(nonce) => Encryptor::add_nonce(&note, nonce),
            None => note,
        };
        let (content, data) = body.into_content();
        let action = ObjectAction::PutPart(Box::new(PutPart {
            key: key.into(),
            upload,
            number,
            content,
            note,
        }));
        ask!(self, action, data, ObjectReply::Part(part) => part)
    }

    /// Makes an object of an upload's parts.
    pub async fn complete(&self, request: CompleteUpload) -> Result<ObjectHead, ObjectError> {
        let action = self.action_of(ObjectChange::Complete(Box::new(request)));
        ask!(self, action, ObjectReply::Head(head) => *head)
    }

    /// Ends an upload and frees its parts.
    pub async fn abort(&self, key: &str, upload: Stamp) -> Result<(), ObjectError> {
        let key = key.into();
        ask!(self, ObjectAction::Abort { key, upload }, ObjectReply::Done => ())
    }

    /// One page of the uploads.
    pub async fn uploads(&self, range: ListRange) -> Result<Listing<Upload>, ObjectError> {
        ask!(self, ObjectAction::ListUploads(range), ObjectReply::Uploads(page) => page)
    }

    /// Up to `limit` parts with numbers above `after`, and whether more follow.
    pub async fn parts(
        &self,
        key: &str,
        of: PartsOf,
        after: u32,
        limit: u32,
    ) -> Result<(Vec<ObjectPart>, bool), ObjectError> {
        let action = ObjectAction::ListParts {
            key: key.into(),
            of,
            after,
            limit,
        };
        ask!(self, action, ObjectReply::Parts { parts, is_truncated, .. } => (parts, is_truncated))
    }

    /// Deletes the bucket, if it is empty.
    pub async fn delete_bucket(&self) -> Result<(), ObjectError> {
        ask!(self, ObjectAction::DeleteBucket, ObjectReply::Done => ())
    }
}
