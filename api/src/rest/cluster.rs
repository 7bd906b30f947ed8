//! `/settings`, `/upgrade`, `/scrub` and `/shards`.

use axum::Json;
use axum::response::Response;
use hedgerow_admin::{ClusterSettings, FeatureLevels, Scrub, Shards, Task, TaskKind};
use hedgerow_protocol::Settings;
use serde::{Deserialize, Deserializer};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{Body, Empty, Path, Query};
use super::idempotency::{Attempt, IdempotencyKey, Keyed};
use super::{may_retry, tasks};
use crate::Caller;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(get_settings, change_settings))
        .routes(routes!(get_feature_levels, upgrade_cluster))
        .routes(routes!(get_scrub, start_scrub))
        .routes(routes!(list_shards))
        .routes(routes!(split_shard))
}

/// Show the cluster's settings and their defaults
#[utoipa::path(
    get, path = "/settings", tag = "cluster",
    responses((status = 200, description = "The settings.", body = ClusterSettings))
)]
async fn get_settings(caller: Caller) -> Result<Json<ClusterSettings>, Problem> {
    Ok(Json(caller.client.settings().await?))
}

/// The settings that are to change.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SettingsChange {
    /// A node that has been down for so long is rebuilt elsewhere: 1 second to 30 days.
    #[serde(default, deserialize_with = "present")]
    #[schema(minimum = 1000, maximum = 2_592_000_000_u64, nullable = false)]
    rebuild_after_ms: Option<u64>,
    /// A rebuild, a drain or a change of policy fills a pool no further than this.
    #[serde(default, deserialize_with = "present")]
    #[schema(minimum = 85, maximum = 100, nullable = false)]
    rebuild_fill_limit_percent: Option<u8>,
    /// The limit on each node's background work; `null` for none.
    #[serde(default, deserialize_with = "present")]
    #[schema(value_type = Option<u64>, minimum = 1_048_576)]
    background_bytes_per_second: Option<Option<u64>>,
    /// Whether data moves to even out the pools.
    #[serde(default, deserialize_with = "present")]
    #[schema(nullable = false)]
    rebalance: Option<bool>,
    /// A shard with more live blobs than this is split; `null` for never.
    #[serde(default, deserialize_with = "present")]
    #[schema(value_type = Option<u64>, minimum = 8)]
    split_after_blobs: Option<Option<u64>>,
    /// The period over which the requests to a container of the residence `auto` are counted.
    #[serde(default, deserialize_with = "present")]
    #[schema(minimum = 2000, maximum = 86_400_000, nullable = false)]
    tier_window_ms: Option<u64>,
    /// With this many in a window it moves to flash.
    #[serde(default, deserialize_with = "present")]
    #[schema(minimum = 1, maximum = 1_000_000_000, nullable = false)]
    tier_hot_requests: Option<u64>,
    /// After so long with less than an eighth of that it moves to HDD.
    #[serde(default, deserialize_with = "present")]
    #[schema(minimum = 2000, maximum = 31_536_000_000_u64, nullable = false)]
    tier_cold_after_ms: Option<u64>,
    /// Such containers fill a flash pool no further than this.
    #[serde(default, deserialize_with = "present")]
    #[schema(minimum = 1, maximum = 85, nullable = false)]
    tier_flash_limit_percent: Option<u8>,
    /// Whether a new disk or share is closed unless its request says who may use it.
    #[serde(default, deserialize_with = "present")]
    #[schema(nullable = false)]
    new_disks_closed: Option<bool>,
    /// How long a deleted disk, share or bucket can be undeleted. A shorter time applies only to
    /// later deletions.
    #[serde(default, deserialize_with = "present")]
    #[schema(maximum = 31_622_400_000_u64, nullable = false)]
    trash_time_ms: Option<u64>,
    /// Whether an operator may delete or revert a bucket that has locked versions. `null`, the
    /// default, refuses. `false` refuses for good: it cannot be undone, and needs `force`.
    #[serde(default, deserialize_with = "present")]
    #[schema(value_type = Option<bool>)]
    lock_override: Option<Option<bool>>,
    /// Confirms a change that cannot be undone.
    #[serde(default)]
    force: bool,
}

/// Leaves `None` to absent fields, so that `null` is a value like any other.
fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    field: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(field).map(Some)
}

impl SettingsChange {
    fn apply(&self, settings: &mut Settings) {
        fn set<T>(setting: &mut T, value: Option<T>) {
            if let Some(value) = value {
                *setting = value;
            }
        }
        set(&mut settings.rebuild_after_ms, self.rebuild_after_ms);
        set(
            &mut settings.background_bytes_per_second,
            self.background_bytes_per_second,
        );
        set(&mut settings.rebalance, self.rebalance);
        set(&mut settings.split_after_blobs, self.split_after_blobs);
        if let Some(chosen) = self.lock_override {
            settings.set_lock_override(chosen);
        }
        if let Some(closes) = self.new_disks_closed {
            settings.set_closes_new_disks(closes);
        }
        if let Some(percent) = self.rebuild_fill_limit_percent {
            settings.set_fill_limit(percent);
        }
        if let Some(time_ms) = self.trash_time_ms {
            settings.set_trash_time(std::time::Duration::from_millis(time_ms));
        }
        let mut tiers = settings.tiers();
        set(&mut tiers.window_ms, self.tier_window_ms);
        set(&mut tiers.hot_requests, self.tier_hot_requests);
        set(&mut tiers.cold_after_ms, self.tier_cold_after_ms);
        set(
            &mut tiers.flash_limit_percent,
            self.tier_flash_limit_percent,
        );
        if tiers != settings.tiers() {
            settings.set_tiers(tiers);
        }
    }
}

/// Change the cluster's settings
#[utoipa::path(
    patch, path = "/settings", tag = "cluster",
    request_body(content = SettingsChange, example = json!({ "rebuild_after_ms": 600_000 })),
    responses(
        (status = 200, description = "The settings, changed.", body = ClusterSettings),
        (status = 409, description = "The change cannot be undone (`force_required`)."),
    )
)]
async fn change_settings(
    caller: Caller,
    Body(change): Body<SettingsChange>,
) -> Result<Json<ClusterSettings>, Problem> {
    let is_unconfirmed = change.lock_override == Some(Some(false)) && !change.force;
    if is_unconfirmed && caller.client.settings().await?.settings.lock_override != Some(false) {
        return Err(Problem::force_required(
            "turning the override of object locks off cannot be undone: nobody can then delete or \
             revert a bucket until its locks have ended; confirm that (REST: \"force\": true)",
        ));
    }
    Ok(Json(
        caller
            .client
            .change_settings(|settings| change.apply(settings))
            .await?,
    ))
}

/// Show the feature level of the cluster and of each node
///
/// The answer also names the connected hosts that the newest level would refuse.
#[utoipa::path(
    get, path = "/upgrade", tag = "cluster",
    responses((status = 200, description = "The levels.", body = FeatureLevels))
)]
async fn get_feature_levels(caller: Caller) -> Result<Json<FeatureLevels>, Problem> {
    Ok(Json(caller.client.check_upgrade().await?))
}

/// How to upgrade.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Upgrade {
    /// Do not wait for nodes that are marked down. Upgrade them before they start again.
    #[serde(default)]
    ignore_down: bool,
    /// Upgrade even if the level refuses hosts that are connected, which `GET /upgrade` names.
    #[serde(default)]
    cut_off_hosts: bool,
}

/// Raise the cluster to the newest feature level of its nodes
///
/// After this, nodes cannot be downgraded.
#[utoipa::path(
    post, path = "/upgrade", tag = "cluster", request_body = Option<Upgrade>,
    responses(
        (status = 200, description = "The cluster is at the newest level.", body = FeatureLevels),
        (status = 409, description = "A node runs an older version (`needs_upgrade`), or \
            the level would refuse a connected host (`in_use`)."),
    )
)]
async fn upgrade_cluster(
    caller: Caller,
    Body(body): Body<Option<Upgrade>>,
) -> Result<Json<FeatureLevels>, Problem> {
    let (body, levels) = (
        body.unwrap_or_default(),
        caller.client.check_upgrade().await?,
    );
    if !levels.is_current() && !body.cut_off_hosts {
        levels.check_ready(body.ignore_down)?;
        levels.check_hosts()?;
    }
    let raising = caller
        .client
        .finalise(levels.newest_level, body.ignore_down);
    Ok(Json(raising.await?))
}

/// The nodes of a scrub.
#[derive(Default, Deserialize, IntoParams, ToSchema)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ScrubScope {
    /// Only the pools of the node with this name or id.
    node: Option<String>,
}

/// Show the running or last scrub
#[utoipa::path(
    get, path = "/scrub", tag = "cluster", params(ScrubScope),
    responses((status = 200, description = "What it has checked and found.", body = Scrub))
)]
async fn get_scrub(
    caller: Caller,
    Query(scope): Query<ScrubScope>,
) -> Result<Json<Scrub>, Problem> {
    Ok(Json(
        caller.client.scrub_status(scope.node.as_deref()).await?,
    ))
}

/// Check every stored copy now, and repair those that are damaged
///
/// A scrub that is running starts over.
#[utoipa::path(
    post, path = "/scrub", tag = "cluster", params(IdempotencyKey),
    request_body = Option<ScrubScope>,
    responses((status = 202, description = "The scrub has begun.", body = Task))
)]
async fn start_scrub(
    caller: Caller,
    request: Keyed<Option<ScrubScope>>,
) -> Result<Response, Problem> {
    let starting = request.once(caller, |attempt| async move {
        let client = attempt.client;
        let node = match attempt.body.unwrap_or_default().node {
            Some(node) => Some(client.node(&node).await.map_err(Problem::of_reference)?),
            None => None,
        };
        let id = node.as_ref().map(|node| node.id.as_str());
        client
            .start_scrub(id)
            .await
            .map_err(Problem::of_reference)?;
        let target = node.as_ref().map_or("cluster", |node| &node.name);
        tasks::begun(&client, TaskKind::Scrub, target).await
    });
    starting.await
}

/// Show the table of metadata shards
#[utoipa::path(
    get, path = "/shards", tag = "cluster",
    responses((status = 200, description = "The whole table, of one epoch.", body = Shards))
)]
async fn list_shards(caller: Caller) -> Result<Json<Shards>, Problem> {
    Ok(Json(caller.client.list_shards().await?))
}

/// Split a shard in two
///
/// A split cannot be undone. Send an `Idempotency-Key`, or a late retry splits the shard again.
#[utoipa::path(
    post, path = "/shards/{shard}/split", tag = "cluster",
    params(("shard" = u32, Path, description = "The shard's number."), IdempotencyKey),
    responses(
        (status = 202, description = "The split has begun, or was already running.", body = Task),
        (status = 409, description = "Another split is in progress."),
    )
)]
async fn split_shard(
    caller: Caller,
    Path(shard): Path<u32>,
    request: Keyed<Option<Empty>>,
) -> Result<Response, Problem> {
    let splitting = request.once(caller, move |Attempt { client, .. }| async move {
        for attempt in 1.. {
            let result = client.start_split(shard).await;
            if !may_retry(&result, attempt) {
                result?;
                break;
            }
        }
        tasks::begun(&client, TaskKind::Split, &shard.to_string()).await
    });
    splitting.await
}
