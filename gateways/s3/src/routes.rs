//! Which operation a request is, and which action it needs.
//!
//! Invariant: a subresource is never ignored. `DELETE /bucket?website` must not delete the bucket.

use crate::access::Action;
use crate::error::Result;
use crate::request::Request;
use crate::unsupported;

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

        /// In the order of [`Operation`]. The first row that fits is taken.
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
        // A presigned URL may carry the header as a parameter.
        let mut names = request.headers.keys().chain(request.query.keys());
        let is_copy = names.any(|name| name.eq_ignore_ascii_case("x-amz-copy-source"));
        let mut routes = ROUTES.iter();
        let operation = match routes.find(|route| (route.0, route.1, route.2) == wanted) {
            Some((.., Self::PutObject)) if is_copy => Some(Self::CopyObject),
            Some((.., Self::UploadPart)) if is_copy => Some(Self::UploadPartCopy),
            route => route.map(|route| route.3),
        };
        if let Some(name) = unsupported::unknown_parameter(operation, request) {
            if name.contains(['&', '=']) {
                refuse!(InvalidArgument, "the name {name:?} has an encoded & or =");
            }
            refuse!(
                NotImplemented,
                "the subresource or parameter {name:?} is not supported here"
            );
        }
        operation.ok_or_else(|| error!(MethodNotAllowed, "this resource has no {}", wanted.0))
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

    /// Whether it changes nothing.
    pub(crate) fn is_read(self) -> bool {
        matches!(ROUTES[self as usize].0, "GET" | "HEAD")
    }

    /// Whether it lists a bucket by key.
    pub(crate) fn lists_keys(self) -> bool {
        matches!(
            self,
            Self::ListObjects
                | Self::ListObjectsV2
                | Self::ListObjectVersions
                | Self::ListMultipartUploads
        )
    }

    /// Whether it acts on a version that exists.
    pub(crate) fn takes_version(self) -> bool {
        let (_, target, subresource, _) = ROUTES[self as usize];
        target == Target::Object && subresource != "uploadId" && !self.stores_bytes()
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
