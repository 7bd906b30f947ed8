//! An operator's scrub, on a small cluster of fakes.

use hedgerow_env::StoreId;
use hedgerow_protocol::{NameState, ScrubAction, ScrubProgress};

use super::driver::placed;
use crate::testing::{Cluster, blob, name};

/// Three stores that hold the blobs 1 to 100.
async fn filled() -> Cluster {
    let cluster = Cluster::start(3).await;
    for store in 1..=3 {
        cluster.shard.tell(StoreId(store), placed(1, &[1, 2, 3]));
        for sequence in 1..=100 {
            cluster.store(store).regain(blob(sequence, 1));
            cluster.shard.set_state(name(sequence), NameState::Live);
        }
    }
    cluster.sleep(1_000).await;
    cluster
}

/// Scrubs store 3 to the end.
async fn scrub(cluster: &Cluster, nonce: u64) -> ScrubProgress {
    let ask = |action| cluster.node(3).scrub(StoreId(3), action).unwrap();
    assert!(!ask(ScrubAction::Start { nonce }).finished);
    let follow = || ask(ScrubAction::Follow { nonce });
    cluster.until("it ends", || follow().finished).await;
    assert_eq!(ask(ScrubAction::Start { nonce }), follow(), "a retry");
    follow()
}

#[tokio::test(start_paused = true)]
async fn a_scrub_repairs_what_it_can_and_names_the_rest() {
    let cluster = filled().await;
    cluster.store(3).damage(name(5));
    for store in 1..=3 {
        cluster.store(store).damage(name(77));
    }
    let first = scrub(&cluster, 1).await;
    assert_eq!((first.blobs_checked, first.bytes_checked), (100, 51_200));
    assert_eq!((first.damaged, first.repaired, first.unrepaired), (2, 1, 1));
    assert_eq!(first.unrepaired_blobs, [name(77)]);
    assert!(cluster.store(3).sound(name(5)));

    // The backoff has reached its limit by then; a scrub does not wait for it.
    cluster.sleep(300_000).await;
    cluster.store(1).regain(blob(77, 1));
    let began = cluster.env.now();
    let second = scrub(&cluster, 2).await;
    assert_eq!((second.damaged, second.repaired), (1, 1));
    assert_eq!(cluster.env.now().since(began).as_secs(), 0);
}

#[tokio::test(start_paused = true)]
async fn both_scrubs_find_copies_that_have_vanished_without_a_trace() {
    let cluster = filled().await;
    cluster.shard.count(StoreId(3), (1..=9).map(name));
    cluster.shard.set_state(name(8), NameState::Collected);
    for sequence in [2, 7, 8] {
        cluster.store(3).lose(name(sequence));
    }
    let report = scrub(&cluster, 1).await;
    assert_eq!((report.damaged, report.repaired), (2, 2));
    assert!(cluster.store(3).sound(name(2)) && cluster.store(3).sound(name(7)));

    cluster.store(3).lose(name(5));
    cluster.sleep(1_300_000).await;
    assert!(cluster.store(3).sound(name(5)));
}

#[tokio::test(start_paused = true)]
async fn a_scrub_keeps_to_the_cap_and_a_restart_forgets_it() {
    let cluster = filled().await;
    cluster
        .shard
        .change_cluster(|state| state.settings.settings.background_bytes_per_second = Some(8192));
    let began = cluster.env.now();
    scrub(&cluster, 1).await;
    let took = cluster.env.now().since(began);
    assert!(
        took.as_millis() > 3_900,
        "the first step is 32 KiB: {took:?}"
    );

    cluster.stop_node(StoreId(3)).await;
    let node = cluster.start_node(StoreId(3)).await;
    let follow = ScrubAction::Follow { nonce: 1 };
    assert_eq!(node.scrub(StoreId(3), follow), None);
}

#[tokio::test(start_paused = true)]
async fn a_scrub_waits_for_sources_that_are_throttled() {
    let cluster = filled().await;
    let cap = Some(20 << 10);
    cluster
        .shard
        .change_cluster(|state| state.settings.settings.background_bytes_per_second = cap);
    // After this both sources are busy for 25 s.
    for source in [1, 2] {
        cluster.store(source).regain(blob(999, 1024));
        cluster
            .ask(source, crate::testing::fetch_one(source, name(999)))
            .await;
    }
    cluster.store(3).damage(name(5));
    let found = scrub(&cluster, 1).await;
    assert_eq!((found.damaged, found.repaired), (1, 1));
}
