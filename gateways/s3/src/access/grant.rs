//! The grant of an ACL that also allows each action.

use hedgerow_iam::Action;

use super::acl::Permission::{self, Read, ReadAcp, Write, WriteAcp};

/// What an ACL must grant to allow an action.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Grant {
    /// No ACL allows it.
    Never,
    /// No ACL allows it, and a policy may look at the object's tags.
    NeverOnObject,
    /// This permission on the bucket.
    Bucket(Permission),
    /// This permission on the object.
    Object(Permission),
    /// Writing to the bucket, unless the upload is the caller's.
    Upload,
}

impl Grant {
    pub(super) fn of(action: Action) -> Self {
        use Action as A;
        match action {
            _ if action.is_listing() => Self::Bucket(Read),
            A::GetBucketAcl => Self::Bucket(ReadAcp),
            A::PutBucketAcl => Self::Bucket(WriteAcp),
            A::PutObject | A::DeleteObject => Self::Bucket(Write),
            A::AbortMultipartUpload | A::ListMultipartUploadParts => Self::Upload,
            A::GetObject
            | A::GetObjectVersion
            | A::GetObjectAttributes
            | A::GetObjectVersionAttributes
            | A::GetObjectTagging
            | A::GetObjectVersionTagging => Self::Object(Read),
            A::GetObjectAcl | A::GetObjectVersionAcl => Self::Object(ReadAcp),
            // Tags can decide who has access, so changing them is like changing the ACL.
            A::PutObjectAcl
            | A::PutObjectVersionAcl
            | A::PutObjectTagging
            | A::PutObjectVersionTagging
            | A::DeleteObjectTagging
            | A::DeleteObjectVersionTagging => Self::Object(WriteAcp),
            A::GetObjectRetention
            | A::PutObjectRetention
            | A::GetObjectLegalHold
            | A::PutObjectLegalHold => Self::NeverOnObject,
            _ => Self::Never,
        }
    }
}

/// Whether an action can be decided only with the object or upload in hand.
pub(crate) fn needs_object(action: Action) -> bool {
    !matches!(Grant::of(action), Grant::Never | Grant::Bucket(_))
}
