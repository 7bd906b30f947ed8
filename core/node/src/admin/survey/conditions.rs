//! Collects the nodes' conditions, and says which disks they affect.
//!
//! Invariant: a key service that fails is critical only if no node that answers has one that works.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, KeyError, NodeId, VirtualDiskId};
use hedgerow_protocol::{
    CONDITIONS_MAX, CatchingUp, ClusterConditions, ClusterView, Condition, ConditionCause,
    ConfiguredExports, CorruptBlob, CorruptBlobs, DiskRecord, Encryption, Liveness, NodeConditions,
    NodeRecord, NodeReply, NodeRequest, Roles, UnrepairableBlobs,
};

use super::Surveyor;
use crate::conditions::worst_of_each_disk;

/// A node, and its report if it has answered.
type ConditionsReply<'a> = (&'a NodeRecord, Option<NodeConditions>);

/// The conditions of the nodes that are up.
pub(in crate::admin) struct ConditionSurvey {
    /// Worst first.
    of_nodes: Vec<Condition>,
    of_disks: BTreeMap<VirtualDiskId, Condition>,
    /// Of each proxy that has no key service, or a critical one for all if none has any. They matter
    /// only to encrypted disks.
    unconfigured: Vec<Condition>,
    catching_up: Vec<String>,
    unready: Vec<String>,
    pub(super) unrepairable: UnrepairableBlobs,
    corrupt: CorruptBlobs,
    /// Of the nodes that have told theirs.
    pub(in crate::admin) exports: BTreeMap<NodeId, ConfiguredExports>,
}

impl Surveyor {
    /// A node that does not answer counts as having no condition.
    #[inline(never)]
    pub(in crate::admin) fn conditions<'a>(
        &'a self,
        view: &'a ClusterView,
    ) -> BoxFuture<'a, ConditionSurvey> {
        Box::pin(async move {
            let mut asked = Vec::new();
            for node in &view.topology.nodes {
                if view.liveness_of(node) == Liveness::Up {
                    asked.push(self.conditions_of(node));
                }
            }
            ConditionSurvey::new(join_all(asked).await)
        })
    }

    async fn conditions_of<'a>(&self, node: &'a NodeRecord) -> ConditionsReply<'a> {
        match self.cluster.ask_node(node, &NodeRequest::Conditions).await {
            Some(NodeReply::Conditions(report)) => (node, Some(*report)),
            _ => (node, None),
        }
    }
}

fn is_key_service(condition: &Condition) -> bool {
    condition.cause == ConditionCause::KEY && condition.disk.is_none()
}

/// Such a condition lowers no disk's health: no host waits for a background job.
fn is_job(condition: &Condition) -> bool {
    condition.cause == ConditionCause::JOB
}

/// A proxy that did not answer is given the benefit of the doubt.
fn without_key_service(proxies: &[&ConditionsReply<'_>]) -> Vec<Condition> {
    let detail = KeyError::NotConfigured.to_string();
    let is_lacking = |report: &NodeConditions| !report.has_key_service;
    let lacking = proxies
        .iter()
        .filter(|(_, report)| report.as_ref().is_some_and(is_lacking));
    if !proxies.is_empty() && lacking.clone().count() == proxies.len() {
        return vec![Condition::new(ConditionCause::KEY, "", 0, &detail)];
    }
    // One that serves no client has no use for the keys.
    let serving =
        lacking.filter(|(_, report)| report.as_ref().is_some_and(NodeConditions::has_gateways));
    let warning = |(node, _): &&ConditionsReply<'_>| {
        let mut condition = Condition::new(ConditionCause::KEY, &node.name, 0, &detail);
        condition.is_critical = false;
        condition
    };
    serving.map(warning).collect()
}

/// Both ends of a path report each other. The fault is at the node that most others report.
fn keep_likeliest_mtu(conditions: &mut Vec<Condition>) {
    let mut reports = BTreeMap::<String, usize>::new();
    for condition in conditions
        .iter()
        .filter(|one| one.cause == ConditionCause::MTU)
    {
        *reports.entry(condition.node.clone()).or_default() += 1;
    }
    let most = reports.values().max();
    conditions.retain(|one| one.cause != ConditionCause::MTU || reports.get(&one.node) == most);
}

impl ConditionSurvey {
    /// A node other than `name` that the rest cannot count on, since large packets to it are lost.
    pub(in crate::admin) fn narrow_path_beside(&self, name: &str) -> Option<&str> {
        let mut narrow = (self.of_nodes.iter()).filter(|one| one.cause == ConditionCause::MTU);
        let is_named = narrow.clone().any(|one| one.node == name);
        narrow
            .next()
            .filter(|_| !is_named)
            .map(|one| one.node.as_str())
    }

    /// A node other than `name` that cannot stand in for another just now. One whose replica is
    /// behind cannot: a quorum that needs it commits nothing until it has caught up.
    pub(in crate::admin) fn unready_beside(&self, name: &str) -> Option<&str> {
        let lagging = (self.of_nodes.iter()).filter(|one| one.cause == ConditionCause::REPLICA_LAG);
        let behind = self.catching_up.iter().chain(lagging.map(|one| &one.node));
        let behind = behind.filter(|_| !active(Mutant::LaggingVoterCounted));
        let mut unready = self.unready.iter().chain(behind).map(String::as_str);
        unready.find(|other| *other != name)
    }

    fn new(replies: Vec<ConditionsReply<'_>>) -> Self {
        let proxies = replies
            .iter()
            .filter(|one| one.0.roles.contains(Roles::PROXY));
        let unconfigured = without_key_service(&Vec::from_iter(proxies.clone()));
        let proxies: Vec<_> = proxies.map(|(_, report)| report.as_ref()).collect();
        let has_keys = |report: &&NodeConditions| {
            let mut conditions = report.conditions.iter();
            report.has_key_service && !conditions.any(|one| is_key_service(one) && one.is_critical)
        };
        let some_has_keys = proxies.iter().flatten().any(has_keys);

        let exports = replies.iter().filter_map(|(node, report)| {
            Some((node.node, ConfiguredExports::attached_to(report.as_ref()?)?))
        });
        let exports = exports.collect();
        let reports = replies.iter().filter_map(|(_, report)| report.as_ref());
        let unrepairable = UnrepairableBlobs::attached_to(reports.clone());
        let corrupt = CorruptBlobs::attached_to(reports.clone());
        let unready = reports
            .clone()
            .flat_map(|it| CatchingUp::unready_in(&it.extensions).0);
        let unready = unready.collect();
        let behind = reports.flat_map(|report| CatchingUp::attached_to(&report.extensions).0);
        let catching_up = behind.collect();
        let reports = replies.into_iter().filter_map(|(_, report)| report);
        let (of_disks, mut of_nodes): (Vec<_>, Vec<_>) =
            (reports.flat_map(|report| report.conditions)).partition(|one| one.disk.is_some());
        for condition in of_nodes.iter_mut().filter(|one| is_key_service(one)) {
            condition.is_critical &= !some_has_keys;
        }
        keep_likeliest_mtu(&mut of_nodes);
        // Several leaders may report the same node.
        let mut seen = BTreeSet::new();
        of_nodes.retain(|one| {
            seen.insert((one.cause, one.node.clone(), one.drive().map(str::to_owned)))
        });
        of_nodes.sort_by(|a, b| (a.rank(), &a.node).cmp(&(b.rank(), &b.node)));
        let of_disks = worst_of_each_disk(of_disks).into_iter();
        Self {
            catching_up,
            unready,
            unrepairable,
            corrupt,
            exports,
            of_nodes,
            of_disks: (of_disks.filter_map(|one| Some((one.disk.as_ref()?.0, one)))).collect(),
            unconfigured,
        }
    }

    /// The worst condition that affects the disk.
    pub(in crate::admin) fn of_disk(&self, record: &DiskRecord) -> Option<&Condition> {
        let keys = || {
            let failing = self.of_nodes.iter().find(|one| is_key_service(one));
            failing.or(self.unconfigured.first())
        };
        let keys = is_encrypted(record).then(keys).flatten();
        let both = self.of_disks.get(&record.disk).into_iter().chain(keys);
        both.min_by_key(|condition| condition.rank())
    }

    /// Whether some background job cannot finish on `disk`.
    pub(in crate::admin) fn has_stalled_job(&self, disk: VirtualDiskId) -> bool {
        self.of_disks.get(&disk).is_some_and(is_job)
    }

    /// For the health of a cluster that has these disks.
    pub(in crate::admin) fn of_cluster(&self, disks: &[DiskRecord]) -> ClusterConditions {
        let mut report = ClusterConditions::default();
        let (mut blocked, mut jobs) = (Vec::new(), Vec::new());
        for record in disks {
            let worst = self.of_disk(record).filter(|one| !is_job(one));
            (report.disks).extend(worst.map(|one| (record.disk, one.is_critical)));
            match self.of_disks.get(&record.disk) {
                Some(job) if is_job(job) => {
                    let mut job = job.clone();
                    job.disk = Some((record.disk, record.label()));
                    jobs.push(job);
                }
                other => blocked.extend(other),
            }
        }
        blocked.sort_by_key(|condition| condition.rank());
        let unconfigured = (self.unconfigured.iter()).filter(|_| disks.iter().any(is_encrypted));
        // A bad batch of drives must not crowd out what blocks hosts.
        let (of_drives, of_nodes): (Vec<_>, Vec<_>) =
            self.of_nodes.iter().partition(|one| one.drive().is_some());
        let all = unconfigured.chain(of_nodes).chain(blocked).chain(of_drives);
        report.conditions = all.cloned().chain(jobs).take(CONDITIONS_MAX).collect();
        report.conditions.sort_by_key(Condition::rank);
        CatchingUp(self.catching_up.clone()).attach_to(&mut report.extensions);
        CatchingUp(self.unready.clone()).attach_as_unready(&mut report.extensions);
        report
    }

    /// The unrepairable blobs, ascending, with what is known of their corrupt units.
    pub(in crate::admin) fn corrupt_blobs(&self) -> Vec<CorruptBlob> {
        let names = BTreeSet::from_iter(self.unrepairable.names()).into_iter();
        names.map(|name| self.corrupt.of(name)).collect()
    }

    /// The disks whose I/O waits for the recovery of a former holder's writes.
    pub(in crate::admin) fn unrecovered(&self) -> Vec<VirtualDiskId> {
        let waiting = (self.of_disks.iter()).filter(|it| it.1.cause == ConditionCause::RECOVERY);
        waiting.map(|(disk, _)| *disk).collect()
    }

    /// The names of the buckets whose key for server-side encryption is lost.
    pub(in crate::admin) fn buckets_without_key(&self) -> impl Iterator<Item = &str> {
        let lost = (self.of_disks.values()).filter(|one| one.cause == ConditionCause::BUCKET_KEY);
        lost.filter_map(|one| Some(one.disk.as_ref()?.1.as_str()))
    }
}

fn is_encrypted(record: &DiskRecord) -> bool {
    record.policy.encryption != Encryption::None
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::{Location, NodeState};

    use super::*;

    #[test]
    fn no_other_node_may_stop_while_a_voter_is_behind() {
        let leader = NodeRecord {
            node: NodeId(1),
            name: "n1".into(),
            address: String::new(),
            roles: Roles::PAGES,
            location: Location::default(),
            stores: Vec::new(),
            state: NodeState::Up,
            reason: String::new(),
        };
        let (mut far_behind, mut long_behind) = <(NodeConditions, NodeConditions)>::default();
        CatchingUp(vec!["n3".into()]).attach_to(&mut far_behind.extensions);
        long_behind.conditions = vec![Condition::new(ConditionCause::REPLICA_LAG, "n3", 30, "")];
        for report in [far_behind, long_behind] {
            let surveyed = ConditionSurvey::new(vec![(&leader, Some(report))]);
            assert_eq!(surveyed.unready_beside("n2"), Some("n3"));
            assert_eq!(surveyed.unready_beside("n3"), None);
        }
    }
}
