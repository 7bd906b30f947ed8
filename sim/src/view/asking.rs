//! Runs a question as a task of a node, so that the node's own clock and connections are used.

use std::time::Duration;

use hedgerow_node::Node;

use crate::world::World;

/// The cluster that a node's stores belong to.
pub(crate) fn cluster_of(node: &Node) -> Option<hedgerow_env::ClusterId> {
    node.stores().first()?.superblock().content().cluster
}

/// After the last fault is healed the cluster serves again within this time: an election, the wait
/// for a lease, back-offs, and the recovery of stores.
pub(crate) const SERVE_TIMEOUT: Duration = Duration::from_secs(60);

/// Pause between two looks at the cluster.
pub(crate) const LOOK_PAUSE: Duration = Duration::from_millis(250);

/// One question to a group.
pub(crate) const ASK_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs `work` as a task of `node`; none when it does not end in twice the usual time.
pub(crate) async fn on_node<T: Send + 'static>(
    world: &World,
    node: &hedgerow_node::Node,
    work: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let (answer, result) = tokio::sync::oneshot::channel();
    node.env().spawn("scenario", async move {
        drop(answer.send(work.await));
    });
    let limit = std::pin::pin!(world.sleep(Duration::from_secs(45)));
    match futures_util::future::select(result, limit).await {
        futures_util::future::Either::Left((result, _)) => result.ok(),
        futures_util::future::Either::Right(((), _)) => None,
    }
}
