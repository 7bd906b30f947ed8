//! Stateids, share reservations, byte-range locks and leases.

use std::time::Duration;

use super::client::*;
use super::{BOTH, DENYING_WRITES, READING, WRITING, World};
use crate::v4::clients::COURTESY;
use crate::v4::lease::LEASE_SECONDS;
use crate::v4::wire::{Opcode, SHARE_READ, Stateid, Status};

const LEASE: Duration = Duration::from_secs(LEASE_SECONDS as u64);

#[tokio::test(start_paused = true)]
async fn a_stateid_works_for_its_client_file_and_mode() {
    let world = World::new();
    let (mut a, mut b, root) = (world.mount("a").await, world.mount("b").await, &world.root);
    let (file, first) = a.create(root, "file", READING).await;
    let (other, _) = a.create(root, "other", BOTH).await;
    b.create(root, "file", BOTH).await;
    a.check(&[put(&file), write(first, 0, b"x")], Status::OPENMODE)
        .await;
    a.check(
        &[put(&file), lock(first, "locker", (0, 1), false)],
        Status::OPENMODE,
    )
    .await;
    assert_eq!(a.read(&other, first).await, Err(Status::BAD_STATEID));
    assert_eq!(b.read(&file, first).await, Err(Status::BAD_STATEID));

    let (_, second) = a.create(root, "file", WRITING).await;
    assert_eq!(second, Stateid { seqid: 2, ..first });
    let ids = [0, 1, 2, 3].map(|seqid| Stateid { seqid, ..first });
    let test = op(Opcode::TEST_STATEID, |output| {
        ids.into_iter().fold(output.count(4), stateid)
    });
    let tested = a
        .run(&[test])
        .await
        .last()
        .array(4, |input| input.u32().map(Status));
    assert_eq!(
        tested.unwrap(),
        [
            Status::OK,
            Status::OLD_STATEID,
            Status::OK,
            Status::BAD_STATEID
        ]
    );
    a.check(&[put(&file), write(second, 0, b"x")], Status::OK)
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_reservation_keeps_writers_out_until_it_is_downgraded() {
    let world = World::new();
    let (mut a, mut b, root) = (world.mount("a").await, world.mount("b").await, &world.root);
    let (file, id) = a.create(root, "file", DENYING_WRITES).await;
    a.check(&[put(&file), write(id, 0, b"kept")], Status::OK)
        .await;
    b.check(
        &[put(root), open("owner", WRITING, How::Name("file"))],
        Status::SHARE_DENIED,
    )
    .await;
    b.check(
        &[put(root), open("owner", READING, How::Truncate("file"))],
        Status::SHARE_DENIED,
    )
    .await;
    b.check(
        &[put(&file), write(Stateid::ANONYMOUS, 0, b"x")],
        Status::LOCKED,
    )
    .await;
    assert_eq!(b.read(&file, Stateid::ANONYMOUS).await.unwrap(), "kept");

    let downgrade = |id, deny| {
        op(Opcode::OPEN_DOWNGRADE, |output| {
            stateid(output, id).u32(0).u32(SHARE_READ).u32(deny)
        })
    };
    let id = a.state(&file, downgrade(id, 0)).await.unwrap();
    assert_eq!(
        a.state(&file, downgrade(id, SHARE_READ)).await,
        Err(Status::INVAL)
    );
    b.check(
        &[put(root), open("owner", WRITING, How::Name("file"))],
        Status::OK,
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_denied_with_its_holder_until_it_is_unlocked_or_closed() {
    let world = World::new();
    let (mut a, mut b) = (world.mount("a").await, world.mount("b").await);
    let (file, a_open) = a.create(&world.root, "file", BOTH).await;
    let (_, b_open) = b.create(&world.root, "file", BOTH).await;
    let held = a
        .state(&file, lock(a_open, "ann", (10, u64::MAX), false))
        .await
        .unwrap();
    assert_eq!(
        a.state(&file, lock(a_open, "another", (10, 1), false))
            .await,
        Err(Status::DENIED)
    );

    let test = op(Opcode::LOCKT, |output| {
        output.u32(1).u64(0).u64(11).u64(0).opaque(b"bob")
    });
    for request in [test, lock(b_open, "bob", (0, 11), false)] {
        let reply = b.run(&[put(&file), request]).await;
        assert_eq!(reply.status, Status::DENIED);
        let mut denied = reply.last();
        assert_eq!(
            (denied.u64(), denied.u64(), denied.u32()),
            (Ok(10), Ok(u64::MAX), Ok(2))
        );
        assert_eq!(
            (denied.u64(), denied.opaque(9)),
            (Ok(a.id), Ok("ann".into()))
        );
    }
    let held = a.state(&file, unlock(held, (20, 10))).await.unwrap();
    let taken = b
        .state(&file, lock(b_open, "bob", (20, 10), false))
        .await
        .unwrap();
    assert_eq!(
        b.state(&file, lock(b_open, "bob", (30, 1), false)).await,
        Err(Status::DENIED)
    );

    let free = |id| [op(Opcode::FREE_STATEID, |output| stateid(output, id))];
    b.check(&free(taken), Status::LOCKS_HELD).await;
    let taken = b.state(&file, unlock(taken, (0, u64::MAX))).await.unwrap();
    b.check(&free(taken), Status::OK).await;
    a.check(&[put(&file), close(a_open)], Status::OK).await;
    a.check(&free(held), Status::BAD_STATEID).await;
    b.state(&file, lock(b_open, "bob", (0, u64::MAX), false))
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_silent_client_keeps_its_locks_until_another_needs_them() {
    let world = World::new();
    let (mut a, mut b) = (world.mount("a").await, world.mount("b").await);
    let (file, a_open) = a.create(&world.root, "file", BOTH).await;
    let (_, b_open) = b.create(&world.root, "file", BOTH).await;
    let wanted = [put(&file), lock(b_open, "bob", (0, 1), false)];
    a.state(&file, lock(a_open, "ann", (0, 1), false))
        .await
        .unwrap();
    world.pass(LEASE, [&mut b]).await;
    a.check(&[], Status::OK).await;
    world.pass(LEASE - Duration::from_secs(5), [&mut b]).await;
    b.check(&wanted, Status::DENIED).await;
    world.pass(Duration::from_secs(5), [&mut b]).await;
    b.check(&wanted, Status::OK).await;
    a.check(&[], Status::BADSESSION).await;

    assert_eq!(world.server.users(), [(world.share, b.address)]);
    world.pass(COURTESY, []).await;
    assert_eq!(world.server.users(), []);
    b.check(&[], Status::BADSESSION).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_that_restarts_loses_its_state_at_once() {
    let world = World::new();
    let (mut a, mut b) = (world.mount("a").await, world.mount("b").await);
    a.create(&world.root, "file", DENYING_WRITES).await;
    let wanted = [put(&world.root), open("owner", WRITING, How::Name("file"))];
    a.verifier += 1;
    let sequence = a.exchange().await.unwrap();
    b.check(&wanted, Status::SHARE_DENIED).await;
    a.create_session(sequence, CHANNEL).await.unwrap();
    b.check(&wanted, Status::OK).await;
}

#[tokio::test(start_paused = true)]
async fn one_client_cannot_take_all_the_memory_for_state() {
    let world = World::new();
    *world.server.clients.write().unwrap() =
        crate::v4::Clients::new(1 << 20, crate::v4::budget::Budget::new(1 << 20));
    let (mut a, mut b) = (world.mount("a").await, world.mount("b").await);
    let (file, id) = a.create(&world.root, "file", BOTH).await;
    let wanted = |owner: usize| open(&owner.to_string(), BOTH, How::Name("file"));
    let mut opens = 0;
    while a.state(&world.root, wanted(opens)).await.is_ok() {
        opens += 1;
        assert!(opens < 1024);
    }
    assert_eq!(
        a.state(&world.root, wanted(opens)).await,
        Err(Status::NOSPC)
    );
    assert_eq!(
        a.state(&file, lock(id, "ann", (0, 1), false)).await,
        Err(Status::DELAY)
    );
    b.state(&world.root, wanted(0)).await.unwrap();
    a.check(&[put(&file), close(id)], Status::OK).await;
    a.state(&world.root, wanted(opens)).await.unwrap();
}
