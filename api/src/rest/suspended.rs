//! `/suspended`: what a recovery from a stale root has suspended, and its confirmation.

use axum::Json;
use axum::http::StatusCode;
use hedgerow_admin::{AdminError, ErrorCode, Suspended, SuspendedKind};
use serde::Deserialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{Body, Query};
use super::page::{Paging, list_of};
use crate::Caller;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_suspended))
        .routes(routes!(confirm_suspended))
}

list_of!(SuspendedList, Suspended);

/// List the tokens, keys and certificates that a recovery has suspended
#[utoipa::path(
    get, path = "/suspended", tag = "access", params(Paging),
    responses((status = 200, description = "A page of them.", body = SuspendedList))
)]
async fn list_suspended(
    caller: Caller,
    Query(paging): Query<Paging>,
) -> Result<Json<SuspendedList>, Problem> {
    let all = caller.client.suspended().await?;
    let key = |one: &Suspended| format!("{:?}/{}", one.kind, one.id);
    Ok(SuspendedList::of(paging.cut(all, key)?))
}

/// What to confirm: either `kind` and `name`, or `all`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Confirmation {
    /// What it is.
    kind: Option<SuspendedKind>,
    /// Its name, or its `id` if several have that name.
    #[schema(max_length = 253)]
    name: Option<String>,
    /// Everything that is listed as suspended.
    #[serde(default)]
    all: bool,
}

/// Let a suspended token, key or certificate in again, or all of them
#[utoipa::path(
    post, path = "/suspended/confirm", tag = "access",
    request_body(content = Confirmation, example = json!({ "kind": "token", "name": "backup" })),
    responses(
        (status = 204, description = "It works again, on every node within seconds."),
        (status = 404, description = "Nothing of this kind has the name."),
    )
)]
async fn confirm_suspended(
    caller: Caller,
    Body(body): Body<Confirmation>,
) -> Result<StatusCode, Problem> {
    let named = match (body.kind, body.name.as_deref(), body.all) {
        (Some(kind), Some(name), false) => Some((kind, name)),
        (None, None, true) => None,
        _ => {
            let text = "give either a kind and a name, or all";
            return Err(AdminError::new(ErrorCode::Invalid, text).into());
        }
    };
    caller.client.confirm_suspended(named).await?;
    Ok(StatusCode::NO_CONTENT)
}
