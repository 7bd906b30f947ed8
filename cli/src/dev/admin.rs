//! How `hedgerow dev` stores its credentials in a cluster that has just started.

use std::sync::Arc;

use hedgerow_admin::{AdminClient, AdminError};
use hedgerow_node::Node;
use hedgerow_protocol::Principal;

use crate::api::NodeHost;

/// Attempts at a request while the cluster is still electing its leaders.
const ATTEMPTS_MAX: usize = 5;

pub(super) fn client(node: &Node) -> AdminClient {
    let host = Arc::new(NodeHost(node.clone()));
    AdminClient::local(node.env().clone(), host, Principal::local())
}

/// Repeats an idempotent `request` until it succeeds.
pub(super) async fn persist<T, F>(request: impl Fn() -> F) -> Result<T, AdminError>
where
    F: Future<Output = Result<T, AdminError>>,
{
    let mut attempts = 1;
    loop {
        match request().await {
            Ok(result) => return Ok(result),
            Err(error) if attempts == ATTEMPTS_MAX => return Err(error),
            Err(_) => attempts += 1,
        }
    }
}
