//! Rebuilds on small clusters of fakes: batching, the cap, yielding to clients, hints.

use std::ops::RangeInclusive;
use std::time::Duration;

use hedgerow_env::{AbortOnDrop, StoreId};
use hedgerow_protocol::{HBlockReply, HBlockRequest, StoreStatus};

use super::driver::incomplete;
use crate::testing::{Cluster, SHARD, blob, name};

/// Units of a blob of 512 KiB. With its header only one fits a reply.
const LARGE: u64 = 1024;

/// Stores 1 and 2 hold these blobs, and store 3 is told that it lacks them.
async fn lack(cluster: &Cluster, sequences: RangeInclusive<u64>, units: u64) {
    for sequence in sequences.clone() {
        let blob = blob(sequence, units);
        cluster.store(1).regain(blob.clone());
        cluster.store(2).regain(blob);
    }
    for sequence in sequences {
        let change = incomplete(sequence, 1, &[1, 2]);
        cluster.shard.tell(StoreId(3), change);
    }
    let (group, store) = (SHARD, StoreId(3));
    let hinted = cluster.ask(3, HBlockRequest::Hint { group, store }).await;
    assert_eq!(hinted, HBlockReply::Done);
}

/// How long it takes until everything is confirmed.
async fn rebuild(cluster: &Cluster) -> Duration {
    let began = cluster.env.now();
    let is_done = || cluster.shard.incomplete() == 0;
    cluster.until("all is confirmed", is_done).await;
    cluster.env.now().since(began)
}

fn set_cap(cluster: &Cluster, cap: Option<u64>) {
    cluster
        .shard
        .change_cluster(|state| state.settings.settings.background_bytes_per_second = cap);
}

/// A client that reads from `store` every 10 ms.
fn client(cluster: &Cluster, store: u64) -> AbortOnDrop {
    let (env, node) = (cluster.env.clone(), cluster.node(store));
    let task = cluster.env.spawn("client", async move {
        loop {
            let read = HBlockRequest::Read {
                store: StoreId(store),
                name: name(0),
                units: vec![0],
            };
            node.answer(read, bytes::Bytes::new(), env.now()).await;
            env.sleep(Duration::from_millis(10)).await;
        }
    });
    task.abort_on_drop()
}

#[tokio::test(start_paused = true)]
async fn small_blobs_are_fetched_many_at_a_time_and_from_whoever_has_them() {
    let cluster = Cluster::start(3).await;
    lack(&cluster, 1..=640, 1).await;
    cluster.store(1).lose(name(7));
    cluster.store(2).damage(name(8));
    rebuild(&cluster).await;
    assert!((1..=640).all(|sequence| cluster.store(3).sound(name(sequence))));
    assert_eq!(cluster.network.fetch_requests(), 11, "10, and one again");
}

#[tokio::test(start_paused = true)]
async fn a_source_too_slow_for_a_whole_batch_sends_a_part_of_it() {
    let cluster = Cluster::start(3).await;
    for source in [1, 2] {
        let seek = Duration::from_millis(300);
        cluster.store(source).set_read_time(seek);
    }
    lack(&cluster, 1..=64, 1).await;
    rebuild(&cluster).await;
    assert_eq!(cluster.store(3).held().len(), 64);
}

#[tokio::test(start_paused = true)]
async fn a_source_that_has_failed_costs_no_time_out() {
    let cluster = Cluster::start(3).await;
    cluster.network.cut(StoreId(1));
    let failed = StoreStatus {
        store: StoreId(1),
        failure: Some("gone".into()),
        ..StoreStatus::default()
    };
    cluster
        .shard
        .change_cluster(|state| state.stores.push(failed));
    lack(&cluster, 1..=200, 1).await;
    assert!(rebuild(&cluster).await < cluster.config.fetch_timeout);
}

#[tokio::test(start_paused = true)]
async fn the_cap_holds_and_a_change_takes_effect_at_once() {
    let cluster = Cluster::start(3).await;
    set_cap(&cluster, Some(1 << 20));
    lack(&cluster, 1..=24, LARGE).await;
    cluster.sleep(4_600).await;
    let copied = cluster.store(3).held().len();
    assert!((8..=9).contains(&copied), "{copied} halves of a MiB in 4 s");
    set_cap(&cluster, None);
    assert!(rebuild(&cluster).await < Duration::from_millis(600));
}

#[tokio::test(start_paused = true)]
async fn a_source_keeps_to_the_cap_whoever_asks() {
    let cluster = Cluster::start(1).await;
    set_cap(&cluster, Some(100 << 10));
    cluster.store(1).regain(blob(1, LARGE));
    let fetch = || crate::testing::fetch_one(1, name(1));
    let first = cluster.ask(1, fetch()).await;
    assert!(matches!(first, HBlockReply::Blobs(_)));
    let second = crate::testing::refusal(cluster.ask(1, fetch()).await);
    assert_eq!(second.to_string(), "busy: background work is throttled");
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_takes_what_a_client_leaves() {
    let cluster = Cluster::start(3).await;
    cluster.store(3).set_append_time(Duration::from_millis(50));
    lack(&cluster, 1..=1024, 1).await;
    let idle = rebuild(&cluster).await;
    assert!(idle < Duration::from_secs(1), "{idle:?}");

    let _client = client(&cluster, 3);
    lack(&cluster, 1025..=2048, 1).await;
    let loaded = rebuild(&cluster).await;
    // At a fifth of the time, its 16 steps of 50 ms would take 4 s.
    assert!(loaded > idle && loaded.as_millis() < 2_500, "{loaded:?}");
}

#[tokio::test(start_paused = true)]
async fn blobs_with_one_live_copy_are_restored_first() {
    let cluster = Cluster::start(3).await;
    set_cap(&cluster, Some(4 << 20));
    lack(&cluster, 1..=16, LARGE).await;
    for sequence in 101..=116 {
        cluster.store(1).regain(blob(sequence, LARGE));
        let change = incomplete(sequence, 1, &[1]);
        cluster.shard.tell(StoreId(3), change);
    }
    let has_last_copies = || (101..=116).all(|it| cluster.store(3).sound(name(it)));
    cluster
        .until("the last copies are here", has_last_copies)
        .await;
    let held = cluster.store(3).held().len();
    assert!(held <= 20, "{held}");
    rebuild(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn copies_of_recent_writes_neither_yield_nor_wait_for_a_rebuild() {
    let cluster = Cluster::start(3).await;
    cluster.store(3).set_append_time(Duration::from_millis(50));
    let _client = client(&cluster, 3);
    let stored = cluster.offer(3, blob(2000, 1), 1, 1).await;
    assert_eq!(stored, HBlockReply::Stored);
    lack(&cluster, 1..=1024, 1).await;
    lack(&cluster, 2001..=3024, 1).await;
    cluster.sleep(1_000).await;
    let held = cluster.store(3).held();
    let recent = held.iter().filter(|held| **held > name(2000)).count();
    assert_eq!(recent, 1024);
    assert!(held.len() - recent < 300, "the rebuild is still throttled");
}

#[tokio::test(start_paused = true)]
async fn an_idle_store_polls_rarely_and_starts_at_once_after_a_hint() {
    let cluster = Cluster::start_relying_on_hints(3, crate::HBlockConfig::default()).await;
    cluster.sleep(60_000).await;
    let before = cluster.shard.pulls();
    cluster.sleep(60_000).await;
    assert_eq!(cluster.shard.pulls() - before, 3 * 4);
    lack(&cluster, 1..=1, 1).await;
    assert!(rebuild(&cluster).await < Duration::from_secs(1));
}
