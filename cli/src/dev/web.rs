//! The API and web UI of `hedgerow dev`, and the token that logs in to them.
//!
//! Invariants: unless `--api` asks for an address, the API never keeps `dev` from starting; each
//! start replaces the token, so a link that leaked is of use only until then.

use hedgerow_admin::{AdminError, NewToken, RoleName, new_token_secret};
use hedgerow_api::Server;
use hedgerow_env::NetworkError;
use hedgerow_node::Node;

use super::{ANY_FREE_PORT, admin};
use crate::api::{self, ApiOptions, Https};

const USUAL: &str = "127.0.0.1:7480";
const TOKEN_NAME: &str = "dev";

/// Listens at `asked`, or else at the usual address or a free port.
pub(super) async fn serve(node: &Node, asked: Option<&str>) -> anyhow::Result<Server> {
    let at = |listen: &str| {
        let options = ApiOptions {
            listen: listen.to_owned(),
            https: Https::Off,
            theme: bytes::Bytes::new(),
            oidc: None,
        };
        api::serve(node, options, None)
    };
    match at(asked.unwrap_or(USUAL)).await {
        Err(error) if asked.is_none() && error.is::<NetworkError>() => at(ANY_FREE_PORT).await,
        result => result,
    }
}

/// A new admin token.
pub(super) async fn token(node: &Node) -> Result<String, AdminError> {
    let client = admin::client(node);
    let secret = new_token_secret(node.env());
    let new = NewToken {
        name: TOKEN_NAME.into(),
        role: RoleName::Admin,
        tenant: None,
        expires_in_seconds: None,
    };
    admin::persist(|| client.put_token(&new, &secret)).await?;
    Ok(secret)
}

/// The token is in the fragment, which a browser sends to no server.
pub(super) fn login_link(url: &str, token: &str) -> String {
    format!("{url}/#token={token}")
}
