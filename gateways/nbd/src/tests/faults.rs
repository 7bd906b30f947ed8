//! What clients see when the device is slow or fails, connections drop, or limits are reached.

use std::time::Duration;

use hedgerow_ports::{BlockError, OpenError};

use super::{ADDRESS, Stage, filled, read};
use crate::client::{Answer, Client, ClientError, Command};
use crate::connection::REQUESTS_MAX;
use crate::execute::RETRY_TIMEOUT;
use crate::server::{HANDSHAKE_TIMEOUT, host_of};
use crate::wire::index;
use crate::{CONNECTIONS_MAX, Errno, PAYLOAD_BYTES_MAX};

fn write(block: u32, byte: u8) -> Command {
    Command::Write(u64::from(block) * 512, filled(byte, 512))
}

#[tokio::test(start_paused = true)]
async fn transient_errors_are_retried_for_a_bounded_time() {
    let stage = Stage::new(512, 16).await;
    let mut client = stage.client().await;
    stage.disk.state().errors = [BlockError::Busy, BlockError::Unavailable].into();
    assert_eq!(client.perform(write(0, 1)).await, Ok(Answer::Done));

    stage.disk.state().errors = vec![BlockError::Unavailable; 1000].into();
    let began = stage.env.now();
    assert_eq!(
        client.perform(write(0, 2)).await,
        Ok(Answer::Failed(Errno::EIO))
    );
    assert_eq!(
        stage.env.now().since(began).as_secs(),
        RETRY_TIMEOUT.as_secs()
    );
    assert_eq!(read(&mut client, 0, 512).await, filled(1, 512));
}

#[tokio::test(start_paused = true)]
async fn lasting_errors_are_reported_at_once() {
    let stage = Stage::new(512, 16).await;
    let mut client = stage.client().await;
    for (error, errno) in [
        (BlockError::NoSpace, Errno::ENOSPC),
        (BlockError::ReadOnly, Errno::EPERM),
        (BlockError::Reserved, Errno::EPERM),
        (BlockError::OutOfRange, Errno::EINVAL),
        (BlockError::Medium("no good copy".into()), Errno::EIO),
    ] {
        stage.disk.state().errors = [error].into();
        assert_eq!(client.perform(write(0, 1)).await, Ok(Answer::Failed(errno)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_of_unknown_outcome_closes_the_connection_without_a_reply() {
    let stage = Stage::new(512, 16).await;
    stage.disk.state().errors = [BlockError::OutcomeUnknown].into();
    let answer = stage.client().await.perform(write(0, 1)).await;
    assert!(matches!(answer, Err(ClientError::Network(_))), "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn a_write_of_a_dropped_connection_cannot_overtake_a_later_one() {
    let stage = Stage::new(512, 16).await;
    stage.disk.state().write_time = Duration::from_secs(5);
    let mut old = stage.client().await;
    old.send(write(0, 1)).await.unwrap();
    stage.sleep_ms(1).await;
    drop(old);
    stage.sleep_ms(1).await;
    assert_eq!(stage.disk.state().cancels, 1);
    assert_eq!(stage.disk.state().sessions, 1, "held until the write ends");

    stage.disk.state().write_time = Duration::ZERO;
    let mut new = stage.client().await;
    assert_eq!(new.perform(write(0, 2)).await, Ok(Answer::Done));
    stage.sleep_ms(10_000).await;
    assert_eq!(read(&mut new, 0, 512).await, filled(2, 512));
    assert_eq!(stage.disk.state().sessions, 1);
}

#[tokio::test(start_paused = true)]
async fn a_retry_on_a_half_open_connection_keeps_its_place() {
    let stage = Stage::new(512, 16).await;
    stage.disk.state().errors = [BlockError::Busy].into();
    let (mut old, mut new) = (stage.client().await, stage.client().await);
    old.send(write(0, 1)).await.unwrap();
    stage.sleep_ms(1).await;
    assert_eq!(new.perform(write(0, 2)).await, Ok(Answer::Done));
    stage.sleep_ms(1000).await;
    assert_eq!(read(&mut new, 0, 512).await, filled(2, 512));
}

#[tokio::test(start_paused = true)]
async fn requests_in_flight_are_limited_and_a_reconnect_discards_the_backlog() {
    let stage = Stage::new(512, 512).await;
    stage.disk.state().write_time = Duration::from_secs(40);
    let mut old = stage.client().await;
    for block in 0..REQUESTS_MAX + 10 {
        old.send(write(block, 1)).await.unwrap();
    }
    stage.sleep_ms(1000).await;
    let _second_connection = stage.client().await;
    stage.sleep_ms(29_000).await;
    assert_eq!(stage.disk.state().writes, index(REQUESTS_MAX));
    assert_eq!(stage.disk.state().cancels, 0, "a short stall is normal");

    stage.disk.state().write_time = Duration::ZERO;
    let mut new = stage.client().await;
    assert_eq!(new.perform(write(REQUESTS_MAX, 2)).await, Ok(Answer::Done));
    stage.sleep_ms(60_000).await;
    assert_eq!(
        read(&mut new, u64::from(REQUESTS_MAX) * 512, 512).await,
        filled(2, 512)
    );
    assert!(old.receive().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_reconnect_waits_for_the_backlog_of_a_connection_that_still_makes_progress() {
    let stage = Stage::new(512, 1024).await;
    stage.disk.state().write_time = Duration::from_secs(6);
    let mut old = stage.client().await;
    let last = 2 * REQUESTS_MAX + 10;
    for block in 0..=last {
        old.send(write(block, 1)).await.unwrap();
    }
    stage.sleep_ms(500).await;
    let mut new = stage.client().await;
    assert_eq!(new.perform(write(last, 2)).await, Ok(Answer::Done));
    stage.sleep_ms(60_000).await;
    assert_eq!(
        read(&mut new, u64::from(last) * 512, 512).await,
        filled(2, 512)
    );
    assert_eq!(
        stage.disk.state().cancels,
        0,
        "the old connection was not closed"
    );
}

#[tokio::test(start_paused = true)]
async fn a_client_that_reads_no_replies_is_not_read_from() {
    let stage = Stage::new(65536, 1024).await;
    let mut client = stage.client().await;
    for _ in 0..4 {
        client
            .send(Command::Read(0, PAYLOAD_BYTES_MAX))
            .await
            .unwrap();
    }
    client.send(write(0, 1)).await.unwrap();
    stage.sleep_ms(1000).await;
    assert_eq!(stage.disk.state().writes, 0);
    for _ in 0..5 {
        client.receive().await.unwrap();
    }
    let too_large = client
        .perform(Command::Read(0, PAYLOAD_BYTES_MAX + 1))
        .await;
    assert_eq!(too_large, Ok(Answer::Failed(Errno::EOVERFLOW)));
}

#[tokio::test(start_paused = true)]
async fn a_soft_disconnect_completes_outstanding_writes() {
    let stage = Stage::new(512, 16).await;
    stage.disk.state().errors = vec![BlockError::Busy; 3].into();
    let mut client = stage.client().await;
    client.send(write(0, 1)).await.unwrap();
    client.send(write(0, 2)).await.unwrap();
    client.disconnect().await.unwrap();
    stage.sleep_ms(1000).await;
    assert_eq!(stage.disk.state().content.read(0, 512)[..], [2; 512]);
    assert_eq!(stage.disk.state().sessions, 0);
}

#[tokio::test(start_paused = true)]
async fn withdrawing_the_disk_or_stopping_the_server_ends_connections() {
    for withdraws in [true, false] {
        let stage = Stage::new(512, 16).await;
        let mut client = stage.client().await;
        match withdraws {
            true => stage.disk.withdrawn.set(()),
            false => stage.server.stop().await,
        }
        stage.sleep_ms(1).await;
        assert_eq!(stage.disk.state().sessions, 0);
        assert!(client.perform(Command::Flush).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn a_handshake_waits_for_a_starting_node_and_reports_a_refusal() {
    let stage = Stage::new(512, 16).await;
    *stage.disk.refusal.lock().unwrap() = Some(OpenError::Unavailable);
    let start = async {
        stage.sleep_ms(3000).await;
        *stage.disk.refusal.lock().unwrap() = None;
    };
    let (client, ()) = futures_util::future::join(stage.client(), start).await;
    assert_eq!(client.size_bytes(), 8192);
    for error in [OpenError::Unavailable, OpenError::NotAdmitted] {
        *stage.disk.refusal.lock().unwrap() = Some(error.clone());
        let refused = Client::connect(&stage.env, ADDRESS, "d", false).await.err();
        assert_eq!(
            refused,
            Some(ClientError::Refused(format!("\"d\": {error}")))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn silent_connections_give_up_their_places() {
    let stage = Stage::new(512, 16).await;
    let mut silent = Vec::new();
    for _ in 0..CONNECTIONS_MAX {
        silent.push(stage.raw().await);
    }
    let mut first = stage.client().await;
    for _ in 0..2 * CONNECTIONS_MAX {
        silent.push(stage.raw().await);
    }
    assert_eq!(first.perform(Command::Flush).await, Ok(Answer::Done));
    assert!(stage.env.client_memory().connections() <= u64::from(CONNECTIONS_MAX) + 1);
    stage
        .env
        .sleep(HANDSHAKE_TIMEOUT + Duration::from_secs(1))
        .await;
    assert_eq!(stage.env.client_memory().connections(), 1);
    assert_eq!(
        stage.client().await.perform(Command::Flush).await,
        Ok(Answer::Done)
    );
}

#[test]
fn a_client_is_named_by_its_ip_address() {
    assert_eq!(host_of("10.0.0.1:5000"), "10.0.0.1");
    assert_eq!(host_of("[::ffff:10.0.0.1]:5000"), "10.0.0.1");
    assert_eq!(host_of("[fd00::1]:5000"), "fd00::1");
}

#[tokio::test(start_paused = true)]
async fn a_throttled_connection_is_not_closed_as_stalled() {
    let stage = Stage::new(512, 1024).await;
    stage.disk.state().write_time = Duration::from_secs(40);
    stage.disk.state().is_throttled = true;
    let mut old = stage.client().await;
    for block in 0..=REQUESTS_MAX {
        old.send(write(block, 1)).await.unwrap();
    }
    stage.sleep_ms(500).await;
    let mut new = stage.client().await;
    assert_eq!(new.perform(write(1000, 2)).await, Ok(Answer::Done));
    for _ in 0..=REQUESTS_MAX {
        assert_eq!(old.receive().await.unwrap().1, Answer::Done);
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_was_throttled_for_long_is_still_retried() {
    let stage = Stage::new(512, 8).await;
    stage.disk.state().write_time = Duration::from_secs(70);
    stage.disk.state().is_throttled = true;
    stage.disk.state().errors.push_back(BlockError::Unavailable);
    let mut client = stage.client().await;
    assert_eq!(client.perform(write(0, 1)).await, Ok(Answer::Done));
}
