//! Retransmissions, and shares that are not available.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::join;
use hedgerow_env::Tuning;
use hedgerow_namespace::files::Stability::{Stable, Unstable};

use super::{ADDRESS, Stage, call, filled, status};
use crate::NfsConfig;
use crate::client::{CallError, ClientError, Procedure, Status, on};
use crate::wait::WAIT_TIMEOUT;

#[tokio::test(start_paused = true)]
async fn a_retried_rename_and_remove_get_their_first_answers_also_after_a_restart() {
    let mut stage = Stage::new().await;
    let (mut client, root) = (stage.client(), stage.root);
    stage.file("a").await;
    let (xid, mut answers) = (client.rpc.next_xid, Vec::new());
    for round in 0..3 {
        if round == 2 {
            stage.restart().await;
        }
        client.rpc.disconnect();
        client.rpc.next_xid = xid;
        let renamed = client.rename((root, b"a"), (root, b"b")).await.unwrap();
        answers.push((renamed, client.remove(root, b"b").await.unwrap()));
    }
    assert!(answers.iter().all(|answer| *answer == answers[0]));
    assert_eq!(stage.count("reply_cache_hits", &[]), 2);
    assert_eq!(status(client.remove(root, b"b").await), Status::NoEntry);
}

#[tokio::test(start_paused = true)]
async fn a_failed_remove_is_not_run_again_but_another_call_with_its_id_is() {
    let stage = Stage::new().await;
    let (mut client, root) = (stage.client(), stage.root);
    let xid = client.rpc.next_xid;
    assert_eq!(status(client.remove(root, b"a").await), Status::NoEntry);
    stage.file("a").await;
    stage.file("b").await;
    client.rpc.next_xid = xid;
    assert_eq!(status(client.remove(root, b"a").await), Status::NoEntry);
    client.rpc.next_xid = xid;
    assert_eq!(status(client.remove(root, b"b").await), Status::Ok);
    stage.connect_from("10.0.0.3");
    client.rpc.disconnect();
    client.rpc.next_xid = xid;
    assert_eq!(status(client.remove(root, b"a").await), Status::Ok);
}

#[tokio::test(start_paused = true)]
async fn a_write_on_a_half_open_connection_cannot_land_after_a_newer_one() {
    let stage = Stage::new().await;
    let (file, mut client) = (stage.file("f").await, stage.client());
    let (xid, mut old, mut arguments) = (client.rpc.next_xid, stage.raw().await, on(file));
    arguments.u64(0).u32(9).u32(2).opaque(&[1; 9]);
    stage.service.delay_ms.store(5000, Relaxed);
    old.send(call(xid, Procedure::Write, arguments)).await;
    stage.sleep_ms(1000).await;
    stage.service.delay_ms.store(0, Relaxed);
    client.write(file, 0, filled(1, 9), Stable).await.unwrap();
    client.write(file, 0, filled(2, 9), Stable).await.unwrap();
    client.rpc.next_xid = xid;
    client.write(file, 0, filled(1, 9), Stable).await.unwrap();
    stage.sleep_ms(10_000).await;
    assert_eq!(client.read(file, 0, 9).await.unwrap().bytes, filled(2, 9));
}

#[tokio::test(start_paused = true)]
async fn a_waiting_write_is_dropped_with_its_connection() {
    let stage = Stage::new().await;
    let (file, mut client) = (stage.file("f").await, stage.client());
    stage.service.delay_ms.store(5000, Relaxed);
    client.rpc.timeout = Duration::from_secs(1);
    client
        .write(file, 0, filled(1, 9), Stable)
        .await
        .unwrap_err();
    stage.service.delay_ms.store(0, Relaxed);
    stage.sleep_ms(10_000).await;
    assert_eq!(client.attributes(file).await.unwrap().size, 0);
}

#[tokio::test(start_paused = true)]
async fn the_reply_cache_keeps_to_its_budget_and_forgets_old_replies() {
    let stage = Stage::with(&NfsConfig::new(ADDRESS), Tuning::MEMORY_MIN).await;
    let (file, mut client) = (stage.file("f").await, stage.client());
    for _ in 0..3000 {
        client.write(file, 0, filled(1, 0), Unstable).await.unwrap();
    }
    assert!((100..1000).contains(&stage.count("reply_cache_evictions", &[])));
    for (pause_ms, hits) in [(290_000, 1), (20_000, 1)] {
        stage.sleep_ms(pause_ms).await;
        client.rpc.next_xid -= 1;
        client.write(file, 0, filled(1, 0), Unstable).await.unwrap();
        assert_eq!(stage.count("reply_cache_hits", &[]), hits);
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_its_share() {
    let stage = Stage::new().await;
    let (file, mut client) = (stage.file("f").await, stage.client());
    stage.shares.set_held_elsewhere(file.share, true);
    let handing_over = async {
        stage.sleep_ms(15_000).await;
        stage.shares.set_held_elsewhere(file.share, false);
    };
    let (removed, ()) = join(client.remove(stage.root, b"f"), handing_over).await;
    assert_eq!(status(removed), Status::Ok);
}

#[tokio::test(start_paused = true)]
async fn after_the_wait_a_change_loses_its_connection_and_other_calls_get_jukebox() {
    let stage = Stage::new().await;
    let (file, mut client) = (stage.file("f").await, stage.client());
    stage.shares.set_held_elsewhere(file.share, true);
    let began = stage.env.now();
    assert_eq!(client.mount("/s").await, Ok(stage.root));
    assert_eq!(status(client.attributes(file).await), Status::Jukebox);
    assert_eq!(
        stage.env.now().since(began).as_secs(),
        WAIT_TIMEOUT.as_secs()
    );
    let xid = client.rpc.next_xid;
    let written = client.write(file, 0, filled(1, 9), Stable).await;
    assert_eq!(status(written), Status::Jukebox);
    let removed = client.remove(stage.root, b"f").await;
    assert!(matches!(
        removed,
        Err(ClientError::Call(CallError::NoReply(_)))
    ));
    stage.shares.set_held_elsewhere(file.share, false);
    client.rpc.next_xid = xid;
    client.write(file, 0, filled(1, 9), Stable).await.unwrap();
    client.remove(stage.root, b"f").await.unwrap();
    assert_eq!(stage.count("closed", &["outcome_unknown"]), 1);
}

#[tokio::test(start_paused = true)]
async fn after_a_revert_a_mounted_host_gets_no_cached_reply_and_waits_for_no_holder() {
    let stage = Stage::new().await;
    let (file, mut client, share) = (stage.file("f").await, stage.client(), stage.root.share);
    let snapshot = stage.shares.snapshot(share, "s");
    let xid = client.rpc.next_xid;
    client.write(file, 0, "new".into(), Unstable).await.unwrap();
    stage.shares.revert(share, snapshot);
    stage.shares.set_held_elsewhere(share, true);
    client.rpc.next_xid = xid;
    let repeated = client.write(file, 0, "new".into(), Unstable).await;
    assert_eq!(status(repeated), Status::Stale);
    assert_eq!(status(client.commit(file).await), Status::Stale);
    assert_eq!(status(client.attributes(stage.root).await), Status::Stale);

    let root = client.mount("/s").await.unwrap();
    stage.shares.set_held_elsewhere(share, false);
    let file = client.lookup(root, b"f").await.unwrap().handle;
    assert_eq!(client.attributes(file).await.unwrap().size, 0);
}
