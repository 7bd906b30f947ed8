//! A holder dies in the moment in which a staged write is acknowledged.

use hedgerow_env::Tuning;

use super::*;

/// The first writes open the range.
const WRITES: u8 = 30;

fn staging() -> Plan {
    let mut plan = small();
    plan.policy.replication_factor = 3;
    let mut tuning = Tuning::default();
    tuning.write_log_bytes = None;
    plan.tuning = Some(tuning);
    plan
}

/// Leaves the last write uncommitted, and its holder down.
async fn write_and_die(world: &World, cluster: &Cluster) {
    settle(world, cluster).await;
    let node = cluster.node(FIRST).unwrap();
    let proxy = node.proxy().unwrap();
    let writing = async move {
        let disk = proxy.attach(DISK).await.unwrap();
        for number in 1..=WRITES {
            let data = Bytes::from(vec![number; 4096]);
            let request = hedgerow_proxy::WriteRequest::write(u64::from(number) * 4096, data);
            proxy
                .change(&disk, request, OperationTag(number.into()))
                .await
                .unwrap();
        }
    };
    on_node(world, &node, writing).await.unwrap();
    world.crash(FIRST, Crash::POWER);
    no_invariant_broke(world, cluster).await.unwrap();
    assert!(
        cluster.staged().check().is_err(),
        "the last write is only staged"
    );
}

async fn read_back(world: &World, cluster: &Cluster) {
    let node = cluster.node(NodeIndex(1)).unwrap();
    let (proxy, env) = (node.proxy().unwrap(), node.env().clone());
    let reading = async move {
        loop {
            match proxy.attach(DISK).await {
                Ok(disk) => return disk.read(4096, u64::from(WRITES) * 4096).await.unwrap(),
                Err(_) => env.sleep(Duration::from_millis(50)).await,
            }
        }
    };
    let read = on_node(world, &node, reading).await.unwrap();
    let firsts = read.chunks(4096).map(|block| block[0]);
    assert_eq!(Vec::from_iter(firsts), Vec::from_iter(1..=WRITES));
    no_invariant_broke(world, cluster).await.unwrap();
    assert_eq!(cluster.staged().check(), Ok(()));
}

#[test]
fn the_next_holder_reads_a_write_that_was_only_staged() {
    check(staging(), |world, cluster| async move {
        write_and_die(&world, &cluster).await;
        read_back(&world, &cluster).await;
    });
}

#[test]
fn the_range_of_a_disk_that_nobody_attaches_is_recovered_too() {
    check(staging(), |world, cluster| async move {
        write_and_die(&world, &cluster).await;
        world.sleep(Duration::from_secs(20)).await;
        no_invariant_broke(&world, &cluster).await.unwrap();
        assert_eq!(cluster.staged().check(), Ok(()));
        assert_eq!(
            oracles::staging::await_closed(&world, &cluster).await,
            Ok(())
        );
        read_back(&world, &cluster).await;
    });
}
