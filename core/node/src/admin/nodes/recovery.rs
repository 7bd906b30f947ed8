//! What a serving node does for a recovery: its report, its finish, and dumps of the metadata.

use std::time::Duration;

use hedgerow_env::NodeId;
use hedgerow_net::{GroupName, Peer};
use hedgerow_protocol::{
    DumpCursor, NodeReply, NodeRequest, RecoveryAnswer, RecoveryCall, RecoveryReply,
    RecoveryRequest,
};

use super::Nodes;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::AdminError;
use crate::recovery::record::read_report;

impl Nodes {
    pub(in crate::admin) async fn answer_recovery(
        &self,
        request: RecoveryRequest,
    ) -> Result<RecoveryReply, AdminError> {
        match request {
            RecoveryRequest::Run(_) | RecoveryRequest::Stage { .. } => Err(AdminError::invalid(
                "this node is running normally: restart every survivor with `hedgerow node \
                 --recovery` first",
            )),
            RecoveryRequest::Report => {
                let report = read_report(&self.env, &self.metadata_directory).await;
                Ok(RecoveryReply::Report(report.map_err(AdminError::invalid)?))
            }
            RecoveryRequest::Finish => {
                let mut row = self
                    .groups
                    .cluster_view(GROUP_TIMEOUT)
                    .await?
                    .state
                    .settings
                    .clone();
                if row.settings.is_held() {
                    row.settings.set_held(false);
                    self.set_settings(row.revision, row.settings).await?;
                }
                Ok(RecoveryReply::Done)
            }
            RecoveryRequest::Dump { cursor, node } => self.dump(cursor, node).await,
        }
    }

    /// Asks `node`, or else each member of the group until its leader begins the dump.
    async fn dump(
        &self,
        cursor: DumpCursor,
        node: Option<NodeId>,
    ) -> Result<RecoveryReply, AdminError> {
        let (group, table) = (cursor.group, self.cluster.table_and_split().await?.0);
        let record = table.group(group);
        let record = record
            .ok_or_else(|| AdminError::invalid(format!("there is no {}", GroupName(group))))?;
        let members = record.members.iter().map(|member| member.node);
        let nodes = node.map_or_else(|| members.collect(), |node| vec![node]);
        let timeout = node.map_or(Duration::from_secs(2), |_| 2 * GROUP_TIMEOUT);
        let request = NodeRequest::Recovery(Box::new(RecoveryCall::Dump(cursor)));
        let mut cause = "no member answers".to_owned();
        for node in nodes {
            let Some(address) = self.groups.directory().address_of(node) else {
                continue;
            };
            let peer = Peer::new(address, node);
            match self.groups.node_request(&peer, &request, timeout).await {
                Some(NodeReply::Recovery(answer)) => {
                    if let RecoveryAnswer::Dump(page) = *answer {
                        return Ok(RecoveryReply::Dump(node, page));
                    }
                }
                Some(NodeReply::Refused(reason)) => cause = reason,
                _ => {}
            }
        }
        Err(AdminError::TryAgain(format!(
            "no dump of {}: {cause}",
            GroupName(group)
        )))
    }
}
