//! [`CodingSums`]: each disk's coded, waiting and dead bytes, summed during a walk.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{ContainerId, VirtualDiskId};
use hedgerow_protocol::CodedUsage;

use super::container::Container;
use crate::placement::{Stores, stripes};
use crate::service::Policies;
use crate::shard::coding::GROWTH_PERCENT_MAX;

#[derive(Debug, Default)]
pub(super) struct CodingSums {
    pub(super) disks: BTreeMap<VirtualDiskId, CodedUsage>,
    /// Homes whose stores are too full for a conversion. A walk meets a home before its companions.
    crowded: BTreeSet<ContainerId>,
}

impl CodingSums {
    pub(super) fn count(
        &mut self,
        (stores, policies): (&Stores, &Policies),
        container: &Container,
        dead_bytes: u64,
    ) {
        let (id, home) = (container.id, container.id.home());
        let writable = Vec::from_iter(container.writable().map(|it| it.store));
        let mut known = writable.iter().filter_map(|it| stores.get(*it));
        if known.any(|store| store.used_percent >= GROWTH_PERCENT_MAX) {
            self.crowded.insert(home);
        }
        let Some(rules) = policies.rules(home.disk, None) else {
            return;
        };
        let wanted = rules.erasure.map_or(home, |it| home.companion(it.scheme));
        let overruled = policies.why_uncoded(home.disk);
        if id == home && wanted == home && overruled.is_none() {
            return;
        }
        let usage = self.disks.entry(home.disk).or_insert_with(|| {
            let mut usage = CodedUsage::default();
            usage.obstacle = overruled.or_else(|| stripes::obstacle(wanted, stores, &rules, &[]));
            usage
        });
        let live_bytes = (container.stored_bytes - dead_bytes) * u64::from(id.read_quorum());
        usage.waiting_bytes += live_bytes * u64::from(id != wanted);
        let Some(scheme) = id.scheme() else { return };
        usage.coded_bytes += live_bytes;
        usage.dead_bytes += dead_bytes * u64::from(scheme.data());
        usage.fragment_bytes += container.stored_bytes * u64::from(scheme.width());
        usage.obstacle = usage.obstacle.take().or_else(|| match id == wanted {
            true => stripes::obstacle(id, stores, &rules, &writable),
            false => (live_bytes > 0 && self.crowded.contains(&home)).then(|| {
                format!("coded data changes its form only in pools below {GROWTH_PERCENT_MAX} %")
            }),
        });
    }
}
