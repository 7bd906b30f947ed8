//! What a store finds out after damage took records: by comparing itself with its shards.

use std::time::Duration;

use hedgerow_env::{PlacementEpoch, StoreId};
use hedgerow_protocol::{Change, HBlockRefusal, NameState};

use super::driver::{placed, written};
use crate::HBlockConfig;
use crate::testing::{Cluster, blob, container, name, refusal};

/// Damage took blobs whose names the store does not know. Nobody reads them, and no feed lists them:
/// the shard counts this store as a holder.
#[tokio::test(start_paused = true)]
async fn a_store_that_reads_a_feed_anew_gets_back_what_it_is_counted_for() {
    let cluster = Cluster::start(3).await;
    cluster.shard.tell(StoreId(2), placed(1, &[1, 2, 3]));
    for sequence in 1..=5 {
        written(cluster.write(blob(sequence, 1), 1, vec![]).await);
        cluster.shard.set_state(name(sequence), NameState::Live);
    }
    cluster.shard.count(StoreId(2), (1..=5).map(name));
    cluster
        .until("the position is reported", || {
            cluster.shard.handled(StoreId(2)) == 1
        })
        .await;
    cluster.stop_node(StoreId(2)).await;
    for sequence in [2, 4, 5] {
        cluster.store(2).lose(name(sequence));
    }
    cluster.start_node(StoreId(2)).await;
    cluster.sleep(5_000).await;
    assert_eq!(cluster.store(2).held().len(), 2, "it knows of no damage");

    cluster.stop_node(StoreId(2)).await;
    cluster.store(2).lose_records();
    cluster.start_node(StoreId(2)).await;
    let names: Vec<_> = (1..=5).map(name).collect();
    cluster
        .until("all are back", || cluster.store(2).held() == names)
        .await;
    assert_eq!(cluster.network.fetches(), 3);
}

/// Damage took the deletion of a blob, and the record of it. The shard has told of it, and does not again.
#[tokio::test(start_paused = true)]
async fn what_was_deleted_and_is_back_after_damage_is_deleted_again() {
    let cluster = Cluster::start(3).await;
    cluster.shard.tell(StoreId(2), placed(1, &[1, 2, 3]));
    for sequence in 1..=3 {
        written(cluster.write(blob(sequence, 1), 1, vec![]).await);
    }
    cluster.shard.set_state(name(1), NameState::Live);
    cluster.shard.set_state(name(2), NameState::Pending);
    cluster.shard.set_state(name(3), NameState::Collected);
    cluster
        .until("the position is reported", || {
            cluster.shard.handled(StoreId(2)) == 1
        })
        .await;
    cluster.stop_node(StoreId(2)).await;
    cluster.start_node(StoreId(2)).await;
    // The sweep that follows every restart begins later.
    cluster.sleep(10_000).await;
    assert_eq!(cluster.store(2).held().len(), 3, "it knows of no damage");

    cluster.stop_node(StoreId(2)).await;
    cluster.store(2).lose_records();
    cluster.start_node(StoreId(2)).await;
    cluster.sleep(10_000).await;
    assert_eq!(cluster.store(2).held(), [name(1), name(2)]);
}

/// Until the comparison is over a restart begins it again.
#[tokio::test(start_paused = true)]
async fn the_position_of_a_feed_is_not_kept_before_the_comparison_is_over() {
    let config = HBlockConfig {
        sweep_pause: Duration::from_secs(60),
        ..HBlockConfig::default()
    };
    let cluster = Cluster::start_with(2, config).await;
    cluster.shard.tell(StoreId(2), placed(1, &[1, 2]));
    cluster.shard.count(StoreId(2), (1..=3).map(name));
    cluster.stop_node(StoreId(2)).await;
    cluster.start_node(StoreId(2)).await;
    cluster.sleep(50_000).await;
    assert_eq!(cluster.shard.handled(StoreId(2)), 0, "one page is left");
    cluster.sleep(60_000).await;
    assert_eq!(cluster.shard.handled(StoreId(2)), 1);
}

#[tokio::test(start_paused = true)]
async fn what_came_back_of_a_container_that_was_left_is_dropped_at_the_start() {
    let cluster = Cluster::start(3).await;
    written(cluster.write(blob(1, 1), 2, vec![]).await);
    let retire = Change::Retire {
        container: container(),
        epoch: PlacementEpoch(3),
    };
    cluster.shard.tell(StoreId(2), retire);
    cluster
        .until("it is reported", || !cluster.shard.retired().is_empty())
        .await;
    cluster.stop_node(StoreId(2)).await;
    cluster.store(2).regain(blob(1, 1));
    assert_eq!(cluster.store(2).held(), vec![name(1)]);
    cluster.start_node(StoreId(2)).await;
    assert!(cluster.store(2).held().is_empty());
    assert_eq!(cluster.store(1).held(), vec![name(1)]);
}

/// Damage took the record that the container was left, too; the shard has told of it, and does not again.
#[tokio::test(start_paused = true)]
async fn what_came_back_of_a_container_is_dropped_even_if_nobody_knows_that_it_was_left() {
    let cluster = Cluster::start(3).await;
    let all = cluster.shard.clone();
    all.tell(StoreId(1), placed(1, &[1, 2, 3]));
    all.set_state(name(1), NameState::Live);
    written(cluster.write(blob(1, 1), 1, vec![]).await);
    cluster.sleep(1_000).await;
    for is_member in [true, false] {
        if !is_member {
            all.tell(StoreId(1), placed(3, &[1, 3]));
        }
        cluster.stop_node(StoreId(2)).await;
        cluster.store(2).lose_records();
        cluster.start_node(StoreId(2)).await;
        cluster.sleep(10_000).await;
        assert_eq!(cluster.store(2).held().len(), usize::from(is_member));
    }
    let refused = refusal(cluster.offer(2, blob(9, 1), 1, 2).await);
    assert!(matches!(refused, HBlockRefusal::StaleEpoch { .. }));
    assert_eq!(cluster.store(1).held(), vec![name(1)]);
    // An old message of the shard, which waits for the answer, finds the store gone already.
    let retire = Change::Retire {
        container: container(),
        epoch: PlacementEpoch(2),
    };
    all.tell(StoreId(2), retire);
    let reported = (StoreId(2), container(), PlacementEpoch(2));
    cluster
        .until("it is reported", || all.retired().contains(&reported))
        .await;
}
