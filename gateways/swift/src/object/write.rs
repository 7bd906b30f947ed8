//! PUT and POST of an object.
//!
//! Invariant: a body is published only after its length and checksums are verified.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hedgerow_http::Body;
use hedgerow_iam::Action;
use hedgerow_namespace::sse::SseRequest;
use hedgerow_namespace::{Bucket, Staged, Staging};
use hedgerow_protocol::{
    Attributes, BODY_BYTES_MAX, ObjectError, ObjectHead, Precondition, VersionChoice, Versioning,
    WRITTEN_NOTE,
};
use http_body_util::BodyExt as _;
use hyper::StatusCode;

use super::manifest::{DYNAMIC_NOTE, MANIFEST_BYTES_MAX, STATIC_NOTE, Summary};
use super::{Place, attributes, conditions, large, versions};
use crate::auth::Level;
use crate::error::{Error, Result};
use crate::request::Request;
use crate::response::{self, Headers as _, Response};
use crate::session::Session;
use crate::text;

pub(super) async fn put(session: &Session, place: Place<'_>, mut body: Body) -> Result<Response> {
    let request = &session.request;
    let precondition = conditions::for_change(request)?;
    let writer = Writer::open(session, place, Attributes::default(), precondition).await?;
    if request.is_manifest("put") {
        let json = request.read_body(body, MANIFEST_BYTES_MAX).await?;
        check_content_md5(request, &text::md5_hex(&json))?;
        return writer.put_manifest(&json).await;
    }
    if request.header("x-static-large-object").is_some() {
        return Err(Error::bad_request(
            "X-Static-Large-Object is reserved: use multipart-manifest=put",
        ));
    }
    let mut staging = writer.stage(request.body_size()?).await?;
    while let Some(frame) = body.frame().await {
        let data = frame?.into_data().unwrap_or_default();
        check_size(staging.size() + data.len() as u64)?;
        staging.write(&data).await?;
    }
    writer.put(staging.finish().await?).await
}

/// Replaces an object's metadata, stored headers and expiry.
pub(super) async fn post(session: &Session, place: Place<'_>) -> Result<Response> {
    let bucket = place.open(session, Action::PutObject).await?;
    let (request, now) = (&session.request, session.env().cluster_time().latest);
    (session.check_manifest(place.tenant, request.header("x-object-manifest"))).await?;
    // Expiry removes a version for good, which a guest's DELETE cannot.
    let may_expire =
        bucket.config().versioning == Versioning::Off || session.level(place.tenant) == Level::Full;
    let edit = |head: &mut ObjectHead| {
        let etag = Summary::as_segment(head).etag;
        if conditions::evaluate(request, &etag, head.modified).is_some() {
            return Err(Error::precondition("the object fails a condition"));
        }
        let written = head.attributes.notes.entry(WRITTEN_NOTE.into());
        written.or_insert_with(|| head.modified.0.to_string());
        attributes::clear(&mut head.attributes);
        attributes::apply(&mut head.attributes, request, place.key, now)?;
        if head.attributes.expires.is_some() {
            session.check_may_expire(&bucket, place.key)?;
        }
        if !may_expire && head.attributes.expires.is_some() {
            return Err(Error::forbidden(
                "in a bucket with versioning, only the owner lets an object expire",
            ));
        }
        Ok(())
    };
    (bucket.update(place.key, VersionChoice::Current, true, edit)).await?;
    Ok(response::empty(StatusCode::ACCEPTED))
}

/// An object that is about to be written.
pub(super) struct Writer<'a> {
    session: &'a Session,
    place: Place<'a>,
    bucket: Bucket,
    attributes: Attributes,
    precondition: Precondition,
}

impl<'a> Writer<'a> {
    /// Authorizes the write, and adds what the request sets to `attributes`.
    pub(super) async fn open(
        session: &'a Session,
        place: Place<'a>,
        mut attributes: Attributes,
        precondition: Precondition,
    ) -> Result<Self> {
        let bucket = place.open(session, Action::PutObject).await?;
        let lock = bucket.config().documents.get("s3.lock");
        if lock.is_some_and(|lock| lock.contains("<DefaultRetention>")) {
            return Err(Error::forbidden(
                "the bucket has a default retention, so it is written through S3 only",
            ));
        }
        let now = session.env().cluster_time().latest;
        attributes::apply(&mut attributes, &session.request, place.key, now)?;
        let manifest = attributes.notes.get(DYNAMIC_NOTE).map(String::as_str);
        session.check_manifest(place.tenant, manifest).await?;
        if attributes.expires.is_some() {
            session.check_may_expire(&bucket, place.key)?;
        }
        Ok(Self {
            session,
            place,
            bucket,
            attributes,
            precondition,
        })
    }

    pub(super) async fn stage(&self, size: Option<u64>) -> Result<Staging> {
        self.stage_copy(size, &Attributes::default()).await
    }

    /// Swift cannot ask for encryption, so a copy keeps that of its `source`.
    pub(super) async fn stage_copy(
        &self,
        size: Option<u64>,
        source: &Attributes,
    ) -> Result<Staging> {
        check_size(size.unwrap_or(0))?;
        let sse = self.bucket.sse_of_copy(source, SseRequest::BucketDefault);
        Ok(self.bucket.stage_object(self.place.key, size, sse).await?)
    }

    pub(super) async fn put(self, body: Staged) -> Result<Response> {
        let (request, etag) = (&self.session.request, body.etag());
        check_etag(request, &etag)?;
        check_content_md5(request, &etag)?;
        self.publish(body, etag).await
    }

    /// Stores a static large object, given its manifest as a client sends it.
    pub(super) async fn put_manifest(mut self, json: &[u8]) -> Result<Response> {
        if self.attributes.notes.contains_key(DYNAMIC_NOTE) {
            return Err(attributes::both_manifests());
        }
        let large::Verified { json, summary } =
            large::verify(self.session, self.place, json).await?;
        check_etag(&self.session.request, &summary.etag)?;
        (self.attributes.notes).insert(STATIC_NOTE.into(), summary.note());
        let mut staging = self.stage(Some(json.len() as u64)).await?;
        staging.write(&json).await?;
        let body = staging.finish().await?;
        self.publish(body, format!("\"{}\"", summary.etag)).await
    }

    async fn publish(self, body: Staged, etag: String) -> Result<Response> {
        let put = (self.bucket).put(self.place.key, body, self.attributes, self.precondition);
        let head = put.await.map_err(|error| match error {
            // `If-Match` found no object.
            ObjectError::NoSuchKey => ObjectError::PreconditionFailed,
            error => error,
        })?;
        let mut response = response::empty(StatusCode::CREATED);
        response.set("etag", etag);
        response.set_modified(head.modified);
        if !head.is_null {
            response.set(versions::HEADER, head.stamp);
        }
        Ok(response)
    }
}

fn check_size(size: u64) -> Result<()> {
    if size > BODY_BYTES_MAX {
        return Err(Error::too_large(format!(
            "an object has at most {BODY_BYTES_MAX} bytes: upload a larger one in segments"
        )));
    }
    Ok(())
}

fn check_etag(request: &Request, actual: &str) -> Result<()> {
    match request.header("etag") {
        Some(given) if !text::unquote(given).eq_ignore_ascii_case(actual) => Err(mismatch("ETag")),
        _ => Ok(()),
    }
}

fn check_content_md5(request: &Request, actual: &str) -> Result<()> {
    match request
        .header("content-md5")
        .map(|md5| STANDARD.decode(md5))
    {
        None => Ok(()),
        Some(Ok(given)) if hex::encode(&given) == actual => Ok(()),
        Some(_) => Err(mismatch("Content-MD5")),
    }
}

fn mismatch(header: &str) -> Error {
    let message = format!("the content does not match the header {header}; nothing was stored");
    Error::new(StatusCode::UNPROCESSABLE_ENTITY, message)
}
