//! Backups of encrypted disks.

use hedgerow_protocol::Encryption;

use super::{BLOCK, M, Rig};
use crate::manifest::Manifest;
use crate::{BackupError, Progress};

fn encrypted(size_bytes: u64) -> Rig {
    let rig = Rig::new(size_bytes);
    let mut state = rig.cluster.state();
    state.disk("db").unwrap().record.policy.encryption = Encryption::Aes256Gcm;
    state.master_keys = vec![1];
    drop(state);
    rig
}

#[tokio::test(start_paused = true)]
async fn backups_share_chunks_across_a_rotation_and_each_needs_its_master_key() {
    let rig = encrypted(8 * M);
    rig.write_chunks(3);
    rig.write(4 * M, M, 1);
    let first = rig.back_up().await.backup;
    // Three different chunks and two pages, and none under the hash of its plaintext.
    assert_eq!((rig.objects().len(), rig.chunk(1).exists()), (5, false));

    rig.cluster.state().master_keys.push(2);
    rig.write(0, BLOCK, 9);
    let second = rig.back_up().await;
    assert_eq!((second.read_bytes, rig.objects().len()), (M, 8));
    assert_eq!(second.backup.master_key.as_deref(), Some("2"));

    rig.cluster.state().master_keys = vec![2];
    let refusal = rig.restore(&first.id).await.unwrap_err().to_string();
    assert!(refusal.contains("needs the master key \"1\""), "{refusal}");
    let progress = Progress::default();
    let check = |id| rig.repository.verify_keys(&rig.client, id, &progress);
    assert!(check(None).await.is_err() && check(Some(&second.backup.id)).await.is_ok());

    rig.cluster.state().master_keys.clear();
    assert_eq!(rig.damaged().await, [""; 0]);
    assert_eq!(rig.expire(1).await.unwrap().deleted, [first.id]);
    assert_eq!((rig.objects().len(), rig.damaged().await.len()), (6, 0));
}

#[tokio::test(start_paused = true)]
async fn without_the_earlier_key_only_a_full_backup_goes_on() {
    let rig = encrypted(4 * M);
    rig.write_chunks(2);
    rig.back_up().await;
    rig.cluster.state().master_keys = vec![2];
    let refusal = rig.try_back_up("db", false).await.unwrap_err();
    assert!(refusal.to_string().contains("--full"), "{refusal}");
    assert_eq!(rig.cluster.state().snapshot_names(), ["backup*"]);
    let full = rig.try_back_up("db", true).await.unwrap().backup;
    assert_eq!(rig.back_up().await.backup.base, Some(full.id));
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_backup_resumes_under_its_key() {
    let rig = encrypted(4 * M);
    rig.write_chunks(4);
    rig.cluster.state().fail_from = Some(2 * M);
    rig.try_back_up("db", false).await.unwrap_err();
    rig.cluster.state().fail_from = None;
    let created = rig.back_up().await;
    assert_eq!((created.resumed, created.read_bytes), (true, 2 * M));
}

#[tokio::test(start_paused = true)]
async fn a_manifest_with_the_pages_of_another_is_neither_restored_nor_a_base() {
    let rig = encrypted(4 * M);
    let read = |id: &str| Manifest::decode(&std::fs::read(rig.manifest(id)).unwrap(), id).unwrap();
    rig.write(0, M, 1);
    let old = read(&rig.back_up().await.backup.id);
    rig.write(0, M, 2);
    let mut new = read(&rig.back_up().await.backup.id);
    new.pages = old.pages;
    std::fs::write(rig.manifest(&new.id), new.encode()).unwrap();
    let restored = rig.restore(&new.id).await;
    assert!(
        matches!(restored, Err(BackupError::Damaged(_))),
        "{restored:?}"
    );
    assert_eq!(rig.back_up().await.backup.base, None);
}

#[tokio::test(start_paused = true)]
async fn a_plain_disk_is_encrypted_on_request_and_from_then_on() {
    let rig = Rig::new(4 * M);
    rig.cluster.state().master_keys = vec![1];
    rig.write_chunks(2);
    assert_eq!(rig.back_up().await.backup.master_key, None);

    rig.write(2 * M, M, 7);
    let new = crate::NewBackup {
        disk: "db".into(),
        ..crate::NewBackup::default()
    };
    let options = crate::BackupOptions {
        encrypt: true,
        ..crate::BackupOptions::default()
    };
    let progress = Progress::default();
    let created = rig
        .repository
        .create_with(&rig.client, &new, options, &progress);
    // The plain backup is no base, or its chunks would be part of this one.
    assert_eq!(created.await.unwrap().read_bytes, 3 * M);

    rig.write(3 * M, M, 8);
    let next = rig.back_up().await;
    assert_eq!(
        (next.read_bytes, next.backup.master_key.as_deref()),
        (M, Some("1"))
    );
    rig.expire(1).await.unwrap();
    assert!([1, 2, 7, 8].iter().all(|value| !rig.chunk(*value).exists()));
}
