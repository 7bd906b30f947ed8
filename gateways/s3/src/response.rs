//! Builds responses.

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt as _};
use hedgerow_http::{Body, BodyError};
use http_body_util::{BodyExt as _, Empty, Full, StreamBody};
use hyper::StatusCode;
use hyper::body::Frame;
use hyper::header::HeaderValue;

use crate::xml::{DECLARATION, Xml};

pub(crate) type Response = hyper::Response<Body>;

pub(crate) fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Empty::new().map_err(|never| match never {}).boxed_unsync());
    *response.status_mut() = status;
    response
}

pub(crate) fn ok() -> Response {
    empty(StatusCode::OK)
}

pub(crate) fn no_content() -> Response {
    empty(StatusCode::NO_CONTENT)
}

pub(crate) fn text(content_type: &str, text: String) -> Response {
    let body = Full::new(Bytes::from(text)).map_err(|never| match never {});
    let mut response = Response::new(body.boxed_unsync());
    response.set("content-type", content_type);
    response
}

pub(crate) fn xml(xml: Xml) -> Response {
    document(&xml.finish())
}

/// With XML that has no declaration yet.
pub(crate) fn document(document: &str) -> Response {
    text("application/xml", [DECLARATION, document].concat())
}

pub(crate) fn stream(
    pieces: impl Stream<Item = Result<Bytes, BodyError>> + Send + 'static,
) -> Body {
    StreamBody::new(pieces.map_ok(Frame::data)).boxed_unsync()
}

pub(crate) trait SetHeader {
    /// Sets a header. A value with control characters, which no header can carry, is left out.
    fn set(&mut self, name: &'static str, value: impl ToString) -> &mut Self;

    fn set_optional(&mut self, name: &'static str, value: Option<impl ToString>) -> &mut Self {
        match value {
            Some(value) => self.set(name, value),
            None => self,
        }
    }
}

impl SetHeader for Response {
    fn set(&mut self, name: &'static str, value: impl ToString) -> &mut Self {
        if let Ok(value) = HeaderValue::from_bytes(value.to_string().as_bytes()) {
            self.headers_mut().insert(name, value);
        }
        self
    }
}
