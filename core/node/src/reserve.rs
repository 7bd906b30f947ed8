//! The room that Pages needs in the system pool: what its files hold, and what they may want next.
//!
//! A state file that finds no space stops its replica, and a cluster whose disks fill evenly would
//! lose all replicas together, with them the means to delete anything. So blobs leave room for the
//! next growth of every state file.
//!
//! What is taken between two looks is beyond that; for it Pages holds a reserve of its own.
//!
//! Invariant: what [`need`] answers is pure. Does not: count what Pages takes between two looks.

use std::time::Duration;

use hedgerow_disk::{Others, Store};
use hedgerow_env::{DiskError, Env, OpenMode, event};
use hedgerow_pages::repair::RESERVE_NAME;

/// Pause between two looks.
const LOOK_PAUSE: Duration = Duration::from_secs(5);
/// What a replica needs that starts here.
const NEW_REPLICA_BYTES: u64 = 4 << 20;

/// A file of sorted runs grows by a commit or a step of a merge at a time, and so by less than this
/// between two looks.
const GROWTH_MAX: u64 = 16 << 20;

/// What `files`, each with its length, use and may want next: each may grow, a snapshot as large as the
/// largest may arrive, and a replica may start.
fn need(files: &[(String, u64)]) -> Others {
    let growing = files.iter().filter(|(name, _)| name != RESERVE_NAME);
    let growth = growing.clone().map(|(_, length)| GROWTH_MAX.min(*length));
    let snapshot = growing.map(|(_, length)| *length).max().unwrap_or(0);
    Others {
        used_bytes: files.iter().map(|(_, length)| length).sum(),
        growth_bytes: growth.sum::<u64>() + snapshot + NEW_REPLICA_BYTES,
    }
}

/// Keeps `store` told of the files in `directory`, for ever. `None`: they are on another device.
pub(crate) async fn keep(env: Env, store: Store, directory: Option<String>) {
    loop {
        let looked = match &directory {
            Some(directory) => look(&env, &store, directory).await,
            None => store.observe_room(Others::default()).await,
        };
        if let Err(error) = looked {
            // A disk that fails stops the store by other calls.
            event!(env, Warn, "node", "{}: {error}", store.directory());
        }
        env.sleep(LOOK_PAUSE).await;
    }
}

async fn look(env: &Env, store: &Store, directory: &str) -> Result<(), DiskError> {
    let mut files = Vec::new();
    for name in env.disk().list(directory).await? {
        let path = format!("{directory}/{name}");
        match env.disk().open(&path, OpenMode::Existing).await {
            Ok(file) => files.push((name, file.length().await?)),
            // Removed since it was listed.
            Err(DiskError::NotFound { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    store.observe_room(need(&files)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What files of so many MiB use and may want, in MiB.
    fn need_mib(files: &[(&str, u64)]) -> (u64, u64) {
        let files = files
            .iter()
            .map(|(name, mib)| (name.to_string(), mib << 20));
        let others = need(&Vec::from_iter(files));
        (others.used_bytes >> 20, others.growth_bytes >> 20)
    }

    #[test]
    fn room_is_kept_for_every_state_to_grow_and_for_a_snapshot() {
        let files = [
            ("a.state.runs", 256),
            ("b.state.runs", 8),
            (RESERVE_NAME, 32),
        ];
        assert_eq!(need_mib(&files), (296, 16 + 8 + 256 + 4));
        assert_eq!(need_mib(&[]), (0, 4));
    }

    #[test]
    fn the_room_for_sorted_runs_does_not_grow_with_their_size() {
        let files = [("a.state.runs", 200); 100];
        assert_eq!(need_mib(&files), (20_000, 1600 + 200 + 4));
    }
}
