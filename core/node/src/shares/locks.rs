//! Lists the locks of a share that is held here, with the names of their files.
//!
//! A file's inode does not know its names, so they are searched for, within limits.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::Env;
use hedgerow_namespace::files::{Caller, FileError, FileKind, FileSystem, ForwardedService};
use hedgerow_protocol::{SHARE_LOCKS_MAX, ShareLocks};

/// The search reads at most this many names, and takes at most this long.
const NAMES_MAX: usize = 100_000;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);
const PAGE_NAMES: usize = 1000;
/// Longer paths are not shown, so that a full list fits a message.
const PATH_BYTES_MAX: usize = 512;

pub(super) async fn list(
    env: &Env,
    files: &FileSystem,
    gateway: Option<Arc<dyn ForwardedService>>,
) -> Result<ShareLocks, FileError> {
    let (mut list, limit) = (ShareLocks::default(), SHARE_LOCKS_MAX + 1);
    list.locks = match gateway.and_then(|gateway| gateway.locks(files.root().share, limit)) {
        Some(locks) => locks,
        None => hedgerow_nfs::stored_locks(env, files, limit).await?,
    };
    list.is_truncated = list.locks.len() > SHARE_LOCKS_MAX;
    list.locks.truncate(SHARE_LOCKS_MAX);
    let inodes = list.locks.iter().filter_map(|lock| lock.inode);
    let mut paths = BTreeMap::from_iter(inodes.map(|inode| (inode, None)));
    // The numbers alone are an answer too.
    let _searched = env.timeout(SEARCH_TIMEOUT, search(files, &mut paths)).await;
    for lock in &mut list.locks {
        lock.path = lock.inode.and_then(|inode| paths[&inode].clone());
    }
    Ok(list)
}

/// Fills in `paths`, breadth first.
async fn search(
    files: &FileSystem,
    paths: &mut BTreeMap<u64, Option<String>>,
) -> Result<(), FileError> {
    let (mut missing, mut names, root) = (paths.len(), 0, Caller::default());
    let mut pages = VecDeque::from([(files.root(), String::new(), 0)]);
    while missing > 0
        && names < NAMES_MAX
        && let Some((directory, prefix, after)) = pages.pop_front()
    {
        let page = files
            .list(&root, directory, after, PAGE_NAMES, false)
            .await?;
        names += page.entries.len();
        for entry in &page.entries {
            let path = format!("{prefix}/{}", String::from_utf8_lossy(&entry.name));
            if path.len() > PATH_BYTES_MAX {
                continue;
            }
            if entry.kind == FileKind::Directory {
                pages.push_back((entry.handle, path, 0));
            } else if let Some(place @ None) = paths.get_mut(&entry.handle.inode) {
                (*place, missing) = (Some(path), missing - 1);
            }
        }
        if let Some(last) = page.entries.last().filter(|_| !page.is_end) {
            pages.push_back((directory, prefix, last.cookie));
        }
    }
    Ok(())
}
