//! The files of the web UI, embedded in the binary.

use std::borrow::Cow;

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rust_embed::Embed;

use crate::problem::Problem;

#[derive(Embed)]
#[folder = "ui"]
#[allow_missing = true]
struct Ui;

pub(super) fn content_type(path: &str) -> &'static str {
    match path.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js" | "mjs") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("json") => "application/json",
        Some("svg") => "image/svg+xml",
        Some("png") => "image/png",
        _ => "text/plain; charset=utf-8",
    }
}

/// The file at `path`. A browser revalidates it at each load, so an upgrade shows at once.
pub(super) fn serve(path: &str, request: &HeaderMap) -> Response {
    let Some(file) = Ui::get(path) else {
        return not_found().into_response();
    };
    let tag = format!(
        "\"{}\"",
        URL_SAFE_NO_PAD.encode(file.metadata.sha256_hash())
    );
    let is_cached = request
        .get(header::IF_NONE_MATCH)
        .is_some_and(|known| *known == tag);
    let headers = [
        (header::CONTENT_TYPE, content_type(path)),
        (header::CACHE_CONTROL, "no-cache"),
        (header::ETAG, &tag),
    ];
    match is_cached {
        true => (StatusCode::NOT_MODIFIED, headers, Cow::default()),
        false => (StatusCode::OK, headers, file.data),
    }
    .into_response()
}

pub(super) fn not_found() -> Problem {
    let detail = "no such page: the web UI is at /, and the API is described at /api/docs";
    Problem::new(StatusCode::NOT_FOUND, "not_found", detail)
}
