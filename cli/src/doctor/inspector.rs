//! A node's answers to `doctor` and `support-bundle`, and its report of its machine.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all, join3};
use hedgerow_admin::{AdminClient, ScheduledBackup};
use hedgerow_env::{BoxFuture, Instant, StreamKind};
use hedgerow_node::{Inspector, Node};
use hedgerow_protocol::{
    BackupForecast, BackupTargetRecord, FEATURE_LEVEL, HostReport, InspectedPeer, Inspection,
    InspectionFinding as Finding, Liveness, NodeRecord, Principal, Roles, TargetProbe,
};

use super::server::Checker;
use super::{expiry, redact, server, targets, warning};
use crate::api::NodeHost;
use crate::{config_file, log, process_metrics};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The peers that one node tries to reach.
const TRIED_MAX: usize = 64;
const FILES_TIMEOUT: Duration = Duration::from_secs(5);
/// With thousands of disks the page of metrics would not fit a message.
const METRICS_BYTES_MAX: usize = 4 << 20;

struct Process {
    node: Node,
    name: String,
    config: Option<PathBuf>,
    protocols: Option<Vec<&'static str>>,
    started: Instant,
    processors: u32,
}

/// `config` is its file, and the client protocols in it. A node of `hedgerow dev` has none.
pub(crate) fn install(node: &Node, name: &str, config: Option<(&Path, Vec<&'static str>)>) {
    let (config, protocols) = config.unzip();
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    node.install_inspector(Arc::new(Process {
        node: node.clone(),
        name: name.into(),
        config: config.map(Path::to_owned),
        protocols,
        started: node.env().now(),
        processors: processors.try_into().unwrap_or(u32::MAX),
    }));
}

impl Process {
    /// Tries those after this node first, so that in a large cluster each is tried by some.
    async fn peers(&self) -> Vec<InspectedPeer> {
        let (env, view) = (self.node.env(), self.node.groups().directory().view());
        let status = |node: &NodeRecord| view.state.node(node.node).cloned().unwrap_or_default();
        let mut nodes = Vec::from_iter(
            view.topology
                .nodes
                .iter()
                .filter(|it| status(it).replaced_by.is_none()),
        );
        let own = nodes.iter().position(|node| node.name == self.name);
        nodes.rotate_left(own.unwrap_or(0));
        let mut looks = Vec::new();
        for (index, node) in nodes.into_iter().enumerate() {
            let status = status(node);
            looks.push(async move {
                let mut is_reachable = None;
                if index <= TRIED_MAX && node.name != self.name {
                    let connecting = env.network().connect(&node.address, StreamKind::Client);
                    is_reachable = Some(matches!(
                        env.timeout(CONNECT_TIMEOUT, connecting).await,
                        Ok(Ok(_))
                    ));
                }
                InspectedPeer {
                    name: node.name.clone(),
                    address: node.address.clone(),
                    may_be_down: status.drained || status.maintenance.is_some(),
                    is_reachable,
                }
            });
        }
        join_all(looks).await
    }

    /// Only proxies run scheduled backups.
    async fn backup_targets(&self) -> Vec<Finding> {
        let topology = self.node.groups().directory().topology();
        let is_own_proxy =
            |node: &NodeRecord| node.name == self.name && node.roles.contains(Roles::PROXY);
        if !topology.nodes.iter().any(is_own_proxy) {
            return Vec::new();
        }
        let (env, client) = (self.node.env(), self.client());
        // Every proxy would find the same, and reading all manifests is slow.
        let is_first = self.is_first_proxy();
        let of_expiry = async {
            match is_first {
                true => expiry::check(env, &client).await,
                false => Vec::new(),
            }
        };
        let (mut findings, more) = join(targets::check(env, &client, &self.name), of_expiry).await;
        findings.extend(more);
        findings
    }

    /// Whether this node comes first among the proxies that are up.
    fn is_first_proxy(&self) -> bool {
        let view = self.node.groups().directory().view();
        let mut proxies = (view.topology.nodes.iter()).filter(|it| it.roles.contains(Roles::PROXY));
        let first = proxies.find(|node| view.liveness_of(node) == Liveness::Up);
        first.is_some_and(|node| node.name == self.name)
    }

    /// Acts as the node.
    fn client(&self) -> AdminClient {
        let host = Arc::new(NodeHost(self.node.clone()));
        AdminClient::local(self.node.env().clone(), host, Principal::local())
    }

    async fn files(&self) -> Vec<(String, String)> {
        let env = self.node.env();
        let metrics = env
            .timeout(FILES_TIMEOUT, Box::pin(self.node.metrics_text()))
            .await;
        let mut metrics = process_metrics::text() + &metrics.unwrap_or_default();
        metrics.truncate(metrics.floor_char_boundary(METRICS_BYTES_MAX));
        let log = redact::log(log::recent(&self.name).iter().map(String::as_str));
        let mut files = vec![("metrics.txt".into(), metrics), ("log.txt".into(), log)];
        if let Some(path) = self.config.clone() {
            let reading = env.blocking("doctor", move || redact::config(&path));
            files.extend(
                env.timeout(FILES_TIMEOUT, reading)
                    .await
                    .map(|text| ("config.json".into(), text)),
            );
        }
        files
    }
}

impl Inspector for Process {
    fn host(&self) -> HostReport {
        let read = |path| std::fs::read_to_string(path).unwrap_or_default();
        let load = read("/proc/loadavg")
            .split(' ')
            .next()
            .and_then(|it| it.replace('.', "").parse::<u32>().ok());
        let status = read("/proc/self/status");
        let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let resident_kib =
            resident.and_then(|it| it.split_whitespace().next()?.parse::<u64>().ok());
        let mut report = HostReport {
            version: env!("CARGO_PKG_VERSION").into(),
            feature_level: FEATURE_LEVEL,
            uptime_seconds: self.node.env().now().since(self.started).as_secs(),
            // The kernel prints two decimals, so the digits are the percentage.
            load_percent: load.map(|percent| percent / self.processors),
            processors: self.processors,
            resident_bytes: resident_kib.map(|kib| kib << 10),
            ..HostReport::default()
        };
        if let Some(protocols) = &self.protocols {
            report.set_gateways(protocols);
        }
        report
    }

    fn configured_capacity<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Option<u64>> {
        Box::pin(async move {
            let (env, path) = (self.node.env(), self.config.clone()?);
            let read = move || Some(config_file::read_without_snitch(&path).ok()?.node.pools);
            let reading = env.timeout(FILES_TIMEOUT, env.blocking("config", read));
            let pools = reading.await.ok()??;
            let pool = pools.iter().find(|pool| pool.directory == directory)?;
            Some(pool.capacity_bytes)
        })
    }

    fn probe_target(
        &self,
        target: BackupTargetRecord,
        step: hedgerow_protocol::ProbeStep,
    ) -> Option<BoxFuture<'_, TargetProbe>> {
        Some(Box::pin(targets::probe(self.node.env(), target, step)))
    }

    fn forecast_expiry(
        &self,
        target: String,
        jobs: Vec<ScheduledBackup>,
    ) -> BoxFuture<'_, Result<BackupForecast, String>> {
        Box::pin(
            async move { expiry::preview(self.node.env(), &self.client(), &target, &jobs).await },
        )
    }

    fn inspect(&self, with_files: bool) -> BoxFuture<'_, Inspection> {
        Box::pin(async move {
            let (env, name) = (self.node.env(), self.name.clone());
            let checks = async {
                let peers = self.peers().await;
                let members = peers.iter().map(|peer| peer.address.clone()).collect();
                let findings = match self.config.clone() {
                    Some(config) => server::check(env, Checker::Node, config, members).await,
                    None => Vec::new(),
                };
                (peers, findings)
            };
            let files = async {
                if with_files {
                    self.files().await
                } else {
                    Vec::new()
                }
            };
            let targets = Box::pin(self.backup_targets());
            let ((peers, mut findings), files, of_targets) = join3(checks, files, targets).await;
            findings.extend(of_targets);
            if let Some(reason) = self.node.waits_for() {
                let message = format!("{name} does not serve yet: {reason}");
                findings.push(warning(
                    "reachability",
                    message,
                    "start the nodes that it waits for; new seeds must list the same `seeds`",
                ));
            }
            Inspection {
                name,
                wall: env.wall(),
                peers,
                findings,
                files,
                ..Inspection::default()
            }
        })
    }
}
