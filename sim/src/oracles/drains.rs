//! The root calls a node *drained* only while no placement and no Raft group names it.

use super::census::{Census, root_view};
use crate::failure::Failure;
use crate::view::ReadOnlyCluster;

const ORACLE: &str = "drained";

/// The index of the newest cluster state that was judged.
#[derive(Debug, Default)]
pub(crate) struct Drains(u64);

impl Drains {
    /// Judges once for each state in which some node is drained.
    pub(crate) async fn look(&mut self, cluster: &ReadOnlyCluster) -> Result<(), Failure> {
        let is_new = cluster.nodes().iter().any(|(_, node)| {
            let state = node.groups().directory().view().state;
            state.index > self.0 && state.nodes.iter().any(|status| status.drained)
        });
        if is_new && let Ok(census) = Census::take(cluster).await {
            self.judge(cluster, &census).await?;
        }
        Ok(())
    }

    async fn judge(&mut self, cluster: &ReadOnlyCluster, census: &Census) -> Result<(), Failure> {
        let view = &census.view;
        let statuses = view.state.nodes.iter();
        let named = statuses.filter(|status| status.drained).find_map(|status| {
            let stores = &view.record(status.node)?.stores;
            let mut all = census.memberships();
            let members = all.find(|all| stores.iter().any(|one| all.contains(&one.store)))?;
            Some((status.node, members))
        });
        let Some((node, members)) = named else {
            self.0 = view.state.index;
            return Ok(());
        };
        // The drain may have been revoked while the census was taken.
        let after = root_view(cluster).await;
        if after.is_none_or(|after| after.state.index != view.state.index) {
            return Ok(());
        }
        let text = format!(
            "the root reports node {node} as drained, though it is still one of the members \
             {members:?}"
        );
        Err(Failure::correctness(ORACLE, text))
    }
}
