//! What a store knows of its damaged copies after a restart.

use hedgerow_env::StoreId;
use hedgerow_protocol::{HBlockRequest, LEVEL_SAFE_DEFAULTS, NameState};

use super::driver::placed;
use crate::testing::{Cluster, blob, name};

/// One store at this feature level, whose only copy of blob 1 a reader has found damaged.
async fn damaged_at(level: u16) -> Cluster {
    let (cluster, store) = (Cluster::start(1).await, StoreId(1));
    (cluster.shard).change_cluster(|state| state.feature_level = level);
    cluster.shard.tell(store, placed(1, &[1]));
    cluster.store(1).regain(blob(1, 1));
    cluster.shard.set_state(name(1), NameState::Live);
    cluster.sleep(1_000).await;
    cluster.store(1).damage(name(1));
    let name = name(1);
    cluster.ask(1, HBlockRequest::Suspect { store, name }).await;
    cluster.sleep(3_000).await;
    assert_eq!(cluster.node(1).unrepairable().names().count(), 1);
    cluster
}

/// The damaged copies, and those beyond repair, that the store knows before it has read any.
async fn after_restart(cluster: &Cluster) -> (u64, usize) {
    cluster.stop_node(StoreId(1)).await;
    let node = cluster.start_node(StoreId(1)).await;
    (node.damaged(), node.unrepairable().names().count())
}

#[tokio::test(start_paused = true)]
async fn a_copy_beyond_repair_is_known_from_the_start_until_it_is_collected() {
    let cluster = damaged_at(LEVEL_SAFE_DEFAULTS).await;
    assert_eq!(after_restart(&cluster).await, (1, 1));
    cluster.shard.set_state(name(1), NameState::Collected);
    cluster.sleep(5_000).await;
    assert_eq!(after_restart(&cluster).await, (0, 0));
}

#[tokio::test(start_paused = true)]
async fn findings_are_stored_only_once_the_upgrade_is_finished() {
    let cluster = damaged_at(LEVEL_SAFE_DEFAULTS - 1).await;
    let records = async || {
        let store = crate::testing::StoreHandle(std::sync::Arc::clone(cluster.store(1)));
        crate::ports::BlobStore::records(&store)
            .await
            .unwrap()
            .len()
    };
    let before = records().await;
    (cluster.shard).change_cluster(|state| state.feature_level = LEVEL_SAFE_DEFAULTS);
    cluster.sleep(1_000).await;
    assert_eq!(records().await, before + 1);
}
