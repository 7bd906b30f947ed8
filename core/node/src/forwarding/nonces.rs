//! [`Nonces`]: the changes that other nodes have sent, so that a duplicate is not executed.
//!
//! A sender's nonces rise, also across its restarts. So a receiver remembers the newest few, and
//! refuses everything older.
//! Invariant: no nonce of a sender is admitted twice, however late its copy arrives.
//! Pure.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::NodeId;

/// Nonces remembered for each sender: far more than it has under way, and so can reorder.
const REMEMBERED: usize = 1024;
/// The low bits count the requests of one start: five years at 100,000 a second.
const COUNTER_BITS: u32 = 44;

/// The first nonce of a node in this `start` of its system store.
pub(super) fn first_of(start: u64) -> u64 {
    start << COUNTER_BITS
}

/// Bounded by the number of nodes.
#[derive(Default)]
pub(crate) struct Nonces(BTreeMap<NodeId, BTreeSet<u64>>);

impl Nonces {
    /// Whether this is certainly the first copy of the request.
    pub(crate) fn admit(&mut self, sender: NodeId, nonce: u64) -> bool {
        let seen = self.0.entry(sender).or_default();
        if !seen.insert(nonce) {
            return false;
        }
        seen.len() <= REMEMBERED || seen.pop_first() != Some(nonce)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nonce_is_admitted_once_however_late_its_copy_is() {
        let (mut nonces, a, b) = (Nonces::default(), NodeId(1), NodeId(2));
        let admitted = [(a, 2), (a, 1), (a, 2), (b, 2)].map(|(node, n)| nonces.admit(node, n));
        assert_eq!(admitted, [true, true, false, true]);
        assert!((3..5000).all(|nonce| nonces.admit(a, nonce)));
        assert!((1..5000).all(|nonce| !nonces.admit(a, nonce)));
        assert!(nonces.admit(a, first_of(1)));
        assert_eq!(nonces.0[&a].len(), REMEMBERED);
    }
}
