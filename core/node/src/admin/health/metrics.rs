//! Live rates and slow requests: asks every proxy, and adds up the answers.
//!
//! Invariants: a proxy that did not answer is named; a tenant learns of its own disks only, and of
//! no node.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{FutureExt as _, join, join_all};
use hedgerow_env::{NodeId, TenantId, VirtualDiskId};
use hedgerow_net::Peer;
use hedgerow_protocol::{
    DiskCounts, IoCounts, IoStage, LEVEL_SAFE_DEFAULTS, MetricsQuery, MetricsReply, MetricsReport,
    MetricsRequest, NodeMetrics, NodeRecord, NodeReply, NodeRequest, NodeState, Principal, Roles,
    SLOW_REQUESTS_MAX,
};

use super::Health;
use crate::admin::lookup::no_such_disk;
use crate::control::AdminError;

/// A proxy answers from memory. These figures matter most when it is overloaded, so it gets longer
/// than `status` gives it.
const PROXY_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long the root gets to resolve a disk's name before this node's own list does.
const ROOT_TIMEOUT: Duration = Duration::from_millis(300);

impl Health {
    pub(in crate::admin) async fn answer_metrics(
        &self,
        principal: &Principal,
        request: MetricsRequest,
    ) -> Result<MetricsReply, AdminError> {
        let tenant = principal.tenant();
        match request {
            MetricsRequest::Rates { disk, span } => {
                span.check().map_err(AdminError::invalid)?;
                let disks = self.measured_disks(disk, tenant).await?;
                let mut report = self
                    .gather(MetricsQuery::Rates { disks, span }, tenant)
                    .await;
                report.sum.disks.truncate(span.disks.into());
                let mut tenants = report.sum.tenants();
                if let Some(own) = tenant {
                    // A proxy may still count a disk for its former owner.
                    let own = self.lookup.tenant_by_id(own).await?;
                    tenants.retain(|it| own.as_ref().is_some_and(|own| own.record.name == it.name));
                }
                tenants.truncate(span.disks.into());
                report.sum.set_tenants(tenants);
                Ok(MetricsReply::Rates(report))
            }
            MetricsRequest::SlowRequests { disk } => {
                let disk = self.measured_disk(&disk, tenant).await?;
                let report = Box::pin(self.slow_requests(disk, tenant)).await;
                Ok(MetricsReply::SlowRequests(report))
            }
        }
    }

    async fn slow_requests(&self, disk: VirtualDiskId, tenant: Option<TenantId>) -> MetricsReport {
        let at_proxies = self.gather(MetricsQuery::SlowRequests { disk }, tenant);
        if self.groups.directory().view().state.feature_level < LEVEL_SAFE_DEFAULTS {
            return at_proxies.await;
        }
        let at_gateways = self.gather(MetricsQuery::GatewayRequests { disk }, tenant);
        let (mut report, at_gateways) = join(at_proxies, at_gateways).await;
        prefer_gateways(&mut report.sum, at_gateways.sum);
        report
    }

    /// The disks that a figure is to cover; `None` for all.
    pub(super) async fn measured_disks(
        &self,
        disk: Option<String>,
        tenant: Option<TenantId>,
    ) -> Result<Option<Vec<VirtualDiskId>>, AdminError> {
        Ok(match (disk, tenant) {
            (Some(name), _) => Some(vec![self.measured_disk(&name, tenant).await?]),
            (None, Some(tenant)) => Some(self.disk_ids_of(tenant).await?),
            (None, None) => None,
        })
    }

    /// The id of a disk that the caller may see. While the root is silent, which is when people ask
    /// why a disk is slow, the gateways' last list will do.
    async fn measured_disk(
        &self,
        name: &str,
        tenant: Option<TenantId>,
    ) -> Result<VirtualDiskId, AdminError> {
        let listed = || {
            let volumes = self.catalog.as_ref().filter(|_| tenant.is_none())?;
            Some(volumes.catalog(|_| true).find(name)?.record)
        };
        let mut finding = pin!(self.lookup.find(name));
        let record = match self.env.timeout(ROOT_TIMEOUT, finding.as_mut()).await {
            Ok(Err(error @ AdminError::TryAgain(_))) => listed().ok_or(error)?,
            Ok(found) => found?,
            Err(_) => match listed() {
                Some(record) => record,
                None => finding.await?,
            },
        };
        if tenant.is_some_and(|tenant| tenant != record.tenant) {
            return Err(no_such_disk(name));
        }
        Ok(record.disk)
    }

    async fn disk_ids_of(&self, tenant: TenantId) -> Result<Vec<VirtualDiskId>, AdminError> {
        let disks = self.lookup.tenant_disks(tenant).await?;
        Ok(disks.iter().map(|record| record.disk).collect())
    }

    pub(super) async fn gather(
        &self,
        query: MetricsQuery,
        tenant: Option<TenantId>,
    ) -> MetricsReport {
        let (topology, view) = (
            self.cluster.known_topology().await,
            self.groups.directory().view(),
        );
        let is_current = |node: &&NodeRecord| {
            let status = view.state.node(node.node);
            status.is_none_or(|status| status.replaced_by.is_none())
        };
        let nodes = topology.nodes.iter().filter(is_current);
        // An object gateway needs no proxy.
        let asks_all = matches!(query, MetricsQuery::GatewayRequests { .. });
        let proxies = nodes.filter(|node| asks_all || node.roles.contains(Roles::PROXY));
        let (time, request) = (self.env.wall(), NodeRequest::Metrics(query));
        let asked = proxies.map(|node| {
            self.ask_proxy(node, &request)
                .map(move |answer| (node, answer))
        });
        let mut report = sum(join_all(asked).await);
        report.time = time;
        if tenant.is_some() {
            hide_nodes(&mut report);
        } else {
            let names = topology
                .nodes
                .iter()
                .map(|node| (node.node, node.name.clone()));
            report.node_names = names.collect();
        }
        report
    }

    async fn ask_proxy(&self, node: &NodeRecord, request: &NodeRequest) -> Option<NodeMetrics> {
        if node.state == NodeState::Down {
            return None;
        }
        let peer = Peer::new(node.address.clone(), node.node);
        match self
            .groups
            .node_request(&peer, request, PROXY_TIMEOUT)
            .await?
        {
            NodeReply::Metrics(metrics) => Some(*metrics),
            _ => None,
        }
    }
}

fn sum(answers: Vec<(&NodeRecord, Option<NodeMetrics>)>) -> MetricsReport {
    let mut report = MetricsReport::default();
    let (sum, mut tenants) = (&mut report.sum, Vec::new());
    for (node, answer) in answers {
        let Some(answer) = answer else {
            report.silent_nodes.push(node.name.clone());
            continue;
        };
        let seconds = sum.history.len().max(answer.history.len());
        sum.history.resize_with(seconds, IoCounts::default);
        for (second, counts) in sum.history.iter_mut().zip(&answer.history) {
            second.add(counts);
        }
        sum.total.add(&answer.total);
        tenants.extend(answer.tenants());
        sum.disks.extend(answer.disks);
        sum.active_disks = sum.active_disks.saturating_add(answer.active_disks);
        sum.slow_requests.extend(answer.slow_requests);
        sum.disk_metrics_off |= answer.disk_metrics_off;
        report.proxies.push((node.node, answer.total));
    }
    sum.set_tenants(tenants);
    let listed = sum.disks.len();
    sum.disks = by_disk(std::mem::take(&mut sum.disks));
    let repeated = u32::try_from(listed - sum.disks.len()).unwrap_or(u32::MAX);
    sum.active_disks = sum.active_disks.saturating_sub(repeated);
    sum.slow_requests
        .sort_by_key(|request| Reverse(request.latency_us));
    sum.slow_requests.truncate(SLOW_REQUESTS_MAX);
    report
}

/// Replaces the steps that a bucket's holder has timed with the whole requests that its gateways
/// have. A step that took longer than all of those is part of none, such as an upload through REST.
fn prefer_gateways(sum: &mut NodeMetrics, at_gateways: NodeMetrics) {
    let Some(slowest_us) = at_gateways.slow_requests.first().map(|it| it.latency_us) else {
        return;
    };
    let requests = &mut sum.slow_requests;
    requests.retain(|request| request.latency_us > slowest_us);
    let times = requests.iter_mut().flat_map(|request| &mut request.stages);
    for time in times.filter(|time| time.stage == IoStage::Proxy) {
        time.stage = IoStage::Holder;
    }
    requests.extend(at_gateways.slow_requests);
    requests.truncate(SLOW_REQUESTS_MAX);
    sum.total = at_gateways.total;
}

/// One entry for each disk, busiest first. Several proxies report a disk that has just moved.
fn by_disk(mut entries: Vec<DiskCounts>) -> Vec<DiskCounts> {
    let busiest = |disk: &DiskCounts| Reverse(disk.counts.operations());
    entries.sort_by_key(busiest);
    let mut disks: BTreeMap<VirtualDiskId, DiskCounts> = BTreeMap::new();
    for entry in entries {
        if let Some(disk) = disks.get_mut(&entry.disk) {
            disk.counts.add(&entry.counts);
            disk.in_flight = disk.in_flight.saturating_add(entry.in_flight);
        } else {
            disks.insert(entry.disk, entry);
        }
    }
    let mut disks: Vec<DiskCounts> = disks.into_values().collect();
    disks.sort_by_key(busiest);
    disks
}

fn hide_nodes(report: &mut MetricsReport) {
    report.proxies.clear();
    report.silent_nodes.truncate(1);
    report.silent_nodes.fill("a proxy".into());
    for disk in &mut report.sum.disks {
        disk.proxy = NodeId::default();
    }
    for request in &mut report.sum.slow_requests {
        request.proxy = NodeId::default();
        request.stages.iter_mut().for_each(|time| time.node = None);
    }
}
