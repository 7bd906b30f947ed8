//! The cluster's feature level, as the first pool records it.
//!
//! A recovery reads it, since the node's data may be newer than all surviving metadata.
//! Invariant: it never falls.
//! Does not: keep an older build out of the pool (the superblock's own level does).

use hedgerow_disk::Store;

use super::metadata::MAY_LEAVE_KEY;

/// The value of the superblock that holds the level, as a little-endian u16.
const KEY: &[u8] = b"cluster.level";

/// 0 if no level was recorded.
pub(super) fn seen(system: &Store) -> u16 {
    let value = system.superblock().content().values.remove(KEY);
    let bytes = value.and_then(|it| <[u8; 2]>::try_from(it).ok());
    bytes.map_or(0, u16::from_le_bytes)
}

/// Records the `level` of a migrated cluster, which also lets a later start move the metadata.
pub(super) async fn note(system: &Store, level: u16) {
    if seen(system) < level {
        let values = [
            (KEY.to_vec(), level.to_le_bytes().to_vec()),
            (MAY_LEAVE_KEY.to_vec(), Vec::new()),
        ];
        // The next report tries again.
        let noted = system.superblock().update(|it| it.values.extend(values));
        drop(noted.await);
    }
}
