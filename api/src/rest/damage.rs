//! `/disks/{name}/damage` and `/damage`: data without a copy that can be read.

use std::time::Duration;

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use hedgerow_admin::{AdminError, DamagedRange, DiskKind, ErrorCode, GivenUp};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::disks::DiskPath;
use super::extract::{Body, Path, Query};
use super::split::retry_after_split;
use crate::problem::Problem;
use crate::{Caller, damaged_names};

/// Of the ranges, and of the names, in one answer.
const LISTED_MAX: usize = 1000;
/// Finding the names reads all of them.
const NAMES_TIMEOUT: Duration = Duration::from_secs(30);
/// Each snapshot costs a question to every shard.
const SNAPSHOTS_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(get_damage))
        .routes(routes!(dismiss_missing_writes))
        .routes(routes!(accept_loss))
}

/// What a disk, share or bucket lacks.
#[derive(Serialize, ToSchema)]
struct Damage {
    /// Marked as lost.
    lost_bytes: u64,
    /// Corrupt, or only on nodes and pools that are away.
    unavailable_bytes: u64,
    /// Of those, the corrupt ones.
    corrupt_bytes: u64,
    /// The first 1,000 ranges.
    ranges: Vec<DamagedRange>,
    /// The first 1,000 files or objects; `null` for a block disk, and with an `error`.
    names: Option<Vec<String>>,
    /// The names of the snapshots that have damage. Empty in the answer about a snapshot.
    snapshots: Vec<String>,
    /// Whether there may be more ranges, names or snapshots. `hedgerow disk damage` lists all.
    truncated: bool,
    /// Why the names are not known.
    error: Option<String>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct DamageQuery {
    /// Look at the snapshot of this name instead.
    snapshot: Option<String>,
}

/// List the ranges, files or objects that have no copy
///
/// Not for tenants. The names of files and objects need the role operator.
#[utoipa::path(
    get, path = "/disks/{name}/damage", tag = "disks", params(DiskPath, DamageQuery),
    responses((status = 200, description = "The damage; empty if there is none.", body = Damage))
)]
async fn get_damage(
    caller: Caller,
    Path(path): Path<DiskPath>,
    Query(query): Query<DamageQuery>,
) -> Result<Json<Damage>, Problem> {
    let details = caller.client.show_disk(&path.name).await?;
    let (kind, mut snapshots, mut is_complete) = (details.kind, Vec::new(), true);
    if query.snapshot.is_none() && details.may_have_damaged_snapshot() {
        let finding = Box::pin(find_damaged_snapshots(&caller, &path.name, &mut snapshots));
        let found = caller.env.timeout(SNAPSHOTS_TIMEOUT, finding).await;
        is_complete = matches!(found, Ok(Ok(())));
    }
    let source = match query.snapshot {
        Some(snapshot) => format!("{}@{snapshot}", path.name),
        None => path.name,
    };
    let ranges = retry_after_split(&caller, || caller.client.damaged_ranges(&source)).await?;
    let (mut names, error) = match kind {
        DiskKind::Block => (None, None),
        _ if ranges.is_empty() => (Some(Vec::new()), None),
        _ => {
            let finding = Box::pin(damaged_names(&caller.client, &source, &ranges));
            match caller.env.timeout(NAMES_TIMEOUT, finding).await {
                Ok(Ok(names)) => (Some(names), None),
                Ok(Err(error)) => (None, Some(error.to_string())),
                Err(_) => (
                    None,
                    Some("that takes long: run `hedgerow disk damage`".into()),
                ),
            }
        }
    };
    let explain = || caller.client.explain_damage(&source, &ranges);
    let shown = retry_after_split(&caller, explain).await?;
    let truncated =
        !is_complete || shown.len().max(names.as_ref().map_or(0, Vec::len)) > LISTED_MAX;
    names
        .iter_mut()
        .for_each(|names| names.truncate(LISTED_MAX));
    Ok(Json(Damage {
        lost_bytes: DamagedRange::sum(&shown, |it| it.is_lost),
        unavailable_bytes: DamagedRange::sum(&shown, |it| !it.is_lost),
        corrupt_bytes: DamagedRange::sum(&shown, |it| it.is_corrupt),
        ranges: shown.into_iter().take(LISTED_MAX).collect(),
        names,
        snapshots,
        truncated,
        error,
    }))
}

async fn find_damaged_snapshots(
    caller: &Caller,
    disk: &str,
    found: &mut Vec<String>,
) -> Result<(), AdminError> {
    for snapshot in caller.client.list_snapshots(disk, false).await? {
        if !(caller.client.damaged_ranges(&snapshot.label()).await?).is_empty() {
            found.push(snapshot.name);
        }
    }
    Ok(())
}

/// End the alert that a disk may lack acknowledged writes
///
/// For operators, once the disk is checked or restored. Harmless without that alert.
#[utoipa::path(
    post, path = "/disks/{name}/damage/dismiss", tag = "disks", params(DiskPath),
    responses((status = 204, description = "The disk has no such alert any more."))
)]
async fn dismiss_missing_writes(
    caller: Caller,
    Path(path): Path<DiskPath>,
) -> Result<StatusCode, Problem> {
    caller.client.dismiss_missing_writes(&path.name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Whose data is given up.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct AcceptedLoss {
    /// Dead nodes that count as lost, beside failed and removed pools.
    #[serde(default)]
    #[schema(max_items = 1024)]
    nodes: Vec<String>,
    /// Also give up what is corrupt beyond repair, unless a node with a copy is down.
    #[serde(default)]
    corrupt: bool,
    /// Confirms that it cannot be undone.
    #[serde(default)]
    force: bool,
}

/// What an acceptance has given up.
#[derive(Serialize, ToSchema)]
struct Acceptance {
    /// The disks in which data was marked as lost; `null` if a shard did not say in time.
    given_up: Option<Vec<GivenUp>>,
    /// The disks whose write logs are now replayed without their corrupt records.
    logs: Vec<String>,
}

/// Mark as lost what only dead nodes and failed pools held, or is corrupt
///
/// For admins. Reads of it then fail at once, and it can be overwritten. It does not come back with
/// its node or its drive. A request that is cut off may be repeated.
#[utoipa::path(
    post, path = "/damage/accept", tag = "cluster", request_body = AcceptedLoss,
    responses(
        (status = 200, description = "What it has given up.", body = Acceptance),
        (status = 204, description = "No data was marked as lost."),
        (status = 404, description = "There is no such node."),
        (status = 409, description = "`force_required`; or `refused`, if a down node may have corrupt data intact."),
    )
)]
async fn accept_loss(caller: Caller, Body(loss): Body<AcceptedLoss>) -> Result<Response, Problem> {
    if !loss.force {
        return Err(Problem::force_required(
            "this cannot be undone: confirm it (REST: \"force\": true)",
        ));
    }
    let (before, mut logs) = (caller.client.damaged_disks().await, Vec::new());
    retry_after_split(&caller, || caller.client.accept_loss(&loss.nodes, drop)).await?;
    if loss.corrupt {
        let accept = || caller.client.accept_corruption(&loss.nodes, drop);
        let accepted = retry_after_split(&caller, accept).await?;
        if !accepted.awaited.is_empty() {
            let text = format!(
                "corrupt data that may be intact on {} is not marked as lost, unlike the rest: start \
                 each such node, or name it if it is lost for good",
                accepted.awaited.join(", ")
            );
            return Err(AdminError::new(ErrorCode::Refused, text).into());
        }
        logs = accepted.logs;
    }
    let given_up = GivenUp::between(before, caller.client.damaged_disks().await);
    if logs.is_empty() && given_up.as_ref().is_some_and(Vec::is_empty) {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    Ok(Json(Acceptance { given_up, logs }).into_response())
}
