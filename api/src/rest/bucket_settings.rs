//! `/buckets/{name}/settings`, and a route for each of those settings.
//!
//! Invariant: every change answers with all of the bucket's settings.

use axum::Json;
use hedgerow_admin::{BucketSetting, BucketSettings, LifecycleRule, NotificationRule};
use serde::Deserialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::buckets::BucketPath;
use super::extract::{Body, Empty, Path, Query};
use crate::Caller;
use crate::problem::Problem;

type Answer = Result<Json<BucketSettings>, Problem>;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(get_bucket_settings))
        .routes(routes!(set_bucket_versioning))
        .routes(routes!(set_bucket_policy, delete_bucket_policy))
        .routes(routes!(set_bucket_lifecycle))
        .routes(routes!(set_bucket_notifications))
        .routes(routes!(set_bucket_event_queue))
}

async fn configure(caller: Caller, path: BucketPath, setting: BucketSetting) -> Answer {
    let seen = caller.client.find_bucket(&path.name).await?;
    Ok(Json(caller.client.configure_bucket(&seen, setting).await?))
}

/// Show a bucket's endpoints, versioning, policy, lifecycle and notifications
#[utoipa::path(
    get, path = "/buckets/{name}/settings", tag = "buckets", params(BucketPath),
    responses((status = 200, description = "The settings.", body = BucketSettings))
)]
async fn get_bucket_settings(caller: Caller, Path(path): Path<BucketPath>) -> Answer {
    Ok(Json(caller.client.bucket_settings(&path.name).await?))
}

/// A bucket's versioning.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewVersioning {
    /// `false` suspends it: the versions that exist are kept.
    enabled: bool,
}

/// Enable or suspend a bucket's versioning
#[utoipa::path(
    put, path = "/buckets/{name}/versioning", tag = "buckets", params(BucketPath),
    request_body = NewVersioning,
    responses((status = 200, description = "The settings, changed.", body = BucketSettings))
)]
async fn set_bucket_versioning(
    caller: Caller,
    Path(path): Path<BucketPath>,
    Body(new): Body<NewVersioning>,
) -> Answer {
    configure(caller, path, BucketSetting::Versioning(new.enabled)).await
}

/// A bucket policy.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewBucketPolicy {
    /// The JSON document, as a string.
    policy: String,
}

/// Set a bucket's policy
///
/// The present policy does not bind this request, so it also replaces one that locks its owner out.
#[utoipa::path(
    put, path = "/buckets/{name}/policy", tag = "buckets", params(BucketPath),
    request_body = NewBucketPolicy,
    responses((status = 200, description = "The settings, changed.", body = BucketSettings))
)]
async fn set_bucket_policy(
    caller: Caller,
    Path(path): Path<BucketPath>,
    Body(new): Body<NewBucketPolicy>,
) -> Answer {
    configure(caller, path, BucketSetting::Policy(Some(new.policy))).await
}

/// Remove a bucket's policy
#[utoipa::path(
    delete, path = "/buckets/{name}/policy", tag = "buckets", params(BucketPath),
    responses((status = 200, description = "The settings, changed.", body = BucketSettings))
)]
async fn delete_bucket_policy(
    caller: Caller,
    Path(path): Path<BucketPath>,
    _: Query<Empty>,
) -> Answer {
    configure(caller, path, BucketSetting::Policy(None)).await
}

/// All lifecycle rules of a bucket.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewLifecycle {
    /// The rules; empty for none.
    rules: Vec<LifecycleRule>,
}

/// Replace a bucket's lifecycle rules
///
/// Disabled rules that an S3 client has stored are removed.
#[utoipa::path(
    put, path = "/buckets/{name}/lifecycle", tag = "buckets", params(BucketPath),
    request_body(content = NewLifecycle,
        example = json!({ "rules": [{ "prefix": "tmp/", "days": 7 }] })),
    responses((status = 200, description = "The settings, changed.", body = BucketSettings))
)]
async fn set_bucket_lifecycle(
    caller: Caller,
    Path(path): Path<BucketPath>,
    Body(new): Body<NewLifecycle>,
) -> Answer {
    configure(caller, path, BucketSetting::Lifecycle(new.rules)).await
}

/// All notification rules of a bucket.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewNotifications {
    /// The rules; empty for none.
    rules: Vec<NotificationRule>,
}

/// Replace a bucket's notification rules
///
/// Queued events are still delivered, but those for one of `missing_destinations` are discarded
/// with its last rule. A rule that keeps its id and its destination keeps the ARN that an S3 client
/// gave it.
#[utoipa::path(
    put, path = "/buckets/{name}/notifications", tag = "buckets", params(BucketPath),
    request_body = NewNotifications,
    responses((status = 200, description = "The settings, changed.", body = BucketSettings))
)]
async fn set_bucket_notifications(
    caller: Caller,
    Path(path): Path<BucketPath>,
    Body(new): Body<NewNotifications>,
) -> Answer {
    configure(caller, path, BucketSetting::Notifications(new.rules)).await
}

/// The bound on a bucket's undelivered events.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewEventQueue {
    /// At this many, changes that would cause an event are refused.
    #[schema(minimum = 1, maximum = 1_000_000)]
    limit: u32,
}

/// Set how many undelivered events a bucket holds
#[utoipa::path(
    put, path = "/buckets/{name}/event-queue", tag = "buckets", params(BucketPath),
    request_body = NewEventQueue,
    responses((status = 200, description = "The settings, changed.", body = BucketSettings))
)]
async fn set_bucket_event_queue(
    caller: Caller,
    Path(path): Path<BucketPath>,
    Body(new): Body<NewEventQueue>,
) -> Answer {
    configure(caller, path, BucketSetting::EventQueueLimit(new.limit)).await
}
