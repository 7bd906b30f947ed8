//! `/status`, `/alerts`, `/rates` and `/history`.

use axum::Json;
use axum::http::StatusCode;
use hedgerow_admin::{
    Alert, ClusterStatus, History, Mail, MailSettings, Period, Rates, RatesQuery, Webhook,
};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{Body, Empty, Query};
use super::page::{Paging, list_of};
use crate::Caller;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(get_status))
        .routes(routes!(list_alerts))
        .routes(routes!(get_webhook, set_webhook, delete_webhook))
        .routes(routes!(get_mail, set_mail, delete_mail))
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

list_of!(AlertList, Alert);

/// List the alerts that are firing
#[utoipa::path(
    get, path = "/alerts", tag = "monitoring", params(Paging),
    responses(
        (status = 200, description = "A page of alerts, critical ones first.", body = AlertList),
    )
)]
async fn list_alerts(
    caller: Caller,
    Query(paging): Query<Paging>,
) -> Result<Json<AlertList>, Problem> {
    let key = |alert: &Alert| {
        format!(
            "{}{:03}{}",
            alert.severity as u8, alert.kind as u8, alert.id
        )
    };
    Ok(AlertList::of(
        paging.cut(caller.client.alerts().await?, key)?,
    ))
}

/// Show the webhook that receives alerts
#[utoipa::path(
    get, path = "/alerts/webhook", tag = "monitoring",
    responses(
        (status = 200, description = "The webhook; `url` is null if none is set.", body = Webhook),
    )
)]
async fn get_webhook(caller: Caller) -> Result<Json<Webhook>, Problem> {
    Ok(Json(caller.client.webhook().await?))
}

/// Where alerts are to be posted.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewWebhook {
    /// An HTTP or HTTPS URL. Answers show only its scheme and host, since the rest may hold a key.
    #[schema(max_length = 2048)]
    url: String,
}

/// Set the webhook
///
/// It is sent the present alerts within seconds.
#[utoipa::path(
    put, path = "/alerts/webhook", tag = "monitoring", request_body = NewWebhook,
    responses((status = 200, description = "The webhook.", body = Webhook))
)]
async fn set_webhook(
    caller: Caller,
    Body(new): Body<NewWebhook>,
) -> Result<Json<Webhook>, Problem> {
    Ok(Json(caller.client.set_webhook(Some(new.url)).await?))
}

/// Remove the webhook
#[utoipa::path(
    delete, path = "/alerts/webhook", tag = "monitoring",
    responses((status = 204, description = "No webhook is set."))
)]
async fn delete_webhook(caller: Caller, _: Query<Empty>) -> Result<StatusCode, Problem> {
    caller.client.set_webhook(None).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Show where alerts are mailed
#[utoipa::path(
    get, path = "/alerts/mail", tag = "monitoring",
    responses((status = 200, description = "`settings` is null if none are mailed.", body = Mail))
)]
async fn get_mail(caller: Caller) -> Result<Json<Mail>, Problem> {
    Ok(Json(caller.client.mail().await?))
}

/// Mail alerts
///
/// The recipients are sent the present alerts within seconds.
#[utoipa::path(
    put, path = "/alerts/mail", tag = "monitoring", request_body = MailSettings,
    responses((status = 200, description = "The settings, without the password.", body = Mail))
)]
async fn set_mail(
    caller: Caller,
    Body(settings): Body<MailSettings>,
) -> Result<Json<Mail>, Problem> {
    Ok(Json(caller.client.set_mail(Some(settings)).await?))
}

/// Stop mailing alerts
#[utoipa::path(
    delete, path = "/alerts/mail", tag = "monitoring",
    responses((status = 204, description = "No alerts are mailed."))
)]
async fn delete_mail(caller: Caller, _: Query<Empty>) -> Result<StatusCode, Problem> {
    caller.client.set_mail(None).await?;
    Ok(StatusCode::NO_CONTENT)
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
