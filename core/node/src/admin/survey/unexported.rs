//! Finds the disks, shares and buckets that no node can serve.
//!
//! Invariants: a node whose configuration is unknown is assumed to export everything; a cluster
//! without any gateway for a kind of disk has no finding for that kind.
//! Does not: judge access rules, except that a closed disk needs no gateway.

use std::collections::BTreeMap;

use hedgerow_env::{NodeId, TenantId};
use hedgerow_protocol::{
    CONDITIONS_MAX, ClusterView, Condition, ConditionCause, ConfiguredExports, DedicatedProxies,
    DiskEntry, DiskRecord, DiskState, ExportedNames, HealthReport, Liveness, Roles, TenantRecord,
};

use super::Surveyor;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::AdminError;

#[derive(Debug, Clone, Copy)]
enum Kind {
    Block,
    Share,
    Bucket,
}

impl Kind {
    const ALL: [Self; 3] = [Self::Block, Self::Share, Self::Bucket];

    fn of(entry: &DiskEntry) -> Self {
        match (entry.options.is_block(), entry.options.is_bucket()) {
            (true, _) => Self::Block,
            (false, false) => Self::Share,
            (false, true) => Self::Bucket,
        }
    }

    /// `None` for a bucket: any proxy can hold one, and the gateways forward to its holder.
    const fn names_in(self, exports: &ConfiguredExports) -> Option<&ExportedNames> {
        match self {
            Self::Block => Some(&exports.disks),
            Self::Share => Some(&exports.shares),
            Self::Bucket => None,
        }
    }
}

/// Why no node serves a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// No proxy may serve its tenant.
    NoProxy,
    /// The proxies that may serve its tenant are all down.
    ProxiesDown,
    /// None of them has a gateway that exports it.
    NoGateway,
}

struct Proxy<'a> {
    node: NodeId,
    is_up: bool,
    /// `None` if it did not say.
    exports: Option<&'a ConfiguredExports>,
}

struct Proxies<'a> {
    all: Vec<Proxy<'a>>,
    dedicated: DedicatedProxies,
}

impl<'a> Proxies<'a> {
    fn new(
        view: &ClusterView,
        exports: &'a BTreeMap<NodeId, ConfiguredExports>,
        dedicated: DedicatedProxies,
    ) -> Self {
        let mut all = Vec::new();
        for record in &view.topology.nodes {
            let status = view.state.node(record.node);
            if record.roles.contains(Roles::PROXY)
                && status.is_none_or(|it| it.replaced_by.is_none())
            {
                all.push(Proxy {
                    node: record.node,
                    is_up: view.liveness_of(record) == Liveness::Up,
                    exports: exports.get(&record.node),
                });
            }
        }
        Self { all, dedicated }
    }

    fn cause(&self, kind: Kind, disk: &DiskRecord) -> Option<Cause> {
        let names = |proxy: &Proxy<'a>| proxy.exports.and_then(|it| kind.names_in(it));
        let has_gateway = |proxy: &Proxy<'a>| {
            matches!(kind, Kind::Bucket) || names(proxy).is_some_and(|it| !it.is_empty())
        };
        if !self.all.iter().any(has_gateway) {
            return None;
        }
        let own = || (self.all.iter()).filter(|it| self.dedicated.serves(it.node, disk.tenant));
        if own().next().is_none() {
            Some(Cause::NoProxy)
        } else if own().all(|proxy| !proxy.is_up) {
            Some(Cause::ProxiesDown)
        } else if own().all(|proxy| names(proxy).is_some_and(|it| !it.contains(&disk.name))) {
            Some(Cause::NoGateway)
        } else {
            None
        }
    }

    /// Whether `disk` would be unserved as some kind of disk.
    fn may_miss(&self, disk: &DiskRecord) -> bool {
        is_ready(disk) && (Kind::ALL.iter()).any(|kind| self.cause(*kind, disk).is_some())
    }

    /// A disk that is left out of `exports` may be meant so, and no host misses a closed one.
    fn condition(
        &self,
        entry: &DiskEntry,
        tenants: &BTreeMap<TenantId, TenantRecord>,
    ) -> Option<Condition> {
        let (disk, kind) = (&entry.record, Kind::of(entry));
        if !is_ready(disk) || entry.options.standby().is_some() {
            return None;
        }
        let cause = self.cause(kind, disk)?;
        let is_closed = entry.access_rules().is_ok_and(|rules| rules.is_closed());
        if is_closed && cause != Cause::NoProxy {
            return None;
        }
        let tenant = tenants.get(&disk.tenant);
        let detail = detail(cause, tenant.filter(|it| !it.proxies.is_empty()));
        let mut condition = Condition::new(ConditionCause::NOT_EXPORTED, "", 0, &detail);
        condition.is_critical = !is_closed && cause != Cause::NoGateway;
        condition.disk = Some((disk.disk, disk.name.clone()));
        Some(condition)
    }
}

fn is_ready(disk: &DiskRecord) -> bool {
    disk.state == DiskState::Ready
}

/// `dedicated` is the disk's tenant, if that has dedicated proxies.
fn detail(cause: Cause, dedicated: Option<&TenantRecord>) -> String {
    let proxies = match dedicated {
        Some(tenant) => format!(
            "the proxies of tenant {}, {},",
            tenant.name,
            tenant.proxies.join(", ")
        ),
        None if cause == Cause::NoProxy => return "every proxy is dedicated to a tenant".into(),
        None => "the shared proxies".into(),
    };
    match cause {
        Cause::NoProxy => format!("{proxies} were renamed or removed, or lack the role proxy"),
        Cause::ProxiesDown => format!("{proxies} are down"),
        Cause::NoGateway => format!("{proxies} have no gateway whose `exports` cover it"),
    }
}

impl Surveyor {
    /// Adds a condition for each of `disks` that no node serves, as far as `health` has room.
    pub(in crate::admin) async fn add_unexported(
        &self,
        (view, exports): (&ClusterView, &BTreeMap<NodeId, ConfiguredExports>),
        disks: &[DiskRecord],
        health: &mut HealthReport,
    ) -> Result<(), AdminError> {
        let Some(first) = disks.iter().find(|disk| is_ready(disk)) else {
            return Ok(());
        };
        // A list of one disk has the dedicated proxies too. The whole list, which alone tells the
        // kinds of the disks, is read only if the kind matters.
        let listed = self.groups.disk_entries(Some(&first.name), GROUP_TIMEOUT);
        let dedicated = listed.await?.dedicated_proxies();
        let proxies = Proxies::new(view, exports, dedicated.map_err(AdminError::invalid)?);
        if !disks.iter().any(|disk| proxies.may_miss(disk)) {
            return Ok(());
        }
        let entries = self.groups.disk_entries(None, GROUP_TIMEOUT).await?.entries;
        let mut tenants = BTreeMap::new();
        if !proxies.dedicated.0.is_empty() {
            let reports = self.lookup.tenants().await?.into_iter();
            tenants.extend(reports.map(|one| (one.record.tenant, one.record)));
        }
        let found = (entries.iter()).filter_map(|entry| proxies.condition(entry, &tenants));
        let mut found = Vec::from_iter(found);
        found.sort_by_cached_key(|one| (one.rank(), one.disk.clone().map(|(_, name)| name)));
        let mut report = health.conditions();
        report.conditions.extend(found);
        report.conditions.truncate(CONDITIONS_MAX);
        health.set_conditions(&report);
        Ok(())
    }
}
