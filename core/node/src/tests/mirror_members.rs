//! Members that are added to and removed from a mirror between two whole nodes.

use hedgerow_admin::{AdminError, ErrorCode, Mirror, MirrorGoal};
use hedgerow_protocol::{MirrorAction, MirrorRecord, MirrorState, digest};
use serde_json::json;

use super::bucket_management::{code, form};
use super::cluster::{Cluster, Machine};
use super::guards::{MIB, set};
use super::mirrors::{change, mirror};
use super::peers::{add, invite, two};

/// What [`write`] writes. The link takes 8 s for it.
const NOISE_BYTES: u64 = MIB / 2;

fn noise(seed: u8) -> Vec<u8> {
    let block = |at: u32| {
        digest(&[&at.to_le_bytes()[..], &[seed]].concat())
            .0
            .to_le_bytes()
    };
    (0..32_768).flat_map(block).collect()
}

pub(super) async fn write(at: &Machine, name: &str, seed: u8) {
    let (admin, data) = (at.admin(), noise(seed).into());
    let disk = admin.find_disk(name).await.unwrap();
    admin.write_disk(&disk, 0, data).await.unwrap();
}

pub(super) async fn holds(at: &Machine, name: &str, seed: u8) -> bool {
    let proxy = at.node.proxy().unwrap();
    let disk = proxy.attach(name).await.unwrap();
    let data = disk.read(0, NOISE_BYTES).await.unwrap();
    proxy.detach(&disk).await.unwrap();
    data == noise(seed)
}

/// `ams` has the disks `db`, `log` and `new`.
pub(super) async fn unmirrored() -> (Cluster, Machine, Machine) {
    let (world, ams, fra) = two(Cluster::large()).await;
    let token = invite(&ams, "fra", None).await;
    add(&fra, &token, None).await.unwrap();
    for (at, peer) in [(&ams, "fra"), (&fra, "ams")] {
        let edit = form(json!({"class": "bronze", "bandwidth": 64 << 10}));
        at.admin().change_peer(peer, edit).await.unwrap();
    }
    for name in ["db", "log", "new"] {
        let spec = form(json!({"name": name, "size_bytes": 2 * MIB, "class": "bronze"}));
        ams.admin().provision_disk(spec, None).await.unwrap();
        write(&ams, name, 1).await;
    }
    (world, ams, fra)
}

/// As [`unmirrored`], but `ams` has mirrored `db` and `log` as `db`.
pub(super) async fn paired() -> (Cluster, Machine, Machine) {
    let (world, ams, fra) = unmirrored().await;
    let spec = form(json!({"disks": ["db", "log"], "peer": "fra", "every_seconds": 3600}));
    ams.admin().create_mirror(spec, None).await.unwrap();
    mirror(&ams, |it| it.safe_point().is_some()).await;
    (world, ams, fra)
}

async fn join(at: &Machine, name: &str) -> Result<Mirror, AdminError> {
    let seen = at.admin().show_mirror("db").await?;
    at.admin().add_to_mirror(&seen, vec![name.into()]).await
}

pub(super) async fn leave(at: &Machine, name: &str) -> Result<Mirror, AdminError> {
    let seen = at.admin().show_mirror("db").await?;
    (at.admin().remove_from_mirror(&seen, vec![name.into()])).await
}

pub(super) async fn await_members(primary: &Machine) -> Mirror {
    let (admin, goal) = (primary.admin(), MirrorGoal::MembersCopied);
    mirror(primary, |it| {
        it.is_complete() && (it.safe_point()).is_some_and(|point| !it.has_changed_since(point))
    })
    .await;
    let seen = admin.show_mirror("db").await.unwrap();
    let copied = admin.await_mirror(seen, goal, |_| {}).await.unwrap();
    let found = admin.verify_mirror("db", |_| {}).await.unwrap();
    assert_eq!(found.differences, [""; 0]);
    assert_eq!(found.bytes, copied.disks.len() as u64 * NOISE_BYTES);
    copied
}

fn is_copying(record: &MirrorRecord) -> bool {
    (record.round.iter()).any(|round| round.totals.copied_bytes > 0)
}

async fn await_error(at: &Machine, part: &str) {
    mirror(at, |it| {
        it.summary().error.is_some_and(|text| text.contains(part))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn only_an_added_disk_is_copied_and_a_removed_one_stays_in_both_clusters() {
    let (_world, ams, fra) = paired().await;
    assert_eq!(code(join(&fra, "db").await), ErrorCode::Invalid);
    assert_eq!(code(leave(&ams, "typo").await), ErrorCode::NotFound);
    assert_eq!(leave(&ams, "new").await.unwrap().disks, ["db", "log"]);
    let added = join(&ams, "new").await.unwrap();
    assert_eq!(
        (added.state, &added.uncopied_disks[..]),
        ("full-copy", &["new".to_owned()][..])
    );
    let copied = await_members(&ams).await;
    assert_eq!(copied.last_round.unwrap().copied_bytes, NOISE_BYTES);
    assert_eq!(join(&ams, "new").await.unwrap().state, "mirroring");

    let disk = ams.admin().find_disk("db").await.unwrap();
    let refusal = ams.admin().delete_disk(&disk).await.unwrap_err().message;
    assert!(
        refusal.contains("`hedgerow mirror remove db db`"),
        "{refusal}"
    );
    leave(&ams, "db").await.unwrap();
    ams.admin().delete_disk(&disk).await.unwrap();
    let copied = await_members(&ams).await;
    assert_eq!(copied.last_round.unwrap().copied_bytes, 0);
    assert!(holds(&fra, "db", 1).await);

    write(&ams, "new", 2).await;
    change(&ams, MirrorAction::Demote).await;
    mirror(&fra, |it| it.state() == MirrorState::ReadyToPromote).await;
    change(&fra, MirrorAction::Promote { force: false }).await;
    mirror(&fra, |it| {
        it.is_serving() && it.state() == MirrorState::Mirroring
    })
    .await;
    assert!(holds(&fra, "new", 2).await && holds(&fra, "log", 1).await);
    leave(&fra, "log").await.unwrap();
    assert_eq!(code(leave(&fra, "new").await), ErrorCode::Invalid);
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_is_removed_during_its_round_is_left_at_the_finished_point() {
    let (world, ams, fra) = paired().await;
    write(&ams, "db", 2).await;
    change(&ams, MirrorAction::Sync).await;
    mirror(&fra, is_copying).await;
    leave(&ams, "db").await.unwrap();
    await_members(&ams).await;
    world.env.sleep(super::cluster::A_WHILE).await;
    assert!(holds(&fra, "db", 1).await);
}

#[tokio::test(start_paused = true)]
async fn a_disk_is_not_added_again_while_its_old_copy_is_in_the_way() {
    let (_world, ams, fra) = paired().await;
    leave(&ams, "log").await.unwrap();
    await_members(&ams).await;
    let refusal = join(&ams, "log").await.unwrap_err().message;
    assert!(
        refusal.contains("At fra, delete or rename log"),
        "{refusal}"
    );
    assert_eq!(ams.admin().show_mirror("db").await.unwrap().disks, ["db"]);
    let old = fra.admin().show_disk("log").await.unwrap();
    fra.admin().rename_disk(&old, "old").await.unwrap();
    join(&ams, "log").await.unwrap();
    assert_eq!(await_members(&ams).await.disks, ["db", "log"]);
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_is_added_again_at_once_waits_for_its_old_copy_to_be_deleted() {
    let (_world, ams, fra) = paired().await;
    write(&ams, "log", 2).await;
    leave(&ams, "log").await.unwrap();
    join(&ams, "log").await.unwrap();
    await_error(&fra, "delete or rename").await;
    assert!(holds(&fra, "log", 1).await);
    let old = fra.admin().find_disk("log").await.unwrap();
    fra.admin().delete_disk(&old).await.unwrap();
    await_members(&ams).await;
}

#[tokio::test(start_paused = true)]
async fn an_unfinished_first_copy_is_deleted_by_a_removal_even_if_it_is_protected() {
    let (_world, ams, fra) = paired().await;
    set(&ams.admin(), "new", json!({"protected": true})).await;
    join(&ams, "new").await.unwrap();
    mirror(&fra, is_copying).await;
    leave(&ams, "db").await.unwrap();
    let refusal = leave(&ams, "log").await.unwrap_err().message;
    assert!(refusal.contains("wait until it has new"), "{refusal}");
    leave(&ams, "new").await.unwrap();
    assert_eq!(await_members(&ams).await.disks, ["log"]);
    assert_eq!(
        code(fra.admin().find_disk("new").await),
        ErrorCode::NotFound
    );
}

/// `fra` is promoted by force while it copies `new`.
async fn split_during_an_addition() -> (Cluster, Machine, Machine) {
    let (world, ams, fra) = paired().await;
    join(&ams, "new").await.unwrap();
    mirror(&fra, is_copying).await;
    let (admin, force) = (fra.admin(), MirrorAction::Promote { force: true });
    assert_eq!(
        admin
            .drill_mirror("db", "-drill")
            .await
            .unwrap()
            .disks
            .len(),
        2
    );
    let seen = admin.show_mirror("db").await.unwrap();
    let promoted = admin.change_mirror(&seen, force).await.unwrap();
    assert!(promoted.warnings[0].starts_with("new had no finished copy"));
    mirror(&fra, MirrorRecord::is_serving).await;
    assert_eq!(code(admin.find_disk("new").await), ErrorCode::NotFound);
    (world, ams, fra)
}

pub(super) async fn follow_peer(loser: &Machine) {
    change(loser, MirrorAction::Demote).await;
    mirror(loser, |it| {
        it.role == hedgerow_protocol::MirrorRole::Demoted(it.newest())
    })
    .await;
    change(loser, MirrorAction::Resync { full: false }).await;
}

async fn resync(loser: &Machine) {
    follow_peer(loser).await;
    mirror(loser, |it| !it.contents.is_resyncing).await;
}

#[tokio::test(start_paused = true)]
async fn a_resync_releases_a_disk_that_only_this_cluster_has_added() {
    let (_world, ams, fra) = split_during_an_addition().await;
    resync(&ams).await;
    assert_eq!(await_members(&fra).await.disks, ["db", "log"]);
    assert!(holds(&ams, "new", 1).await);
}

#[tokio::test(start_paused = true)]
async fn a_resync_copies_a_disk_that_only_the_peer_has_added() {
    let (_world, ams, fra) = split_during_an_addition().await;
    resync(&fra).await;
    assert_eq!(await_members(&ams).await.disks, ["db", "log", "new"]);
}

#[tokio::test(start_paused = true)]
async fn the_primary_names_a_disk_that_the_resynced_cluster_had_removed() {
    let (_world, ams, fra) = paired().await;
    change(&fra, MirrorAction::Promote { force: true }).await;
    leave(&ams, "log").await.unwrap();
    write(&ams, "log", 2).await;
    follow_peer(&ams).await;
    await_error(&ams, "delete or rename").await;
    mirror(&fra, |it| it.state() == MirrorState::Incomplete).await;
    let shown = fra.admin().show_mirror("db").await.unwrap();
    assert_eq!(shown.uncopied_disks, ["log"]);
    assert!(holds(&ams, "log", 2).await);
}
