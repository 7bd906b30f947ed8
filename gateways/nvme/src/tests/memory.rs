//! The node's memory bounds what hosts can make the gateway hold.

use std::time::Duration;

use super::Stage;
use super::wire::{READ, WRITE, capsule, command, data_pdu, transfer};
use crate::command::Status;

/// Its clients' share is 4 MiB.
const SMALL_MEMORY: u64 = 32 << 20;

#[tokio::test(start_paused = true)]
async fn large_and_small_writes_all_finish_within_a_small_memory() {
    let stage = Stage::within(SMALL_MEMORY).await;
    let mut host = stage.host().await;
    stage.disk.device.state().write_time = Duration::from_millis(50);
    for _ in 0..32 {
        host.io.send(capsule(&transfer(WRITE, 0, 2048), &[])).await;
        let small = capsule(&transfer(WRITE, 4096, 32), &[2; 16 << 10]);
        host.io.send(small).await;
    }
    let (memory, mut done) = (stage.env.client_memory(), 0);
    while done < 64 {
        let pdu = host.io.receive().await.unwrap();
        assert!(memory.usage().used_bytes <= memory.limit_bytes());
        if pdu[0] == 9 {
            let data = data_pdu(&pdu, 0, &vec![1; 1 << 20], true);
            host.io.send(data).await;
        } else {
            assert_eq!(pdu[22..24], [0, 0]);
            done += 1;
        }
    }
    assert_eq!([0, 4096].map(|block| stage.disk.byte_of(block)), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn keep_alives_are_answered_while_io_waits_for_memory() {
    let stage = Stage::within(SMALL_MEMORY).await;
    let mut host = stage.host().await;
    for opcode in [WRITE; 8].into_iter().chain([READ; 8]) {
        host.io.send(capsule(&transfer(opcode, 0, 2048), &[])).await;
    }
    stage.sleep_ms(100).await;
    assert!(stage.env.client_memory().usage().waiting > 0);
    let asked = stage.env.now();
    let answer = host.admin.ask(&command(0x18, &[], 0), &[]).await;
    assert_eq!(answer.status, Status::SUCCESS);
    assert!(stage.env.now().since(asked) < Duration::from_millis(100));

    drop(host);
    stage.sleep_ms(1000).await;
    assert_eq!(stage.env.client_memory().usage().used_bytes, 0);
}

#[tokio::test(start_paused = true)]
async fn more_commands_than_a_queue_has_entries_end_the_connection() {
    let stage = Stage::new().await;
    let mut host = stage.host().await;
    stage.disk.device.state().write_time = Duration::from_secs(5);
    for _ in 0..129 {
        host.begin_write(0, 1).await;
    }
    assert_eq!(host.io.termination().await, (2, 0));
}

#[tokio::test(start_paused = true)]
async fn a_controller_without_room_for_an_io_queue_is_refused() {
    let stage = Stage::within(SMALL_MEMORY).await;
    let mut wires = Vec::new();
    // Half of the clients' memory, at 64 KiB each.
    for _ in 0..32 {
        wires.push(stage.wire().await);
    }
    for (number, wire) in wires.iter_mut().enumerate() {
        let host = format!("{}{number}", super::HOST);
        let answer = wire.connect((&stage.nqn, &host), (0, 0xffff), 0).await;
        let expected = [Status::SUCCESS, Status::CONNECT_BUSY][usize::from(number == 31)];
        assert_eq!(answer.status, expected, "{number}");
    }
    assert_eq!(stage.disk.device.state().sessions, 31);

    wires.truncate(29);
    stage.sleep_ms(100).await;
    assert_eq!(stage.host().await.write(0, 1).await, Status::SUCCESS);
}

#[tokio::test(start_paused = true)]
async fn silent_connections_keep_no_host_out() {
    let stage = Stage::within(SMALL_MEMORY).await;
    let (mut first, mut silent) = (stage.host().await, Vec::new());
    for _ in 0..100 {
        silent.push(stage.wire().await);
    }
    assert_eq!(first.write(0, 1).await, Status::SUCCESS);
    drop(first);
    assert_eq!(stage.host().await.write(0, 1).await, Status::SUCCESS);
}
