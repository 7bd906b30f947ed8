//! `/trash`, and what the routes that delete, or that the trash blocks, have in common.
//!
//! Invariant: only `DELETE /trash/{id}` and `?purge=true` destroy what the trash would keep.

use axum::Json;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use hedgerow_admin::{
    AdminClient, AdminError, BlockedCommand, DeleteOptions, Deleted, ErrorCode, TrashedDisk,
    Undeleted,
};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{Body, Empty, Path, Query};
use super::page::{Paging, list_of};
use super::reply::{Located, with_warnings};
use crate::Caller;
use crate::problem::Problem;

/// In the answer to a deletion: the id of its entry in the trash, and the entry's `expires_at`.
const ID_HEADER: &str = "hedgerow-trash-id";
const EXPIRY_HEADER: &str = "hedgerow-trash-expires";

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_trash))
        .routes(routes!(get_trash_entry, purge_trash_entry))
        .routes(routes!(undelete_trash_entry))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct EntryPath {
    /// The entry's id, which is that of its disk.
    #[param(example = 7)]
    id: u64,
}

list_of!(TrashList, TrashedDisk);

/// List the trash
///
/// The deleted disks, shares and buckets that can be undeleted, the latest deletion first. A tenant
/// sees only its own.
#[utoipa::path(
    get, path = "/trash", tag = "trash", params(Paging),
    responses(
        (status = 200, description = "A page of entries.", body = TrashList),
        (status = 409, description = "The cluster has no trash yet (`needs_upgrade`)."),
    )
)]
async fn list_trash(
    caller: Caller,
    Query(paging): Query<Paging>,
) -> Result<Json<TrashList>, Problem> {
    let entries = caller.client.list_trash().await?;
    let key = |entry: &TrashedDisk| latest_first(&entry.deleted_at, entry.id);
    Ok(TrashList::of(paging.cut(entries, key)?))
}

/// A key that sorts a later RFC 3339 time before an earlier one.
fn latest_first(time: &str, id: u64) -> String {
    let complement = |c: char| char::from_digit(9 - c.to_digit(10)?, 10);
    let time = String::from_iter(time.chars().filter_map(complement));
    format!("{time} {:020}", u64::MAX - id)
}

/// Show an entry of the trash
#[utoipa::path(
    get, path = "/trash/{id}", tag = "trash", params(EntryPath),
    responses(
        (status = 200, description = "The entry.", body = TrashedDisk),
        (status = 409, description = "The cluster has no trash yet (`needs_upgrade`)."),
    )
)]
async fn get_trash_entry(
    caller: Caller,
    Path(path): Path<EntryPath>,
) -> Result<Json<TrashedDisk>, Problem> {
    let entry = caller.client.find_in_trash(None, Some(path.id)).await?;
    Ok(Json(entry))
}

/// How to undelete.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Undelete {
    /// Its new name; by default the name that it had.
    #[schema(pattern = "^[a-z0-9.-]{1,128}$", example = "db-2")]
    name: Option<String>,
}

/// Undelete a disk, share or bucket
///
/// It returns with its snapshots. The hosts that were connected at its deletion are refused until
/// they are admitted.
#[utoipa::path(
    post, path = "/trash/{id}/undelete", tag = "trash", params(EntryPath),
    request_body = Option<Undelete>,
    responses(
        (status = 200, description = "It is back.", body = Undeleted),
        (status = 409, description = "The name is taken (`exists`), or `quota_exceeded`."),
    )
)]
async fn undelete_trash_entry(
    caller: Caller,
    Path(path): Path<EntryPath>,
    Body(body): Body<Option<Undelete>>,
) -> Result<Located, Problem> {
    let (client, name) = (&caller.client, body.unwrap_or_default().name);
    let entry = client.find_in_trash(None, Some(path.id)).await?;
    let undeleted: Undeleted = client.undelete(&entry, name.as_deref()).await?;
    let location = ["disks", undeleted.disk.name.as_str()];
    Ok(Located::at(StatusCode::OK, &location, &undeleted))
}

/// Purge an entry of the trash
///
/// For operators. This destroys its data and snapshots, and cannot be undone.
#[utoipa::path(
    delete, path = "/trash/{id}", tag = "trash", params(EntryPath),
    responses(
        (status = 204, description = "It is destroyed. Its space is reclaimed in the background."),
        (status = 409, description = "The cluster is held after a recovery (`protected`)."),
    )
)]
async fn purge_trash_entry(
    caller: Caller,
    Path(path): Path<EntryPath>,
    _: Query<Empty>,
) -> Result<StatusCode, Problem> {
    let entry = caller.client.find_in_trash(None, Some(path.id)).await?;
    caller.client.purge(&entry).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Clone, Copy, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct DeleteQuery {
    /// Delete it even if a host uses it, a snapshot is held, or it is a bucket that is not empty.
    /// What is protected is never deleted.
    #[serde(default)]
    force: bool,
    /// Destroy it now, instead of keeping it in the trash. For operators; it cannot be undone.
    #[serde(default)]
    purge: bool,
}

impl DeleteQuery {
    /// `revision` is that of the disk which `If-Match` has named.
    pub(super) fn options(self, revision: Option<u64>) -> DeleteOptions {
        DeleteOptions {
            force: self.force,
            purge: self.purge,
            revision,
        }
    }

    /// The holds and locks that `force` passes over. Ask before the deletion.
    pub(super) async fn warnings(self, client: &AdminClient, name: &str) -> Vec<String> {
        match self.force {
            true => client.deletion_warnings(name).await,
            false => Vec::new(),
        }
    }

    /// The answer to a deletion that has ended with `result`.
    pub(super) fn answer(
        self,
        result: Result<Deleted, AdminError>,
        mut warnings: Vec<String>,
    ) -> Result<Response, Problem> {
        let deleted = result.map_err(|error| {
            let detail = format!("{error}; you can delete it anyway (REST: ?force=true)");
            match error.code {
                ErrorCode::InUse if !self.force => Problem::force_required(detail),
                ErrorCode::Held if !self.force => AdminError::new(error.code, detail).into(),
                _ => error.into(),
            }
        })?;
        warnings.extend(deleted.warnings);
        let mut response = with_warnings(StatusCode::NO_CONTENT, &warnings);
        if let Some(entry) = deleted.trash {
            let expiry = HeaderValue::try_from(entry.expires_at).expect("a time is ASCII");
            let headers = response.headers_mut();
            headers.insert(ID_HEADER, HeaderValue::from(entry.id));
            headers.insert(EXPIRY_HEADER, expiry);
        }
        Ok(response)
    }
}

#[derive(Clone, Copy, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct PurgeQuery {
    /// If entries of the trash block this (`blocked_by_trash`), destroy them. It cannot be undone.
    #[serde(default)]
    pub(super) purge: bool,
}

impl PurgeQuery {
    /// Runs `attempt`. With `purge`, purges the entries that block `command`, and runs it again.
    pub(super) async fn run<T, F>(
        self,
        client: &AdminClient,
        command: BlockedCommand,
        attempt: impl Fn() -> F,
    ) -> Result<T, AdminError>
    where
        F: Future<Output = Result<T, AdminError>>,
    {
        let error = match attempt().await {
            Err(error) if self.purge => error,
            result => return result,
        };
        client.purge_blocking(command, error).await?;
        attempt().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_deletion_sorts_first() {
        let keys = [
            latest_first("2027-01-01T00:00:00.000Z", 3),
            latest_first("2026-12-31T23:59:59.999Z", 10),
            latest_first("2026-12-31T23:59:59.999Z", 9),
            latest_first("2026-12-31T23:59:59.099Z", 11),
        ];
        assert!(keys.is_sorted(), "{keys:?}");
    }
}
