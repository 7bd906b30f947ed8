//! The way from administrative requests to the holders of buckets.

use hedgerow_namespace::ObjectStore;
use hedgerow_protocol::{ObjectError, RefusalKind};

use super::{AdminError, AdminService};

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
            E::Busy | E::Interrupted => return Self::TryAgain(text),
            E::Unavailable(text) => return Self::TryAgain(text),
            E::Unknown(text) => return Self::Unknown(text),
        };
        Self::Refused(kind, text)
    }
}

impl AdminService {
    pub(crate) fn objects(&self) -> Result<&ObjectStore, AdminError> {
        Err(AdminError::TryAgain("STUB node".into()))
    }

    pub(crate) async fn release_bucket(&self, _name: &str) -> Result<(), AdminError> {
        self.objects().map(drop) // STUB node
    }
}
