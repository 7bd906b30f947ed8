//! CopyObject and UploadPartCopy. The bytes pass through the gateway in bounded memory.

use hedgerow_namespace::sse::{Sse, SseRequest};
use hedgerow_namespace::{Staged, Staging};
use hedgerow_protocol::{BODY_BYTES_MAX, ObjectError, ObjectRange, VersionChoice};
use s3s::dto::Range;

use super::conditions::{self, Outcome};
use super::content::Content;
use super::{attributes, encryption, multipart};
use crate::access::{Access, Action, Subject};
use crate::body::checksum::{self, Algorithm, Checksum, Hasher};
use crate::error::Result;
use crate::request::Request;
use crate::response::{self, Response, SetHeader as _};
use crate::text;
use crate::xml::Xml;

const SOURCE_VERSION: &str = "x-amz-copy-source-version-id";

/// What is copied.
struct Source {
    content: Content,
    version: Option<String>,
    /// Why the caller may not read its tags.
    tags_check: Result,
}

impl Source {
    /// Opens it as a read by the same caller would.
    async fn open(target: &Access<'_>, range: ObjectRange) -> Result<Self> {
        let named = target.request.copy_source()?;
        let expected = "x-amz-source-expected-bucket-owner";
        let access = Access::to(target.call, &named.bucket, expected).await?;
        let subject = Subject {
            key: &named.key,
            version: named.version,
            ..Subject::default()
        };
        let key = encryption::customer_key(target.request, encryption::SOURCE_CUSTOMER)?;
        let content = Content::open(&access, subject, range, key.as_ref()).await?;
        let head = &content.head;
        for condition in ["if-modified-since", "if-unmodified-since"] {
            let name = format!("x-amz-copy-source-{condition}");
            let date = target.request.header(&name);
            if date.is_some_and(|date| text::parse_http_date(date).is_none()) {
                refuse!(InvalidArgument, "{name} is not an HTTP date");
            }
        }
        if conditions::of_read(target.request, "x-amz-copy-source-", head) != Outcome::Proceed {
            return Err(ObjectError::PreconditionFailed.into());
        }
        if matches!(range, ObjectRange::Between(_, end) if end > head.size) {
            refuse!(InvalidRange, "the source has {} bytes", head.size);
        }
        if content.range.end - content.range.start > BODY_BYTES_MAX {
            refuse!(
                InvalidRequest,
                "a copy has at most {BODY_BYTES_MAX} bytes: copy it in parts"
            );
        }
        Ok(Self {
            version: attributes::version_of(&access, head),
            tags_check: access.check(
                Action::GetObjectTagging,
                subject.with_object(&head.attributes),
            ),
            content,
        })
    }

    fn size(&self) -> Option<u64> {
        Some(self.content.range.end - self.content.range.start)
    }
}

async fn stage(
    mut staging: Staging,
    mut content: Content,
    algorithm: Option<Algorithm>,
) -> Result<(Staged, Option<Checksum>)> {
    let mut hasher = algorithm.map(Hasher::new);
    while let Some(data) = content.next().await? {
        hasher.iter_mut().for_each(|hasher| hasher.update(&data));
        staging.write(&data).await?;
    }
    Ok((staging.finish().await?, hasher.map(Hasher::finish)))
}

fn replaces(request: &Request, directive: &str) -> Result<bool> {
    match request.header(directive) {
        None | Some("COPY") => Ok(false),
        Some("REPLACE") => Ok(true),
        Some(_) => refuse!(InvalidArgument, "{directive} must be COPY or REPLACE"),
    }
}

pub(super) async fn object(access: &Access<'_>) -> Result<Response> {
    let request = access.request;
    let new_metadata = replaces(request, "x-amz-metadata-directive")?;
    let new_tags = replaces(request, "x-amz-tagging-directive")?;
    let (named, algorithm) = (request.copy_source()?, Algorithm::requested(request)?);
    let is_itself = (&named.bucket, &named.key) == (&request.bucket, &request.key);
    let sse = encryption::requested(access)?;
    let encrypts =
        !matches!(sse, SseRequest::BucketDefault) || Sse::default_of(access.config()).is_some();
    let changes = new_metadata
        || new_tags
        || algorithm.is_some()
        || encrypts
        || request.header(crate::storage_class::HEADER).is_some();
    if is_itself && named.version == VersionChoice::Current && !changes {
        refuse!(
            InvalidRequest,
            "a copy onto itself must change the metadata, the storage class or the encryption"
        );
    }
    let source = Source::open(access, ObjectRange::All).await?;
    let size = source.size();
    let (old, mut new) = (
        &source.content.head.attributes,
        attributes::of_request(request)?,
    );
    if !new_metadata {
        new.headers.clone_from(&old.headers);
        new.metadata.clone_from(&old.metadata);
    }
    if !new_tags {
        new.tags.clone_from(&old.tags);
        if !old.tags.is_empty() {
            source.tags_check?;
        }
    }
    let mut new = attributes::protect(access, new).await?;
    let algorithm = algorithm.or(Checksum::of_object(old).map(|checksum| checksum.algorithm));
    let sse = match is_itself {
        true => access.bucket.sse_of_copy(old, sse),
        false => sse,
    };
    let staging = access.bucket.stage_object(&request.key, size, sse).await?;
    let (staged, checksum) = stage(staging, source.content, algorithm).await?;
    if let Some(checksum) = &checksum {
        new.notes
            .insert(checksum::NOTE.into(), checksum.to_string());
    }
    let precondition = conditions::of_write(access).await?;
    let head = access
        .bucket
        .put(&request.key, staged, new, precondition)
        .await?;
    let mut xml = Xml::new("CopyObjectResult");
    xml.text("LastModified", head.modified)
        .text("ETag", text::quoted(&head.etag));
    if let Some(checksum) = checksum {
        xml.text(&checksum.element(), &checksum.value)
            .text("ChecksumType", checksum.kind());
    }
    let mut response = response::xml(xml);
    response.set_optional(SOURCE_VERSION, source.version);
    attributes::set_written(access, &head, &mut response);
    Ok(response)
}

pub(super) async fn part(access: &Access<'_>) -> Result<Response> {
    let request = access.request;
    let (upload, number) = (access.upload().await?, multipart::part_number(request)?);
    let range = match request.header("x-amz-copy-source-range").map(Range::parse) {
        None => ObjectRange::All,
        Some(Ok(Range::Int {
            first,
            last: Some(last),
        })) => ObjectRange::Between(first, last.saturating_add(1)),
        Some(_) => refuse!(
            InvalidArgument,
            "x-amz-copy-source-range must be bytes=FIRST-LAST"
        ),
    };
    let source = Source::open(access, range).await?;
    let algorithm = multipart::Plan::of(&upload).map(|plan| plan.algorithm);
    let key = encryption::of_part(access, &upload)?;
    let staging = access
        .bucket
        .stage_part(&upload, source.size(), key.as_ref())
        .await?;
    let (staged, checksum) = stage(staging, source.content, algorithm).await?;
    let note = checksum
        .as_ref()
        .map(Checksum::to_string)
        .unwrap_or_default();
    let part = access
        .bucket
        .put_part((&request.key, upload.id), number, staged, note)
        .await?;
    let mut xml = Xml::new("CopyPartResult");
    xml.text("LastModified", part.modified)
        .text("ETag", text::quoted(&part.etag));
    if let Some(checksum) = checksum {
        xml.text(&checksum.element(), &checksum.value);
    }
    let mut response = response::xml(xml);
    response.set_optional(SOURCE_VERSION, source.version);
    encryption::label(access, &upload.attributes, &mut response);
    Ok(response)
}
