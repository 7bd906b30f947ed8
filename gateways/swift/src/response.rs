//! Building responses. Invariant: text that cannot be a header is left out, never sent raw.

use bytes::Bytes;
use hedgerow_env::WallTime;
use hedgerow_http::Body;
use http_body_util::{BodyExt as _, Full};
use hyper::StatusCode;
use hyper::header::{HeaderName, HeaderValue};

use crate::text;

pub(crate) type Response = hyper::Response<Body>;

/// What Swift labels errors and responses without a body.
const HTML: &str = "text/html; charset=UTF-8";

pub(crate) fn empty(status: StatusCode) -> Response {
    with_body(status, HTML, Bytes::new())
}

pub(crate) fn with_body(status: StatusCode, media_type: &str, body: impl Into<Bytes>) -> Response {
    let body = body.into();
    let length = body.len();
    let mut response = Response::new(whole(body));
    *response.status_mut() = status;
    response.set("content-type", media_type);
    response.set("content-length", length);
    response
}

pub(crate) fn whole(body: Bytes) -> Body {
    let body = Full::new(body).map_err(|never| match never {});
    body.boxed_unsync()
}

pub(crate) fn failure(status: StatusCode, message: &str) -> Response {
    let lines: Vec<String> = message.lines().map(text::escape).collect();
    let mut response = with_body(status, HTML, lines.join("\n"));
    if status == StatusCode::SERVICE_UNAVAILABLE {
        response.set("retry-after", 1);
    }
    response
}

/// Setting headers from text.
pub(crate) trait Headers {
    fn set(&mut self, name: &str, value: impl ToString);

    fn set_modified(&mut self, time: WallTime) {
        let date = text::http_date(text::modified_second(time));
        self.set("last-modified", date);
    }
}

impl Headers for Response {
    fn set(&mut self, name: &str, value: impl ToString) {
        let name = HeaderName::from_bytes(name.as_bytes());
        let value = HeaderValue::from_bytes(value.to_string().as_bytes());
        if let (Ok(name), Ok(value)) = (name, value) {
            self.headers_mut().insert(name, value);
        }
    }
}
