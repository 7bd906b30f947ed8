//! `/destinations`: the webhooks that receive buckets' events.
//!
//! Invariant: no answer has a destination's token, or more of its URL than the host.

use axum::Json;
use axum::http::StatusCode;
use hedgerow_admin::{Destination, DestinationSpec};
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{Body, Empty, Path, Query};
use super::page::{Paging, list_of};
use crate::Caller;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_destinations))
        .routes(routes!(
            get_destination,
            set_destination,
            delete_destination
        ))
        .routes(routes!(test_destination))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct DestinationPath {
    /// The destination's name.
    #[param(pattern = "^[a-z0-9][a-z0-9.-]{0,62}$", example = "thumbnails")]
    name: String,
}

list_of!(DestinationList, Destination);

/// List the destinations of events
///
/// By name. A tenant sees those that its buckets may use, without their hosts.
#[utoipa::path(
    get, path = "/destinations", tag = "buckets", params(Paging),
    responses((status = 200, description = "A page of destinations.", body = DestinationList))
)]
async fn list_destinations(
    caller: Caller,
    Query(paging): Query<Paging>,
) -> Result<Json<DestinationList>, Problem> {
    let all = caller.client.destinations().await?;
    Ok(DestinationList::of(
        paging.cut(all, |one| one.name.clone())?,
    ))
}

/// Show a destination
#[utoipa::path(
    get, path = "/destinations/{name}", tag = "buckets", params(DestinationPath),
    responses((status = 200, description = "The destination.", body = Destination))
)]
async fn get_destination(
    caller: Caller,
    Path(path): Path<DestinationPath>,
) -> Result<Json<Destination>, Problem> {
    Ok(Json(caller.client.find_destination(&path.name).await?))
}

/// Create or replace a destination
///
/// Only an admin may. Events that wait for it go to the new URL.
#[utoipa::path(
    put, path = "/destinations/{name}", tag = "buckets", params(DestinationPath),
    request_body = DestinationSpec,
    responses((status = 200, description = "The destination.", body = Destination))
)]
async fn set_destination(
    caller: Caller,
    Path(path): Path<DestinationPath>,
    Body(spec): Body<DestinationSpec>,
) -> Result<Json<Destination>, Problem> {
    Ok(Json(caller.client.set_destination(&path.name, spec).await?))
}

/// Delete a destination
#[utoipa::path(
    delete, path = "/destinations/{name}", tag = "buckets", params(DestinationPath),
    responses((status = 204, description = "A bucket discards its events for it once no rule names it."))
)]
async fn delete_destination(
    caller: Caller,
    Path(path): Path<DestinationPath>,
    _: Query<Empty>,
) -> Result<StatusCode, Problem> {
    let seen = caller.client.find_destination(&path.name).await?;
    caller.client.delete_destination(&seen.name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Post S3's test event to a destination
#[utoipa::path(
    post, path = "/destinations/{name}/test", tag = "buckets", params(DestinationPath),
    responses(
        (status = 204, description = "The destination has accepted it."),
        (status = 409, description = "It has not (`refused`); `detail` says why."),
    )
)]
async fn test_destination(
    caller: Caller,
    Path(path): Path<DestinationPath>,
    _: Body<Option<Empty>>,
) -> Result<StatusCode, Problem> {
    caller.client.test_destination(&path.name).await?;
    Ok(StatusCode::NO_CONTENT)
}
