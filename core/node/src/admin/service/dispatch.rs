//! Routes each [`AdminRequest`] to its handler.
//!
//! Invariant: neither this match nor that of a nested request type has a wildcard arm, so a request
//! without a handler does not compile.
//! Does not: authorize. `gate` has checked the role, and `scope` what a tenant may request.

use hedgerow_protocol::{
    AdminReply as Reply, AdminRequest, AdminRequest as R, Expectation, Principal,
};

use super::AdminService;
use crate::control::{AdminError, Pending, match_boxed};

impl AdminService {
    #[inline(never)]
    #[expect(
        clippy::too_many_lines,
        reason = "one exhaustive table of all requests"
    )]
    pub(super) fn dispatch<'a>(
        &'a self,
        caller: &'a Principal,
        request: AdminRequest,
        expected: &'a Expectation,
    ) -> Pending<'a, Reply> {
        let owner = caller.tenant();
        match_boxed!(request {
            // Disks.
            R::ListDisks => self.disks.list(owner).await,
            R::ShowDisk { name } => self.disks.show(owner, &name).await,
            R::ReportDisks => self.disks.report_disks(owner).await,
            R::ReportDisk { name } => self.disks.report_disk(owner, &name).await,
            R::ReportSavings { disk } => self.surveyor.report_savings(owner, disk.as_deref()).await,
            R::ResizeSeenDisk { disk, from_bytes, generation, size_bytes } =>
                self.disks.resize_seen(owner, disk, (from_bytes, generation), size_bytes).await,
            R::SetDiskOptions { disk, revision, protected, extensions } =>
                self.disks.set_options(owner, disk, revision, protected, &extensions).await,
            R::RenameDisk { disk, revision, name } =>
                self.disks.rename_disk(owner, disk, revision, name).await,
            R::SetPolicy(change) => self.disks.set_policy(owner, change).await,
            R::AdmitClients { disk, clients } => self.disks.admit(disk, clients).await,
            R::DeleteDiskById { disk } => self.disks.delete_by_id(caller, disk).await,

            // The cluster.
            R::Status => Ok(Reply::Status(self.health.status().await?.status.view)),
            R::ReportCluster => Ok(Reply::ClusterReport(self.health.health().await?.cluster)),
            R::ReportHealth => Ok(Reply::HealthReport(self.health.health().await?.into())),
            R::ReportLevels => Ok(Reply::LevelReport(self.nodes.levels().await?)),
            R::ReportRefusedHosts => self.nodes.refused_hosts().await,
            R::Finalise { level, ignore_down } => self.nodes.finalise(level, ignore_down).await,
            R::ReportSettings => self.nodes.report_settings().await,
            R::SetSettings { revision, settings } =>
                self.nodes.set_settings(revision, settings).await,
            R::ListShards => self.nodes.list_shards().await,
            R::ShowSplit => Ok(Reply::Split(self.nodes.split_under_way().await?)),
            R::SplitShard { group, epoch } => self.nodes.split_shard(group, epoch).await,
            R::ShareLocks(name) =>
                Ok(Reply::ShareLocks(self.holders.share_locks(owner, &name).await?)),

            // Nodes.
            R::ReportNode { node } => self.nodes.report_node(&node).await,
            R::ReportDrives { node } => self.nodes.report_drives(node).await,
            R::SetDraining { node, draining } => self.nodes.set_draining(&node, draining).await,
            R::SetMaintenance { node, duration_ms, force } =>
                self.nodes.set_maintenance(&node, duration_ms, force).await,
            R::RemoveNode { node, check_only } => self.nodes.remove_node(&node, check_only).await,
            R::ChangePool { node, directory, change } =>
                Box::pin(self.nodes.change_pool(&node, directory, change, expected)).await,
            R::Scrub { action, node } => self.tasks.answer_scrub(action, node.as_deref()).await,

            // Nested request types.
            R::Access(it) => Ok(Reply::Access(self.answer_access(caller, it).await?.into())),
            R::AlertLog(it) =>
                Ok(Reply::AlertLog(self.health.alert_log(caller, *it, expected).await?.into())),
            R::Alerts(it) =>
                Ok(Reply::Alerts(self.health.answer_webhook(caller, it, expected).await?.into())),
            R::Backup(it) =>
                Ok(Reply::Backup(self.backups.answer_backup(caller, it).await?.into())),
            R::BackupSchedules(it) =>
                self.backups.reply_on_backup_schedules(caller, *it, expected).await,
            R::Buckets(it) =>
                Ok(Reply::Buckets(self.buckets.answer_buckets(caller, it, expected).await?.into())),
            R::Damage(it) => Ok(Reply::Damage(self.damage.answer_damage(*it).await?.into())),
            R::Kms(it) => Ok(Reply::Kms(self.kms.answer_kms(caller, it).await?.into())),
            R::Metrics(it) =>
                Ok(Reply::Metrics(self.health.answer_metrics(caller, it).await?.into())),
            R::Mirrors(it) => Ok(Reply::Mirrors(self.answer_mirrors(*it).await?.into())),
            R::Monitoring(it) =>
                Ok(Reply::Monitoring(self.health.monitoring(caller, *it, expected).await?.into())),
            R::Pairs(it) => Ok(Reply::Pairs(self.nodes.answer_pairs(it).await?)),
            R::Paths(it) => Ok(Reply::Paths(self.disks.answer_paths(owner, it).await?.into())),
            R::Peers(it) =>
                Ok(Reply::Peers(self.mirrors.answer_peers(*it, expected).await?.into())),
            R::Pki(it) => Ok(Reply::Pki(self.pki.answer_pki(caller, it).await?.into())),
            R::Recovery(it) => Ok(Reply::Recovery(self.nodes.answer_recovery(*it).await?.into())),
            R::Snapshots(r) =>
                Ok(Reply::Snapshots(self.snapshots.answer_snapshots(caller, r).await?.into())),
            R::Tenancy(it) =>
                Ok(Reply::Tenancy(self.tenancy.answer_tenancy(caller, it).await?.into())),
            R::Conditional { .. } => Err(AdminError::invalid("Conditional cannot be nested")),
            R::Trash(it) => Ok(Reply::Trash(self.trash.answer_trash(caller, *it).await?.into())),
            R::WithErrorCodes { .. } => Err(AdminError::invalid("WithErrorCodes cannot be nested")),
        })
    }
}
