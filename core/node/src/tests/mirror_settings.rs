//! The settings that a mirror carries or names, and the guards of its disks.

use hedgerow_admin::{AdminError, ErrorCode, Mirror};
use hedgerow_protocol::{MemberSettings, MirrorAction, MirrorRecord, MirrorState, RecordTable};
use serde_json::{Value, json};

use super::bucket_management::{code, form};
use super::cluster::{Cluster, Machine};
use super::guards::{MIB, rdm, resize, set, snapshot};
use super::mirrors::{change, mirror};
use super::peers::{add, invite, two};

/// `ams` mirrors `db`, which has 4 MiB and these settings. Also returns the creation's warnings.
async fn paired(mut spec: Value) -> (Cluster, Machine, Machine, Vec<String>) {
    let (world, ams, fra) = two(Cluster::large()).await;
    let token = invite(&ams, "fra", None).await;
    add(&fra, &token, None).await.unwrap();
    let edit = form(json!({"class": "bronze"}));
    fra.admin().change_peer("ams", edit).await.unwrap();
    (spec["name"], spec["class"]) = (json!("db"), json!("bronze"));
    spec["size_bytes"] = json!(4 * MIB);
    ams.admin().provision_disk(form(spec), None).await.unwrap();
    let spec = form(json!({"disks": ["db"], "peer": "fra", "every_seconds": 3600}));
    let created = ams.admin().create_mirror(spec, None).await.unwrap();
    mirror(&ams, |it| it.safe_point().is_some()).await;
    (world, ams, fra, created.warnings)
}

async fn request(at: &Machine, action: MirrorAction) -> Result<Mirror, AdminError> {
    let seen = at.admin().show_mirror("db").await?;
    at.admin().change_mirror(&seen, action).await
}

async fn await_copy(primary: &Machine) {
    mirror(primary, |it| it.safe_point() == it.points.last()).await;
}

async fn sync(primary: &Machine) {
    change(primary, MirrorAction::Sync).await;
    await_copy(primary).await;
}

/// Takes a point, and returns why the secondary does not copy it.
async fn stopped_sync(primary: &Machine) -> String {
    let error = |it: &MirrorRecord| it.observed.peer.clone()?.error;
    mirror(primary, |it| error(it).is_none()).await;
    change(primary, MirrorAction::Sync).await;
    error(&mirror(primary, |it| error(it).is_some()).await).unwrap()
}

/// Returns the promotion's warnings.
async fn fail_over(from: &Machine, to: &Machine) -> Vec<String> {
    change(from, MirrorAction::Demote).await;
    mirror(to, |it| it.state() == MirrorState::ReadyToPromote).await;
    let promoted = request(to, MirrorAction::Promote { force: false }).await;
    mirror(to, |it| {
        it.is_serving() && it.state() == MirrorState::Mirroring
    })
    .await;
    promoted.unwrap().warnings
}

/// The size of `db` in MiB, and whether it is protected.
async fn state(at: &Machine) -> (u64, bool) {
    let shown = at.admin().show_disk("db").await.unwrap();
    (shown.disk.size_bytes / MIB, shown.protected)
}

#[tokio::test(start_paused = true)]
async fn settings_follow_the_primary_through_a_failover_and_the_others_are_named() {
    let spec = json!({"description": "mail\n\"ü\"", "protected": true, "csv": true,
        "space_threshold_percent": 80, "qos": {"max_iops": 5000},
        "access": {"ip_ranges": ["10.0.0.0/24"]}});
    let (_world, ams, fra, warnings) = paired(spec).await;
    let left = "--allow-ip 10.0.0.0/24, --max-iops 5000";
    assert!(warnings[0].ends_with(left), "{warnings:?}");
    let carried = async |at: &Machine| {
        let it = at.admin().show_disk("db").await.unwrap();
        json!([
            it.disk.description,
            it.protected,
            it.csv,
            it.space_threshold_percent
        ])
    };
    assert_eq!(carried(&fra).await, json!(["mail\n\"ü\"", true, true, 80]));

    let expected = format!("db does not have these settings that it has at ams: {left}");
    assert_eq!(fail_over(&ams, &fra).await, [expected]);
    let refused = resize(&fra.admin(), "db", 1).await;
    assert_eq!(code(refused), ErrorCode::Protected);

    let reset = json!({"description": "", "protected": false, "space_threshold_percent": null});
    set(&fra.admin(), "db", reset).await;
    resize(&fra.admin(), "db", 1).await.unwrap();
    sync(&fra).await;
    assert_eq!(carried(&ams).await, json!(["", false, true, null]));
    assert_eq!(state(&ams).await, (1, false));
}

#[tokio::test(start_paused = true)]
async fn a_round_does_not_shrink_a_standby_that_its_operator_has_guarded() {
    let (_world, ams, fra, _) = paired(json!({})).await;
    let (primary, secondary) = (ams.admin(), fra.admin());
    set(&secondary, "db", json!({"protected": true})).await;
    set(&secondary, "db", rdm()).await;
    sync(&ams).await;
    resize(&primary, "db", 2).await.unwrap();
    let error = stopped_sync(&ams).await;
    let remedy = "`hedgerow disk set db --protect false --rdm false`";
    assert!(error.contains(remedy), "{error}");
    assert_eq!(state(&fra).await, (4, true));

    assert_eq!(snapshot(&secondary, "db", "kept").await.size_bytes, 4 * MIB);
    set(&secondary, "db", json!({"protected": false, "rdm": false})).await;
    await_copy(&ams).await;
    assert_eq!(state(&fra).await, (2, false));
}

#[tokio::test(start_paused = true)]
async fn a_protection_that_is_lifted_for_one_shrink_comes_back_after_it() {
    // A share's size is not that of its record.
    for spec in [json!({}), json!({"type": "nfs"})] {
        let (_world, ams, fra, _) = paired(spec).await;
        let primary = ams.admin();
        let shrink_and_protect = async |mib| {
            set(&primary, "db", json!({"protected": false})).await;
            resize(&primary, "db", mib).await.unwrap();
            set(&primary, "db", json!({"protected": true})).await;
        };
        shrink_and_protect(3).await;
        sync(&ams).await;
        assert_eq!(state(&fra).await, (3, true));

        shrink_and_protect(2).await;
        let error = stopped_sync(&ams).await;
        let remedy = "`hedgerow disk set db --protect false`";
        assert!(error.contains(remedy), "{error}");
        set(&fra.admin(), "db", json!({"protected": false})).await;
        await_copy(&ams).await;
        assert_eq!(state(&fra).await, (2, true));
    }
}

#[tokio::test(start_paused = true)]
async fn a_resync_does_not_shrink_a_protected_disk() {
    let (_world, ams, fra, _) = paired(json!({"protected": true})).await;
    resize(&ams.admin(), "db", 8).await.unwrap();
    change(&fra, MirrorAction::Promote { force: true }).await;
    mirror(&fra, MirrorRecord::is_serving).await;
    change(&ams, MirrorAction::Demote).await;
    mirror(&ams, |it| it.points.len() == 2).await;
    let resync = MirrorAction::Resync { full: false };
    assert_eq!(code(request(&ams, resync).await), ErrorCode::Protected);
    assert_eq!(state(&ams).await, (8, true));

    set(&ams.admin(), "db", json!({"protected": false})).await;
    change(&ams, resync).await;
    mirror(&ams, |it| !it.contents.is_resyncing).await;
    assert_eq!(state(&ams).await, (4, true));
}

#[tokio::test(start_paused = true)]
async fn deleting_standbys_is_refused_for_protection_and_for_holds() {
    let (_world, _ams, fra, _) = paired(json!({"protected": true})).await;
    let (admin, delete) = (fra.admin(), MirrorAction::Delete { with_disks: true });
    assert_eq!(code(request(&fra, delete).await), ErrorCode::Protected);
    let held = snapshot(&admin, "db", "evidence").await;
    admin.set_hold(&held, "audit", true).await.unwrap();
    let seen = admin.show_mirror("db").await.unwrap();
    let warning = "deleting db also deletes its snapshot evidence, held by audit";
    assert_eq!(admin.mirror_deletion_warnings(&seen).await, [warning]);

    let service = fra.service();
    let records = || {
        service
            .cluster()
            .records::<MemberSettings>(RecordTable::MEMBER_SETTINGS, b"")
    };
    assert_eq!(records().await.unwrap().len(), 1);
    set(&admin, "db", json!({"protected": false})).await;
    assert_eq!(code(request(&fra, delete).await), ErrorCode::Held);
    admin.set_hold(&held, "audit", false).await.unwrap();
    change(&fra, delete).await;
    assert_eq!(admin.list_trash().await.unwrap()[0].name, "db");
    assert!(records().await.unwrap().is_empty());
}
