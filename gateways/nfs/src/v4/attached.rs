//! [`Attached`]: a share's file system together with its opens and locks, and their records.
//!
//! Invariants: I/O under a stateid goes to the attachment that issued it. The share stays attached
//! while it has a record that is not dormant. One task at a time writes records.

use std::sync::Mutex;

use bytes::Bytes;
use futures_util::future::join_all;
use hedgerow_namespace::files::{FileSystem, InUse};
use tokio::sync::MutexGuard;

use super::state::ShareState;
use super::wire::Outcome;

/// Records that are written at the same time.
const BATCH_RECORDS: usize = 32;

/// One attachment of a share.
pub(super) struct Attached {
    pub(super) files: FileSystem,
    state: Mutex<(ShareState, Option<InUse>)>,
    saving: tokio::sync::Mutex<()>,
    /// Held while the hosts with NFSv3 locks are checked.
    pub(super) monitoring: tokio::sync::Mutex<()>,
}

impl Attached {
    pub(super) fn new(files: FileSystem, state: ShareState) -> Self {
        Self {
            files,
            state: Mutex::new((state, None)),
            saving: tokio::sync::Mutex::new(()),
            monitoring: tokio::sync::Mutex::new(()),
        }
    }

    pub(super) fn change<T>(&self, change: impl FnOnce(&mut ShareState) -> T) -> T {
        let (state, in_use) = &mut *self.state.lock().expect(super::NO_PANIC);
        let result = change(state);
        if !state.needs_attachment() {
            *in_use = None;
        } else if in_use.is_none() {
            *in_use = Some(self.files.keep_attached());
        }
        result
    }

    pub(super) fn is_saving(&self) -> bool {
        self.saving.try_lock().is_err()
    }

    /// The turn to write records.
    pub(super) async fn turn(&self) -> MutexGuard<'_, ()> {
        self.saving.lock().await
    }

    /// Makes the changes of records durable that were made before this call.
    pub(super) async fn save(&self) -> Outcome {
        self.save_in(&self.turn().await).await
    }

    pub(super) async fn save_in(&self, _turn: &MutexGuard<'_, ()>) -> Outcome {
        let changes = self.change(|state| state.records.unsaved());
        for batch in changes.chunks(BATCH_RECORDS) {
            let writes = batch.iter().map(|change| self.write(change.clone()));
            join_all(writes).await.into_iter().collect::<Outcome>()?;
        }
        Ok(())
    }

    async fn write(&self, (key, value): (Bytes, Option<Bytes>)) -> Outcome {
        self.files.put_record(&key, value.clone()).await?;
        self.change(|state| state.records.saved(key, value));
        Ok(())
    }
}
