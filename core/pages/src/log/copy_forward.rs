//! Moves a log's records out of the segments that the journal wants to free.
//!
//! Invariant: a request is repeated until it succeeds, since the journal asks once for each segment and frees
//! none behind it meanwhile.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_disk::journal::CopyForward;
use hedgerow_env::{Backoff, Env, event};
use tokio::sync::mpsc;

use super::machine::TypedRaft;
use super::storage::{Log, is_damage};

/// Pause after a record could not be copied forward; it doubles up to [`COPY_RETRY_MAX`].
const COPY_RETRY_FIRST: Duration = Duration::from_secs(1);
/// Keeps the warnings of a record that stays unreadable rare.
const COPY_RETRY_MAX: Duration = Duration::from_secs(60);

/// Answers the journal's `requests`. Without a running `raft`, entries are copied and never purged.
pub(crate) async fn copy_forward(
    env: Env,
    mut requests: mpsc::Receiver<CopyForward>,
    log: Arc<Log>,
    raft: Option<TypedRaft>,
) {
    let make_snapshot = || async {
        if let Some(raft) = &raft {
            // A replica that has stopped copies instead.
            drop(raft.trigger().snapshot().await);
        }
    };
    while let Some(request) = requests.recv().await {
        let mut backoff = Backoff::new(COPY_RETRY_FIRST, COPY_RETRY_MAX);
        let snapshot = || raft.as_ref().map(|_| make_snapshot());
        while let Err(error) = log.free_segment(request.clone(), snapshot()).await {
            let group = log.group();
            event!(env, Warn, "raft", "{group}: copying forward: {error}");
            // The next read may succeed. If not, a purge may make the entry unnecessary.
            make_snapshot().await;
            if let Some(raft) = raft.as_ref().filter(|_| is_damage(&error)) {
                // The usual purge keeps the newest entries. This one goes up to the last snapshot.
                drop(raft.trigger().purge_log(u64::MAX).await);
            }
            env.sleep(backoff.next_pause()).await;
        }
    }
}
