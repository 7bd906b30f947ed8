//! Sealing a store, and what it lists.

use std::time::Duration;

use futures_util::future::join;
use hedgerow_env::{Generation, Sequence, StoreId};
use hedgerow_protocol::{
    HBlockRefusal, HBlockReply, HBlockRequest, SEAL_PAGE_BLOBS, Seal, SealPage,
};

use crate::testing::{Cluster, blob, container, name, refusal};

async fn seal(cluster: &Cluster, from: u64) -> SealPage {
    seal_range(cluster, 0, from).await
}

async fn seal_range(cluster: &Cluster, opened_at: u64, from: u64) -> SealPage {
    let request = HBlockRequest::Seal(Seal {
        store: StoreId(1),
        container: container(),
        writer: name(1).writer,
        generation: Generation(1),
        opened_at,
        from: Sequence(from),
    });
    match cluster.ask(1, request).await {
        HBlockReply::Sealed(page) => page,
        other => panic!("expected a page, got {other:?}"),
    }
}

fn held(page: &SealPage) -> Vec<u64> {
    page.held.iter().map(|one| one.name.sequence.0).collect()
}

#[tokio::test(start_paused = true)]
async fn a_seal_lists_the_append_in_flight_and_refuses_later_ones_after_a_restart_too() {
    let cluster = Cluster::start(1).await;
    cluster.store(1).set_append_time(Duration::from_millis(200));
    let sealing = async {
        cluster.sleep(10).await;
        seal(&cluster, 0).await
    };
    let (stored, page) = join(cluster.offer(1, blob(1, 1), 1, 1), sealing).await;
    assert_eq!((stored, held(&page)), (HBlockReply::Stored, vec![1]));
    assert!(!page.is_unsure);
    cluster.stop_node(StoreId(1)).await;
    cluster.start_node(StoreId(1)).await;
    let current = Generation(2);
    let late = refusal(cluster.offer(1, blob(2, 1), 1, 1).await);
    assert_eq!(late, HBlockRefusal::StaleGeneration { current });
    assert_eq!(
        cluster.offer(1, blob(2, 1), 2, 1).await,
        HBlockReply::Stored
    );
}

#[tokio::test(start_paused = true)]
async fn a_full_store_gives_its_reserve_to_a_recovery_and_not_to_catch_up() {
    let cluster = Cluster::start(2).await;
    cluster.store(1).set_full(true);
    seal(&cluster, 0).await;
    assert_eq!(
        cluster.offer(2, blob(1, 1), 1, 1).await,
        HBlockReply::Stored
    );
    (cluster.shard).tell(StoreId(1), super::driver::incomplete(1, 1, &[2]));
    cluster.sleep(5_000).await;
    assert_eq!(
        cluster.offer(1, blob(2, 1), 2, 1).await,
        HBlockReply::Stored
    );
    assert_eq!(cluster.store(1).held(), [name(2)]);
}

#[tokio::test(start_paused = true)]
async fn a_seal_lists_page_by_page_and_names_damaged_copies() {
    let cluster = Cluster::start(1).await;
    let last = SEAL_PAGE_BLOBS as u64 + 3;
    for sequence in 1..=last {
        cluster.offer(1, blob(sequence, 1), 1, 1).await;
    }
    cluster.store(1).damage(name(last));
    let fetch = crate::testing::fetch_one(1, name(last));
    assert_eq!(cluster.ask(1, fetch).await, HBlockReply::Blobs(vec![None]));
    let first = seal(&cluster, 2).await;
    assert_eq!(held(&first), Vec::from_iter(2..last - 1));
    let second = seal(&cluster, first.next.unwrap().0).await;
    assert_eq!(held(&second), [last - 1]);
    assert_eq!((second.damaged, second.next), (vec![Sequence(last)], None));
}

#[tokio::test(start_paused = true)]
async fn a_store_that_has_lost_records_stays_unsure_of_the_ranges_from_before() {
    let cluster = Cluster::start(1).await;
    // The shard's log stands at 10.
    let is_unsure = async |opened_at| seal_range(&cluster, opened_at, 0).await.is_unsure;
    cluster.stop_node(StoreId(1)).await;
    cluster.store(1).lose_records();
    cluster.start_node(StoreId(1)).await;
    assert!(is_unsure(11).await, "the shard has not been asked yet");
    cluster.sleep(5_000).await;
    assert!(is_unsure(10).await && !is_unsure(11).await);
    cluster.stop_node(StoreId(1)).await;
    cluster.store(1).forget_loss();
    cluster.start_node(StoreId(1)).await;
    assert!(is_unsure(10).await && !is_unsure(11).await);
}
