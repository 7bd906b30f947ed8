//! Purges entries of the trash before their time, when a pool passes 80 % or the root is short of
//! room for them.
//!
//! Invariants: only an entry that frees space in that pool is purged, and no more than bring the pool
//! back to the limit; nothing is purged for a pool while space is still being reclaimed there, or
//! for a peak that passes.
//! Does not: know what deduplication shares. Such data counts for the disk that wrote it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use hedgerow_admin::USED_PERCENT_WARNING;
use hedgerow_env::{FamilyId, Instant, StoreId, VirtualDiskId};
use hedgerow_pages::root::choose_purges;
use hedgerow_protocol::{
    ClusterView, DiskEntry, DiskState, NodeReply, NodeRequest, Residence, TrashEntry, TrashFilter,
};

use super::Trash;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::AdminError;

/// Between two looks at the pools. A store frees what a shard has dropped within about this time.
pub(super) const PERIOD: Duration = Duration::from_secs(5);
/// Overwritten data counts as used for a second or two, so the least excess of so many looks counts.
const LOOKS: usize = 4;
/// The root learns how full a pool is in steps of three per cent, so it is asked from here on.
const WATCHED_PERCENT: u8 = USED_PERCENT_WARNING - 5;
/// Only healing and balancing move the data of a deleted disk, so it is measured this seldom.
const MEASUREMENT_AGE_MAX: Duration = Duration::from_mins(1);

/// The bytes in each store.
type Footprint = BTreeMap<StoreId, u64>;

/// What the last look has found.
#[derive(Default)]
pub(super) struct Pressure {
    /// Of the pools that are watched. Empty after a purge, or while shards drop a disk.
    fills: BTreeMap<StoreId, Fill>,
    /// What destroying each deleted disk frees, and when that was measured.
    measured: BTreeMap<VirtualDiskId, (Instant, Footprint)>,
}

/// How full a pool was at the last looks.
#[derive(Default)]
struct Fill {
    used_bytes: u64,
    /// At up to [`LOOKS`] of them, the oldest first.
    excesses: VecDeque<u64>,
}

impl Fill {
    /// Adds a look. Returns the excess that has lasted, unless the usage still falls.
    fn observe(&mut self, used_bytes: u64, excess_bytes: u64) -> u64 {
        let falls = used_bytes < std::mem::replace(&mut self.used_bytes, used_bytes);
        if self.excesses.len() == LOOKS {
            self.excesses.pop_front();
        }
        self.excesses.push_back(excess_bytes);
        let least = self.excesses.iter().copied().min();
        (least.filter(|_| self.excesses.len() == LOOKS && !falls)).unwrap_or(0)
    }
}

/// A pool as its node has just reported it.
struct Pool {
    store: StoreId,
    /// Its directory and its node, for people.
    label: String,
    residence: Residence,
    used_bytes: u64,
    /// What it has beyond the limit.
    excess_bytes: u64,
}

fn excess_bytes(used_bytes: u64, available_bytes: u64) -> u64 {
    let limit = used_bytes.saturating_add(available_bytes) / 100 * u64::from(USED_PERCENT_WARNING);
    used_bytes.saturating_sub(limit)
}

fn has_hdd(view: &ClusterView) -> bool {
    let mut stores = view.topology.nodes.iter().flat_map(|node| &node.stores);
    stores.any(|it| it.residence == Residence::Hdd && it.capacity_bytes > 0)
}

/// The `deleted` disks whose data only purging the whole family frees, by family. One with a live
/// disk is left out.
fn dead_families<'a>(
    deleted: &'a [DiskEntry],
    live: &BTreeSet<FamilyId>,
) -> BTreeMap<FamilyId, Vec<&'a DiskEntry>> {
    let mut families = BTreeMap::<_, Vec<_>>::new();
    for entry in deleted
        .iter()
        .filter(|it| !live.contains(&it.record.family))
    {
        families.entry(entry.record.family).or_default().push(entry);
    }
    families
}

impl Trash {
    /// One look at the root's room and at the pools. It purges for one pool at most, since that
    /// frees space in the others too.
    pub(super) async fn make_room(&self, pressure: &mut Pressure) -> Result<(), AdminError> {
        let mut before = std::mem::take(&mut pressure.fills);
        let overflow = self.lookup.trash(&TrashFilter::Overflow).await?;
        let reason = "the trash has more entries than the root has room for";
        self.purge_all(&overflow, Some(reason)).await?;
        let view = self.groups.directory().view();
        let mut pools = self.watched_pools(&view).await;
        if pools.is_empty() || self.lookup.is_dropping().await? {
            pressure.measured.clear();
            return Ok(());
        }
        let mut fills = BTreeMap::new();
        pools.retain_mut(|pool| {
            let mut fill = before.remove(&pool.store).unwrap_or_default();
            pool.excess_bytes = fill.observe(pool.used_bytes, pool.excess_bytes);
            fills.insert(pool.store, fill);
            pool.excess_bytes > 0
        });
        pools.sort_by_key(|pool| std::cmp::Reverse(pool.excess_bytes));
        for pool in &pools {
            let chosen = Box::pin(self.choose_for(pool, &view, pressure)).await?;
            if !chosen.is_empty() {
                pressure.measured.clear();
                let reason = format!("{} is more than {USED_PERCENT_WARNING} % full", pool.label);
                return self.purge_all(&chosen, Some(&reason)).await;
            }
        }
        pressure.fills = fills;
        Ok(())
    }

    /// The pools of the nodes that have one near the limit.
    async fn watched_pools(&self, view: &ClusterView) -> Vec<Pool> {
        let stores = view.state.stores.iter();
        let near = stores.filter(|store| store.used_percent >= WATCHED_PERCENT);
        let near = BTreeSet::from_iter(near.map(|store| store.node));
        let mut nodes = view.topology.nodes.clone();
        nodes.retain(|node| near.contains(&node.node));
        let replies = (self.cluster.ask_unless_down(&nodes, &NodeRequest::Pools)).await;
        let mut pools = Vec::new();
        for (node, reply) in nodes.iter().zip(replies) {
            let Some(NodeReply::Pools(reports)) = reply else {
                continue;
            };
            pools.extend(reports.into_iter().filter_map(|report| {
                Some(Pool {
                    store: report.store?,
                    label: format!("pool {} of {}", report.directory, node.name),
                    residence: report.residence,
                    used_bytes: report.used_bytes?,
                    excess_bytes: excess_bytes(report.used_bytes?, report.available_bytes?),
                })
            }));
        }
        pools
    }

    /// The entries whose purge brings `pool` back to the limit, as far as any can.
    async fn choose_for(
        &self,
        pool: &Pool,
        view: &ClusterView,
        pressure: &mut Pressure,
    ) -> Result<Vec<TrashEntry>, AdminError> {
        let mut entries = self.lookup.trash(&TrashFilter::All).await?;
        if entries.is_empty() {
            return Ok(entries);
        }
        let mut deleted = self.groups.retained_disks(GROUP_TIMEOUT).await?;
        if pool.residence == Residence::Flash && has_hdd(view) {
            // Tiering fills flash on purpose, and moves such data off it when room is needed.
            deleted.retain(|entry| entry.record.policy.residence != Residence::Auto);
        }
        let freed = self.freed_bytes(pool.store, &deleted, pressure).await?;
        let weighed = entries.iter().map(|entry| {
            let bytes = freed.get(&entry.record.id.disk).copied();
            (&entry.record, bytes.unwrap_or(0))
        });
        let chosen = choose_purges(weighed, pool.excess_bytes);
        let order = BTreeMap::from_iter(chosen.into_iter().map(|it| it.id).zip(0_usize..));
        entries.retain(|entry| order.contains_key(&entry.record.id));
        entries.sort_by_key(|entry| order.get(&entry.record.id).copied());
        Ok(entries)
    }

    /// What purging each of the `deleted` disks that is in the trash frees in `store`.
    async fn freed_bytes(
        &self,
        store: StoreId,
        deleted: &[DiskEntry],
        pressure: &mut Pressure,
    ) -> Result<BTreeMap<VirtualDiskId, u64>, AdminError> {
        let live = self.lookup.disks().await?;
        let live = BTreeSet::from_iter(live.iter().map(|record| record.family));
        let is_trashed = |entry: &DiskEntry| entry.record.state == DiskState::Trashed;
        let now = self.env.now();
        (pressure.measured).retain(|_, (at, _)| now.since(*at) < MEASUREMENT_AGE_MAX);
        let mut own = BTreeMap::new();
        for entry in deleted {
            let (record, has_live_kin) = (&entry.record, live.contains(&entry.record.family));
            if has_live_kin && !is_trashed(entry) {
                continue;
            }
            let known = pressure.measured.get(&record.disk).map(|it| it.1.clone());
            let footprint = match known {
                Some(footprint) => footprint,
                None if has_live_kin => Box::pin(self.surveyor.freed_by_store(record)).await?,
                None => Box::pin(self.surveyor.bytes_by_store(record)).await?,
            };
            own.insert(record.disk, footprint.get(&store).copied().unwrap_or(0));
            let measured = pressure.measured.entry(record.disk);
            measured.or_insert((self.env.now(), footprint));
        }
        // A clone keeps its parent's data, so each entry of such a family counts for an equal part.
        for members in dead_families(deleted, &live).values() {
            let sum: u64 = members
                .iter()
                .filter_map(|it| own.get(&it.record.disk))
                .sum();
            let trashed = Vec::from_iter(members.iter().filter(|it| is_trashed(it)));
            for entry in &trashed {
                own.insert(entry.record.disk, sum.div_ceil(trashed.len() as u64));
            }
        }
        Ok(own)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_has_an_excess_only_beyond_the_limit() {
        assert_eq!(excess_bytes(800, 200), 0);
        assert_eq!(excess_bytes(850, 150), 50);
        assert_eq!(excess_bytes(1000, 0), 200);
    }

    #[test]
    fn only_an_excess_that_lasts_counts() {
        let lasting = |looks: &[u64]| {
            let mut fill = Fill::default();
            let look = |used: &u64| fill.observe(*used, excess_bytes(*used, 1000 - used));
            Vec::from_iter(looks.iter().map(look))
        };
        assert_eq!(lasting(&[760, 760, 770, 900, 760, 820, 830]), [0; 7]);
        assert_eq!(lasting(&[820, 830, 840, 900, 890]), [0, 0, 0, 20, 0]);
    }
}
