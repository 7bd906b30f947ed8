//! The feature level of a recovered cluster.

use hedgerow_env::GroupId;
use hedgerow_protocol::{RecoveryReport, Roles, ShardCommand, ShardOutcome};

use super::cluster::A_WHILE;
use super::migration::{formed_at, level_at};
use super::suspension::{recover, token};

fn warns_of_rollback(report: &RecoveryReport) -> bool {
    let mut warnings = report.warnings.iter();
    warnings.any(|it| it.contains("1.0.0 ignores the suspension"))
}

#[tokio::test(start_paused = true)]
async fn a_recovery_leads_to_level_24_and_no_further() {
    for level in [1, 16, 24] {
        let (mut cluster, [n1, n2, n3]) = formed_at(level).await;
        drop((cluster.kill(2, n2), cluster.kill(3, n3)));
        let (n1, _) = recover(&mut cluster, n1, &["n2", "n3"]).await;
        assert!(n1.node.is_serving(), "from level {level}");
        assert_eq!(level_at(&n1).await, 24);
        n1.admin().finalise(25, false).await.unwrap();
        assert_eq!(level_at(&n1).await, 25);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stale_root_suspends_tokens_at_level_24_too() {
    let (mut cluster, [n1, n2, n3]) = formed_at(24).await;
    let secret = token(&n1.admin(), "app").await;
    cluster.env.sleep(A_WHILE).await;
    drop((cluster.kill(2, n2), cluster.kill(3, n3)));
    let (n1, report) = recover(&mut cluster, n1, &["n2", "n3"]).await;
    assert!(warns_of_rollback(&report), "{:?}", report.warnings);
    let admin = n1.admin();
    admin.authenticate(&secret).await.unwrap_err();
    assert_eq!(admin.confirm_suspended(None).await.unwrap().len(), 1);
    admin.authenticate(&secret).await.unwrap();
    assert_eq!(level_at(&n1).await, 24);
}

#[tokio::test(start_paused = true)]
async fn a_recovery_completes_an_upgrade_that_has_reached_a_shard() {
    let (mut cluster, [n1, n2, n3]) = formed_at(24).await;
    let commands = vec![ShardCommand::Finalise { feature_level: 25 }];
    let raising = (n1.node.groups()).shard_commands(GroupId(1), commands, A_WHILE);
    assert_eq!(raising.await.unwrap(), [ShardOutcome::Done]);
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(level_at(&n1).await, 24);
    drop((cluster.kill(2, n2), cluster.kill(3, n3)));
    let (n1, report) = recover(&mut cluster, n1, &["n2", "n3"]).await;
    assert_eq!(level_at(&n1).await, 25);
    assert!(!warns_of_rollback(&report));
}

/// `n1` has the only replicas that survive, and misses the upgrade. `n4` has only data.
#[tokio::test(start_paused = true)]
async fn a_recovery_keeps_level_25_that_only_a_pool_has_seen() {
    let (mut cluster, [n1, n2, n3]) = formed_at(24).await;
    (cluster.roles, cluster.has_portals) = (Roles::HBLOCK, false);
    let n4 = cluster.add(4).await;
    n1.process.kill();
    cluster.env.sleep(A_WHILE).await;
    n2.node.groups().finalise(25, A_WHILE).await.unwrap();
    cluster.env.sleep(A_WHILE).await;
    drop((cluster.kill(2, n2), cluster.kill(3, n3)));
    let disk = cluster.kill(4, n4);
    cluster.recovery = true;
    let _n4 = cluster.start(4, disk).await;
    cluster.roles = Roles::ALL;
    let (n1, _) = recover(&mut cluster, n1, &["n2", "n3"]).await;
    assert_eq!(level_at(&n1).await, 25);
}
