//! The disks' placement rules, cached from the root for all shards that are led on this node.
//!
//! Invariant: one task fetches, so the cache never goes back to an older listing.
//! Does not: expire. While the root is unreachable, placement goes on with what is cached.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{ClusterState, DiskEntries, Policy};

use super::Asked;
use super::demand::Demand;
use crate::placement::Rules;

/// How long a write that needs a placement waits for the root: half of one attempt of its request.
const ROOT_WAIT: Duration = Duration::from_millis(750);

/// One listing of the root's disks.
#[derive(Debug, Default)]
pub(crate) struct Policies {
    /// The listing is at least as new as the cluster state with this index.
    pub(crate) state_index: u64,
    pub(crate) disks: BTreeMap<VirtualDiskId, Rules>,
}

impl Policies {
    /// `entries` must have been asked for after `state` was known.
    pub(crate) fn new(state: &ClusterState, entries: DiskEntries) -> Self {
        let disks = entries.entries.into_iter().map(|entry| {
            let rules = Rules {
                data_centres: entry.options.data_centres(),
                policy: entry.record.policy,
            };
            (entry.record.disk, rules)
        });
        Self {
            state_index: state.index,
            disks: disks.collect(),
        }
    }

    /// Whether it has every change of a policy that `state` knows of.
    pub(crate) fn is_current(&self, state: &ClusterState) -> bool {
        self.state_index >= state.policy_index
    }
}

/// The newest listing, and those who wait for a newer one.
#[derive(Default)]
pub(crate) struct PolicyCache {
    newest: Mutex<Arc<Policies>>,
    pub(crate) refreshes: Demand<(), ()>,
}

impl PolicyCache {
    pub(crate) fn get(&self) -> Arc<Policies> {
        Arc::clone(&self.newest.lock().expect("no panic under this lock"))
    }

    pub(crate) fn set(&self, policies: Policies) {
        *self.newest.lock().expect("no panic under this lock") = Arc::new(policies);
    }
}

impl Asked<'_> {
    /// The rules of `disk`: the root's if it answers soon, else the cached ones, else those of the
    /// policy that the request brought.
    pub(super) async fn rules(&self, disk: VirtualDiskId, requested: &Policy) -> Rules {
        let service = &self.service.0;
        let cached = service.policies.get();
        if !cached.disks.contains_key(&disk) || !cached.is_current(&service.directory.view().state)
        {
            let refresh = service.policies.refreshes.ask(());
            // Whatever the outcome, the cache is the best that there is afterwards.
            service.env.timeout(ROOT_WAIT, refresh).await.ok();
        }
        let known = service.policies.get().disks.get(&disk).cloned();
        known.unwrap_or_else(|| Rules::of_policy(requested))
    }
}
