//! Keeps the policy of attached disks current, without attaching them again.
//!
//! Invariant: a stale policy is safe. It decides only whether new data is compressed or cached, and
//! which domains a write quorum spans; the members and W of a write come from its container's
//! placement.

use std::time::Duration;

use hedgerow_protocol::{Policy, RootAnswer, RootQuery};

use crate::Proxy;
use crate::attachment::disk::Attachment;

/// The root is asked again a second later.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// The policy of an attached disk.
pub(crate) struct KnownPolicy {
    policy: Policy,
    /// It includes every change up to this policy index of the root.
    index: u64,
}

impl KnownPolicy {
    /// A grant does not say how recent it is, so its policy is read once more if any has changed.
    pub(crate) fn granted(policy: Policy) -> Self {
        Self { policy, index: 0 }
    }
}

impl Attachment {
    /// The disk's policy as last learned.
    pub(crate) fn policy(&self) -> Policy {
        self.with_policy(|known| known.policy.clone())
    }

    fn with_policy<T>(&self, act: impl FnOnce(&mut KnownPolicy) -> T) -> T {
        act(&mut self.policy.lock().expect("no panic under this lock"))
    }
}

impl Proxy {
    /// Reads the policies of the attached disks again if the root has changed any since.
    pub(crate) async fn refresh_policies(&self) {
        let index = self.groups().directory().view().state.policy_index;
        let mut stale = self.attached();
        stale.retain(|disk| disk.0.with_policy(|known| known.index < index));
        if stale.is_empty() {
            return;
        }
        let listed = self.groups().root_query(RootQuery::Disks, QUERY_TIMEOUT);
        let Ok(RootAnswer::Disks(records)) = listed.await else {
            return;
        };
        for disk in stale {
            let record = records.iter().find(|record| record.disk == disk.id());
            disk.0.with_policy(|known| {
                known.index = index;
                if let Some(record) = record {
                    known.policy = record.policy.clone();
                }
            });
        }
    }
}
