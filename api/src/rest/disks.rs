//! `/disks`.
//!
//! Invariant: without `force`, no request cuts data off a disk or deletes one that a host uses.
//! Both checks hold under races: the root applies a resize only to the size that was checked here,
//! and checks a deletion itself.

use std::pin::pin;
use std::time::Duration;

use axum::Json;
use axum::response::{IntoResponse, Response};
use hedgerow_admin::{
    AdminError, BlockedCommand, Diagnosis, Disk, DiskChange, DiskCopies, DiskDetails, DiskFilter,
    DiskKind, DiskSpec, ErrorCode, Rates, RatesQuery, Savings, Task, TaskKind,
};
use serde::Deserialize;
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{Body, Path, Query};
use super::idempotency::{IdempotencyKey, Keyed};
use super::monitoring::RateWindow;
use super::order::{HealthFilter, Sort, all_disks};
use super::page::{Page, Paging, list_of};
use super::reply::{Located, with_warnings};
use super::reservation::Condition;
use super::schedule::{self, Scheduled};
use super::trash::{DeleteQuery, PurgeQuery};
use super::{clustering, may_retry, tasks};
use crate::Caller;
use crate::problem::Problem;

/// A shrink that takes longer than this is answered with its task.
const SHRINK_WAIT: Duration = Duration::from_secs(2);

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_disks, create_disk))
        .routes(routes!(get_disk, change_disk, delete_disk))
        .routes(routes!(resize_disk))
        .routes(routes!(rename_disk))
        .routes(routes!(admit_clients))
        .routes(routes!(get_disk_copies))
        .routes(routes!(get_disk_savings))
        .routes(routes!(get_disk_rates))
        .routes(routes!(diagnose_disk))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct DiskPath {
    /// The disk's name.
    #[param(pattern = "^[a-z0-9.-]{1,128}$", example = "db-1")]
    pub(super) name: String,
}

list_of!(DiskList, DiskDetails);

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct DiskQuery {
    #[param(ignore)]
    limit: Option<u32>,
    #[param(ignore)]
    cursor: Option<String>,
    /// Only names that contain this, whatever its case.
    search: Option<String>,
    /// Only the disks of this tenant.
    tenant: Option<String>,
    /// Only this kind.
    #[param(inline)]
    kind: Option<DiskKind>,
    /// Only this health.
    #[param(inline)]
    health: Option<HealthFilter>,
    /// The order.
    #[param(inline)]
    sort: Option<Sort>,
}

/// List disks
///
/// By name. A tenant sees only its own. With `kind`, `health` or `sort`, each page reads all disks.
#[utoipa::path(
    get, path = "/disks", tag = "disks", params(Paging, DiskQuery),
    responses((status = 200, description = "A page of disks.", body = DiskList))
)]
async fn list_disks(
    caller: Caller,
    Query(query): Query<DiskQuery>,
) -> Result<Json<DiskList>, Problem> {
    let DiskQuery {
        limit,
        cursor,
        search,
        tenant,
        kind,
        health,
        sort,
    } = query;
    let paging = Paging { limit, cursor };
    let (after, limit) = (paging.after()?, Some(paging.limit()?));
    if kind.is_some() || health.is_some() || sort.is_some() {
        let _turn = caller.whole_list.lock().await;
        let mut disks = all_disks(&caller.client, search, tenant).await?;
        disks.retain(|it| kind.is_none_or(|kind| kind == it.kind));
        disks.retain(|it| health.is_none_or(|health| health.admits(it.health)));
        let key = |it: &DiskDetails| {
            let used = it
                .share
                .as_ref()
                .and_then(|share| share.used_bytes)
                .or(it.used_bytes);
            (sort.unwrap_or_default()).key(&it.disk.name, it.health, used.unwrap_or(0))
        };
        return Ok(DiskList::of(paging.cut(disks, key)?));
    }
    let page = caller
        .client
        .page_disks(DiskFilter {
            after,
            limit,
            search,
            tenant,
        })
        .await?;
    Ok(DiskList::of(Page {
        items: page.disks,
        next: page.next,
        total: Some(page.total),
    }))
}

/// Create a thin virtual disk or an NFS share
///
/// Answers once hosts can log in to it. Without a class, it has three copies on HDD and blocks of
/// 512 bytes. `access_notice` in the answer says if every host may write it, or none may use it.
#[utoipa::path(
    post, path = "/disks", tag = "disks", params(IdempotencyKey),
    request_body(
        content = DiskSpec,
        example = json!({ "name": "db-1", "size_bytes": 1_073_741_824 })
    ),
    responses(
        (status = 201, description = "The disk.", body = DiskDetails),
        (status = 409, description = "The name is taken (`exists`), or `quota_exceeded`."),
    )
)]
async fn create_disk(caller: Caller, request: Keyed<Value>) -> Result<Response, Problem> {
    let request = request.read(Scheduled::<DiskSpec>::read)?;
    let creating = request.once(caller, |attempt| async move {
        let (client, schedule) = (&attempt.client, attempt.body.schedule.flatten());
        if let Some(schedule) = schedule {
            schedule::check(schedule)?;
        }
        let creating = client.provision_disk(attempt.body.form, Some(attempt.nonce));
        let mut created = creating.await?;
        if schedule.is_some() {
            created = schedule::set_after(client, created, schedule, "created").await?;
        }
        Ok(Located::created("disks", &created.disk.name, &created))
    });
    creating.await
}

/// Show a disk's policy, its usage and who is attached
#[utoipa::path(
    get, path = "/disks/{name}", tag = "disks", params(DiskPath),
    responses((status = 200, description = "The disk.", body = DiskDetails))
)]
async fn get_disk(
    caller: Caller,
    Path(path): Path<DiskPath>,
) -> Result<Json<DiskDetails>, Problem> {
    Ok(Json(caller.client.show_disk(&path.name).await?))
}

/// Change a disk's policy, owner, access rules, exports or limits
///
/// The change applies whole or not at all, also while the disk is in use. Only `schedule` is set in a
/// second step, whose failure is a 503. A `description` that completes an import ends its fills first.
#[utoipa::path(
    patch, path = "/disks/{name}", tag = "disks", params(DiskPath, PurgeQuery),
    request_body(content = DiskChange, example = json!({ "qos": { "max_iops": 5000 } })),
    responses(
        (status = 200, description = "The disk, changed.", body = DiskDetails),
        (status = 202, description = "The disk is changed, and its data is moving.", body = Task),
    )
)]
async fn change_disk(
    caller: Caller,
    Path(path): Path<DiskPath>,
    Query(query): Query<PurgeQuery>,
    Body(mut body): Body<Value>,
) -> Result<Response, Problem> {
    let condition = Condition::take(&mut body)?;
    let clustered = clustering::take(&mut body)?;
    let Scheduled {
        form: change,
        schedule,
    } = Scheduled::<DiskChange>::read(body)?;
    let (client, mut attempt) = (&caller.client, 1);
    if let Some(Some(schedule)) = schedule {
        schedule::check(schedule)?;
    }
    let (before, mut after) = loop {
        let seen = client.show_expected_disk(&path.name).await?;
        condition.check(&seen)?;
        let is_empty = change == DiskChange::default() && clustered.is_none();
        let result = match schedule.filter(|_| is_empty) {
            Some(schedule) if schedule == seen.schedule => Ok(seen.clone()),
            Some(schedule) => client.set_schedule(&seen, schedule).await,
            None => {
                let blocked = BlockedCommand::ChangeDisk(path.name.clone());
                let apply = || client.change_disk_and_clustering(&seen, change.clone(), clustered);
                query.run(client, blocked, apply).await
            }
        };
        if !may_retry(&result, attempt) {
            break (seen, result?);
        }
        attempt += 1;
    };
    if let Some(schedule) = schedule {
        after = schedule::set_after(client, after, schedule, "changed").await?;
    }
    let warnings = after.warnings.clone();
    if moves_data(&before, &after)
        && let Some(task) = tasks::running(client, TaskKind::PolicyChange, &path.name).await
    {
        return Ok(with_warnings(task, &warnings));
    }
    Ok(with_warnings(Json(after), &warnings))
}

fn moves_data(before: &DiskDetails, after: &DiskDetails) -> bool {
    let placed = |details: &DiskDetails| {
        let policy = &details.disk.policy;
        (
            policy.replication_factor,
            policy.placement,
            policy.residence,
        )
    };
    placed(before) != placed(after) || before.data_centres != after.data_centres
}

/// Delete a disk or a share
///
/// It moves to the trash with its snapshots, and `POST /trash/{id}/undelete` brings it back. Its
/// clones keep their data. With `force`, a `Warning` header names each hold on its snapshots.
#[utoipa::path(
    delete, path = "/disks/{name}", tag = "disks", params(DiskPath, DeleteQuery),
    responses(
        (status = 204, description = "It is deleted.", headers(
            ("Hedgerow-Trash-Id" = u64, description = "Its entry in the trash, if it has one."),
            ("Hedgerow-Trash-Expires" = String, description = "Until when it can be undeleted."),
        )),
        (status = 409, description = "It is in use (`force_required`), `held` or `protected`."),
    )
)]
async fn delete_disk(
    caller: Caller,
    Path(path): Path<DiskPath>,
    Query(query): Query<DeleteQuery>,
) -> Result<Response, Problem> {
    let client = &caller.client;
    let (disk, revision) = client.find_expected_revision(&path.name).await?;
    let warnings = query.warnings(client, &disk.name).await;
    let deleted = client
        .delete_disk_with(&disk, query.options(revision))
        .await;
    query.answer(deleted, warnings)
}

/// A disk's new size.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Resize {
    /// A multiple of the disk's block size, at most 1 EiB.
    #[schema(
        minimum = 512,
        maximum = 1_152_921_504_606_846_976_u64,
        multiple_of = 512,
        example = 2_147_483_648_u64
    )]
    size_bytes: u64,
    /// Allow shrinking, which discards a disk's data beyond the new size.
    #[serde(default)]
    force: bool,
}

impl Resize {
    fn check(&self, disk: &Disk, is_bucket: bool) -> Result<(), Problem> {
        // The node refuses a bucket and any other size, and `force` would not help.
        let is_valid =
            self.size_bytes > 0 && self.size_bytes.is_multiple_of(disk.block_size.into());
        let is_valid = is_valid && !is_bucket;
        if is_valid && self.size_bytes < disk.size_bytes && !self.force {
            // The node refuses a size below what a share's files take.
            let effect = match disk.has_nfs_url() {
                true => "leaves its hosts less room",
                false => "discards the data beyond the new size",
            };
            return Err(Problem::force_required(format!(
                "shrinking {} from {} to {} bytes {effect}; confirm that (REST: \"force\": true)",
                disk.name, disk.size_bytes, self.size_bytes
            )));
        }
        Ok(())
    }
}

/// Grow or shrink a disk
///
/// A disk can grow while it is in use. Shrinking needs `force`, and that no host is attached.
/// A share shrinks without either, as far as its files allow.
#[utoipa::path(
    post, path = "/disks/{name}/resize", tag = "disks", params(DiskPath), request_body = Resize,
    responses(
        (status = 200, description = "The disk, resized.", body = Disk),
        (status = 202, description = "It has shrunk, and what was cut off is being cleared.",
            body = Task),
        (status = 409, description = "`force_required`, `in_use`, `protected`, `quota_exceeded`."),
    )
)]
async fn resize_disk(
    caller: Caller,
    Path(path): Path<DiskPath>,
    Body(resize): Body<Resize>,
) -> Result<Response, Problem> {
    let (client, mut attempt) = (&caller.client, 1);
    let mut disk = client.find_expected_disk(&path.name).await?;
    loop {
        resize.check(&disk, client.is_bucket(&disk).await?)?;
        let result = resize_or_follow(&caller, &disk, resize.size_bytes).await;
        if !may_retry(&result, attempt) || (resize.force && !client.is_conditional()) {
            return Ok(result?);
        }
        let now = client.find_disk(&path.name).await?;
        // The attempt itself may have set the size, and so changed the tag.
        let is_set = now.id == disk.id && now.size_bytes == resize.size_bytes;
        disk = match client.is_conditional() && !is_set {
            true => client.find_expected_disk(&path.name).await?,
            false => now,
        };
        // A forced retry could cut off what another request has added meanwhile.
        if resize.force {
            return Ok(result?);
        }
        attempt += 1;
    }
}

/// The node finishes the work if nobody waits for it.
async fn resize_or_follow(
    caller: &Caller,
    disk: &Disk,
    size_bytes: u64,
) -> Result<Response, AdminError> {
    let mut resizing = pin!(caller.client.resize_disk(disk, size_bytes));
    loop {
        if let Ok(resized) = caller.env.timeout(SHRINK_WAIT, resizing.as_mut()).await {
            return Ok(Json(resized?).into_response());
        }
        // The task of an earlier shrink says nothing of this request, so the size must be in force.
        let now = caller.client.find_disk(&disk.name).await;
        if now.is_ok_and(|now| now.id == disk.id && now.size_bytes == size_bytes)
            && let Some(task) = tasks::running(&caller.client, TaskKind::Shrink, &disk.name).await
        {
            return Ok(task.into_response());
        }
    }
}

/// A disk's new name.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Renaming {
    /// The new name.
    #[schema(pattern = "^[a-z0-9.-]{1,128}$")]
    name: String,
}

/// Rename a disk or a share that no host uses
///
/// It keeps its data, snapshots, clones, schedules and access rules. Its URLs change. Its backup
/// schedule deletes no backup until it is set again.
#[utoipa::path(
    post, path = "/disks/{name}/rename", tag = "disks", params(DiskPath), request_body = Renaming,
    responses((status = 200, description = "The disk.", body = DiskDetails))
)]
async fn rename_disk(
    caller: Caller,
    Path(path): Path<DiskPath>,
    Body(new): Body<Renaming>,
) -> Result<Response, Problem> {
    let seen = caller.client.show_expected_disk(&path.name).await?;
    let renamed = caller.client.rename_disk(&seen, &new.name).await;
    if caller.client.is_conditional()
        && may_retry(&renamed, 1)
        && let Err(error) = caller.client.show_expected_disk(&path.name).await
        && error.code == ErrorCode::Changed
    {
        return Err(error.into());
    }
    let renamed = renamed?;
    let warning = caller.client.backup_rename_warning(&path.name, &new.name);
    let warnings = Vec::from_iter(warning.await);
    Ok(with_warnings(Json(renamed), &warnings))
}

/// The clients to admit. Give either `clients` or `all`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Admission {
    /// Their names, as in the disk's `refused_clients`.
    #[serde(default)]
    clients: Vec<String>,
    /// Admit every client that the disk refuses.
    #[serde(default)]
    all: bool,
}

/// Let clients use a disk that were connected at its revert, or to a deleted disk of its name
#[utoipa::path(
    post, path = "/disks/{name}/admit", tag = "disks", params(DiskPath),
    request_body(content = Admission, example = json!({ "all": true })),
    responses((status = 200, description = "The disk.", body = DiskDetails))
)]
async fn admit_clients(
    caller: Caller,
    Path(path): Path<DiskPath>,
    Body(Admission { clients, all }): Body<Admission>,
) -> Result<Json<DiskDetails>, Problem> {
    if all != clients.is_empty() {
        return Err(Problem::invalid("give either \"clients\" or \"all\": true"));
    }
    let disk = caller.client.find_expected_disk(&path.name).await?;
    Ok(Json(
        caller
            .client
            .admit_clients(&disk, (!all).then_some(clients))
            .await?,
    ))
}

/// Show which nodes hold a disk's copies
#[utoipa::path(
    get, path = "/disks/{name}/copies", tag = "disks", params(DiskPath),
    responses((status = 200, description = "The copies, by node.", body = DiskCopies))
)]
async fn get_disk_copies(
    caller: Caller,
    Path(path): Path<DiskPath>,
) -> Result<Json<DiskCopies>, Problem> {
    Ok(Json(caller.client.locate_disk(&path.name).await?))
}

/// Show what thin provisioning, deduplication and compression save on a disk or bucket
#[utoipa::path(
    get, path = "/disks/{name}/savings", tag = "disks", params(DiskPath),
    responses((status = 200, description = "The savings, measured now.", body = Savings))
)]
async fn get_disk_savings(
    caller: Caller,
    Path(path): Path<DiskPath>,
) -> Result<Json<Savings>, Problem> {
    Ok(Json(caller.client.disk_savings(&path.name).await?))
}

/// Show a disk's live IOPS, throughput and latency
#[utoipa::path(
    get, path = "/disks/{name}/rates", tag = "disks", params(DiskPath, RateWindow),
    responses((status = 200, description = "The rates of this disk alone.", body = Rates))
)]
async fn get_disk_rates(
    caller: Caller,
    Path(path): Path<DiskPath>,
    Query(window): Query<RateWindow>,
) -> Result<Json<Rates>, Problem> {
    let query = RatesQuery {
        disk: Some(path.name),
        window_seconds: window.window_seconds,
        history_seconds: window.history_seconds,
        limit: None,
    };
    Ok(Json(caller.client.rates(&query).await?))
}

/// Name the stage and node behind a disk's slowest requests
#[utoipa::path(
    get, path = "/disks/{name}/why", tag = "disks", params(DiskPath),
    responses((status = 200, description = "As `hedgerow why --json`.", body = Diagnosis))
)]
async fn diagnose_disk(
    caller: Caller,
    Path(path): Path<DiskPath>,
) -> Result<Json<Diagnosis>, Problem> {
    Ok(Json(caller.client.why(&path.name).await?))
}
