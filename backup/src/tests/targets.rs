//! Targets that are full, read-only or away for a while.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::BoxFuture;

use super::{M, Rig};
use crate::lock::Mode;
use crate::store::{Listed, Store};
use crate::{BackupError, ExpiryRule, Progress, Result};

/// Takes as many bytes as were deleted, unless it is read-only.
struct Cramped {
    store: Arc<dyn Store>,
    room: AtomicUsize,
    is_read_only: bool,
}

impl Store for Cramped {
    fn get<'a>(&'a self, key: &'a str, bytes_max: usize) -> BoxFuture<'a, Result<Option<Bytes>>> {
        self.store.get(key, bytes_max)
    }

    fn put<'a>(&'a self, key: &'a str, contents: Bytes) -> BoxFuture<'a, Result<()>> {
        let take = |room: usize| room.checked_sub(contents.len());
        match self
            .room
            .try_update(Ordering::SeqCst, Ordering::SeqCst, take)
        {
            Ok(_) => self.store.put(key, contents),
            Err(_) => Box::pin(async { Err(BackupError::Store("no room".into())) }),
        }
    }

    fn exists<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<bool>> {
        self.store.exists(key)
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            if self.is_read_only {
                return Err(BackupError::Store("read-only".into()));
            }
            let freed = self.store.get(key, 4 << 20).await?.map_or(0, |it| it.len());
            self.room.fetch_add(freed, Ordering::SeqCst);
            self.store.delete(key).await
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, Result<Vec<Listed>>> {
        self.store.list(folder)
    }
}

/// With two backups.
async fn cramped(room: usize, is_read_only: bool) -> Rig {
    let mut rig = Rig::new(4 * M);
    for value in [1, 2] {
        rig.write(0, M, value);
        rig.back_up().await;
    }
    rig.repository.store = Arc::new(Cramped {
        store: Arc::clone(&rig.repository.store),
        room: room.into(),
        is_read_only,
    });
    rig
}

#[tokio::test(start_paused = true)]
async fn old_backups_can_be_deleted_from_a_full_target() {
    let rig = cramped(0, false).await;
    assert!(rig.try_back_up("db", false).await.is_err());
    assert_eq!(rig.expire(1).await.unwrap().deleted.len(), 1);
    assert!(!rig.chunk(1).exists() && rig.restore("db").await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_read_only_target_serves_all_that_only_reads() {
    let rig = cramped(0, true).await;
    assert!(rig.expire(1).await.is_err() && rig.restore("db").await.is_ok());
    let rule = ExpiryRule {
        keep_last: Some(1),
        dry_run: true,
        ..ExpiryRule::default()
    };
    let planned = rig.repository.expire(&rule, &Progress::default()).await;
    assert_eq!(
        (planned.unwrap().deleted.len(), rig.damaged().await.len()),
        (1, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn backups_that_keep_failing_leave_one_snapshot_beside_their_base() {
    // Room for a lock, and not for a checkpoint.
    let rig = cramped(500, false).await;
    for _ in 0..3 {
        assert!(rig.try_back_up("db", false).await.is_err());
    }
    assert_eq!(
        rig.client.list_snapshots("db", false).await.unwrap().len(),
        2
    );
}

#[tokio::test(start_paused = true)]
async fn a_job_that_loses_its_target_or_is_cancelled_leaves_no_lock() {
    for is_cancelled in [false, true] {
        let rig = Rig::new(M);
        rig.back_up().await;
        let (aside, progress) = (rig.root.with_extension("aside"), Progress::default());
        let lock = rig.repository.lock(Mode::Exclusive, "a test", &progress);
        let lock = lock.await.unwrap();
        std::fs::rename(&rig.root, &aside).unwrap();
        if !is_cancelled {
            lock.during(Box::pin(async { Ok(()) })).await.unwrap();
        }
        drop(lock);
        tokio::time::sleep(Duration::from_secs(60)).await;
        std::fs::rename(&aside, &rig.root).unwrap();
        assert_eq!(rig.expire(1).await.unwrap().deleted.len(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_repository_is_discarded_only_while_it_has_no_backup() {
    let rig = Rig::new(M);
    assert!(rig.repository.identify(true).await.unwrap().is_some());
    rig.repository.discard_if_empty().await.unwrap();
    assert_eq!(rig.repository.exists().await, Ok(false));

    rig.back_up().await;
    rig.repository.discard_if_empty().await.unwrap();
    rig.restore("db").await.unwrap();
}
