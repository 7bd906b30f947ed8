//! Finds the nodes that have survived, and checks the operator's list of those that have not.
//!
//! Invariant: no recovery goes on while a node of the cluster is unaccounted for, or serves.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::{NetworkError, NodeId, StreamKind};
use hedgerow_net::{CallError, GroupClient, Peer};
use hedgerow_protocol::{
    Inventory, NodeRecord, NodeReply, NodeRequest, RecoveryAnswer, RecoveryCall,
};

use super::{Coordinator, RecoveryError};
use crate::root::recovery::Outline;

/// A node that is up describes itself at once.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// A page may have to be read from a slow drive.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const ATTEMPTS: usize = 3;
/// The digits of an id by which a node may be named.
const ID_DIGITS_MIN: usize = 8;

/// Asks `node`, and again if it does not answer.
///
/// # Errors
/// [`RecoveryError`]: it refuses, or stays silent.
pub async fn call(
    groups: &GroupClient,
    node: &NodeRecord,
    call: RecoveryCall,
) -> Result<RecoveryAnswer, RecoveryError> {
    let peer = Peer::new(node.address.clone(), node.node);
    let (name, request) = (&node.name, NodeRequest::Recovery(Box::new(call)));
    for _ in 0..ATTEMPTS {
        match groups.node_request(&peer, &request, CALL_TIMEOUT).await {
            Some(NodeReply::Recovery(answer)) => return Ok(*answer),
            Some(NodeReply::Refused(reason)) => {
                return Err(RecoveryError(format!("{name}: {reason}")));
            }
            _ => {}
        }
    }
    Err(RecoveryError(format!(
        "{name} at {} does not answer",
        node.address
    )))
}

pub(super) fn unexpected(node: &NodeRecord) -> RecoveryError {
    RecoveryError(format!("{} gave an unexpected answer", node.name))
}

/// The nodes in recovery mode; the coordinator first.
pub(super) struct Survivors(pub(super) Vec<Inventory>);

impl Survivors {
    /// Follows `addresses`, and every address that a survivor knows of.
    pub(super) async fn find(
        at: &Coordinator,
        addresses: &[String],
    ) -> Result<Self, RecoveryError> {
        let mut found = Self(vec![inventory(at, &at.own).await?]);
        found
            .follow(at, addresses, BTreeSet::from([at.own.address.clone()]))
            .await?;
        Ok(found)
    }

    /// Looks for the nodes of `former` that have not been found. Returns whether one has survived.
    pub(super) async fn look_for(
        &mut self,
        at: &Coordinator,
        former: &Outline,
    ) -> Result<bool, RecoveryError> {
        let found = self.records();
        let is_missing = |node: &&NodeRecord| found.iter().all(|one| one.node != node.node);
        let missing = Vec::from_iter(former.nodes.iter().filter(is_missing));
        let addresses = Vec::from_iter(missing.iter().map(|node| node.address.clone()));
        let asked = self
            .0
            .iter()
            .flat_map(|one| one.addresses.iter().cloned())
            .collect();
        self.follow(at, &addresses, asked).await?;
        if self.0.len() > found.len() {
            return Ok(true);
        }
        let checks = Vec::from_iter(missing.into_iter().map(|node| check_absent(at, node)));
        join_all(checks)
            .await
            .into_iter()
            .collect::<Result<(), _>>()?;
        Ok(false)
    }

    async fn follow(
        &mut self,
        at: &Coordinator,
        addresses: &[String],
        mut asked: BTreeSet<String>,
    ) -> Result<(), RecoveryError> {
        let found = &mut self.0;
        loop {
            let known = found.iter().flat_map(|one| &one.addresses);
            let new = known
                .chain(addresses)
                .filter(|it| asked.insert((*it).clone()));
            let probes = Vec::from_iter(new.map(|address| describe(at, address.clone())));
            if probes.is_empty() {
                break;
            }
            for record in join_all(probes).await.into_iter().flatten() {
                if found.iter().all(|one| one.record.node != record.node) {
                    found.push(inventory(at, &record).await?);
                }
            }
        }
        found[1..].sort_by(|a, b| a.record.name.cmp(&b.record.name));
        Ok(())
    }

    pub(super) fn records(&self) -> Vec<NodeRecord> {
        self.0.iter().map(|one| one.record.clone()).collect()
    }

    /// Checks that `lost` names exactly the nodes of `former` that are silent. Returns their names.
    pub(super) fn check(
        &self,
        former: &Outline,
        lost: &[String],
    ) -> Result<Vec<String>, RecoveryError> {
        let alive = self.records();
        let is_alive = |node: NodeId| alive.iter().any(|one| one.node == node);
        if let Some(removed) = former.removed.iter().find(|one| is_alive(one.node)) {
            let text = format!("{} was removed from the cluster: stop it", removed.name);
            return Err(RecoveryError(text));
        }
        let silent = Vec::from_iter(former.nodes.iter().filter(|one| !is_alive(one.node)));
        let is_lost = |node: &&NodeRecord| lost.iter().any(|name| is_named(node, name));
        let given_up =
            BTreeSet::from_iter(silent.iter().copied().filter(is_lost).map(|it| it.node));
        for one in &self.0 {
            let coordinator = one.applied.as_ref().map(|applied| &applied.coordinator);
            if let Some(at) = coordinator.filter(|it| !given_up.contains(&it.node)) {
                return Err(RecoveryError(format!(
                    "{} is part of a recovery that was applied at {}: run `hedgerow recover \
                     apply` there to complete it, or add that node to --lost",
                    one.record.name, at.address
                )));
            }
        }
        for name in lost {
            if !silent.iter().any(|node| is_named(node, name)) {
                return Err(RecoveryError(
                    match alive.iter().any(|it| is_named(it, name)) {
                        true => format!("{name:?} answers, so it is not lost"),
                        false => format!("the cluster has no node {name:?}"),
                    },
                ));
            }
        }
        let mut names = Vec::from_iter(silent.iter().map(|node| node.name.clone()));
        names.sort();
        if (silent.iter()).any(|node| !lost.iter().any(|name| is_named(node, name))) {
            return Err(RecoveryError(format!(
                "these nodes do not answer: {}. Start each that still has its data with `hedgerow \
                 node --recovery`. If all of them are lost for good, say so with `--lost {}`",
                names.join(", "),
                names.join(",")
            )));
        }
        Ok(names)
    }
}

fn is_named(node: &NodeRecord, name: &str) -> bool {
    let is_id = name.len() >= ID_DIGITS_MIN && format!("{:016x}", node.node.0).starts_with(name);
    node.name == name || is_id
}

/// Fails if a process listens at the address of `node`, unless that is another node. It may be slow
/// or hung, or refuse this node's certificate, and it is not lost.
async fn check_absent(at: &Coordinator, node: &NodeRecord) -> Result<(), RecoveryError> {
    let (env, peer) = (&at.files.env, Peer::new(node.address.clone(), node.node));
    let cause = match at.groups.rpc().renew(&peer).await {
        Err(CallError::Foreign { .. }) => return Ok(()),
        Err(error) => error.to_string(),
        Ok(()) => "it did not describe itself in time, or is in no cluster".to_owned(),
    };
    let connecting = env.network().connect(&node.address, StreamKind::Rpc);
    match env.timeout(PROBE_TIMEOUT, connecting).await {
        Ok(Ok(_) | Err(NetworkError::Untrusted { .. })) => Err(RecoveryError(format!(
            "{} accepts connections at {}, so it is not lost, but it cannot take part: {cause}. See \
             its log and repeat the command, or stop it if its data is to be given up",
            node.name, node.address
        ))),
        _ => Ok(()),
    }
}

/// The node of this cluster that answers at `address`.
async fn describe(at: &Coordinator, address: String) -> Option<NodeRecord> {
    let peer = Peer::anyone_at(address);
    let asked = (at.groups).node_request(&peer, &NodeRequest::Describe, PROBE_TIMEOUT);
    match asked.await? {
        NodeReply::Described {
            record, cluster, ..
        } if cluster == Some(at.cluster) => Some(record),
        _ => None,
    }
}

async fn inventory(at: &Coordinator, node: &NodeRecord) -> Result<Inventory, RecoveryError> {
    match call(&at.groups, node, RecoveryCall::Inventory).await? {
        RecoveryAnswer::Inventory(Some(inventory)) => Ok(*inventory),
        RecoveryAnswer::Inventory(None) => Err(RecoveryError(format!(
            "{} at {} is running normally: restart it with `hedgerow node --recovery`, or stop it \
             if it is an empty replacement",
            node.name, node.address
        ))),
        _ => Err(unexpected(node)),
    }
}
