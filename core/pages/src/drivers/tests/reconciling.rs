//! The reconciler's loop: what it learns from the root, what it reports, and that it comes to rest.

use hedgerow_protocol::{DiskRecord, ReplicationReport, ShardReply, ShardRequest};

use super::*;

/// A disk of one copy, its first container, and that container's shard.
pub(super) async fn one_copy(cluster: &Cluster) -> (DiskRecord, ContainerId, GroupId) {
    cluster.seconds(4).await;
    let create = RootCommand::CreateDisk {
        nonce: 1,
        name: "demo".into(),
        size_bytes: 1 << 30,
        container_bytes: DEFAULT_CONTAINER_BYTES,
        policy: Policy {
            replication_factor: 1,
            ..Policy::default()
        },
        description: String::new(),
    };
    let RootOutcome::Disk(disk) = cluster.root(create).await else {
        panic!("the disk is created");
    };
    let container = ContainerId {
        family: disk.family,
        disk: disk.disk,
        index: ContainerIndex(0),
    };
    let group = cluster.client.directory().shard_of(container).unwrap();
    (disk, container, group)
}

pub(super) async fn report(cluster: &Cluster, group: GroupId) -> ReplicationReport {
    let view = cluster.client.cluster_view(TIMEOUT).await.unwrap();
    cluster
        .client
        .replication(group, &view, TIMEOUT)
        .await
        .unwrap()
}

pub(super) fn holders(report: &ReplicationReport) -> Vec<StoreId> {
    report.stores.iter().map(|holding| holding.store).collect()
}

pub(super) async fn place_on_lost_store(
    cluster: &Cluster,
    disk: &DiskRecord,
    container: ContainerId,
    group: GroupId,
) {
    let place = ShardCommand::Place {
        container,
        generation: disk.generation,
        epoch: PlacementEpoch(1),
        members: vec![PlacementMember {
            store: LOST_STORE,
            node: NodeId(9),
            state: MemberState::Active,
        }],
        layout: Layout::Replicated { copies: 1 },
        write_quorum: 1,
        lost: Vec::new(),
    };
    let outcome = cluster.shard(group, place).await;
    assert!(!matches!(outcome, ShardOutcome::Refused(_)), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn a_container_is_placed_by_the_policy_of_the_root_and_reported_at_once() {
    let cluster = Cluster::start().await;
    let (disk, container, group) = one_copy(&cluster).await;
    assert_eq!(holders(&report(&cluster, group).await), []);
    let request = ShardRequest::EnsurePlaced {
        container,
        generation: disk.generation,
        policy: Policy::default(),
    };
    let reply = cluster.client.shard(group, request, TIMEOUT).await.unwrap();
    let ShardReply::Placed { placement } = reply else {
        panic!("one node is enough for the root's policy: {reply:?}");
    };
    assert_eq!(placement.layout, Layout::Replicated { copies: 1 });
    assert_eq!(holders(&report(&cluster, group).await), [StoreId(10)]);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_the_root_does_not_know_is_replaced_and_then_the_log_is_quiet() {
    let cluster = Cluster::start().await;
    let (disk, container, group) = one_copy(&cluster).await;
    place_on_lost_store(&cluster, &disk, container, group).await;
    cluster.seconds(15).await;
    let replica = cluster.replicas.0.lock().unwrap()[&group].clone();
    let entries = replica.entries.load(Ordering::SeqCst);
    assert_eq!(holders(&report(&cluster, group).await), [StoreId(10)]);
    cluster.seconds(30).await;
    assert_eq!(replica.entries.load(Ordering::SeqCst), entries);
}

#[tokio::test(start_paused = true)]
async fn no_report_is_given_for_a_view_that_the_leader_cannot_get() {
    let cluster = Cluster::start().await;
    let (_, _, group) = one_copy(&cluster).await;
    let request = ShardRequest::Replication {
        topology_index: u64::MAX,
        state_index: 0,
    };
    let reply = cluster.client.shard(group, request, TIMEOUT).await;
    assert!(reply.is_err(), "{reply:?}");
}
