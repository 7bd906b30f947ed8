//! Backups of a disk with data that is corrupt in the cluster.

use hedgerow_admin::DiskSpec;
use hedgerow_protocol::DamagedBytes;

use super::{BLOCK, M, Rig};
use crate::BackupState::{Complete, Damaged};
use crate::manifest::Manifest;
use crate::{BackupOptions, CreatedBackup, NewBackup, Progress};

/// The first backup has been made. Then the second chunk was rewritten, and its first block rotted.
async fn damaged() -> (Rig, CreatedBackup) {
    let rig = Rig::new(4 * M);
    rig.write_chunks(3);
    let first = rig.back_up().await;
    rig.write(M, M, 9);
    rig.cluster.state().corrupt = vec![DamagedBytes {
        offset: M,
        length: BLOCK,
        is_lost: false,
    }];
    (rig, first)
}

#[tokio::test(start_paused = true)]
async fn skipping_costs_only_the_corrupt_unit_and_the_next_backup_reads_it_again() {
    let (rig, first) = damaged().await;
    let new = NewBackup {
        disk: "db".into(),
        ..NewBackup::default()
    };
    let options = BackupOptions {
        skip_lost: true,
        ..BackupOptions::default()
    };
    let progress = Progress::default();
    let skipping = rig
        .repository
        .create_with(&rig.client, &new, options, &progress);
    let made = skipping.await.unwrap();
    assert_eq!((made.backup.lost_bytes, made.warnings.len()), (BLOCK, 1));
    let mut expected = rig.cluster.state().image("db");
    expected.1.remove(&M);
    for which in [made.backup.id.as_str(), "db"] {
        let refusal = rig.restore(which).await.unwrap_err().to_string();
        assert!(refusal.contains("zeros for up to 64 KiB"), "{refusal}");
    }
    let spec = DiskSpec {
        name: "salvaged".into(),
        ..DiskSpec::default()
    };
    let restoring = (rig.repository).restore_skipping_damage(&rig.client, "db", spec, &progress);
    restoring.await.unwrap();
    assert_eq!(rig.cluster.state().image("salvaged"), expected);
    let verified = rig.repository.verify(None, &progress).await.unwrap();
    let verdict = verified.verdict().unwrap_err().to_string();
    let id = &made.backup.id;
    assert_eq!(verdict, format!("1 of 2 backups are damaged: {id}"));
    assert_eq!(rig.states().await, [Complete, Damaged]);
    let again = format!("db@{}", made.backup.snapshot.as_ref().unwrap());
    rig.try_back_up(&again, false).await.unwrap_err();

    let removal = rig.expire(1).await.unwrap();
    assert_eq!((removal.deleted.len(), removal.warnings.len()), (0, 1));

    // A repair shows in no diff.
    rig.cluster.state().corrupt.clear();
    assert_eq!(rig.back_up().await.backup.base, Some(first.backup.id));
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_failed_at_corrupt_data_is_not_resumed_from_that_snapshot() {
    let (rig, _) = damaged().await;
    let newest = || rig.cluster.state().snapshots.last().unwrap().0.id;
    rig.try_back_up("db", false).await.unwrap_err();
    let failed = newest();
    let error = rig.try_back_up("db", false).await.unwrap_err();
    assert!(error.to_string().contains("no intact copy"), "{error}");
    assert_ne!(newest(), failed, "the disk may have been overwritten since");
    assert_eq!(rig.cluster.state().snapshots.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_an_earlier_release_made_of_an_unfinished_import_is_damaged() {
    let rig = Rig::new(M);
    let id = rig.back_up().await.backup.id;
    let mut manifest = Manifest::decode(&std::fs::read(rig.manifest(&id)).unwrap(), &id).unwrap();
    manifest.disk.description = "INCOMPLETE: its import is running or was interrupted".into();
    std::fs::write(rig.manifest(&id), manifest.encode()).unwrap();
    let refusal = rig.restore(&id).await.unwrap_err().to_string();
    assert!(refusal.contains("an unfinished import"), "{refusal}");
    assert_eq!(rig.states().await, [Damaged]);
}
