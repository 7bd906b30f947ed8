//! Connect, Identify, discovery, resizes, and the end of a controller.

use std::collections::BTreeSet;
use std::sync::Arc;

use hedgerow_ports::OpenError;

use super::disk::{BLOCKS, Disks, IDENTITY, PORT};
use super::wire::{Host, Wire, command, get_log, identify, set_configuration, u32_at};
use super::{HOST, Stage};
use crate::command::Status;
use crate::{DISCOVERY_NQN, Listing, NvmeServer, Refusal, subsystem_nqn};

const CHANGED_NAMESPACES: u32 = 0x04;

#[tokio::test(start_paused = true)]
async fn a_refused_connect_ends_reconnecting_only_for_a_malformed_name_or_a_barred_host() {
    let stage = Stage::new().await;
    let (nqn, recreated) = (&*stage.nqn, subsystem_nqn("d", [1; 16]));
    let iqn = "iqn.2004-10.com.example:host";
    for (names, refusal, status) in [
        ((&*recreated, HOST), None, 0x182),
        (("nqn.other", HOST), None, 0x182),
        ((nqn, "nqn.line\nfeed"), None, 0x4182),
        ((nqn, HOST), Some(Refusal::Masked), 0x182),
        ((nqn, iqn), None, 0x4184),
        ((nqn, HOST), Some(OpenError::NotAdmitted.into()), 0x4184),
        ((nqn, HOST), Some(Refusal::NeedsAuthentication), 0x191),
        ((nqn, HOST), Some(OpenError::Unavailable.into()), 0x181),
    ] {
        stage.disk.state().refusal = refusal;
        let mut wire = stage.wire().await;
        assert_eq!(wire.connect(names, (0, 0xffff), 0).await.status.0, status);
        let status = wire.ask(&identify(1, 0), &[]).await.status;
        assert_eq!(status, Status::COMMAND_SEQUENCE_ERROR);
        assert_eq!(wire.receive().await, None);
    }
    assert_eq!(stage.disk.device.state().sessions, 0);
}

#[tokio::test(start_paused = true)]
async fn a_host_that_is_masked_while_it_connects_its_queues_may_retry() {
    let stage = Stage::new().await;
    let (host, mut wire) = (stage.host().await, stage.wire().await);
    stage.disk.state().is_allowed = false;
    let refused = wire.connect((&stage.nqn, HOST), (2, host.id), 0).await;
    assert_eq!((refused.status.0, refused.result), (0x182, 0x1_0100));

    drop(host);
    stage.sleep_ms(1000).await;
    stage.disk.state().is_allowed = true;
    assert_eq!(stage.host().await.write(0, 1).await, Status::SUCCESS);
}

/// A host keeps the id of its path to a node's former address, and refuses a new path with that id.
#[tokio::test(start_paused = true)]
async fn a_restarted_gateway_does_not_begin_with_the_same_controller_id() {
    let (stage, mut ids) = (Stage::new().await, BTreeSet::new());
    for _ in 0..8 {
        let mut server = NvmeServer::new(&stage.env, Arc::new(Disks(Arc::clone(&stage.disk))));
        let address = server.listen("restarted:0").await.unwrap();
        let mut wire = Wire::open(&stage.env, &address)
            .await
            .initialized(0b11)
            .await;
        let connected = wire.connect((&stage.nqn, HOST), (0, 0xffff), 0).await;
        assert_eq!(connected.result / 64, u64::from(PORT));
        ids.insert(connected.result);
        server.stop().await;
    }
    assert!(ids.len() >= 5, "{ids:?}");
}

#[tokio::test(start_paused = true)]
async fn an_io_queue_joins_only_its_own_hosts_controller_and_only_once() {
    let stage = Stage::new().await;
    let host = stage.host().await;
    assert_eq!(host.id / 64, PORT);
    for (name, queue, controller, status) in [
        ("nqn.2014-08.org.example:other", 2, host.id, 0x182),
        (HOST, 2, host.id + 1, 0x182),
        (HOST, 5, host.id, 0x4182),
        (HOST, 1, host.id, 0x400c),
        (HOST, 4, host.id, 0),
    ] {
        let mut wire = stage.wire().await;
        let answer = wire.connect((&stage.nqn, name), (queue, controller), 0);
        assert_eq!(answer.await.status.0, status, "{name} {queue}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_resize_is_announced_twice_and_an_outdated_size_is_never_given() {
    let stage = Stage::new().await;
    let mut host = stage.host().await;
    let namespace = host.admin.ask(&identify(0, 1), &[]).await.data;
    assert_eq!(u64::from(u32_at(&namespace, 0)), BLOCKS);
    assert_eq!((&namespace[104..120], namespace[130]), (&IDENTITY[..], 9));
    assert_eq!((host.event().await, host.path_state().await), (0x0c, 1));

    stage.disk.device.state().geometry.block_count = 2 * BLOCKS;
    for _ in 0..2 {
        assert_eq!(host.event().await, CHANGED_NAMESPACES.into());
        let changed = get_log(CHANGED_NAMESPACES, 0, 4096);
        assert_eq!(u32_at(&host.admin.ask(&changed, &[]).await.data, 0), 1);
        let namespace = host.admin.ask(&identify(0, 1), &[]).await.data;
        assert_eq!(u64::from(u32_at(&namespace, 0)), 2 * BLOCKS);
    }

    stage.disk.state().is_list_fresh = false;
    let status = host.admin.ask(&identify(0, 1), &[]).await.status;
    assert_eq!(status, Status::NAMESPACE_NOT_READY);
    assert_eq!(host.event().await, CHANGED_NAMESPACES.into());
}

#[tokio::test(start_paused = true)]
async fn the_discovery_log_changes_only_between_whole_reads() {
    let stage = Stage::new().await;
    let ports = vec![(1, "192.0.2.1:4420".into()), (2, "[fd00::2]:44".into())];
    stage.disk.state().listings = vec![Listing::new(stage.nqn.clone(), ports)];
    let mut wire = stage.wire().await;
    wire.connect((DISCOVERY_NQN, HOST), (0, 0xffff), 0).await;
    wire.ask(&set_configuration(1), &[]).await;
    let mut read = async |offset, length| wire.ask(&get_log(0x70, offset, length), &[]).await;
    let counts = |header: &[u8]| (u32_at(header, 0), u32_at(header, 8));
    assert_eq!(counts(&read(0, 16).await.data), (1, 2));
    assert_eq!(counts(&read(0, 16).await.data), (1, 2));

    stage.disk.state().listings.clear();
    let entry = read(2048, 4096).await.data;
    assert_eq!((entry.len(), &entry[..6]), (4096, &[3, 2, 2, 0, 2, 0][..]));
    assert_eq!(entry[32..64].trim_ascii(), b"44");
    assert_eq!(entry[512..768].trim_ascii(), b"fd00::2");
    assert!(entry[256..].starts_with(stage.nqn.as_bytes()));
    assert_eq!(read(4096, 4).await.status, Status::INVALID_FIELD);
    assert_eq!(counts(&read(0, 16).await.data), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn only_a_shutdown_shows_that_a_host_has_left() {
    let stage = Stage::new().await;
    // Linux closes its I/O queues first.
    let Host { mut admin, io, .. } = stage.host().await;
    drop(io);
    stage.sleep_ms(1000).await;
    admin.ask(&set_configuration(1 | 1 << 14), &[]).await;
    let get_status = command(0x7f, &[(1, 4), (11, 0x1c)], 0);
    assert_eq!(admin.ask(&get_status, &[]).await.result, 0b1001);
    drop(admin);
    stage.sleep_ms(100).await;
    let counts = || {
        let state = stage.disk.device.state();
        (state.sessions, state.lost_clients)
    };
    assert_eq!(counts(), (0, 0));

    let (first, second) = (stage.host().await, stage.host().await);
    drop(first);
    stage.sleep_ms(100).await;
    assert_eq!(counts(), (1, 0));
    drop(second);
    stage.sleep_ms(100).await;
    assert_eq!(counts(), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_controller_closes_without_keep_alives_and_when_the_gateway_stops() {
    let stage = Stage::new().await;
    let mut host = Host::connect(&stage, HOST, 3000).await;
    for _ in 0..5 {
        stage.sleep_ms(2900).await;
        let answer = host.admin.ask(&command(0x18, &[], 0), &[]).await;
        assert_eq!(answer.status, Status::SUCCESS);
    }
    let silent_from = stage.env.now();
    assert_eq!(host.io.receive().await, None);
    assert_eq!(stage.env.now().since(silent_from).as_secs(), 4);

    let mut host = stage.host().await;
    stage.server.stop().await;
    assert_eq!(host.io.receive().await, None);
    assert_eq!(host.admin.receive().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_masked_or_barred_host_loses_its_namespace_at_once() {
    for is_reverted in [false, true] {
        let stage = Stage::new().await;
        let mut host = stage.host().await;
        match is_reverted {
            true => stage.disk.reverted.set(()),
            false => stage.disk.state().is_allowed = false,
        }
        stage.sleep_ms(600).await;
        assert_eq!(host.write(0, 1).await, Status::ANA_PERSISTENT_LOSS);
        assert_eq!(stage.disk.byte_of(0), 0);
        assert_eq!(stage.disk.device.state().sessions, 0);
        assert_eq!((host.event().await, host.path_state().await), (0x0c, 4));
        assert_eq!(host.event().await, CHANGED_NAMESPACES.into());
        let active = host.admin.ask(&identify(2, 0), &[]).await.data;
        assert_eq!(u32_at(&active, 0), 0);
        assert_eq!(host.admin.receive().await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn the_utilization_is_what_the_disk_has_allocated() {
    let stage = Stage::new().await;
    let mut host = stage.host().await;
    assert_eq!((host.event().await, host.path_state().await), (0x0c, 1));
    for (used_bytes, blocks) in [
        (Some(0), 0),
        (Some(1024), 2),
        (Some(u64::MAX), BLOCKS),
        (None, BLOCKS),
    ] {
        stage.disk.state().used_bytes = used_bytes;
        let namespace = host.admin.ask(&identify(0, 1), &[]).await.data;
        assert_eq!(u64::from(u32_at(&namespace, 16)), blocks, "{used_bytes:?}");
    }
}
