//! [`ImportSource`]: reads a bucket at any S3 service. It never writes there.
//!
//! Invariant: each piece of an object is of the version that was listed, and has the asked length.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hedgerow_env::{Env, WallTime};
use hedgerow_protocol::{Attributes, BODY_BYTES_MAX, IMPORT_DESCRIPTION, ObjectRetention};
use hyper::{HeaderMap, Method, StatusCode};
use serde::Deserialize;

use super::Stop;
use super::listing::{self, Cursor, Listed};
use super::plan::part_count;
use crate::store::{Answer, Read, S3};
use crate::target::Place;
use crate::{BackupError, IN_FLIGHT, Result, Target};

/// The headers that an object keeps.
const HEADERS: [&str; 6] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
];

/// A setting of a bucket that an import saves as a file, and does not apply.
pub(super) struct Setting {
    /// Its subresource, and the stem of its file.
    pub(super) name: &'static str,
    /// An answer has this text unless the bucket has nothing to save.
    mark: &'static str,
}

/// Some services answer a subresource that they do not know with a listing, which has no mark.
pub(super) const SETTINGS: [Setting; 12] = [
    Setting::new("acl", "<Grant>"),
    Setting::new("policy", "\"Statement\""),
    Setting::new("publicAccessBlock", "PublicAcls>"),
    Setting::new("ownershipControls", "<ObjectOwnership>"),
    Setting::new("lifecycle", "<Rule>"),
    Setting::new("notification", "<Event>"),
    Setting::new("object-lock", "<ObjectLockEnabled>Enabled"),
    Setting::new("encryption", "<SSEAlgorithm>"),
    Setting::new("cors", "<CORSRule>"),
    Setting::new("tagging", "<Tag>"),
    Setting::new("website", "<WebsiteConfiguration"),
    Setting::new("replication", "<Rule>"),
];

impl Setting {
    const fn new(name: &'static str, mark: &'static str) -> Self {
        Self { name, mark }
    }
}

/// A bucket, or a prefix in one, at an S3 service.
pub struct ImportSource {
    s3: S3,
}

/// What the first answer for a version says of it.
pub(super) struct Described {
    pub(super) attributes: Attributes,
    pub(super) is_encrypted: bool,
    /// Its entity tag is made of MD5s.
    pub(super) has_digest: bool,
    pub(super) has_tags: bool,
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    std::str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

fn gone(answer: &Answer) -> Stop {
    let status = answer.status;
    Stop::Gone(format!("the source lists it, but answers {status}"))
}

/// An ACL that grants something to somebody but the owner, or why the service does not tell.
pub(super) type SharedAcl = std::result::Result<Option<String>, String>;

/// Header bytes that are not UTF-8 are ISO 8859-1.
fn value_of(bytes: &[u8]) -> String {
    let latin = || bytes.iter().copied().map(char::from).collect();
    std::str::from_utf8(bytes).map_or_else(|_| latin(), Into::into)
}

impl Described {
    pub(super) fn of(headers: &HeaderMap, now: WallTime) -> std::result::Result<Self, Stop> {
        let mut attributes = Attributes::default();
        for (name, value) in headers {
            let (name, value) = (name.as_str(), value_of(value.as_bytes()));
            match name.strip_prefix("x-amz-meta-") {
                Some(name) => attributes.metadata.insert(name.into(), value),
                None if HEADERS.contains(&name) => attributes.headers.insert(name.into(), value),
                None => None,
            };
        }
        if let Some(until) = text(headers, "x-amz-object-lock-retain-until-date") {
            let unreadable = |_| Stop::Key(format!("its retention ends at {until:?}"));
            let until = hedgerow_admin::parse_time("", until).map_err(unreadable)?;
            let is_compliance = text(headers, "x-amz-object-lock-mode") == Some("COMPLIANCE");
            attributes.retention = (until > now).then_some(ObjectRetention {
                until,
                is_compliance,
            });
        }
        let is_held = text(headers, "x-amz-object-lock-legal-hold") == Some("ON");
        attributes.legal_hold = is_held.then_some(true);
        let encryption = text(headers, "x-amz-server-side-encryption");
        Ok(Self {
            attributes,
            is_encrypted: encryption.is_some(),
            has_digest: encryption.is_none_or(|mode| mode == "AES256"),
            has_tags: text(headers, "x-amz-tagging-count").is_some_and(|count| count != "0"),
        })
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Tagging {
    tag_set: TagSet,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TagSet {
    #[serde(default)]
    tag: Vec<Tag>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Tag {
    key: String,
    #[serde(default)]
    value: String,
}

impl ImportSource {
    /// Nothing is read yet.
    ///
    /// # Errors
    /// `target` is a directory.
    pub fn new(env: Env, target: &Target) -> Result<Self> {
        match &target.0 {
            Place::Bucket(bucket) => Ok(Self {
                s3: S3::new(env, (**bucket).clone()),
            }),
            Place::Directory(_) => Err(BackupError::invalid(
                "write the source as s3://BUCKET or s3://BUCKET/PREFIX",
            )),
        }
    }

    /// The description of the bucket that it is imported into, by which a repeat knows that bucket.
    #[must_use]
    pub fn description(&self) -> String {
        let bucket = self.s3.bucket();
        format!(
            "{IMPORT_DESCRIPTION}{bucket} at {}",
            bucket.endpoint.authority()
        )
    }

    async fn of_bucket(&self, query: &[(&str, &str)]) -> Result<Answer> {
        let read = Read {
            method: Method::GET,
            key: None,
            query,
            headers: Vec::new(),
        };
        self.s3.read(&read).await
    }

    fn refusal(&self, what: &str, answer: &Answer) -> BackupError {
        let (bucket, cause) = (self.s3.bucket(), answer.explained());
        let cause = cause.replace("create the bucket first", "check the source's name");
        BackupError::Store(format!("cannot read {what} of {bucket}: {cause}"))
    }

    /// Whether it has ever had versioning.
    pub(super) async fn has_versions(&self) -> Result<bool> {
        let answer = self.of_bucket(&[("versioning", "")]).await?;
        match answer.status {
            StatusCode::OK => Ok(["<Status>Enabled", "<Status>Suspended"]
                .iter()
                .any(|it| answer.has(it))),
            StatusCode::NOT_IMPLEMENTED => Ok(false),
            _ => Err(self.refusal("the versioning", &answer)),
        }
    }

    /// `Err` within says why the service does not tell.
    pub(super) async fn setting(
        &self,
        setting: &Setting,
    ) -> Result<std::result::Result<Option<Bytes>, String>> {
        let answer = self.of_bucket(&[(setting.name, "")]).await?;
        Ok(match answer.status.as_u16() {
            200 => Ok(answer.has(setting.mark).then_some(answer.body)),
            204 | 400 | 404 | 405 | 501 => Ok(None),
            _ => Err(answer.explained()),
        })
    }

    pub(super) async fn page(
        &self,
        has_versions: bool,
        cursor: &Cursor,
    ) -> Result<(Vec<Listed>, Option<Cursor>)> {
        let prefix = ("prefix", self.s3.bucket().prefix.as_str());
        self.page_with(has_versions, cursor, &[prefix]).await
    }

    /// The entries of one key, newest first, from pages of `limit`.
    pub(super) async fn history(
        &self,
        has_versions: bool,
        key: &str,
        limit: u32,
    ) -> Result<Vec<Listed>> {
        let (mut next, mut entries, limit) = (Some(Cursor::new()), Vec::new(), limit.to_string());
        while let Some(cursor) = next {
            let query = [("prefix", key), ("max-keys", limit.as_str())];
            let mut page;
            (page, next) = self.page_with(has_versions, &cursor, &query).await?;
            // A key comes before all that begin with it.
            next = next.filter(|_| page.iter().all(|it| it.key == key));
            page.retain(|it| it.key == key);
            listing::continue_with(&mut entries, page);
        }
        Ok(entries)
    }

    async fn page_with(
        &self,
        has_versions: bool,
        cursor: &Cursor,
        more: &[(&str, &str)],
    ) -> Result<(Vec<Listed>, Option<Cursor>)> {
        let kind = if has_versions {
            ("versions", "")
        } else {
            ("list-type", "2")
        };
        let mut query = [&[("encoding-type", "url"), kind], more].concat();
        query.extend(cursor.iter().map(|(name, value)| (*name, value.as_str())));
        let answer = self.of_bucket(&query).await?;
        if answer.status != StatusCode::OK {
            return Err(self.refusal("the list", &answer));
        }
        let wrong = |why| BackupError::Store(format!("the source's list is malformed: {why}"));
        match listing::parse(&answer.body).map_err(wrong)? {
            (_, Some(next)) if next == *cursor => Err(wrong("it does not end".into())),
            page => Ok(page),
        }
    }

    async fn of_version(
        &self,
        method: Method,
        entry: &Listed,
        more: Option<(&str, &str)>,
        headers: Vec<(&'static str, String)>,
    ) -> Result<Answer> {
        let version = entry.version_id.as_deref().map(|id| ("versionId", id));
        let read = Read {
            method,
            key: Some(&entry.key),
            query: &Vec::from_iter(version.into_iter().chain(more)),
            headers,
        };
        self.s3.read(&read).await
    }

    /// The bytes of `range`, which is empty only for an empty object.
    pub(super) async fn piece(
        &self,
        entry: &Listed,
        range: Range<u64>,
    ) -> std::result::Result<Answer, Stop> {
        let is_part = range != (0..entry.size);
        let wanted = is_part.then(|| ("range", format!("bytes={}-{}", range.start, range.end - 1)));
        let headers = Vec::from_iter(wanted);
        let answer = self.of_version(Method::GET, entry, None, headers).await?;
        let etag = text(&answer.headers, "etag").map(|it| it.trim_matches('"'));
        match answer.status.as_u16() {
            404 | 416 => Err(gone(&answer)),
            // The object has no other parameter that could be wrong.
            400 if answer.has("ncrypt") || answer.has("ustomer") => Err(Stop::Version(
                "it is encrypted with a client's own key".into(),
            )),
            200 | 206 if etag.is_some_and(|etag| etag != entry.etag) => Err(Stop::Gone(
                "the source sends it with another entity tag than it lists".into(),
            )),
            200 | 206 if answer.body.len() as u64 == range.end - range.start => Ok(answer),
            200 | 206 => Err(Stop::Key(
                "the source sent another length than it lists".into(),
            )),
            _ => Err(Stop::Key(answer.explained())),
        }
    }

    pub(super) async fn tags(
        &self,
        entry: &Listed,
    ) -> std::result::Result<BTreeMap<String, String>, Stop> {
        let tagging = Some(("tagging", ""));
        let answer = (self.of_version(Method::GET, entry, tagging, Vec::new())).await?;
        let unreadable = |why: String| Stop::Key(format!("its tags cannot be read: {why}"));
        match answer.status {
            StatusCode::OK => {}
            StatusCode::NOT_FOUND => return Err(gone(&answer)),
            _ => return Err(unreadable(answer.explained())),
        }
        let tagging: Tagging = (quick_xml::de::from_reader(&answer.body[..]))
            .map_err(|error| unreadable(error.to_string()))?;
        let tags = tagging.tag_set.tag.into_iter();
        Ok(tags.map(|tag| (tag.key, tag.value)).collect())
    }

    pub(super) async fn shared_acl(&self, entry: &Listed) -> Result<SharedAcl> {
        let answer = (self.of_version(Method::GET, entry, Some(("acl", "")), Vec::new())).await?;
        let xml = String::from_utf8_lossy(&answer.body);
        Ok(match answer.status.as_u16() {
            200 if xml.contains("<AccessControlPolicy") => {
                let owner = crate::store::element(&xml, "Owner");
                let owner = owner.and_then(|owner| crate::store::element(owner, "ID"));
                let mut grants = crate::store::elements(&xml, "Grant").into_iter();
                // MinIO grants everything to a user without an id.
                let is_shared = grants.any(|grant| {
                    let of = |name| crate::store::element(grant, name).filter(|it| !it.is_empty());
                    of("URI").or(of("EmailAddress")).is_some()
                        || of("ID").is_some_and(|id| Some(id) != owner)
                });
                Ok(is_shared.then(|| xml.to_string()))
            }
            200 | 400 | 404 | 405 | 501 => Ok(None),
            _ => Err(answer.explained()),
        })
    }

    /// The sizes of its parts, if it has some and the service tells them.
    pub(super) async fn parts(&self, entry: &Listed) -> Result<Option<Vec<u64>>> {
        let Some(count) = part_count(&entry.etag).filter(|_| entry.size > 0) else {
            return Ok(None);
        };
        let size_of = |number: u32| async move {
            let number = number.to_string();
            let part = Some(("partNumber", number.as_str()));
            let answer = (self.of_version(Method::HEAD, entry, part, Vec::new())).await?;
            let told = text(&answer.headers, "x-amz-mp-parts-count");
            let size = text(&answer.headers, "content-length").and_then(|it| it.parse().ok());
            let is_part = answer.status.is_success() && told == Some(&count.to_string());
            Ok::<Option<u64>, BackupError>(size.filter(|it| is_part && *it <= BODY_BYTES_MAX))
        };
        let Some(first) = size_of(1).await? else {
            return Ok(None);
        };
        let later = stream::iter(2..=count).map(size_of).buffered(IN_FLIGHT);
        let later: Vec<Option<u64>> = later.boxed().try_collect().await?;
        let sizes: Option<Vec<u64>> = [Some(first)].into_iter().chain(later).collect();
        Ok(sizes.filter(|sizes| sizes.iter().sum::<u64>() == entry.size))
    }

    /// Whether the service says that `key` has no current object.
    pub(super) async fn lacks(&self, key: &str) -> Result<bool> {
        let entry = Listed::of_key(key);
        let answer = (self.of_version(Method::HEAD, &entry, None, Vec::new())).await?;
        Ok(answer.status == StatusCode::NOT_FOUND)
    }
}
