//! The REST API under `/api/v1`: thin handlers over the admin client, and their OpenAPI document.
//!
//! Invariant: a route and its description come from one declaration, so neither lacks the other.
//! Does not: authenticate or limit requests (the server does), or decide rights (the node does).

mod access;
mod alerts;
mod backup;
mod backup_schedules;
mod bucket_settings;
mod buckets;
mod clones;
mod cluster;
mod clustering;
mod conditional;
mod damage;
mod destinations;
mod disks;
mod document;
mod extract;
mod idempotency;
mod images;
mod kms;
mod mirrors;
mod monitoring;
mod nodes;
mod objects;
mod order;
mod page;
mod pairs;
mod paths;
mod peers;
mod pki;
mod pools;
mod reply;
mod reservation;
mod schedule;
mod snapshots;
mod split;
mod strict;
mod suspended;
mod tasks;
mod tenancy;
#[cfg(test)]
mod tests;
mod trash;
mod usage;
mod versions;

pub(crate) use self::images::IMAGE_DOWNLOAD_BYTES;
use axum::Router;
use axum::http::{Method, StatusCode};
use hedgerow_admin::{AdminError, ErrorCode};
use utoipa_axum::router::OpenApiRouter;

use crate::problem::Problem;

/// The start of every route's path.
const PREFIX: &str = "/api/v1";
/// How often a conditional change is tried while other requests get in between.
const CHANGE_ATTEMPTS: u32 = 8;

fn routes() -> OpenApiRouter {
    let routes = (monitoring::routes())
        .merge(alerts::routes())
        .merge(disks::routes())
        .merge(trash::routes())
        .merge(paths::routes())
        .merge(damage::routes())
        .merge(snapshots::routes())
        .merge(clones::routes())
        .merge(images::routes())
        .merge(buckets::routes())
        .merge(bucket_settings::routes())
        .merge(destinations::routes())
        .merge(objects::routes())
        .merge(versions::routes())
        .merge(nodes::routes())
        .merge(pairs::routes())
        .merge(cluster::routes())
        .merge(tenancy::routes())
        .merge(usage::routes())
        .merge(access::routes())
        .merge(pki::routes())
        .merge(suspended::routes())
        .merge(kms::routes())
        .merge(backup::routes())
        .merge(backup_schedules::routes())
        .merge(mirrors::routes())
        .merge(peers::routes())
        .merge(tasks::routes());
    OpenApiRouter::with_openapi(document::base()).nest(PREFIX, routes)
}

/// The routes, with full paths. Each request must carry the extension [`crate::Caller`].
pub(crate) fn router() -> Router {
    let (router, _) = routes().split_for_parts();
    router
        .method_not_allowed_fallback(wrong_method)
        .route_layer(axum::middleware::from_fn(conditional::evaluate))
        .fallback(no_route)
}

/// The OpenAPI document of the REST API, as JSON.
#[must_use]
pub fn openapi() -> String {
    format!("{:#}\n", document::complete(&routes().into_openapi()))
}

/// The router adds the `Allow` header.
async fn wrong_method(method: Method) -> Problem {
    let detail = format!("this resource does not take {method}; the Allow header has its methods");
    Problem::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", detail)
}

async fn no_route() -> Problem {
    Problem::not_found(format!(
        "there is no such route; {PREFIX}/openapi.json lists them"
    ))
}

/// Whether a conditional change may have lost to another one, and is worth a new attempt. If the
/// cluster is unavailable instead, the read that begins the next attempt fails.
fn may_retry<T>(result: &Result<T, AdminError>, attempt: u32) -> bool {
    let code = result.as_ref().err().map(|error| error.code);
    matches!(code, Some(ErrorCode::Changed | ErrorCode::Unavailable)) && attempt < CHANGE_ATTEMPTS
}
