//! Under faults, operators finalise a rolling upgrade, and protect disks before they delete them.
//!
//! Both are functions of the seed, not entries of the plan, so tapes need no new fields.
//!
//! Oracles: a cluster of the newest release is at the newest level; a protected disk is not
//! deleted; the protection that was set last stands.

use hedgerow_env::VirtualDiskId;
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    DiskEntries, DiskOptions, DiskRecord, FEATURE_LEVEL, RootCommand, RootOutcome, RootRefusal,
};

use crate::cluster::Cluster;
use crate::plan::streams::identity_seed;
use crate::plan::{Plan, Release};
use crate::view::asking::{ASK_TIMEOUT, LOOK_PAUSE, on_node};
use crate::world::World;

/// An operator who asks one node after the other.
pub(crate) struct LevelOperator<'a> {
    pub(crate) world: &'a World,
    pub(crate) cluster: &'a Cluster,
    pub(crate) plan: &'a Plan,
}

impl LevelOperator<'_> {
    /// Repeats `ask` at one running node after the other until it has an answer.
    async fn until<T, F>(&self, ask: impl Fn(GroupClient) -> F) -> T
    where
        T: Send + 'static,
        F: Future<Output = Option<T>> + Send + 'static,
    {
        loop {
            for (_, node) in self.cluster.nodes() {
                let asked = on_node(self.world, &node, ask(node.groups().clone()));
                if let Some(answer) = asked.await.flatten() {
                    return answer;
                }
            }
            self.world.sleep(LOOK_PAUSE).await;
        }
    }

    async fn entries(&self, name: &str) -> DiskEntries {
        self.until(|groups| {
            let name = name.to_owned();
            async move { groups.disk_entries(Some(&name), ASK_TIMEOUT).await.ok() }
        })
        .await
    }

    async fn command(&self, command: RootCommand) -> RootOutcome {
        self.until(|groups| {
            let command = command.clone();
            async move { groups.root_command(command, ASK_TIMEOUT).await.ok() }
        })
        .await
    }

    /// Finalises a rolling upgrade whose restarts are over, if it left no node behind.
    pub(super) async fn finalise(&self) {
        if self.plan.release == Release::Newest || !self.cluster.is_upgraded() {
            return;
        }
        self.until(|groups| async move { groups.finalise(FEATURE_LEVEL, ASK_TIMEOUT).await.ok() })
            .await;
    }

    /// In half of all cases protects a disk, tries to delete it, and lifts the protection. The
    /// caller deletes it next, so that a delayed copy of the attempt does no harm.
    ///
    /// # Errors
    /// What went wrong, for the run's failure.
    pub(super) async fn try_protection(&self, record: &DiskRecord) -> Result<(), String> {
        let (disk, name) = (record.disk, &record.name);
        let level = self.entries(name).await.feature_level;
        if self.plan.release == Release::Newest && level != FEATURE_LEVEL {
            return Err(format!(
                "a new cluster is at feature level {level} instead of {FEATURE_LEVEL}"
            ));
        }
        if identity_seed(self.plan.seed, "protect", [disk.0]).is_multiple_of(2) {
            return Ok(());
        }
        let outcome = self.set_protection(disk, 0, false).await;
        if !matches!(outcome, RootOutcome::Disk(_)) {
            return Err(format!(
                "setting the options of disk {name} was answered with {outcome:?}"
            ));
        }
        self.set_protection(disk, 1, true).await;
        // As a copy of the first request that the network has delayed.
        self.set_protection(disk, 0, false).await;
        let outcome = self.command(RootCommand::DeleteDisk { disk }).await;
        if !matches!(outcome, RootOutcome::Refused(RootRefusal::Protected { .. })) {
            return Err(format!(
                "deleting the protected disk {name} should be refused, but got {outcome:?}"
            ));
        }
        self.set_protection(disk, 2, false).await;
        Ok(())
    }

    async fn set_protection(
        &self,
        disk: VirtualDiskId,
        revision: u64,
        protected: bool,
    ) -> RootOutcome {
        let options = DiskOptions {
            protected,
            ..DiskOptions::default()
        };
        self.command(RootCommand::SetDiskOptions {
            disk,
            revision,
            options,
        })
        .await
    }
}
