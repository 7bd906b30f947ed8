//! Which `x-amz-` headers and which parameters each operation takes.
//!
//! Invariant: what a request asks for is done or refused. The tables list what is accepted, so
//! whatever S3 gains later is refused. tests/s3/test_model.py checks them against botocore's model.

use crate::error::Result;
use crate::operations::encryption::ENCRYPTION;
use crate::request::Request;
use crate::routes::Operation::{self, *};
use crate::signature::v2;
use crate::storage_class;

/// Names, separated by spaces, with the operations that take them. A name that ends in `-` is a
/// prefix, and one with `=` is taken only with that value.
type Row = (&'static str, fn(Operation) -> bool);

/// The signature, the body's framing and the client's name, which ask nothing of an operation. The
/// Java SDK offers `te`, the C++ SDK sends `api-version`, and CloudFront adds `cf-id`.
const ENVELOPE: &str = "algorithm credential date expires signature signedheaders security-token \
    content-sha256 decoded-content-length trailer api-version cf-id te user-agent";

/// Headers, without `x-amz-`.
const HEADERS: &[Row] = &[
    (ENVELOPE, |_| true),
    // ceph/s3-tests sends this placeholder with an upload. It asks for nothing.
    ("foo", |it| it == PutObject),
    // As on Amazon, `request-payer` has no effect on a bucket whose owner pays.
    ("expected-bucket-owner request-payer", |_| true),
    (
        "checksum-crc32 checksum-crc32c checksum-crc64nvme checksum-sha1 checksum-sha256",
        |it| !matches!(it, CopyObject | UploadPartCopy),
    ),
    (
        "checksum-algorithm checksum-mode checksum-type sdk-checksum-algorithm",
        |_| true,
    ),
    // Some clients repeat an upload's headers with its parts, and with reads.
    ("meta- storage-class tagging", |it| {
        it.stores_bytes() || it.is_read()
    }),
    (
        "acl grant-full-control grant-read grant-read-acp grant-write grant-write-acp",
        |it| {
            let sets_acl = matches!(it, CreateBucket | PutBucketAcl | PutObjectAcl);
            sets_acl || it.stores_bytes() || it.is_read()
        },
    ),
    (
        "object-lock-mode object-lock-retain-until-date object-lock-legal-hold",
        |it| it.stores_bytes() && !it.continues_upload(),
    ),
    ("bypass-governance-retention", |it| {
        matches!(it, DeleteObject | DeleteObjects | PutObjectRetention)
    }),
    (
        "server-side-encryption server-side-encryption-aws-kms-key-id \
         server-side-encryption-bucket-key-enabled",
        Operation::stores_bytes,
    ),
    (
        "server-side-encryption-customer-algorithm server-side-encryption-customer-key \
         server-side-encryption-customer-key-md5",
        |it| it.stores_bytes() || it.is_read(),
    ),
    (
        "copy-source copy-source-if-match copy-source-if-none-match copy-source-if-modified-since \
         copy-source-if-unmodified-since source-expected-bucket-owner \
         copy-source-server-side-encryption-customer-algorithm \
         copy-source-server-side-encryption-customer-key \
         copy-source-server-side-encryption-customer-key-md5",
        |it| matches!(it, CopyObject | UploadPartCopy),
    ),
    ("copy-source-range", |it| it == UploadPartCopy),
    // No object has annotations, so either directive holds.
    (
        "tagging-directive object-annotation-directive=COPY object-annotation-directive=EXCLUDE",
        |it| it == CopyObject,
    ),
    // s3cmd sends the directive also with a copy in parts, and sends the source's response back.
    (
        "metadata-directive expiration missing-meta mp-parts-count tagging-count",
        |it| matches!(it, CopyObject | CreateMultipartUpload),
    ),
    ("mp-object-size", |it| it == CompleteMultipartUpload),
    ("if-match-last-modified-time if-match-size", |it| {
        it == DeleteObject
    }),
    ("max-parts object-attributes part-number-marker", |it| {
        it == GetObjectAttributes
    }),
    // No object is ever being restored.
    ("optional-object-attributes=RestoreStatus", |it| {
        matches!(it, ListObjects | ListObjectsV2 | ListObjectVersions)
    }),
    (
        "bucket-namespace=global bucket-object-lock-enabled object-ownership",
        |it| it == CreateBucket,
    ),
    ("transition-default-minimum-object-size", |it| {
        it == PutBucketLifecycle
    }),
    // Each of these waives a check that the gateway does not make.
    ("bucket-object-lock-token", |it| {
        it == PutObjectLockConfiguration
    }),
    ("confirm-remove-self-bucket-access", |it| {
        it == PutBucketPolicy
    }),
    ("skip-destination-validation", |it| {
        it == PutBucketNotification
    }),
];

/// Parameters, apart from the subresource that names the operation.
const PARAMETERS: &[Row] = &[
    // Some clients send these with any listing.
    ("delimiter encoding-type max-keys prefix", |it| {
        it.lists_keys() || matches!(it, ListBuckets | HeadBucket)
    }),
    // Ceph's permission not to sort, and MinIO's offer to spare its client a HEAD of each key.
    (
        "allow-unordered fetch-owner metadata",
        Operation::lists_keys,
    ),
    ("bucket-region continuation-token max-buckets", |it| {
        it == ListBuckets
    }),
    ("marker", |it| it == ListObjects),
    ("continuation-token start-after", |it| it == ListObjectsV2),
    ("key-marker version-id-marker", |it| {
        it == ListObjectVersions
    }),
    ("key-marker max-uploads upload-id-marker", |it| {
        it == ListMultipartUploads
    }),
    ("max-parts part-number-marker", |it| it == ListParts),
    (
        "response-cache-control response-content-disposition response-content-encoding \
         response-content-language response-content-type response-expires",
        |it| matches!(it, GetObject | HeadObject),
    ),
    ("partNumber", |it| {
        matches!(it, GetObject | HeadObject | UploadPart | UploadPartCopy)
    }),
    ("versionId", Operation::takes_version),
];

fn is_among(names: &str, name: &str, value: &str) -> bool {
    names.split(' ').any(|known| match known.split_once('=') {
        Some(pair) => pair == (name, value),
        None => known == name || known.ends_with('-') && name.starts_with(known),
    })
}

fn takes(table: &[Row], operation: Operation, name: &str, value: &str) -> bool {
    (table.iter()).any(|(names, takes)| takes(operation) && is_among(names, name, value))
}

/// Checks the headers, among which are the `x-amz-` parameters and fields by now.
pub(crate) fn check(operation: Operation, request: &Request) -> Result {
    for (name, value) in &request.headers {
        let is_supported = match name.as_str() {
            ENCRYPTION if operation.is_read() => {
                refuse!(InvalidArgument, "{ENCRYPTION} is only for writes")
            }
            "if-match" | "if-none-match" => match operation {
                PutObject | CopyObject | CompleteMultipartUpload => true,
                DeleteObject => name == "if-match",
                _ => operation.is_read(),
            },
            "if-unmodified-since" | "content-range" => operation.is_read(),
            "content-digest" | "repr-digest" => operation.is_read(),
            name => (name.strip_prefix("x-amz-"))
                .is_none_or(|name| takes(HEADERS, operation, name, value)),
        };
        if !is_supported {
            let operation = operation.name();
            refuse!(
                NotImplemented,
                "{operation} does not support the header {name}"
            );
        }
    }
    let class = request.header(storage_class::HEADER);
    class.map_or(Ok(()), storage_class::check)
}

/// Whether a header or parameter beside a form asks for something. Only the form's fields count,
/// since nothing signs the rest. Upload widgets send `x-amz-acl` with every request.
pub(crate) fn belongs_in_form(name: &str) -> bool {
    let name = name.strip_prefix("x-amz-");
    name.is_some_and(|name| name != "acl" && !is_among(ENVELOPE, name, ""))
}

/// The first parameter that `operation` does not take, or that none takes.
pub(crate) fn unknown_parameter(operation: Option<Operation>, request: &Request) -> Option<&str> {
    let has = |name| request.parameter(name).is_some();
    let is_signed =
        request.header("authorization").is_some() || has("X-Amz-Signature") || has("Signature");
    let is_known = |name: &str, value: &str| {
        let is_word = |byte: u8| byte.is_ascii_alphabetic() || byte == b'-';
        let is_like_subresource = value.is_empty() && name.bytes().all(is_word);
        crate::routes::is_subresource(name)
            // `x-amz-` is checked as a header. S3 leaves the rest of `x-` to its clients.
            || name.to_ascii_lowercase().starts_with("x-")
            || v2::PARAMETERS.contains(&name) && has("Signature")
            || operation.is_some_and(|operation| takes(PARAMETERS, operation, name, value))
            // Web pages append `?v=2` and the like to public links.
            || !is_signed && request.method.is_safe() && !is_like_subresource
    };
    let mut parameters = request.query.iter();
    let unknown = parameters.find(|(name, value)| !is_known(name, value));
    unknown.map(|(name, _)| name.as_str())
}
