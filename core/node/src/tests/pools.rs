//! Pools that are added, drained, lost and removed while their node serves.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_admin::{AlertKind, DriveHealth, ErrorCode, Health, PoolState};
use hedgerow_disk::testing::FaultDisk;
use hedgerow_env::{Disk as _, OpenMode};
use hedgerow_ports::{BlockSession, OperationTag};
use hedgerow_protocol::{DriveReport, PoolChange, PoolSettings, Residence, SmartVerdict};
use hedgerow_proxy::Volumes;
use serde_json::{from_value, json};

use super::cluster::{A_WHILE, Cluster, Machine};

const CONTAINERS: u64 = 12;

pub(super) fn add(capacity_bytes: Option<u64>) -> PoolChange {
    let mut settings = PoolSettings::default();
    settings.capacity_bytes = capacity_bytes;
    PoolChange::Add(settings)
}

/// Makes `directory` look like an empty file system.
pub(super) async fn mount(disk: &FaultDisk, directory: &str) {
    let path = format!("{directory}/lost+found");
    disk.open(&path, OpenMode::Create).await.unwrap();
}

/// A disk with a block in each of its containers.
pub(super) async fn written(machine: &Machine) -> BlockSession {
    let spec = json!({ "name": "db", "size_bytes": CONTAINERS << 30 });
    let admin = machine.admin();
    let made = admin.provision_disk(from_value(spec).unwrap(), None);
    made.await.unwrap();
    let volumes = Volumes::new(machine.node.proxy().unwrap());
    volumes.start();
    machine.node.env().sleep(A_WHILE).await;
    let catalog = volumes.catalog(|_| true);
    let identity = catalog.find("db").unwrap().identity;
    let session = catalog.admit("db", identity, "host").unwrap();
    for container in 0..CONTAINERS {
        let (offset, tag) = (container << 30, OperationTag(container));
        let write = session.device.write(offset, block(container), tag);
        write.await.unwrap();
    }
    machine.node.env().sleep(A_WHILE).await;
    session
}

fn block(container: u64) -> Bytes {
    vec![u8::try_from(container + 1).unwrap(); 4096].into()
}

pub(super) async fn check(session: &BlockSession) {
    for container in 0..CONTAINERS {
        let read = session.device.read(container << 30, 4096).await;
        assert_eq!(read.unwrap(), block(container));
    }
}

pub(super) async fn directories(machine: &Machine, node: &str) -> Vec<String> {
    let pools = machine.admin().pools_of(node).await.unwrap();
    pools.iter().map(|pool| pool.label().to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_pool_is_added_drained_and_removed_beside_its_data() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (admin, session) = (n1.admin(), written(&n1).await);
    mount(&n2.disk, "new").await;
    let change = |directory, change| admin.change_pool("n2", directory, change);
    change("new", add(Some(64 << 20))).await.unwrap();
    change("new", add(None)).await.unwrap();
    assert!(admin.pool("n2", "pool-1").await.unwrap().containers > Some(0));
    let refusal = change("pool-1", PoolChange::Remove).await.unwrap_err();
    assert!(refusal.to_string().contains("in service"), "{refusal}");

    // With every pool of the node draining, the data has nowhere to go.
    for directory in ["new", "pool-0", "pool-1"] {
        change(directory, PoolChange::Drain).await.unwrap();
    }
    cluster.env.sleep(A_WHILE).await;
    let mut obstacle = String::new();
    let note = |_, why: Option<&str>| obstacle.extend(why);
    let waiting = admin.wait_until_pool_drained("n2", "pool-1", note);
    assert!(cluster.env.timeout(A_WHILE, waiting).await.is_err());
    assert!(obstacle.contains("2 are up and not draining"), "{obstacle}");
    let refusal = change("pool-1", PoolChange::Remove).await.unwrap_err();
    assert!(refusal.to_string().contains("still has"), "{refusal}");
    change("new", PoolChange::CancelDrain).await.unwrap();
    for directory in ["pool-0", "pool-1"] {
        let drained = admin.wait_until_pool_drained("n2", directory, |_, _| {});
        let drained = cluster.env.timeout(4 * A_WHILE, drained).await;
        drained.unwrap().unwrap();
    }
    change("pool-1", PoolChange::Remove).await.unwrap();
    let refusal = change("pool-0", PoolChange::Remove).await.unwrap_err();
    assert!(refusal.to_string().contains("first pool"), "{refusal}");

    let _n2 = cluster.restart(2, n2).await;
    assert_eq!(directories(&n1, "n2").await, ["pool-0", "new"]);
    let pools = admin.pools_of("n2").await.unwrap();
    let shown = pools.iter().map(|pool| (pool.draining, pool.containers));
    assert!(shown.eq([(true, Some(0)), (false, Some(CONTAINERS))]));
    assert_eq!(admin.status().await.unwrap().health, Health::Ok);
    check(&session).await;
}

#[tokio::test(start_paused = true)]
async fn what_is_no_prepared_drive_is_refused_with_the_cause() {
    let (_cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    mount(&n2.disk, "new").await;
    n2.disk.open("home/notes", OpenMode::Create).await.unwrap();
    let size = Some(64 << 20);
    for (directory, capacity, cause) in [
        ("new", None, "needs a capacity"),
        ("new", Some(1), "no room for data"),
        ("mistyped", size, "mount the drive there"),
        ("home", size, "is not empty"),
        ("../new", size, "not a directory below"),
        ("pool-1/extents", size, "is inside"),
        ("pool-1", Some(1 << 30), "other settings"),
        ("a\nb", size, "control character"),
    ] {
        let admin = n1.admin();
        let refusal = admin.change_pool("n2", directory, add(capacity));
        let refusal = refusal.await.unwrap_err();
        assert_eq!(refusal.code, ErrorCode::Invalid);
        assert!(refusal.to_string().contains(cause), "{refusal}");
    }
    assert_eq!(directories(&n1, "n2").await, ["pool-0", "pool-1"]);
}

#[tokio::test(start_paused = true)]
async fn a_pool_that_fails_or_hangs_at_a_start_returns_without_a_restart() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (admin, session) = (n1.admin(), written(&n1).await);
    let state = async || admin.pool("n2", "pool-1").await.unwrap().state;
    let before = admin.pool("n2", "pool-1").await.unwrap().id;
    n2.disk.fail_syncs(Some("pool-1"));
    cluster.env.sleep(3 * A_WHILE).await;
    assert_eq!(state().await, PoolState::Failed);
    assert!(admin.change_pool("n2", "pool-1", add(None)).await.is_err());
    n2.disk.fail_syncs(None);
    admin.change_pool("n2", "pool-1", add(None)).await.unwrap();
    assert_eq!(admin.pool("n2", "pool-1").await.unwrap().id, before);

    n2.node.shutdown().await;
    n2.process.kill();
    cluster.network.unlisten("n2:1");
    n2.disk.hold_syncs(Some("pool-1"));
    let n2 = cluster.start(2, Arc::clone(&n2.disk)).await;
    assert!(n2.node.is_serving());
    assert_eq!(state().await, PoolState::Failed);
    n2.disk.hold_syncs(None);
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(state().await, PoolState::Ok);
    assert_eq!(admin.status().await.unwrap().health, Health::Ok);
    check(&session).await;
}

#[tokio::test(start_paused = true)]
async fn an_old_image_of_a_pool_is_refused_and_its_node_goes_on() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let image = n2.disk.paths("pool-1/").into_iter();
    let image = Vec::from_iter(image.map(|path| (n2.disk.content(&path), path)));
    let n2 = cluster.restart(2, n2).await;
    let n2 = cluster.restart(2, n2).await;
    let admin = n1.admin();
    for change in [PoolChange::Drain, PoolChange::Remove] {
        admin.change_pool("n2", "pool-1", change).await.unwrap();
    }
    for (content, path) in image {
        n2.disk.remove(&path).await.unwrap();
        let file = n2.disk.open(&path, OpenMode::Create).await.unwrap();
        file.write_at(0, vec![content.into()]).await.unwrap();
    }
    let refusal = admin.change_pool("n2", "pool-1", add(None)).await;
    let refusal = refusal.unwrap_err().to_string();
    assert!(refusal.contains("an old image was restored"), "{refusal}");
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(*n2.process.halted.lock().unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_a_first_pool_costs_no_copy_in_the_others() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    mount(&n2.disk, "new").await;
    for (directory, change) in [("new", add(Some(64 << 20))), ("pool-0", PoolChange::Drain)] {
        admin.change_pool("n2", directory, change).await.unwrap();
    }
    let session = written(&n1).await;
    let data_pools = async |node: &str| {
        let pools = admin.pools_of(node).await.unwrap();
        Vec::from_iter(pools[1..].iter().map(|it| (it.id.clone(), it.containers)))
    };
    let (former, before) = (n2.id(), data_pools("n2").await);
    assert_eq!(before.iter().flat_map(|it| it.1).sum::<u64>(), CONTAINERS);

    n2.process.kill();
    cluster.network.unlisten("n2:1");
    for path in n2.disk.paths("pool-0/") {
        n2.disk.remove(&path).await.unwrap();
    }
    let n2 = cluster.start(2, Arc::clone(&n2.disk)).await;
    assert_ne!(n2.id(), former);
    assert_eq!(data_pools(&n2.id()).await, before);
    admin.remove_node(&former).await.unwrap();
    let _n2 = cluster.restart(2, n2).await;
    assert_eq!(data_pools("n2").await, before);
    assert_eq!(admin.status().await.unwrap().health, Health::Ok);
    check(&session).await;
}

#[tokio::test(start_paused = true)]
async fn a_pool_grows_while_it_serves_and_does_not_shrink() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    mount(&n2.disk, "new").await;
    let resize = |bytes| admin.change_pool("n2", "new", add(Some(bytes)));
    resize(64 << 20).await.unwrap();
    resize(256 << 20).await.unwrap();
    assert!(admin.pool("n2", "new").await.unwrap().available_bytes > Some(64 << 20));
    let refusal = resize(128 << 20).await.unwrap_err();
    assert!(refusal.to_string().contains("can be raised"), "{refusal}");
    let _n2 = cluster.restart(2, n2).await;
    assert_eq!(
        admin.pool("n2", "new").await.unwrap().capacity_bytes,
        256 << 20
    );
}

#[tokio::test(start_paused = true)]
async fn a_dead_node_keeps_its_last_known_pools_drives_and_contact() {
    let (cluster, [n1, n2, n3]) = Cluster::of_three().await;
    let mut drive = DriveReport::default();
    (drive.serial, drive.smart.verdict) = (Some("A".into()), SmartVerdict::Passed);
    n2.node.drive_reporter().publish(vec![drive]);
    let before = n1.node.env().wall().to_string();
    cluster.env.sleep(A_WHILE).await;
    n1.admin().record_history().await.unwrap();
    assert_eq!(n1.admin().node("n2").await.unwrap().last_contact, None);
    let disk = cluster.kill(2, n2);
    cluster.env.sleep(A_WHILE).await;
    let after = n1.node.env().wall().to_string();
    cluster.env.sleep(A_WHILE).await;

    // Another node answers, and a later recording keeps what the dead node reported.
    let admin = n3.admin();
    admin.record_history().await.unwrap();
    let contact = admin.node("n2").await.unwrap().last_contact.unwrap();
    assert!(before < contact && contact < after, "{contact}");
    assert_eq!(directories(&n3, "n2").await, ["pool-0", "pool-1"]);
    let pools = admin.pools_of("n2").await.unwrap();
    assert!(pools.iter().all(|pool| pool.state == PoolState::Unknown));
    let own = admin.drives(Some("n2")).await.unwrap();
    assert_eq!(own.drives[0].serial.as_deref(), Some("A"));
    assert_eq!(own.drives[0].health, DriveHealth::Unknown);
    assert!(own.unreported[0].reason.contains("last reported"));

    let _n2 = cluster.start(2, disk).await;
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(admin.node("n2").await.unwrap().last_contact, None);
}

#[tokio::test(start_paused = true)]
async fn each_failing_drive_has_an_alert_that_outlasts_a_stuck_survey() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let (admin, reporter) = (n1.admin(), n2.node.drive_reporter());
    let drive = |serial: &str, verdict| {
        let mut drive = DriveReport::default();
        (drive.serial, drive.smart.verdict) = (Some(serial.into()), verdict);
        drive
    };
    let alerted = async || {
        let mut alerts = admin.status().await.unwrap().alerts;
        alerts.retain(|alert| alert.kind == AlertKind::DriveFailing);
        Vec::from_iter(alerts.into_iter().map(|alert| alert.subject))
    };
    reporter.publish(vec![
        drive("A", SmartVerdict::Passed),
        drive("B", SmartVerdict::Failing),
        drive("C", SmartVerdict::Failing),
    ]);
    let all = admin.drives(None).await.unwrap();
    assert_eq!(all.drives[0].health, DriveHealth::Ok);
    assert!(all.unreported.iter().map(|it| &it.node).eq(["n1", "n3"]));

    cluster.env.sleep(5 * A_WHILE).await;
    let own = admin.drives(Some("n2")).await.unwrap();
    assert_eq!(own.drives[0].health, DriveHealth::Unknown);
    assert_eq!(alerted().await, ["n2/B", "n2/C"]);
    assert_eq!(admin.status().await.unwrap().health, Health::Ok);
    reporter.publish(Vec::new());
    assert!(alerted().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_added_drive_is_of_its_nodes_kind_and_one_that_takes_all_data_is_named() {
    let mut cluster = Cluster::empty();
    cluster.configure = |config| {
        for pool in &mut config.pools {
            pool.residence = Residence::Flash;
        }
    };
    let (cluster, [n1, n2, n3]) = cluster.with_three().await;
    let (admin, session) = (n1.admin(), written(&n1).await);
    mount(&n2.disk, "new").await;
    let adding = admin.change_pool("n2", "new", add(Some(64 << 20)));
    adding.await.unwrap();
    let _n2 = cluster.restart(2, n2).await;
    cluster.env.sleep(4 * A_WHILE).await;
    let added = admin.pool("n2", "new").await.unwrap();
    assert_eq!(added.residence, Residence::Flash);
    assert!(added.containers.unwrap() < CONTAINERS);
    let names_idle_flash = async || {
        let warnings = admin.status().await.unwrap().warnings;
        (warnings.iter()).any(|text| text.contains("is flash and holds no data"))
    };
    assert!(!names_idle_flash().await);

    mount(&n3.disk, "slow").await;
    let mut settings = PoolSettings::default();
    (settings.capacity_bytes, settings.residence) = (Some(64 << 20), Some(Residence::Hdd));
    let adding = admin.change_pool("n3", "slow", PoolChange::Add(settings));
    adding.await.unwrap();
    cluster.env.sleep(8 * A_WHILE).await;
    assert!(names_idle_flash().await);
    check(&session).await;
}
