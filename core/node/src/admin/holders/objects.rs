//! The way from administrative requests to the holders of buckets.

use bytes::Bytes;
use hedgerow_namespace::ObjectStore;
use hedgerow_protocol::{BucketEntry, ObjectAction, ObjectError, ObjectReply, RefusalKind};

use super::Holders;
use crate::control::AdminError;
use crate::objects::{IF_QUIET, QUIET_TIME};

impl From<ObjectError> for AdminError {
    fn from(error: ObjectError) -> Self {
        use ObjectError as E;
        let text = error.to_string();
        let kind = match error {
            E::NoSuchBucket
            | E::NoSuchKey
            | E::NoSuchVersion
            | E::DeleteMarker { .. }
            | E::NoSuchUpload => RefusalKind::NOT_FOUND,
            E::InvalidPart(_) | E::PartTooSmall(_) | E::Invalid(_) => RefusalKind::INVALID,
            E::PreconditionFailed | E::Conflict => RefusalKind::CHANGED,
            E::Locked | E::Denied(_) => RefusalKind::PROTECTED,
            E::NameTaken => RefusalKind::EXISTS,
            E::NotEmpty(_) => RefusalKind::IN_USE,
            E::QuotaExceeded(_) | E::NoSpace => RefusalKind::QUOTA_EXCEEDED,
            E::Damaged(_) => RefusalKind::OTHER,
            E::Busy | E::Interrupted | E::EventQueueFull(_) => return Self::TryAgain(text),
            E::Unavailable(text) => return Self::TryAgain(text),
            E::Unknown(text) => return Self::Unknown(text),
            E::Key(error) => return error.into(),
        };
        Self::Refused(kind, text)
    }
}

pub(in crate::admin) fn unexpected_object_reply() -> AdminError {
    AdminError::Unknown("unexpected answer of the bucket's holder".into())
}

impl Holders {
    pub(in crate::admin) fn objects(&self) -> Result<&ObjectStore, AdminError> {
        let starting = || AdminError::TryAgain("the node does not serve objects yet".into());
        self.objects.as_ref().ok_or_else(starting)
    }

    /// Has the bucket of this name settled and detached, if there is one. The next request, or a
    /// visit, attaches it again.
    pub(in crate::admin) async fn release_bucket(&self, name: &str) -> Result<(), AdminError> {
        self.release_if(name, Bytes::new()).await
    }

    /// As [`Self::release_bucket`], but refused as in use while clients write to the bucket.
    pub(in crate::admin) async fn release_quiet_bucket(
        &self,
        name: &str,
    ) -> Result<(), AdminError> {
        self.release_if(name, Bytes::from_static(IF_QUIET)).await
    }

    async fn release_if(&self, name: &str, condition: Bytes) -> Result<(), AdminError> {
        let service = self.objects()?.service();
        let released = async {
            let bucket = service.find(name, true).await?;
            (service.call(&bucket, ObjectAction::Release, condition)).await
        };
        match released.await {
            Ok(_) | Err(ObjectError::NoSuchBucket) => Ok(()),
            Err(ObjectError::Conflict) => {
                let seconds = QUIET_TIME.as_secs();
                let text = format!(
                    "{name} is in use: an S3 or Swift client has written to it within the last \
                     {seconds} s. Stop the clients that write, and try again"
                );
                Err(AdminError::Refused(RefusalKind::IN_USE, text))
            }
            Err(error) => Err(error.into()),
        }
    }

    pub(in crate::admin) async fn serve_object(
        &self,
        entry: &BucketEntry,
        action: ObjectAction,
        data: Bytes,
    ) -> Result<ObjectReply, AdminError> {
        let served = self.objects()?.service().call(entry, action, data);
        Ok(served.await?.0)
    }
}
