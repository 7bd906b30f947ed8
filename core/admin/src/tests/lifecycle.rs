//! Changes of settings, and the wait for a drain.

use hedgerow_protocol::{
    Location, NodeRecord, NodeReport, NodeStatus, Roles, Settings, SettingsRow,
};

use super::*;

#[tokio::test(start_paused = true)]
async fn a_change_of_settings_keeps_one_that_got_in_between() {
    let row = |revision, settings| AdminReply::Settings {
        row: SettingsRow { revision, settings },
        feature_level: 24,
    };
    let theirs = Settings {
        rebuild_after_ms: 10_000,
        ..Settings::default()
    };
    let both = Settings {
        rebalance: false,
        ..theirs.clone()
    };
    let conflict = AdminReply::RefusedWithCode {
        kind: RefusalKind::IN_USE,
        message: "changed".into(),
    };
    let first = row(0, Settings::default());
    let replies = vec![first, conflict, row(1, theirs), row(2, both.clone())];
    let (client, asked) = cluster(vec![(NEW, replies)]).await;
    let changed = client.change_settings(|all| all.rebalance = false).await;
    let shown = to_value(changed.unwrap()).unwrap();
    assert_eq!(shown["settings"]["rebuild_after_ms"], 10_000);
    assert_eq!(shown["defaults"]["rebuild_after_ms"], 300_000);
    let (revision, settings) = (1, both);
    let last = asked.lock().unwrap().pop();
    assert_eq!(last, Some(AdminRequest::SetSettings { revision, settings }));
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_a_drain_outlasts_an_election_and_ends_when_it_is_undone() {
    let node = |state, reason: &str| {
        AdminReply::Node(Box::new(NodeReport {
            name: "n1".into(),
            record: Some(NodeRecord {
                node: NodeId(1),
                name: "n1".into(),
                address: "n1:1".into(),
                roles: Roles::ALL,
                location: Location::default(),
                stores: Vec::new(),
                state,
                reason: reason.into(),
            }),
            status: NodeStatus {
                drained: reason == "drained",
                ..NodeStatus::default()
            },
            extensions: Extensions::default(),
        }))
    };
    let draining = |reason| node(NodeState::Draining, reason);
    let election = AdminReply::TryAgain("no leader".into());
    let mut replies = vec![draining("2 left"), election, draining("2 left")];
    replies.extend([draining("1 left"), draining("drained")]);
    replies.push(node(NodeState::Up, ""));
    let (client, _) = cluster(vec![(NEW, replies)]).await;
    let mut shown = Vec::new();
    let waiting = client.wait_until_drained("n1", |reason| shown.push(reason.to_owned()));
    assert!(waiting.await.unwrap().drained);
    assert_eq!(shown, ["2 left", "1 left"]);
    let undone = client.wait_until_drained("n1", |_| {}).await.unwrap_err();
    assert_eq!(undone.message, "n1 is no longer draining");
}
