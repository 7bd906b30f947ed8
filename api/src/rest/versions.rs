//! The versions of a bucket's objects: listing, download, and making earlier ones current.

use axum::http::Method;
use axum::response::Response;
use axum::{Extension, Json};
use hedgerow_admin::{ObjectVersion, RestoredObject, VersionRestore, parse_version};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::buckets::BucketPath;
use super::extract::{Body, Path, Query};
use super::images::RawBytes;
use super::objects::{ListQuery, ObjectKey, download};
use super::page::{self, Paging};
use crate::Caller;
use crate::problem::Problem;
use crate::server::ConnectionDeadline;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_versions))
        .routes(routes!(read_version))
        .routes(routes!(restore_versions))
}

/// One page of versions and common prefixes. `limit` counts both.
#[derive(Serialize, ToSchema)]
struct ObjectVersionList {
    /// The versions and delete markers.
    items: Vec<ObjectVersion>,
    /// The common prefixes, each with the delimiter at its end.
    prefixes: Vec<String>,
    /// The `cursor` of the next page; `null` on the last.
    #[schema(required)]
    next_cursor: Option<String>,
}

/// List a bucket's versions
///
/// By key, and then newest first. A key whose current entry is a delete marker is a deleted object.
/// A viewer may not.
#[utoipa::path(
    get, path = "/buckets/{name}/versions", tag = "buckets", params(BucketPath, Paging, ListQuery),
    responses((status = 200, description = "A page of versions.", body = ObjectVersionList))
)]
async fn list_versions(
    caller: Caller,
    Path(path): Path<BucketPath>,
    Query(query): Query<ListQuery>,
) -> Result<Json<ObjectVersionList>, Problem> {
    let page = (caller.client.page_versions(&path.name, query.filter()?)).await?;
    Ok(Json(ObjectVersionList {
        items: page.versions,
        prefixes: page.prefixes,
        next_cursor: page.next.as_deref().map(page::cursor),
    }))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct VersionPath {
    /// The bucket's name.
    #[param(pattern = "^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$", example = "photos")]
    name: String,
    /// The version's id.
    #[param(pattern = "^(null|[0-9a-f]{32})$", example = "null")]
    version: String,
}

/// Download a version
///
/// As the download of an object.
#[utoipa::path(
    get, path = "/buckets/{name}/versions/{version}", tag = "buckets",
    params(VersionPath, ObjectKey),
    responses(
        (status = 200, description = "Its bytes.", body = RawBytes,
            content_type = "application/octet-stream"),
    )
)]
async fn read_version(
    caller: Caller,
    Path(path): Path<VersionPath>,
    ObjectKey { key }: ObjectKey,
    deadline: Option<Extension<ConnectionDeadline>>,
    method: Method,
) -> Result<Response, Problem> {
    let object = (path.name, key, parse_version(&path.version)?);
    download(caller, object, deadline, method).await
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct RestoreQuery {
    /// The `next_cursor` of the previous response.
    #[param(pattern = "^[A-Za-z0-9_-]*$")]
    cursor: Option<String>,
}

/// What one request has restored.
#[derive(Serialize, ToSchema)]
struct RestoredObjectList {
    /// The keys that were not as wanted.
    items: Vec<RestoredObject>,
    /// Send the request again with this `cursor`; `null` when all is done.
    #[schema(required)]
    next_cursor: Option<String>,
}

/// Make earlier versions current
///
/// For one key, or for a prefix as of a time. It removes no version but delete markers. One request
/// works for a few seconds: repeat it with `cursor`, at the same node, until `next_cursor` is `null`.
/// A key that is as wanted is left alone, so a repetition is harmless.
#[utoipa::path(
    post, path = "/buckets/{name}/restore", tag = "buckets", params(BucketPath, RestoreQuery),
    request_body = VersionRestore,
    responses((status = 200, description = "What it has done.", body = RestoredObjectList))
)]
async fn restore_versions(
    caller: Caller,
    Path(path): Path<BucketPath>,
    Query(RestoreQuery { cursor }): Query<RestoreQuery>,
    Body(restore): Body<VersionRestore>,
) -> Result<Json<RestoredObjectList>, Problem> {
    // The key may be empty, and an empty cursor would look like the end.
    let (limit, client) = (None, &caller.client);
    let after = Paging { limit, cursor }
        .after()?
        .unwrap_or_else(|| "+".into());
    let after = after.strip_prefix('+').ok_or_else(page::bad_cursor)?;
    let bucket = client.find_bucket(&path.name).await?;
    let (items, next) = client.restore_versions(&bucket, &restore, after).await?;
    let next_cursor = next.map(|key| page::cursor(&format!("+{key}")));
    Ok(Json(RestoredObjectList { items, next_cursor }))
}
