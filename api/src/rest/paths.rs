//! `/disks/{name}/paths` and `/disks/{name}/reservations`.

use axum::Json;
use axum::http::StatusCode;
use hedgerow_admin::{DiskPaths, DiskReservations};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::disks::DiskPath;
use super::extract::Path;
use crate::Caller;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(get_disk_paths))
        .routes(routes!(get_disk_reservations, clear_disk_reservations))
}

/// Show the iSCSI portals of a block disk, and the ALUA state of each
#[utoipa::path(
    get, path = "/disks/{name}/paths", tag = "disks", params(DiskPath),
    responses((status = 200, description = "The paths.", body = DiskPaths))
)]
async fn get_disk_paths(
    caller: Caller,
    Path(path): Path<DiskPath>,
) -> Result<Json<DiskPaths>, Problem> {
    Ok(Json(caller.client.disk_paths(&path.name).await?))
}

/// Show the SCSI persistent reservations of a block disk
#[utoipa::path(
    get, path = "/disks/{name}/reservations", tag = "disks", params(DiskPath),
    responses((status = 200, description = "The reservations.", body = DiskReservations))
)]
async fn get_disk_reservations(
    caller: Caller,
    Path(path): Path<DiskPath>,
) -> Result<Json<DiskReservations>, Problem> {
    Ok(Json(caller.client.disk_reservations(&path.name).await?))
}

/// Remove all registrations and the reservation of a block disk
///
/// Hosts that were fenced can write to the disk again.
#[utoipa::path(
    delete, path = "/disks/{name}/reservations", tag = "disks", params(DiskPath),
    responses((status = 204, description = "They are cleared at every portal."))
)]
async fn clear_disk_reservations(
    caller: Caller,
    Path(path): Path<DiskPath>,
) -> Result<StatusCode, Problem> {
    let seen = caller.client.disk_reservations(&path.name).await?;
    caller.client.clear_reservations(&path.name, &seen).await?;
    Ok(StatusCode::NO_CONTENT)
}
