//! Chooses the entries of the trash that are purged before their time. Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use hedgerow_env::{TenantId, WallTime};
use hedgerow_protocol::TrashRecord;

/// The entries to purge so that `needed` bytes are freed, or all that free any. Each of `entries`
/// comes with the bytes that it frees. The next one is always the oldest entry of the owner that has
/// most left, so that nobody's deletions cost another its trash.
#[must_use]
pub fn choose_purges<'a>(
    entries: impl Iterator<Item = (&'a TrashRecord, u64)>,
    mut needed: u64,
) -> Vec<&'a TrashRecord> {
    let mut entries = Vec::from_iter(entries.filter(|(_, bytes)| *bytes > 0));
    // Newest first, since they are taken from the end.
    entries.sort_by_key(|(it, _)| Reverse((it.deleted.unwrap_or(WallTime(u64::MAX)), it.id)));
    let mut owners = BTreeMap::<TenantId, (u128, Vec<(&TrashRecord, u64)>)>::new();
    for (entry, bytes) in entries {
        let (sum, own) = owners.entry(entry.tenant).or_default();
        *sum += u128::from(bytes);
        own.push((entry, bytes));
    }
    let mut chosen = Vec::new();
    while needed > 0
        && let Some((sum, own)) = owners.values_mut().max_by_key(|owner| owner.0)
        && let Some((entry, bytes)) = own.pop()
    {
        *sum -= u128::from(bytes);
        needed = needed.saturating_sub(bytes);
        chosen.push(entry);
    }
    chosen
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{Generation, VirtualDiskId};
    use hedgerow_protocol::{Extensions, TrashId};

    use super::*;

    /// `entries` have an owner and the bytes that they free, and were deleted in this order.
    fn check(entries: &[(u32, u64)], needed: u64) -> Vec<u64> {
        let record = |(position, (tenant, _)): (u64, &(u32, u64))| TrashRecord {
            id: TrashId {
                disk: VirtualDiskId(position),
                generation: Generation(2),
            },
            tenant: TenantId(*tenant),
            deleted: Some(WallTime(position)),
            keep_ms: 0,
            counted_bytes: 0,
            row_bytes: 0,
            was_attached: false,
            extensions: Extensions::default(),
        };
        let records: Vec<_> = (0..).zip(entries).map(record).collect();
        let weighed = records.iter().zip(entries.iter().map(|entry| entry.1));
        let chosen = choose_purges(weighed, needed).into_iter();
        chosen.map(|entry| entry.id.disk.0).collect()
    }

    #[test]
    fn the_owner_with_most_loses_its_oldest_entries_until_enough_is_freed() {
        let entries = [(1, 50), (2, 0), (2, 40), (2, 30), (2, 30)];
        assert!(check(&entries, 0).is_empty());
        assert_eq!(check(&entries, 40), [2]);
        assert_eq!(check(&entries, 71), [2, 3, 0]);
        assert_eq!(check(&entries, 1000), [2, 3, 0, 4], "one frees nothing");
    }
}
