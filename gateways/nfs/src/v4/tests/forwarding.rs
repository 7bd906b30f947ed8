//! Clients of gateways that do not hold the share.

use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use hedgerow_namespace::files::{Export, FileHandle};

use super::BOTH;
use super::client::*;
use super::gateways::Gateways;
use super::recovery::{hold, reclaim, reconnect, try_lock};
use crate::v4::grace::GRACE_PERIOD;
use crate::v4::lease::LEASE;
use crate::v4::pseudo_root;
use crate::v4::wire::{Opcode, Stateid, Status};

#[tokio::test(start_paused = true)]
async fn files_opens_and_locks_are_the_same_through_every_node() {
    let nodes = Gateways::new();
    let (mut a, mut b) = (nodes.mount(1, "a").await, nodes.mount(2, "b").await);
    let root = a.lookup(pseudo_root::HANDLE, "home").await.unwrap();
    let (file, open) = a.create(&root, "file", BOTH).await;
    let data = vec![7; 300_001];
    a.check(&[put(&file), write(open, 0, &data)], Status::OK)
        .await;
    let locked = a
        .state(&file, lock(open, "locker", (0, 1), false))
        .await
        .unwrap();
    let (_, other) = b.create(&root, "file", BOTH).await;
    assert_eq!(b.list(&root, 4096).await.unwrap(), ["file"]);
    assert_eq!(try_lock(&mut b, &root, "file").await, Status::DENIED);
    let mut c = nodes.mount(0, "c").await;
    assert_eq!(try_lock(&mut c, &root, "file").await, Status::DENIED);

    let test = op(Opcode::TEST_STATEID, |output| {
        stateid(stateid(output.count(2), locked), other)
    });
    let tested = a
        .run(&[test])
        .await
        .last()
        .array(2, |it| it.u32().map(Status));
    assert_eq!(tested.unwrap(), [Status::OK, Status::BAD_STATEID]);
    let free = [op(Opcode::FREE_STATEID, |output| {
        stateid(output, Stateid { seqid: 0, ..locked })
    })];
    a.check(&free, Status::LOCKS_HELD).await;
    a.check(&[put(&file), unlock(locked, (0, 1))], Status::OK)
        .await;
    a.check(&free, Status::OK).await;
    assert_eq!(try_lock(&mut b, &root, "file").await, Status::OK);

    c.check(&[put(&root), named(Opcode::REMOVE, "file")], Status::OK)
        .await;
    assert_eq!(a.read(&file, open).await.unwrap(), data);
    let up = [put(&root), bare(Opcode::LOOKUPP), bare(Opcode::GETFH)];
    assert_eq!(
        a.run(&up).await.last().opaque(128).unwrap(),
        pseudo_root::HANDLE
    );
}

#[tokio::test(start_paused = true)]
async fn a_lock_outlives_every_change_of_holder() {
    let nodes = Gateways::new();
    let (mut a, root) = (nodes.mount(1, "a").await, nodes.world.root);
    let file = hold(&mut a, &root, "file").await;
    for holder in [2, 1, 0, 0] {
        nodes.move_to(holder);
        let mut b = nodes.mount(2, &format!("b{}", a.id)).await;
        assert_eq!(try_lock(&mut b, &root, "file").await, Status::GRACE);
        // It has finished reclaiming long ago, which the new holder must not take at its word.
        let opening = [put(&root), open("owner", BOTH, How::Name("file"))];
        assert_ne!(a.run(&opening).await.status, Status::OK);
        reconnect(&mut a).await;
        reclaim(&mut a, &file).await.unwrap();
        a.complete_reclaim().await;
        nodes.world.env.sleep(Duration::from_millis(10)).await;
        assert_eq!(try_lock(&mut b, &root, "file").await, Status::DENIED);
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_client_learns_of_a_new_holder_when_it_renews() {
    let nodes = Gateways::new();
    let mut a = nodes.mount(1, "a").await;
    hold(&mut a, &nodes.world.root, "file").await;
    nodes.move_to(2);
    nodes.world.env.sleep(Duration::from_secs(5)).await;
    a.check(&[], Status::BADSESSION).await;
}

#[tokio::test(start_paused = true)]
async fn a_lock_outlives_its_gateway_and_a_move_to_another() {
    let mut nodes = Gateways::new();
    let (mut a, mut b) = (nodes.mount(1, "a").await, nodes.mount(0, "b").await);
    let root = nodes.world.root;
    let file = hold(&mut a, &root, "file").await;
    // A gateway that lives on lets the lease expire.
    for (node, away) in [(1, LEASE), (2, LEASE / 2), (2, LEASE)] {
        nodes.restart(node, &mut a);
        nodes.world.pass(away, [&mut b]).await;
        assert_eq!(try_lock(&mut b, &root, "file").await, Status::DENIED);
        reconnect(&mut a).await;
        reclaim(&mut a, &file).await.unwrap();
        a.complete_reclaim().await;
        nodes.world.env.sleep(Duration::from_millis(10)).await;
        assert_eq!(try_lock(&mut b, &root, "file").await, Status::DENIED);
    }
    nodes.restart(2, &mut a);
    nodes.world.pass(GRACE_PERIOD, [&mut b]).await;
    assert_eq!(try_lock(&mut b, &root, "file").await, Status::OK);
    reconnect(&mut a).await;
    assert_eq!(reclaim(&mut a, &file).await, Err(Status::RECLAIM_CONFLICT));
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_nobody_wants_outlives_any_absence_of_its_gateway() {
    let mut nodes = Gateways::new();
    let (mut a, mut b) = (nodes.mount(1, "a").await, nodes.mount(0, "b").await);
    let root = nodes.world.root;
    let file = hold(&mut a, &root, "file").await;
    nodes.restart(1, &mut a);
    nodes.world.pass(10 * GRACE_PERIOD, [&mut b]).await;
    reconnect(&mut a).await;
    reclaim(&mut a, &file).await.unwrap();
    a.complete_reclaim().await;
    assert_eq!(try_lock(&mut b, &root, "file").await, Status::DENIED);
}

#[tokio::test(start_paused = true)]
async fn a_lock_outlives_a_move_back_to_an_earlier_gateway() {
    let mut nodes = Gateways::new();
    let mut a = nodes.mount(1, "a").await;
    let file = hold(&mut a, &nodes.world.root, "file").await;
    for node in [2, 1] {
        nodes.restart(node, &mut a);
        reconnect(&mut a).await;
        reclaim(&mut a, &file).await.unwrap();
        a.complete_reclaim().await;
        nodes.world.pass(2 * GRACE_PERIOD, [&mut a]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_outlives_several_moves_within_a_grace_period() {
    let mut nodes = Gateways::new();
    let (mut a, mut b) = (nodes.mount(1, "a").await, nodes.mount(0, "b").await);
    let root = nodes.world.root;
    let file = hold(&mut a, &root, "file").await;
    for node in [2, 1, 2] {
        nodes.restart(node, &mut a);
        reconnect(&mut a).await;
        reclaim(&mut a, &file).await.unwrap();
        a.complete_reclaim().await;
        nodes.world.pass(LEASE / 6, [&mut a, &mut b]).await;
    }
    nodes.world.pass(2 * GRACE_PERIOD, [&mut a, &mut b]).await;
    assert_eq!(try_lock(&mut b, &root, "file").await, Status::DENIED);
}

#[tokio::test(start_paused = true)]
async fn a_host_that_mounts_through_two_nodes_reclaims_through_each() {
    let nodes = Gateways::new();
    let mut mounts = [nodes.mount(1, "host").await, nodes.mount(2, "host").await];
    let mut files = Vec::new();
    for (mount, name) in mounts.iter_mut().zip(["one", "other"]) {
        files.push(hold(mount, &nodes.world.root, name).await);
    }
    nodes.move_to(1);
    nodes.world.env.sleep(Duration::from_secs(5)).await;
    for (mount, file) in mounts.iter_mut().zip(files) {
        reconnect(mount).await;
        reclaim(mount, &file).await.unwrap();
        mount.complete_reclaim().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_runs_at_the_clients_gateway_and_ends_with_the_clients_restart() {
    let nodes = Gateways::new();
    let (mut a, mut b) = (nodes.mount(1, "a").await, nodes.mount(2, "b").await);
    let root = nodes.world.root;
    let file = hold(&mut a, &root, "file").await;
    nodes.world.pass(3 * GRACE_PERIOD, [&mut a, &mut b]).await;
    assert_eq!(try_lock(&mut b, &root, "file").await, Status::DENIED);
    nodes
        .world
        .pass(LEASE + Duration::from_secs(4), [&mut b])
        .await;
    assert_eq!(try_lock(&mut b, &root, "file").await, Status::OK);
    nodes.world.pass(Duration::from_secs(4), [&mut b]).await;
    reconnect(&mut a).await;
    assert_eq!(reclaim(&mut a, &file).await, Err(Status::RECLAIM_CONFLICT));
    a.complete_reclaim().await;

    b.verifier += 1;
    b.connect().await.unwrap();
    nodes.world.env.sleep(Duration::from_millis(10)).await;
    assert_eq!(try_lock(&mut a, &root, "file").await, Status::OK);
}

#[tokio::test(start_paused = true)]
async fn a_lost_reply_repeats_no_change_and_leaves_no_lock_behind() {
    let nodes = Gateways::new();
    let (mut a, mut b) = (nodes.mount(1, "a").await, nodes.mount(0, "b").await);
    let (root, lose) = (nodes.world.root, || {
        nodes.cluster.lock().unwrap().loses_reply = true
    });
    let (file, id) = a.create(&root, "file", BOTH).await;
    lose();
    a.check(&[put(&root), make_directory("x")], Status::OK)
        .await;
    lose();
    let locking = [put(&file), lock(id, "locker", (0, 1), false)];
    a.check(&locking, Status::DELAY).await;
    reconnect(&mut a).await;
    a.state(&file, open("owner", BOTH, How::Reclaim))
        .await
        .unwrap();
    a.complete_reclaim().await;
    nodes.world.env.sleep(Duration::from_millis(10)).await;
    assert_eq!(try_lock(&mut b, &root, "file").await, Status::OK);
}

#[tokio::test(start_paused = true)]
async fn a_share_that_waits_leaves_slots_to_the_others() {
    let nodes = Gateways::new();
    let other = (nodes.world.shares).create("other", 1 << 20, vec![Export::EVERYONE]);
    let (mut a, other) = (
        nodes.mount(1, "a").await,
        FileHandle::root(other).to_bytes(),
    );
    a.create(&other, "file", BOTH).await;
    nodes.cluster.lock().unwrap().stalled = Some(nodes.world.share);
    let list = async |slot: u32, directory: &[u8]| {
        let sequence = op(Opcode::SEQUENCE, |output| {
            output
                .fixed(&a.session)
                .u32(1)
                .u32(slot)
                .u32(63)
                .bool(false)
        });
        let operations = [sequence, put(directory), named(Opcode::LOOKUP, "file")];
        a.send(&operations).await.status
    };
    let waiting = (1..63).map(|slot| list(slot, &nodes.world.root));
    let mut waiting: Vec<_> = waiting.map(Box::pin).collect();
    let within = |call| nodes.world.env.timeout(Duration::from_secs(2), call);
    let ended = join_all(waiting.iter_mut().map(within)).await;
    assert_eq!(
        ended.iter().filter(|it| **it == Ok(Status::DELAY)).count(),
        14
    );
    assert_eq!(list(63, &other).await, Status::OK);
    let again = op(Opcode::SEQUENCE, |output| {
        output.fixed(&a.session).u32(2).u32(62).u32(63).bool(false)
    });
    let operations = [again, put(&nodes.world.root), named(Opcode::LOOKUP, "file")];
    assert_eq!(
        a.send(&operations).now_or_never().unwrap().status,
        Status::DELAY
    );
}

#[tokio::test(start_paused = true)]
async fn a_lock_outlives_a_failover_back_to_a_member_that_knew_the_client() {
    let nodes = Gateways::new();
    nodes.cluster.lock().unwrap().tenure = Some(0);
    let _first = nodes.mount(1, "a").await;
    let mut a = nodes.mount(2, "a").await;
    let file = hold(&mut a, &nodes.world.root, "file").await;
    nodes.cluster.lock().unwrap().tenure = Some(1);
    a.server = std::sync::Arc::clone(&nodes.nodes[1].v4);
    reconnect(&mut a).await;
    reclaim(&mut a, &file).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_client_id_of_an_earlier_tenure_ends_no_grace_period() {
    let nodes = Gateways::new();
    nodes.cluster.lock().unwrap().tenure = Some(0);
    let (_first, root) = (nodes.mount(1, "a").await, nodes.world.root);
    let mut b = nodes.mount(1, "b").await;
    hold(&mut nodes.mount(2, "a").await, &root, "file").await;
    nodes.cluster.lock().unwrap().tenure = Some(1);
    nodes.move_to(1);
    assert_ne!(try_lock(&mut b, &root, "file").await, Status::OK);
    let mut c = nodes.mount(1, "c").await;
    assert_eq!(try_lock(&mut c, &root, "file").await, Status::GRACE);
}

#[tokio::test(start_paused = true)]
async fn a_mount_that_returns_too_late_costs_its_hosts_other_mount_no_lock() {
    let nodes = Gateways::new();
    let (mut other, root) = (nodes.mount(2, "host").await, nodes.world.root);
    let file = hold(&mut other, &root, "file").await;
    let mut late = Client::new(&nodes.nodes[1].v4, "host");
    late.connect().await.unwrap();
    late.run(&[put(&file), open("owner", BOTH, How::Reclaim)])
        .await;
    late.complete_reclaim().await;
    nodes.world.env.sleep(Duration::from_secs(5)).await;
    reconnect(&mut other).await;
    reclaim(&mut other, &file).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_client_is_restarted_neither_by_an_open_that_did_not_run_nor_while_its_share_is_away() {
    let nodes = Gateways::new();
    let (mut a, world) = (nodes.mount(1, "a").await, &nodes.world);
    nodes.cluster.lock().unwrap().releases = true;
    let (file, id) = a.create(&world.root, "file", BOTH).await;
    nodes.cluster.lock().unwrap().loses_reply = true;
    let leaving = async {
        while nodes.cluster.lock().unwrap().loses_reply {
            tokio::task::yield_now().await;
        }
        world.shares.set_held_elsewhere(world.share, true);
    };
    let closing = [put(&file), close(id)];
    futures_util::future::join(a.check(&closing, Status::DELAY), leaving).await;
    a.check(&[], Status::OK).await;
    world.shares.set_held_elsewhere(world.share, false);
    a.check(&closing, Status::DELAY).await;
    a.check(&[], Status::BADSESSION).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_of_a_former_session_does_not_land_after_one_of_the_new_session() {
    // The client moves to the holder, or to a third node.
    for next in [0, 2] {
        let nodes = Gateways::new();
        let mut former = nodes.mount(1, "a").await;
        let (file, id) = former.create(&nodes.world.root, "file", BOTH).await;
        nodes.cluster.lock().unwrap().holds_up = true;
        let old = [put(&file), write(id, 0, b"old")];
        assert!(former.run(&old).now_or_never().is_none());
        let late = nodes.cluster.lock().unwrap().late.take().unwrap();

        let mut moved = nodes.mount(next, "a").await;
        let new = [put(&file), write(Stateid::ANONYMOUS, 0, b"new")];
        moved.check(&new, Status::OK).await;
        late.await.unwrap();
        let read = moved.read(&file, Stateid::ANONYMOUS).await;
        assert_eq!(read.unwrap(), b"new"[..]);
    }
}

#[tokio::test(start_paused = true)]
async fn two_sessions_of_one_host_write_in_turns() {
    let nodes = Gateways::new();
    let (mut a, mut b) = (nodes.mount(1, "a").await, nodes.mount(2, "b").await);
    let (file, id) = a.create(&nodes.world.root, "file", BOTH).await;
    for offset in 0..4 {
        let writing = [put(&file), write(Stateid::ANONYMOUS, offset, b"x")];
        let client = if offset % 2 == 0 { &mut b } else { &mut a };
        client.check(&writing, Status::OK).await;
    }
    assert_eq!(a.read(&file, id).await.unwrap(), b"xxxx"[..]);
}

#[tokio::test(start_paused = true)]
async fn the_holder_runs_no_write_of_its_own_client_whose_connection_has_ended() {
    let nodes = Gateways::new();
    let mut a = nodes.mount(0, "a").await;
    let (file, id) = a.create(&nodes.world.root, "file", BOTH).await;
    a.has_gone = true;
    a.check(&[put(&file), write(id, 0, b"old")], Status::DELAY)
        .await;
    a.has_gone = false;
    assert!(a.read(&file, id).await.unwrap().is_empty());
}

/// A host that answers no probe before this time.
struct SilentUntil(tokio::time::Instant);

impl hedgerow_env::PeerProbe for SilentUntil {
    fn state(&self) -> hedgerow_env::PeerState {
        match tokio::time::Instant::now() < self.0 {
            true => hedgerow_env::PeerState::Silent,
            false => hedgerow_env::PeerState::Alive,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_runs_only_if_its_host_answers_a_probe() {
    for gateway in 0..2 {
        let nodes = Gateways::new();
        let mut reader = nodes.mount(0, "reader").await;
        let (file, id) = reader.create(&nodes.world.root, "file", BOTH).await;
        let mut writer = nodes.mount(gateway, "writer").await;
        for (silent_ms, data, status) in
            [(100, b"live", Status::OK), (9000, b"dead", Status::DELAY)]
        {
            let until = tokio::time::Instant::now() + std::time::Duration::from_millis(silent_ms);
            writer.probe = Some(std::sync::Arc::new(SilentUntil(until)));
            let writing = [put(&file), write(Stateid::ANONYMOUS, 0, data)];
            writer.check(&writing, status).await;
            assert_eq!(reader.read(&file, id).await.unwrap(), b"live"[..]);
        }
    }
}
