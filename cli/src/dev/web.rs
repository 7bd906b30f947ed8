//! The API and web UI of `hedgerow dev`, and the token that logs in to them.
//!
//! Invariants: unless `--api` asks for an address, the API never keeps `dev` from starting; each
//! start replaces the token, so a link that leaked is of use only until then.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_admin::{AdminClient, AdminError, ErrorCode, NewToken, RoleName, new_token_secret};
use hedgerow_api::Server;
use hedgerow_env::NetworkError;
use hedgerow_node::Node;
use hedgerow_protocol::Principal;

use crate::api::{self, ApiOptions, Https, NodeHost};

const USUAL: &str = "127.0.0.1:7480";
const ANY_FREE_PORT: &str = "127.0.0.1:0";
const TOKEN_NAME: &str = "dev";
/// Attempts to store the token while the cluster is still electing its leaders.
const ATTEMPTS_MAX: usize = 5;
/// Between two looks at the level of a cluster that is too old for tokens.
const UPGRADE_LOOK_PERIOD: Duration = Duration::from_secs(2);

/// Listens at `asked`, or else at the usual address or a free port.
pub(super) async fn serve(node: &Node, asked: Option<&str>) -> anyhow::Result<Server> {
    let at = |listen: &str| {
        let options = ApiOptions {
            listen: listen.to_owned(),
            https: Https::Off,
            theme: bytes::Bytes::new(),
        };
        api::serve(node, options, None)
    };
    match at(asked.unwrap_or(USUAL)).await {
        Err(error) if asked.is_none() && error.is::<NetworkError>() => at(ANY_FREE_PORT).await,
        result => result,
    }
}

/// A new admin token; `None` if the cluster's feature level is too low for one.
pub(super) async fn token(node: &Node) -> Result<Option<String>, AdminError> {
    let host = Arc::new(NodeHost(node.clone()));
    let client = AdminClient::local(node.env().clone(), host, Principal::local());
    let secret = new_token_secret(node.env());
    let new = NewToken {
        name: TOKEN_NAME.into(),
        role: RoleName::Admin,
        tenant: None,
        expires_in_seconds: None,
    };
    let mut attempts = 1;
    loop {
        match client.put_token(&new, &secret).await {
            Ok(_) => return Ok(Some(secret)),
            Err(error) if error.code == ErrorCode::NeedsUpgrade => return Ok(None),
            Err(error) if attempts == ATTEMPTS_MAX => return Err(error),
            Err(_) => attempts += 1,
        }
    }
}

/// Waits until the cluster has been upgraded, and returns its token.
pub(super) async fn token_after_upgrade(node: &Node) -> String {
    loop {
        node.env().sleep(UPGRADE_LOOK_PERIOD).await;
        let level = node.groups().directory().view().state.feature_level;
        if level >= hedgerow_protocol::LEVEL_MANAGEMENT
            && let Ok(Some(token)) = token(node).await
        {
            return token;
        }
    }
}

/// The token is in the fragment, which a browser sends to no server.
pub(super) fn login_link(url: &str, token: &str) -> String {
    format!("{url}/#token={token}")
}
