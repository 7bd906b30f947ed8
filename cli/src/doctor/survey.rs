//! [`Survey`]: asks every node that it can find, and the cluster if that has a quorum.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use hedgerow_admin::{AdminClient, AdminError, ClusterStatus, DiskDetails, DiskFilter, ErrorCode};
use hedgerow_env::Env;
use hedgerow_protocol::{Inspection, InspectionFinding as Finding};

use super::server::Checker;
use super::{broken, cluster, delivery, server, warning};
use crate::client::Session;
use crate::local_node;

/// A node's own checks end sooner.
const NODE_TIMEOUT: Duration = Duration::from_secs(15);
const NODES_AT_ONCE: usize = 32;

/// A node's answer.
pub(super) struct Inspected {
    pub(super) inspection: Inspection,
    /// How far its clock is ahead of this machine's.
    pub(super) offset_ms: i64,
}

#[derive(Default)]
pub(super) struct Survey {
    pub(super) nodes: Vec<Inspected>,
    /// Addresses that gave no answer, and why.
    pub(super) silent: Vec<(String, AdminError)>,
    pub(super) status: Option<ClusterStatus>,
    pub(super) disks: Vec<DiskDetails>,
    pub(super) has_checked_keys: bool,
    /// The faults first.
    pub(super) findings: Vec<Finding>,
}

async fn inspect(env: &Env, address: &str, with_files: bool) -> Result<Inspected, AdminError> {
    let unreachable = |text: String| AdminError::new(ErrorCode::Unreachable, text);
    let client = AdminClient::new(env.clone(), vec![address.into()]);
    let client = client.map_err(|error| unreachable(error.to_string()))?;
    let answer = env.timeout(NODE_TIMEOUT, client.inspect(with_files)).await;
    let inspection = answer.map_err(|_| unreachable("no answer in time".into()))??;
    // The node reads its clock last, so only the way back counts.
    let offset_ms = inspection
        .wall
        .0
        .cast_signed()
        .saturating_sub(env.wall().0.cast_signed());
    Ok(Inspected {
        inspection,
        offset_ms,
    })
}

impl Survey {
    pub(super) async fn take(session: &Session, with_files: bool) -> Self {
        let (mut survey, step) = (Self::default(), Cell::new("asking each node"));
        let work = async {
            survey
                .ask_nodes(session, session.addresses.clone(), with_files)
                .await;
            step.set("checking this server");
            survey.check_this_server(session).await;
            step.set("asking the cluster");
            survey.ask_cluster(session).await;
            // The status may list nodes that no answer has named.
            let nodes = survey.status.iter().flat_map(|status| &status.nodes);
            let nodes = nodes.filter(|node| node.replaced_by.is_none() && !survey.has(&node.name));
            let addresses = nodes.map(|node| node.address.clone()).collect();
            survey.ask_nodes(session, addresses, with_files).await;
        };
        session.show(|| step.get().into(), Box::pin(work)).await;
        survey.findings.extend(cluster::reachability(&survey));
        survey.findings.extend(cluster::clocks(&survey.nodes));
        for node in &survey.nodes {
            survey
                .findings
                .extend(node.inspection.findings.iter().cloned());
        }
        survey
            .findings
            .sort_by_key(|it| (!it.is_broken, it.message.clone()));
        survey.findings.dedup();
        survey
    }

    /// The cluster's nodes that have not checked themselves.
    pub(super) fn unchecked_nodes(&self) -> Vec<&str> {
        let nodes = self.status.iter().flat_map(|status| &status.nodes);
        let nodes = nodes.filter(|node| node.replaced_by.is_none() && !self.has(&node.name));
        nodes.map(|node| &*node.name).collect()
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.nodes.iter().any(|node| node.inspection.name == name)
    }

    /// Those at `next`, and then those that they know.
    async fn ask_nodes(&mut self, session: &Session, mut next: Vec<String>, with_files: bool) {
        let mut asked = BTreeSet::from_iter(self.silent.iter().map(|(address, _)| address.clone()));
        next.retain(|address| !asked.contains(address));
        while !next.is_empty() {
            asked.extend(next.iter().cloned());
            let asking = stream::iter(next).map(async |address| {
                let answer = inspect(&session.env, &address, with_files).await;
                (address, answer)
            });
            for (address, answer) in asking
                .buffer_unordered(NODES_AT_ONCE)
                .collect::<Vec<_>>()
                .await
            {
                match answer {
                    Ok(node) if self.has(&node.inspection.name) => {}
                    Ok(node) => self.nodes.push(node),
                    Err(error) => self.silent.push((address, error)),
                }
            }
            let peers = self.nodes.iter().flat_map(|node| &node.inspection.peers);
            let new = peers.filter(|peer| !asked.contains(&peer.address) && !self.has(&peer.name));
            next = Vec::from_iter(BTreeSet::from_iter(new.map(|peer| peer.address.clone())));
        }
    }

    /// If its node has not answered for itself.
    async fn check_this_server(&mut self, session: &Session) {
        let is_silent = |own: &String| self.silent.iter().any(|(address, _)| address == own);
        if session.is_local && session.addresses.first().is_none_or(is_silent) {
            let checking = server::check(
                &session.env,
                Checker::Command,
                local_node::config_path(),
                Vec::new(),
            );
            self.findings.extend(checking.await);
        }
        if session.addresses.is_empty() {
            let message = "no node was asked, because the configuration gave no address";
            self.findings.push(broken(
                "reachability",
                message,
                "name a node with --connect",
            ));
        }
    }

    async fn ask_cluster(&mut self, session: &Session) {
        let is_off = |(_, error): &(String, AdminError)| error.code == ErrorCode::Unreachable;
        if self.nodes.is_empty() && self.silent.iter().all(is_off) {
            return;
        }
        let status = match session.client.status_with_savings().await {
            Ok(status) => status,
            Err(error) => {
                let cure = "start the nodes that are down. If they are lost for good, see `hedgerow recover --help`";
                let message = format!("the cluster gives no status: {error}");
                self.findings.push(broken("reachability", message, cure));
                return;
            }
        };
        match crate::disk::all_pages(session, DiskFilter::default()).await {
            Ok(disks) => self.disks = disks,
            Err(error) => {
                let message = format!("the disks cannot be listed: {error}");
                self.findings
                    .push(warning("exports", message, "run `hedgerow doctor` again"));
            }
        }
        self.findings
            .extend(cluster::of_status(&status, &self.disks));
        if let Ok(trashed) = crate::trash::entries(&session.client).await {
            self.findings.extend(cluster::trash(&status, &trashed));
        }
        self.status = Some(status);
        self.findings.extend(delivery::check(&session.client).await);
        // It needs the role admin. The alerts have a key service that fails.
        if let Ok(kms) = session.client.kms_status().await {
            self.findings.extend(cluster::keys(&kms));
            self.has_checked_keys = true;
        }
    }
}
