//! [`Vacancies`]: which other node has room for a bucket or a share, for a node that has none.
//!
//! Invariant: what is remembered is only a hint. A node that has filled up since passes the disk on.
//! A disk that comes back is not passed to the same node again, since that may be unable to attach it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::{Env, Instant, NodeId, VirtualDiskId};
use hedgerow_net::{GroupClient, Peer};
use hedgerow_protocol::{HeldKind, NodeReply, NodeRequest};

use super::lookup::live_proxies;

/// How long a node's answer holds.
const LIFETIME: Duration = Duration::from_secs(2);
/// How long a disk is not passed to the same node again: about as long as a request is retried.
const PASSED_LIFETIME: Duration = Duration::from_secs(10);
/// Nodes that are asked at once. Most have room, or none has.
const ASKED_AT_ONCE: usize = 8;
/// A node answers from memory.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Vacancies {
    env: Env,
    kind: HeldKind,
    /// How many more each node can hold, and when it said so.
    known: Mutex<BTreeMap<NodeId, (u32, Instant)>>,
    /// The disks that were passed on lately, oldest first.
    passed: Mutex<VecDeque<(Instant, VirtualDiskId, NodeId)>>,
}

impl Vacancies {
    pub(crate) fn new(env: &Env, kind: HeldKind) -> Self {
        Self {
            env: env.clone(),
            kind,
            known: Mutex::default(),
            passed: Mutex::default(),
        }
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<NodeId, (u32, Instant)>> {
        self.known.lock().expect("no panic under this lock")
    }

    fn passed(&self) -> MutexGuard<'_, VecDeque<(Instant, VirtualDiskId, NodeId)>> {
        let mut passed = self.passed.lock().expect("no panic under this lock");
        let now = self.env.now();
        while passed
            .pop_front_if(|(at, ..)| now.since(*at) >= PASSED_LIFETIME)
            .is_some()
        {}
        passed
    }

    /// The proxy with the most room, of those that are up and `is_permitted`. It counts as having
    /// one place less from now on.
    pub(crate) async fn take(
        &self,
        groups: &GroupClient,
        disk: VirtualDiskId,
        is_permitted: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let (mut permitted, now) = (live_proxies(groups, is_permitted), self.env.now());
        for (.., node) in self.passed().iter().filter(|it| it.1 == disk) {
            permitted.retain(|other| other != node);
        }
        let mut unknown = permitted.clone();
        {
            let mut known = self.known();
            known.retain(|_, (_, at)| now.since(*at) < LIFETIME);
            unknown.retain(|node| !known.contains_key(node));
        }
        // So that full nodes do not all turn to the same ones.
        let first = self.env.random("vacancies").index(unknown.len().max(1));
        unknown.rotate_left(first);
        let mut batches = unknown.chunks(ASKED_AT_ONCE);
        loop {
            if let Some(node) = self.take_known(&permitted) {
                self.passed().push_back((self.env.now(), disk, node));
                return Some(node);
            }
            join_all(batches.next()?.iter().map(|node| self.ask(groups, *node))).await;
        }
    }

    fn take_known(&self, permitted: &[NodeId]) -> Option<NodeId> {
        let mut known = self.known();
        let rooms = known
            .iter_mut()
            .filter(|(node, _)| permitted.contains(node));
        let (node, (room, _)) = rooms.max_by_key(|(_, (room, _))| *room)?;
        *room = room.checked_sub(1)?;
        Some(*node)
    }

    async fn ask(&self, groups: &GroupClient, node: NodeId) {
        let mut room = 0;
        if let Some(address) = groups.directory().address_of(node) {
            let (peer, request) = (Peer::new(address, node), NodeRequest::Room(self.kind));
            if let Some(NodeReply::Room(free)) =
                groups.node_request(&peer, &request, ASK_TIMEOUT).await
            {
                room = free;
            }
        }
        self.known().insert(node, (room, self.env.now()));
    }
}
