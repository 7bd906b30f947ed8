//! Keeps the policy of attached disks current, without attaching them again.
//!
//! Invariant: a stale policy is safe. It decides only whether new data is compressed, coded or cached, and
//! which domains a write quorum spans; the members and W of a write come from its container's
//! placement.

use hedgerow_env::Scheme;
use hedgerow_protocol::{Codec, DiskEntry, Lineage, Policy};

use super::DiskLease;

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

impl DiskLease {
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

    /// Whether the root has changed any policy since this one was read. `index` is its policy index.
    pub(crate) fn is_policy_stale(&self, index: u64) -> bool {
        self.with_policy(|known| known.index < index)
    }

    /// Takes the policy from `entry`, which the root has listed at that index.
    pub(crate) fn learn_policy(&self, index: u64, entry: Option<&DiskEntry>) {
        self.with_policy(|known| {
            known.index = index;
            if let Some(entry) = entry {
                known.policy = entry.record.policy.clone();
                known.codec = entry.options.codec();
                known.scheme = entry.options.erasure().map(|it| it.scheme);
            }
        });
    }

    fn with_policy<T>(&self, act: impl FnOnce(&mut KnownPolicy) -> T) -> T {
        act(&mut self.policy.lock().expect("no panic under this lock"))
    }
}
