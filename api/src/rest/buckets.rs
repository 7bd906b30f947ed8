//! `/buckets` and `/keys`.
//!
//! Invariant: without `force`, no request deletes a bucket that has objects or snapshots.

use std::collections::BTreeMap;

use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use hedgerow_admin::{
    AccessKey, AccessKeySpec, Bucket, BucketChange, BucketDetails, BucketFilter, BucketSpec,
    CreatedAccessKey, Health,
};
use hedgerow_protocol::DISK_PAGE_MAX;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{Body, Empty, Path, Query};
use super::idempotency::{IdempotencyKey, Keyed};
use super::order::{HealthFilter, Sort, all_disks};
use super::page::{Page, Paging, list_of};
use super::reply::Located;
use super::trash::DeleteQuery;
use crate::Caller;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_buckets, create_bucket))
        .routes(routes!(get_bucket, change_bucket, delete_bucket))
        .routes(routes!(list_access_keys, create_access_key))
        .routes(routes!(get_access_key, delete_access_key))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct BucketPath {
    /// The bucket's name.
    #[param(pattern = "^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$", example = "photos")]
    pub(super) name: String,
}

/// A bucket in a list.
#[derive(Serialize, ToSchema)]
struct ListedBucket {
    #[serde(flatten)]
    bucket: Bucket,
    /// Only in a list with `health` or `sort`.
    #[serde(skip_serializing_if = "Option::is_none")]
    health: Option<Health>,
}

list_of!(BucketList, ListedBucket);

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct BucketQuery {
    #[param(ignore)]
    limit: Option<u32>,
    #[param(ignore)]
    cursor: Option<String>,
    /// Only the buckets of this tenant.
    tenant: Option<String>,
    /// Only this health.
    #[param(inline)]
    health: Option<HealthFilter>,
    /// The order.
    #[param(inline)]
    sort: Option<Sort>,
}

/// Every bucket that passes `filter`, with its health.
async fn all_buckets(
    caller: &Caller,
    mut filter: BucketFilter,
) -> Result<Vec<ListedBucket>, Problem> {
    let disks = all_disks(&caller.client, None, filter.tenant.clone()).await?;
    let health = BTreeMap::from_iter(disks.iter().map(|it| (it.disk.id, it.health)));
    let listed = |bucket: Bucket| ListedBucket {
        health: health.get(&bucket.id).copied().flatten(),
        bucket,
    };
    let mut buckets = Vec::new();
    loop {
        let page = caller.client.page_buckets(filter.clone()).await?;
        buckets.extend(page.buckets.into_iter().map(listed));
        filter.after = page.next;
        if filter.after.is_none() {
            return Ok(buckets);
        }
    }
}

/// List buckets
///
/// By name, with totals that may be a few seconds old. A tenant sees only its own. With `health` or
/// `sort`, each page reads all disks; without them `total` is null.
#[utoipa::path(
    get, path = "/buckets", tag = "buckets", params(Paging, BucketQuery),
    responses(
        (status = 200, description = "A page of buckets.", body = BucketList),
    )
)]
async fn list_buckets(
    caller: Caller,
    Query(query): Query<BucketQuery>,
) -> Result<Json<BucketList>, Problem> {
    let (limit, cursor) = (query.limit, query.cursor);
    let paging = Paging { limit, cursor };
    let filter = BucketFilter {
        after: paging.after()?,
        limit: Some(paging.limit()?),
        tenant: query.tenant,
    };
    if query.health.is_some() || query.sort.is_some() {
        let filter = BucketFilter {
            after: None,
            limit: Some(DISK_PAGE_MAX),
            ..filter
        };
        let _turn = caller.whole_list.lock().await;
        let mut buckets = all_buckets(&caller, filter).await?;
        buckets.retain(|it| query.health.is_none_or(|health| health.admits(it.health)));
        let sort = query.sort.unwrap_or_default();
        let key = |it: &ListedBucket| sort.key(&it.bucket.name, it.health, it.bucket.totals.bytes);
        return Ok(BucketList::of(paging.cut(buckets, key)?));
    }
    let page = caller.client.page_buckets(filter).await?;
    let listed = |bucket| ListedBucket {
        bucket,
        health: None,
    };
    Ok(BucketList::of(Page {
        items: page.buckets.into_iter().map(listed).collect(),
        next: page.next,
        total: None,
    }))
}

/// Create a bucket
///
/// A bucket is a virtual disk: `/disks/{name}` changes its policy, owner and limits, and has its
/// snapshots and clones.
#[utoipa::path(
    post, path = "/buckets", tag = "buckets", params(IdempotencyKey),
    request_body(content = BucketSpec, example = json!({ "name": "photos" })),
    responses(
        (status = 201, description = "The bucket.", body = Bucket),
        (status = 409, description = "The name is taken (`exists`), or `quota_exceeded`."),
    )
)]
async fn create_bucket(caller: Caller, request: Keyed<BucketSpec>) -> Result<Response, Problem> {
    let creating = request.once(caller, |attempt| async move {
        let creating = (attempt.client).create_bucket(attempt.body, Some(attempt.nonce));
        let created = creating.await?;
        Ok(Located::created("buckets", &created.name, &created))
    });
    creating.await
}

/// Show a bucket's exact totals, versioning, quotas and object lock
#[utoipa::path(
    get, path = "/buckets/{name}", tag = "buckets", params(BucketPath),
    responses((status = 200, description = "The bucket.", body = BucketDetails))
)]
async fn get_bucket(
    caller: Caller,
    Path(path): Path<BucketPath>,
) -> Result<Json<BucketDetails>, Problem> {
    Ok(Json(caller.client.show_bucket(&path.name).await?))
}

/// Change a bucket's quotas
///
/// A quota below the bucket's totals deletes nothing, and refuses further objects.
#[utoipa::path(
    patch, path = "/buckets/{name}", tag = "buckets", params(BucketPath),
    request_body(content = BucketChange, example = json!({ "quota_bytes": 1_073_741_824 })),
    responses((status = 200, description = "The bucket, changed.", body = BucketDetails))
)]
async fn change_bucket(
    caller: Caller,
    Path(path): Path<BucketPath>,
    Body(change): Body<BucketChange>,
) -> Result<Json<BucketDetails>, Problem> {
    let seen = caller.client.find_bucket(&path.name).await?;
    Ok(Json(caller.client.change_bucket(&seen, change).await?))
}

/// Delete a bucket
///
/// One that is not empty needs `force`, and moves to the trash. A `Warning` header then names each
/// hold on its snapshots, and the object lock that an operator overrides.
/// A tenant cannot delete a bucket that has locked versions.
#[utoipa::path(
    delete, path = "/buckets/{name}", tag = "buckets", params(BucketPath, DeleteQuery),
    responses(
        (status = 204, description = "It is deleted.", headers(
            ("Hedgerow-Trash-Id" = u64, description = "Its entry in the trash, if it has one."),
            ("Hedgerow-Trash-Expires" = String, description = "Until when it can be undeleted."),
        )),
        (status = 409, description = "It is not empty (`force_required`), or locked or `protected`."),
    )
)]
async fn delete_bucket(
    caller: Caller,
    Path(path): Path<BucketPath>,
    Query(query): Query<DeleteQuery>,
) -> Result<Response, Problem> {
    let client = &caller.client;
    let seen = client.find_expected_bucket(&path.name).await?;
    let revision = client.is_conditional().then(|| seen.revision());
    let warnings = query.warnings(client, &seen.name).await;
    let deleted = client
        .delete_bucket_with(&seen, query.options(revision))
        .await;
    query.answer(deleted, warnings)
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct KeyPath {
    /// The access key's id, not its name or its secret.
    #[param(pattern = "^[A-Za-z0-9._@-]{3,128}$", example = "HRK7Q2M4XW5ZB3N6TDPA")]
    id: String,
}

impl KeyPath {
    /// A secret that was given by mistake is not quoted in the error.
    async fn find(&self, caller: &Caller) -> Result<AccessKey, Problem> {
        let mut keys = caller.client.access_keys().await?.into_iter();
        let key = keys.find(|key| key.id == self.id);
        key.ok_or_else(|| Problem::not_found("there is no access key with this id"))
    }
}

list_of!(AccessKeyList, AccessKey);

/// List access keys
///
/// By tenant and name, without their secrets. A tenant sees only its own.
#[utoipa::path(
    get, path = "/keys", tag = "buckets", params(Paging),
    responses((status = 200, description = "A page of access keys.", body = AccessKeyList))
)]
async fn list_access_keys(
    caller: Caller,
    Query(paging): Query<Paging>,
) -> Result<Json<AccessKeyList>, Problem> {
    let order = |key: &AccessKey| {
        let tenant = key.tenant.as_deref().unwrap_or_default();
        format!("{tenant} {} {}", key.name, key.id)
    };
    let keys = caller.client.access_keys().await?;
    Ok(AccessKeyList::of(paging.cut(keys, order)?))
}

/// Create or import an access key for S3 and Swift
#[utoipa::path(
    post, path = "/keys", tag = "buckets", params(IdempotencyKey),
    request_body(content = AccessKeySpec, example = json!({ "name": "backups" })),
    responses(
        (status = 201, description = "The key. Only this answer has its secret.",
            body = CreatedAccessKey),
    )
)]
async fn create_access_key(
    caller: Caller,
    request: Keyed<AccessKeySpec>,
) -> Result<Response, Problem> {
    let creating = request.once(caller, |attempt| async move {
        let created = attempt.client.add_access_key(attempt.body).await?;
        Ok(Located::created("keys", &created.key.id, &created).with_secrets(&["secret"]))
    });
    creating.await
}

/// Show an access key
#[utoipa::path(
    get, path = "/keys/{id}", tag = "buckets", params(KeyPath),
    responses((status = 200, description = "The key, without its secret.", body = AccessKey))
)]
async fn get_access_key(
    caller: Caller,
    Path(path): Path<KeyPath>,
) -> Result<Json<AccessKey>, Problem> {
    Ok(Json(path.find(&caller).await?))
}

/// Delete an access key
#[utoipa::path(
    delete, path = "/keys/{id}", tag = "buckets", params(KeyPath),
    responses((status = 204, description = "Every node refuses it within two seconds."))
)]
async fn delete_access_key(
    caller: Caller,
    Path(path): Path<KeyPath>,
    _: Query<Empty>,
) -> Result<StatusCode, Problem> {
    let key = path.find(&caller).await?;
    caller.client.check_seen("key", &key.name, &key.etag)?;
    caller.client.delete_access_key(&key).await?;
    Ok(StatusCode::NO_CONTENT)
}
