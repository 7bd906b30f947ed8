//! `/mirrors`: disks, shares and buckets that a second cluster keeps too.
//!
//! Does not: wait for the peer or for a revert. Clients poll the mirror.

use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use hedgerow_admin::{Mirror, MirrorDrill, MirrorSpec, MirrorVerification};
use hedgerow_protocol::MirrorAction;
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{Body, Empty, Path, Query};
use super::idempotency::{IdempotencyKey, Keyed};
use super::page::{Paging, list_of};
use super::reply::{Located, with_warnings};
use crate::Caller;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_mirrors, create_mirror))
        .routes(routes!(get_mirror, change_mirror, delete_mirror))
        .routes(routes!(add_mirror_disks))
        .routes(routes!(remove_mirror_disk))
        .routes(routes!(sync_mirror))
        .routes(routes!(demote_mirror))
        .routes(routes!(promote_mirror))
        .routes(routes!(resync_mirror))
        .routes(routes!(verify_mirror))
        .routes(routes!(drill_mirror))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct MirrorPath {
    /// The mirror's name.
    #[param(example = "db-1")]
    name: String,
}

impl MirrorPath {
    async fn apply(&self, caller: &Caller, action: MirrorAction) -> Result<Mirror, Problem> {
        let seen = caller.client.show_mirror(&self.name).await?;
        caller.client.check_seen("mirror", &seen.name, &seen.etag)?;
        Ok(caller.client.change_mirror(&seen, action).await?)
    }
}

list_of!(MirrorList, Mirror);

/// List mirrors
#[utoipa::path(
    get, path = "/mirrors", tag = "mirrors", params(Paging),
    responses((status = 200, description = "A page of mirrors, by name.", body = MirrorList))
)]
async fn list_mirrors(
    caller: Caller,
    Query(paging): Query<Paging>,
) -> Result<Json<MirrorList>, Problem> {
    let all = caller.client.list_mirrors().await?;
    Ok(MirrorList::of(paging.cut(all, |one| one.name.clone())?))
}

/// Create a mirror
///
/// For admins. The peer creates its disks within seconds; if it cannot, `error` says why.
/// `warnings` names the settings that do not travel.
#[utoipa::path(
    post, path = "/mirrors", tag = "mirrors", params(IdempotencyKey),
    request_body(content = MirrorSpec, example = json!({ "disks": ["db-1"], "peer": "fra" })),
    responses((status = 201, description = "The mirror.", body = Mirror))
)]
async fn create_mirror(caller: Caller, request: Keyed<MirrorSpec>) -> Result<Response, Problem> {
    let creating = request.once(caller, |attempt| async move {
        let created = attempt
            .client
            .create_mirror(attempt.body, Some(attempt.nonce));
        let mirror = created.await.map_err(Problem::of_reference)?;
        Ok(Located::created("mirrors", &mirror.name, &mirror))
    });
    creating.await
}

/// Show a mirror
#[utoipa::path(
    get, path = "/mirrors/{name}", tag = "mirrors", params(MirrorPath),
    responses((status = 200, description = "The mirror.", body = Mirror))
)]
async fn get_mirror(caller: Caller, Path(path): Path<MirrorPath>) -> Result<Json<Mirror>, Problem> {
    Ok(Json(caller.client.show_mirror(&path.name).await?))
}

/// The settings of a mirror.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct MirrorChange {
    /// The interval between points.
    #[schema(minimum = 1, maximum = 2_592_000, example = 300)]
    every_seconds: u64,
}

/// Change a mirror's interval
///
/// At the primary.
#[utoipa::path(
    patch, path = "/mirrors/{name}", tag = "mirrors", params(MirrorPath),
    request_body = MirrorChange,
    responses((status = 200, description = "The mirror.", body = Mirror))
)]
async fn change_mirror(
    caller: Caller,
    Path(path): Path<MirrorPath>,
    Body(change): Body<MirrorChange>,
) -> Result<Json<Mirror>, Problem> {
    let action = MirrorAction::SetInterval(change.every_seconds.saturating_mul(1000));
    path.apply(&caller, action).await.map(Json)
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct DeleteQuery {
    /// Deletes the standby disks too. Needed unless this cluster serves the disks.
    #[serde(default)]
    with_disks: bool,
}

/// Delete a mirror in this cluster
///
/// For admins. The peer keeps its copy. With `with_disks`, the standby disks move to the trash; a
/// protected disk or a held snapshot refuses that.
#[utoipa::path(
    delete, path = "/mirrors/{name}", tag = "mirrors", params(MirrorPath, DeleteQuery),
    responses((status = 204, description = "The mirror and its points are deleted."))
)]
async fn delete_mirror(
    caller: Caller,
    Path(path): Path<MirrorPath>,
    Query(query): Query<DeleteQuery>,
) -> Result<Response, Problem> {
    let (client, with_disks) = (&caller.client, query.with_disks);
    let seen = client.show_mirror(&path.name).await?;
    client.check_seen("mirror", &seen.name, &seen.etag)?;
    let warnings = match with_disks {
        true => client.mirror_deletion_warnings(&seen).await,
        false => Vec::new(),
    };
    (client.change_mirror(&seen, MirrorAction::Delete { with_disks })).await?;
    Ok(with_warnings(StatusCode::NO_CONTENT, &warnings))
}

/// What is added to a mirror.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct MirrorAddition {
    /// Disks, shares and buckets. Those that the mirror has already are passed over.
    #[schema(min_items = 1, max_items = 64, example = json!(["db-2"]))]
    disks: Vec<String>,
}

/// Add disks to a mirror
///
/// For admins, at the primary. The peer copies only these disks in full; until then they are listed
/// in `uncopied_disks`. `warnings` names the settings that do not travel. A disk whose standby's
/// name is taken at the peer is refused, such as one whose earlier copy is still there.
#[utoipa::path(
    post, path = "/mirrors/{name}/disks", tag = "mirrors", params(MirrorPath),
    request_body = MirrorAddition,
    responses((status = 200, description = "The mirror.", body = Mirror))
)]
async fn add_mirror_disks(
    caller: Caller,
    Path(path): Path<MirrorPath>,
    Body(body): Body<MirrorAddition>,
) -> Result<Response, Problem> {
    let seen = caller.client.show_mirror(&path.name).await?;
    caller.client.check_seen("mirror", &seen.name, &seen.etag)?;
    let added = caller.client.add_to_mirror(&seen, body.disks).await;
    let mirror = added.map_err(Problem::of_reference)?;
    Ok(with_warnings(Json(&mirror), &mirror.warnings))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct MemberPath {
    /// The mirror's name.
    #[param(example = "db-1")]
    name: String,
    /// The name of the disk, share or bucket.
    #[param(example = "db-2")]
    disk: String,
}

/// Remove a disk from a mirror
///
/// For admins, at the primary. Both clusters keep it as an ordinary disk.
#[utoipa::path(
    delete, path = "/mirrors/{name}/disks/{disk}", tag = "mirrors", params(MemberPath),
    responses((status = 204, description = "The disk is no longer mirrored."))
)]
async fn remove_mirror_disk(
    caller: Caller,
    Path(path): Path<MemberPath>,
) -> Result<StatusCode, Problem> {
    let seen = caller.client.show_mirror(&path.name).await?;
    caller.client.check_seen("mirror", &seen.name, &seen.etag)?;
    (caller.client.remove_from_mirror(&seen, vec![path.disk])).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Take a point now
///
/// At the primary. The peer copies it in the background.
#[utoipa::path(
    post, path = "/mirrors/{name}/sync", tag = "mirrors", params(MirrorPath),
    responses((status = 200, description = "The point is taken.", body = Mirror))
)]
async fn sync_mirror(
    caller: Caller,
    Path(path): Path<MirrorPath>,
    _: Body<Option<Empty>>,
) -> Result<Json<Mirror>, Problem> {
    path.apply(&caller, MirrorAction::Sync).await.map(Json)
}

/// Stop serving a mirror's disks
///
/// Disconnect their hosts first. The state becomes `ready-to-promote` when the peer has the final
/// point.
#[utoipa::path(
    post, path = "/mirrors/{name}/demote", tag = "mirrors", params(MirrorPath),
    responses((status = 200, description = "This cluster is demoted.", body = Mirror))
)]
async fn demote_mirror(
    caller: Caller,
    Path(path): Path<MirrorPath>,
    _: Body<Option<Empty>>,
) -> Result<Json<Mirror>, Problem> {
    path.apply(&caller, MirrorAction::Demote).await.map(Json)
}

/// How a mirror is promoted.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct MirrorPromotion {
    /// For admins: does without the peer, and so without the writes of the last `lag_seconds`.
    #[serde(default)]
    force: bool,
}

/// Make this cluster a mirror's primary
///
/// Poll the mirror until it is `serving`. Disks that were created as standby copies are closed
/// until their access is set. `warnings` names the settings that they lack.
#[utoipa::path(
    post, path = "/mirrors/{name}/promote", tag = "mirrors", params(MirrorPath),
    request_body = Option<MirrorPromotion>,
    responses(
        (status = 200, description = "The promotion has begun.", body = Mirror),
        (status = 503, description = "The final point is on its way, or a cluster is unavailable."),
    )
)]
async fn promote_mirror(
    caller: Caller,
    Path(path): Path<MirrorPath>,
    Body(body): Body<Option<MirrorPromotion>>,
) -> Result<Response, Problem> {
    let force = body.is_some_and(|body| body.force);
    let mirror = path.apply(&caller, MirrorAction::Promote { force }).await?;
    Ok(with_warnings(Json(&mirror), &mirror.warnings))
}

/// How a mirror is resynced.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct MirrorResync {
    /// Copies everything, and not only the changes since the newest common point.
    #[serde(default)]
    full: bool,
}

/// Follow the peer again
///
/// For admins, at a demoted cluster or a secondary. What only this cluster has is kept in the
/// snapshots that `diverged` names.
#[utoipa::path(
    post, path = "/mirrors/{name}/resync", tag = "mirrors", params(MirrorPath),
    request_body = Option<MirrorResync>,
    responses((status = 200, description = "The resync has begun.", body = Mirror))
)]
async fn resync_mirror(
    caller: Caller,
    Path(path): Path<MirrorPath>,
    Body(body): Body<Option<MirrorResync>>,
) -> Result<Json<Mirror>, Problem> {
    let full = body.is_some_and(|body| body.full);
    let action = MirrorAction::Resync { full };
    path.apply(&caller, action).await.map(Json)
}

/// The part of a mirror that is to be compared.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct MirrorPart {
    /// The `next_cursor` of the previous part.
    cursor: Option<String>,
}

/// Compare a part of a mirror's two copies
///
/// Repeat it until `next_cursor` is `null`. The copies are equal if no part has `differences`.
#[utoipa::path(
    post, path = "/mirrors/{name}/verify", tag = "mirrors", params(MirrorPath),
    request_body = Option<MirrorPart>,
    responses((status = 200, description = "The result for this part.", body = MirrorVerification))
)]
async fn verify_mirror(
    caller: Caller,
    Path(path): Path<MirrorPath>,
    Body(body): Body<Option<MirrorPart>>,
) -> Result<Json<MirrorVerification>, Problem> {
    let cursor = body.and_then(|body| body.cursor);
    let comparing = caller.client.compare_mirror(&path.name, cursor.as_deref());
    Ok(Json(comparing.await?))
}

/// How the clones of a drill are named.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DrillSpec {
    /// What is appended to each disk's name; `-drill` by default.
    suffix: Option<String>,
}

/// Clone a mirror's newest finished point
///
/// Mirroring goes on. The clones are closed until their access is set.
#[utoipa::path(
    post, path = "/mirrors/{name}/drill", tag = "mirrors", params(MirrorPath),
    request_body = Option<DrillSpec>,
    responses((status = 200, description = "The point and its clones.", body = MirrorDrill))
)]
async fn drill_mirror(
    caller: Caller,
    Path(path): Path<MirrorPath>,
    Body(body): Body<Option<DrillSpec>>,
) -> Result<Json<MirrorDrill>, Problem> {
    let suffix = body.and_then(|body| body.suffix);
    let suffix = suffix.unwrap_or_else(|| "-drill".into());
    // A client that disconnects must not leave half of the clones behind.
    let Caller { client, env, .. } = caller;
    let cloning = async move { client.drill_mirror(&path.name, &suffix).await };
    Ok(Json(env.to_the_end("mirror-drill", cloning).await?))
}
