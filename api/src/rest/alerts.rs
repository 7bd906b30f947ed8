//! `/alerts`: those that are firing, their history, their silences and their receivers.

use axum::Json;
use axum::http::StatusCode;
use hedgerow_admin::{FiringAlert, LoggedAlert, Mail, MailSettings, NewSilence, Silence, Webhook};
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
        .routes(routes!(list_alerts))
        .routes(routes!(get_webhook, set_webhook, delete_webhook))
        .routes(routes!(get_mail, set_mail, delete_mail))
        .routes(routes!(list_alert_history))
        .routes(routes!(list_silences, set_silence, delete_silence))
}

list_of!(AlertList, FiringAlert);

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
    let key = |FiringAlert { alert, .. }: &FiringAlert| {
        format!(
            "{}{:03}{}",
            alert.severity as u8, alert.kind as u8, alert.id
        )
    };
    Ok(AlertList::of(
        paging.cut(caller.client.firing_alerts().await?, key)?,
    ))
}

list_of!(LoggedAlertList, LoggedAlert);

/// List the alerts that are firing or have ended
#[utoipa::path(
    get, path = "/alerts/history", tag = "monitoring", params(Paging),
    responses((status = 200, description = "A page, the latest first.", body = LoggedAlertList))
)]
async fn list_alert_history(
    caller: Caller,
    Query(paging): Query<Paging>,
) -> Result<Json<LoggedAlertList>, Problem> {
    let key = |alert: &LoggedAlert| format!("{:016x}{}", !alert.started.0, alert.id);
    let alerts = caller.client.alert_history().await?;
    Ok(LoggedAlertList::of(paging.cut(alerts, key)?))
}

list_of!(SilenceList, Silence);

/// List the silences that have not expired
#[utoipa::path(
    get, path = "/alerts/silences", tag = "monitoring", params(Paging),
    responses((status = 200, description = "A page of silences.", body = SilenceList))
)]
async fn list_silences(
    caller: Caller,
    Query(paging): Query<Paging>,
) -> Result<Json<SilenceList>, Problem> {
    let silences = caller.client.silences().await?;
    Ok(SilenceList::of(
        paging.cut(silences, |it| it.pattern.clone())?,
    ))
}

/// Silence alerts for a time
///
/// Matching alerts stay listed, and are neither posted nor mailed.
#[utoipa::path(
    post, path = "/alerts/silences", tag = "monitoring", request_body = NewSilence,
    responses((status = 200, description = "The silence.", body = Silence))
)]
async fn set_silence(
    caller: Caller,
    Body(new): Body<NewSilence>,
) -> Result<Json<Silence>, Problem> {
    Ok(Json(caller.client.silence(new).await?))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct SilenceQuery {
    /// The silence's pattern.
    pattern: String,
}

/// End a silence
#[utoipa::path(
    delete, path = "/alerts/silences", tag = "monitoring", params(SilenceQuery),
    responses(
        (status = 204, description = "The silence has ended."),
        (status = 404, description = "No silence has this pattern."),
    )
)]
async fn delete_silence(
    caller: Caller,
    Query(query): Query<SilenceQuery>,
) -> Result<StatusCode, Problem> {
    caller.client.unsilence(&query.pattern).await?;
    Ok(StatusCode::NO_CONTENT)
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
