//! `/nodes` and `/proxies`.
//!
//! Invariant: a handler of several requests resolves the node's name once, and then uses its id.

use std::time::Duration;

use axum::Json;
use axum::http::StatusCode;
use hedgerow_admin::{
    AdminClient, AdminError, BlockedCommand, ErrorCode, Node, NodeLifecycle, Pool, Task, TaskKind,
    schema,
};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{Body, Empty, Path, Query};
use super::page::{Paging, list_of};
use super::reply::Located;
use super::tasks;
use super::trash::PurgeQuery;
use crate::Caller;
use crate::problem::Problem;

/// Outlasts a reboot with a firmware update.
const MAINTENANCE_SECONDS_DEFAULT: u64 = 3600;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_nodes))
        .routes(routes!(get_node, remove_node))
        .routes(routes!(drain_node, cancel_drain))
        .routes(routes!(begin_maintenance, end_maintenance))
        .routes(routes!(list_proxies))
        .merge(super::pools::routes())
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct NodePath {
    /// The node's name or id.
    #[param(example = "node-1")]
    pub(super) node: String,
}

/// A node that was replaced has the name of its successor.
fn sort_key(name: &str, id: &str) -> String {
    format!("{name}\0{id}")
}

list_of!(NodeList, Node);

/// List nodes
#[utoipa::path(
    get, path = "/nodes", tag = "nodes", params(Paging),
    responses((status = 200, description = "A page of nodes, by name.", body = NodeList))
)]
async fn list_nodes(
    caller: Caller,
    Query(paging): Query<Paging>,
) -> Result<Json<NodeList>, Problem> {
    let nodes = caller.client.status().await?.nodes;
    Ok(NodeList::of(
        paging.cut(nodes, |node| sort_key(&node.name, &node.id))?,
    ))
}

/// A node with its pools.
#[derive(Serialize, ToSchema)]
struct NodeDetails {
    #[serde(flatten)]
    node: Node,
    /// The whole duration of its maintenance, if it is in one.
    maintenance_ms: Option<u64>,
    /// When it last answered (RFC 3339), to within a minute, if it is down.
    last_contact: Option<String>,
    /// Its storage pools.
    pools: Vec<Pool>,
}

/// Show a node and its pools
#[utoipa::path(
    get, path = "/nodes/{node}", tag = "nodes", params(NodePath),
    responses((status = 200, description = "The node.", body = NodeDetails))
)]
async fn get_node(
    caller: Caller,
    Path(path): Path<NodePath>,
) -> Result<Json<NodeDetails>, Problem> {
    let NodeLifecycle {
        id,
        name,
        maintenance_ms,
        last_contact,
        ..
    } = caller.client.node(&path.node).await?;
    let status = caller.client.status().await?;
    let node = status.nodes.into_iter().find(|node| node.id == id);
    let node = node.ok_or_else(|| Problem::not_found(format!("node {name} was removed")))?;
    let mut pools = status.pools;
    // Pools name their node, and those of this name belong to the successor.
    pools.retain(|pool| pool.node == node.name && node.replaced_by.is_none());
    Ok(Json(NodeDetails {
        node,
        maintenance_ms,
        last_contact,
        pools,
    }))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct RemovalQuery {
    /// Only check that the node could be removed now.
    #[serde(default)]
    dry_run: bool,
    /// If entries of the trash block this (`blocked_by_trash`), destroy them. It cannot be undone.
    #[serde(default)]
    purge: bool,
}

/// Remove a drained or dead node for ever
#[utoipa::path(
    delete, path = "/nodes/{node}", tag = "nodes", params(NodePath, RemovalQuery),
    responses(
        (status = 204, description = "It is removed, or with `dry_run` it can be."),
        (status = 422, description = "It is not drained, or a last copy or quorum needs it."),
    )
)]
async fn remove_node(
    caller: Caller,
    Path(path): Path<NodePath>,
    Query(query): Query<RemovalQuery>,
) -> Result<StatusCode, Problem> {
    let client = &caller.client;
    let node = client.node(&path.node).await?;
    let (purge, blocked) = (query.purge, BlockedCommand::DrainNode(node.id.clone()));
    let remove =
        || PurgeQuery { purge }.run(client, blocked.clone(), || client.remove_node(&node.id));
    match query.dry_run {
        true => checked_change(client, &node, || client.check_removal(&node.id)).await?,
        false => checked_change(client, &node, remove).await?,
    };
    Ok(StatusCode::NO_CONTENT)
}

/// Makes a change that needs a check of what depends on `node`. That cannot be checked during a
/// split, which the client reports as unavailability although it is only a conflict.
async fn checked_change<F>(
    client: &AdminClient,
    node: &NodeLifecycle,
    change: impl Fn() -> F,
) -> Result<NodeLifecycle, Problem>
where
    F: Future<Output = Result<NodeLifecycle, AdminError>>,
{
    let error = match change().await {
        Err(error) if error.code == ErrorCode::Unavailable => error,
        result => return Ok(result?),
    };
    let (Ok(shards), Ok(now)) = (client.list_shards().await, client.node(&node.id).await) else {
        return Err(error.into());
    };
    let is_unchanged = (now.removed, now.maintenance_ms) == (node.removed, node.maintenance_ms);
    if shards.split.is_some() && is_unchanged {
        let detail = "a shard is being split, so what depends on the node cannot be checked; \
                      repeat this when the split has ended";
        return Err(AdminError::new(ErrorCode::InUse, detail).into());
    }
    // The split may have just ended.
    Ok(change().await?)
}

/// Move all data and metadata off a node
#[utoipa::path(
    post, path = "/nodes/{node}/drain", tag = "nodes", params(NodePath, PurgeQuery),
    responses(
        (status = 202, description = "The drain has begun, or was already running.", body = Task),
    )
)]
async fn drain_node(
    caller: Caller,
    Path(path): Path<NodePath>,
    Query(query): Query<PurgeQuery>,
) -> Result<Located, Problem> {
    let client = &caller.client;
    let node = client.node(&path.node).await?;
    let blocked = BlockedCommand::DrainNode(node.id.clone());
    (query.run(client, blocked, || client.set_draining(&node.id, true))).await?;
    tasks::begun(&caller.client, TaskKind::Drain, &node.name).await
}

/// Stop draining a node
#[utoipa::path(
    delete, path = "/nodes/{node}/drain", tag = "nodes", params(NodePath),
    responses((status = 204, description = "The node takes data again."))
)]
async fn cancel_drain(
    caller: Caller,
    Path(path): Path<NodePath>,
    _: Query<Empty>,
) -> Result<StatusCode, Problem> {
    caller.client.set_draining(&path.node, false).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// A planned stop of a node.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Maintenance {
    /// When it ends by itself, counted from now; an hour by default.
    #[schema(minimum = 1, maximum = 604_800, example = 1800)]
    duration_seconds: Option<u64>,
    /// Accept that disks are unavailable while the node is stopped.
    #[serde(default)]
    force: bool,
}

/// Hold the rebuild of a node off, for a planned stop
#[utoipa::path(
    put, path = "/nodes/{node}/maintenance", tag = "nodes", params(NodePath),
    request_body = Option<Maintenance>,
    responses(
        (status = 200, description = "The node is in maintenance.", body = NodeLifecycle),
        (status = 422, description = "Stopping it now would lose a quorum or the last live copy."),
    )
)]
async fn begin_maintenance(
    caller: Caller,
    Path(path): Path<NodePath>,
    Body(body): Body<Option<Maintenance>>,
) -> Result<Json<NodeLifecycle>, Problem> {
    let Maintenance {
        duration_seconds,
        force,
    } = body.unwrap_or_default();
    let duration = Duration::from_secs(duration_seconds.unwrap_or(MAINTENANCE_SECONDS_DEFAULT));
    let client = &caller.client;
    let node = client.node(&path.node).await?;
    let change = || client.set_maintenance(&node.id, Some(duration), force);
    Ok(Json(checked_change(client, &node, change).await?))
}

/// End a node's maintenance
#[utoipa::path(
    delete, path = "/nodes/{node}/maintenance", tag = "nodes", params(NodePath),
    responses((status = 204, description = "The node is not in maintenance."))
)]
async fn end_maintenance(
    caller: Caller,
    Path(path): Path<NodePath>,
    _: Query<Empty>,
) -> Result<StatusCode, Problem> {
    caller
        .client
        .set_maintenance(&path.node, None, false)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// A node that exports disks to hosts.
#[derive(Serialize, ToSchema)]
struct Proxy {
    /// The node's id, in hexadecimal.
    id: String,
    /// Its name.
    name: String,
    /// Whether it can be used.
    state: schema::NodeState,
    /// Its RPC address.
    address: String,
    /// Its data centre.
    data_centre: String,
    /// Its rack.
    rack: String,
    /// The tenants that it is dedicated to; empty if it is shared.
    tenants: Vec<String>,
}

list_of!(ProxyList, Proxy);

/// List proxies
///
/// `/rates` has their load, and each disk has its URLs and clients.
#[utoipa::path(
    get, path = "/proxies", tag = "nodes", params(Paging),
    responses((status = 200, description = "A page of proxies, by name.", body = ProxyList))
)]
async fn list_proxies(
    caller: Caller,
    Query(paging): Query<Paging>,
) -> Result<Json<ProxyList>, Problem> {
    let mut nodes = caller.client.status().await?.nodes;
    nodes.retain(|node| node.roles.contains(&"proxy") && node.replaced_by.is_none());
    let tenants = caller.client.list_tenants().await?;
    let proxies = nodes.into_iter().map(|node| {
        let owners = tenants
            .iter()
            .filter(|tenant| tenant.proxies.contains(&node.name));
        Proxy {
            tenants: owners.map(|tenant| tenant.name.clone()).collect(),
            id: node.id,
            name: node.name,
            state: node.state.into(),
            address: node.address,
            data_centre: node.data_centre,
            rack: node.rack,
        }
    });
    Ok(ProxyList::of(paging.cut(proxies.collect(), |proxy| {
        sort_key(&proxy.name, &proxy.id)
    })?))
}
