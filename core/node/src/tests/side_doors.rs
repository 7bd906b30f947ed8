//! A node's CHAP and SCSI reservations hold at every gateway from feature level 25 on, and the
//! upgrade names the hosts that they refuse.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use hedgerow_admin::{BlockedCommand, ErrorCode};
use hedgerow_iscsi::initiator::{
    Command, InitiatorConfig, InitiatorSession, RawCommand, ReserveAction, ReserveOut,
};
use hedgerow_iscsi::{ChapAccount, ChapCredentials, target_name};
use hedgerow_net::VersionRange;
use hedgerow_ports::{
    BlockCatalog as _, BlockDevice, BlockError, BlockSession, OpenError, OperationTag,
};
use hedgerow_protocol::{LEVEL_SAFE_DEFAULTS, protocol_version_of};
use serde_json::{Value, from_value, json};

use super::cluster::{A_WHILE, Cluster, Machine};
use crate::config::{Exports, NbdConfig, NodeConfig};

/// Longer than a node takes to follow the root.
const A_MOMENT: Duration = Duration::from_secs(3);
const NBD_HOST: &str = "192.0.2.9";
const NODE_SECRET: &str = "the-secret-of-the-node";
const DISK_SECRET: &str = "the-secret-of-the-disk";
const WRITE_EXCLUSIVE: u8 = 1;
const EXCLUSIVE_ACCESS: u8 = 3;
const RESERVE_6: [u8; 1] = [0x16];
const RELEASE_6: [u8; 1] = [0x17];

/// Every node serves NBD, and `n3` nothing else.
fn without_chap(config: &mut NodeConfig) {
    config.nbd = Some(NbdConfig {
        listen: format!("{}:10809", config.name),
        exports: Exports::All,
        advertise: None,
    });
    config.iscsi.take_if(|_| config.name == "n3");
}

/// The same, but `n1` demands CHAP for the disks `db` and `own`.
fn with_chap(config: &mut NodeConfig) {
    without_chap(config);
    if let Some(iscsi) = config.iscsi.as_mut().filter(|_| config.name == "n1") {
        iscsi.chap = Some(("host".into(), NODE_SECRET.into()));
        iscsi.exports = Exports::Names(vec!["db".into(), "own".into()]);
    }
}

fn cluster_of(configure: fn(&mut NodeConfig)) -> Cluster {
    let mut cluster = Cluster::empty();
    (cluster.has_portals, cluster.configure) = (true, configure);
    cluster
}

/// A disk that is open to all, unless `more` says otherwise.
async fn create(at: &Machine, name: &str, more: Value) {
    let mut spec = json!({"name": name, "size_bytes": 4 << 20, "access": {"ip_ranges": ["any"]}});
    (spec.as_object_mut().unwrap()).extend(more.as_object().unwrap().clone());
    let admin = at.admin();
    admin
        .provision_disk(from_value(spec).unwrap(), None)
        .await
        .unwrap();
}

fn kill(
    cluster: &Cluster,
    number: u64,
    machine: Machine,
) -> Arc<hedgerow_disk::testing::FaultDisk> {
    for port in [3260, 10809] {
        cluster.network.unlisten(&format!("n{number}:{port}"));
    }
    cluster.kill(number, machine)
}

async fn log_in(
    cluster: &Cluster,
    (node, disk): (&str, &str),
    secret: Option<&str>,
) -> Option<InitiatorSession> {
    let mut config = InitiatorConfig::new("iqn.x:host", &target_name(disk).unwrap());
    config.chap = secret.map(|secret| ChapCredentials {
        initiator: ChapAccount {
            user: "host".into(),
            secret: secret.into(),
        },
        target: None,
    });
    let address = format!("{node}:3260");
    let session = InitiatorSession::connect(&cluster.env, &address, config).await;
    let session = session.ok()?;
    // This takes the unit attention of a new session.
    session.perform(Command::TestUnitReady).await.ok();
    Some(session)
}

async fn open_nbd(at: &Machine, disk: &str) -> Result<BlockSession, OpenError> {
    let catalog = at.node.volumes().unwrap().catalog(|_| true);
    catalog.open(disk, NBD_HOST).await
}

async fn reserve(host: &InitiatorSession, kind: u8) {
    for (action, key, new_key) in [
        (ReserveAction::Register, 0, 7),
        (ReserveAction::Reserve, 7, 0),
    ] {
        let request = ReserveOut {
            kind,
            ..ReserveOut::new(action, key, new_key)
        };
        host.reserve_out(request).await.unwrap();
    }
}

async fn clear(host: &InitiatorSession) {
    let request = ReserveOut::new(ReserveAction::Clear, 7, 0);
    host.reserve_out(request).await.unwrap();
}

async fn send(host: &InitiatorSession, cdb: &[u8]) {
    host.perform_raw(RawCommand::reading(cdb, 0)).await.unwrap();
}

/// Which kinds of request no reservation refuses: `rw`, `r` or none.
async fn rights(device: &dyn BlockDevice) -> String {
    let tag = OperationTag(1);
    let reads = [
        device.read(0, 4096).await.map(drop),
        device.allocation(0, 4096).await.map(drop),
    ];
    let writes = [
        device.write(0, vec![1; 4096].into(), tag).await,
        device.write_partial(1, vec![2].into(), tag).await,
        device.write_zeroes(0, 4096, true, tag).await,
    ];
    let right = |letter, results: &[Result<(), BlockError>]| match results {
        _ if results.iter().all(Result::is_ok) => letter,
        _ if results.iter().all(|it| *it == Err(BlockError::Reserved)) => "",
        _ => panic!("{results:?}"),
    };
    [right("r", &reads), right("w", &writes)].concat()
}

#[tokio::test(start_paused = true)]
async fn a_nodes_chap_holds_at_every_gateway_until_its_secret_is_removed() {
    let (mut cluster, [one, two, three]) = cluster_of(with_chap).with_three().await;
    create(&one, "db", json!({})).await;
    create(&one, "other", json!({})).await;
    let chap = json!({"access": {"chap": {"user": "host", "secret": DISK_SECRET}}});
    create(&one, "own", chap).await;

    let db = two.admin().show_disk("db").await.unwrap();
    assert_eq!(
        db.disk.urls,
        [format!("iscsi://n1:3260/{}/0", target_name("db").unwrap())]
    );
    assert_eq!(
        (db.chap_node.as_deref(), db.access_notice),
        (Some("n1"), None)
    );
    assert_eq!(two.admin().disk_paths("db").await.unwrap().paths.len(), 1);
    for (at, secret, is_admitted) in [
        (("n1", "db"), Some(NODE_SECRET), true),
        (("n1", "db"), None, false),
        (("n2", "db"), None, false),
        (("n2", "own"), Some(DISK_SECRET), true),
        (("n2", "other"), None, true),
    ] {
        let session = log_in(&cluster, at, secret).await;
        assert_eq!(session.is_some(), is_admitted, "{at:?} with {secret:?}");
    }
    for at in [&one, &two, &three] {
        assert_eq!(open_nbd(at, "db").await.err(), Some(OpenError::NotFound));
        open_nbd(at, "other").await.unwrap();
    }

    let admin = two.admin();
    let renaming = admin
        .rename_disk(&admin.show_disk("db").await.unwrap(), "db2")
        .await;
    assert!(renaming.unwrap_err().to_string().contains("iscsi.exports"));
    let clone = admin.clone_disk("db", from_value(json!({"name": "copy"})).unwrap(), None);
    assert!(clone.await.unwrap().closed);
    create(
        &one,
        "free",
        json!({"access": {"initiators": ["iqn.2026-11.io.hedgerow:nobody"]}}),
    )
    .await;
    let config = InitiatorConfig::new(
        "iqn.2026-11.io.hedgerow:Nobody",
        &target_name("free").unwrap(),
    );
    assert!(
        InitiatorSession::connect(&cluster.env, "n2:3260", config)
            .await
            .is_err()
    );

    let disk = kill(&cluster, 1, one);
    let three = cluster.restart(3, three).await;
    assert_eq!(
        open_nbd(&three, "db").await.err(),
        Some(OpenError::NotFound)
    );
    assert!(log_in(&cluster, ("n2", "db"), None).await.is_none());

    cluster.configure = without_chap;
    let _one = cluster.start(1, disk).await;
    open_nbd(&three, "db").await.unwrap();
    assert_eq!(two.admin().show_disk("db").await.unwrap().chap_node, None);
}

#[tokio::test(start_paused = true)]
async fn the_only_node_that_demands_a_disks_chap_is_not_removed() {
    let (cluster, [one, two, _three]) = cluster_of(with_chap).with_three().await;
    let _four = cluster.add(4).await;
    create(&one, "db", json!({})).await;
    let admin = two.admin();
    admin.set_draining("n1", true).await.unwrap();
    admin.wait_until_drained("n1", |_| {}).await.unwrap();
    let refusal = admin.remove_node("n1").await.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::InUse, "{refusal}");
    assert!(
        refusal.message.contains("CHAP for 1 disks (db)"),
        "{refusal}"
    );

    let login = json!({"access": {"chap": {"user": "host", "secret": DISK_SECRET}}});
    super::handover::change(&admin, "db", login).await.unwrap();
    admin.remove_node("n1").await.unwrap();
    assert!(log_in(&cluster, ("n2", "db"), None).await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_disk_does_not_lose_its_nodes_chap_by_way_of_the_trash() {
    let (cluster, [one, two, _three]) = cluster_of(with_chap).with_three().await;
    let _four = cluster.add(4).await;
    create(&one, "db", json!({})).await;
    let admin = two.admin();
    // An attachment, so that it does not count as empty.
    let _attached = two.node.proxy().unwrap().attach("db").await.unwrap();
    let disk = admin.show_disk("db").await.unwrap().disk;
    let deleted = admin.delete_disk_with(&disk, super::FORCE).await.unwrap();
    let entry = deleted.trash.unwrap();
    for (name, reason) in [("db2", "iscsi.exports"), ("..", "URL")] {
        let refusal = admin.undelete(&entry, Some(name)).await.unwrap_err();
        assert!(refusal.message.contains(reason), "{refusal}");
    }

    let leaving = || BlockedCommand::DrainNode("n1".into());
    assert!(admin.trash_blocking(leaving()).await.unwrap().is_empty());
    admin.set_draining("n1", true).await.unwrap();
    admin.wait_until_drained("n1", |_| {}).await.unwrap();
    let refusal = admin.remove_node("n1").await.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::BlockedByTrash, "{refusal}");
    let purged = admin.purge_blocking(leaving(), refusal).await.unwrap();
    assert_eq!(purged.len(), 1);
    admin.remove_node("n1").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_reservation_binds_nbd_and_nvme_hosts_at_every_node() {
    let (cluster, [one, two, three]) = cluster_of(without_chap).with_three().await;
    create(&one, "ordinary", json!({})).await;
    create(&one, "clustered", json!({"clustered": true})).await;
    create(&one, "claimed", json!({})).await;
    let catalog = two.node.volumes().unwrap().catalog(|_| true);
    catalog.refresh(Some("claimed")).await.unwrap();
    let identity = catalog.find("claimed").unwrap().identity;
    let _controller = catalog.admit("claimed", identity, "nqn.x:host").unwrap();
    let claim = catalog.claim("claimed", identity).await.unwrap();
    for (disk, device) in [
        ("claimed", claim.device()),
        (
            "ordinary",
            open_nbd(&three, "ordinary").await.unwrap().device,
        ),
        (
            "clustered",
            open_nbd(&three, "clustered").await.unwrap().device,
        ),
    ] {
        let host = log_in(&cluster, ("n1", disk), None).await.unwrap();
        for (kind, left) in [(WRITE_EXCLUSIVE, "r"), (EXCLUSIVE_ACCESS, "")] {
            assert_eq!(rights(&*device).await, "rw", "{disk}");
            cluster.env.sleep(A_MOMENT).await;
            // This takes the unit attention of a port that has become standby.
            host.perform(Command::TestUnitReady).await.ok();
            reserve(&host, kind).await;
            assert_eq!(rights(&*device).await, left, "{disk}");
            clear(&host).await;
        }
        assert_eq!(rights(&*device).await, "rw", "{disk}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_excluded_host_leaves_the_disk_to_the_holder_and_a_reserve_ends_with_its_session() {
    let (cluster, [mut one, _two, three]) = cluster_of(without_chap).with_three().await;
    create(&one, "db", json!({})).await;
    create(&one, "shared", json!({"clustered": true})).await;
    let host = log_in(&cluster, ("n1", "db"), None).await.unwrap();
    send(&host, &RESERVE_6).await;
    let nbd = open_nbd(&three, "db").await.unwrap();
    assert_eq!(rights(&*nbd.device).await, "");
    let shown = three.admin().show_disk("db").await.unwrap();
    assert!(!shown.attached_to.contains(&"n3".to_owned()));
    send(&host, &RELEASE_6).await;
    host.log_out().await;
    assert_eq!(rights(&*nbd.device).await, "rw");

    let nbd = open_nbd(&three, "shared").await.unwrap();
    for restarts in [true, false] {
        let host = log_in(&cluster, ("n1", "shared"), None).await.unwrap();
        send(&host, &RESERVE_6).await;
        assert_eq!(rights(&*nbd.device).await, "");
        let disk = kill(&cluster, 1, one);
        if !restarts {
            cluster.env.sleep(A_WHILE).await;
            assert_eq!(rights(&*nbd.device).await, "rw");
        }
        one = cluster.start(1, disk).await;
        assert_eq!(rights(&*nbd.device).await, "rw");
    }
}

#[tokio::test(start_paused = true)]
async fn the_upgrade_names_the_hosts_that_it_would_refuse_and_until_then_they_are_served() {
    let mut cluster = cluster_of(with_chap);
    cluster.versions.newest = protocol_version_of(LEVEL_SAFE_DEFAULTS - 1);
    let (mut cluster, [one, two, three]) = cluster.with_three().await;
    for name in ["db", "reserved", "other"] {
        create(&one, name, json!({})).await;
    }
    cluster.versions = VersionRange::SPOKEN;
    let (one, two) = (cluster.restart(1, one).await, cluster.restart(2, two).await);
    let admin = one.admin();
    assert_eq!(admin.check_upgrade().await.unwrap().unchecked_nodes, ["n3"]);
    let three = cluster.restart(3, three).await;
    assert_eq!(admin.check_upgrade().await.unwrap().check_hosts(), Ok(()));

    let proven = log_in(&cluster, ("n1", "db"), Some(NODE_SECRET))
        .await
        .unwrap();
    let unproven = log_in(&cluster, ("n2", "db"), None).await.unwrap();
    let holder = log_in(&cluster, ("n2", "reserved"), None).await.unwrap();
    reserve(&holder, WRITE_EXCLUSIVE).await;
    let beside = open_nbd(&one, "db").await.unwrap();
    let excluded = open_nbd(&three, "reserved").await.unwrap();
    let unaffected = open_nbd(&two, "other").await.unwrap();
    for session in [&beside, &excluded, &unaffected] {
        assert_eq!(rights(&*session.device).await, "rw");
    }
    let levels = admin.check_upgrade().await.unwrap();
    assert_eq!(levels.check_hosts().unwrap_err().code, ErrorCode::InUse);
    let mut named = Vec::from_iter(levels.refused_hosts.iter().map(|it| {
        let (cause, _cure) = it.reason.split_once(':').unwrap();
        format!(
            "{} {} {} {}: {cause}",
            it.node, it.protocol, it.host, it.disk
        )
    }));
    named.sort();
    let chap = "node n1 demands CHAP for the disk, and the host has not logged in";
    let expected = [
        format!("n1 nbd {NBD_HOST} db: {chap}"),
        format!("n2 iscsi iqn.x:host db: {chap}"),
        format!("n3 nbd {NBD_HOST} reserved: a SCSI reservation forbids the host's writes"),
    ];
    assert_eq!(named, expected);

    admin.finalise(LEVEL_SAFE_DEFAULTS, false).await.unwrap();
    cluster.env.sleep(A_MOMENT).await;
    assert!(beside.withdrawn.now_or_never().is_some());
    assert!(unproven.geometry().await.is_err());
    assert_eq!(rights(&*excluded.device).await, "r");
    assert_eq!(rights(&*unaffected.device).await, "rw");
    proven.perform(Command::Ping).await.unwrap();
}
