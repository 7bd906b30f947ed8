//! Space: shared writes, arenas, readers that hold ranges, and what is given back.

use std::collections::BTreeSet;

use futures_util::future::{join, join_all};

use super::*;
use crate::held::life::REQUESTS_MAX;
use crate::held::transfers::{IDLE_MAX, TRANSFERS_MAX};

#[tokio::test(start_paused = true)]
async fn small_puts_share_writes_and_their_garbage_shares_a_zeroing() {
    let bed = Bed::new();
    let keys: Vec<String> = (0..64).map(|number| number.to_string()).collect();
    join_all(keys.iter().map(|key| bed.put(key, key.as_bytes()))).await;
    assert!(bed.counts().writes <= 4);
    for key in &keys {
        assert_eq!(bed.get(key).await.unwrap(), key.as_bytes());
    }
    join_all(keys.iter().map(|key| bed.delete(key))).await;
    bed.rest().await;
    assert_eq!((bed.stored_bytes(), bed.counts().zeroings), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn an_overwritten_object_is_freed_and_then_the_bucket_is_silent() {
    let bed = Bed::new();
    bed.put("k", &pattern(1, 2 * MIB)).await;
    bed.put("k", b"small").await;
    assert!(!bed.node.held().is_idle());
    bed.rest().await;
    assert_eq!(bed.stored_bytes(), 4096);
    assert!(bed.node.held().is_idle());
    bed.counts();
    bed.sleep(2 * DAY).await;
    assert_eq!(bed.counts().calls, 0);
}

#[tokio::test(start_paused = true)]
async fn the_next_holder_frees_what_a_crash_left_and_keeps_what_is_named() {
    let bed = Bed::new();
    let kept = pattern(1, 300_000);
    bed.put("before", &kept).await;
    let stage = bed.begin(Some(100)).await.unwrap();
    let write = ObjectAction::Write { stage, piece: 0 };
    bed.ask(write.clone(), &[1; 100]).await.unwrap();
    bed.put("after", &kept).await;
    bed.crash();
    let late = bed.ask(write, &[1; 100]).await;
    assert_eq!(late, Err(ObjectError::Interrupted));
    bed.release().await;
    assert_eq!(bed.stored_bytes(), 2 * kept.len().next_multiple_of(4096));
    assert!(bed.get("before").await.unwrap() == kept);
}

#[tokio::test(start_paused = true)]
async fn a_reader_keeps_its_version_also_against_a_sweep() {
    let bed = Bed::new();
    let data = pattern(1, 2 * MIB);
    bed.put("k", &data).await;
    bed.crash();
    let open = (bed.bucket).get("k", VersionChoice::Current, ObjectRange::All);
    let mut download = open.await.unwrap();
    bed.delete("k").await;
    bed.sleep(Duration::from_secs(120)).await;
    for piece in data.chunks(MIB) {
        assert!(download.next().await.unwrap().unwrap() == piece);
    }
    drop(download);
    bed.rest().await;
    assert_eq!(bed.stored_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_download_goes_on_under_the_next_holder() {
    let bed = Bed::new();
    let data = pattern(1, 3 * MIB);
    bed.put("k", &data).await;
    let open = (bed.bucket).get("k", VersionChoice::Current, ObjectRange::All);
    let mut download = open.await.unwrap();
    bed.crash();
    for piece in data.chunks(MIB) {
        assert!(download.next().await.unwrap().unwrap() == piece);
    }
}

#[tokio::test(start_paused = true)]
async fn a_closed_stage_is_zeroed_only_after_its_slow_write() {
    let bed = Bed::new();
    let stage = bed.begin(None).await.unwrap();
    bed.world().write_delay = Duration::from_secs(60);
    let write = bed.ask(ObjectAction::Write { stage, piece: 0 }, b"data");
    let abandoned = bed.node.env.timeout(Duration::from_secs(1), write).await;
    assert!(abandoned.is_err());
    bed.ask(ObjectAction::Close(stage), &[]).await.unwrap();
    bed.release().await;
    bed.sleep(Duration::from_secs(60)).await;
    assert_eq!((bed.counts().writes, bed.stored_bytes()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_write_that_finds_no_space_leaves_nothing() {
    let bed = Bed::new();
    bed.put("k", b"old").await;
    bed.world().is_full = true;
    for size in [10_000, 2 * MIB] {
        let refused = bed.try_put("k", &vec![1; size]).await;
        assert_eq!(refused, Err(ObjectError::NoSpace));
    }
    assert!(bed.delete("k").await.found);
    bed.rest().await;
    assert_eq!(bed.stored_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn transfers_and_requests_are_bounded_in_number_and_idle_time() {
    let bed = Bed::new();
    let stage = bed.begin(None).await.unwrap();
    let write = |piece| bed.ask(ObjectAction::Write { stage, piece }, b"data");
    for _ in 1..TRANSFERS_MAX {
        bed.begin(Some(1)).await.unwrap();
    }
    assert_eq!(bed.begin(None).await, Err(ObjectError::Busy));
    bed.sleep(IDLE_MAX / 2).await;
    write(0).await.unwrap();
    bed.sleep(IDLE_MAX * 3 / 4).await;
    assert_eq!(bed.node.held().committed_bytes(), Some(4));
    bed.sleep(IDLE_MAX / 2).await;
    assert_eq!(write(1).await, Err(ObjectError::Interrupted));
    assert!(bed.stored_bytes() == 0 && bed.node.held().is_idle());

    bed.world().has_lease = false;
    let answers = join_all((0..2 * REQUESTS_MAX).map(|_| bed.get("k"))).await;
    assert!(answers.contains(&Err(ObjectError::Busy)));
}

#[tokio::test(start_paused = true)]
async fn attachments_share_containers_and_large_uploads_spread() {
    let bed = Bed::new();
    let containers = || {
        let world = bed.world();
        let addresses = world.contents.blocks.keys();
        let containers: BTreeSet<u64> = addresses.map(|address| address >> 30).collect();
        containers.len()
    };
    for round in 0..20 {
        bed.put(&round.to_string(), b"small").await;
        bed.release().await;
    }
    assert_eq!(containers(), 1);
    let data = pattern(1, 2 * MIB);
    join(bed.put("a", &data), bed.put("b", &data)).await;
    assert_eq!(containers(), 3);
}

#[tokio::test(start_paused = true)]
async fn arenas_are_closed_during_an_attachment() {
    let geometry = Geometry {
        container_bytes: 1 << 15,
        ..GEOMETRY
    };
    let bed = Bed::with(geometry, 1);
    for number in 0..40 {
        bed.put(&number.to_string(), &[1; 5000]).await;
    }
    bed.rest().await;
    assert_eq!(bed.world().check().arenas.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_largest_stage_of_unknown_size_has_few_extents() {
    let bed = Bed::new();
    let stage = bed.begin(None).await.unwrap();
    let write = |piece| bed.ask(ObjectAction::Write { stage, piece }, b"last");
    write(5119).await.unwrap();
    assert!(matches!(write(5120).await, Err(ObjectError::Invalid(_))));
    assert!(bed.world().check().arenas.len() <= 11);
    bed.release().await;
    assert_eq!(bed.stored_bytes(), 0);
}
