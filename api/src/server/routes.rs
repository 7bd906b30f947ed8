//! What is served at which path. Only the UI's files, the API's description, the login and the two probes are
//! open without a token, and none of them tells anything about the cluster.

use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::extract::{Extension, Request, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::middleware::{from_fn, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use bytes::Bytes;
use hedgerow_admin::{AdminError, ErrorCode, RoleName};
use hedgerow_env::Env;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;

use super::authentication::{Authenticator, Rejection, authenticate};
use super::{Source, assets, guard};
use crate::problem::Problem;
use crate::{Host, OidcConfig, oidc, rest};

/// Built when it is first asked for, which on most nodes is never.
static OPENAPI: LazyLock<String> = LazyLock::new(rest::openapi);

struct Routes {
    host: Arc<dyn Host>,
    authenticator: Arc<Authenticator>,
    rest: TowerToHyperService<Router>,
}

pub(super) fn router(
    env: &Env,
    host: Arc<dyn Host>,
    theme: Bytes,
    oidc: Option<OidcConfig>,
) -> Router {
    let authenticator = Arc::new(Authenticator::new(env.clone(), Arc::clone(&host)));
    let rest = rest::router()
        .layer(from_fn_with_state(env.clone(), guard::read_body))
        .layer(from_fn_with_state(env.clone(), super::memory::reserve))
        .layer(from_fn_with_state(Arc::clone(&authenticator), authenticate));
    let [login, mut logout] = oidc::routers(env, &host, oidc);
    if logout.has_routes() {
        logout = logout.route_layer(from_fn_with_state(Arc::clone(&authenticator), authenticate));
    }
    let page = |path| get(async move |headers: HeaderMap| assets::serve(path, &headers));
    let theme = ([(header::CONTENT_TYPE, "text/css; charset=utf-8")], theme);
    let openapi = async || {
        (
            [(header::CONTENT_TYPE, "application/json")],
            OPENAPI.as_str(),
        )
    };
    Router::new()
        .route("/", page("index.html"))
        .route("/plugin.json", page("vsphere-plugin.json"))
        .route("/vsphere.html", get(framed_page))
        .route("/ui/{*path}", get(ui_file))
        .route(
            "/manual",
            get(async || axum::response::Redirect::permanent("/manual/")),
        )
        .route("/manual/", get(super::manual::serve))
        .route("/manual/{*path}", get(super::manual::serve))
        .route("/theme.css", get(theme))
        .route("/api/docs", page("docs.html"))
        .route("/api/v1/openapi.json", get(openapi))
        .route("/healthz", get("ok\n"))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics))
        .method_not_allowed_fallback(async || {
            Problem::new(
                StatusCode::METHOD_NOT_ALLOWED,
                "method_not_allowed",
                "this path takes only GET and HEAD",
            )
        })
        .fallback(api)
        .with_state(Arc::new(Routes {
            host,
            authenticator,
            rest: TowerToHyperService::new(rest),
        }))
        .merge(login)
        .merge(logout)
        .layer(from_fn(guard::guard))
}

async fn framed_page(headers: HeaderMap) -> Response {
    let policy = [(header::CONTENT_SECURITY_POLICY, guard::FRAMED_POLICY)];
    (policy, assets::serve("index.html", &headers)).into_response()
}

async fn ui_file(uri: Uri, headers: HeaderMap) -> Response {
    assets::serve(uri.path().trim_start_matches("/ui/"), &headers)
}

async fn api(State(routes): State<Arc<Routes>>, request: Request) -> Response {
    match request.uri().path().starts_with("/api/v1/") {
        true => routes.rest.call(request).await.into_response(),
        false => assets::not_found().into_response(),
    }
}

/// A load balancer must avoid the standby of a pair. A supervisor must not, so it asks with
/// `?standby=ok`.
async fn ready(State(routes): State<Arc<Routes>>, uri: Uri) -> (StatusCode, &'static str) {
    match routes.host.is_ready().await {
        true if routes.host.is_standby() && uri.query() != Some("standby=ok") => (
            StatusCode::SERVICE_UNAVAILABLE,
            "not ready: the node is the standby of its pair, and serves no clients\n",
        ),
        true => (StatusCode::OK, "ok\n"),
        false => (
            StatusCode::SERVICE_UNAVAILABLE,
            "not ready: the node is starting, or cannot reach the cluster's metadata\n",
        ),
    }
}

async fn metrics(
    State(routes): State<Arc<Routes>>,
    Extension(source): Extension<Source>,
    headers: HeaderMap,
) -> Result<Response, Rejection> {
    let identity = routes
        .authenticator
        .identify_scraper(&headers, source)
        .await?;
    if identity.role == RoleName::Tenant {
        let text = "the metrics cover every tenant: use a token with the role viewer";
        return Err(Rejection::Failed(AdminError::new(
            ErrorCode::Forbidden,
            text,
        )));
    }
    let content_type = [(
        header::CONTENT_TYPE,
        "text/plain; version=0.0.4; charset=utf-8",
    )];
    Ok((content_type, routes.host.metrics().await).into_response())
}
