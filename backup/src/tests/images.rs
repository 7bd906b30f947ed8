//! Reads of a backup without a restore.

use std::sync::Arc;

use hedgerow_admin::{AdminError, ErrorCode};
use hedgerow_protocol::{DamagedBytes, Encryption};

use super::{BLOCK, M, Rig};
use crate::manifest::{LEAF_BYTES, Manifest};
use crate::{BackupError, BackupOptions, Image, ImageRequest, NewBackup, Progress, Result};

impl Rig {
    async fn image(&self, has_cluster: bool, skip_damaged: bool) -> Result<Arc<Image>> {
        let client = has_cluster.then(|| self.client.expecting(Default::default()));
        let request = ImageRequest {
            backup: "db".into(),
            cluster: client.ok_or(AdminError::new(ErrorCode::Invalid, "none is named")),
            skip_damaged,
        };
        self.repository.open_image(&request).await.map(Arc::new)
    }
}

/// The distinct bytes of the range, or `None` if it is damaged.
async fn read(image: &Image, offset: u64, length: u64) -> Option<Vec<u8>> {
    match image.read(offset..offset + length).await {
        Err(BackupError::Damaged(_)) => None,
        read => {
            let mut bytes = read.unwrap().0.to_vec();
            assert_eq!(bytes.len() as u64, length);
            bytes.dedup();
            Some(bytes)
        }
    }
}

#[tokio::test(start_paused = true)]
async fn damaged_and_lost_ranges_fail_and_all_around_them_is_read() {
    let rig = Rig::new(2 * LEAF_BYTES);
    rig.write_chunks(4);
    rig.cluster.state().corrupt = vec![DamagedBytes {
        offset: 3 * M,
        length: M,
        is_lost: false,
    }];
    let (mut new, mut options) = (NewBackup::default(), BackupOptions::default());
    (new.disk, options.skip_lost) = ("db".into(), true);
    let progress = Progress::default();
    let creating = (rig.repository).create_with(&rig.client, &new, options, &progress);
    let id = creating.await.unwrap().backup.id;
    std::fs::write(rig.chunk(3), "rot").unwrap();

    let image = rig.image(false, false).await.unwrap();
    assert_eq!(read(&image, M - 512, 1024).await, Some(vec![1, 2]));
    assert_eq!(read(&image, 2 * M - 512, 1024).await, None);
    assert_eq!(read(&image, 4 * M - 512, 512).await, None, "it was lost");
    assert_eq!(read(&image, 4 * M, BLOCK).await, Some(vec![0]));
    for (offset, run) in [
        (512, (true, 3 * M)),
        (3 * M, (true, 4 * M)),
        (4 * M, (false, LEAF_BYTES)),
    ] {
        assert_eq!(image.allocation(offset).await.unwrap(), run);
    }
    let skipping = rig.image(false, true).await.unwrap();
    assert_eq!(read(&skipping, M, 3 * M).await, Some(vec![2, 0]));

    let mut older = Manifest::decode(&std::fs::read(rig.manifest(&id)).unwrap(), &id).unwrap();
    older.corrupt_ranges.clear();
    std::fs::write(rig.manifest(&id), older.encode()).unwrap();
    let refusal = rig.image(false, false).await.err().unwrap().to_string();
    assert!(refusal.contains("does not record where"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn an_encrypted_backup_needs_a_cluster() {
    let rig = Rig::new(M);
    rig.cluster.state().master_keys = vec![1];
    (rig.cluster.state().disk("db").unwrap().record.policy).encryption = Encryption::Aes256Gcm;
    rig.write(0, BLOCK, 7);
    rig.back_up().await;
    let refusal = rig.image(false, false).await.err().unwrap().to_string();
    assert!(refusal.contains("needs a cluster"), "{refusal}");
    let image = rig.image(true, false).await.unwrap();
    assert_eq!(read(&image, 0, M).await, Some(vec![7, 0]));
}
