//! A writer of an earlier release has died with acknowledged writes that it never committed.

use super::*;
use crate::workloads::staged_writer::{LeftOpen, read_back, write_and_die};

fn three_copies() -> Plan {
    let mut plan = small();
    plan.policy.replication_factor = 3;
    plan
}

async fn leave_open(world: &World, cluster: &Cluster, seed: u64) -> LeftOpen {
    settle(world, cluster).await;
    let left = write_and_die(cluster, seed).await.unwrap().unwrap();
    cluster.no_invariant_broke().unwrap();
    assert!(
        cluster.watch().staged.check().is_err(),
        "nothing is committed"
    );
    left
}

#[test]
fn the_next_holder_reads_a_write_that_was_only_staged() {
    check(three_copies(), |world, cluster| async move {
        let left = leave_open(&world, &cluster, 1).await;
        assert_eq!(read_back(&cluster, &left).await, Ok(()));
    });
}

#[test]
fn staged_writes_outlast_the_loss_of_any_member() {
    for lost in 0..3 {
        check(three_copies(), move |world, cluster| async move {
            let left = leave_open(&world, &cluster, 2 + u64::from(lost)).await;
            world.crash(NodeIndex(lost), Crash::POWER);
            assert_eq!(read_back(&cluster, &left).await, Ok(()));
        });
    }
}

#[test]
fn the_range_of_a_disk_that_nobody_attaches_is_recovered_too() {
    check(three_copies(), |world, cluster| async move {
        let left = leave_open(&world, &cluster, 5).await;
        let closed = oracles::staging::await_closed(&world, &cluster).await;
        assert_eq!(closed, Ok(()));
        cluster.no_invariant_broke().unwrap();
        assert_eq!(cluster.watch().staged.check(), Ok(()));
        assert_eq!(read_back(&cluster, &left).await, Ok(()));
    });
}
