//! Members that a secondary cannot copy, and leaves out so that the others go on.

use hedgerow_admin::{ErrorCode, MirrorGoal};
use hedgerow_protocol::{MirrorAction, MirrorRecord, MirrorState};
use serde_json::json;

use super::bucket_management::{code, form};
use super::cluster::{Cluster, Machine};
use super::guards::MIB;
use super::mirror_members::{await_members, follow_peer, holds, leave, unmirrored, write};
use super::mirrors::{change, mirror};

async fn rename(at: &Machine, name: &str, new_name: &str) {
    let seen = at.admin().show_disk(name).await.unwrap();
    at.admin().rename_disk(&seen, new_name).await.unwrap();
}

/// `ams` mirrors `db`, `log` and `new`. `fra` has its own disk `log`, and has copied the others.
async fn without_log() -> (Cluster, Machine, Machine) {
    let (world, ams, fra) = with_a_taken_name().await;
    mirror(&ams, |it| it.state() == MirrorState::Incomplete).await;
    (world, ams, fra)
}

/// As [`without_log`], before anything is copied.
async fn with_a_taken_name() -> (Cluster, Machine, Machine) {
    let (world, ams, fra) = unmirrored().await;
    let spec = form(json!({"name": "log", "size_bytes": 2 * MIB, "class": "bronze"}));
    fra.admin().provision_disk(spec, None).await.unwrap();
    let spec = form(json!({"disks": ["db", "log", "new"], "peer": "fra", "every_seconds": 3600}));
    ams.admin().create_mirror(spec, None).await.unwrap();
    mirror(&ams, |it| it.is_accepted).await;
    (world, ams, fra)
}

#[tokio::test(start_paused = true)]
async fn both_clusters_report_a_left_out_disk_until_it_is_copied_into_the_same_point() {
    let (_world, ams, fra) = without_log().await;
    for at in [&ams, &fra] {
        let admin = at.admin();
        let shown = admin.show_mirror("db").await.unwrap();
        assert_eq!((shown.state, shown.failing), ("incomplete", true));
        assert_eq!(shown.left_out_disks, ["log"]);
        let error = shown.error.unwrap();
        assert!(error.contains("log is left out: "), "{error}");
        assert!(error.contains("delete or rename"), "{error}");
        let alerts = admin.status().await.unwrap().alerts;
        assert!(alerts.iter().any(|it| it.id == "mirror_unprotected:db"));
        let found = admin.verify_mirror("db", |_| {}).await.unwrap();
        assert_eq!(found.differences, ["log is left out of the copy"]);
    }
    let (admin, goal) = (ams.admin(), MirrorGoal::MembersCopied);
    let seen = admin.show_mirror("db").await.unwrap();
    let waited = admin.await_mirror(seen, goal, |_| {}).await;
    assert_eq!(code(waited), ErrorCode::Unavailable);
    leave(&ams, "new").await.unwrap();
    assert_eq!(code(leave(&ams, "db").await), ErrorCode::Invalid);

    let is_released =
        |it: &MirrorRecord| (it.safe_point()).is_some_and(|point| !it.has_changed_since(point));
    let point = mirror(&ams, is_released).await.newest();
    write(&ams, "log", 2).await;
    rename(&fra, "log", "own").await;
    let copied = await_members(&ams).await;
    assert_eq!((copied.state, copied.failing), ("mirroring", false));
    assert_eq!(mirror(&fra, |_| true).await.newest(), point);
    change(&fra, MirrorAction::Promote { force: true }).await;
    mirror(&fra, MirrorRecord::is_serving).await;
    assert!(holds(&fra, "log", 1).await && holds(&fra, "db", 1).await);
}

#[tokio::test(start_paused = true)]
async fn the_other_disks_are_copied_and_a_forced_promotion_names_what_it_lacks() {
    let (_world, ams, fra) = without_log().await;
    write(&ams, "new", 2).await;
    change(&ams, MirrorAction::Sync).await;
    mirror(&ams, |it| it.safe_point().map(|it| it.id) == it.newest()).await;
    let (admin, force) = (fra.admin(), MirrorAction::Promote { force: true });
    let seen = admin.show_mirror("db").await.unwrap();
    let promoted = admin.change_mirror(&seen, force).await.unwrap();
    assert!(promoted.warnings[0].starts_with("log was left out"));
    assert_eq!(promoted.disks, ["db", "new"]);
    mirror(&fra, MirrorRecord::is_serving).await;
    assert!(holds(&fra, "new", 2).await);
}

#[tokio::test(start_paused = true)]
async fn a_planned_failover_waits_for_a_left_out_disk() {
    let (_world, ams, fra) = with_a_taken_name().await;
    write(&ams, "log", 2).await;
    change(&ams, MirrorAction::Demote).await;
    let demoted = mirror(&ams, |it| {
        let safe = it.safe_point().map(|it| it.id);
        safe.is_some() && it.role == hedgerow_protocol::MirrorRole::Demoted(safe)
    });
    assert_eq!(demoted.await.state(), MirrorState::Demoting);
    let (admin, promote) = (fra.admin(), MirrorAction::Promote { force: false });
    let seen = admin.show_mirror("db").await.unwrap();
    let refusal = admin.change_mirror(&seen, promote).await.unwrap_err();
    assert!(refusal.message.contains("no copy of log"), "{refusal:?}");

    rename(&fra, "log", "own").await;
    mirror(&fra, |it| it.state() == MirrorState::ReadyToPromote).await;
    change(&fra, promote).await;
    mirror(&fra, MirrorRecord::is_serving).await;
    assert!(holds(&fra, "log", 2).await);
}

#[tokio::test(start_paused = true)]
async fn a_left_out_disk_that_the_primary_removes_is_no_longer_reported() {
    let (_world, ams, fra) = without_log().await;
    leave(&ams, "log").await.unwrap();
    assert_eq!(await_members(&ams).await.disks, ["db", "new"]);
    let shown = fra.admin().show_mirror("db").await.unwrap();
    assert_eq!((shown.state, shown.error), ("mirroring", None));
}

#[tokio::test(start_paused = true)]
async fn a_resync_copies_a_disk_again_once_its_former_standby_is_renamed() {
    let (_world, ams, fra) = super::mirror_members::paired().await;
    change(&fra, MirrorAction::Promote { force: true }).await;
    mirror(&fra, MirrorRecord::is_serving).await;
    leave(&fra, "log").await.unwrap();
    write(&fra, "log", 2).await;
    follow_peer(&fra).await;
    let resynced = mirror(&fra, |it| !it.contents.is_resyncing).await;
    assert_eq!(resynced.left_out_names(), ["log"]);

    rename(&fra, "log", "log-of-fra").await;
    mirror(&fra, MirrorRecord::is_complete).await;
    assert_eq!(await_members(&ams).await.disks, ["db", "log"]);
    assert!(holds(&fra, "log-of-fra", 2).await);
}

#[tokio::test(start_paused = true)]
async fn a_left_out_disk_is_named_by_itself_by_a_drill_and_by_a_refused_demotion() {
    let (_world, ams, fra) = without_log().await;
    let admin = ams.admin();
    let copied = admin.show_disk("db").await.unwrap().mirror.unwrap();
    assert_eq!(copied.no_copy, None);
    let left_out = admin.show_disk("log").await.unwrap().mirror.unwrap();
    assert!(left_out.no_copy.unwrap().contains("delete or rename"));
    let drill = fra.admin().drill_mirror("db", "-drill").await.unwrap();
    assert_eq!(drill.left_out_disks, ["log"]);

    let seen = admin.show_mirror("db").await.unwrap();
    let demoted = admin.change_mirror(&seen, MirrorAction::Demote).await;
    let refusal = demoted.unwrap_err().message;
    assert!(refusal.contains("mirror remove db log`"), "{refusal}");
    assert!(admin.show_mirror("db").await.unwrap().serving);
}

#[tokio::test(start_paused = true)]
async fn a_resync_keeps_the_data_of_a_disk_that_the_peer_left_out_or_removed() {
    let (_world, ams, fra) = without_log().await;
    change(&fra, MirrorAction::Promote { force: true }).await;
    mirror(&fra, MirrorRecord::is_serving).await;
    leave(&fra, "new").await.unwrap();
    write(&ams, "log", 2).await;
    write(&ams, "new", 2).await;
    change(&ams, MirrorAction::Demote).await;
    mirror(&ams, |it| {
        it.role == hedgerow_protocol::MirrorRole::Demoted(it.newest())
    })
    .await;
    let (admin, resync) = (ams.admin(), MirrorAction::Resync { full: false });
    let seen = admin.show_mirror("db").await.unwrap();
    let resynced = admin.change_mirror(&seen, resync).await.unwrap();
    assert_eq!(resynced.disks, ["db"]);
    assert!(resynced.warnings[0].starts_with("log has left mirror db"));
    assert!(resynced.warnings[1].starts_with("new has left mirror db"));
    mirror(&ams, |it| !it.contents.is_resyncing).await;
    assert!(holds(&ams, "log", 2).await && holds(&ams, "new", 2).await);
}
