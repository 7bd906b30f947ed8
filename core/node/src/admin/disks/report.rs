//! Reports on disks: the root's entry, the shards' usage, and the nodes' exports and clients.
//!
//! Invariant: only the root is essential. What a shard or a node does not deliver in time is left
//! out and named in the report's warnings.

use std::time::Duration;

use futures_util::future::{join, join5};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use hedgerow_admin::SnapshotSchedule;
use hedgerow_env::{BoxFuture, TenantId};
use hedgerow_net::GroupError;
use hedgerow_protocol::{
    AdminReply, DISK_PAGE_MAX, DiskEntries, DiskEntry, DiskRecord, DiskReport, DiskUsage,
    Extensions, FEATURE_LEVEL, LEVEL_SAFE_DEFAULTS, NodeRequest, Topology,
};

use super::reach::{self, Offer};
use super::{Disks, check_fits, policy, report_bytes};
use crate::admin::cluster::{GROUP_TIMEOUT, name_of, view};
use crate::admin::lookup::{no_such_disk, owns};
use crate::admin::survey::Measuring;
use crate::control::AdminError;

/// For the usage of all disks of one request together. With the requests to the root around it,
/// this stays below the client's time-out of 20 s.
const USAGE_TIMEOUT: Duration = Duration::from_secs(4);
/// Each disk takes a request to every shard, so a long list is measured a few disks at a time.
const USAGE_CONCURRENCY_MAX: usize = 8;
const UNREAD_WARNING: &str =
    "access rules and refused clients are unknown: the disk could not be read back";
const UNMEASURED_WARNING: &str =
    "usage is unknown: a disk with snapshots or a parent takes longer to measure";
const SCHEDULE_WARNING: &str = "its scheduled snapshots are refused while its tenant's quota has no \
    room for one more: delete snapshots, or have the quota raised";

impl Disks {
    /// Reports on the disks; with an `owner`, only on that tenant's.
    pub(in crate::admin) async fn report_disks(
        &self,
        owner: Option<TenantId>,
    ) -> Result<AdminReply, AdminError> {
        let mut listed = self.groups.disk_entries(None, GROUP_TIMEOUT).await?;
        listed.entries.retain(|entry| owns(owner, &entry.record));
        let reports = self.reports(listed).await;
        check_fits(reports.iter().map(report_bytes).sum())?;
        Ok(AdminReply::DiskReports(reports))
    }

    /// Reports on the disk `name`; with an `owner`, only if it is that tenant's.
    pub(in crate::admin) async fn report_disk(
        &self,
        owner: Option<TenantId>,
        name: &str,
    ) -> Result<AdminReply, AdminError> {
        let mut listed = self.groups.disk_entries(Some(name), GROUP_TIMEOUT).await?;
        listed.entries.retain(|entry| owns(owner, &entry.record));
        let report = self.reports_measuring(listed, Measuring::Fully).await.pop();
        report
            .map(|report| AdminReply::DiskReport(Box::new(report)))
            .ok_or_else(|| no_such_disk(name))
    }

    /// Reports on a disk that was just created or changed. The change is committed, so a failure to
    /// read the disk back is only a warning.
    pub(super) async fn report_changed(&self, record: DiskRecord, protected: bool) -> AdminReply {
        AdminReply::DiskReport(Box::new(self.report_of_changed(record, protected).await))
    }

    pub(super) async fn report_of_changed(
        &self,
        record: DiskRecord,
        protected: bool,
    ) -> DiskReport {
        self.report_measuring(record, protected, Measuring::Briefly)
            .await
    }

    /// As [`Disks::report_of_changed`], with more or less time for the mapped bytes.
    #[inline(never)]
    pub(in crate::admin) fn report_measuring(
        &self,
        record: DiskRecord,
        protected: bool,
        measuring: Measuring,
    ) -> BoxFuture<'_, DiskReport> {
        Box::pin(async move {
            let listed = self.groups.disk_entries(Some(&record.name), GROUP_TIMEOUT);
            let mut listed = listed.await.unwrap_or(DiskEntries {
                feature_level: FEATURE_LEVEL,
                entries: Vec::new(),
                extensions: Extensions::default(),
            });
            // A disk that has changed hands since is no longer the requester's to see.
            let key = |record: &DiskRecord| (record.disk, record.tenant);
            listed
                .entries
                .retain(|one| key(&one.record) == key(&record));
            let mut warnings = Vec::new();
            if listed.entries.is_empty() {
                warnings.push(UNREAD_WARNING.to_owned());
                let mut entry = DiskEntry::from(record);
                entry.options.protected = protected;
                listed.entries.push(entry);
            }
            let mut report = self.reports_measuring(listed, measuring).await.remove(0);
            report.warnings.extend(warnings);
            report
        })
    }

    /// One report for each entry.
    pub(super) async fn reports(&self, listed: DiskEntries) -> Vec<DiskReport> {
        self.reports_measuring(listed, Measuring::Briefly).await
    }

    async fn reports_measuring(
        &self,
        listed: DiskEntries,
        measuring: Measuring,
    ) -> Vec<DiskReport> {
        if listed.entries.is_empty() {
            return Vec::new();
        }
        let wanted = exports_request(&listed);
        let (topology, entries) = (self.cluster.known_topology().await, listed.entries);
        let records = entries.iter().map(|entry| entry.record.clone()).collect();
        let cluster = self.groups.directory().view();
        let sessions = self.holders.sessions(&topology, ids_of(&entries));
        let (usages, (sessions, conditions), exports, health, mapped) = join5(
            self.usages(records),
            join(sessions, self.surveyor.conditions(&cluster)),
            self.cluster.ask_exports(&wanted),
            self.surveyor.health_of(&entries).boxed(),
            self.surveyor.mapped_bytes(&entries, measuring).boxed(),
        )
        .await;
        let buckets = self.bucket_summaries(&entries).boxed().await;
        let shares = self.share_summaries(&entries).boxed().await;
        let report = |(entry, usage): (DiskEntry, Result<DiskUsage, GroupError>)| {
            let attachments = entry.record.attachments.iter();
            let open = (sessions.open.iter()).filter(|(disk, ..)| *disk == entry.record.disk);
            let holders = attachments.map(|held| name_of(&topology, held.session.node));
            let clients = open.map(|(_, node, client)| (node.clone(), client.clone()));
            let mut warnings = warnings(usage.as_ref().err().cloned(), &sessions.silent);
            let view = view(entry.record.clone(), &exports);
            warnings.extend(self.reach_warning(&entry, &view.urls, &sessions.silent));
            warnings.extend(policy::warnings(&entry, &topology));
            let (mut extensions, ancestry) = (entry.reported_settings(), entry.ancestry());
            entry.report_sole_holder(&mut extensions);
            warnings.extend((ancestry.is_schedule_refused()).then(|| SCHEDULE_WARNING.into()));
            report_chap_node(&entry, listed.feature_level, &topology, &mut extensions);
            let mapped = mapped.get(&entry.record.disk).copied();
            if mapped == Some(None) && usage.is_ok() && measuring != Measuring::Skip {
                warnings.push(UNMEASURED_WARNING.to_owned());
            }
            DiskReport {
                protected: entry.options.protected,
                revision: entry.revision,
                used_bytes: mapped.unwrap_or(usage.as_ref().ok().map(DiskUsage::logical_bytes)),
                stored_bytes: usage.as_ref().ok().map(|usage| usage.stored_bytes),
                attached_to: holders.collect(),
                clients: clients.collect(),
                refused_clients: entry.barred,
                warnings,
                view,
                extensions,
            }
        };
        let mut reports = Vec::from_iter(entries.into_iter().zip(usages).map(report));
        for (report, health) in reports.iter_mut().zip(health) {
            report.set_replication(health.copies);
            report.warnings.extend(health.warning);
        }
        // `health` is empty while a shard is silent.
        for report in &mut reports {
            let disk = report.view.record.disk;
            SnapshotSchedule::report_next(report, self.env.cluster_time().estimate);
            if let Some(condition) = conditions.of_disk(&report.view.record) {
                condition.attach_to(&mut report.extensions);
            }
            if let Some(summary) = buckets.get(&disk) {
                report.set_bucket(summary);
            }
            if let Some((size_bytes, summary)) = shares.get(&disk) {
                report.view.record.size_bytes = *size_bytes;
                report.set_share(summary);
            }
        }
        reports
    }

    /// `urls` lacks those of the `silent` nodes.
    fn reach_warning(
        &self,
        entry: &DiskEntry,
        urls: &[String],
        silent: &[String],
    ) -> Option<String> {
        let offer = Offer {
            urls: silent.is_empty().then_some(urls),
            has_tls: self.env.host_tls().is_some(),
        };
        reach::unreachable_warning(entry, offer)
    }

    async fn usages(&self, records: Vec<DiskRecord>) -> Vec<Result<DiskUsage, GroupError>> {
        let deadline = self.env.now() + USAGE_TIMEOUT;
        let usage = |record: DiskRecord| async move {
            let left = deadline.since(self.env.now());
            self.groups.disk_usage(&record, left).await
        };
        let usages = stream::iter(records).map(usage);
        usages.buffered(USAGE_CONCURRENCY_MAX).collect().await
    }
}

/// Names the node whose CHAP the disk relies on, if the gateways enforce that at this `level`.
fn report_chap_node(entry: &DiskEntry, level: u16, nodes: &Topology, fields: &mut Extensions) {
    if let Some(node) = entry.chap_node().filter(|_| level >= LEVEL_SAFE_DEFAULTS) {
        fields.report_chap_node(&name_of(nodes, node));
    }
}

fn ids_of(entries: &[DiskEntry]) -> Vec<hedgerow_env::VirtualDiskId> {
    entries.iter().map(|entry| entry.record.disk).collect()
}

fn exports_request(listed: &DiskEntries) -> NodeRequest {
    if listed.entries.len() > DISK_PAGE_MAX as usize {
        return NodeRequest::Exports;
    }
    let names = listed.entries.iter().map(|one| one.record.name.clone());
    NodeRequest::ExportsOf(names.collect())
}

fn warnings(usage_error: Option<GroupError>, silent: &[String]) -> Vec<String> {
    let usage = usage_error.map(|error| format!("usage is unknown: {error}"));
    let clients = (!silent.is_empty()).then(|| {
        let nodes = silent.join(", ");
        format!("clients of {nodes} are not listed (no answer)")
    });
    usage.into_iter().chain(clients).collect()
}
