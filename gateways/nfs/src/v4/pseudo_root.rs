//! The pseudo root: a read-only directory of the shares exported to a client (RFC 8881 7.3).
//!
//! Invariant: looking at it attaches no share, so a listing takes none from another node.

use std::sync::Arc;

use hedgerow_env::VirtualDiskId;
use hedgerow_namespace::files::{FileHandle, FileKind, RequestId, Share, ShareService};

use super::attributes::Described;
use super::wire::Outcome;
use crate::rpc::Peer;

/// Its file handle, the same on every node. No file's has this length.
pub(super) const HANDLE: &[u8] = b"hedgerow";

/// Whether `file` is the root of a share.
pub(super) fn is_child(file: FileHandle) -> bool {
    file.view == 0 && file.inode == FileHandle::ROOT_INODE
}

/// The cookie and the file id of a share's entry. The lowest cookies are reserved.
pub(super) fn entry_number(share: VirtualDiskId) -> u64 {
    share.0.saturating_add(16)
}

/// The shares that `client` may mount, by ascending cookie.
pub(super) async fn entries(shares: &dyn ShareService, client: &Peer) -> Outcome<Vec<Arc<Share>>> {
    let mut entries = shares.shares().await?;
    entries.retain(|share| {
        share
            .export_over(client.address, &client.security)
            .is_some()
    });
    entries.sort_by_key(|share| share.id);
    Ok(entries)
}

/// Its attributes. The change attribute is a hash of `entries`, so all nodes agree on it.
pub(super) fn describe(entries: &[Arc<Share>]) -> Described {
    let ids: Vec<_> = entries
        .iter()
        .map(|share| share.id.0.to_be_bytes())
        .collect();
    let mut parts: Vec<_> = entries.iter().map(|share| share.name.as_bytes()).collect();
    parts.push(ids.as_flattened());
    let hash = RequestId::of(&parts).0;
    let mut root = Described::entry(FileHandle::root(VirtualDiskId(0)), FileKind::Directory);
    root.is_pseudo_root = true;
    root.file.mode = 0o555;
    root.file.links = u32::try_from(entries.len() + 2).unwrap_or(u32::MAX);
    root.file.change = u64::from_be_bytes(hash.as_chunks().0[0]);
    root
}
