//! STS's `GetCallerIdentity`, with which OpenTofu and other tools check their keys before they use S3.
//!
//! It names no account. With one, OpenTofu would send a bucket's tags to S3 Control, at a host name
//! of that account.

use hedgerow_http::Body;
use hedgerow_namespace::ObjectStore;
use http_body_util::{BodyExt as _, Limited};
use hyper::{Method, Uri};
use sha2::{Digest as _, Sha256};

use crate::error::Result;
use crate::request::Request;
use crate::response::{self, Response};
use crate::signature;
use crate::xml::Xml;

pub(crate) const OPERATION: &str = "GetCallerIdentity";
/// Its form has 43.
const BODY_BYTES_MAX: usize = 4096;

/// Whether a request is signed for STS.
pub(crate) fn is_meant(request: &Request) -> bool {
    let signature = request.header("authorization").unwrap_or_default();
    request.method == Method::POST
        && request.bucket.is_empty()
        && signature.contains("/sts/aws4_request")
}

/// STS wraps its errors in one more element than S3.
pub(crate) async fn serve(
    store: &ObjectStore,
    request: Request,
    uri: &Uri,
    body: Body,
) -> Response {
    identify(store, request, uri, body)
        .await
        .unwrap_or_else(|error| {
            let mut xml = Xml::without_namespace("ErrorResponse");
            xml.element("Error", |xml| {
                xml.text("Code", error.code.as_str())
                    .text("Message", &error.message);
            });
            let mut response = response::xml(xml);
            *response.status_mut() = error.status;
            response
        })
}

async fn identify(
    store: &ObjectStore,
    mut request: Request,
    uri: &Uri,
    body: Body,
) -> Result<Response> {
    let Ok(form) = Limited::new(body, BODY_BYTES_MAX)
        .collect()
        .await
        .map(|it| it.to_bytes())
    else {
        refuse!(
            InvalidRequest,
            "the form is cut off, or longer than {BODY_BYTES_MAX} bytes"
        );
    };
    // Only S3 has this header. Other services sign the same hash.
    request.headers.insert(
        "x-amz-content-sha256".into(),
        hex::encode(Sha256::digest(&form)),
    );
    let key = signature::authenticate_for("sts", store, &request, uri)
        .await?
        .key;
    let mut fields = form.split(|byte| *byte == b'&');
    if !fields.any(|field| field.strip_prefix(b"Action=") == Some(OPERATION.as_bytes())) {
        refuse!(NotImplemented, "of STS only {OPERATION} is supported");
    }
    let mut xml = Xml::without_namespace("GetCallerIdentityResponse");
    xml.element("GetCallerIdentityResult", |result| {
        result
            .text("Arn", format!("arn:aws:iam:::user/{}", key.view.name))
            .text("UserId", &key.view.id)
            .text("Account", "");
    });
    Ok(response::xml(xml))
}
