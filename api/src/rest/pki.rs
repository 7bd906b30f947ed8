//! `/join-tokens`, `/credentials`, `/host-certificates` and `/authority`.
//!
//! Does not: see a private key. A credential is issued for a signing request.

use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use hedgerow_admin::{
    CertificateAuthority, CreatedCredential, CreatedHostCertificate, Credential, HostCertificate,
    JoinToken, NewCredential, NewHostCertificate, NewJoinToken,
};
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{Empty, Path, Query};
use super::idempotency::{IdempotencyKey, Keyed};
use super::page::{Paging, list_of};
use super::reply::Located;
use crate::Caller;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_join_tokens, create_join_token))
        .routes(routes!(get_join_token, revoke_join_token))
        .routes(routes!(list_credentials, create_credential))
        .routes(routes!(get_credential, revoke_credential))
        .routes(routes!(list_host_certificates, create_host_certificate))
        .routes(routes!(get_host_certificate, revoke_host_certificate))
        .routes(routes!(get_authority))
}

list_of!(JoinTokenList, JoinToken);

/// List join tokens
#[utoipa::path(
    get, path = "/join-tokens", tag = "certificates", params(Paging),
    responses((status = 200, description = "A page of join tokens, by id.", body = JoinTokenList))
)]
async fn list_join_tokens(
    caller: Caller,
    Query(paging): Query<Paging>,
) -> Result<Json<JoinTokenList>, Problem> {
    let tokens = caller.client.join_tokens().await?;
    Ok(JoinTokenList::of(
        paging.cut(tokens, |token| token.id.clone())?,
    ))
}

/// A new join token. The replay of a request with an idempotency key lacks its secret parts.
#[derive(Serialize, ToSchema)]
struct IssuedJoinToken {
    /// Its id, in hexadecimal.
    id: String,
    /// When it expires (RFC 3339).
    expires: String,
    /// The token; `null` in a replay.
    token: Option<String>,
    /// The command to run on the new server; `null` in a replay.
    command: Option<String>,
}

/// Create a token with which one server can join the cluster
#[utoipa::path(
    post, path = "/join-tokens", tag = "certificates", params(IdempotencyKey),
    request_body = Option<NewJoinToken>,
    responses(
        (status = 201, description = "The token. It is shown only now.", body = IssuedJoinToken),
        (status = 422, description = "The cluster does not use TLS, or a value is not allowed."),
    )
)]
async fn create_join_token(
    caller: Caller,
    request: Keyed<Option<NewJoinToken>>,
) -> Result<Response, Problem> {
    let creating =
        request.once(caller, |attempt| async move {
            let created = attempt
                .client
                .create_join_token(attempt.body.unwrap_or_default())
                .await?;
            let issued = IssuedJoinToken {
                id: created.id,
                expires: created.expires,
                token: Some(created.token),
                command: Some(created.command),
            };
            Ok(Located::created("join-tokens", &issued.id, &issued)
                .with_secrets(&["token", "command"]))
        });
    creating.await
}

/// Show a join token
#[utoipa::path(
    get, path = "/join-tokens/{id}", tag = "certificates",
    params(("id" = String, Path, description = "The join token's id.")),
    responses((status = 200, description = "The join token, without its secret.", body = JoinToken))
)]
async fn get_join_token(
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<JoinToken>, Problem> {
    let mut tokens = caller.client.join_tokens().await?.into_iter();
    let token = tokens.find(|token| token.id == id).map(Json);
    token.ok_or_else(|| Problem::not_found("no join token has this id"))
}

/// Revoke a join token
#[utoipa::path(
    delete, path = "/join-tokens/{id}", tag = "certificates",
    params(("id" = String, Path, description = "The join token's id.")),
    responses((status = 204, description = "It no longer works, and is listed as revoked."))
)]
async fn revoke_join_token(
    caller: Caller,
    Path(id): Path<String>,
    _: Query<Empty>,
) -> Result<StatusCode, Problem> {
    caller.client.revoke_join_token(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}

list_of!(CredentialList, Credential);

/// List the command line's credentials
#[utoipa::path(
    get, path = "/credentials", tag = "certificates", params(Paging),
    responses(
        (status = 200, description = "A page of credentials, by serial number.",
            body = CredentialList),
    )
)]
async fn list_credentials(
    caller: Caller,
    Query(paging): Query<Paging>,
) -> Result<Json<CredentialList>, Problem> {
    let credentials = caller.client.credentials().await?;
    Ok(CredentialList::of(
        paging.cut(credentials, |one| one.serial.clone())?,
    ))
}

/// Issue a client certificate for the command line
#[utoipa::path(
    post, path = "/credentials", tag = "certificates", params(IdempotencyKey),
    request_body = NewCredential,
    responses(
        (status = 201, description = "The certificate.", body = CreatedCredential),
        (status = 422, description = "The cluster does not use TLS, or a value is not allowed."),
    )
)]
async fn create_credential(
    caller: Caller,
    request: Keyed<NewCredential>,
) -> Result<Response, Problem> {
    let creating = request.once(caller, |attempt| async move {
        let created = attempt.client.create_credential(attempt.body).await?;
        Ok(Located::created(
            "credentials",
            &created.credential.serial,
            &created,
        ))
    });
    creating.await
}

/// Show a credential
#[utoipa::path(
    get, path = "/credentials/{serial}", tag = "certificates",
    params(("serial" = String, Path, description = "The serial number of its certificate.")),
    responses((status = 200, description = "The credential.", body = Credential))
)]
async fn get_credential(
    caller: Caller,
    Path(serial): Path<String>,
) -> Result<Json<Credential>, Problem> {
    let mut credentials = caller.client.credentials().await?.into_iter();
    let credential = credentials.find(|one| one.serial == serial).map(Json);
    credential.ok_or_else(|| Problem::not_found("no credential has this serial number"))
}

/// Revoke a credential
#[utoipa::path(
    delete, path = "/credentials/{serial}", tag = "certificates",
    params(("serial" = String, Path, description = "Its serial number, or the name of several.")),
    responses((status = 204, description = "It no longer works, and is listed as revoked."))
)]
async fn revoke_credential(
    caller: Caller,
    Path(serial): Path<String>,
    _: Query<Empty>,
) -> Result<StatusCode, Problem> {
    caller.client.revoke_credential(&serial).await?;
    Ok(StatusCode::NO_CONTENT)
}

list_of!(HostCertificateList, HostCertificate);

/// List the hosts' certificates
#[utoipa::path(
    get, path = "/host-certificates", tag = "certificates", params(Paging),
    responses(
        (status = 200, description = "A page of certificates, by serial number.",
            body = HostCertificateList),
    )
)]
async fn list_host_certificates(
    caller: Caller,
    Query(paging): Query<Paging>,
) -> Result<Json<HostCertificateList>, Problem> {
    let all = caller.client.host_certificates().await?;
    Ok(HostCertificateList::of(
        paging.cut(all, |one| one.serial.clone())?,
    ))
}

/// Issue a certificate with which a host uses NBD and NFS over TLS
#[utoipa::path(
    post, path = "/host-certificates", tag = "certificates", params(IdempotencyKey),
    request_body = NewHostCertificate,
    responses(
        (status = 201, description = "The certificate.", body = CreatedHostCertificate),
        (status = 422, description = "The cluster does not use TLS, or a value is not allowed."),
    )
)]
async fn create_host_certificate(
    caller: Caller,
    request: Keyed<NewHostCertificate>,
) -> Result<Response, Problem> {
    let creating = request.once(caller, |attempt| async move {
        let created = attempt.client.create_host_certificate(attempt.body).await?;
        let serial = &created.host_certificate.serial;
        Ok(Located::created("host-certificates", serial, &created))
    });
    creating.await
}

/// Show a host's certificate
#[utoipa::path(
    get, path = "/host-certificates/{serial}", tag = "certificates",
    params(("serial" = String, Path, description = "Its serial number.")),
    responses((status = 200, description = "What is listed of it.", body = HostCertificate))
)]
async fn get_host_certificate(
    caller: Caller,
    Path(serial): Path<String>,
) -> Result<Json<HostCertificate>, Problem> {
    let mut all = caller.client.host_certificates().await?.into_iter();
    let found = all.find(|one| one.serial == serial).map(Json);
    found.ok_or_else(|| Problem::not_found("no host's certificate has this serial number"))
}

/// Revoke a host's certificate, and end its connections
#[utoipa::path(
    delete, path = "/host-certificates/{serial}", tag = "certificates",
    params(("serial" = String, Path, description = "Its serial number, or a host's name.")),
    responses((status = 204, description = "It no longer works, and is listed as revoked."))
)]
async fn revoke_host_certificate(
    caller: Caller,
    Path(serial): Path<String>,
    _: Query<Empty>,
) -> Result<StatusCode, Problem> {
    caller.client.revoke_host_certificate(&serial).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Show the cluster's certificate authority
#[utoipa::path(
    get, path = "/authority", tag = "certificates",
    responses(
        (status = 200, description = "The authority.", body = CertificateAuthority),
        (status = 404, description = "The cluster does not use TLS."),
    )
)]
async fn get_authority(caller: Caller) -> Result<Json<CertificateAuthority>, Problem> {
    Ok(Json(caller.client.authority().await?))
}
