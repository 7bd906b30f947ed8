//! `/usage` and `/usage.csv`.

use axum::Json;
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use hedgerow_admin::Usage;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::Query;
use crate::Caller;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(get_usage))
        .routes(routes!(get_usage_as_csv))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct UsageQuery {
    /// A month or a day in UTC; the present month by default.
    #[param(pattern = r"^\d{4}-\d{2}(-\d{2})?$", example = "2027-01")]
    period: Option<String>,
    /// Only the present and the deleted tenants of this name.
    #[param(max_length = 63, example = "acme")]
    tenant: Option<String>,
}

impl UsageQuery {
    async fn answer(self, caller: &Caller) -> Result<Usage, Problem> {
        let period = self.period.map(|text| text.parse()).transpose();
        let period = period.map_err(|text: String| Problem::invalid(format!("period: {text}")))?;
        Ok(caller.client.usage(self.tenant.as_deref(), period).await?)
    }
}

/// Show what tenants have used in a month or a day
///
/// A tenant sees only itself. A period is kept for 13 months after its month has ended.
#[utoipa::path(
    get, path = "/usage", tag = "tenants", params(UsageQuery),
    responses(
        (status = 200, description = "The usage, with its gaps.", body = Usage),
        (status = 409, description = "The cluster has not been upgraded (`needs_upgrade`)."),
    )
)]
async fn get_usage(
    caller: Caller,
    Query(query): Query<UsageQuery>,
) -> Result<Json<Usage>, Problem> {
    Ok(Json(query.answer(&caller).await?))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct CsvQuery {
    #[param(ignore)]
    period: Option<String>,
    #[param(ignore)]
    tenant: Option<String>,
    /// A row for each tenant and day, instead of one for each tenant.
    #[serde(default)]
    by_day: bool,
}

/// Download the same as CSV
#[utoipa::path(
    get, path = "/usage.csv", tag = "tenants", params(UsageQuery, CsvQuery),
    responses(
        (status = 200, description = "The names of the columns, and the rows.", body = String,
            content_type = "text/csv"),
        (status = 409, description = "The cluster has not been upgraded (`needs_upgrade`)."),
    )
)]
async fn get_usage_as_csv(
    caller: Caller,
    Query(query): Query<CsvQuery>,
) -> Result<Response, Problem> {
    let (period, tenant) = (query.period, query.tenant);
    let usage = UsageQuery { period, tenant }.answer(&caller).await?;
    let name = format!("attachment; filename=\"usage-{}.csv\"", usage.period);
    let head = [
        (header::CONTENT_TYPE, "text/csv".to_owned()),
        (header::CONTENT_DISPOSITION, name),
    ];
    Ok((head, usage.to_csv(query.by_day)).into_response())
}
