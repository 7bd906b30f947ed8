//! `/backup-schedules`: the backups that the cluster runs by itself.

use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use hedgerow_admin::{BackupSchedule, BackupSchedulePreview, ScheduledBackup};
use hedgerow_protocol::BackupSubject;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{Body, Empty, Path, Query};
use super::page::{Paging, list_of};
use super::reply::with_warnings;
use crate::Caller;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_backup_schedules))
        .routes(routes!(
            get_backup_schedule,
            set_backup_schedule,
            remove_backup_schedule
        ))
        .routes(routes!(preview_backup_schedule))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct SubjectPath {
    /// `disk:NAME` (also for a share or a bucket), `class:NAME` or `metadata`. `second:NAME` is a
    /// disk's second schedule, which has another target.
    #[param(
        pattern = "^(metadata|(disk|second|class):[a-z0-9.-]{1,128})$",
        example = "disk:db-1"
    )]
    subject: String,
}

impl SubjectPath {
    fn parsed(&self) -> Result<BackupSubject, Problem> {
        match self.subject.split_once(':') {
            Some(("disk", name)) => Ok(BackupSubject::Disk(name.into())),
            Some(("second", name)) => Ok(BackupSubject::Second(name.into())),
            Some(("class", name)) => Ok(BackupSubject::Class(name.into())),
            None if self.subject == "metadata" => Ok(BackupSubject::Metadata),
            _ => Err(Problem::invalid(
                "the subject is disk:NAME, second:NAME, class:NAME or metadata",
            )),
        }
    }
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ScheduleQuery {
    #[param(ignore)]
    limit: Option<u32>,
    #[param(ignore)]
    cursor: Option<String>,
    /// Only that of the disk of this name.
    disk: Option<String>,
}

list_of!(ScheduledBackupList, ScheduledBackup);

/// List scheduled backups
///
/// Each disk that has a schedule, of its own or from its class, with its last good backup; the classes
/// that have one; and the metadata.
#[utoipa::path(
    get, path = "/backup-schedules", tag = "backups", params(Paging, ScheduleQuery),
    responses((status = 200, description = "A page, by kind and name.", body = ScheduledBackupList))
)]
async fn list_backup_schedules(
    caller: Caller,
    Query(query): Query<ScheduleQuery>,
) -> Result<Json<ScheduledBackupList>, Problem> {
    let ScheduleQuery {
        limit,
        cursor,
        disk,
    } = query;
    let all = caller.client.scheduled_backups(disk.as_deref()).await?;
    let place = |one: &ScheduledBackup| {
        format!(
            "{}:{}{}",
            one.kind,
            one.name,
            if one.second { "+" } else { "" }
        )
    };
    let page = Paging { limit, cursor }.cut(all, place)?;
    Ok(ScheduledBackupList::of(page))
}

/// Show a backup schedule
///
/// A disk that only has its class's schedule has none here.
#[utoipa::path(
    get, path = "/backup-schedules/{subject}", tag = "backups", params(SubjectPath),
    responses((status = 200, description = "The schedule.", body = ScheduledBackup))
)]
async fn get_backup_schedule(
    caller: Caller,
    Path(path): Path<SubjectPath>,
    _: Query<Empty>,
) -> Result<Json<ScheduledBackup>, Problem> {
    let subject = path.parsed()?;
    let own = caller.client.own_backup_schedule(&subject).await?;
    let missing = || Problem::not_found(format!("{subject} has no backup schedule of its own"));
    own.map(Json).ok_or_else(missing)
}

/// Set a backup schedule
///
/// Needs `keep_last`, `keep_tiers`, or a `keep_within_seconds` of at least one interval. That of a class or
/// of the metadata is for admins. `Warning` headers say what it replaces, and which backups expire.
#[utoipa::path(
    put, path = "/backup-schedules/{subject}", tag = "backups", params(SubjectPath),
    request_body = BackupSchedule,
    responses((status = 200, description = "The schedule.", body = BackupSchedule))
)]
async fn set_backup_schedule(
    caller: Caller,
    Path(path): Path<SubjectPath>,
    _: Query<Empty>,
    Body(schedule): Body<BackupSchedule>,
) -> Result<Response, Problem> {
    let client = &caller.client;
    let preview = client
        .preview_backup_schedule(path.parsed()?, &schedule)
        .await?;
    client
        .set_backup_schedule(path.parsed()?, Some(schedule.clone()))
        .await?;
    let mut warnings = preview.warnings;
    warnings.extend(schedule.retention_warning());
    Ok(with_warnings(Json(schedule), &warnings))
}

/// Preview a backup schedule
///
/// Says what setting this schedule would replace, and which backups would then expire. It changes
/// nothing, and needs the same role as setting the schedule.
#[utoipa::path(
    post, path = "/backup-schedules/{subject}/preview", tag = "backups", params(SubjectPath),
    request_body = BackupSchedule,
    responses((status = 200, description = "What it would do.", body = BackupSchedulePreview))
)]
async fn preview_backup_schedule(
    caller: Caller,
    Path(path): Path<SubjectPath>,
    _: Query<Empty>,
    Body(schedule): Body<BackupSchedule>,
) -> Result<Json<BackupSchedulePreview>, Problem> {
    let preview = caller
        .client
        .preview_backup_schedule(path.parsed()?, &schedule);
    Ok(Json(preview.await?))
}

/// Remove a backup schedule
///
/// Its backups stay where they are. A later schedule does not expire them.
#[utoipa::path(
    delete, path = "/backup-schedules/{subject}", tag = "backups", params(SubjectPath),
    responses((status = 204, description = "The schedule is removed."))
)]
async fn remove_backup_schedule(
    caller: Caller,
    Path(path): Path<SubjectPath>,
    _: Query<Empty>,
) -> Result<StatusCode, Problem> {
    caller
        .client
        .set_backup_schedule(path.parsed()?, None)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}
