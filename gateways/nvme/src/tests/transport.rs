//! Data transfers, and the errors that end a connection or a command.

use hedgerow_ports::BlockError;

use super::disk::BLOCKS;
use super::wire::{
    READ, WRITE, Wire, capsule, command, data_pdu, initialize_request, pdu, sealed, transfer,
};
use super::{ADDRESS, Stage};
use crate::command::Status;

#[tokio::test(start_paused = true)]
async fn data_in_capsules_and_after_an_r2t_reads_back() {
    let stage = Stage::new().await;
    let mut host = stage.host().await;
    assert_eq!(host.write(1, 0xaa).await, Status::SUCCESS);

    host.io.send(capsule(&transfer(WRITE, 2, 2048), &[])).await;
    let r2t = host.io.receive().await.unwrap();
    assert_eq!((r2t[0], &r2t[12..20]), (9, &[0, 0, 0, 0, 0, 0, 16, 0][..]));
    host.io.send(data_pdu(&r2t, 0, &[1; 4096], false)).await;
    // Another command may come between the parts.
    assert_eq!(host.write(0, 0xbb).await, Status::SUCCESS);
    let rest = vec![2; (1 << 20) - 4096];
    host.io.send(data_pdu(&r2t, 4096, &rest, true)).await;
    assert_eq!(host.io.answer().await.status, Status::SUCCESS);

    let read = host.io.ask(&transfer(READ, 0, 2048), &[]).await.data;
    let expected = [&[0xbb; 512][..], &[0xaa; 512], &[1; 4096], &rest].concat();
    assert!(read == expected[..1 << 20]);
}

#[tokio::test(start_paused = true)]
async fn zeroes_and_deallocation_change_exactly_their_blocks() {
    let stage = Stage::new().await;
    let device = &stage.disk.device;
    device.state().content.write(0, &[7; 9 * 512]);
    let mut host = stage.host().await;
    let zeroes = command(0x08, &[(1, 1), (10, 1), (12, 1)], 0);
    assert_eq!(host.io.ask(&zeroes, &[]).await.status, Status::SUCCESS);

    let list = |ranges: &[(u32, u64)]| {
        let entry = |(blocks, first): &(u32, u64)| {
            [&[0; 4][..], &blocks.to_le_bytes(), &first.to_le_bytes()].concat()
        };
        let mut list = Vec::from_iter(ranges.iter().flat_map(entry));
        list.resize(4096, 0xff);
        list
    };
    let manage = |attributes| command(0x09, &[(1, 1), (10, 2), (11, attributes)], 4096);
    for (attributes, ranges, status) in [
        (1, [(1, 0), (1, 3), (1, 5)], Status::SUCCESS),
        (4, [(1, 0), (1, 3), (2, BLOCKS - 1)], Status::OUT_OF_RANGE),
        (4, [(1, 4), (0, 5), (2, 6)], Status::SUCCESS),
    ] {
        let answer = host.io.ask(&manage(attributes), &list(&ranges)).await;
        assert_eq!(answer.status, status);
    }
    let bytes = Vec::from_iter((0..9).map(|block| stage.disk.byte_of(block)));
    assert_eq!(bytes, [7, 0, 0, 7, 0, 7, 0, 0, 7]);
}

#[tokio::test(start_paused = true)]
async fn data_with_a_wrong_digest_is_not_stored_and_may_be_sent_again() {
    let stage = Stage::new().await;
    let mut host = stage.host().await;
    let damaged = |mut pdu: Vec<u8>| {
        pdu[100] ^= 1;
        pdu
    };
    let write = transfer(WRITE, 0, 2);
    host.io.send(damaged(capsule(&write, &[1; 1024]))).await;
    let status = host.io.answer().await.status;
    assert_eq!(status, Status::TRANSIENT_TRANSPORT_ERROR);

    host.io.send(capsule(&write, &[])).await;
    let r2t = host.io.receive().await.unwrap();
    let first = damaged(data_pdu(&r2t, 0, &[1; 512], false));
    let second = data_pdu(&r2t, 512, &[1; 512], true);
    host.io.send([first, second].concat()).await;
    let status = host.io.answer().await.status;
    assert_eq!(status, Status::TRANSIENT_TRANSPORT_ERROR);
    assert_eq!(stage.disk.byte_of(0), 0);
    assert_eq!(host.write(0, 1).await, Status::SUCCESS);
}

#[tokio::test(start_paused = true)]
async fn a_wrong_command_or_a_failed_request_gets_its_status() {
    let stage = Stage::new().await;
    let mut host = stage.host().await;
    let far = command(READ, &[(1, 1), (10, u32::MAX), (11, u32::MAX)], 512);
    let mut fused = transfer(READ, 0, 1);
    fused.0[1] |= 1;
    for (command, data, status) in [
        (transfer(READ, 8191, 2), 0, Status::OUT_OF_RANGE),
        (far, 0, Status::OUT_OF_RANGE),
        (transfer(WRITE, 0, 2049), 0, Status::INVALID_FIELD),
        (transfer(WRITE, 0, 2), 512, Status::SGL_LENGTH_INVALID),
        (
            command(READ, &[(1, 1)], 1024),
            0,
            Status::SGL_LENGTH_INVALID,
        ),
        (command(READ, &[(1, 2)], 512), 0, Status::INVALID_NAMESPACE),
        (command(0x05, &[(1, 1)], 512), 0, Status::INVALID_OPCODE),
        (fused, 0, Status::INVALID_FIELD),
    ] {
        assert_eq!(host.io.ask(&command, &vec![0; data]).await.status, status);
    }
    for (error, status) in [
        (BlockError::NoSpace, Status::CAPACITY_EXCEEDED),
        (BlockError::Medium("lost".into()), Status::WRITE_FAULT),
        (BlockError::Reserved, Status::RESERVATION_CONFLICT),
        (BlockError::Busy, Status::SUCCESS),
    ] {
        stage.disk.device.state().errors.push_back(error);
        assert_eq!(host.write(0, 1).await, status);
    }
    stage.disk.device.state().geometry.read_only = true;
    assert_eq!(host.write(0, 2).await, Status::WRITE_PROTECTED);
}

#[tokio::test(start_paused = true)]
async fn a_malformed_pdu_ends_its_connection_with_the_specified_error() {
    let stage = Stage::new().await;
    let edited = |at: usize, bytes: &[u8]| {
        let mut pdu = capsule(&transfer(WRITE, 0, 1), &[0; 512]);
        pdu[at..][..bytes.len()].copy_from_slice(bytes);
        sealed(pdu, 72)
    };
    let mut wrong_digest = capsule(&transfer(READ, 0, 1), &[]);
    wrong_digest[72..].copy_from_slice(&[1, 0, 0, 0]);
    for (bytes, termination) in [
        (edited(0, &[0x55]), (1, 0)),
        (edited(1, &[2]), (1, 1)),
        (edited(1, &[1]), (1, 1)),
        (edited(2, &[255]), (1, 2)),
        (edited(3, &[8]), (1, 3)),
        (edited(4, &[9, 0]), (1, 4)),
        (edited(4, &[255; 4]), (5, 0)),
        (capsule(&transfer(WRITE, 0, 33), &[0; 33 * 512]), (5, 0)),
        (initialize_request(0), (2, 0)),
        (wrong_digest, (3, 1)),
        (data_pdu(&[0; 12], 0, &[0; 4], true), (1, 10)),
    ] {
        let mut host = stage.host().await;
        host.io.send(bytes).await;
        assert_eq!(host.io.termination().await, termination);
        assert_eq!(host.admin.receive().await, None);
    }
    let mut newer = initialize_request(0);
    newer[8] = 1;
    let early = pdu(4, 0, &[0; 64], &[]);
    let http = b"GET / HTTP/1.1\r\n".to_vec();
    for (bytes, termination) in [(newer, (6, 8)), (early, (2, 0)), (http, (1, 0))] {
        let mut wire = Wire::open(&stage.env, ADDRESS).await;
        wire.send(bytes).await;
        assert_eq!(wire.termination().await, termination);
    }
}

#[tokio::test(start_paused = true)]
async fn data_that_differs_from_its_r2t_ends_the_connection() {
    let stage = Stage::new().await;
    for (offset, length, is_last, termination) in [
        (0, 2048, true, (4, 0)),
        (u32::MAX - 3, 512, false, (4, 0)),
        (512, 512, true, (2, 0)),
        (0, 512, true, (1, 1)),
        (0, (1 << 20) + 4, true, (5, 0)),
    ] {
        let mut host = stage.host().await;
        host.io.send(capsule(&transfer(WRITE, 0, 2), &[])).await;
        let r2t = host.io.receive().await.unwrap();
        let data = data_pdu(&r2t, offset, &vec![1; length], is_last);
        host.io.send(data).await;
        assert_eq!(host.io.termination().await, termination);
    }
    assert_eq!(stage.disk.byte_of(0), 0);
}

#[tokio::test(start_paused = true)]
async fn data_for_the_host_has_the_alignment_that_it_asked_for() {
    let stage = Stage::new().await;
    let mut wire = Wire::open(&stage.env, ADDRESS).await;
    let mut request = initialize_request(0b11);
    request[10] = 31;
    wire.send(request).await;
    wire.receive().await.unwrap();
    let names = (&*stage.nqn, super::HOST);
    wire.connect(names, (0, 0xffff), 0).await;
    wire.ask(&super::wire::set_configuration(1), &[]).await;
    wire.send(capsule(&super::wire::identify(1, 0), &[])).await;
    let data = wire.receive().await.unwrap();
    assert_eq!((data[3], &data[128 + 24..][..8]), (128, &b"Hedgerow"[..]));
}
