//! The actions that policies name.

use hedgerow_protocol::VersionChoice;

macro_rules! actions {
    ($($name:ident,)+) => {
        /// An action of S3's policy language.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Action {
            $(#[doc = concat!("`s3:", stringify!($name), "`.")] $name,)+
        }

        impl Action {
            pub(crate) const ALL: &[Self] = &[$(Self::$name,)+];

            /// Without `s3:`.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)+
                }
            }
        }
    };
}

actions! {
    ListAllMyBuckets,
    CreateBucket,
    DeleteBucket,
    ListBucket,
    ListBucketVersions,
    ListBucketMultipartUploads,
    GetBucketLocation,
    GetBucketVersioning,
    PutBucketVersioning,
    GetBucketAcl,
    PutBucketAcl,
    GetBucketPolicy,
    PutBucketPolicy,
    DeleteBucketPolicy,
    GetBucketPolicyStatus,
    GetBucketPublicAccessBlock,
    PutBucketPublicAccessBlock,
    GetBucketOwnershipControls,
    PutBucketOwnershipControls,
    GetBucketCors,
    PutBucketCors,
    GetEncryptionConfiguration,
    PutEncryptionConfiguration,
    GetLifecycleConfiguration,
    PutLifecycleConfiguration,
    GetBucketTagging,
    PutBucketTagging,
    GetBucketObjectLockConfiguration,
    PutBucketObjectLockConfiguration,
    GetBucketNotification,
    PutBucketNotification,
    PutObject,
    DeleteObject,
    DeleteObjectVersion,
    BypassGovernanceRetention,
    AbortMultipartUpload,
    ListMultipartUploadParts,
    GetObject,
    GetObjectVersion,
    GetObjectAttributes,
    GetObjectVersionAttributes,
    GetObjectAcl,
    GetObjectVersionAcl,
    PutObjectAcl,
    PutObjectVersionAcl,
    GetObjectTagging,
    GetObjectVersionTagging,
    PutObjectTagging,
    PutObjectVersionTagging,
    DeleteObjectTagging,
    DeleteObjectVersionTagging,
    GetObjectRetention,
    PutObjectRetention,
    GetObjectLegalHold,
    PutObjectLegalHold,
}

impl Action {
    /// Most actions have another name when a version is named.
    #[must_use]
    pub fn for_version(self, version: VersionChoice) -> Self {
        match self {
            _ if version == VersionChoice::Current => self,
            Self::DeleteObject => Self::DeleteObjectVersion,
            Self::GetObject => Self::GetObjectVersion,
            Self::GetObjectAttributes => Self::GetObjectVersionAttributes,
            Self::GetObjectAcl => Self::GetObjectVersionAcl,
            Self::PutObjectAcl => Self::PutObjectVersionAcl,
            Self::GetObjectTagging => Self::GetObjectVersionTagging,
            Self::PutObjectTagging => Self::PutObjectVersionTagging,
            Self::DeleteObjectTagging => Self::DeleteObjectVersionTagging,
            _ => self,
        }
    }

    /// Whether it changes nothing.
    #[must_use]
    pub fn is_read(self) -> bool {
        self.name().starts_with("Get") || self.name().starts_with("List")
    }

    /// Whether it lists a bucket, and so takes a prefix.
    #[must_use]
    pub fn is_listing(self) -> bool {
        matches!(
            self,
            Self::ListBucket | Self::ListBucketVersions | Self::ListBucketMultipartUploads
        )
    }

    /// Whether it reads or changes the bucket's policy.
    #[must_use]
    pub fn is_about_policy(self) -> bool {
        matches!(
            self,
            Self::GetBucketPolicy | Self::PutBucketPolicy | Self::DeleteBucketPolicy
        )
    }

    /// The form that patterns of actions are matched with.
    pub(crate) fn qualified(self) -> String {
        format!("s3:{}", self.name().to_ascii_lowercase())
    }
}
