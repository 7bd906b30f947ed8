//! `/nodes/{node}/pools`, `/nodes/{node}/drives` and `/drives`.

use axum::Json;
use axum::http::StatusCode;
use hedgerow_admin::{DriveInventory, Pool};
use hedgerow_protocol::{PoolChange, PoolSettings, Residence};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{Body, Empty, Path, Query};
use super::nodes::NodePath;
use super::split::retry_after_split;
use crate::Caller;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(get_pool, add_pool, remove_pool))
        .routes(routes!(drain_pool, cancel_pool_drain))
        .routes(routes!(list_drives))
        .routes(routes!(list_all_drives))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct PoolPath {
    /// The node's name or id.
    #[param(example = "node-1")]
    node: String,
    /// The pool's directory, below the node's data directory.
    #[param(example = "pool-1")]
    pool: String,
}

impl PoolPath {
    async fn change(&self, caller: &Caller, change: PoolChange) -> Result<(), Problem> {
        let changed = caller.client.change_pool(&self.node, &self.pool, change);
        Ok(changed.await?)
    }

    async fn show(&self, caller: &Caller) -> Result<Json<Pool>, Problem> {
        Ok(Json(caller.client.pool(&self.node, &self.pool).await?))
    }
}

/// The kind of a pool's device.
#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum PoolDevice {
    Hdd,
    Flash,
}

/// The settings of a pool. One that the node knows keeps those that are not given.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewPool {
    /// The most that it takes of its device. A new pool needs it.
    #[schema(minimum = 1, example = 8_000_000_000_000_u64)]
    capacity_bytes: Option<u64>,
    /// By default `flash` if all other pools of the node are and this one has no
    /// `journal_directory`, else `hdd`.
    residence: Option<PoolDevice>,
    /// A directory on flash for the journal of an HDD pool.
    journal_directory: Option<String>,
}

/// List a node's drives, with their pools and SMART health
#[utoipa::path(
    get, path = "/nodes/{node}/drives", tag = "nodes", params(NodePath),
    responses((status = 200, description = "Its drives, also unused ones.", body = DriveInventory))
)]
async fn list_drives(
    caller: Caller,
    Path(path): Path<NodePath>,
    _: Query<Empty>,
) -> Result<Json<DriveInventory>, Problem> {
    Ok(Json(caller.client.drives(Some(&path.node)).await?))
}

/// List the drives of all nodes
#[utoipa::path(
    get, path = "/drives", tag = "nodes",
    responses((status = 200, description = "The drives, by node.", body = DriveInventory))
)]
async fn list_all_drives(caller: Caller, _: Query<Empty>) -> Result<Json<DriveInventory>, Problem> {
    Ok(Json(caller.client.drives(None).await?))
}

/// Show a pool
#[utoipa::path(
    get, path = "/nodes/{node}/pools/{pool}", tag = "nodes", params(PoolPath),
    responses((status = 200, description = "The pool.", body = Pool))
)]
async fn get_pool(
    caller: Caller,
    Path(path): Path<PoolPath>,
    _: Query<Empty>,
) -> Result<Json<Pool>, Problem> {
    path.show(&caller).await
}

/// Add a pool, grow one, or open a failed one anew
///
/// Its drive must be mounted at the directory, and be empty or hold a pool of this node.
/// A pool that serves takes a larger capacity. If the node's configuration file lists the pool,
/// raise the capacity there first.
#[utoipa::path(
    put, path = "/nodes/{node}/pools/{pool}", tag = "nodes", params(PoolPath),
    request_body = Option<NewPool>,
    responses(
        (status = 200, description = "The pool serves.", body = Pool),
        (status = 422, description = "The node is down, or cannot open the pool."),
    )
)]
async fn add_pool(
    caller: Caller,
    Path(path): Path<PoolPath>,
    Body(body): Body<Option<NewPool>>,
) -> Result<Json<Pool>, Problem> {
    let (body, mut settings) = (body.unwrap_or_default(), PoolSettings::default());
    settings.capacity_bytes = body.capacity_bytes;
    settings.journal_directory = body.journal_directory;
    settings.residence = body.residence.map(|device| match device {
        PoolDevice::Hdd => Residence::Hdd,
        PoolDevice::Flash => Residence::Flash,
    });
    path.change(&caller, PoolChange::Add(settings)).await?;
    path.show(&caller).await
}

/// Remove a pool that is drained or has failed
#[utoipa::path(
    delete, path = "/nodes/{node}/pools/{pool}", tag = "nodes", params(PoolPath),
    responses(
        (status = 204, description = "It is closed, and its drive can be unmounted."),
        (status = 422, description = "It holds data, or is the node's first pool."),
    )
)]
async fn remove_pool(
    caller: Caller,
    Path(path): Path<PoolPath>,
    _: Query<Empty>,
) -> Result<StatusCode, Problem> {
    let remove = || (caller.client).change_pool(&path.node, &path.pool, PoolChange::Remove);
    retry_after_split(&caller, remove).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Move all data off a pool
#[utoipa::path(
    post, path = "/nodes/{node}/pools/{pool}/drain", tag = "nodes", params(PoolPath),
    responses(
        (status = 200, description = "It is draining, until `containers` is 0.", body = Pool),
    )
)]
async fn drain_pool(
    caller: Caller,
    Path(path): Path<PoolPath>,
    _: Query<Empty>,
) -> Result<Json<Pool>, Problem> {
    path.change(&caller, PoolChange::Drain).await?;
    path.show(&caller).await
}

/// Stop draining a pool
#[utoipa::path(
    delete, path = "/nodes/{node}/pools/{pool}/drain", tag = "nodes", params(PoolPath),
    responses((status = 204, description = "The pool takes data again."))
)]
async fn cancel_pool_drain(
    caller: Caller,
    Path(path): Path<PoolPath>,
    _: Query<Empty>,
) -> Result<StatusCode, Problem> {
    path.change(&caller, PoolChange::CancelDrain).await?;
    Ok(StatusCode::NO_CONTENT)
}
