//! Refuses headers that ask for what the gateway does not do, which it would otherwise ignore.

use crate::error::Result;
use crate::operations::encryption::{CUSTOMER, ENCRYPTION, KEY_ID, SOURCE_CUSTOMER};
use crate::request::Request;
use crate::routes::Operation;
use crate::storage_class;

/// Beginnings of header names.
const UNSUPPORTED: [&str; 8] = [
    "x-amz-bucket-namespace",
    "x-amz-copy-source-server-side-encryption",
    "x-amz-if-match-initiated-time",
    "x-amz-mfa",
    "x-amz-rename-source",
    "x-amz-server-side-encryption",
    "x-amz-website-redirect-location",
    "x-amz-write-offset-bytes",
];

pub(crate) fn check(operation: Operation, request: &Request) -> Result {
    let is_copy = matches!(operation, Operation::CopyObject | Operation::UploadPartCopy);
    for (name, value) in &request.headers {
        let is_supported = match name.as_str() {
            storage_class::HEADER => storage_class::check(value).map(|()| true)?,
            ENCRYPTION if request.method.is_safe() => {
                refuse!(InvalidArgument, "{ENCRYPTION} is only for writes")
            }
            ENCRYPTION | KEY_ID | "x-amz-server-side-encryption-bucket-key-enabled" => {
                operation.stores_bytes()
            }
            name if name.starts_with(CUSTOMER) => {
                operation.stores_bytes() || request.method.is_safe()
            }
            name if name.starts_with(SOURCE_CUSTOMER) => is_copy,
            "if-match" | "if-none-match" => match operation {
                Operation::PutObject
                | Operation::CopyObject
                | Operation::CompleteMultipartUpload => true,
                Operation::DeleteObject => name == "if-match",
                _ => request.method.is_safe(),
            },
            "if-unmodified-since" | "content-range" => request.method.is_safe(),
            "x-amz-if-match-size" | "x-amz-if-match-last-modified-time" => {
                operation == Operation::DeleteObject
            }
            "x-amz-copy-source" => is_copy,
            "x-amz-copy-source-range" => operation == Operation::UploadPartCopy,
            name => !UNSUPPORTED.iter().any(|start| name.starts_with(start)),
        };
        if !is_supported {
            let operation = operation.name();
            refuse!(
                NotImplemented,
                "{operation} does not support the header {name}"
            );
        }
    }
    Ok(())
}
