//! The server's routes, and how an [`Answer`] becomes a response.
//!
//! `/` lists runs, `/runs.json` is the same as data, `/runs/<test>/<time>/` is a run's page, and
//! every file of the store is readable below `/runs/`.
//!
//! Invariants: only GET and HEAD are served; a server on loopback answers only requests addressed
//! to loopback; at most [`CHUNK_BYTES`] of a file are read at a time.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use futures_util::stream;
use hedgerow_env::Env;

use super::names::{self, BadPath};
use super::site::{self, Answer};
use crate::report::files::OpenFile;

/// Bytes of a file that are read at a time.
const CHUNK_BYTES: u64 = 1 << 20;

/// Sent with every response, so that a browser neither caches, sniffs nor frames it.
const COMMON_HEADERS: [(HeaderName, &str); 4] = [
    (header::CACHE_CONTROL, "no-cache"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::X_FRAME_OPTIONS, "DENY"),
];

/// What every handler needs.
pub(super) struct Site {
    pub(super) env: Env,
    pub(super) store: PathBuf,
    pub(super) loopback_only: bool,
}

type Shared = State<Arc<Site>>;

pub(super) fn router(site: Site) -> Router {
    let site = Arc::new(site);
    let home = |State(site): Shared| async move { site.respond(Answer::Moved("/".to_owned())) };
    Router::new()
        .route("/", get(|State(site): Shared| site.read(site::index)))
        .route(
            "/runs.json",
            get(|State(site): Shared| site.read(site::runs)),
        )
        .route("/runs", get(home))
        .route("/runs/", get(home))
        .route("/runs/{*path}", get(file))
        .fallback(get(|State(site): Shared| async move {
            site.respond(site::not_found())
        }))
        .layer(middleware::from_fn_with_state(Arc::clone(&site), guard))
        .with_state(site)
}

async fn file(State(site): Shared, uri: Uri) -> Response {
    let directory = uri.path().ends_with('/');
    match names::segments(uri.path()) {
        // The first segment is `runs`.
        Ok(segments) => {
            let find = move |store: &Path| site::file(store, &segments[1..], directory);
            site.read(find).await
        }
        Err(BadPath::Outside) => site.respond(site::not_found()),
        Err(BadPath::Malformed) => {
            site.respond(site::problem(400, "the path is not percent-encoded UTF-8"))
        }
    }
}

/// Checks whom a request is addressed to, and adds [`COMMON_HEADERS`] to the response.
async fn guard(State(site): Shared, request: Request, next: Next) -> Response {
    let mut response = match site.refusal(&request) {
        Some(refusal) => site.respond(refusal),
        None => next.run(request).await,
    };
    for (name, value) in COMMON_HEADERS {
        let value = HeaderValue::from_static(value);
        response.headers_mut().insert(name, value);
    }
    response
}

impl Site {
    fn refusal(&self, request: &Request) -> Option<Answer> {
        let mut hosts = request.headers().get_all(header::HOST).iter();
        let host = hosts.next().and_then(|host| host.to_str().ok());
        if hosts.next().is_some() || request.uri().authority().is_some() {
            let what = "a request names its host once, in the Host header";
            return Some(site::problem(400, what));
        }
        let is_local = names::is_loopback(names::without_port(host.unwrap_or_default()));
        let what = "this server is for this machine: open it by the name localhost";
        (self.loopback_only && !is_local).then(|| site::problem(421, what))
    }

    /// Responds with what `find` reads from the store, in a blocking job.
    async fn read(
        self: Arc<Self>,
        find: impl FnOnce(&Path) -> Answer + Send + 'static,
    ) -> Response {
        let site = Arc::clone(&self);
        let answer = self.env.blocking("jepsen-serve", move || find(&site.store));
        self.respond(answer.await)
    }

    fn respond(&self, answer: Answer) -> Response {
        match answer {
            Answer::Text {
                status,
                content_type,
                body,
            } => {
                let status = StatusCode::from_u16(status).expect("the site uses real statuses");
                (status, [(header::CONTENT_TYPE, content_type)], body).into_response()
            }
            Answer::Moved(to) => (StatusCode::FOUND, [(header::LOCATION, to)]).into_response(),
            Answer::File(file, content_type) => {
                let headers = [
                    (header::CONTENT_TYPE, content_type.to_owned()),
                    (header::CONTENT_LENGTH, file.length.to_string()),
                ];
                (headers, contents(self.env.clone(), file)).into_response()
            }
        }
    }
}

/// Exactly the announced number of bytes. A file that shrinks meanwhile aborts the connection.
fn contents(env: Env, file: OpenFile) -> Body {
    let start = (env, file.length, file);
    Body::from_stream(stream::try_unfold(
        start,
        |(env, left, mut file)| async move {
            if left == 0 {
                return Ok(None);
            }
            let job = move || (file.read_chunk(left.min(CHUNK_BYTES)), file);
            let (chunk, file) = env.blocking("jepsen-serve", job).await;
            let chunk = chunk.map_err(io::Error::other)?;
            if chunk.is_empty() {
                return Err(io::Error::other("the file shrank while it was sent"));
            }
            let left = left - chunk.len() as u64;
            Ok(Some((chunk, (env, left, file))))
        },
    ))
}
