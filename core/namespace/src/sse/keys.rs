//! The keys of buckets and objects, and the methods of [`Bucket`] that use them.

use hedgerow_env::Secret;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{Attributes, Encryption, ObjectError, Upload};

use super::cipher::{Encryptor, ObjectKey};
use super::missing::check_key_not_missing;
use super::{CustomerKey, KEY, KEY_BYTES, NOTE, Note, Sse, SseRequest};
use crate::{Bucket, Staging};

/// Of a salt and of a part's nonce: neither ever repeats.
const SALT_BYTES: usize = 16;

fn invalid(text: &str) -> ObjectError {
    ObjectError::Invalid(text.into())
}

/// The key of a note, if `parent` is the one that it was made from.
pub(super) fn derive(parent: &Secret, note: &Note) -> Option<ObjectKey> {
    let (salt, check) = note.key.as_ref()?;
    Some(ObjectKey::new(parent, salt, &note.sse)).filter(|key| key.check() == *check)
}

fn derive_for_customer(given: Option<&CustomerKey>, note: &Note) -> Result<ObjectKey, ObjectError> {
    let missing = "the object is encrypted with a client's own key: send that key, through S3";
    let given = given.ok_or_else(|| invalid(missing))?;
    derive(&given.0, note).ok_or_else(|| invalid("the key is not the one that encrypts the object"))
}

impl Bucket {
    /// How an object or an upload with these attributes is encrypted.
    #[must_use]
    pub fn sse_of(&self, attributes: &Attributes) -> Option<Sse> {
        let note = Note::of(attributes).ok()??;
        (note.key.is_some() || self.is_encrypted()).then_some(note.sse)
    }

    /// `request`, or the encryption of `source` if its copy would otherwise be in the clear.
    #[must_use]
    pub fn sse_of_copy(&self, source: &Attributes, request: SseRequest) -> SseRequest {
        let has_default = Sse::default_of(self.config()).is_some();
        match (request, self.sse_of(source).filter(|_| !has_default)) {
            (SseRequest::BucketDefault, Some(Sse::S3)) => SseRequest::S3,
            (SseRequest::BucketDefault, Some(Sse::Kms(id))) => SseRequest::Kms(id),
            (request, _) => request,
        }
    }

    /// Refuses unless `given` is the client's key of that object or upload, or there is neither.
    pub fn check_customer_key(
        &self,
        attributes: &Attributes,
        given: Option<&CustomerKey>,
    ) -> Result<(), ObjectError> {
        match Note::of(attributes)?.filter(|note| note.sse == Sse::Customer) {
            Some(note) => derive_for_customer(given, &note).map(drop),
            None if given.is_some() => Err(invalid("the object has no key of a client")),
            None => Ok(()),
        }
    }

    /// Refuses unless objects can be encrypted under the key service.
    pub async fn prepare_sse(&self) -> Result<(), ObjectError> {
        self.draw_key(SseRequest::S3).await.map(drop)
    }

    /// Takes in the body that `key` is to get, of `size` bytes if that is known.
    pub async fn stage_object(
        &self,
        key: &str,
        size: Option<u64>,
        request: SseRequest,
    ) -> Result<Staging, ObjectError> {
        let mut staging = self.stage(size)?;
        staging.key = Some(key.into());
        if let Some((note, key)) = Box::pin(self.draw_key(request)).await? {
            staging.note = Some(note.encode());
            staging.encryptor = key.map(|key| Encryptor::new(key, "", &note.sse));
        }
        Ok(staging)
    }

    /// Adds its encryption to the attributes of a new upload.
    pub async fn encrypt_upload(
        &self,
        attributes: &mut Attributes,
        request: SseRequest,
    ) -> Result<(), ObjectError> {
        let note = Box::pin(self.draw_key(request)).await?;
        (attributes.notes).extend(note.map(|(note, _)| (NOTE.into(), note.encode())));
        Ok(())
    }

    /// Takes in a part of `upload`, of `size` bytes if that is known.
    pub async fn stage_part(
        &self,
        upload: &Upload,
        size: Option<u64>,
        customer: Option<&CustomerKey>,
    ) -> Result<Staging, ObjectError> {
        self.check_customer_key(&upload.attributes, customer)?;
        let mut staging = self.stage(size)?;
        if let Some((sse, key)) = Box::pin(self.key_of(&upload.attributes, customer)).await? {
            // A part can be sent again with other bytes, so its number would not do.
            let nonce = self.salt();
            staging.encryptor = Some(Encryptor::new(key, &nonce, &sse));
            staging.note = Some(nonce);
        }
        Ok(staging)
    }

    /// `None` if its bytes are as the holder returns them.
    pub(super) async fn key_of(
        &self,
        attributes: &Attributes,
        customer: Option<&CustomerKey>,
    ) -> Result<Option<(Sse, ObjectKey)>, ObjectError> {
        let Some(note) = Note::of(attributes)?.filter(|note| note.key.is_some()) else {
            return Ok(None);
        };
        if note.sse == Sse::Customer {
            return Ok(Some((Sse::Customer, derive_for_customer(customer, &note)?)));
        }
        let mut config = self.config().clone();
        if !config.documents.contains_key(KEY) {
            // The key may be newer than this look at the configuration.
            config = self.refreshed().await?.config().clone();
        }
        check_key_not_missing(&config)?;
        let lost = || ObjectError::Damaged("the bucket lacks the key of this object".into());
        let stored = config.documents.get(KEY).ok_or_else(lost)?;
        let parent = self.store().service().unwrap_bucket_key(stored).await?;
        let key = derive(&parent, &note).ok_or_else(lost)?;
        Ok(Some((note.sse, key)))
    }

    fn is_encrypted(&self) -> bool {
        self.entry().disk.record.policy.encryption != Encryption::None
    }

    fn salt(&self) -> String {
        hex::encode(self.store().env().secret(SALT_BYTES))
    }

    async fn draw_key(
        &self,
        request: SseRequest,
    ) -> Result<Option<(Note, Option<ObjectKey>)>, ObjectError> {
        let (sse, customer) = match request {
            SseRequest::S3 => (Sse::S3, None),
            SseRequest::Kms(id) => (Sse::Kms(id), None),
            SseRequest::Customer(key) => (Sse::Customer, Some(key.0)),
            SseRequest::BucketDefault => match Sse::default_of(self.config()) {
                Some(default) => (default, None),
                None => return Ok(None),
            },
        };
        if customer.is_none() && self.is_encrypted() {
            return Ok(Some((Note { sse, key: None }, None)));
        }
        let parent = match customer {
            Some(key) => key,
            None => self.bucket_key().await?,
        };
        let salt = self.salt();
        let object = ObjectKey::new(&parent, &salt, &sse);
        let key = Some((salt, object.check()));
        Ok(Some((Note { sse, key }, Some(object))))
    }

    /// Of concurrent draws the first wins.
    async fn bucket_key(&self) -> Result<Secret, ObjectError> {
        let service = self.store().service();
        if let Some(stored) = self.config().documents.get(KEY) {
            return service.unwrap_bucket_key(stored).await;
        }
        check_key_not_missing(self.config())?;
        let drawn = Secret::new(self.store().env().secret(KEY_BYTES));
        let (drawn, mut stored) = (service.wrap_bucket_key(drawn).await?, String::new());
        let storing = self.configure(|config| {
            if active(Mutant::BucketKeyReplaced) {
                config.documents.remove(KEY);
            }
            stored.clone_from(config.documents.entry(KEY.into()).or_insert(drawn.clone()));
            Ok(())
        });
        match storing.await {
            // Whatever became of the key, no object has changed.
            Err(ObjectError::Unknown(why)) => Err(ObjectError::Unavailable(why)),
            Err(error) => Err(error),
            Ok(()) => service.unwrap_bucket_key(&stored).await,
        }
    }
}
