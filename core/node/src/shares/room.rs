//! [`ClusterRoom`]: how much a share can still store in the cluster, for `df`.
//!
//! Invariant: only nodes that have answered count, so it errs on the low side. If they are too few to
//! hold the copies, it is unknown.
//! Does not: know racks, tiers or compression, or refuse a write.

use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::{Instant, Scheme};
use hedgerow_net::Peer;
use hedgerow_protocol::{DiskEntry, Liveness, NodeRecord, NodeReply, NodeRequest, NodeState};
use hedgerow_proxy::Proxy;

/// How long an answer is used.
const AGE_MAX: Duration = Duration::from_secs(2);
/// A node reports its pools within 200 ms.
const NODE_TIMEOUT: Duration = Duration::from_millis(500);

/// How a share's data is stored.
#[derive(Clone, Copy)]
pub(super) struct Redundancy {
    copies: u8,
    scheme: Option<Scheme>,
}

impl Redundancy {
    pub(super) fn of(share: &DiskEntry) -> Self {
        Self {
            copies: share.record.policy.replication_factor,
            scheme: share.options.erasure().map(|it| it.scheme),
        }
    }
}

pub(super) struct ClusterRoom {
    redundancy: Mutex<Redundancy>,
    /// Held while the nodes are asked.
    known: tokio::sync::Mutex<Option<(Instant, Option<u64>)>>,
}

impl ClusterRoom {
    pub(super) fn new(share: &DiskEntry) -> Self {
        Self {
            redundancy: Mutex::new(Redundancy::of(share)),
            known: tokio::sync::Mutex::default(),
        }
    }

    /// Takes effect within [`AGE_MAX`].
    pub(super) fn follow(&self, redundancy: Redundancy) {
        *self.redundancy.lock().expect("no panic under this lock") = redundancy;
    }

    pub(super) async fn bytes(&self, proxy: &Proxy) -> Option<u64> {
        let (env, groups) = (proxy.env(), proxy.groups());
        let mut known = self.known.lock().await;
        if let Some((_, bytes)) = known.filter(|(at, _)| env.now().since(*at) < AGE_MAX) {
            return bytes;
        }
        let view = groups.directory().view();
        let takes_data = |node: &&NodeRecord| {
            node.keeps_data()
                && node.state == NodeState::Up
                && view.liveness_of(node) == Liveness::Up
        };
        let nodes = view.topology.nodes.iter().filter(takes_data);
        let peers: Vec<_> = nodes
            .map(|node| Peer::new(node.address.clone(), node.node))
            .collect();
        let mut asked = Vec::new();
        for peer in &peers {
            asked.push(groups.node_request(peer, &NodeRequest::Pools, NODE_TIMEOUT));
        }
        let mut free = Vec::new();
        for reply in join_all(asked).await {
            if let Some(NodeReply::Pools(pools)) = reply {
                free.push(pools.iter().filter_map(|pool| pool.available_bytes).sum());
            }
        }
        // With a node down, writes go on with a copy less.
        let answered = free.len();
        let Redundancy { copies, scheme } =
            *self.redundancy.lock().expect("no panic under this lock");
        let copies = usize::from(copies);
        let bytes = match scheme.filter(|it| answered >= it.width().into()) {
            Some(it) => Some(fitting(free, it.width().into()).saturating_mul(it.data().into())),
            None => (answered > copies / 2).then(|| fitting(free, copies.min(answered))),
        };
        *known = Some((env.now(), bytes));
        bytes
    }
}

/// The most bytes of which `copies` fit on different nodes, which have so much `free`.
fn fitting(mut free: Vec<u64>, copies: usize) -> u64 {
    free.sort_unstable_by(|one, other| other.cmp(one));
    // The largest nodes hold one copy each at most, and the rest share the others.
    let shared = |largest: usize| {
        let rest: u128 = free[largest..].iter().copied().map(u128::from).sum();
        u64::try_from(rest / (copies - largest) as u128).unwrap_or(u64::MAX)
    };
    (0..copies).map(shared).min().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_node_holds_two_copies() {
        assert_eq!(fitting(vec![10, 1000, 20], 3), 10);
        assert_eq!(fitting(vec![10, 1000, 20], 2), 30);
        assert_eq!(fitting(vec![30, 30, 30, 30], 3), 40);
        assert_eq!(fitting(vec![5, 7], 1), 12);
    }
}
