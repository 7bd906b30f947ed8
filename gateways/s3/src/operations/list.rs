//! The listings of objects, versions and uploads.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hedgerow_protocol::{
    Attributes, LISTED_MAX, ListRange, Listing, ObjectHead, Stamp, VersionChoice,
};

use super::{content, multipart};
use crate::access::Access;
use crate::access::acl::Account;
use crate::body::checksum::Checksum;
use crate::error::Result;
use crate::response::{self, Response};
use crate::routes::Operation;
use crate::text;
use crate::xml::Xml;

/// What all listings are asked, and how they write it.
struct Query<'a> {
    access: &'a Access<'a>,
    bucket_owner: Account,
    range: ListRange,
    is_encoded: bool,
}

impl<'a> Query<'a> {
    fn new(access: &'a Access<'a>, limit: &str, after: Option<&str>) -> Result<Self> {
        let request = access.request;
        let parameter = |name| request.parameter(name).unwrap_or_default().to_owned();
        let limit = request.parsed_parameter(limit)?.unwrap_or(LISTED_MAX);
        Ok(Self {
            access,
            bucket_owner: access.owner(),
            range: ListRange {
                prefix: parameter("prefix"),
                delimiter: parameter("delimiter"),
                after: after.unwrap_or_default().into(),
                after_version: None,
                limit: limit.min(LISTED_MAX),
            },
            is_encoded: match request.parameter("encoding-type") {
                None | Some("") => false,
                Some("url") => true,
                Some(_) => refuse!(InvalidArgument, "encoding-type must be url"),
            },
        })
    }

    fn encode(&self, key: &str) -> String {
        match self.is_encoded {
            true => text::percent_encode(key),
            false => key.into(),
        }
    }

    /// Writes the question, and the common prefixes of the answer.
    fn write<T>(&self, limit: &str, page: &Listing<T>, xml: &mut Xml) {
        let delimiter = Some(&self.range.delimiter).filter(|delimiter| !delimiter.is_empty());
        xml.text("Prefix", self.encode(&self.range.prefix))
            .optional(
                "Delimiter",
                delimiter.map(|delimiter| self.encode(delimiter)),
            )
            .text(limit, self.range.limit)
            .optional("EncodingType", self.is_encoded.then_some("url"))
            .text("IsTruncated", page.is_truncated);
        for prefix in &page.prefixes {
            xml.element("CommonPrefixes", |xml| {
                _ = xml.text("Prefix", self.encode(prefix))
            });
        }
    }

    fn owner(&self, object: &Attributes) -> Result<Account> {
        Ok(self
            .access
            .acl_of(object)?
            .owner_account(&self.bucket_owner))
    }

    fn write_object(&self, head: &ObjectHead, owner: Option<&Account>, xml: &mut Xml) {
        xml.text("Key", self.encode(&head.key))
            .text("LastModified", head.modified);
        if !head.is_delete_marker {
            xml.text("ETag", text::quoted(&head.etag))
                .text("Size", head.size)
                .text("StorageClass", crate::storage_class::of(&head.attributes));
        }
        if let Some(checksum) = Checksum::of_object(&head.attributes) {
            xml.text("ChecksumAlgorithm", checksum.algorithm.name())
                .text("ChecksumType", checksum.kind());
        }
        if let Some(owner) = owner {
            xml.element("Owner", |xml| owner.write(xml));
        }
    }
}

/// Where the next page begins: after the last entry or the last common prefix, whichever is later.
fn next<'a, T>(
    page: &'a Listing<T>,
    name: impl Fn(&'a T) -> (&'a str, Stamp),
) -> Option<(&'a str, Option<Stamp>)> {
    let entry = page
        .entries
        .last()
        .map(name)
        .map(|(key, id)| (key, Some(id)));
    let prefix = page.prefixes.last().map(|prefix| (prefix.as_str(), None));
    entry.max(prefix).filter(|_| page.is_truncated)
}

fn key_of_token(token: &str) -> Result<String> {
    let key = BASE64_URL_SAFE_NO_PAD.decode(token).ok();
    let key = key.and_then(|bytes| String::from_utf8(bytes).ok());
    key.ok_or_else(|| error!(InvalidArgument, "the continuation token is invalid"))
}

pub(super) async fn objects(access: &Access<'_>) -> Result<Response> {
    let request = access.request;
    let is_second = access.call.operation == Operation::ListObjectsV2;
    if is_second && request.parameter("list-type") != Some("2") {
        refuse!(InvalidArgument, "list-type must be 2");
    }
    let start = request.parameter(if is_second { "start-after" } else { "marker" });
    let token = request
        .parameter("continuation-token")
        .filter(|_| is_second);
    let resumed = token
        .filter(|token| !token.is_empty())
        .map(key_of_token)
        .transpose()?;
    let query = Query::new(access, "max-keys", resumed.as_deref().or(start))?;
    let mut page = access.bucket.list(query.range.clone()).await?;
    content::resolve_all(access, &mut page.entries).await;
    let next = next(&page, |head| (&head.key, head.stamp)).map(|(key, _)| key);
    let mut xml = Xml::new("ListBucketResult");
    xml.text("Name", access.name());
    if is_second {
        let next = next.map(|key| BASE64_URL_SAFE_NO_PAD.encode(key));
        xml.text("KeyCount", page.entries.len() + page.prefixes.len())
            .optional("StartAfter", start.map(|key| query.encode(key)))
            .optional("ContinuationToken", token)
            .optional("NextContinuationToken", next);
    } else {
        xml.text("Marker", query.encode(&query.range.after))
            .optional("NextMarker", next.map(|key| query.encode(key)));
    }
    query.write("MaxKeys", &page, &mut xml);
    let with_owner = !is_second || request.parameter("fetch-owner") == Some("true");
    for head in &page.entries {
        let owner = with_owner
            .then(|| query.owner(&head.attributes))
            .transpose()?;
        xml.element("Contents", |xml| {
            query.write_object(head, owner.as_ref(), xml)
        });
    }
    Ok(response::xml(xml))
}

pub(super) async fn versions(access: &Access<'_>) -> Result<Response> {
    let request = access.request;
    let mut query = Query::new(access, "max-keys", request.parameter("key-marker"))?;
    let marker = request.parameter("version-id-marker").unwrap_or_default();
    if !marker.is_empty() {
        if query.range.after.is_empty() {
            refuse!(InvalidArgument, "version-id-marker needs key-marker");
        }
        query.range.after_version = Some(text::parse_version(Some(marker))?);
    }
    let mut page = access.bucket.versions(query.range.clone()).await?;
    content::resolve_all(access, &mut page.entries).await;
    // Also a null version is named by its stamp, which keeps its place when the version is deleted.
    let (next_key, next_version) = next(&page, |head| (&head.key, head.stamp)).unzip();
    let mut xml = Xml::new("ListVersionsResult");
    xml.text("Name", access.name())
        .text("KeyMarker", query.encode(&query.range.after))
        .text("VersionIdMarker", marker)
        .optional("NextKeyMarker", next_key.map(|key| query.encode(key)))
        .optional("NextVersionIdMarker", next_version.flatten());
    query.write("MaxKeys", &page, &mut xml);
    for head in &page.entries {
        let owner = query.owner(&head.attributes)?;
        let tag = if head.is_delete_marker {
            "DeleteMarker"
        } else {
            "Version"
        };
        xml.element(tag, |xml| {
            query.write_object(head, Some(&owner), xml);
            xml.text("VersionId", head.stamp.version_id(head.is_null))
                .text("IsLatest", head.is_current);
        });
    }
    Ok(response::xml(xml))
}

pub(super) async fn uploads(access: &Access<'_>) -> Result<Response> {
    let request = access.request;
    let mut query = Query::new(access, "max-uploads", request.parameter("key-marker"))?;
    let marker = request.parameter("upload-id-marker").unwrap_or_default();
    if !marker.is_empty() && !query.range.after.is_empty() {
        let Some(id) = Stamp::parse(marker) else {
            refuse!(InvalidArgument, "{marker:?} is not an upload id");
        };
        query.range.after_version = Some(VersionChoice::Exactly(id));
    }
    let page = access.bucket.uploads(query.range.clone()).await?;
    let (next_key, next_upload) = next(&page, |upload| (&upload.key, upload.id)).unzip();
    let mut xml = Xml::new("ListMultipartUploadsResult");
    xml.text("Bucket", access.name())
        .text("KeyMarker", query.encode(&query.range.after))
        .text("UploadIdMarker", marker)
        .optional("NextKeyMarker", next_key.map(|key| query.encode(key)))
        .optional("NextUploadIdMarker", next_upload.flatten());
    query.write("MaxUploads", &page, &mut xml);
    for upload in &page.entries {
        let owner = query.owner(&upload.attributes)?;
        xml.element("Upload", |xml| {
            xml.text("Key", query.encode(&upload.key))
                .text("Initiated", upload.begun);
            multipart::write_upload(upload, &owner, xml);
        });
    }
    Ok(response::xml(xml))
}
