//! Concurrency, memory, and clients that are idle, slow or many.

use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::{join, join_all};
use hedgerow_env::Tuning;
use hedgerow_namespace::files::{FileHandle, Stability};

use super::{ADDRESS, Raw, Stage, call, filled};
use crate::client::{Procedure, on};
use crate::connection::{BUDGET_BYTES, CALLS_MAX};
use crate::rpc::PAYLOAD_BYTES_MAX;
use crate::xdr::Encoder;
use crate::{NfsConfig, SOURCE_CONNECTIONS_MAX};

async fn large_file(stage: &Stage) -> FileHandle {
    let (file, mut client) = (stage.file("f").await, stage.client());
    let writing = client.write(file, 0, filled(7, PAYLOAD_BYTES_MAX), Stability::Stable);
    writing.await.unwrap();
    file
}

async fn send_reads(raw: &mut Raw, file: FileHandle, count: u32) {
    for xid in 0..count {
        let mut arguments = on(file);
        arguments.u64(0).count(PAYLOAD_BYTES_MAX);
        raw.send(call(xid, Procedure::Read, arguments)).await;
    }
}

fn used_bytes(stage: &Stage) -> u64 {
    stage.env.client_memory().usage().used_bytes
}

#[tokio::test(start_paused = true)]
async fn a_quick_call_overtakes_slow_ones_up_to_the_limit_of_calls() {
    let stage = Stage::new().await;
    let mut raw = stage.raw().await;
    stage.service.delay_ms.store(1000, Relaxed);
    let slow = |xid| call(xid, Procedure::GetAttributes, on(stage.root));
    raw.send(slow(0)).await;
    raw.send(call(1, Procedure::GetAttributes, Encoder::new()))
        .await;
    assert_eq!([raw.reply().await.0, raw.reply().await.0], [1, 0]);
    raw.send((0..300).flat_map(slow).collect::<Vec<u8>>()).await;
    stage.sleep_ms(500).await;
    assert_eq!(stage.service.opens.load(Relaxed), 1 + CALLS_MAX as u64);
    let mut answered = Vec::new();
    for _ in 0..300 {
        answered.push(raw.reply().await.0);
    }
    answered.sort_unstable();
    assert!(answered.into_iter().eq(0..300));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_reads_nothing_holds_its_budget_for_two_minutes() {
    let stage = Stage::new().await;
    let (file, mut deaf) = (large_file(&stage).await, stage.raw().await);
    send_reads(&mut deaf, file, 200).await;
    stage.sleep_ms(110_000).await;
    let budget = BUDGET_BYTES as u64;
    assert!((budget / 2..budget + (1 << 20)).contains(&used_bytes(&stage)));
    stage.sleep_ms(30_000).await;
    assert_eq!(
        (used_bytes(&stage), stage.count("closed", &["slow"])),
        (0, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn it_is_cut_off_sooner_if_another_needs_its_memory() {
    let stage = Stage::with(&NfsConfig::new(ADDRESS), Tuning::MEMORY_MIN).await;
    let (file, mut deaf) = (large_file(&stage).await, stage.raw().await);
    send_reads(&mut deaf, file, 200).await;
    stage.sleep_ms(1).await;
    let (began, mut other) = (stage.env.now(), stage.raw().await);
    send_reads(&mut other, file, 8).await;
    for _ in 0..8 {
        other.reply().await.1.unwrap();
    }
    assert!(stage.env.now().since(began).as_secs() <= 12);
    assert_eq!(stage.env.client_memory().usage().evictions, 1);
}

#[tokio::test(start_paused = true)]
async fn deep_connections_are_all_served_within_the_nodes_memory() {
    let stage = Stage::with(&NfsConfig::new(ADDRESS), Tuning::MEMORY_MIN).await;
    let file = large_file(&stage).await;
    stage.service.delay_ms.store(1000, Relaxed);
    let clients = join_all((0..4).map(async |_| {
        let mut raw = stage.raw().await;
        send_reads(&mut raw, file, 8).await;
        for _ in 0..8 {
            assert!(raw.reply().await.1.unwrap().remaining() > PAYLOAD_BYTES_MAX);
        }
    }));
    let (memory, mut waited) = (stage.env.client_memory(), 0);
    let watching = async {
        for _ in 0..20 {
            stage.sleep_ms(700).await;
            assert!(used_bytes(&stage) <= memory.limit_bytes());
            waited += memory.usage().waiting;
        }
    };
    join(clients, watching).await;
    assert!(waited > 0);
    assert_eq!((used_bytes(&stage), memory.usage().evictions), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn silent_idle_and_unfinished_connections_are_closed_each_in_its_time() {
    let stage = Stage::new().await;
    let whole = call(1, Procedure::GetAttributes, on(stage.root));
    for (sent, seconds) in [(0, 30), (2, 30), (20, 120), (whole.len(), 360)] {
        let (began, mut raw) = (stage.env.now(), stage.raw().await);
        if sent > 0 {
            raw.send(whole[..sent].to_vec()).await;
        }
        while raw.record().await.is_some() {}
        let lasted = stage.env.now().since(began).as_secs();
        assert!(
            (seconds..=seconds + 10).contains(&lasted),
            "{sent}: {lasted}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_server_does_not_count_against_its_client() {
    let stage = Stage::new().await;
    let mut raw = stage.raw().await;
    stage.service.delay_ms.store(900_000, Relaxed);
    raw.send(call(1, Procedure::GetAttributes, on(stage.root)))
        .await;
    assert_eq!(raw.reply().await.1.unwrap().u32(), Ok(0));
}

#[tokio::test(start_paused = true)]
async fn one_address_cannot_take_all_connections() {
    let stage = Stage::new().await;
    let mut silent = join_all((0..SOURCE_CONNECTIONS_MAX).map(|_| stage.raw())).await;
    let mut open = Vec::new();
    for _ in 0..SOURCE_CONNECTIONS_MAX {
        let mut client = stage.client();
        client.mount("/s").await.unwrap();
        open.push(client);
    }
    assert!(silent[0].record().await.is_none());
    stage.client().mount("/s").await.unwrap_err();
    assert_eq!(stage.count("closed", &["refused"]), 1);
    assert_eq!(stage.count("closed", &["displaced"]), 256);
    stage.connect_from("10.0.0.3");
    stage.client().mount("/s").await.unwrap();
    stage.connect_from("10.0.0.2");
    open.pop();
    stage.sleep_ms(1).await;
    stage.client().mount("/s").await.unwrap();
    stage.server.stop().await;
    assert_eq!(used_bytes(&stage), 0);
}

#[test]
fn a_payload_is_not_copied_into_its_reply() {
    let (payload, mut output) = (filled(7, 4097), Encoder::new());
    let start = output.u32(1).mark();
    output.payload([payload.clone()]).u32(2);
    let expected = [&[0, 0, 0x10, 1], &payload[..], &[0, 0, 0, 0, 0, 0, 2]].concat();
    assert_eq!(output.copy_from(start), expected);
    let parts = output.clone().finish();
    assert_eq!(parts[1].as_ptr(), payload.as_ptr());
    assert_eq!(parts.concat()[4..], expected);
    output.truncate(start);
    assert_eq!(output.into_bytes(), [0, 0, 0, 1][..]);
}
