//! Which operation a request is, and which action it needs.
//!
//! Invariant: a subresource is never ignored. `DELETE /bucket?website` must not delete the bucket.

use crate::access::Action;
use crate::error::Result;
use crate::request::Request;
use crate::signature::v2;

/// Subresources of S3 that no operation here has.
const UNSUPPORTED: [&str; 19] = [
    "abac",
    "accelerate",
    "analytics",
    "events",
    "intelligent-tiering",
    "inventory",
    "logging",
    "metadataConfiguration",
    "metadataInventoryTable",
    "metadataJournalTable",
    "metadataTable",
    "metrics",
    "renameObject",
    "replication",
    "requestPayment",
    "restore",
    "select",
    "torrent",
    "website",
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Target {
    Service,
    Bucket,
    Object,
}

macro_rules! operations {
    ($($name:ident: $method:literal $target:ident $subresource:literal $action:ident,)+) => {
        /// An operation of S3.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Operation {
            $($name,)+
        }

        /// The first row that fits is taken.
        const ROUTES: &[(&str, Target, &str, Operation)] =
            &[$(($method, Target::$target, $subresource, Operation::$name),)+];

        impl Operation {
            pub(crate) fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)+
                }
            }

            /// What the caller must be allowed to do.
            pub(crate) fn action(self) -> Action {
                match self {
                    $(Self::$name => Action::$action,)+
                }
            }
        }
    };
}

operations! {
    ListBuckets: "GET" Service "" ListAllMyBuckets,
    CreateBucket: "PUT" Bucket "" CreateBucket,
    HeadBucket: "HEAD" Bucket "" ListBucket,
    DeleteBucket: "DELETE" Bucket "" DeleteBucket,
    ListObjects: "GET" Bucket "" ListBucket,
    ListObjectsV2: "GET" Bucket "list-type" ListBucket,
    ListObjectVersions: "GET" Bucket "versions" ListBucketVersions,
    ListMultipartUploads: "GET" Bucket "uploads" ListBucketMultipartUploads,
    PostObject: "POST" Bucket "" PutObject,
    DeleteObjects: "POST" Bucket "delete" DeleteObject,
    GetBucketLocation: "GET" Bucket "location" GetBucketLocation,
    GetBucketVersioning: "GET" Bucket "versioning" GetBucketVersioning,
    PutBucketVersioning: "PUT" Bucket "versioning" PutBucketVersioning,
    GetBucketAcl: "GET" Bucket "acl" GetBucketAcl,
    PutBucketAcl: "PUT" Bucket "acl" PutBucketAcl,
    GetBucketPolicy: "GET" Bucket "policy" GetBucketPolicy,
    PutBucketPolicy: "PUT" Bucket "policy" PutBucketPolicy,
    DeleteBucketPolicy: "DELETE" Bucket "policy" DeleteBucketPolicy,
    GetBucketPolicyStatus: "GET" Bucket "policyStatus" GetBucketPolicyStatus,
    GetPublicAccessBlock: "GET" Bucket "publicAccessBlock" GetBucketPublicAccessBlock,
    PutPublicAccessBlock: "PUT" Bucket "publicAccessBlock" PutBucketPublicAccessBlock,
    DeletePublicAccessBlock: "DELETE" Bucket "publicAccessBlock" PutBucketPublicAccessBlock,
    GetBucketOwnershipControls: "GET" Bucket "ownershipControls" GetBucketOwnershipControls,
    PutBucketOwnershipControls: "PUT" Bucket "ownershipControls" PutBucketOwnershipControls,
    DeleteBucketOwnershipControls: "DELETE" Bucket "ownershipControls" PutBucketOwnershipControls,
    GetBucketCors: "GET" Bucket "cors" GetBucketCors,
    PutBucketCors: "PUT" Bucket "cors" PutBucketCors,
    DeleteBucketCors: "DELETE" Bucket "cors" PutBucketCors,
    GetBucketEncryption: "GET" Bucket "encryption" GetEncryptionConfiguration,
    PutBucketEncryption: "PUT" Bucket "encryption" PutEncryptionConfiguration,
    DeleteBucketEncryption: "DELETE" Bucket "encryption" PutEncryptionConfiguration,
    GetBucketLifecycle: "GET" Bucket "lifecycle" GetLifecycleConfiguration,
    PutBucketLifecycle: "PUT" Bucket "lifecycle" PutLifecycleConfiguration,
    DeleteBucketLifecycle: "DELETE" Bucket "lifecycle" PutLifecycleConfiguration,
    GetBucketNotification: "GET" Bucket "notification" GetBucketNotification,
    PutBucketNotification: "PUT" Bucket "notification" PutBucketNotification,
    GetBucketTagging: "GET" Bucket "tagging" GetBucketTagging,
    PutBucketTagging: "PUT" Bucket "tagging" PutBucketTagging,
    DeleteBucketTagging: "DELETE" Bucket "tagging" PutBucketTagging,
    GetObjectLockConfiguration: "GET" Bucket "object-lock" GetBucketObjectLockConfiguration,
    PutObjectLockConfiguration: "PUT" Bucket "object-lock" PutBucketObjectLockConfiguration,
    GetObject: "GET" Object "" GetObject,
    HeadObject: "HEAD" Object "" GetObject,
    PutObject: "PUT" Object "" PutObject,
    CopyObject: "PUT" Object "" PutObject,
    DeleteObject: "DELETE" Object "" DeleteObject,
    GetObjectAttributes: "GET" Object "attributes" GetObjectAttributes,
    GetObjectAcl: "GET" Object "acl" GetObjectAcl,
    PutObjectAcl: "PUT" Object "acl" PutObjectAcl,
    GetObjectTagging: "GET" Object "tagging" GetObjectTagging,
    PutObjectTagging: "PUT" Object "tagging" PutObjectTagging,
    DeleteObjectTagging: "DELETE" Object "tagging" DeleteObjectTagging,
    GetObjectRetention: "GET" Object "retention" GetObjectRetention,
    PutObjectRetention: "PUT" Object "retention" PutObjectRetention,
    GetObjectLegalHold: "GET" Object "legal-hold" GetObjectLegalHold,
    PutObjectLegalHold: "PUT" Object "legal-hold" PutObjectLegalHold,
    CreateMultipartUpload: "POST" Object "uploads" PutObject,
    UploadPart: "PUT" Object "uploadId" PutObject,
    UploadPartCopy: "PUT" Object "uploadId" PutObject,
    CompleteMultipartUpload: "POST" Object "uploadId" PutObject,
    AbortMultipartUpload: "DELETE" Object "uploadId" AbortMultipartUpload,
    ListParts: "GET" Object "uploadId" ListMultipartUploadParts,
}

pub(crate) fn is_subresource(name: &str) -> bool {
    !name.is_empty() && ROUTES.iter().any(|route| route.2 == name)
}

impl Operation {
    pub(crate) fn of(request: &Request) -> Result<Self> {
        let mut subresource = "";
        for name in request.query.keys().map(String::as_str) {
            if UNSUPPORTED.contains(&name) {
                refuse!(NotImplemented, "the subresource {name} is not supported");
            }
            if is_subresource(name) {
                if !subresource.is_empty() {
                    refuse!(InvalidArgument, "{subresource} conflicts with {name}");
                }
                subresource = name;
            }
        }
        let target = match (request.bucket.is_empty(), request.key.is_empty()) {
            (true, _) => Target::Service,
            (false, true) => Target::Bucket,
            (false, false) => Target::Object,
        };
        let wanted = (request.method.as_str(), target, subresource);
        let is_copy = request.header("x-amz-copy-source").is_some();
        let mut routes = ROUTES.iter();
        let operation = match routes.find(|route| (route.0, route.1, route.2) == wanted) {
            Some((.., Self::PutObject)) if is_copy => Self::CopyObject,
            Some((.., Self::UploadPart)) if is_copy => Self::UploadPartCopy,
            Some((.., operation)) => *operation,
            None => refuse!(MethodNotAllowed, "this resource has no {}", wanted.0),
        };
        if !request.method.is_safe() {
            operation.check_parameters(request, subresource)?;
        }
        Ok(operation)
    }

    /// Whether it stores an object's bytes, or begins or ends an upload of them.
    pub(crate) fn stores_bytes(self) -> bool {
        matches!(
            self,
            Self::PutObject
                | Self::PostObject
                | Self::CopyObject
                | Self::CreateMultipartUpload
                | Self::UploadPart
                | Self::UploadPartCopy
                | Self::CompleteMultipartUpload
        )
    }

    /// Whether it adds to an upload, whose first request has had the object's headers.
    pub(crate) fn continues_upload(self) -> bool {
        matches!(
            self,
            Self::UploadPart | Self::UploadPartCopy | Self::CompleteMultipartUpload
        )
    }

    /// A parameter that is not understood might make a change another one, so it is refused.
    fn check_parameters(self, request: &Request, subresource: &str) -> Result {
        let own = match self {
            Self::UploadPart | Self::UploadPartCopy => "partNumber",
            Self::DeleteObject
            | Self::PutObjectAcl
            | Self::PutObjectTagging
            | Self::DeleteObjectTagging
            | Self::PutObjectRetention
            | Self::PutObjectLegalHold => "versionId",
            _ => "",
        };
        let is_known = |name: &str| {
            name == subresource
                || name == own
                || name.to_ascii_lowercase().starts_with("x-")
                || v2::PARAMETERS.contains(&name) && request.parameter("Signature").is_some()
        };
        match request.query.keys().find(|name| !is_known(name)) {
            Some(name) => refuse!(NotImplemented, "{} has no parameter {name:?}", self.name()),
            None => Ok(()),
        }
    }
}

/// A request line for each operation.
#[cfg(test)]
pub(crate) fn requests(bucket: &str, key: &str) -> impl Iterator<Item = String> {
    ROUTES.iter().map(move |(method, target, subresource, _)| {
        let path = match target {
            Target::Service => String::new(),
            Target::Bucket => bucket.into(),
            Target::Object => format!("{bucket}/{key}"),
        };
        let line = format!("{method} /{path}?{subresource}");
        line.trim_end_matches('?').into()
    })
}
