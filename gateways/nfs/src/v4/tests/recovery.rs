//! Restarts, lost attachments, grace periods and repeated changes.

use std::time::Duration;

use hedgerow_namespace::files::{Export, FileHandle, LockState, ShareService as _};

use super::client::*;
use super::{BOTH, DENYING_WRITES, World};
use crate::v4::grace::{CLAIM_LINGER, CLAIMED_FILES_MAX, GRACE_PERIOD};
use crate::v4::state::RECORD_LINGER;
use crate::v4::wire::{Opcode, Outcome, Status};

/// Creates `name`, and locks its first byte.
pub(super) async fn hold(client: &mut Client, directory: &[u8], name: &str) -> bytes::Bytes {
    let (file, id) = client.create(directory, name, BOTH).await;
    client
        .state(&file, lock(id, "locker", (0, 1), false))
        .await
        .unwrap();
    file
}

/// Reclaims what [`hold`] took.
pub(super) async fn reclaim(client: &mut Client, file: &[u8]) -> Outcome {
    let id = client
        .state(file, open("owner", BOTH, How::Reclaim))
        .await?;
    client
        .state(file, lock(id, "locker", (0, 1), true))
        .await
        .map(drop)
}

pub(super) async fn reconnect(client: &mut Client) {
    client.check(&[], Status::BADSESSION).await;
    assert_eq!(
        client.create_session(2, CHANNEL).await,
        Err(Status::STALE_CLIENTID)
    );
    client.connect().await.unwrap();
}

/// Every open may yet be reclaimed, so this one waits for the whole grace period.
fn new_open(directory: &[u8]) -> [Op; 2] {
    let owner = open(
        "new",
        (crate::v4::wire::SHARE_READ, DENYING_WRITES.1),
        How::Create("new"),
    );
    [put(directory), owner]
}

/// Opens `name`, and asks for a lock of its first byte.
pub(super) async fn try_lock(client: &mut Client, directory: &[u8], name: &str) -> Status {
    let id = match client
        .state(directory, open("owner", BOTH, How::Create(name)))
        .await
    {
        Ok(id) => id,
        Err(status) => return status,
    };
    let file = client.lookup(directory, name).await.unwrap();
    let locking = client.state(&file, lock(id, "locker", (0, 1), false));
    locking.await.err().unwrap_or(Status::OK)
}

#[tokio::test(start_paused = true)]
async fn an_idle_client_holds_back_only_what_it_could_reclaim() {
    let mut world = World::new();
    let (mut a, root) = (world.mount("a").await, world.root);
    hold(&mut a, &root, "locked").await;
    a.create(&root, "open", BOTH).await;
    a.create(&root, "denied", DENYING_WRITES).await;
    let (file, id) = a.create(&root, "unlocked", BOTH).await;
    let id = a.state(&file, lock(id, "locker", (0, 1), false)).await;
    a.check(&[put(&file), unlock(id.unwrap(), (0, 1))], Status::OK)
        .await;
    world.pass(CLAIM_LINGER, [&mut a]).await;
    world.restart([&mut a]);

    let mut b = world.mount("b").await;
    for (name, status) in [
        ("new", Status::OK),
        ("open", Status::OK),
        ("unlocked", Status::OK),
        ("locked", Status::GRACE),
        ("denied", Status::GRACE),
    ] {
        assert_eq!(try_lock(&mut b, &root, name).await, status, "{name}");
    }
    b.create(&root, "locked", BOTH).await;
    reconnect(&mut a).await;
    assert_eq!(reclaim(&mut a, &file).await, Err(Status::RECLAIM_CONFLICT));
}

#[tokio::test(start_paused = true)]
async fn a_record_of_an_earlier_release_or_of_very_many_locks_claims_the_whole_share() {
    let mut world = World::new();
    let (mut a, root) = (world.mount("a").await, world.root);
    for number in 0..=CLAIMED_FILES_MAX {
        hold(&mut a, &root, &number.to_string()).await;
    }
    world.restart([&mut a]);
    let mut b = world.mount("b").await;
    let (file, _) = b.create(&root, "new", BOTH).await;
    assert_eq!(try_lock(&mut b, &root, "new").await, Status::GRACE);

    let owner = hedgerow_namespace::files::RequestId::of(&[b"c"]).0;
    let (files, key) = (
        world.shares.open(world.share).await,
        [b"nfs4/", &owner[..]].concat(),
    );
    let value = Some(bytes::Bytes::from_static(&[1]));
    files.unwrap().put_record(&key, value).await.unwrap();
    world.restart([]);
    let (mut c, mut d) = (Client::new(&world.server, "c"), world.mount("d").await);
    let opening = [put(&root), open("owner", BOTH, How::Create("newer"))];
    d.check(&opening, Status::GRACE).await;
    c.connect().await.unwrap();
    reclaim(&mut c, &file).await.unwrap();
    c.complete_reclaim().await;
    d.check(&opening, Status::OK).await;
}

#[tokio::test(start_paused = true)]
async fn locks_are_reclaimed_and_the_grace_period_ends_with_the_last_client() {
    let mut world = World::new();
    let (mut a, mut b, root) = (world.mount("a").await, world.mount("b").await, world.root);
    let (a_file, b_file) = (
        hold(&mut a, &root, "a").await,
        hold(&mut b, &root, "b").await,
    );
    world.restart([&mut a, &mut b]);

    let mut stranger = Client::new(&world.server, "stranger");
    stranger.connect().await.unwrap();
    assert_eq!(
        reclaim(&mut stranger, &a_file).await,
        Err(Status::RECLAIM_BAD)
    );
    stranger.complete_reclaim().await;
    for (client, file) in [(&mut a, &a_file), (&mut b, &b_file)] {
        stranger.check(&new_open(&root), Status::GRACE).await;
        assert_eq!(stranger.lookup(&root, "new").await, Err(Status::NOENT));
        reconnect(client).await;
        reclaim(client, file).await.unwrap();
        client.complete_reclaim().await;
        assert_eq!(reclaim(client, file).await, Err(Status::NO_GRACE));
    }
    let (_, id) = stranger.create(&root, "a", BOTH).await;
    stranger
        .check(
            &[put(&a_file), lock(id, "locker", (0, 1), false)],
            Status::DENIED,
        )
        .await;

    world.restart([&mut a]);
    reconnect(&mut a).await;
    reclaim(&mut a, &a_file).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_share_without_open_files_is_released_and_has_no_grace_period() {
    let mut world = World::new();
    let mut a = world.mount("a").await;
    let (file, id) = a.create(&world.root, "file", BOTH).await;
    let files = world.shares.open(world.share).await.unwrap();
    world.pass(RECORD_LINGER, [&mut a]).await;
    assert!(!files.is_idle());
    a.check(&[put(&file), close(id)], Status::OK).await;
    world.pass(RECORD_LINGER, [&mut a]).await;
    assert!(files.is_idle());
    world.restart([]);
    world
        .mount("b")
        .await
        .check(&new_open(&world.root), Status::OK)
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_client_that_has_unmounted_or_has_nothing_to_reclaim_is_not_awaited() {
    let mut world = World::new();
    let (mut a, mut b) = (world.mount("a").await, world.mount("b").await);
    hold(&mut b, &world.root, "b").await;
    let (file, id) = a.create(&world.root, "file", BOTH).await;
    let end = op(Opcode::DESTROY_SESSION, |output| output.fixed(&a.session));
    a.check(&[put(&file), close(id), end], Status::OK).await;
    let destroy = op(Opcode::DESTROY_CLIENTID, |output| output.u64(a.id));
    assert_eq!(a.send(&[destroy]).await.status, Status::OK);
    world.restart([]);
    world
        .mount("b")
        .await
        .check(&new_open(&world.root), Status::OK)
        .await;
}

#[tokio::test(start_paused = true)]
async fn an_absent_client_keeps_each_lock_until_another_takes_it() {
    let mut world = World::new();
    let (mut a, root) = (world.mount("a").await, world.root);
    let kept = hold(&mut a, &root, "kept").await;
    let taken = hold(&mut a, &root, "taken").await;
    world.restart([]);
    let mut b = world.mount("b").await;
    assert_eq!(try_lock(&mut b, &root, "taken").await, Status::GRACE);
    world.pass(GRACE_PERIOD, [&mut b]).await;

    // The next holder does not wait for it again.
    world.restart([]);
    let mut b = world.mount("b").await;
    let (_, id) = b.create(&root, "taken", BOTH).await;
    b.state(&taken, lock(id, "locker", (0, 1), false))
        .await
        .unwrap();
    b.check(&[put(&taken), close(id)], Status::OK).await;
    world.pass(RECORD_LINGER, [&mut b]).await;
    let files = world.shares.open(world.share).await.unwrap();
    assert!(files.is_idle(), "a dormant record keeps the share attached");
    let listed = crate::stored_locks(&world.env, &files, 9).await.unwrap();
    assert!(listed.iter().map(|it| it.state).eq([LockState::Dormant]));

    world.restart([&mut a]);
    reconnect(&mut a).await;
    assert_eq!(reclaim(&mut a, &taken).await, Err(Status::RECLAIM_BAD));
    reclaim(&mut a, &kept).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_silent_client_with_very_many_locks_cannot_reclaim_one_that_was_taken() {
    let mut world = World::new();
    let (mut a, mut b, root) = (world.mount("a").await, world.mount("b").await, world.root);
    let taken = hold(&mut a, &root, "taken").await;
    for number in 0..=CLAIMED_FILES_MAX {
        hold(&mut a, &root, &number.to_string()).await;
    }
    world.pass(GRACE_PERIOD, [&mut b]).await;
    hold(&mut b, &root, "taken").await;
    world.restart([&mut a]);
    reconnect(&mut a).await;
    assert_eq!(reclaim(&mut a, &taken).await, Err(Status::RECLAIM_BAD));
}

/// The second edge condition of RFC 8881 8.4.3.
#[tokio::test(start_paused = true)]
async fn a_client_that_missed_one_grace_period_cannot_reclaim_in_the_next() {
    let mut world = World::new();
    let mut a = world.mount("a").await;
    let file = hold(&mut a, &world.root, "file").await;
    world.restart([]);
    let mut b = world.mount("b").await;
    b.check(&new_open(&world.root), Status::GRACE).await;
    world
        .pass(GRACE_PERIOD - Duration::from_secs(5), [&mut b])
        .await;
    b.check(&new_open(&world.root), Status::GRACE).await;
    world.pass(Duration::from_secs(5), [&mut b]).await;
    hold(&mut b, &world.root, "file").await;
    world.restart([&mut a]);
    reconnect(&mut a).await;
    assert_eq!(reclaim(&mut a, &file).await, Err(Status::RECLAIM_BAD));
}

/// The first edge condition of RFC 8881 8.4.3.
#[tokio::test(start_paused = true)]
async fn a_client_whose_lock_was_revoked_cannot_reclaim_it() {
    let mut world = World::new();
    let (mut a, mut b) = (world.mount("a").await, world.mount("b").await);
    let file = hold(&mut a, &world.root, "file").await;
    world.pass(GRACE_PERIOD, [&mut b]).await;
    hold(&mut b, &world.root, "file").await;
    world.restart([&mut a, &mut b]);
    reconnect(&mut a).await;
    assert_eq!(reclaim(&mut a, &file).await, Err(Status::RECLAIM_BAD));
    reconnect(&mut b).await;
    reclaim(&mut b, &file).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_lost_attachment_is_a_restart_for_its_clients_in_all_their_shares() {
    let world = World::new();
    let other = FileHandle::root(
        world
            .shares
            .create("other", 1 << 20, vec![Export::EVERYONE]),
    )
    .to_bytes();
    let (mut a, mut b) = (world.mount("a").await, world.mount("b").await);
    hold(&mut a, &world.root, "file").await;
    let (lost, id) = a.create(&world.root, "file", BOTH).await;
    let (kept, b_file) = (
        hold(&mut a, &other, "a").await,
        b.create(&other, "b", BOTH).await,
    );
    world.shares.crash(world.share);

    a.check(&[put(&lost), write(id, 0, b"x")], Status::DELAY)
        .await;
    b.check(&[put(&b_file.0), write(b_file.1, 0, b"x")], Status::OK)
        .await;
    b.check(&new_open(&other), Status::GRACE).await;
    reconnect(&mut a).await;
    reclaim(&mut a, &lost).await.unwrap();
    reclaim(&mut a, &kept).await.unwrap();
    a.complete_reclaim().await;
    b.check(&new_open(&other), Status::OK).await;
    b.check(&new_open(&world.root), Status::OK).await;
    assert_eq!(try_lock(&mut b, &other, "a").await, Status::DENIED);
}

#[tokio::test(start_paused = true)]
async fn a_change_whose_reply_was_lost_in_a_restart_gets_its_first_result() {
    let mut world = World::new();
    let (mut a, root) = (world.mount("a").await, world.root);
    for (change, repeated) in [
        (vec![put(&root), make_directory("x")], Status::EXIST),
        (rename(&root, "x", "y").to_vec(), Status::NOENT),
        (vec![put(&root), named(Opcode::REMOVE, "y")], Status::NOENT),
        (
            vec![put(&root), open("owner", BOTH, How::Guarded("z"))],
            Status::EXIST,
        ),
    ] {
        a.check(&change, Status::OK).await;
        world.restart([&mut a]);
        world.shares.set_held_elsewhere(world.share, true);
        // As Linux does: the retransmission, a new session, and then the change as a new request.
        assert_eq!(a.again(&change).await.status, Status::BADSESSION);
        a.connect().await.unwrap();
        a.complete_reclaim().await;
        a.check(&change, Status::DELAY).await;
        world.shares.set_held_elsewhere(world.share, false);
        a.check(&change, Status::OK).await;
        a.check(&change, repeated).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_removal_that_was_given_up_does_not_swallow_a_later_one() {
    let mut world = World::new();
    let (mut a, root) = (world.mount("a").await, world.root);
    let (make, remove) = (
        [put(&root), make_directory("x")],
        [put(&root), named(Opcode::REMOVE, "x")],
    );
    a.check(&make, Status::OK).await;
    a.check(&remove, Status::OK).await;
    world.restart([&mut a]);
    assert_eq!(a.again(&remove).await.status, Status::BADSESSION);
    a.connect().await.unwrap();
    a.check(&make, Status::OK).await;
    a.check(&remove, Status::OK).await;
    assert_eq!(a.lookup(&root, "x").await, Err(Status::NOENT));
}

#[tokio::test(start_paused = true)]
async fn a_revert_ends_open_files_for_good_and_a_new_mount_has_no_grace_period() {
    let mut world = World::new();
    let (mut a, root) = (world.mount("a").await, world.root);
    let (file, id) = a.create(&root, "file", BOTH).await;
    let snapshot = world.shares.snapshot(world.share, "s");
    world.shares.revert(world.share, snapshot);
    (a.check(&[put(&file), write(id, 0, b"x")], Status::STALE)).await;

    world.restart([&mut a]);
    reconnect(&mut a).await;
    assert_eq!(reclaim(&mut a, &file).await, Err(Status::STALE));
    a.check(&new_open(&root), Status::STALE).await;

    let mut b = world.mount("b").await;
    let root = b.lookup(crate::v4::pseudo_root::HANDLE, "home").await;
    let (file, id) = b.create(&root.unwrap(), "file", BOTH).await;
    assert_eq!(b.read(&file, id).await.unwrap(), "");
}
