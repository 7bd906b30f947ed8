//! Keeps a node's cache of the disks' policies up to date, for the shards that it leads.
//!
//! Invariant: a single disk is added only while no policy has changed since the last whole listing.
//! The root counts it as such a change if a new disk alters the rules of any other's data.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{ClusterState, DiskEntries};

use super::Drivers;
use super::reconcile::ROOT_TIMEOUT;
use crate::placement::Policies;

/// So many new disks are asked for one by one, which costs less than a long list.
const LOOKUPS_MAX: usize = 64;

impl Drivers {
    /// Fetches the view and the disks' policies whenever a shard that is led here asks for them.
    pub(super) async fn fetch_policies(self) {
        let cache = self.service.policies();
        loop {
            cache.refreshes.asked().await;
            let requests = cache.refreshes.take();
            if requests.is_empty() || self.client.cluster_view(ROOT_TIMEOUT).await.is_err() {
                continue;
            }
            let state = self.client.directory().view().state;
            let wanted = BTreeSet::from_iter(requests.iter().flat_map(|(disks, _)| disks).copied());
            if self.add_new_disks(&state, wanted).await.is_none() {
                let Some(list) = self.disks_with_data().await else {
                    continue;
                };
                cache.set(Policies::new(&state, &list.entries));
            }
            for (_, done) in requests {
                // One that gave up does not want to know.
                done.send(()).ok();
            }
        }
    }

    /// Adds the `wanted` disks to the cache. `None` if only a whole listing brings it up to date.
    async fn add_new_disks(
        &self,
        state: &ClusterState,
        mut wanted: BTreeSet<VirtualDiskId>,
    ) -> Option<()> {
        let cache = self.service.policies();
        {
            let cached = cache.get();
            wanted.retain(|disk| !cached.knows(*disk));
            let is_current =
                cached.state_index > 0 && cached.is_current(state) && !cached.has_doubled();
            (is_current && (1..=LOOKUPS_MAX).contains(&wanted.len())).then_some(())?;
        }
        let lookups = wanted
            .iter()
            .map(|it| self.client.disk_entry(*it, ROOT_TIMEOUT));
        let lists = try_join_all(lookups).await.ok()?;
        // The data of a deleted or deduplicated disk is placed by the rules of others.
        let is_plain = |it: &hedgerow_protocol::DiskEntry| it.options.dedup_domain().is_none();
        let entries = lists
            .into_iter()
            .map(|mut list| list.entries.pop().filter(is_plain));
        cache.extend(&entries.collect::<Option<Vec<_>>>()?);
        Some(())
    }

    /// The disks, and the deleted ones whose data is kept. Those are asked for second, so a deletion
    /// in between hides no disk. An undelete may, but it raises the policy index.
    async fn disks_with_data(&self) -> Option<DiskEntries> {
        let mut list = self.client.disk_entries(None, ROOT_TIMEOUT).await.ok()?;
        if list.has_retained() {
            let retained = self.client.retained_disks(ROOT_TIMEOUT).await.ok()?;
            list.entries.extend(retained);
        }
        Some(list)
    }
}
