//! The state of a cluster: its nodes, pools and shards, with totals.
//!
//! Space is counted as `df` counts it: the share in use is `used / (used + available)`, so a pool
//! that refuses writes is at 100 % even though its reserve is free.
//!
//! Invariant: a total that lacks some node, pool or shard names it.
//! Does not: judge the figures (`health` does).

use hedgerow_env::{NodeId, WallTime};
use hedgerow_protocol::{
    AdminReply, AdminRequest, ClientCacheReport, ClusterReport, HealthReport, NodeRecord,
    NodeState, PoolReport, Residence, SecurityReport, StoreRecord,
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{
    AdminClient, AdminError, Health, NamedDiskHealth, PoolDirectories, Progress, ShardSummary,
    Split, health, node_id,
};

/// A node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Node {
    /// Its id, in hexadecimal.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Whether it can be used.
    #[schema(value_type = crate::schema::NodeState)]
    pub state: NodeState,
    /// Why it is in that state.
    pub reason: String,
    /// Its roles.
    #[schema(value_type = Vec<String>)]
    pub roles: Vec<&'static str>,
    /// Its RPC address.
    pub address: String,
    /// Its data centre.
    pub data_centre: String,
    /// Its rack.
    pub rack: String,
    /// Whether it is no longer waited for: its copies are made again elsewhere.
    pub failed: bool,
    /// The id of the node that took its name and address.
    pub replaced_by: Option<String>,
    /// Whether it is in maintenance.
    pub maintenance: bool,
    /// The planned end of its maintenance (RFC 3339). A change of the root's leader can delay the
    /// end. Null for a maintenance that began below feature level 25.
    pub maintenance_ends_at: Option<String>,
    /// Why it is avoided although it answers.
    pub suspect: Option<String>,
    /// Whether its drain is complete, so that it can be removed.
    pub drained: bool,
    /// The containers that it is a member of; `None` if some shard did not report them.
    pub containers: Option<u64>,
    /// Its replicas of the root and of shards; `None` if the node that was asked cannot know.
    pub metadata_replicas: Option<u64>,
    /// Whether its RPC uses TLS: `off`, `permissive` or `required`; `None` if it did not report.
    pub tls: Option<&'static str>,
    /// Whether its RPC listens beyond loopback; `None` if it did not report.
    pub exposed: Option<bool>,
    /// When its certificate expires (RFC 3339).
    pub certificate_expires: Option<String>,
    /// When the authority that it trusts expires (RFC 3339).
    pub authority_expires: Option<String>,
    /// When the certificate of its REST API expires (RFC 3339), if that has one of its own.
    pub api_certificate_expires: Option<String>,
    /// The report behind the five fields above.
    #[serde(skip)]
    pub security: Option<SecurityReport>,
    /// Its client cache; left out if it has none and needs none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_cache: Option<crate::ClientCache>,
    /// Its version and load; `null` if it did not report them.
    pub host: Option<crate::NodeHost>,
}

impl From<&NodeRecord> for Node {
    fn from(node: &NodeRecord) -> Self {
        Self {
            id: node_id(node.node),
            name: node.name.clone(),
            state: node.state,
            reason: node.reason.clone(),
            roles: node.roles.names(),
            address: node.address.clone(),
            data_centre: node.location.data_centre.clone(),
            rack: node.location.rack.clone(),
            failed: false,
            replaced_by: None,
            maintenance: false,
            maintenance_ends_at: None,
            suspect: None,
            drained: false,
            containers: None,
            metadata_replicas: None,
            tls: None,
            exposed: None,
            certificate_expires: None,
            authority_expires: None,
            api_certificate_expires: None,
            security: None,
            client_cache: None,
            host: None,
        }
    }
}

impl Node {
    fn of(record: &NodeRecord, report: &HealthReport) -> Self {
        let status = report.state.node(record.node).cloned().unwrap_or_default();
        // A store that the node has started without is still its own.
        let is_own = |store| {
            let status = report.state.store(store);
            record.stores.iter().any(|own| own.store == store)
                || status.is_some_and(|status| status.node == record.node)
        };
        let stores = report.replication.stores.iter();
        let containers = stores.filter(|held| is_own(held.store));
        let containers = containers.map(|held| held.containers).sum();
        let replicas = health::groups(report).filter(|members| members.contains(&record.node));
        let is_silent =
            record.state == NodeState::Down && status.unreachable && status.replaced_by.is_none();
        Self {
            // The root records the silence only once, when it marks the node as down.
            reason: match is_silent {
                true => format!("{} or more", record.reason),
                false => record.reason.clone(),
            },
            failed: status.failed,
            replaced_by: status.replaced_by.map(node_id),
            maintenance: status.maintenance.is_some(),
            maintenance_ends_at: crate::last_known::maintenance_end(&status),
            suspect: status.suspect,
            drained: status.drained,
            containers: report.unreported.is_empty().then_some(containers),
            metadata_replicas: Some(replicas.count() as u64),
            ..record.into()
        }
    }

    fn set_security(&mut self, report: SecurityReport) {
        let shown = |time: Option<WallTime>| time.map(|time| time.to_string());
        self.tls = Some(report.mode.name());
        self.exposed = Some(report.exposed);
        self.certificate_expires = shown(report.certificate_expires);
        self.authority_expires = shown(report.authority_expires);
        self.api_certificate_expires = shown(report.api_certificate_expires);
        self.security = Some(report);
    }
}

/// Whether a pool takes writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum PoolState {
    /// It does.
    Ok,
    /// It has no space left.
    Full,
    /// It stopped after a disk error, or could not be opened.
    Failed,
    /// Its node did not answer, or runs a version that does not report pools.
    Unknown,
}

/// A storage pool of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Pool {
    /// The name of its node.
    pub node: String,
    /// The id of its store, in hexadecimal; `None` if it could not be opened.
    pub id: Option<String>,
    /// Its directory, as the node's configuration gives it. While the node does not answer, it is
    /// the last known one.
    pub directory: Option<String>,
    /// The kind of device.
    #[schema(value_type = crate::schema::Residence)]
    pub residence: Residence,
    /// Whether it takes writes.
    pub state: PoolState,
    /// Why it failed.
    pub reason: Option<String>,
    /// Why it is avoided although it works.
    pub suspect: Option<String>,
    /// Whether it holds disks' data. The first pool of a node without the role `hblock`, or one inside
    /// another pool, holds only metadata, and is left out of the cluster's totals.
    pub holds_data: bool,
    /// Its configured capacity.
    pub capacity_bytes: u64,
    /// Live data and metadata, without the journal.
    pub used_bytes: Option<u64>,
    /// What writes can still take, within both the capacity and the file system's free space.
    pub available_bytes: Option<u64>,
    /// `used / (used + available)`, rounded down.
    pub used_percent: Option<u8>,
    /// The `used_percent` from which it is nearly full: 80, or 96 for flash that tiering fills.
    pub warning_percent: u8,
    /// The size of the file system that it is on.
    pub file_system_bytes: Option<u64>,
    /// What takes its space; `null` from a node of an earlier release.
    pub space: Option<crate::PoolSpace>,
    /// When its data was last verified; `null` from a node of an earlier release.
    pub scrub: Option<crate::PoolScrub>,
    /// What it keeps on flash, if anything.
    pub flash: Option<crate::PoolFlash>,
    /// Whether it or its node is being drained, so that its free space is of no use.
    pub draining: bool,
    /// Whether it is its node's first pool, which holds the node's identity and Raft logs.
    pub system: bool,
    /// The containers that have a copy in it; `null` unless every shard has reported.
    pub containers: Option<u64>,
    /// Its entity tag, for `If-Match`; `null` while its node does not answer.
    pub etag: Option<String>,
}

impl Pool {
    fn reported(node: &NodeRecord, report: &PoolReport) -> Self {
        let state = match (&report.failure, report.available_bytes) {
            (Some(_), _) => PoolState::Failed,
            (None, Some(0)) => PoolState::Full,
            (None, _) => PoolState::Ok,
        };
        let record = node.stores.iter().find(|it| Some(it.store) == report.store);
        // A first pool inside a data pool has no capacity of its own.
        let is_nested = report.capacity_bytes == 0;
        Self {
            node: node.name.clone(),
            id: report.store.map(|store| format!("{:016x}", store.0)),
            directory: Some(report.directory.clone()),
            etag: Some(crate::etag::pool(report)),
            residence: report.residence,
            state,
            reason: report.failure.clone(),
            suspect: None,
            holds_data: node.keeps_data() && !is_nested,
            capacity_bytes: report.capacity_bytes,
            used_bytes: report.used_bytes,
            available_bytes: report.available_bytes,
            used_percent: used_percent(report.used_bytes, report.available_bytes),
            warning_percent: health::USED_PERCENT_WARNING,
            file_system_bytes: report.file_system_bytes,
            space: report.space().map(Into::into),
            scrub: report.scrub().map(Into::into),
            flash: report.flash().map(Into::into),
            draining: node.state == NodeState::Draining
                || (record.is_some_and(StoreRecord::is_draining) && !is_nested),
            system: record.is_some_and(|record| record.system),
            containers: None,
        }
    }

    /// A pool of which only the root's record is known.
    fn unreported(node: &NodeRecord, record: &StoreRecord, last_known: &PoolDirectories) -> Self {
        Self {
            node: node.name.clone(),
            id: Some(format!("{:016x}", record.store.0)),
            directory: last_known.get(record.store),
            etag: None,
            residence: record.residence,
            state: PoolState::Unknown,
            reason: None,
            suspect: None,
            holds_data: node.keeps_data(),
            capacity_bytes: record.capacity_bytes,
            used_bytes: None,
            available_bytes: None,
            used_percent: None,
            warning_percent: health::USED_PERCENT_WARNING,
            file_system_bytes: None,
            space: None,
            scrub: None,
            flash: None,
            draining: node.state == NodeState::Draining || record.is_draining(),
            system: record.system,
            containers: None,
        }
    }

    /// Its directory, or its id where that is unknown.
    #[must_use]
    pub fn label(&self) -> &str {
        let label = self.directory.as_deref().or(self.id.as_deref());
        label.unwrap_or_default()
    }
}

fn used_percent(used: Option<u64>, available: Option<u64>) -> Option<u8> {
    Some(hedgerow_protocol::used_percent(used?, available?))
}

/// The state of a cluster. Its space is raw, so that every copy counts, unless it is called usable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct ClusterStatus {
    /// The cluster's id, in hexadecimal.
    pub cluster: String,
    /// The cluster's feature level.
    pub feature_level: u16,
    /// The overall verdict.
    pub health: Health,
    /// Every reason for that verdict, worst first, and then advice that does not affect it.
    pub warnings: Vec<String>,
    /// The conditions that need a person, the most urgent first.
    pub alerts: Vec<crate::Alert>,
    /// The configured capacity of all pools that hold data.
    pub capacity_bytes: u64,
    /// The use of those pools that reported theirs; `None` if none did.
    pub used_bytes: Option<u64>,
    /// What writes can still take in those pools, except on nodes that are being drained.
    pub available_bytes: Option<u64>,
    /// `used / (used + available)`, rounded down.
    pub used_percent: Option<u8>,
    /// How much more data fits at the default policy, in bytes of one copy.
    pub usable_bytes: Option<u64>,
    /// The usable capacity, the overcommit, whether a lost node could be rebuilt, and the trend.
    pub outlook: crate::Outlook,
    /// What is saved of one copy; `None` until the node has measured it.
    pub savings: Option<crate::Savings>,
    /// The nodes.
    pub nodes: Vec<Node>,
    /// The pools, by node.
    pub pools: Vec<Pool>,
    /// The number of disks.
    pub disks: u64,
    /// Bytes of copies that are missing, or lie on a store that is down or has failed.
    pub under_replicated_bytes: u64,
    /// Bytes of copies that lie against their policy, or are to move.
    pub misplaced_bytes: Option<u64>,
    /// The health of each disk, by name; `None` if some shard did not report it.
    pub disk_health: Option<Vec<NamedDiskHealth>>,
    /// The rebuild, drain, policy change and rebalancing that are under way.
    pub activities: Vec<Progress>,
    /// Copies that were found damaged and are not repaired yet.
    pub damaged: u64,
    /// Nodes that did not answer; `damaged` lacks theirs.
    pub silent_nodes: Vec<String>,
    /// Shards without a leader; `under_replicated_bytes` lacks theirs.
    pub silent_groups: Vec<u32>,
    /// The shards.
    pub shards: Vec<ShardSummary>,
    /// The split in progress.
    pub split: Option<Split>,
    /// The nodes on which a voting replica of the metadata is behind its group.
    pub catching_up: Vec<String>,
    /// The scheduled backups.
    pub backups: crate::BackupSummary,
    /// Whether a recovery has not been finished, so that nothing is deleted.
    pub held: bool,
    /// The tokens, keys and certificates that expire or are suspended, which the alerts name.
    #[serde(skip)]
    pub issued: Vec<hedgerow_protocol::Issued>,
}

/// The pools of every node that has not been replaced.
fn pools(report: &ClusterReport, nodes: &[Node]) -> Vec<Pool> {
    let (mut pools, last_known) = (Vec::new(), PoolDirectories::attached_to(report));
    for (node, shown) in report.status.view.nodes.iter().zip(nodes) {
        let unreported = |own| Pool::unreported(node, own, &last_known);
        match report.pools.iter().find(|(id, _)| *id == node.node) {
            Some((_, own)) => pools.extend(own.iter().map(|pool| Pool::reported(node, pool))),
            None if shown.replaced_by.is_some() => {}
            None => pools.extend(node.stores.iter().map(unreported)),
        }
    }
    pools
}

/// The sum of one figure over the pools that hold data and know it.
fn total(pools: &[Pool], figure: impl Fn(&Pool) -> Option<u64>) -> Option<u64> {
    let with_data = pools.iter().filter(|pool| pool.holds_data);
    with_data.filter_map(figure).reduce(u64::saturating_add)
}

impl From<HealthReport> for ClusterStatus {
    fn from(report: HealthReport) -> Self {
        let records = report.cluster.status.view.nodes.iter();
        let nodes = records.map(|node| Node::of(node, &report)).collect();
        let mut status = Self::unjudged(&report.cluster, nodes);
        for row in report
            .state
            .stores
            .iter()
            .filter(|row| row.suspect.is_some())
        {
            let id = Some(format!("{:016x}", row.store.0));
            if let Some(pool) = status.pools.iter_mut().find(|pool| pool.id == id) {
                pool.suspect.clone_from(&row.suspect);
            }
        }
        for tenant in report.tenants_with_refused_schedules() {
            status
                .alerts
                .push(crate::alerts::snapshots_refused(&tenant));
        }
        let (backups, alerts) = crate::backup_schedules::summary(report.backups());
        (status.backups, status.held) = (backups, report.state.settings.settings.is_held());
        status.alerts.extend(alerts);
        status.issued = report.issued();
        let activities = report.replication.whole_activities();
        status.activities = activities.iter().map(Into::into).collect();
        if report.unreported.is_empty() {
            let holdings = report.replication.stores.iter();
            let holdings = holdings.map(|holding| (format!("{:016x}", holding.store.0), holding));
            let holdings = std::collections::BTreeMap::from_iter(holdings);
            for pool in &mut status.pools {
                let own = pool.id.as_ref().and_then(|id| holdings.get(id));
                pool.containers = Some(own.map_or(0, |own| own.containers));
            }
            let disks = report.disks.iter().map(|(disk, name)| NamedDiskHealth {
                name: name.clone(),
                id: disk.0,
                copies: report.replication.disk(*disk).into(),
            });
            let disks: Vec<NamedDiskHealth> = disks.collect();
            status.misplaced_bytes = Some(disks.iter().map(|one| one.copies.misplaced_bytes).sum());
            status.disk_health = Some(disks);
            let coded = report.disks.iter().filter_map(|(disk, name)| {
                Some((name.clone(), report.replication.disk(*disk).coded()?.into()))
            });
            status.outlook.disk_coding = coded.collect();
        }
        health::allow_for_tiering(&mut status.pools, report.demotable_bytes());
        let fill_limit = report.state.settings.settings.fill_limit_percent();
        status.look_out(
            &report.cluster.replication_factors,
            report.widest_scheme(),
            fill_limit,
        );
        crate::conditions::apply(&report.conditions(), &mut status);
        (status.health, status.warnings) = health::assess(&report, &status);
        status
    }
}

impl ClusterStatus {
    /// The alerts that these figures raise at `now`, without [those of mirrors](crate::mirror_alerts).
    #[must_use]
    pub fn alerts_at(&self, now: WallTime) -> Vec<crate::Alert> {
        crate::alerts::firing(self, now)
    }

    /// The figures of `report`, without a verdict.
    fn unjudged(report: &ClusterReport, mut nodes: Vec<Node>) -> Self {
        for (record, node) in report.status.view.nodes.iter().zip(&mut nodes) {
            let own = report.pools.iter().find(|(id, _)| *id == record.node);
            if let Some(security) = own.and_then(|(_, pools)| SecurityReport::attached_to(pools)) {
                node.set_security(security);
            }
            let cache = own.and_then(|(_, pools)| ClientCacheReport::attached_to(pools));
            node.client_cache = cache.map(Into::into);
            let host = own.and_then(|(_, pools)| hedgerow_protocol::HostReport::attached_to(pools));
            node.host = host.map(Into::into);
        }
        let pools = pools(report, &nodes);
        let used_bytes = total(&pools, |pool| pool.used_bytes);
        let available_bytes = total(&pools, |pool| {
            let usable = |bytes| if pool.draining { 0 } else { bytes };
            pool.available_bytes.map(usable)
        });
        let view = &report.status.view;
        let name = |id: NodeId| {
            let listed = view.nodes.iter().find(|node| node.node == id);
            listed.map_or_else(|| node_id(id), |node| node.name.clone())
        };
        let shards = report.status.shards.iter();
        Self {
            feature_level: report.feature_level,
            health: Health::Ok,
            warnings: Vec::new(),
            alerts: crate::clocks::skewed(report),
            capacity_bytes: total(&pools, |pool| Some(pool.capacity_bytes)).unwrap_or(0),
            used_bytes,
            available_bytes,
            used_percent: used_percent(used_bytes, available_bytes),
            usable_bytes: None,
            outlook: crate::Outlook::default(),
            savings: None,
            catching_up: Vec::new(),
            backups: crate::BackupSummary::default(),
            held: false,
            issued: Vec::new(),
            pools,
            nodes,
            shards: shards.map(|shard| ShardSummary::new(shard, name)).collect(),
            cluster: view.cluster.clone(),
            disks: view.disks,
            under_replicated_bytes: view.under_replicated_bytes,
            misplaced_bytes: None,
            disk_health: None,
            activities: Vec::new(),
            damaged: view.damaged,
            silent_nodes: report.status.silent_nodes.clone(),
            silent_groups: view.silent_groups.clone(),
            split: None,
        }
    }
}

impl AdminClient {
    /// The state of the cluster.
    ///
    /// # Errors
    /// [`crate::ErrorCode::Unavailable`] when the root group has no majority, or no answer.
    pub async fn status(&self) -> Result<ClusterStatus, AdminError> {
        let status = match self.call(AdminRequest::ReportHealth).await? {
            AdminReply::HealthReport(report) => ClusterStatus::from(*report),
            other => return Err(AdminError::unexpected(&other)),
        };
        let mut alerts = crate::alerts::firing(&status, self.env.cluster_time().estimate);
        // A failure must not read as the end of the mirrors' alerts.
        alerts.extend(crate::mirror_alerts(&self.list_mirrors().await?));
        let unknown = status
            .pools
            .iter()
            .filter(|it| it.state == PoolState::Unknown);
        let silent = Vec::from_iter(unknown.map(|pool| pool.node.as_str()));
        if !silent.is_empty() {
            let mut carried = crate::alert_log::unreported(&self.read_alert_log().await?, &silent);
            carried.retain(|one| alerts.iter().all(|alert| alert.id != one.id));
            alerts.extend(carried);
        }
        alerts.sort_by_key(|alert| (alert.severity, alert.kind));
        Ok(ClusterStatus {
            split: self.current_split().await?,
            alerts,
            ..status
        })
    }

    /// Starts or stops moving the data off a node, given by its name or id.
    ///
    /// # Errors
    /// [`crate::ErrorCode::NotFound`], the name is ambiguous, the node is down, or no answer.
    pub async fn set_draining(&self, node: &str, draining: bool) -> Result<(), AdminError> {
        let node = node.to_owned();
        match self
            .call(AdminRequest::SetDraining { node, draining })
            .await?
        {
            AdminReply::Done => Ok(()),
            other => Err(AdminError::unexpected(&other)),
        }
    }
}
