//! [`Served`]: one request that has ended, and what it adds to a tenant's usage.

use std::net::IpAddr;
use std::time::Duration;

use hedgerow_protocol::{Amounts, Figure, RequestFacts};
use hyper::{Method, StatusCode, Uri};

use crate::Operation;

/// One request, once its response has ended.
#[derive(Debug)]
pub struct Served {
    /// What its handler has learned of it.
    pub facts: RequestFacts,
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    pub(crate) address: IpAddr,
    pub(crate) operation: Operation,
    /// `None` if the connection was closed without a response.
    pub(crate) status: Option<StatusCode>,
    pub(crate) duration: Duration,
    pub(crate) received_bytes: u64,
    pub(crate) sent_bytes: u64,
}

/// The kind of request that an operation of S3 or Swift is billed as.
fn kind_of(operation: &str) -> Figure {
    match operation {
        "GetObject" => Figure::Gets,
        "HeadObject" | "HeadBucket" | "HeadContainer" | "HeadAccount" => Figure::Heads,
        "PutObject"
        | "PostObject"
        | "CopyObject"
        | "CreateMultipartUpload"
        | "UploadPart"
        | "UploadPartCopy"
        | "CompleteMultipartUpload" => Figure::Puts,
        "GetContainer" | "GetAccount" => Figure::Lists,
        "DeleteObject" | "DeleteObjects" | "BulkDelete" | "AbortMultipartUpload" => Figure::Deletes,
        listing if listing.starts_with("List") => Figure::Lists,
        _ => Figure::Others,
    }
}

impl Served {
    /// Its operation and its client's address, if it has deleted a bucket or changed its settings.
    /// A creation is audited by itself, and clients repeat `PutContainer` before each upload.
    #[must_use]
    pub fn bucket_change(&self) -> Option<(&'static str, IpAddr)> {
        const OTHERS: [&str; 5] = [
            "CreateBucket",
            "PutContainer",
            "PostObject",
            "DeleteObjects",
            "BulkDelete",
        ];
        let is_change = self.facts.object.is_none()
            && self.facts.bucket.is_some()
            && !self.method.is_safe()
            && self.status.is_some_and(|status| status.is_success())
            && !OTHERS.contains(&self.operation.0);
        is_change.then(|| (self.operation.0, self.address.to_canonical()))
    }

    /// What it adds to the usage of [`RequestFacts::payer`]. Only the contents of objects count as
    /// bytes. An error counts only if it answers a permitted question, so that no stranger and no
    /// failure of the cluster raises a bill.
    #[must_use]
    pub fn amounts(&self) -> Amounts {
        let (mut amounts, operation) = (Amounts::default(), self.operation.0);
        let status = self.status.map_or(0, |status| status.as_u16());
        if !matches!(status, 200..400 | 404 | 412 | 416) {
            return amounts;
        }
        amounts[kind_of(operation)] = 1;
        match (status, operation) {
            (200..300, "GetObject") => amounts[Figure::Read] = self.sent_bytes,
            // Swift's PostObject only sets metadata, and has no body.
            (200..400, "PutObject" | "PostObject" | "UploadPart") => {
                amounts[Figure::Written] = self.facts.content_bytes.unwrap_or(self.received_bytes);
            }
            _ => {}
        }
        amounts
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A request with 100 bytes in its body, and 200 in its response's.
    pub(crate) fn served(operation: &'static str, status: u16) -> Served {
        Served {
            facts: RequestFacts::default(),
            method: Method::GET,
            uri: Uri::from_static("/photos/cat?X-Amz-Signature=5ec2e7"),
            address: [192, 0, 2, 1].into(),
            operation: Operation(operation),
            status: StatusCode::from_u16(status).ok(),
            duration: Duration::from_micros(1500),
            received_bytes: 100,
            sent_bytes: 200,
        }
    }

    #[test]
    fn only_contents_count_as_bytes_and_only_answers_as_requests() {
        use Figure::{Deletes, Gets, Lists, Others, Puts, Read, Written};
        let cases: [(_, _, &[_]); 11] = [
            ("GetObject", 206, &[(Gets, 1), (Read, 200)]),
            ("GetObject", 404, &[(Gets, 1)]),
            ("GetObject", 403, &[]),
            ("PutObject", 200, &[(Puts, 1), (Written, 100)]),
            ("PutObject", 412, &[(Puts, 1)]),
            ("PutObject", 503, &[]),
            ("PutObject", 0, &[]),
            ("CopyObject", 200, &[(Puts, 1)]),
            ("ListObjectsV2", 200, &[(Lists, 1)]),
            ("DeleteObjects", 200, &[(Deletes, 1)]),
            ("PutBucketPolicy", 204, &[(Others, 1)]),
        ];
        for (operation, status, counted) in cases {
            let mut expected = Amounts::default();
            (counted.iter()).for_each(|(figure, amount)| expected[*figure] = *amount);
            let found = served(operation, status).amounts();
            assert_eq!(found, expected, "{operation} {status}");
        }
    }
}
