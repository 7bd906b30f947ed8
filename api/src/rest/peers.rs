//! `/peers`: the other clusters with which this one mirrors.

use axum::Json;
use axum::http::StatusCode;
use axum::http::header::CACHE_CONTROL;
use axum::response::{IntoResponse as _, Response};
use hedgerow_admin::{Peer, PeerChange, PeerToken};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{Body, Path, Query};
use super::page::{Paging, list_of};
use super::reply::Located;
use crate::Caller;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_peers, add_peer))
        .routes(routes!(get_peer, change_peer, remove_peer))
        .routes(routes!(invite_peer))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct PeerPath {
    /// This cluster's name for the other one.
    #[param(example = "fra")]
    peer: String,
}

list_of!(PeerList, Peer);

/// List peers
///
/// Tries both directions of each, which takes some seconds if one fails.
#[utoipa::path(
    get, path = "/peers", tag = "peers", params(Paging),
    responses((status = 200, description = "A page of peers, by name.", body = PeerList))
)]
async fn list_peers(
    caller: Caller,
    Query(paging): Query<Paging>,
) -> Result<Json<PeerList>, Problem> {
    let peers = caller.client.peers().await?;
    Ok(PeerList::of(paging.cut(peers, |peer| peer.name.clone())?))
}

/// Show a peer
#[utoipa::path(
    get, path = "/peers/{peer}", tag = "peers", params(PeerPath),
    responses((status = 200, description = "The peer.", body = Peer))
)]
async fn get_peer(caller: Caller, Path(path): Path<PeerPath>) -> Result<Json<Peer>, Problem> {
    Ok(Json(caller.client.show_peer(&path.peer).await?))
}

/// A token to issue.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewPeerToken {
    /// Where the other cluster reaches this one, as `HOST:PORT`; by default at its proxy nodes.
    #[serde(default)]
    addresses: Vec<String>,
    /// How long it can be used; an hour by default.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 604_800)]
    lifetime_seconds: Option<u64>,
}

/// Issue a token with which another cluster can pair with this one
///
/// It replaces any earlier token for this name.
#[utoipa::path(
    post, path = "/peers/{peer}/invite", tag = "peers", params(PeerPath),
    request_body = Option<NewPeerToken>,
    responses(
        (status = 200, description = "The token. It is shown only now.", body = PeerToken),
        (status = 422, description = "The cluster accepts plaintext, or a value is not allowed."),
    )
)]
async fn invite_peer(
    caller: Caller,
    Path(path): Path<PeerPath>,
    Body(new): Body<Option<NewPeerToken>>,
) -> Result<Response, Problem> {
    let (client, new) = (&caller.client, new.unwrap_or_default());
    let inviting = client.invite_peer(&path.peer, new.addresses, new.lifetime_seconds);
    let token = inviting.await?;
    Ok(([(CACHE_CONTROL, "no-store")], Json(token)).into_response())
}

/// A cluster to pair with.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewPeer {
    /// This cluster's name for it.
    name: String,
    /// The token that it has issued.
    token: String,
    /// Where it reaches this cluster, as `HOST:PORT`; by default at the proxy nodes.
    #[serde(default)]
    addresses: Vec<String>,
}

/// Pair with the cluster that issued a token
#[utoipa::path(
    post, path = "/peers", tag = "peers", request_body = NewPeer,
    responses(
        (status = 201, description = "Both directions work.", body = Peer),
        (status = 409, description = "The name is another cluster's, or it has another name."),
        (status = 503, description = "`detail` names the direction and the addresses that fail."),
    )
)]
async fn add_peer(caller: Caller, Body(new): Body<NewPeer>) -> Result<Located, Problem> {
    let adding = caller.client.add_peer(&new.name, &new.token, new.addresses);
    let peer = adding.await?;
    Ok(Located::created("peers", &peer.name, &peer))
}

/// Change a peer's settings
#[utoipa::path(
    patch, path = "/peers/{peer}", tag = "peers", params(PeerPath), request_body = PeerChange,
    responses((status = 200, description = "The peer, changed.", body = Peer))
)]
async fn change_peer(
    caller: Caller,
    Path(path): Path<PeerPath>,
    Body(change): Body<PeerChange>,
) -> Result<Json<Peer>, Problem> {
    Ok(Json(caller.client.change_peer(&path.peer, change).await?))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct Removal {
    /// Remove it even if mirrors name it. They stop until the same cluster is paired again.
    force: Option<bool>,
}

/// Revoke a peer's access, and its token
#[utoipa::path(
    delete, path = "/peers/{peer}", tag = "peers", params(PeerPath, Removal),
    responses(
        (status = 204, description = "The peer can read nothing more."),
        (status = 409, description = "Mirrors name it."),
    )
)]
async fn remove_peer(
    caller: Caller,
    Path(path): Path<PeerPath>,
    Query(removal): Query<Removal>,
) -> Result<StatusCode, Problem> {
    let force = removal.force.unwrap_or_default();
    caller.client.remove_peer(&path.peer, force).await?;
    Ok(StatusCode::NO_CONTENT)
}
