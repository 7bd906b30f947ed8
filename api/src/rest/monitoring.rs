//! `/status`, `/rates` and `/history`.

use axum::Json;
use hedgerow_admin::{ClusterStatus, History, Period, Rates, RatesQuery};
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::Query;
use crate::Caller;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(get_status))
        .routes(routes!(get_rates))
        .routes(routes!(get_history))
}

/// Show the cluster's health, nodes and space
#[utoipa::path(
    get, path = "/status", tag = "monitoring",
    responses((status = 200, description = "As `hedgerow status --json`.", body = ClusterStatus))
)]
async fn get_status(caller: Caller) -> Result<Json<ClusterStatus>, Problem> {
    Ok(Json(caller.client.status_with_savings().await?))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct HistoryQuery {
    /// How far back; an hour by default.
    #[param(inline)]
    period: Option<Period>,
    /// Count only the disk of this name. It has figures where it was among the 32 busiest.
    disk: Option<String>,
}

/// Show load and space over the last hour, day or month
///
/// A tenant gets the total of its own disks.
#[utoipa::path(
    get, path = "/history", tag = "monitoring", params(HistoryQuery),
    responses(
        (status = 200, description = "The history.", body = History),
        (status = 404, description = "There is no such disk."),
    )
)]
async fn get_history(
    caller: Caller,
    Query(query): Query<HistoryQuery>,
) -> Result<Json<History>, Problem> {
    let period = query.period.unwrap_or(Period::Hour);
    Ok(Json(caller.client.history(period, query.disk).await?))
}

/// The time that rates cover.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct RateWindow {
    /// Average over so many seconds.
    #[param(minimum = 1, maximum = 60, default = 5)]
    pub(super) window_seconds: Option<u16>,
    /// Also report each of so many past seconds.
    #[param(minimum = 0, maximum = 300, default = 0)]
    pub(super) history_seconds: Option<u16>,
}

/// Show live IOPS, throughput and latency
///
/// For the cluster, each proxy and the busiest disks. A tenant gets its own disks and their total.
#[utoipa::path(
    get, path = "/rates", tag = "monitoring",
    params(
        RateWindow,
        ("limit" = Option<u16>, Query, maximum = 500,
            description = "List so many of the busiest disks; 50 by default."),
        ("disk" = Option<String>, Query, description = "Count only the disk of this name."),
    ),
    responses((status = 200, description = "The rates.", body = Rates))
)]
async fn get_rates(
    caller: Caller,
    Query(query): Query<RatesQuery>,
) -> Result<Json<Rates>, Problem> {
    Ok(Json(caller.client.rates(&query).await?))
}
