//! `/tenants` and `/classes`.

use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use hedgerow_admin::{
    BlockedCommand, Class, ClassChange, NewClass, NewTenant, Tenant, TenantChange,
};
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{Body, Empty, Path, Query};
use super::idempotency::{IdempotencyKey, Keyed};
use super::may_retry;
use super::page::{Paging, list_of};
use super::reply::Located;
use super::trash::PurgeQuery;
use crate::Caller;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_tenants, create_tenant))
        .routes(routes!(get_tenant, change_tenant, delete_tenant))
        .routes(routes!(list_classes, create_class))
        .routes(routes!(get_class, change_class, delete_class))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct TenantPath {
    /// The tenant's name.
    #[param(pattern = "^[a-z0-9][a-z0-9.-]{0,62}$", example = "acme")]
    name: String,
}

list_of!(TenantList, Tenant);

/// List tenants
///
/// By name. A tenant sees only itself.
#[utoipa::path(
    get, path = "/tenants", tag = "tenants", params(Paging),
    responses((status = 200, description = "A page of tenants.", body = TenantList))
)]
async fn list_tenants(
    caller: Caller,
    Query(paging): Query<Paging>,
) -> Result<Json<TenantList>, Problem> {
    let tenants = caller.client.list_tenants().await?;
    Ok(TenantList::of(
        paging.cut(tenants, |tenant| tenant.name.clone())?,
    ))
}

/// Create a tenant
#[utoipa::path(
    post, path = "/tenants", tag = "tenants", params(IdempotencyKey),
    request_body(
        content = NewTenant,
        example = json!({ "name": "acme", "quota_bytes": 1_099_511_627_776_u64 })
    ),
    responses((status = 201, description = "The tenant.", body = Tenant))
)]
async fn create_tenant(caller: Caller, request: Keyed<NewTenant>) -> Result<Response, Problem> {
    let creating = request.once(caller, |attempt| async move {
        let tenant = (attempt
            .client
            .create_tenant(attempt.body, Some(attempt.nonce)))
        .await?;
        Ok(Located::created("tenants", &tenant.name, &tenant))
    });
    creating.await
}

/// Show a tenant
#[utoipa::path(
    get, path = "/tenants/{name}", tag = "tenants", params(TenantPath),
    responses((status = 200, description = "The tenant.", body = Tenant))
)]
async fn get_tenant(caller: Caller, Path(path): Path<TenantPath>) -> Result<Json<Tenant>, Problem> {
    Ok(Json(caller.client.show_tenant(&path.name).await?))
}

/// Change a tenant
///
/// A quota below its usage stops growth and deletes nothing. `suspended` suspends or resumes it.
#[utoipa::path(
    patch, path = "/tenants/{name}", tag = "tenants", params(TenantPath),
    request_body(content = TenantChange, example = json!({ "quota_bytes": null })),
    responses((status = 200, description = "The tenant, changed.", body = Tenant))
)]
async fn change_tenant(
    caller: Caller,
    Path(path): Path<TenantPath>,
    Body(change): Body<TenantChange>,
) -> Result<Json<Tenant>, Problem> {
    let mut attempt = 1;
    loop {
        let seen = caller.client.show_tenant(&path.name).await?;
        caller.client.check_seen("tenant", &seen.name, &seen.etag)?;
        let result = caller.client.change_tenant(&seen, change.clone()).await;
        if !may_retry(&result, attempt) {
            return Ok(Json(result?));
        }
        attempt += 1;
    }
}

/// Delete a tenant
#[utoipa::path(
    delete, path = "/tenants/{name}", tag = "tenants", params(TenantPath, PurgeQuery),
    responses(
        (status = 204, description = "It is deleted, and its tokens no longer work."),
        (status = 409, description = "It still owns disks (`in_use`), or `blocked_by_trash`."),
    )
)]
async fn delete_tenant(
    caller: Caller,
    Path(path): Path<TenantPath>,
    Query(query): Query<PurgeQuery>,
) -> Result<StatusCode, Problem> {
    let client = &caller.client;
    let seen = client.show_tenant(&path.name).await?;
    client.check_seen("tenant", &seen.name, &seen.etag)?;
    let blocked = BlockedCommand::DeleteTenant(path.name);
    (query.run(client, blocked, || client.delete_tenant(&seen))).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct ClassPath {
    /// The class's name.
    #[param(pattern = "^[a-z0-9][a-z0-9.-]{0,62}$", example = "database")]
    name: String,
}

list_of!(ClassList, Class);

/// List classes
///
/// Gold, silver and bronze, then the others by name.
#[utoipa::path(
    get, path = "/classes", tag = "classes", params(Paging),
    responses((status = 200, description = "A page of classes.", body = ClassList))
)]
async fn list_classes(
    caller: Caller,
    Query(paging): Query<Paging>,
) -> Result<Json<ClassList>, Problem> {
    let classes = caller.client.list_classes().await?;
    Ok(ClassList::of(paging.cut(classes, class_key)?))
}

/// Create a class
#[utoipa::path(
    post, path = "/classes", tag = "classes", params(IdempotencyKey),
    request_body(content = NewClass, example = json!({ "name": "database", "compression": true })),
    responses((status = 201, description = "The class.", body = Class))
)]
async fn create_class(caller: Caller, request: Keyed<NewClass>) -> Result<Response, Problem> {
    let creating = request.once(caller, |attempt| async move {
        let class = attempt
            .client
            .create_class(attempt.body, Some(attempt.nonce))
            .await?;
        Ok(Located::created("classes", &class.name, &class))
    });
    creating.await
}

/// Show a class
#[utoipa::path(
    get, path = "/classes/{name}", tag = "classes", params(ClassPath),
    responses((status = 200, description = "The class.", body = Class))
)]
async fn get_class(caller: Caller, Path(path): Path<ClassPath>) -> Result<Json<Class>, Problem> {
    Ok(Json(caller.client.show_class(&path.name).await?))
}

/// Change a class
///
/// Existing disks keep their settings. Gold, silver and bronze cannot be changed.
#[utoipa::path(
    patch, path = "/classes/{name}", tag = "classes", params(ClassPath),
    request_body(content = ClassChange, example = json!({ "replication_factor": 2 })),
    responses((status = 200, description = "The class, changed.", body = Class))
)]
async fn change_class(
    caller: Caller,
    Path(path): Path<ClassPath>,
    Body(change): Body<ClassChange>,
) -> Result<Json<Class>, Problem> {
    let mut attempt = 1;
    loop {
        let seen = caller.client.show_class(&path.name).await?;
        caller.client.check_seen("class", &seen.name, &seen.etag)?;
        let result = caller.client.change_class(&seen, change.clone()).await;
        if !may_retry(&result, attempt) {
            return Ok(Json(result?));
        }
        attempt += 1;
    }
}

/// Delete a class
#[utoipa::path(
    delete, path = "/classes/{name}", tag = "classes", params(ClassPath),
    responses(
        (status = 204, description = "It is deleted. Its disks keep their settings."),
        (status = 409, description = "It is built in (`protected`)."),
    )
)]
async fn delete_class(
    caller: Caller,
    Path(path): Path<ClassPath>,
    _: Query<Empty>,
) -> Result<StatusCode, Problem> {
    let seen = caller.client.show_class(&path.name).await?;
    caller.client.check_seen("class", &seen.name, &seen.etag)?;
    caller.client.delete_class(&seen).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn class_key(class: &Class) -> String {
    let rank = ["gold", "silver", "bronze"]
        .iter()
        .take_while(|name| **name != class.name);
    format!("{}{}", rank.count(), class.name)
}
