//! The disks' placement rules, cached from the root for all shards that are led on this node.
//!
//! Invariant: one task fetches, so the cache never goes back to an older listing.
//! Does not: expire. While the root is unreachable, placement goes on with what is cached.

use std::borrow::Cow;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::Policy;

use super::Asked;
use super::demand::Demand;
use crate::placement::{Policies, Rules};

/// How long a write that needs a placement waits for the root: half of one attempt of its request.
pub(super) const ROOT_WAIT: Duration = Duration::from_millis(750);

/// The newest listing, and those who wait for a newer one.
#[derive(Default)]
pub(crate) struct PolicyCache {
    newest: Mutex<Arc<Policies>>,
    /// Each names the disks that it has not found.
    pub(crate) refreshes: Demand<Vec<VirtualDiskId>, ()>,
}

impl PolicyCache {
    pub(crate) fn get(&self) -> Arc<Policies> {
        Arc::clone(&self.newest.lock().expect("no panic under this lock"))
    }

    /// Adds disks that are newer than the listing, and that change no other disk's rules.
    pub(crate) fn extend(&self, entries: &[hedgerow_protocol::DiskEntry]) {
        let mut newest = self.newest.lock().expect("no panic under this lock");
        entries
            .iter()
            .for_each(|it| Arc::make_mut(&mut newest).add_entry(it));
    }

    pub(crate) fn set(&self, policies: Policies) {
        *self.newest.lock().expect("no panic under this lock") = Arc::new(policies);
    }
}

impl Asked<'_> {
    /// The rules of `disk`: the root's if it answers soon, else the cached ones, else those of the
    /// policy that the request brought. A new leader asks in any case, which also renews its view: it
    /// may have taken over from a node whose maintenance it has not heard of yet.
    pub(super) async fn rules(&self, disk: VirtualDiskId, requested: &Policy) -> Rules {
        let service = &self.service.0;
        let (term, informed) = (self.replica.leadership().term, &self.front.informed_term);
        let is_known = |cached: Arc<Policies>| {
            cached.knows(disk) && cached.is_current(&service.directory.view().state)
        };
        if informed.load(Ordering::Relaxed) != term || !is_known(service.policies.get()) {
            let refresh = service.policies.refreshes.ask(vec![disk.home()]);
            // Whatever the outcome, the cache is the best that there is afterwards.
            service.env.timeout(ROOT_WAIT, refresh).await.ok();
            informed.store(term, Ordering::Relaxed);
        }
        let policies = service.policies.get();
        let known = policies.rules(disk, None).map(Cow::into_owned);
        known.unwrap_or_else(|| Rules::of_policy(requested))
    }
}
