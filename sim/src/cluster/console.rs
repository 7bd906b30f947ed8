//! The operator's commands, each repeated at one node after the other until its
//! outcome is known.
//!
//! Does not: bound the wait; callers do, and show [`Console::last`].

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::{NodeId, event};
use hedgerow_node::Node;
use hedgerow_protocol::{
    AdminReply, AdminRequest, NodeReport, NodeState, PolicyChange, SetPolicy, Settings,
};

use super::Cluster;
use crate::view::asking::{ASK_TIMEOUT, on_node};

/// Between two attempts.
const PAUSE: Duration = Duration::from_secs(1);
/// Longer than any run, so that a maintenance never ends by itself.
const MAINTENANCE_MS: u64 = 3_600_000;

/// An operator's terminal.
#[derive(Clone)]
pub(crate) struct Console {
    cluster: Cluster,
    turn: Arc<AtomicUsize>,
    last: Arc<Mutex<String>>,
}

/// A name may be ambiguous; an id is not.
fn hex(node: NodeId) -> String {
    format!("{:016x}", node.0)
}

impl Console {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        Self {
            cluster: cluster.clone(),
            turn: Arc::default(),
            last: Arc::default(),
        }
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// What was asked and answered last, or noted.
    pub(crate) fn last(&self) -> String {
        self.last.lock().expect("no panic under this lock").clone()
    }

    pub(crate) fn note(&self, text: String) {
        if let Some(env) = self.cluster.world().env(self.cluster.machine()) {
            event!(env, Debug, "operator", "{text}");
        }
        *self.last.lock().expect("no panic under this lock") = text;
    }

    /// Some member that runs, another each time.
    pub(crate) fn any_node(&self) -> Option<Node> {
        let mut nodes = self.cluster.nodes();
        nodes.retain(|(index, _)| !self.cluster.is_gone(*index));
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let (_, node) = nodes.get(turn % nodes.len().max(1))?;
        Some(node.clone())
    }

    /// What some node answers, if it does.
    pub(crate) async fn request(&self, request: AdminRequest) -> Option<AdminReply> {
        let node = self.any_node()?;
        let (asked, what) = (node.clone(), format!("{request:?}"));
        crate::sent::note_admin(&request);
        let reply = async move { asked.admin(request).await };
        let reply = on_node(self.cluster.world(), &node, reply).await;
        self.note(format!("{what}: {reply:?}"));
        reply
    }

    async fn pause(&self) {
        self.cluster.world().sleep(PAUSE).await;
    }

    /// Changes the cluster's settings.
    pub(crate) async fn configure(&self, change: impl Fn(&mut Settings)) {
        loop {
            let reported = self.request(AdminRequest::ReportSettings).await;
            if let Some(AdminReply::Settings { row, .. }) = reported {
                let (revision, mut settings) = (row.revision, row.settings);
                change(&mut settings);
                let request = AdminRequest::SetSettings { revision, settings };
                if let Some(AdminReply::Settings { .. }) = self.request(request).await {
                    return;
                }
            }
            self.pause().await;
        }
    }

    pub(crate) async fn set_rebuild_after(&self, rebuild_after_ms: u64) {
        self.configure(|settings| settings.rebuild_after_ms = rebuild_after_ms)
            .await;
    }

    /// Changes the policy of the disk `name`. Returns the refusal, if it is refused.
    pub(crate) async fn set_policy(
        &self,
        name: &'static str,
        change: &PolicyChange,
    ) -> Option<String> {
        loop {
            if let Some(request) = self.policy_request(name, change).await {
                let revision = request.revision;
                match self.request(AdminRequest::SetPolicy(request)).await {
                    Some(AdminReply::DiskReport(_)) => return None,
                    Some(AdminReply::Refused(refusal)) => {
                        // The operator of erasure coding may have raised the revision meanwhile.
                        let is_final = !self.cluster.plan().has_erasure()
                            || (self.policy_request(name, change).await)
                                .is_some_and(|next| next.revision == revision);
                        if is_final {
                            return Some(format!("{refusal:?}"));
                        }
                    }
                    _ => {}
                }
            }
            self.pause().await;
        }
    }

    async fn policy_request(&self, name: &'static str, change: &PolicyChange) -> Option<SetPolicy> {
        let node = self.any_node()?;
        let groups = node.groups().clone();
        let asking = async move { groups.disk_entries(Some(name), ASK_TIMEOUT).await.ok() };
        let disks = on_node(self.cluster.world(), &node, asking).await??;
        disks.entries.first().map(|entry| SetPolicy {
            disk: entry.record.disk,
            revision: entry.revision,
            change: change.clone(),
        })
    }

    /// Asks once.
    pub(crate) async fn report(&self, node: NodeId) -> Option<Box<NodeReport>> {
        let request = AdminRequest::ReportNode { node: hex(node) };
        match self.request(request).await? {
            AdminReply::Node(report) => Some(report),
            _ => None,
        }
    }

    /// Begins or ends a maintenance; asks once.
    pub(crate) async fn set_maintenance(&self, node: NodeId, is_on: bool) -> Option<AdminReply> {
        self.request(AdminRequest::SetMaintenance {
            node: hex(node),
            duration_ms: is_on.then_some(MAINTENANCE_MS),
            force: false,
        })
        .await
    }

    /// Drains `node`, and waits until it is called drained.
    pub(crate) async fn drain(&self, node: NodeId) {
        loop {
            if let Some(report) = self.report(node).await {
                if report.status.drained {
                    return;
                }
                if (report.record).is_some_and(|record| record.state != NodeState::Draining) {
                    let (node, draining) = (hex(node), true);
                    self.request(AdminRequest::SetDraining { node, draining })
                        .await;
                }
            }
            self.pause().await;
        }
    }

    /// Removes `node` as soon as that is accepted.
    pub(crate) async fn remove(&self, node: NodeId) {
        let (node, check_only) = (hex(node), false);
        let request = AdminRequest::RemoveNode { node, check_only };
        while !matches!(
            self.request(request.clone()).await,
            Some(AdminReply::Node(report)) if report.record.is_none()
        ) {
            self.pause().await;
        }
    }
}
