//! What has to be true before a test begins: the nodes are one cluster, and the disk is there.

use std::time::Duration;

use hedgerow_env::Env;
use hedgerow_jepsen::run::TargetError;
use hedgerow_jepsen::run::workload::BlockPlan;
use hedgerow_net::{Rpc, admin};
use hedgerow_protocol::{
    AdminReply, AdminRequest, DiskEdit, ExportRule, NodeState, PlacementRule, Policy, PolicyChange,
    SetPolicy, ShareEdit, TenancyReply, TenancyRequest,
};

/// A cluster forms within seconds; a busy machine takes longer.
const FORM_TIMEOUT: Duration = Duration::from_secs(90);
/// Pause between questions to a cluster that is not ready.
const ASK_PAUSE: Duration = Duration::from_millis(250);

/// Far more than the records of any test take.
const SHARE_BYTES: u64 = 1 << 30;

/// A cluster that is asked through one of its nodes.
pub(crate) struct Formation<'a> {
    pub(crate) env: &'a Env,
    pub(crate) rpc: &'a Rpc,
    pub(crate) address: &'a str,
}

impl Formation<'_> {
    /// Waits until `nodes` nodes are up and every group answers.
    pub(crate) async fn wait(&self, nodes: u16) -> Result<(), TargetError> {
        let give_up = self.env.now() + FORM_TIMEOUT;
        let mut last = String::new();
        while self.env.now() < give_up {
            match admin::ask(self.rpc, self.address, &AdminRequest::Status).await {
                Ok(AdminReply::Status(status)) => {
                    let states = status.nodes.iter().map(|node| node.state);
                    let up = states.filter(|state| *state == NodeState::Up).count();
                    if up == usize::from(nodes) && status.silent_groups.is_empty() {
                        return Ok(());
                    }
                    last = format!("{} nodes are listed", status.nodes.len());
                }
                Ok(other) => last = format!("{other:?}"),
                Err(error) => last = error.to_string(),
            }
            self.env.sleep(ASK_PAUSE).await;
        }
        let seconds = FORM_TIMEOUT.as_secs();
        Err(TargetError(format!(
            "the cluster did not form in {seconds} s: {last}"
        )))
    }

    /// Opens new disks and shares to the test's clients, whatever their addresses and ports.
    pub(crate) async fn open_new_disks(&self) -> Result<(), TargetError> {
        let give_up = self.env.now() + FORM_TIMEOUT;
        loop {
            let mut answer =
                admin::ask(self.rpc, self.address, &AdminRequest::ReportSettings).await;
            if let Ok(AdminReply::Settings { row, .. }) = &answer {
                let (revision, mut settings) = (row.revision, row.settings.clone());
                settings.set_closes_new_disks(false);
                settings.set_new_exports_insecure(true);
                let request = AdminRequest::SetSettings { revision, settings };
                answer = admin::ask(self.rpc, self.address, &request).await;
            }
            match answer {
                Ok(AdminReply::Settings { .. }) => return Ok(()),
                other if self.env.now() >= give_up => {
                    return Err(TargetError(format!("opening new disks: {other:?}")));
                }
                _ => self.env.sleep(ASK_PAUSE).await,
            }
        }
    }

    /// Creates the disk of a workload.
    pub(crate) async fn create_disk(
        &self,
        name: &str,
        (plan, clustered): (&BlockPlan, bool),
        replication_factor: u8,
        services: crate::Services,
    ) -> Result<(), TargetError> {
        let policy = services.edit().applied_to(Policy {
            replication_factor,
            placement: PlacementRule::RackAware,
            block_size: plan.block_size,
            compression: plan.compression,
            clustered,
            ..Policy::default()
        });
        let (nonce, description) = (self.env.random("disk-nonce").bits(), "a test's disk".into());
        let request =
            AdminRequest::create_disk(nonce, name.into(), plan.disk_bytes, &policy, description);
        let failed = |why: String| Err(TargetError(format!("creating the disk: {why}")));
        let give_up = self.env.now() + FORM_TIMEOUT;
        loop {
            match admin::ask(self.rpc, self.address, &request).await {
                Ok(AdminReply::Tenancy(_)) => return self.span_data_centres(name).await,
                Ok(AdminReply::Refused(text)) => return failed(text),
                other if self.env.now() >= give_up => return failed(format!("{other:?}")),
                _ => self.env.sleep(ASK_PAUSE).await,
            }
        }
    }

    /// Creates the share of a workload, with copies in any data centre.
    pub(crate) async fn create_share(
        &self,
        name: &str,
        replication_factor: u8,
        services: crate::Services,
    ) -> Result<(), TargetError> {
        let mut edit = Box::<DiskEdit>::default();
        edit.policy.replication_factor = Some(replication_factor);
        edit.data_centres = Some(Vec::new());
        edit.set_services(&services.edit());
        // The clients act as root.
        edit.set_share(&ShareEdit {
            exports: Some(vec![ExportRule::OPEN]),
            ..ShareEdit::default()
        });
        let request = AdminRequest::Tenancy(TenancyRequest::CreateDisk {
            nonce: self.env.random("share-nonce").bits(),
            name: name.into(),
            size_bytes: SHARE_BYTES,
            edit,
        });
        let give_up = self.env.now() + FORM_TIMEOUT;
        loop {
            match admin::ask(self.rpc, self.address, &request).await {
                Ok(AdminReply::Tenancy(reply)) if matches!(*reply, TenancyReply::Disk(_)) => {
                    return Ok(());
                }
                other if self.env.now() >= give_up => {
                    return Err(TargetError(format!("creating the share: {other:?}")));
                }
                // A cluster that has just formed may not have reached its feature level yet.
                _ => self.env.sleep(ASK_PAUSE).await,
            }
        }
    }

    /// Lifts the restriction of a new rack-aware disk to one data centre, so that a fault on any
    /// node may meet its copies and any node may drain.
    async fn span_data_centres(&self, name: &str) -> Result<(), TargetError> {
        let show = AdminRequest::ReportDisk { name: name.into() };
        let give_up = self.env.now() + FORM_TIMEOUT;
        loop {
            let last = match admin::ask(self.rpc, self.address, &show).await {
                Ok(AdminReply::DiskReport(disk)) if !disk.data_centres().is_empty() => {
                    let lift = AdminRequest::SetPolicy(SetPolicy {
                        disk: disk.view.record.disk,
                        revision: disk.revision,
                        change: PolicyChange {
                            data_centres: Some(Vec::new()),
                            ..PolicyChange::default()
                        },
                    });
                    admin::ask(self.rpc, self.address, &lift).await
                }
                Ok(AdminReply::DiskReport(_)) => return Ok(()),
                other => other,
            };
            if self.env.now() >= give_up {
                return Err(TargetError(format!("setting the data centres: {last:?}")));
            }
            self.env.sleep(ASK_PAUSE).await;
        }
    }
}
