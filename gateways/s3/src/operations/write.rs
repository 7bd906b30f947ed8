//! PutObject, and what a form's upload shares with it.

use hedgerow_protocol::ObjectHead;

use super::{attributes, conditions, encryption};
use crate::access::Access;
use crate::body::Payload;
use crate::body::checksum::{self, Algorithm, Checksum};
use crate::error::Result;
use crate::request::Request;
use crate::response::{self, Response, SetHeader as _};
use crate::text;

pub(super) async fn put(access: &Access<'_>, body: Payload) -> Result<Response> {
    check_length(access.request)?;
    let head = publish(access, body).await?;
    Ok(describe(access, &head, response::ok()))
}

/// HTTP takes a request without a length to be empty, which is seldom what its sender meant.
pub(super) fn check_length(request: &Request) -> Result {
    if request
        .header("content-length")
        .or(request.header("transfer-encoding"))
        .is_none()
    {
        refuse!(MissingContentLength, "Content-Length is missing");
    }
    Ok(())
}

/// Makes a body the newest version of the request's key, once all of it is verified.
pub(super) async fn publish(access: &Access<'_>, mut body: Payload) -> Result<ObjectHead> {
    let request = access.request;
    let mut new = attributes::protect(access, attributes::of_request(request)?).await?;
    body.compute(Algorithm::requested(request)?);
    let staging = (access.bucket).stage_object(
        &request.key,
        body.announced()?,
        encryption::requested(access)?,
    );
    let (staged, checksums) = body.stage(staging.await?).await?;
    if let Some(checksum) = checksums.first() {
        new.notes
            .insert(checksum::NOTE.into(), checksum.to_string());
    }
    let precondition = conditions::of_write(access).await?;
    Ok(access
        .bucket
        .put(&request.key, staged, new, precondition)
        .await?)
}

pub(super) fn describe(access: &Access<'_>, head: &ObjectHead, mut response: Response) -> Response {
    response.set("etag", text::quoted(&head.etag));
    attributes::set_written(access, head, &mut response);
    if let Some(checksum) = Checksum::of_object(&head.attributes) {
        attributes::set_checksum(&checksum, checksum.kind(), &mut response);
    }
    response
}
