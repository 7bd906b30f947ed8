//! How `hedgerow dev` stores its credentials in a cluster that has just started, or is still to be
//! upgraded.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_admin::{AdminClient, AdminError, ErrorCode};
use hedgerow_node::Node;
use hedgerow_protocol::Principal;

use crate::api::NodeHost;

/// Attempts at a request while the cluster is still electing its leaders.
const ATTEMPTS_MAX: usize = 5;
/// Between two looks at the level of a cluster that is too old.
const UPGRADE_LOOK_PERIOD: Duration = Duration::from_secs(2);

pub(super) fn client(node: &Node) -> AdminClient {
    let host = Arc::new(NodeHost(node.clone()));
    AdminClient::local(node.env().clone(), host, Principal::local())
}

/// Repeats an idempotent `request` until it succeeds; `None` if the feature level is too low.
pub(super) async fn persist<T, F>(request: impl Fn() -> F) -> Result<Option<T>, AdminError>
where
    F: Future<Output = Result<T, AdminError>>,
{
    let mut attempts = 1;
    loop {
        match request().await {
            Ok(result) => return Ok(Some(result)),
            Err(error) if error.code == ErrorCode::NeedsUpgrade => return Ok(None),
            Err(error) if attempts == ATTEMPTS_MAX => return Err(error),
            Err(_) => attempts += 1,
        }
    }
}

/// Waits until the cluster has reached `level` and `store` has a result.
pub(super) async fn after_upgrade<T, E, F>(node: &Node, level: u16, store: impl Fn() -> F) -> T
where
    F: Future<Output = Result<Option<T>, E>>,
{
    loop {
        node.env().sleep(UPGRADE_LOOK_PERIOD).await;
        if node.groups().directory().view().state.feature_level >= level
            && let Ok(Some(stored)) = store().await
        {
            return stored;
        }
    }
}
