//! `/pairs`: active/passive pairs of proxies.

use axum::Json;
use axum::http::StatusCode;
use hedgerow_admin::{Pair, find_pair};
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{Empty, Path, Query};
use super::page::{Paging, list_of};
use crate::Caller;
use crate::problem::Problem;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
        .routes(routes!(list_pairs))
        .routes(routes!(remove_pair))
        .routes(routes!(fail_over))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct PairPath {
    /// The pair's name.
    #[param(example = "front")]
    pair: String,
}

list_of!(PairList, Pair);

/// List pairs of proxies
///
/// A pair appears when a node with the section `[pair]` starts.
#[utoipa::path(
    get, path = "/pairs", tag = "nodes", params(Paging),
    responses((status = 200, description = "A page of pairs, by name.", body = PairList))
)]
async fn list_pairs(
    caller: Caller,
    Query(paging): Query<Paging>,
) -> Result<Json<PairList>, Problem> {
    let nodes = caller.client.status().await?.nodes;
    let pairs = caller.client.pairs(&nodes).await?;
    Ok(PairList::of(paging.cut(pairs, |pair| pair.name.clone())?))
}

/// Move a pair's address and its clients to the standby
///
/// Each request moves it. To make a retry harmless, name the active proxy instead of the pair.
#[utoipa::path(
    post, path = "/pairs/{pair}/failover", tag = "nodes", params(PairPath),
    responses(
        (status = 200, description = "The address has moved.", body = Pair),
        (status = 422, description = "No standby is ready, or the proxy named is not active."),
    )
)]
async fn fail_over(
    caller: Caller,
    Path(path): Path<PairPath>,
    _: Query<Empty>,
) -> Result<Json<Pair>, Problem> {
    let nodes = caller.client.status().await?.nodes;
    let pairs = caller.client.pairs(&nodes).await?;
    let pair = find_pair(&pairs, &path.pair)?;
    Ok(Json(caller.client.fail_over(pair, &nodes).await?))
}

/// Forget a pair
#[utoipa::path(
    delete, path = "/pairs/{pair}", tag = "nodes", params(PairPath),
    responses(
        (status = 204, description = "The pair is forgotten."),
        (status = 409, description = "One of its proxies still runs as a member."),
    )
)]
async fn remove_pair(
    caller: Caller,
    Path(path): Path<PairPath>,
    _: Query<Empty>,
) -> Result<StatusCode, Problem> {
    let pairs = caller.client.pairs(&[]).await?;
    let pair = find_pair(&pairs, &path.pair)?;
    caller.client.remove_pair(&pair.name).await?;
    Ok(StatusCode::NO_CONTENT)
}
