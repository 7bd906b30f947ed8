//! Finds files in a node's pools that its user cannot open, as a run as root leaves them.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hedgerow_env::Instant;
use hedgerow_protocol::InspectionFinding as Finding;

use super::warning;
use crate::config_file::NodeFile;
use crate::production::now;

/// A large pool is searched only in part.
const SEARCH_TIME: Duration = Duration::from_secs(2);

/// The node's user is the owner of its data directory.
pub(super) fn check(file: &NodeFile) -> Option<Finding> {
    let root = &file.data_directory;
    let user = root.metadata().ok()?.uid();
    if user == 0 {
        return None;
    }
    let deadline = now() + SEARCH_TIME;
    let mut pools = file.node.pools.iter().map(|it| root.join(&it.directory));
    let found = pools.find_map(|pool| forbidden_below(&pool, user, deadline))?;
    Some(warning(
        "file_systems",
        format!("the node's user cannot open {}", found.display()),
        format!("`chown -R {user}` of {} and of each pool", root.display()),
    ))
}

fn forbidden_below(directory: &Path, user: u32, deadline: Instant) -> Option<PathBuf> {
    let is_forbidden = |it: &Metadata| it.uid() != user && it.mode() & 0o066 == 0;
    let entries = directory.read_dir().ok()?.flatten();
    let entries = entries.filter(|entry| entry.file_name() != "lost+found");
    entries.take_while(|_| now() < deadline).find_map(|entry| {
        let found = entry.metadata().ok()?;
        if is_forbidden(&found) {
            Some(entry.path())
        } else if found.is_dir() {
            forbidden_below(&entry.path(), user, deadline)
        } else {
            None
        }
    })
}
