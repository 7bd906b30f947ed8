//! Checks a backup target from every proxy node, before it is added.
//!
//! Equal paths need not be one directory. So one node creates the repository, and the others must
//! find the same id.

use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_net::Peer;
use hedgerow_protocol::{
    BackupTargetRecord, Liveness, NodeRecord, NodeReply, NodeRequest, ProbeStep, Roles, TargetProbe,
};

use super::Backups;
use crate::control::AdminError;

/// Longer than a node waits for a target. Two in a row fit the client's time-out of 20 s.
const PROBE_TIMEOUT: Duration = Duration::from_secs(8);
const DIRECTORY_CURE: &str = "Mount the same directory on every proxy node, give it to the node's \
    user, and add it to ReadWritePaths with `systemctl edit hedgerow`";
const S3_CURE: &str = "Check the endpoint, the bucket and the key";

/// A node's name, and what it has found if it has answered.
type NodeProbe<'a> = (&'a str, Option<TargetProbe>);

impl Backups {
    /// Returns the warnings.
    pub(super) async fn check_target(
        &self,
        target: BackupTargetRecord,
    ) -> Result<Vec<String>, AdminError> {
        let (topology, view) = (
            self.cluster.topology().await?,
            self.groups.directory().view(),
        );
        let proxies = (topology.nodes.iter()).filter(|node| node.roles.contains(Roles::PROXY));
        let proxies = proxies.filter(|node| view.liveness_of(node) != Liveness::Failed);
        let (up, down): (Vec<_>, Vec<_>) =
            proxies.partition(|node| view.liveness_of(node) == Liveness::Up);
        let mut found = Vec::new();
        if let Some((first, others)) = up.split_first() {
            found.push(self.probe(first, &target, ProbeStep::Create).await);
            let reads = others
                .iter()
                .map(|node| self.probe(node, &target, ProbeStep::Read));
            found.extend(join_all(reads).await);
        }
        let is_new = matches!(
            found.first(),
            Some((_, Some(TargetProbe::Reached { is_new: true, .. })))
        );
        found.extend(down.into_iter().map(|node| (node.name.as_str(), None)));
        let verdict = judge(found);
        if is_new && verdict.is_err() {
            // Below a missing mount it would later take backups unnoticed.
            self.probe(up[0], &target, ProbeStep::Discard).await;
        }
        verdict.map_err(|faults| {
            let cure = if target.s3.is_some() {
                S3_CURE
            } else {
                DIRECTORY_CURE
            };
            let (url, faults) = (&target.url, faults.join("; "));
            AdminError::invalid(format!(
                "{url} is not added: {faults}. {cure}, or add it without the check (CLI: \
                 --no-check)"
            ))
        })
    }

    /// Whether a proxy node finds a repository at `target`.
    pub(super) async fn has_repository(
        &self,
        target: &BackupTargetRecord,
    ) -> Result<bool, AdminError> {
        let (topology, view) = (
            self.cluster.topology().await?,
            self.groups.directory().view(),
        );
        let mut proxies = (topology.nodes.iter()).filter(|node| node.roles.contains(Roles::PROXY));
        let Some(node) = proxies.find(|node| view.liveness_of(node) == Liveness::Up) else {
            return Ok(false);
        };
        let (_, found) = self.probe(node, target, ProbeStep::Read).await;
        Ok(matches!(
            found,
            Some(TargetProbe::Reached {
                repository: Some(_),
                ..
            })
        ))
    }

    async fn probe<'a>(
        &self,
        node: &'a NodeRecord,
        target: &BackupTargetRecord,
        step: ProbeStep,
    ) -> NodeProbe<'a> {
        let (peer, target) = (
            Peer::new(node.address.clone(), node.node),
            Box::new(target.clone()),
        );
        let request = NodeRequest::ProbeTarget { target, step };
        match self
            .groups
            .node_request(&peer, &request, PROBE_TIMEOUT)
            .await
        {
            Some(NodeReply::Target(probe)) => (&node.name, Some(probe)),
            _ => (&node.name, None),
        }
    }
}

/// The warnings, or else the faults.
fn judge(found: Vec<NodeProbe<'_>>) -> Result<Vec<String>, Vec<String>> {
    let (mut warnings, mut faults, mut first) = (Vec::new(), Vec::new(), None);
    let (mut readers, mut has_writer) = (Vec::new(), false);
    for (node, probe) in found {
        match probe {
            Some(TargetProbe::Unusable(why)) => faults.push(format!("on {node}, {why}")),
            Some(TargetProbe::Reached {
                repository,
                write_error,
                ..
            }) => {
                let (other, id) = first.get_or_insert_with(|| (node, repository.clone()));
                if *id != repository {
                    faults.push(format!(
                        "{node} does not see the same repository as {other}"
                    ));
                }
                has_writer |= write_error.is_none();
                readers.extend(write_error.map(|why| format!("{node} can only restore: {why}")));
            }
            _ => warnings.push(format!("{node} has not checked the target")),
        }
    }
    // A target that no node can write may be meant for restores.
    match has_writer {
        true => faults.extend(readers),
        false => warnings.extend(readers),
    }
    if faults.is_empty() {
        Ok(warnings)
    } else {
        Err(faults)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_that_answers_must_see_the_same_repository() {
        let sees = |id: Option<&str>| {
            let (repository, write_error) = (id.map(Into::into), None);
            Some(TargetProbe::Reached {
                repository,
                is_new: false,
                write_error,
            })
        };
        let with = |third| {
            judge(vec![
                ("a", sees(Some("1"))),
                ("b", sees(Some("1"))),
                ("c", third),
            ])
        };
        assert_eq!(with(sees(Some("1"))), Ok(Vec::new()));
        assert_eq!(with(None), Ok(vec!["c has not checked the target".into()]));
        for other in [None, Some("2")] {
            let fault = "c does not see the same repository as a";
            assert_eq!(with(sees(other)), Err(vec![fault.into()]));
        }
        assert_eq!(
            with(Some(TargetProbe::Unusable("x".into()))),
            Err(vec!["on c, x".into()])
        );
    }
}
