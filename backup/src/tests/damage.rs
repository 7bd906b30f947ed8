//! Each kind of damage is named, is never restored, and is not built upon.

use std::fs;
use std::path::Path;

use super::{M, Rig};
use crate::BackupError;
use crate::BackupState::{Complete, Damaged};

/// Each damages the first file. The second is a good one of the same kind.
const HARMS: [fn(&Path, &Path); 5] = [
    |file, _| {
        let mut bytes = fs::read(file).unwrap();
        // In the middle of a run of one byte, deflate has other ways to say the same.
        bytes[10] ^= 0x55;
        fs::write(file, bytes).unwrap();
    },
    |file, _| fs::write(file, &fs::read(file).unwrap()[..20]).unwrap(),
    |file, _| fs::write(file, "").unwrap(),
    |file, other| fs::write(file, fs::read(other).unwrap()).unwrap(),
    |file, _| fs::remove_file(file).unwrap(),
];

#[tokio::test(start_paused = true)]
async fn a_damaged_chunk_or_page_is_reported_and_stored_again() {
    for harm in HARMS {
        let rig = Rig::new(2 * M);
        rig.write_chunks(2);
        rig.back_up().await;
        let objects = rig.objects();
        assert_eq!(objects.len(), 4);
        for (index, object) in objects.iter().enumerate() {
            harm(object, &objects[(index + 1) % 4]);
            // All backups so far share it.
            let damaged = rig.damaged().await;
            assert_eq!(damaged.len(), index + 1);
            assert_eq!(rig.states().await, vec![Damaged; index + 1]);
            let refusal = rig.restore(&damaged[0]).await.unwrap_err();
            let name = object.file_name().unwrap().to_str().unwrap();
            assert!(matches!(&refusal, BackupError::Damaged(text) if text.contains(name)));

            assert_eq!(rig.back_up().await.backup.base, None);
            assert_eq!(rig.states().await, vec![Complete; index + 2]);
        }
        assert_eq!(rig.damaged().await, [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_manifest_is_listed_and_nothing_older_is_restored_in_its_place() {
    for harm in HARMS {
        let rig = Rig::new(2 * M);
        rig.write_chunks(1);
        let first = rig.back_up().await.backup.id;
        rig.write(M, M, 5);
        let second = rig.back_up().await.backup.id;
        harm(&rig.manifest(&second), &rig.manifest(&first));
        assert_eq!(rig.states().await, [Complete, Damaged]);
        assert_eq!(rig.damaged().await, std::slice::from_ref(&second));
        for which in [&second, "db"] {
            let refusal = rig.restore(which).await.unwrap_err().to_string();
            assert!(
                refusal.contains(&format!("{second} is damaged")),
                "{refusal}"
            );
        }
        let refusal = rig.expire(1).await.unwrap_err().to_string();
        assert!(refusal.contains(&second), "{refusal}");
        assert_eq!(rig.delete(&first).await.warnings.len(), 1);
        assert!(rig.chunk(1).exists() && rig.chunk(5).exists());
        rig.delete(&second).await;
        assert_eq!((rig.states().await.len(), rig.objects().len()), (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn damage_that_was_never_verified_ends_with_a_full_backup_or_when_it_is_met() {
    let rig = Rig::new(2 * M);
    rig.write_chunks(2);
    rig.back_up().await;
    HARMS[0](&rig.chunk(1), &rig.root);
    rig.try_back_up("db", true).await.unwrap();
    assert_eq!(rig.damaged().await, [""; 0]);

    // A restore finds it.
    HARMS[0](&rig.chunk(2), &rig.root);
    rig.restore("db").await.unwrap_err();
    rig.back_up().await;

    // The next backup needs the pages of its base.
    for object in rig.objects() {
        fs::remove_file(object).unwrap();
    }
    rig.write(0, M, 3);
    assert_eq!(rig.back_up().await.backup.base, None);
}

#[tokio::test(start_paused = true)]
async fn only_a_repository_of_this_version_is_used() {
    let rig = Rig::new(M);
    let refusal = async || rig.repository.list(None).await.unwrap_err().to_string();
    assert!(refusal().await.contains("is not a backup repository"));
    rig.back_up().await;
    let marker = rig.root.join("hedgerow-backup.json");
    fs::write(&marker, r#"{"version":2,"id":""}"#).unwrap();
    assert!(refusal().await.contains("format version 2"));
    fs::remove_file(&marker).unwrap();
    assert!(refusal().await.contains("is missing"));
    rig.try_back_up("db", false).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn on_request_a_restore_skips_a_damaged_chunk_and_lists_it() {
    let rig = Rig::new(3 * M);
    rig.write_chunks(3);
    rig.back_up().await;
    HARMS[0](&rig.chunk(2), &rig.root);
    // This also marks the chunk, and so the backup.
    let refusal = rig.restore("db").await.unwrap_err().to_string();
    assert!(refusal.contains("--skip-damaged"), "{refusal}");
    let spec = hedgerow_admin::DiskSpec {
        name: "rest".into(),
        ..Default::default()
    };
    let progress = crate::Progress::default();
    let restoring = (rig.repository).restore_skipping_damage(&rig.client, "db", spec, &progress);
    let skipped = restoring.await.unwrap().skipped;
    assert!(skipped.iter().map(|it| (it.offset, it.length)).eq([(M, M)]));
    rig.cluster.state().fill("db", M..2 * M, None);
    let expected = rig.cluster.state().image("db");
    assert_eq!(rig.cluster.state().image("rest"), expected);
}

#[tokio::test(start_paused = true)]
async fn a_repository_that_has_vanished_is_neither_begun_anew_nor_taken_for_damaged() {
    let rig = Rig::new(M);
    rig.write_chunks(1);
    let id = rig.back_up().await.backup.id;
    let index = rig.repository.finished(&id).await.unwrap();
    let index = index.manifest.unwrap().pages[0];
    fs::remove_dir_all(&rig.root).unwrap();
    fs::create_dir(&rig.root).unwrap();

    // What a job meets that was under way.
    let read = rig.repository.page(&index, crate::manifest::INDEX_BYTES);
    assert!(matches!(read.await, Err(BackupError::Store(text)) if text.contains("is gone")));
    let written = rig.repository.store.put("chunks/00/0", "".into()).await;
    assert!(written.unwrap_err().to_string().contains("is gone"));

    let refusal = rig.try_back_up("db", false).await.unwrap_err().to_string();
    assert!(refusal.contains("no repository now"), "{refusal}");
    assert_eq!(fs::read_dir(&rig.root).unwrap().count(), 0);
    let warnings = rig.try_back_up("db", true).await.unwrap().warnings;
    assert!(warnings.concat().contains("another repository"));
}

#[tokio::test(start_paused = true)]
async fn a_first_backup_does_not_replace_the_repository_of_a_named_target() {
    let mut rig = Rig::new(M);
    rig.write_chunks(1);
    let target = crate::Target::new(rig.root.to_str().unwrap(), None).unwrap();
    rig.repository = crate::Repository::new(rig.repository.env.clone(), &target).expected(true);
    let refusal = rig.try_back_up("db", false).await.unwrap_err().to_string();
    assert!(refusal.contains("Mount its file system"), "{refusal}");
    assert_eq!(rig.repository.exists().await, Ok(false));
    rig.try_back_up("db", true).await.unwrap();
}
