//! Keeps the policy of attached disks current, without attaching them again.
//!
//! Invariant: a stale policy is safe. It decides only whether new data is compressed, coded or cached, and
//! which domains a write quorum spans; the members and W of a write come from its container's
//! placement.

use std::time::Duration;

use hedgerow_env::Scheme;
use hedgerow_protocol::{Codec, Lineage, Policy};

use crate::Proxy;
use crate::attachment::disk::Attachment;

/// The root is asked again a second later.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// The policy of an attached disk.
pub(crate) struct KnownPolicy {
    policy: Policy,
    codec: Codec,
    scheme: Option<Scheme>,
    /// It includes every change up to this policy index of the root.
    index: u64,
}

impl KnownPolicy {
    /// A grant does not say how recent it is, so its policy is read once more if any has changed.
    pub(crate) fn granted(policy: Policy, lineage: Option<&Lineage>) -> Self {
        Self {
            policy,
            codec: lineage.map(Lineage::codec).unwrap_or_default(),
            scheme: lineage.and_then(Lineage::erasure).map(|it| it.scheme),
            index: 0,
        }
    }
}

impl Attachment {
    /// The disk's policy as last learned.
    pub(crate) fn policy(&self) -> Policy {
        self.with_policy(|known| known.policy.clone())
    }

    pub(crate) fn codec(&self) -> Codec {
        self.with_policy(|known| known.codec)
    }

    pub(crate) fn scheme(&self) -> Option<Scheme> {
        self.with_policy(|known| known.scheme)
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
        let Ok(listed) = self.groups().disk_entries(None, QUERY_TIMEOUT).await else {
            return;
        };
        for disk in stale {
            let entry = listed.entries.iter().find(|it| it.record.disk == disk.id());
            disk.0.with_policy(|known| {
                known.index = index;
                if let Some(entry) = entry {
                    known.policy = entry.record.policy.clone();
                    known.codec = entry.options.codec();
                    known.scheme = entry.options.erasure().map(|it| it.scheme);
                }
            });
        }
    }
}
