//! Disks with a secret.

use super::wire::{WRITE, Wire, command, length_of, set_configuration, transfer};
use super::{HOST, Stage};
use crate::auth::tests::{negotiate, reply, secrets};
use crate::command::Status;

/// Runs a transaction with this secret, and returns the id of the controller's last message.
async fn prove(stage: &Stage, wire: &mut Wire, secret: u8) -> u8 {
    let carrying =
        |kind, length| command(0x7f, &[(1, kind), (10, 0xe901_0100), (11, length)], length);
    let mut answer = bytes::Bytes::new();
    for is_first in [true, false] {
        let message = match is_first {
            true => negotiate(1, 0),
            false => reply(&answer, secret, (HOST, &stage.nqn)),
        };
        let sent = wire.ask(&carrying(5, length_of(&message)), &message).await;
        assert_eq!(sent.status, Status::SUCCESS);
        answer = wire.ask(&carrying(6, 4096), &[]).await.data;
    }
    answer[1]
}

/// A queue that has been told to authenticate, and its controller's id.
async fn challenged(stage: &Stage, queue: (u32, u16)) -> (Wire, u16) {
    let mut wire = stage.wire().await;
    let connected = wire.connect((&stage.nqn, HOST), queue, 0).await;
    assert_eq!(
        (connected.status, connected.result >> 16),
        (Status::SUCCESS, 2)
    );
    (wire, u16::try_from(connected.result & 0xffff).unwrap())
}

#[tokio::test(start_paused = true)]
async fn no_queue_serves_or_takes_the_disk_before_it_has_proved_the_secret() {
    let (stage, (success, failure)) = (Stage::new().await, (3, 0xf1));
    stage.disk.state().secrets = Some(secrets(1, None));
    let (mut guesser, _) = challenged(&stage, (0, 0xffff)).await;
    assert_eq!(prove(&stage, &mut guesser, 2).await, failure);
    let refused = guesser.ask(&set_configuration(1), &[]).await.status;
    assert_eq!(refused, Status::AUTHENTICATION_REQUIRED);
    assert_eq!(stage.disk.state().sessions, 0);

    let (mut admin, id) = challenged(&stage, (0, 0xffff)).await;
    assert_eq!(prove(&stage, &mut admin, 1).await, success);
    assert_eq!(
        admin.ask(&set_configuration(1), &[]).await.status,
        Status::SUCCESS
    );
    let write = transfer(WRITE, 0, 1);
    let (mut intruder, _) = challenged(&stage, (1, id)).await;
    let refused = intruder.ask(&write, &[7; 512]).await.status;
    assert_eq!(refused, Status::AUTHENTICATION_REQUIRED);
    drop(intruder);

    let (mut io, _) = challenged(&stage, (1, id)).await;
    assert_eq!(prove(&stage, &mut io, 1).await, success);
    // A host that has been given the next secret tries it at once.
    assert_eq!(prove(&stage, &mut io, 2).await, failure);
    assert_eq!(prove(&stage, &mut io, 1).await, success);
    assert_eq!(io.ask(&write, &[7; 512]).await.status, Status::SUCCESS);
    assert_eq!(guesser.receive().await, None);
}

#[tokio::test(start_paused = true)]
async fn hosts_without_the_secret_use_up_no_controller_id() {
    let stage = Stage::new().await;
    stage.disk.state().secrets = Some(secrets(1, None));
    let mut waiting = Vec::new();
    for _ in 0..100 {
        waiting.push(challenged(&stage, (0, 0xffff)).await);
    }
    let (mut admin, _) = challenged(&stage, (0, 0xffff)).await;
    assert_eq!(prove(&stage, &mut admin, 1).await, 3);
}
