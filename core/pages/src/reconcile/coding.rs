//! [`CodingSums`]: each disk's coded, waiting and dead bytes, summed during a walk.
//!
//! Invariants: data waits for as long as it lacks the form that its disk asks for; whatever keeps
//! `shard::coding` from planning a job for it is named as an obstacle.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{ContainerId, VirtualDiskId};
use hedgerow_protocol::{CodedUsage, DiskReplication};

use super::{Cluster, Container};
use crate::placement::{Policies, Rules, place_among, stripes};

#[derive(Debug, Default)]
pub(super) struct CodingSums {
    disks: BTreeMap<VirtualDiskId, Sums>,
    /// Homes whose own stores, or those of their wanted companion, are too full for a conversion.
    crowded: BTreeSet<ContainerId>,
    /// Homes with data in a companion that is not wanted.
    converting: BTreeSet<ContainerId>,
}

#[derive(Debug, Default)]
struct Sums {
    usage: CodedUsage,
    leftover_bytes: u64,
    /// Why the disk's clones forbid its scheme.
    overruled: Option<String>,
}

impl CodingSums {
    pub(super) fn count(
        &mut self,
        (cluster, policies): (&Cluster, &Policies),
        container: &Container,
        dead_bytes: u64,
    ) {
        let (id, home, stores) = (container.id, container.id.home(), &cluster.stores);
        let Some(rules) = policies.rules(home.disk, None) else {
            return;
        };
        let wanted = rules.erasure.map_or(home, |it| home.companion(it.scheme));
        let writable = Vec::from_iter(container.writable().map(|it| it.store));
        let mut known = writable.iter().filter_map(|it| stores.get(*it));
        if (id == home || id == wanted)
            && known.any(|it| it.used_percent >= cluster.fill_limit_percent)
        {
            self.crowded.insert(home);
        }
        let overruled = policies.why_uncoded(home.disk);
        if id == home && wanted == home && overruled.is_none() {
            return;
        }
        let sums = self.disks.entry(home.disk).or_insert_with(|| {
            let mut sums = Sums {
                overruled,
                ..Sums::default()
            };
            sums.usage.obstacle = cluster_obstacle(cluster, &rules, wanted);
            sums
        });
        let usage = &mut sums.usage;
        let live_bytes = (container.stored_bytes - dead_bytes) * u64::from(id.read_quorum());
        usage.waiting_bytes += live_bytes * u64::from(id != wanted || sums.overruled.is_some());
        let Some(scheme) = id.scheme() else { return };
        usage.coded_bytes += live_bytes;
        usage.dead_bytes += dead_bytes * u64::from(scheme.data());
        usage.fragment_bytes += container.stored_bytes * u64::from(scheme.width());
        if id == wanted {
            let found = || stripes::obstacle(id, stores, &rules, &writable);
            usage.obstacle = usage.obstacle.take().or_else(found);
        } else if live_bytes > 0 {
            sums.leftover_bytes += live_bytes;
            self.converting.insert(home);
        }
    }

    /// Adds the sums to `reports`, after the last container.
    pub(super) fn add_to(self, reports: &mut BTreeMap<VirtualDiskId, DiskReplication>) {
        let stuck = self.converting.intersection(&self.crowded);
        let stuck = BTreeSet::from_iter(stuck.map(|home| home.disk));
        for (disk, mut sums) in self.disks {
            let lack_of_room = stuck.contains(&disk).then(|| {
                "coded data changes its form only in pools below rebuild-fill-limit".into()
            });
            sums.usage.obstacle = sums.usage.obstacle.or(lack_of_room).or(sums.overruled);
            let report = reports.entry(disk).or_default();
            report.add_coded(sums.usage);
            report.add_leftover_bytes(sums.leftover_bytes);
        }
    }
}

/// Why the cluster can give no data the form of `wanted`, whatever members its container has.
fn cluster_obstacle(cluster: &Cluster, rules: &Rules, wanted: ContainerId) -> Option<String> {
    if cluster.is_held {
        return Some("the cluster is held after a recovery".into());
    }
    if wanted.scheme().is_some() {
        return stripes::obstacle(wanted, &cluster.stores, rules, &[]);
    }
    let placed = place_among(wanted, &cluster.stores, rules, rules.policy.write_quorum());
    placed.err().map(|it| it.0)
}
