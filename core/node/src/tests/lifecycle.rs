//! Whole nodes in one process: replacement, maintenance and removal as an operator asks for them.

use futures_util::future::join;
use hedgerow_env::HaltReason;
use hedgerow_protocol::{AdminReply, AdminRequest, NodeReport};

use super::cluster::{A_WHILE, Cluster, Machine};

impl Machine {
    fn was_removed(&self) -> bool {
        let halted = self.process.halted.lock().unwrap();
        matches!(&*halted, Some(HaltReason::Removed(text)) if text.contains("empty its pools"))
    }

    async fn ask(&self, request: AdminRequest) -> Result<NodeReport, String> {
        match self.node.admin(request).await {
            AdminReply::Node(report) => Ok(*report),
            AdminReply::Refused(text) => Err(text),
            other => panic!("{other:?}"),
        }
    }

    async fn remove(&self, node: &str) -> Result<NodeReport, String> {
        let (node, check_only) = (node.into(), false);
        self.ask(AdminRequest::RemoveNode { node, check_only })
            .await
    }

    async fn maintain(&self, node: &str, force: bool) -> Result<NodeReport, String> {
        let request = AdminRequest::SetMaintenance {
            node: node.into(),
            duration_ms: Some(3_600_000),
            force,
        };
        self.ask(request).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_wiped_first_seed_joins_and_its_predecessor_is_removed_by_id() {
    let (cluster, [old, n2, _n3]) = Cluster::of_three().await;
    old.process.kill();
    cluster.network.unlisten("n1:1");
    let new = cluster.add(1).await;
    let node = old.id();
    let former = new.ask(AdminRequest::ReportNode { node }).await.unwrap();
    assert_eq!(former.status.replaced_by, Some(new.node.id()));
    assert!(former.status.failed);

    for refusal in [n2.remove("n1").await, n2.maintain("n1", true).await] {
        let text = refusal.unwrap_err();
        assert!(
            text.contains(&old.id()) && text.contains(&new.id()),
            "{text}"
        );
    }
    assert_eq!(n2.remove(&old.id()).await.unwrap().record, None);
    assert_eq!(n2.remove(&old.id()).await.unwrap().record, None, "a retry");
    assert!(
        n2.remove("n1")
            .await
            .unwrap_err()
            .contains("drain it first")
    );
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_halts_while_it_runs_and_at_its_next_start() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let n4 = cluster.add(4).await;
    let (node, draining) = ("n4".into(), true);
    let drain = n1.node.admin(AdminRequest::SetDraining { node, draining });
    assert_eq!(drain.await, AdminReply::Done);
    cluster.env.sleep(A_WHILE).await;
    n1.remove("n4").await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    assert!(n4.was_removed());

    n4.disk.restart();
    let again = cluster.start(4, n4.disk).await;
    assert!(again.was_removed());
    assert!(again.node.waits_for().is_some(), "it never served");
}

#[tokio::test(start_paused = true)]
async fn of_two_concurrent_maintenances_that_would_lose_the_quorum_one_is_refused() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (refusal, node) = match join(n1.maintain("n2", false), n2.maintain("n3", false)).await {
        (Ok(_), Err(refusal)) => (refusal, "n3"),
        (Err(refusal), Ok(_)) => (refusal, "n2"),
        other => panic!("{other:?}"),
    };
    assert!(refusal.contains("is in maintenance"), "{refusal}");
    let forced = n1.maintain(node, true).await.unwrap();
    assert!(forced.status.maintenance.is_some());
}
