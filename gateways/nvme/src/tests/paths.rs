//! Path states, and the rule that an abandoned write never lands after its retry.

use std::time::Duration;

use hedgerow_ports::{BlockError, ClaimState};

use super::wire::{Host, WRITE, capsule, data_pdu, get_log, set_configuration, transfer};
use super::{HOST, Stage};
use crate::command::Status;

const OPTIMIZED: u8 = 1;
const INACCESSIBLE: u8 = 3;

/// Waits as Linux does: for an event, after which it reads the ANA log.
async fn wait_until_optimized(host: &mut Host) {
    assert_eq!(host.event().await, 0x0c);
    assert_eq!(host.path_state().await, OPTIMIZED);
}

#[tokio::test(start_paused = true)]
async fn a_write_from_before_a_path_became_optimized_is_refused() {
    let stage = Stage::new().await;
    stage.disk.state().is_standby = true;
    let mut host = stage.host().await;
    assert_eq!(host.path_state().await, INACCESSIBLE);
    assert_eq!(host.write(0, 1).await, Status::ANA_INACCESSIBLE);

    stage.disk.state().is_standby = false;
    stage.sleep_ms(2000).await;
    assert_eq!(host.write(0, 1).await, Status::ANA_INACCESSIBLE);
    wait_until_optimized(&mut host).await;
    assert_eq!(host.write(0, 2).await, Status::SUCCESS);
}

#[tokio::test(start_paused = true)]
async fn a_host_without_multipath_gets_the_disk_by_reconnecting() {
    let stage = Stage::new().await;
    stage.disk.state().is_standby = true;
    let mut host = stage.host().await;
    stage.disk.state().is_standby = false;
    stage.sleep_ms(2000).await;
    host.begin_write(0, 1).await;
    assert_eq!(host.admin.receive().await, None);
    assert_eq!(stage.host().await.write(0, 2).await, Status::SUCCESS);
}

#[tokio::test(start_paused = true)]
async fn a_second_controller_of_a_host_waits_until_the_first_has_closed() {
    let stage = Stage::new().await;
    let mut abandoned = Host::connect(&stage, HOST, 10_000).await;
    let mut host = Host::connect(&stage, &HOST.replace("host", "HOST"), 0).await;
    assert_eq!(host.path_state().await, INACCESSIBLE);
    let mut other = Host::connect(&stage, "nqn.2014-08.org.example:other", 0).await;
    assert_eq!(other.write(1, 1).await, Status::SUCCESS);

    wait_until_optimized(&mut host).await;
    assert_eq!(host.write(0, 2).await, Status::SUCCESS);
    abandoned.begin_write(0, 1).await;
    stage.sleep_ms(1000).await;
    assert_eq!(stage.disk.byte_of(0), 2);
}

#[tokio::test(start_paused = true)]
async fn a_second_machine_with_the_same_host_nqn_is_reported_while_it_waits() {
    // With the first machine's host id, it is that machine's spare path.
    for (host_id, is_reported) in [(0, false), (7, true)] {
        let stage = Stage::new().await;
        let (first, mut second) = (stage.host().await, stage.wire().await);
        second.host_id = host_id;
        second.connect((&stage.nqn, HOST), (0, 0xffff), 0).await;
        second.ask(&set_configuration(1), &[]).await;
        let ana_log = get_log(0x0c, 0, 52);
        assert_eq!(second.ask(&ana_log, &[]).await.data[32], INACCESSIBLE);
        assert_eq!(stage.disk.state().has_namesake, is_reported);

        drop(first);
        stage.sleep_ms(2000).await;
        assert_eq!(second.ask(&ana_log, &[]).await.data[32], OPTIMIZED);
        assert!(!stage.disk.state().has_namesake);
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_waits_for_the_write_that_a_closed_controller_has_begun() {
    let stage = Stage::new().await;
    let mut abandoned = stage.host().await;
    stage.disk.device.state().write_time = Duration::from_secs(10);
    abandoned.begin_write(0, 1).await;
    stage.sleep_ms(100).await;
    drop(abandoned);
    stage.disk.device.state().write_time = Duration::ZERO;

    let mut host = stage.host().await;
    wait_until_optimized(&mut host).await;
    for byte in [1, 2] {
        assert_eq!(host.write(0, byte).await, Status::SUCCESS);
    }
    stage.sleep_ms(20_000).await;
    assert_eq!(stage.disk.byte_of(0), 2);
}

#[tokio::test(start_paused = true)]
async fn a_controller_closes_with_its_claim_or_on_an_unknown_outcome() {
    let stage = Stage::new().await;
    let mut host = stage.host().await;
    stage.disk.state().claim = ClaimState::Ended;
    assert_eq!(host.io.receive().await, None);

    let stage = Stage::new().await;
    let mut host = stage.host().await;
    (stage.disk.device.state().errors).push_back(BlockError::OutcomeUnknown);
    host.begin_write(0, 1).await;
    assert_eq!(host.io.receive().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_write_behind_a_qos_limit_is_returned_before_the_hosts_time_out() {
    let stage = Stage::new().await;
    let mut host = stage.host().await;
    stage.disk.device.state().queues_writes = true;
    let sent = stage.env.now();
    assert_eq!(host.write(0, 1).await, Status::PATH_ERROR);
    assert_eq!(stage.env.now().since(sent).as_secs(), 20);
    stage.disk.device.state().queues_writes = false;
    assert_eq!(host.write(1, 1).await, Status::SUCCESS);
    assert_eq!(
        (stage.disk.byte_of(0), stage.disk.state().resignations),
        (0, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_at_which_nothing_succeeds_leaves_the_disk_to_the_others() {
    for hangs in [false, true] {
        let stage = Stage::new().await;
        let mut host = stage.host().await;
        match hangs {
            true => stage.disk.device.state().write_time = Duration::from_secs(3600),
            false => stage.disk.device.state().errors = vec![BlockError::Unavailable; 1000].into(),
        }
        host.begin_write(0, 1).await;
        assert_eq!(host.io.receive().await, None);
        assert_eq!(stage.disk.state().resignations, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_lease_a_controller_closes_only_if_its_commands_hang() {
    let stage = Stage::new().await;
    let mut host = stage.host().await;
    stage.disk.state().claim = ClaimState::Lapsed;
    stage.sleep_ms(10_000).await;
    stage.disk.device.state().write_time = Duration::from_secs(1);
    for byte in 0..10 {
        assert_eq!(host.write(0, byte).await, Status::SUCCESS);
    }
    stage.disk.device.state().write_time = Duration::from_secs(3600);
    let sent = stage.env.now();
    host.begin_write(0, 1).await;
    assert_eq!(host.io.receive().await, None);
    assert_eq!(stage.env.now().since(sent).as_secs(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_write_that_meets_a_deletion_does_not_keep_the_news_from_its_host() {
    let stage = Stage::new().await;
    let mut host = stage.host().await;
    assert_eq!((host.event().await, host.path_state().await), (0x0c, 1));
    (stage.disk.device.state().errors).push_back(BlockError::OutcomeUnknown);
    stage.disk.state().is_deleted = true;
    host.begin_write(0, 1).await;
    assert_eq!((host.event().await, host.path_state().await), (0x0c, 4));
    assert_eq!(host.event().await, 0x04);
}

#[tokio::test(start_paused = true)]
async fn a_host_that_is_slow_with_its_data_does_not_make_the_node_resign() {
    let stage = Stage::new().await;
    let mut host = stage.host().await;
    stage.disk.device.state().write_time = Duration::from_secs(2);
    host.io.send(capsule(&transfer(WRITE, 0, 1), &[])).await;
    let r2t = host.io.receive().await.unwrap();
    stage.sleep_ms(19_000).await;
    host.io.send(data_pdu(&r2t, 0, &[1; 512], true)).await;
    assert_eq!(host.io.answer().await.status, Status::SUCCESS);
    assert_eq!(stage.disk.state().resignations, 0);
}
