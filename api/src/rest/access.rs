//! `/whoami`, `/tokens` and `/audit`.

use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use hedgerow_admin::{AuditEntry, AuditFilter, CreatedToken, Identity, NewToken, Token};
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{Path, Query};
use super::idempotency::{IdempotencyKey, Keyed};
use super::page::{Page, Paging, bad_cursor, list_of};
use super::reply::Located;
use crate::Caller;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(whoami))
        .routes(routes!(list_tokens, create_token))
        .routes(routes!(get_token, revoke_token))
        .routes(routes!(list_audit_entries))
}

/// Show the name, role and expiry of the request's token
#[utoipa::path(
    get, path = "/whoami", tag = "access",
    responses((status = 200, description = "The token's bearer.", body = Identity))
)]
async fn whoami(caller: Caller) -> Json<Identity> {
    Json(caller.identity)
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct TokenPath {
    /// The token's name, not its secret.
    #[param(pattern = "^[A-Za-z0-9][A-Za-z0-9._@-]{0,62}$", example = "backup")]
    name: String,
}

impl TokenPath {
    /// A secret that was given by mistake is too long for a name, and is not quoted in the error.
    fn checked(&self) -> Result<&str, Problem> {
        hedgerow_protocol::check_token_name(&self.name).map_err(Problem::not_found)?;
        Ok(&self.name)
    }
}

list_of!(TokenList, Token);

/// List tokens
///
/// By name, without their secrets. An expired token is listed until it is revoked.
#[utoipa::path(
    get, path = "/tokens", tag = "access", params(Paging),
    responses((status = 200, description = "A page of tokens.", body = TokenList))
)]
async fn list_tokens(
    caller: Caller,
    Query(paging): Query<Paging>,
) -> Result<Json<TokenList>, Problem> {
    let tokens = caller.client.tokens().await?;
    Ok(TokenList::of(
        paging.cut(tokens, |token| token.name.clone())?,
    ))
}

/// Create a bearer token
#[utoipa::path(
    post, path = "/tokens", tag = "access", params(IdempotencyKey),
    request_body(content = NewToken, example = json!({ "name": "backup", "role": "operator" })),
    responses(
        (status = 201, description = "The token. Only this answer has its secret.",
            body = CreatedToken),
    )
)]
async fn create_token(caller: Caller, request: Keyed<NewToken>) -> Result<Response, Problem> {
    let creating = request.once(caller, |attempt| async move {
        let created = attempt.client.create_token(&attempt.body).await;
        let created = created.map_err(Problem::of_reference)?;
        Ok(Located::created("tokens", &created.token.name, &created).with_secrets(&["secret"]))
    });
    creating.await
}

/// Show a token
#[utoipa::path(
    get, path = "/tokens/{name}", tag = "access", params(TokenPath),
    responses((status = 200, description = "The token, without its secret.", body = Token))
)]
async fn get_token(caller: Caller, Path(path): Path<TokenPath>) -> Result<Json<Token>, Problem> {
    let name = path.checked()?;
    let mut tokens = caller.client.tokens().await?.into_iter();
    let token = tokens.find(|token| token.name == name).map(Json);
    token.ok_or_else(|| Problem::not_found(format!("there is no token {name:?}")))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct RevokeQuery {
    /// Also delete the access keys that were created with it. Otherwise they keep working.
    #[serde(default)]
    delete_keys: bool,
}

/// Revoke a token
#[utoipa::path(
    delete, path = "/tokens/{name}", tag = "access", params(TokenPath, RevokeQuery),
    responses((status = 204, description = "It no longer works, on any node."))
)]
async fn revoke_token(
    caller: Caller,
    Path(path): Path<TokenPath>,
    Query(query): Query<RevokeQuery>,
) -> Result<StatusCode, Problem> {
    let (client, name) = (&caller.client, path.checked()?);
    match query.delete_keys {
        true => drop(client.revoke_token_and_keys(name).await?),
        false => drop(client.revoke_token(name).await?),
    }
    Ok(StatusCode::NO_CONTENT)
}

list_of!(AuditList, AuditEntry);

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct AuditQuery {
    #[param(ignore)]
    limit: Option<u32>,
    #[param(ignore)]
    cursor: Option<String>,
    /// Only entries of this actor, with or without its prefix: `token:backup` or `backup`.
    actor: Option<String>,
    /// Only entries about the object of this name.
    target: Option<String>,
    /// Only entries of this action, such as `disk.delete`, or of one half of it: `disk`, `delete`.
    action: Option<String>,
}

/// Read the audit log
///
/// Newest first. A tenant sees the entries of its own tokens, and what operators and admins did to
/// its disks, shares, buckets and access keys.
#[utoipa::path(
    get, path = "/audit", tag = "access", params(Paging, AuditQuery),
    responses((status = 200, description = "A page of entries; `total` is null.", body = AuditList))
)]
async fn list_audit_entries(
    caller: Caller,
    Query(query): Query<AuditQuery>,
) -> Result<Json<AuditList>, Problem> {
    let AuditQuery {
        limit,
        cursor,
        actor,
        target,
        action,
    } = query;
    let paging = Paging { limit, cursor };
    let before = paging
        .after()?
        .map(|id| id.parse().map_err(|_| bad_cursor()));
    let (before, limit) = (before.transpose()?, Some(paging.limit()?));
    let page = caller
        .client
        .audit(&AuditFilter {
            before,
            limit,
            actor,
            target,
            action,
        })
        .await?;
    let next = page.next_before.map(|id| id.to_string());
    Ok(AuditList::of(Page {
        items: page.entries,
        next,
        total: None,
    }))
}
