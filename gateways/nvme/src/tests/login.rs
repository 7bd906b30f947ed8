//! Disks with a secret.

use bytes::Bytes;

use super::wire::{WRITE, Wire, command, length_of, set_configuration, transfer};
use super::{HOST, Stage};
use crate::auth::tests::{negotiate, reply, secrets};
use crate::command::Status;

const SUCCESS1: Result<u8, Status> = Ok(3);
const FAILURE1: Result<u8, Status> = Ok(0xf1);
/// Operation Denied, without "do not retry".
const DENIED: Result<u8, Status> = Err(Status(0x15));

/// Sends `message`, and reads the controller's next one.
async fn exchange(wire: &mut Wire, message: &[u8]) -> Result<Bytes, Status> {
    let carrying =
        |kind, length| command(0x7f, &[(1, kind), (10, 0xe901_0100), (11, length)], length);
    let sent = wire.ask(&carrying(5, length_of(message)), message).await;
    assert_eq!(sent.status, Status::SUCCESS);
    let answer = wire.ask(&carrying(6, 4096), &[]).await;
    match answer.status {
        Status::SUCCESS => Ok(answer.data),
        status => Err(status),
    }
}

/// Runs a transaction with this secret, and returns the id of the controller's last message.
async fn prove(stage: &Stage, wire: &mut Wire, secret: u8) -> Result<u8, Status> {
    let challenge = exchange(wire, &negotiate(1, 0)).await?;
    let message = reply(&challenge, secret, (HOST, &stage.nqn));
    Ok(exchange(wire, &message).await?[1])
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
    let stage = Stage::new().await;
    stage.disk.state().secrets = Some(secrets(1, None));
    let (mut guesser, _) = challenged(&stage, (0, 0xffff)).await;
    assert_eq!(prove(&stage, &mut guesser, 2).await, DENIED);
    let refused = guesser.ask(&set_configuration(1), &[]).await.status;
    assert_eq!(refused, Status::AUTHENTICATION_REQUIRED);
    assert_eq!(stage.disk.device.state().sessions, 0);

    let (mut admin, id) = challenged(&stage, (0, 0xffff)).await;
    assert_eq!(prove(&stage, &mut admin, 1).await, SUCCESS1);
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
    assert_eq!(prove(&stage, &mut io, 1).await, SUCCESS1);
    // A host that has been given the next secret tries it at once.
    assert_eq!(prove(&stage, &mut io, 2).await, FAILURE1);
    assert_eq!(prove(&stage, &mut io, 1).await, SUCCESS1);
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
    assert_eq!(prove(&stage, &mut admin, 1).await, SUCCESS1);
}

#[tokio::test(start_paused = true)]
async fn a_host_whose_secrets_differ_from_the_disks_is_told_to_retry() {
    let stage = Stage::new().await;
    stage.disk.state().secrets = Some(secrets(1, None));
    let admin = async || challenged(&stage, (0, 0xffff)).await.0;

    // The host has the next secret before the disk. Its connection gets no second attempt.
    let mut early = admin().await;
    assert_eq!(prove(&stage, &mut early, 2).await, DENIED);
    assert_eq!(prove(&stage, &mut early, 1).await, DENIED);

    // It expects a controller secret before the disk has one.
    let mut mutual = admin().await;
    let challenge = exchange(&mut mutual, &negotiate(1, 0)).await.unwrap();
    let mut asking = reply(&challenge, 1, (HOST, &stage.nqn));
    asking[8] = 1;
    assert_eq!(exchange(&mut mutual, &asking).await.map(|it| it[1]), DENIED);

    // No retry helps a host without a common hash.
    let unusable = exchange(&mut admin().await, &negotiate(9, 0)).await;
    assert_eq!(unusable.map(|it| it[1]), FAILURE1);

    stage.disk.state().secrets = Some(secrets(2, None));
    assert_eq!(prove(&stage, &mut admin().await, 1).await, DENIED);
    assert_eq!(stage.disk.device.state().sessions, 0);
    let (mut admin, id) = challenged(&stage, (0, 0xffff)).await;
    assert_eq!(prove(&stage, &mut admin, 2).await, SUCCESS1);
    admin.ask(&set_configuration(1), &[]).await;

    // The host gets yet another secret between two queues of a controller.
    let (mut io, _) = challenged(&stage, (1, id)).await;
    assert_eq!(prove(&stage, &mut io, 3).await, DENIED);
}
