//! Clients together want more than the least memory that a node can have.

use std::time::Duration;

use futures_util::future::{join, join_all};
use hedgerow_env::Tuning;

use super::{ADDRESS, Stage, filled, read};
use crate::PAYLOAD_BYTES_MAX;
use crate::client::{Answer, Client, Command};
use crate::wire::index;

const MIB: u32 = 1 << 20;

async fn small_node() -> Stage {
    Stage::within(Tuning::MEMORY_MIN, 65536, 1024).await
}

#[tokio::test(start_paused = true)]
async fn many_deep_connections_are_all_served_within_the_share() {
    let stage = small_node().await;
    stage.disk.state().write_time = Duration::from_secs(8);
    let clients = join_all((0..8_u8).map(async |number| {
        let mut client = stage.client().await;
        let offset = |block: u32| u64::from((u32::from(number) * 4 + block) * 2 * MIB);
        for block in 0..4 {
            let write = Command::Write(offset(block), filled(number, index(2 * MIB)));
            client.send(write).await.unwrap();
        }
        for _ in 0..4 {
            assert_eq!(client.receive().await.unwrap().1, Answer::Done);
        }
        assert!(read(&mut client, offset(3), 2 * MIB).await == filled(number, index(2 * MIB)));
    }));
    let memory = stage.env.client_memory();
    let watching = async {
        let mut waited = 0;
        for _ in 0..100 {
            stage.sleep_ms(700).await;
            assert!(memory.usage().used_bytes <= memory.limit_bytes());
            waited += memory.usage().waiting;
        }
        waited
    };
    assert!(join(clients, watching).await.1 > 0);
    stage.sleep_ms(1000).await;
    assert_eq!(
        (memory.usage().used_bytes, memory.usage().evictions),
        (0, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn the_largest_request_is_served_although_it_exceeds_the_share() {
    let stage = small_node().await;
    let (mut client, data) = (stage.client().await, filled(7, index(PAYLOAD_BYTES_MAX)));
    assert_eq!(
        client.perform(Command::Write(0, data.clone())).await,
        Ok(Answer::Done)
    );
    assert!(read(&mut client, 0, PAYLOAD_BYTES_MAX).await == data);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_reads_no_reply_is_cut_off_once_another_needs_its_memory() {
    let stage = small_node().await;
    let (mut deaf, mut other) = (stage.client().await, stage.client().await);
    deaf.send(Command::Read(0, 12 * MIB)).await.unwrap();
    stage.sleep_ms(600_000).await;
    let began = stage.env.now();
    read(&mut other, 0, 4096).await;
    assert_eq!(stage.env.now().since(began).as_secs(), 0);
    assert_eq!(stage.env.client_memory().usage().evictions, 0);
    read(&mut other, 0, MIB).await;
    assert!((10..=11).contains(&stage.env.now().since(began).as_secs()));
    assert!(deaf.receive().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_client_that_sends_half_a_write_is_cut_off_too() {
    let stage = small_node().await;
    let (_input, mut half) = stage.raw().await;
    let mut bytes = b"\0\0\0\x03IHAVEOPT\0\0\0\x01\0\0\0\x01d\x25\x60\x95\x13\0\0\0\x01".to_vec();
    bytes.extend([0; 16]);
    bytes.extend((12 * MIB).to_be_bytes());
    bytes.extend([1; 1000]);
    half.write(vec![bytes.into()]).await.unwrap();
    stage.sleep_ms(1000).await;
    assert_eq!(read(&mut stage.client().await, 0, MIB).await[0], 0);
    assert_eq!(stage.env.client_memory().usage().evictions, 1);
    // The other client has closed its connection, and so has left.
    stage.sleep_ms(1000).await;
    assert_eq!(stage.disk.state().lost_clients, 1);
}

#[tokio::test(start_paused = true)]
async fn connections_are_limited_by_memory() {
    let stage = small_node().await;
    let mut open = join_all((0..128).map(|_| stage.client())).await;
    assert!(
        Client::connect(&stage.env, ADDRESS, "d", true)
            .await
            .is_err()
    );
    open.pop();
    stage.sleep_ms(1).await;
    read(&mut stage.client().await, 0, MIB).await;
}
