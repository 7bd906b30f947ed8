//! The JSON that a destination receives, in the structure of Amazon S3's event messages.
//!
//! A message has one record, as Amazon's do: many receivers read only the first.

use std::net::IpAddr;

use bytes::Bytes;
use hedgerow_env::WallTime;
use hedgerow_protocol::Stamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;

use super::EventName;
use crate::format::records::EventRecord;

/// The principal and the source address of an expiry, as in Amazon's lifecycle events.
const SERVICE: &str = "s3.amazonaws.com";

/// What a form's field encodes, except slashes, and spaces, which become `+`.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'*')
    .remove(b'/')
    .remove(b' ');

/// A key as S3's messages have it: encoded like a form's field, but with its slashes.
fn url_encoded(key: &str) -> String {
    utf8_percent_encode(key, ENCODED)
        .to_string()
        .replace(' ', "+")
}

/// The message of the event with this stamp, in a bucket of `owner`.
pub(crate) fn message(
    (stamp, event): (Stamp, &EventRecord),
    (bucket, owner): (&str, &str),
    region: &str,
) -> Bytes {
    let mut object = json!({
        "key": url_encoded(&event.key),
        "sequencer": stamp.to_string().to_ascii_uppercase(),
    });
    if event.name.creates() {
        object["size"] = event.size.into();
        object["eTag"] = event.etag.as_str().into();
    }
    if let Some(version) = &event.version {
        object["versionId"] = version.as_str().into();
    }
    let is_expiry = matches!(event.name, EventName::Expired | EventName::ExpiredMarker);
    let principal = match event.origin.principal.as_str() {
        _ if is_expiry => SERVICE,
        "" => "anonymous",
        principal => principal,
    };
    // Receivers that validate events refuse any other source, which would block the key's events.
    let source = match event.origin.address.as_str() {
        _ if is_expiry => SERVICE,
        address if address.parse::<IpAddr>().is_ok() => address,
        _ => "0.0.0.0",
    };
    let record = json!({
        "eventVersion": if is_expiry { "2.3" } else { "2.1" },
        "eventSource": "aws:s3",
        "awsRegion": region,
        "eventTime": event.time.to_string(),
        "eventName": event.name.as_str(),
        "userIdentity": { "principalId": principal },
        "requestParameters": { "sourceIPAddress": source },
        "responseElements": { "x-amz-request-id": event.origin.request_id, "x-amz-id-2": "" },
        "s3": {
            "s3SchemaVersion": "1.0",
            "configurationId": event.rule,
            "bucket": {
                "name": bucket,
                "ownerIdentity": { "principalId": owner },
                "arn": format!("arn:aws:s3:::{bucket}"),
            },
            "object": object,
        },
    });
    let message = serde_json::to_vec(&json!({ "Records": [record] }));
    message.expect("strings and numbers").into()
}

/// S3's test message, which has no records.
#[must_use]
pub fn test_message(now: WallTime) -> Bytes {
    let message = json!({
        "Service": "Amazon S3",
        "Event": "s3:TestEvent",
        "Time": now.to_string(),
        "Bucket": "",
        "RequestId": "",
        "HostId": "",
    });
    message.to_string().into()
}
