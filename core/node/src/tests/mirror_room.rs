//! Mirrors whose secondary runs out of room.

use std::ops::Range;

use hedgerow_admin::Pool;
use hedgerow_ports::OperationTag;
use hedgerow_protocol::{
    AdminReply, AdminRequest, LEVEL_SAFE_DEFAULTS, MirrorAction, MirrorId, MirrorRecord,
    MirrorRequest, protocol_version_of,
};
use serde_json::{from_value, json};

use super::cluster::{A_WHILE, Cluster, Machine};
use super::mirrors::{change, mirror};
use super::peers::{add, invite, restart, start};

const MIB: u64 = 1 << 20;
const HOST: &str = "nqn.2014-08.org.example:host";
/// More than the pool of `fra` has beside its journal and its reserve.
const OVERSIZED_MIB: u64 = 32;

/// `ams` has the disks `db` and `log`. `fra` has a small pool, and the disk `own`.
async fn paired() -> (Cluster, Machine, Machine) {
    paired_in(Cluster::large()).await
}

async fn paired_in(mut world: Cluster) -> (Cluster, Machine, Machine) {
    world.has_portals = true;
    let ams = start(&mut world, 1, 1).await;
    (world.has_portals, world.large_pool_bytes) = (false, 112 * MIB);
    let fra = start(&mut world, 2, 2).await;
    let token = invite(&ams, "fra", None).await;
    add(&fra, &token, None).await.unwrap();
    let class = json!({"name": "plain", "replication_factor": 1, "compression": false});
    let (admin, class) = (fra.admin(), from_value(class).unwrap());
    admin.create_class(class, None).await.unwrap();
    let edit = from_value(json!({"class": "plain"})).unwrap();
    admin.change_peer("ams", edit).await.unwrap();
    for (at, name) in [(&ams, "db"), (&ams, "log"), (&fra, "own")] {
        let spec = json!({"name": name, "size_bytes": OVERSIZED_MIB * MIB,
            "access": {"initiators": [HOST]},
            "replication_factor": 1, "compression": at.id() == ams.id()});
        let (admin, spec) = (at.admin(), from_value(spec).unwrap());
        admin.provision_disk(spec, None).await.unwrap();
    }
    (world, ams, fra)
}

async fn create_mirror(ams: &Machine) {
    create_mirror_of(ams, &["db", "log"]).await;
}

async fn create_mirror_of(ams: &Machine, disks: &[&str]) {
    let create = MirrorRequest::Create {
        id: MirrorId(1),
        name: "db".into(),
        disks: disks.iter().map(ToString::to_string).collect(),
        peer: "fra".into(),
        every_ms: 3_600_000,
    };
    let reply = ams.node.admin(AdminRequest::Mirrors(create.into())).await;
    assert!(matches!(reply, AdminReply::Mirrors(_)), "{reply:?}");
}

async fn write(at: &Machine, name: &str, mebibytes: Range<u64>, fill: u8) {
    let admin = at.admin();
    let disk = admin.find_disk(name).await.unwrap();
    for index in mebibytes {
        let data = vec![fill; 1 << 20].into();
        admin.write_disk(&disk, index * MIB, data).await.unwrap();
    }
}

async fn discard(at: &Machine, name: &str, mebibytes: Range<u64>) {
    let catalog = at.node.volumes().unwrap().catalog(|_| true);
    catalog.refresh(Some(name)).await.unwrap();
    let identity = catalog.find(name).unwrap().identity;
    let device = catalog.admit(name, identity, HOST).unwrap().device;
    for index in mebibytes {
        let zeroing = device.write_zeroes(index * MIB, MIB, true, OperationTag(index));
        zeroing.await.unwrap();
    }
}

async fn pool(at: &Machine) -> Pool {
    at.admin().status().await.unwrap().pools.remove(0)
}

/// Writes to `own` until the pool is `percent` full. Returns the mebibytes written.
async fn fill_own_disk(fra: &Machine, percent: u8) -> u64 {
    let mut written = 0;
    while pool(fra).await.used_percent.unwrap() < percent {
        write(fra, "own", written..written + 1, 9).await;
        written += 1;
    }
    written
}

fn lacks_room(record: &MirrorRecord) -> bool {
    (record.observed.fault.iter()).any(|fault| fault.message.contains("no room"))
}

/// A secondary whose point has 1 MiB of ones, and whose round has stopped.
async fn stuck() -> (Cluster, Machine, Machine) {
    let (world, ams, fra) = paired().await;
    write(&ams, "db", 0..1, 1).await;
    create_mirror(&ams).await;
    mirror(&ams, |it| it.safe_point().is_some()).await;
    write(&ams, "db", 0..OVERSIZED_MIB, 2).await;
    change(&ams, MirrorAction::Sync).await;
    mirror(&fra, lacks_room).await;
    (world, ams, fra)
}

async fn check_caught_up(ams: &Machine, fra: &Machine) {
    let newest = mirror(ams, |_| true).await.newest();
    mirror(fra, |it| it.newest() == newest && !lacks_room(it)).await;
    let found = fra.admin().verify_mirror("db", |_| {}).await.unwrap();
    assert_eq!(found.differences, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_oversized_point_leaves_room_and_gives_way_to_a_newer_one() {
    let (mut world, ams, fra) = stuck().await;
    world.env.sleep(3 * A_WHILE).await;
    let percent = pool(&fra).await.used_percent.unwrap();
    assert!((85..=92).contains(&percent), "{percent}");
    write(&fra, "own", 0..2, 9).await;
    let alerts = fra.admin().status().await.unwrap().alerts;
    let alert = alerts.iter().find(|it| it.id == "mirror_failing:db");
    let at_primary = ams.admin().show_mirror("db").await.unwrap().error;
    for text in [&alert.unwrap().message, &at_primary.unwrap()] {
        assert!(text.contains("beyond 90%"), "{text}");
        assert!(text.contains("`hedgerow mirror sync db`"), "{text}");
    }

    // A newer point that does not fit either is tried once.
    let before = mirror(&fra, |_| true).await;
    change(&ams, MirrorAction::Sync).await;
    world.env.sleep(2 * A_WHILE).await;
    let after = mirror(&fra, lacks_room).await;
    assert_eq!(after.revision, before.revision + 1);
    assert_eq!(after.points, before.points);

    discard(&ams, "db", 2..OVERSIZED_MIB).await;
    change(&ams, MirrorAction::Sync).await;
    mirror(&fra, |it| it.revision > after.revision).await;
    let fra = restart(&mut world, 2, fra).await;
    check_caught_up(&ams, &fra).await;
    write(&fra, "own", 2..12, 9).await;
}

#[tokio::test(start_paused = true)]
async fn a_stopped_round_gives_its_space_to_the_disks_that_fill_the_pool() {
    let (world, _ams, fra) = stuck().await;
    world.env.sleep(A_WHILE).await;
    let before = mirror(&fra, lacks_room).await;
    let written = fill_own_disk(&fra, 100).await;
    world.env.sleep(2 * A_WHILE).await;
    assert_eq!(mirror(&fra, lacks_room).await.revision, before.revision + 1);
    write(&fra, "own", written..written + 2, 9).await;

    change(&fra, MirrorAction::Promote { force: true }).await;
    mirror(&fra, MirrorRecord::is_serving).await;
    let served = fra.node.proxy().unwrap().attach("db").await.unwrap();
    let point = [vec![1; 1 << 20], vec![0; 3 << 20]].concat();
    assert!(served.read(0, 4 * MIB).await.unwrap() == point);
}

#[tokio::test(start_paused = true)]
async fn a_round_that_frees_space_goes_on_above_the_limit() {
    let (world, ams, fra) = paired().await;
    write(&ams, "log", 0..6, 1).await;
    create_mirror(&ams).await;
    mirror(&ams, |it| it.safe_point().is_some()).await;
    fill_own_disk(&fra, 90).await;
    // The driver's last measurement of the pool expires.
    world.env.sleep(A_WHILE).await;
    write(&ams, "db", 0..1, 2).await;
    change(&ams, MirrorAction::Sync).await;
    mirror(&fra, lacks_room).await;

    discard(&ams, "log", 0..6).await;
    change(&ams, MirrorAction::Sync).await;
    check_caught_up(&ams, &fra).await;
}

#[tokio::test(start_paused = true)]
async fn a_first_copy_that_does_not_fit_is_removed_from_all_members() {
    // At this level no member is left out.
    let mut world = Cluster::large();
    world.versions.newest = protocol_version_of(LEVEL_SAFE_DEFAULTS - 1);
    let (_world, ams, fra) = paired_in(world).await;
    write(&ams, "log", 0..OVERSIZED_MIB, 1).await;
    create_mirror(&ams).await;
    mirror(&fra, lacks_room).await;

    discard(&ams, "log", 0..OVERSIZED_MIB).await;
    write(&ams, "db", 0..12, 2).await;
    change(&ams, MirrorAction::Sync).await;
    check_caught_up(&ams, &fra).await;
}

#[tokio::test(start_paused = true)]
async fn a_first_copy_that_does_not_fit_is_left_out_and_tried_again() {
    let (world, ams, fra) = paired().await;
    write(&ams, "db", 0..1, 1).await;
    write(&ams, "log", 0..OVERSIZED_MIB, 1).await;
    create_mirror(&ams).await;
    let copied = mirror(&fra, |it| !it.points.is_empty()).await;
    assert_eq!(copied.left_out_names(), ["log"]);
    let causes = copied.left_out().causes().unwrap();
    assert!(causes.contains("no room"), "{causes}");
    assert!(fra.admin().find_disk("log").await.is_err());
    // No copy begins while it would not fit.
    world.env.sleep(4 * A_WHILE).await;
    assert_eq!(mirror(&fra, |_| true).await.run, copied.run);

    discard(&ams, "log", 2..OVERSIZED_MIB).await;
    change(&ams, MirrorAction::Sync).await;
    world.env.sleep(2 * A_WHILE).await;
    mirror(&fra, MirrorRecord::is_complete).await;
    check_caught_up(&ams, &fra).await;
}

#[tokio::test(start_paused = true)]
async fn the_members_after_an_oversized_one_are_not_left_out() {
    let (world, ams, fra) = paired().await;
    let spec = json!({"name": "web", "size_bytes": 2 * MIB, "replication_factor": 1});
    let (admin, spec) = (ams.admin(), from_value(spec).unwrap());
    admin.provision_disk(spec, None).await.unwrap();
    for (name, mebibytes) in [("db", OVERSIZED_MIB), ("log", 2), ("web", 2)] {
        write(&ams, name, 0..mebibytes, 1).await;
    }
    create_mirror_of(&ams, &["db", "log", "web"]).await;
    mirror(&fra, |it| !it.left_out_names().is_empty()).await;
    world.env.sleep(A_WHILE).await;
    assert_eq!(mirror(&fra, |_| true).await.left_out_names(), ["db"]);
    let copied = mirror(&fra, |it| !it.points.is_empty()).await;
    assert_eq!(copied.left_out_names(), ["db"]);
}
