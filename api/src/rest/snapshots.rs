//! `/disks/{name}/snapshots` and `/snapshots`.
//!
//! Invariant: without `force`, no request deletes a snapshot that has a hold.

use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use hedgerow_admin::{
    AdminClient, AdminError, ChangePage, NewSnapshot, Snapshot, SnapshotFilter, TaskKind,
};
use hedgerow_protocol::CHANGES_PAGE_MAX;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::disks::DiskPath;
use super::extract::{Body, Empty, Path, Query};
use super::idempotency::{IdempotencyKey, Keyed};
use super::page::{Page, Paging, bad_cursor, list_of};
use super::reply::Located;
use super::tasks;
use crate::Caller;
use crate::problem::Problem;

/// The ranges of a page of changes, unless the caller asks for another number.
const CHANGES_PAGE_DEFAULT: u32 = 1000;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_snapshots, create_snapshot))
        .routes(routes!(create_snapshot_group))
        .routes(routes!(get_snapshot, delete_snapshot))
        .routes(routes!(revert_disk))
        .routes(routes!(list_changes))
        .routes(routes!(add_hold, remove_hold))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct SnapshotPath {
    /// The disk's name.
    #[param(pattern = "^[a-z0-9.-]{1,128}$", example = "db-1")]
    name: String,
    /// The snapshot's name.
    #[param(
        pattern = "^[A-Za-z0-9][A-Za-z0-9_.:-]{0,127}$",
        example = "before-upgrade"
    )]
    snapshot: String,
}

impl SnapshotPath {
    pub(super) async fn find(&self, caller: &Caller) -> Result<Snapshot, AdminError> {
        caller
            .client
            .find_snapshot(&self.name, &self.snapshot)
            .await
    }
}

/// A snapshot's tag is its id, which each change of it carries.
fn check_seen(client: &AdminClient, snapshot: &Snapshot) -> Result<(), AdminError> {
    client.check_seen("snapshot", &snapshot.label(), &snapshot.etag)
}

fn created(snapshot: &Snapshot, body: &impl Serialize) -> Located {
    let path = ["disks", &snapshot.disk, "snapshots", &snapshot.name];
    Located::at(StatusCode::CREATED, &path, body)
}

list_of!(SnapshotList, Snapshot);

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct SnapshotQuery {
    #[param(ignore)]
    limit: Option<u32>,
    #[param(ignore)]
    cursor: Option<String>,
    /// Whether to measure `exclusive_bytes`, which reads the disk's whole map.
    #[param(default = true)]
    space: Option<bool>,
}

/// List a disk's snapshots
///
/// Oldest first.
#[utoipa::path(
    get, path = "/disks/{name}/snapshots", tag = "snapshots",
    params(DiskPath, Paging, SnapshotQuery),
    responses((status = 200, description = "A page of snapshots.", body = SnapshotList))
)]
async fn list_snapshots(
    caller: Caller,
    Path(path): Path<DiskPath>,
    Query(query): Query<SnapshotQuery>,
) -> Result<Json<SnapshotList>, Problem> {
    let (limit, cursor) = (query.limit, query.cursor);
    let paging = Paging { limit, cursor };
    let after = paging.after()?.map(|key| key.parse());
    let filter = SnapshotFilter {
        after: after.transpose().map_err(|_| bad_cursor())?,
        limit: Some(paging.limit()?),
        with_space: query.space.unwrap_or(true),
    };
    let page = caller.client.page_snapshots(&path.name, filter).await?;
    Ok(SnapshotList::of(Page {
        items: page.snapshots,
        next: page.next.map(|id| id.to_string()),
        total: Some(page.total),
    }))
}

/// Take a snapshot of a disk
///
/// It holds every write that was acknowledged before the request, and copies nothing. The disk may
/// be in use.
#[utoipa::path(
    post, path = "/disks/{name}/snapshots", tag = "snapshots", params(DiskPath, IdempotencyKey),
    request_body(content = NewSnapshot, example = json!({ "name": "before-upgrade" })),
    responses(
        (status = 201, description = "The snapshot.", body = Snapshot),
        (status = 409, description = "The name is taken (`exists`)."),
    )
)]
async fn create_snapshot(
    caller: Caller,
    Path(path): Path<DiskPath>,
    request: Keyed<NewSnapshot>,
) -> Result<Response, Problem> {
    let creating = request.once(caller, |attempt| async move {
        let (client, nonce) = (attempt.client, Some(attempt.nonce));
        let snapshot = client
            .create_snapshot(&path.name, attempt.body, nonce)
            .await?;
        Ok(created(&snapshot, &snapshot))
    });
    creating.await
}

/// Snapshots of several disks, to be taken at one instant.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewSnapshotGroup {
    /// The disks' names.
    #[schema(min_items = 1, max_items = 64)]
    disks: Vec<String>,
    /// The name of each disk's snapshot.
    #[schema(pattern = "^[A-Za-z0-9][A-Za-z0-9_.:-]{0,127}$")]
    name: String,
    /// Free text for people, at most 1,024 bytes.
    #[serde(default)]
    #[schema(max_length = 1024)]
    description: String,
    /// They are deleted this long after they were taken; by default never.
    #[schema(minimum = 1)]
    keep_seconds: Option<u64>,
}

/// Snapshots that were taken at one instant.
#[derive(Serialize, ToSchema)]
struct SnapshotGroup {
    /// One for each disk.
    snapshots: Vec<Snapshot>,
}

/// Take snapshots of several disks at one instant
///
/// All are taken, or none. `Location` names the first.
#[utoipa::path(
    post, path = "/snapshots", tag = "snapshots", params(IdempotencyKey),
    request_body(
        content = NewSnapshotGroup,
        example = json!({ "disks": ["db-1", "db-1-log"], "name": "nightly" })
    ),
    responses(
        (status = 201, description = "The snapshots.", body = SnapshotGroup),
        (status = 409, description = "The name is taken (`exists`)."),
    )
)]
async fn create_snapshot_group(
    caller: Caller,
    request: Keyed<NewSnapshotGroup>,
) -> Result<Response, Problem> {
    let creating = request.once(caller, |attempt| async move {
        let (client, group) = (attempt.client, attempt.body);
        let new = NewSnapshot {
            name: group.name,
            description: group.description,
            keep_seconds: group.keep_seconds,
        };
        let taking = client.create_snapshots(group.disks, new, Some(attempt.nonce));
        let snapshots = taking.await.map_err(Problem::of_reference)?;
        let group = SnapshotGroup { snapshots };
        let first = group.snapshots.first();
        let first = first.ok_or_else(|| Problem::invalid("disks: name at least one"))?;
        Ok(created(first, &group))
    });
    creating.await
}

/// Show a snapshot, and the space that it alone holds
#[utoipa::path(
    get, path = "/disks/{name}/snapshots/{snapshot}", tag = "snapshots", params(SnapshotPath),
    responses((status = 200, description = "The snapshot.", body = Snapshot))
)]
async fn get_snapshot(
    caller: Caller,
    Path(path): Path<SnapshotPath>,
) -> Result<Json<Snapshot>, Problem> {
    let showing = caller.client.show_snapshot(&path.name, &path.snapshot);
    Ok(Json(showing.await?))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct DeleteQuery {
    /// Delete it even if it has holds.
    #[serde(default)]
    force: bool,
}

/// Delete a snapshot
///
/// Its clones keep their data.
#[utoipa::path(
    delete, path = "/disks/{name}/snapshots/{snapshot}", tag = "snapshots",
    params(SnapshotPath, DeleteQuery),
    responses(
        (status = 204, description = "It is deleted. Its space is reclaimed in the background."),
        (status = 409, description = "It has holds (`force_required`), or is `in_use`."),
    )
)]
async fn delete_snapshot(
    caller: Caller,
    Path(path): Path<SnapshotPath>,
    Query(query): Query<DeleteQuery>,
) -> Result<StatusCode, Problem> {
    let snapshot = path.find(&caller).await?;
    check_seen(&caller.client, &snapshot)?;
    if !snapshot.holds.is_empty() && !query.force {
        return Err(Problem::force_required(format!(
            "{} is held by {}; remove its holds, or delete it anyway (REST: ?force=true)",
            snapshot.label(),
            snapshot.holds.join(", ")
        )));
    }
    caller
        .client
        .delete_snapshot(&snapshot, query.force)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct RevertQuery {
    /// With `false` no snapshot is taken first, so what was written since the newest one is lost.
    #[param(default = true)]
    undo: Option<bool>,
}

/// Revert a disk to a snapshot
///
/// It first takes a snapshot that undoes the revert and expires like the trash; `undo_snapshot` in
/// the answer names it. All snapshots stay. No host may be attached. A bucket that has locked
/// versions is refused, unless an operator asks and the setting `lock_override` is `true`.
#[utoipa::path(
    post, path = "/disks/{name}/snapshots/{snapshot}/revert", tag = "snapshots",
    params(SnapshotPath, RevertQuery, IdempotencyKey),
    responses(
        (status = 200, description = "The disk, reverted.", body = hedgerow_admin::DiskDetails),
        (status = 202, description = "It has begun. Hosts can attach the disk when it has ended.",
            body = hedgerow_admin::Task),
        (status = 409, description = "A host is attached (`in_use`), it is `protected`, or the \
            snapshot does not fit (`quota_exceeded`)."),
    )
)]
async fn revert_disk(
    caller: Caller,
    Path(path): Path<SnapshotPath>,
    Query(query): Query<RevertQuery>,
    request: Keyed<Option<Empty>>,
) -> Result<Response, Problem> {
    let takes_undo = query.undo.unwrap_or(true);
    let warnings = match caller
        .client
        .find_snapshot(&path.name, &path.snapshot)
        .await
    {
        Ok(snapshot) => caller.client.revert_warnings(&snapshot).await,
        // The attempt reports that, unless it repeats an earlier answer.
        Err(_) => Vec::new(),
    };
    let reverting = request.once(caller, move |attempt| async move {
        let (client, name) = (&attempt.client, path.name.as_str());
        let snapshot = client.find_snapshot(name, &path.snapshot).await?;
        check_seen(client, &snapshot)?;
        let details = (client.revert_with(&snapshot, Some(attempt.nonce), takes_undo)).await?;
        match details.reverting {
            true => {
                let mut begun = tasks::begun(client, TaskKind::Revert, name).await?;
                if !details.warnings.is_empty() {
                    begun.body["warnings"] = details.warnings.into();
                }
                if let Some(undo) = details.undo_snapshot {
                    begun.body["undo_snapshot"] = undo.into();
                }
                Ok(begun)
            }
            false => Ok(Located::at(StatusCode::OK, &["disks", name], &details)),
        }
    });
    Ok(super::reply::with_warnings(reverting.await?, &warnings))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ChangesQuery {
    /// The snapshot of the same disk to compare with, older or newer. Without it, all data is
    /// listed.
    base: Option<String>,
    /// Where the page begins, in bytes: the `next_offset` of the previous page.
    #[param(default = 0)]
    offset: Option<u64>,
    /// The most ranges to return.
    #[param(minimum = 1, maximum = 10000, default = 1000)]
    limit: Option<u32>,
}

/// List the blocks that differ between two snapshots
///
/// A page may be short, or empty, before the end: go on until `next_offset` is `null`. Read the
/// ranges that are not `zero` from the snapshot's `image`.
#[utoipa::path(
    get, path = "/disks/{name}/snapshots/{snapshot}/changes", tag = "snapshots",
    params(SnapshotPath, ChangesQuery),
    responses((status = 200, description = "A page of ranges.", body = ChangePage))
)]
async fn list_changes(
    caller: Caller,
    Path(path): Path<SnapshotPath>,
    Query(query): Query<ChangesQuery>,
) -> Result<Json<ChangePage>, Problem> {
    let (client, limit) = (&caller.client, query.limit.unwrap_or(CHANGES_PAGE_DEFAULT));
    if !(1..=CHANGES_PAGE_MAX).contains(&limit) {
        return Err(Problem::invalid(format!(
            "limit: use 1 to {CHANGES_PAGE_MAX}"
        )));
    }
    let snapshot = path.find(&caller).await?;
    let base = match &query.base {
        Some(base) => Some(client.find_snapshot(&path.name, base).await?),
        None => None,
    };
    let offset = query.offset.unwrap_or(0);
    let page = client.page_changes(&snapshot, base.as_ref(), offset, limit);
    Ok(Json(page.await?))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct HoldPath {
    /// The disk's name.
    #[param(pattern = "^[a-z0-9.-]{1,128}$", example = "db-1")]
    name: String,
    /// The snapshot's name.
    #[param(
        pattern = "^[A-Za-z0-9][A-Za-z0-9_.:-]{0,127}$",
        example = "before-upgrade"
    )]
    snapshot: String,
    /// The hold's name.
    #[param(pattern = "^[A-Za-z0-9][A-Za-z0-9_.:-]{0,127}$", example = "audit")]
    hold: String,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ReleaseQuery {
    /// Also if it is the last hold of a snapshot that has expired, which is then deleted.
    #[serde(default)]
    force: bool,
}

/// Hold a snapshot
///
/// While it has a hold it does not expire, and deleting it needs `force`.
#[utoipa::path(
    put, path = "/disks/{name}/snapshots/{snapshot}/holds/{hold}", tag = "snapshots",
    params(HoldPath),
    responses((status = 200, description = "The snapshot.", body = Snapshot))
)]
async fn add_hold(
    caller: Caller,
    Path(path): Path<HoldPath>,
    _: Body<Option<Empty>>,
) -> Result<Json<Snapshot>, Problem> {
    let client = &caller.client;
    let snapshot = client.find_snapshot(&path.name, &path.snapshot).await?;
    check_seen(client, &snapshot)?;
    Ok(Json(client.set_hold(&snapshot, &path.hold, true).await?))
}

/// Remove a hold
///
/// A tenant can remove only those in `tenant_holds`.
#[utoipa::path(
    delete, path = "/disks/{name}/snapshots/{snapshot}/holds/{hold}", tag = "snapshots",
    params(HoldPath, ReleaseQuery),
    responses(
        (status = 204, description = "The snapshot does not have this hold."),
        (status = 409, description = "The snapshot would be deleted (`force_required`)."),
    )
)]
async fn remove_hold(
    caller: Caller,
    Path(path): Path<HoldPath>,
    Query(query): Query<ReleaseQuery>,
) -> Result<StatusCode, Problem> {
    let client = &caller.client;
    let snapshot = client.find_snapshot(&path.name, &path.snapshot).await?;
    check_seen(client, &snapshot)?;
    let consequence = client.release_consequence(&snapshot, &path.hold);
    if let Some(consequence) = consequence.filter(|_| !query.force) {
        let text = format!("{consequence} Confirm that (REST: ?force=true)");
        return Err(Problem::force_required(text));
    }
    client.set_hold(&snapshot, &path.hold, false).await?;
    Ok(StatusCode::NO_CONTENT)
}
