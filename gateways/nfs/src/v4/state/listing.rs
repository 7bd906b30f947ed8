//! The locks of a share, as an operator sees them.

use hedgerow_namespace::files::{LockState, ShareLock};

use super::{Kind, ShareState};
use crate::v4::grace::WRITE_LOCK;
use crate::v4::ranges::ByteLock;

/// A held lock of NFSv4, without its client.
pub(super) fn describe(inode: u64, gateway: u64, lock: ByteLock) -> ShareLock {
    let mut described = ShareLock::default();
    (described.inode, described.gateway) = (Some(inode), gateway);
    (described.range, described.is_exclusive) = (Some((lock.first, lock.last)), lock.is_write);
    described.nfs_version = 4;
    described
}

impl ShareState {
    /// Those that are held, and then those that absent clients may reclaim.
    pub(in crate::v4) fn locks(&self, limit: usize) -> Vec<ShareLock> {
        let states = self.files.iter().flat_map(|(handle, file)| {
            (file.states.values()).filter_map(|state| match &state.kind {
                Kind::Lock { ranges, .. } => Some((handle.inode, &state.lease, ranges)),
                Kind::Open(_) => None,
            })
        });
        let held = states.flat_map(|(inode, lease, ranges)| {
            ranges.iter().map(move |lock| {
                let mut described = describe(inode, lease.gateway, *lock);
                described.address = Some(lease.address.to_string());
                described
            })
        });
        let claimed = self.grace.claimed_locks();
        let claimed = claimed.map(|(gateway, inode, kinds, holds_back)| {
            let mut described = ShareLock::default();
            (described.inode, described.gateway) = (inode, gateway);
            (described.is_exclusive, described.nfs_version) = (kinds & WRITE_LOCK != 0, 4);
            described.state = match holds_back {
                true => LockState::Awaited,
                false => LockState::Dormant,
            };
            described
        });
        let all = self.nlm.described().chain(held).chain(claimed);
        all.take(limit).collect()
    }
}
