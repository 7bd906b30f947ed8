//! `/backup-targets`, and the backups at each.
//!
//! Invariant: only the request that adds a target names a path or an address.

use std::sync::Arc;

use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use hedgerow_admin::{
    BackupTarget, DiskAccessChange, DiskSpec, HasPolicy as _, QosChange, Task, with_policy_fields,
};
use hedgerow_backup::{
    Backup, BackupOptions, ExpiryRule, RestoreRequest, S3_REGION_DEFAULT, Target,
};
use hedgerow_protocol::{S3Access, S3Secret};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{Empty, Path, Query};
use super::idempotency::{IdempotencyKey, Keyed};
use super::page::{Paging, list_of};
use super::reply::Located;
use crate::Caller;
use crate::backup_jobs::Job;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_backup_targets, add_backup_target))
        .routes(routes!(get_backup_target, remove_backup_target))
        .routes(routes!(list_backups, create_backup))
        .routes(routes!(delete_backup))
        .routes(routes!(restore_backup))
        .routes(routes!(verify_backups))
        .routes(routes!(expire_backups))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct TargetPath {
    /// The target's name.
    #[param(pattern = "^[a-z0-9][a-z0-9.-]{0,62}$", example = "offsite")]
    name: String,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct BackupPath {
    /// The target's name.
    #[param(pattern = "^[a-z0-9][a-z0-9.-]{0,62}$", example = "offsite")]
    name: String,
    /// The backup's id.
    #[param(pattern = "^[A-Za-z0-9._-]{1,160}$")]
    id: String,
}

list_of!(BackupTargetList, BackupTarget);
list_of!(BackupList, Backup);

/// List backup targets
#[utoipa::path(
    get, path = "/backup-targets", tag = "backups", params(Paging),
    responses((status = 200, description = "A page of targets.", body = BackupTargetList))
)]
async fn list_backup_targets(
    caller: Caller,
    Query(paging): Query<Paging>,
) -> Result<Json<BackupTargetList>, Problem> {
    let targets = caller.client.backup_targets().await?;
    let page = paging.cut(targets, |target| target.name.clone())?;
    Ok(BackupTargetList::of(page))
}

/// A place for backups.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewBackupTarget {
    /// Its name.
    #[schema(pattern = "^[a-z0-9][a-z0-9.-]{0,62}$")]
    name: String,
    /// An absolute path, which must be the same directory on every node that serves the API; or
    /// `s3://BUCKET/PREFIX`.
    url: String,
    /// Required for S3.
    s3: Option<NewS3Access>,
    /// `false` adds it even if some proxy node cannot use it.
    check: Option<bool>,
}

/// How to reach an S3 service.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewS3Access {
    /// `https://HOST[:PORT]` or `http://HOST[:PORT]`; by default the region's at AWS.
    endpoint: Option<String>,
    /// `us-east-1` by default.
    region: Option<String>,
    /// The id of the access key.
    access_key_id: String,
    /// Its secret, which no answer shows.
    #[schema(write_only)]
    secret_access_key: String,
    /// The token that comes with temporary keys.
    #[schema(write_only)]
    session_token: Option<String>,
    /// Certificates in PEM form, to trust instead of the system's authorities.
    ca_pem: Option<String>,
}

impl From<NewS3Access> for S3Access {
    fn from(new: NewS3Access) -> Self {
        Self {
            endpoint: new.endpoint,
            region: new.region.unwrap_or_else(|| S3_REGION_DEFAULT.into()),
            access_key_id: new.access_key_id,
            secret_access_key: S3Secret(new.secret_access_key),
            session_token: new.session_token.map(S3Secret),
            ca_pem: new.ca_pem,
        }
    }
}

/// Add a backup target
///
/// For admins. Every proxy node tries the target first, and one may create its repository.
#[utoipa::path(
    post, path = "/backup-targets", tag = "backups", params(IdempotencyKey),
    request_body = NewBackupTarget,
    responses((status = 201, description = "The target.", body = BackupTarget))
)]
async fn add_backup_target(
    caller: Caller,
    request: Keyed<NewBackupTarget>,
) -> Result<Response, Problem> {
    let adding = request.once(caller, |attempt| async move {
        let NewBackupTarget {
            name,
            url,
            s3,
            check,
        } = attempt.body;
        let s3 = s3.map(S3Access::from);
        Target::new(&url, s3.clone())?;
        let mut warnings = Vec::new();
        if check != Some(false) {
            warnings = (attempt.client)
                .check_backup_target(name.clone(), url.clone(), s3.clone())
                .await?;
        }
        let adding = (attempt.client).add_backup_target(name, url, s3, Some(attempt.nonce));
        let mut target = adding.await?;
        target.warnings = warnings;
        Ok(Located::created("backup-targets", &target.name, &target))
    });
    adding.await
}

/// Show a backup target
#[utoipa::path(
    get, path = "/backup-targets/{name}", tag = "backups", params(TargetPath),
    responses((status = 200, description = "The target.", body = BackupTarget))
)]
async fn get_backup_target(
    caller: Caller,
    Path(path): Path<TargetPath>,
) -> Result<Json<BackupTarget>, Problem> {
    Ok(Json(caller.client.backup_target(&path.name).await?))
}

/// Remove a backup target
///
/// For admins. Its backups stay where they are, and running jobs go on.
#[utoipa::path(
    delete, path = "/backup-targets/{name}", tag = "backups", params(TargetPath),
    responses((status = 204, description = "The target is removed."))
)]
async fn remove_backup_target(
    caller: Caller,
    Path(path): Path<TargetPath>,
    _: Query<Empty>,
) -> Result<StatusCode, Problem> {
    caller.client.remove_backup_target(&path.name).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct BackupQuery {
    #[param(ignore)]
    limit: Option<u32>,
    #[param(ignore)]
    cursor: Option<String>,
    /// Only the backups of the disks of this name.
    disk: Option<String>,
}

/// List the backups at a target
///
/// By id: by disk, and then oldest first. A target that fails, or has lost its repository, gives
/// 503 `target_failed`.
#[utoipa::path(
    get, path = "/backup-targets/{name}/backups", tag = "backups",
    params(TargetPath, Paging, BackupQuery),
    responses((status = 200, description = "A page of backups.", body = BackupList))
)]
async fn list_backups(
    caller: Caller,
    Path(path): Path<TargetPath>,
    Query(query): Query<BackupQuery>,
) -> Result<Json<BackupList>, Problem> {
    let BackupQuery {
        limit,
        cursor,
        disk,
    } = query;
    let listing = (caller.backup_jobs).list(&caller.client, &path.name, disk.as_deref());
    let page = Paging { limit, cursor }.cut(listing.await?, |backup| backup.id.clone())?;
    Ok(BackupList::of(page))
}

/// Starts the job that `job` makes of the request's body.
async fn start<T: Send + 'static>(
    caller: Caller,
    target: String,
    request: Keyed<T>,
    job: impl FnOnce(T) -> Result<Job, Problem> + Send + 'static,
) -> Result<Response, Problem> {
    let jobs = Arc::clone(&caller.backup_jobs);
    let starting = request.once(caller, |attempt| async move {
        let job = job(attempt.body)?;
        let task = jobs.start(attempt.client, target, job, Some(attempt.nonce));
        Ok(Located::accepted(&task.await?))
    });
    starting.await
}

/// A backup to be made.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewBackup {
    /// The name of the disk, the bucket or the share.
    #[schema(pattern = "^[a-z0-9.-]{1,128}$", example = "db-1")]
    disk: String,
    /// The name of its snapshot. By default one is taken, unless an interrupted backup has one.
    #[schema(pattern = "^[A-Za-z0-9][A-Za-z0-9_.:-]{0,127}$")]
    snapshot: Option<String>,
    /// Read and store every chunk, also those that the target has.
    #[serde(default)]
    full: bool,
    /// Encrypt it even if its disk is not. The disk's later backups at this target then are too.
    #[serde(default)]
    encrypt: bool,
    /// Store zeros for data that is lost or corrupt beyond repair, instead of failing.
    #[serde(default)]
    skip_lost: bool,
}

impl From<NewBackup> for Job {
    fn from(new: NewBackup) -> Self {
        let mut options = BackupOptions::default();
        (options.encrypt, options.skip_lost) = (new.encrypt, new.skip_lost);
        let (disk, snapshot, full) = (new.disk, new.snapshot, new.full);
        Self::Create(
            hedgerow_backup::NewBackup {
                disk,
                snapshot,
                full,
            },
            options,
        )
    }
}

/// Back a disk or a snapshot up
///
/// Incrementally where that is possible. The same request resumes an interrupted backup. The
/// task's last message begins with the backup's id.
#[utoipa::path(
    post, path = "/backup-targets/{name}/backups", tag = "backups",
    params(TargetPath, IdempotencyKey), request_body = NewBackup,
    responses((status = 202, description = "The task of the backup.", body = Task))
)]
async fn create_backup(
    caller: Caller,
    Path(path): Path<TargetPath>,
    request: Keyed<NewBackup>,
) -> Result<Response, Problem> {
    start(caller, path.name, request, |new| Ok(new.into())).await
}

/// Delete a backup
///
/// Also the chunks that no other backup needs.
#[utoipa::path(
    delete, path = "/backup-targets/{name}/backups/{id}", tag = "backups", params(BackupPath),
    responses((status = 202, description = "The task of the deletion.", body = Task))
)]
async fn delete_backup(
    caller: Caller,
    Path(path): Path<BackupPath>,
    _: Query<Empty>,
) -> Result<Located, Problem> {
    let task = (caller.backup_jobs).start(caller.client, path.name, Job::Delete(path.id), None);
    Ok(Located::accepted(&task.await?))
}

with_policy_fields! {
    restorable,
    /// The disk that a backup is restored into. It has the backup's size, and the backup's policy
    /// where neither a setting nor a class is given.
    #[derive(Default, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    struct RestoreSpec {
        /// Its name, unique in the cluster.
        #[schema(pattern = "^[a-z0-9.-]{1,128}$", example = "db-1-restored")]
        name: String,
        /// Free text for people; by default that of the disk that was backed up.
        #[serde(default)]
        #[schema(max_length = 1024)]
        description: String,
        /// Its owner; `null` or `none` for none. By default the original's. It is required if that
        /// tenant is not in this cluster.
        #[serde(default, deserialize_with = "hedgerow_admin::null_as_none")]
        tenant: Option<String>,
        /// Keeps the access rules, or a bucket's grants, although the tenant is not the original's.
        #[serde(default)]
        keep_access: bool,
        /// Gives it none of the original's access rules or grants.
        #[serde(default)]
        drop_access: bool,
        /// Restores a damaged backup, or one with zeros for lost data, as far as it is intact. The
        /// rest reads as zeros.
        #[serde(default)]
        skip_damaged: bool,
        /// The class of service to take its policy (but not the block size) and QoS limits from.
        class: Option<String>,
        /// The data centres that its copies stay within; `["any"]` or empty for any. By default the
        /// original's. In another cluster it is required if the original had any.
        data_centres: Option<Vec<String>>,
        /// Whether it refuses deletion and shrinking.
        #[serde(default)]
        protected: bool,
        /// Who may use it; by default the hosts that the original admits.
        #[serde(default)]
        access: DiskAccessChange,
        /// Its limits.
        #[serde(default)]
        qos: QosChange,
    }
}

impl From<RestoreSpec> for RestoreRequest {
    fn from(spec: RestoreSpec) -> Self {
        let policy = spec.policy();
        let data_centres = match spec.data_centres {
            Some(names) if names.is_empty() => vec!["any".into()],
            given => given.unwrap_or_default(),
        };
        let mut request = Self::from(DiskSpec {
            name: spec.name,
            description: spec.description,
            tenant: spec.tenant,
            class: spec.class,
            data_centres,
            protected: spec.protected,
            access: spec.access,
            qos: spec.qos,
            ..DiskSpec::from_policy(policy)
        });
        (request.keep_access, request.drop_access) = (spec.keep_access, spec.drop_access);
        request
    }
}

/// Restore a backup into a new disk
///
/// A disk's name in place of the id stands for its newest backup. If the backup is damaged, the
/// task fails and the disk is deleted, unless `skip_damaged` is set.
#[utoipa::path(
    post, path = "/backup-targets/{name}/backups/{id}/restore", tag = "backups",
    params(BackupPath, IdempotencyKey), request_body = RestoreSpec,
    responses((status = 202, description = "The task of the restore.", body = Task))
)]
async fn restore_backup(
    caller: Caller,
    Path(path): Path<BackupPath>,
    request: Keyed<RestoreSpec>,
) -> Result<Response, Problem> {
    let BackupPath { name, id } = path;
    let job = |spec: RestoreSpec| {
        let skips = spec.skip_damaged;
        Ok(Job::Restore(id, Box::new(spec.into()), skips))
    };
    start(caller, name, request, job).await
}

/// Which backups to verify.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct VerifySpec {
    /// The id of one backup; by default all.
    #[schema(pattern = "^[A-Za-z0-9._-]{1,160}$")]
    id: Option<String>,
}

/// Verify backups
///
/// Reads and checks every chunk. The task fails if a backup is damaged; the list then shows why.
#[utoipa::path(
    post, path = "/backup-targets/{name}/verify", tag = "backups",
    params(TargetPath, IdempotencyKey), request_body = Option<VerifySpec>,
    responses((status = 202, description = "The task of the check.", body = Task))
)]
async fn verify_backups(
    caller: Caller,
    Path(path): Path<TargetPath>,
    request: Keyed<Option<VerifySpec>>,
) -> Result<Response, Problem> {
    let job = |spec: Option<VerifySpec>| Ok(Job::Verify(spec.and_then(|spec| spec.id)));
    start(caller, path.name, request, job).await
}

/// Delete old backups
///
/// Needs at least one of `keep_last`, `keep_within_seconds` and `keep_tiers`.
#[utoipa::path(
    post, path = "/backup-targets/{name}/expire", tag = "backups",
    params(TargetPath, IdempotencyKey), request_body = ExpiryRule,
    responses((status = 202, description = "The task of the expiry.", body = Task))
)]
async fn expire_backups(
    caller: Caller,
    Path(path): Path<TargetPath>,
    request: Keyed<ExpiryRule>,
) -> Result<Response, Problem> {
    let job = |rule: ExpiryRule| {
        rule.check()?;
        Ok(Job::Expire(rule))
    };
    start(caller, path.name, request, job).await
}
