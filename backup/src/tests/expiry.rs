//! Expiry frees what no remaining backup needs, and keeps a good one.

use super::{M, Rig};
use crate::BackupState::{Complete, Damaged};

/// Three backups that share the chunk of 1s. Their second chunks have 10, 11 and 12.
async fn three_backups() -> (Rig, Vec<String>) {
    let (rig, mut ids) = (Rig::new(2 * M), Vec::new());
    rig.write_chunks(1);
    for value in 10..13 {
        rig.write(M, M, value);
        ids.push(rig.back_up().await.backup.id);
    }
    (rig, ids)
}

#[tokio::test(start_paused = true)]
async fn expiry_removes_exactly_what_the_kept_backups_do_not_need() {
    let (rig, ids) = three_backups().await;
    // The only backup of another disk of the same name.
    rig.cluster.state().create("db", M);
    rig.write(0, M, 10);
    rig.back_up().await;
    let (stranger, temporary) = (
        rig.chunk(1).with_extension("txt"),
        rig.chunk(1).with_extension("1.tmp"),
    );
    std::fs::write(&stranger, "").unwrap();
    std::fs::write(&temporary, "").unwrap();

    let removal = rig.expire(1).await.unwrap();
    assert_eq!(removal.deleted, ids[..2]);
    assert!(removal.freed_bytes > 0);
    let exists = [1, 10, 11, 12].map(|value| rig.chunk(value).exists());
    assert_eq!(exists, [true, true, false, true]);
    assert!(stranger.exists() && !temporary.exists());
    // Three chunks, two pages of each backup, and the stranger.
    assert_eq!(rig.objects().len(), 8);
    assert_eq!(rig.damaged().await, [""; 0]);
    assert_eq!(rig.expire(1).await.unwrap().deleted, [""; 0]);
    rig.expire(0).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn the_last_good_backup_is_kept_although_nobody_has_verified_the_newer_one() {
    let (rig, ids) = three_backups().await;
    std::fs::write(rig.chunk(12), "rot").unwrap();
    let removal = rig.expire(1).await.unwrap();
    assert_eq!(removal.deleted, ids[..1]);
    assert!(removal.warnings[0].contains(&ids[2]));
    assert_eq!(rig.states().await, [Complete, Damaged]);
    rig.restore(&ids[1]).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn nothing_is_collected_while_a_page_is_unreadable() {
    let (rig, ids) = three_backups().await;
    let manifest = rig.repository.finished(&ids[2]).await.unwrap().manifest;
    let page = rig.root.join(manifest.unwrap().pages[0].sha256.key());
    let contents = std::fs::read(&page).unwrap();
    std::fs::remove_file(&page).unwrap();
    let refusal = rig.expire(3).await.unwrap_err().to_string();
    assert!(refusal.contains(&ids[2]), "{refusal}");
    std::fs::write(&page, contents).unwrap();
    assert_eq!(rig.damaged().await, [""; 0]);
    assert_eq!(rig.states().await, [Complete; 3]);
}

#[tokio::test(start_paused = true)]
async fn the_newest_backup_is_kept_although_its_cluster_hands_out_ids_again() {
    let rig = Rig::new(M);
    rig.write_chunks(1);
    rig.cluster.state().last_id = 900;
    rig.back_up().await;
    {
        let mut state = rig.cluster.state();
        state.snapshots.clear();
        (state.last_id, state.clock_ms) = (500, 86_400_000);
    }
    rig.try_back_up("db", false).await.unwrap();
    assert_eq!(rig.expire(1).await.unwrap().deleted, [""; 0]);
    let refusal = rig.restore("db").await.unwrap_err().to_string();
    assert!(refusal.contains("name one by its id"), "{refusal}");
}
