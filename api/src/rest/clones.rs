//! A disk's clones, its family and the space that it shares with them.

use axum::Json;
use axum::response::{IntoResponse as _, Response};
use hedgerow_admin::{
    CloneSpec, DiskDetails, DiskSpace, ErrorCode, FamilyDisk, FlatteningState, Task, TaskKind,
};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::disks::DiskPath;
use super::extract::{Body, Empty, Path, Query};
use super::idempotency::{IdempotencyKey, Keyed};
use super::page::{Paging, list_of};
use super::reply::Located;
use super::tasks;
use crate::Caller;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(clone_disk))
        .routes(routes!(flatten_disk))
        .routes(routes!(list_family))
        .routes(routes!(get_disk_space))
}

/// Clone a disk or one of its snapshots
///
/// Copies nothing, and answers once hosts can log in to the clone. A read-only clone exports a
/// snapshot.
#[utoipa::path(
    post, path = "/disks/{name}/clones", tag = "snapshots", params(DiskPath, IdempotencyKey),
    request_body(content = CloneSpec, example = json!({ "name": "db-1-test" })),
    responses(
        (status = 201, description = "The clone.", body = DiskDetails),
        (status = 409, description = "The name is taken (`exists`), or `quota_exceeded`."),
    )
)]
async fn clone_disk(
    caller: Caller,
    Path(path): Path<DiskPath>,
    request: Keyed<CloneSpec>,
) -> Result<Response, Problem> {
    let cloning = request.once(caller, |attempt| async move {
        let (client, nonce) = (attempt.client, Some(attempt.nonce));
        match client.clone_disk(&path.name, attempt.body, nonce).await {
            Ok(clone) => Ok(Located::created("disks", &clone.disk.name, &clone)),
            // Only the disk is in the URL; the snapshot is in the body.
            Err(error) if error.code == ErrorCode::NotFound => {
                client.find_disk(&path.name).await?;
                Err(Problem::of_reference(error))
            }
            Err(error) => Err(error.into()),
        }
    });
    cloning.await
}

/// Copy what a clone inherits into the clone
///
/// The disk may be in use. Afterwards all of its data is stored under its own policy.
#[utoipa::path(
    post, path = "/disks/{name}/flatten", tag = "snapshots", params(DiskPath),
    responses(
        (status = 200, description = "The disk inherits nothing.", body = DiskDetails),
        (status = 202, description = "The data is being copied.", body = Task),
    )
)]
async fn flatten_disk(
    caller: Caller,
    Path(path): Path<DiskPath>,
    _: Body<Option<Empty>>,
) -> Result<Response, Problem> {
    let client = &caller.client;
    let disk = client.find_expected_disk(&path.name).await?;
    let details = client.flatten_disk(&disk).await?;
    if details.flattening == FlatteningState::Running {
        let task = tasks::begun(client, TaskKind::Flatten, &path.name).await?;
        return Ok(task.into_response());
    }
    Ok(Json(details).into_response())
}

list_of!(FamilyList, FamilyDisk);

/// List the disks that share data with a disk
///
/// Oldest first, with the disk itself. Each one's `parent` gives the tree of clones.
#[utoipa::path(
    get, path = "/disks/{name}/family", tag = "snapshots", params(DiskPath, Paging),
    responses((status = 200, description = "A page of disks.", body = FamilyList))
)]
async fn list_family(
    caller: Caller,
    Path(path): Path<DiskPath>,
    Query(paging): Query<Paging>,
) -> Result<Json<FamilyList>, Problem> {
    let family = caller.client.disk_family(&path.name).await?;
    let oldest_first = |disk: &FamilyDisk| format!("{:016x}", disk.id);
    Ok(FamilyList::of(paging.cut(family, oldest_first)?))
}

/// Show what a disk alone holds, inherits, and keeps for its snapshots
#[utoipa::path(
    get, path = "/disks/{name}/space", tag = "snapshots", params(DiskPath),
    responses((status = 200, description = "The disk's space.", body = DiskSpace))
)]
async fn get_disk_space(
    caller: Caller,
    Path(path): Path<DiskPath>,
) -> Result<Json<DiskSpace>, Problem> {
    Ok(Json(caller.client.disk_space(&path.name).await?))
}
