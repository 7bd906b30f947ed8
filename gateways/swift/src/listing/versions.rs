//! The listing of a container's versions: by name, and the newest of each first.

use hedgerow_namespace::Bucket;
use hedgerow_protocol::{ListRange, ObjectHead, Stamp, VersionChoice};
use serde_json::json;

use super::{Entry, Format, Items, Page, Query};
use crate::error::{Error, Result};
use crate::object::versions::{self, MARKER_TYPE};
use crate::request::Request;
use crate::text;

fn entry_of(mut head: ObjectHead) -> Entry {
    if head.is_delete_marker {
        head.etag = text::md5_hex(b"");
        (head.attributes.headers).insert("content-type".into(), MARKER_TYPE.into());
    }
    let more = [
        ("version_id", json!(versions::id(head.stamp, head.is_null))),
        ("is_latest", json!(head.is_current)),
    ];
    let mut entry = Entry::object(head);
    entry.fields.extend(more);
    entry
}

impl Query {
    pub(crate) async fn versions(&self, bucket: &Bucket, request: &Request) -> Result<Items> {
        let format = Format::of_versions(request)?;
        let marker = request
            .parameter("version_marker")
            .filter(|id| !id.is_empty());
        let marker = marker.map(versions::parse).transpose()?;
        let name = request.parameter("marker").unwrap_or_default();
        if marker.is_some() && name.is_empty() {
            return Err(Error::bad_request("version_marker needs marker"));
        }
        // In reverse the marker ends the scan, within the versions of its name.
        let end = marker.filter(|_| self.is_reversed);
        let mut query = self.clone();
        query.before.extend(end.map(|_| '\0'));
        let is_end = |head: &ObjectHead| match end.filter(|_| head.key == name) {
            Some(VersionChoice::Exactly(stamp)) => head.stamp <= stamp,
            Some(_) => head.is_null,
            None => false,
        };
        let mut page = Page::new(&query, (format, "container"), bucket.store());
        let mut range = ListRange {
            prefix: self.prefix.clone(),
            delimiter: self.delimiter.clone(),
            after: self.after.clone(),
            after_version: marker.filter(|_| !self.is_reversed),
            limit: 0,
        };
        loop {
            range.limit = page.wanted();
            let listing = bucket.versions(range.clone()).await?;
            let heads = listing.entries.into_iter();
            let heads = heads.map(|head| (Some(head.stamp), is_end(&head), entry_of(head)));
            let prefixes = listing
                .prefixes
                .into_iter()
                .map(|name| (None, false, Entry::prefix(name)));
            let mut found: Vec<(Option<Stamp>, bool, Entry)> = heads.chain(prefixes).collect();
            found.sort_by(|left, right| left.2.name.cmp(&right.2.name));
            let is_last = !listing.is_truncated || found.is_empty();
            for (stamp, is_end, entry) in found {
                (range.after, range.after_version) =
                    (entry.name.clone(), stamp.map(VersionChoice::Exactly));
                if is_end || page.push(entry)?.is_break() {
                    return Ok(page.finish());
                }
            }
            if is_last {
                return Ok(page.finish());
            }
        }
    }
}
