//! Mirrors between two whole nodes: what the simulator's workload does not reach.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_protocol::{
    AdminReply, AdminRequest, MirrorAction, MirrorId, MirrorPull, MirrorPulled, MirrorRecord,
    MirrorRequest, PointMember, SnapshotRequest, digest,
};
use serde_json::{from_value, json};

use super::cluster::{Cluster, Machine};
use super::peers::{add, invite, two};

const MIB: u64 = 1 << 20;

/// `ams` has the disk `db`, whose first 512 KiB do not compress. The link takes 8 s for them.
async fn paired() -> (Cluster, Machine, Machine) {
    let (world, ams, fra) = two(Cluster::large()).await;
    add(&fra, &invite(&ams, "fra", None).await, None)
        .await
        .unwrap();
    let class = from_value(json!({"name": "one", "replication_factor": 1})).unwrap();
    fra.admin().create_class(class, None).await.unwrap();
    let change = from_value(json!({"bandwidth": 64 << 10, "class": "one"})).unwrap();
    fra.admin().change_peer("ams", change).await.unwrap();
    let spec = from_value(json!({"name": "db", "size_bytes": 2 * MIB, "replication_factor": 1}));
    let made = ams
        .admin()
        .provision_disk(spec.unwrap(), None)
        .await
        .unwrap();
    let noise = (0..32_768_u32).flat_map(|it| digest(&it.to_le_bytes()).0.to_le_bytes());
    let write = SnapshotRequest::Write {
        name: "db".into(),
        disk: hedgerow_env::VirtualDiskId(made.disk.id),
        offset: 0,
        data: noise.collect(),
    };
    let reply = ams.node.admin(AdminRequest::Snapshots(write)).await;
    assert!(matches!(reply, AdminReply::Snapshots(_)), "{reply:?}");
    create(&ams, 1).await;
    (world, ams, fra)
}

pub(super) async fn create(at: &Machine, id: u64) {
    create_of(at, id, "db").await;
}

/// Creates the mirror `db` of one disk, share or bucket.
pub(super) async fn create_of(at: &Machine, id: u64, member: &str) {
    let create = MirrorRequest::Create {
        id: MirrorId(id),
        name: "db".into(),
        disks: vec![member.into()],
        peer: "fra".into(),
        every_ms: 3_600_000,
    };
    let reply = at.node.admin(AdminRequest::Mirrors(create.into())).await;
    assert!(matches!(reply, AdminReply::Mirrors(_)), "{reply:?}");
}

pub(super) async fn change(at: &Machine, action: MirrorAction) {
    let seen = at.admin().show_mirror("db").await.unwrap();
    at.admin().change_mirror(&seen, action).await.unwrap();
}

/// Waits for a mirror that is `wanted`.
pub(super) async fn mirror(at: &Machine, wanted: impl Fn(&MirrorRecord) -> bool) -> MirrorRecord {
    for _ in 0..600 {
        if let Some(found) = at
            .service()
            .lookup()
            .mirrors()
            .await
            .unwrap()
            .into_iter()
            .find(&wanted)
        {
            return found;
        }
        at.node.env().sleep(Duration::from_millis(100)).await;
    }
    panic!("{:?}", at.service().lookup().mirrors().await);
}

#[tokio::test(start_paused = true)]
async fn verify_finds_a_stray_block_and_a_full_resync_removes_it() {
    let (_world, ams, fra) = paired().await;
    let open = mirror(&fra, |it| {
        it.round.iter().any(|it| it.totals.copied_bytes > 0)
    })
    .await;
    let (proxy, disk) = (fra.node.proxy().unwrap(), open.members[0].disk);
    assert!(proxy.attach("db").await.is_err());
    assert!(
        proxy
            .standby_writer((disk, "db".into()), open.run - 1)
            .await
            .is_err()
    );
    let writer = proxy
        .standby_writer((disk, "db".into()), open.run)
        .await
        .unwrap();
    writer.write(MIB, Bytes::from(vec![1; 4096])).await.unwrap();
    drop(writer);
    mirror(&ams, |it| it.safe_point().is_some()).await;
    let found = ams.admin().verify_mirror("db", |_| {}).await.unwrap();
    assert_eq!(
        found.differences,
        ["db differs between the bytes 1048576 and 1052672"]
    );

    change(&fra, MirrorAction::Resync { full: true }).await;
    mirror(&fra, |it| !it.contents.is_resyncing).await;
    let found = fra.admin().verify_mirror("db", |_| {}).await.unwrap();
    assert_eq!((found.bytes, found.differences.len()), (MIB / 2, 0));
}

#[tokio::test(start_paused = true)]
async fn a_round_that_a_promotion_has_ended_writes_nothing_afterwards() {
    let (_world, ams, fra) = paired().await;
    mirror(&ams, |it| it.safe_point().is_some()).await;
    let (source, admin) = (ams.admin().find_disk("db").await.unwrap(), fra.admin());
    let noise = (0..32_768_u32).flat_map(|it| digest(&it.to_be_bytes()).0.to_le_bytes());
    (ams.admin().write_disk(&source, MIB, noise.collect()).await).unwrap();
    change(&ams, MirrorAction::Sync).await;
    let open = mirror(&fra, |it| it.round.is_some()).await;
    let (proxy, disk) = (fra.node.proxy().unwrap(), open.members[0].disk);
    let writer = proxy.standby_writer((disk, "db".into()), open.run).await;
    let writer = writer.unwrap();

    change(&fra, MirrorAction::Promote { force: true }).await;
    mirror(&fra, MirrorRecord::is_serving).await;
    let block = |fill| Bytes::from(vec![fill; 4096]);
    writer.write(0, block(1)).await.unwrap_err();
    let promoted = admin.find_disk("db").await.unwrap();
    admin.write_disk(&promoted, 0, block(2)).await.unwrap();
    writer.write(0, block(1)).await.unwrap_err();
    let served = proxy.attach("db").await.unwrap();
    assert_eq!(served.read(0, 4096).await.unwrap(), block(2));
}

#[tokio::test(start_paused = true)]
async fn another_peer_sees_nothing_of_a_mirror() {
    let (_world, ams, _fra) = paired().await;
    let point = mirror(&ams, |it| it.newest().is_some()).await.points[0].id;
    let (service, mirror, member) = (ams.service(), MirrorId(1), 0);
    let driver = service.mirror_driver();
    let source = PointMember {
        mirror,
        point,
        member,
    };
    for request in [
        MirrorPull::Describe(mirror, point),
        MirrorPull::Changes(source, None, 0),
        MirrorPull::Read(source, vec![0..512, 512..1024]),
        MirrorPull::Digests(source, vec![0..512, 512..1024]),
    ] {
        driver.answer_pull("fra", request.clone()).await.unwrap();
        driver.answer_pull("lon", request).await.unwrap_err();
    }
    let listed = driver.answer_pull("lon", MirrorPull::List(None)).await;
    assert_eq!(listed.unwrap(), MirrorPulled::List(Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn a_mirror_waits_until_its_name_is_free_in_both_clusters() {
    let (_world, ams, fra) = paired().await;
    mirror(&ams, |it| it.safe_point().is_some()).await;
    change(&ams, MirrorAction::Delete { with_disks: false }).await;
    let prefix = from_value(json!({"prefix": "new-"})).unwrap();
    fra.admin().change_peer("ams", prefix).await.unwrap();
    create(&ams, 2).await;
    let error = |it: &MirrorRecord| it.observed.peer.clone()?.error;
    let waiting = mirror(&ams, |it| error(it).is_some()).await;
    assert!(
        error(&waiting)
            .unwrap()
            .contains("another mirror is called db")
    );

    change(&fra, MirrorAction::Delete { with_disks: true }).await;
    assert_eq!(mirror(&fra, |it| it.newest().is_some()).await.name, "db");
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_unit_is_lost_at_the_secondary_until_it_is_repaired_or_overwritten() {
    const UNIT: usize = 64 << 10;
    let (_world, ams, fra) = paired().await;
    mirror(&ams, |it| it.safe_point().is_some()).await;
    let (primary, secondary) = (ams.admin(), fra.admin());
    let spec = from_value(json!({"compression": false})).unwrap();
    let seen = primary.show_disk("db").await.unwrap();
    let disk = primary.change_disk(&seen, spec).await.unwrap().disk;
    let sync = async || {
        let before = mirror(&fra, |_| true).await.points;
        change(&ams, MirrorAction::Sync).await;
        let name = mirror(&fra, |it| it.points != before).await.points[0]
            .name
            .clone();
        secondary.find_snapshot("db", &name).await.unwrap()
    };
    let data = [vec![0xa5; UNIT], vec![1; UNIT]].concat();
    primary.write_disk(&disk, 0, data.into()).await.unwrap();
    let (path, offset) = ams.corrupt_block_of(0xa5).await;
    let point = sync().await;
    secondary.read_snapshot(&point, 0, 512).await.unwrap_err();
    // A repair at the primary is no change of the disk.
    ams.disk.rot(&path, offset, 1);
    let point = sync().await;
    let repaired = secondary.read_snapshot(&point, 0, 512).await;
    assert_eq!(repaired.unwrap(), [0xa5; 512][..]);

    primary
        .write_disk(&disk, 0, vec![0xa6; UNIT].into())
        .await
        .unwrap();
    ams.corrupt_block_of(0xa6).await;
    let point = sync().await;
    let lost = secondary.lost_ranges(&point.label()).await.unwrap();
    let lost = Vec::from_iter(lost.iter().map(|it| (it.offset, it.length)));
    assert_eq!(lost, [(0, UNIT as u64)]);
    secondary.read_snapshot(&point, 0, 512).await.unwrap_err();
    let intact = secondary.read_snapshot(&point, UNIT as u64, 512).await;
    assert_eq!(intact.unwrap(), [1; 512][..]);
    let alerts = secondary.status().await.unwrap().alerts;
    assert!(
        alerts.iter().any(|it| it.id.starts_with("data_lost")),
        "{alerts:?}"
    );
    let found = secondary.verify_mirror("db", |_| {}).await.unwrap();
    let unreadable = |place| format!("db cannot be read {place} between the bytes 0 and {UNIT}");
    assert_eq!(found.differences, ["here", "at the peer"].map(unreadable));

    primary
        .write_disk(&disk, 0, vec![2; UNIT].into())
        .await
        .unwrap();
    let point = sync().await;
    let healed = secondary.read_snapshot(&point, 0, 512).await;
    assert_eq!(healed.unwrap(), [2; 512][..]);
    ams.node.env().sleep(super::cluster::A_WHILE).await;
    let alerts = secondary.status().await.unwrap().alerts;
    assert!(
        !alerts.iter().any(|it| it.id.starts_with("data_lost")),
        "{alerts:?}"
    );
}
