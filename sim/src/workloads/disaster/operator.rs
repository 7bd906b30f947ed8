//! What the operator does after a disaster, while surviving nodes crash, and what each step promises.

use std::collections::BTreeSet;

use hedgerow_admin::{AdminError, DumpReader, ErrorCode};
use hedgerow_env::{BlobName, GroupId, HaltReason, Random, StoreId};
use hedgerow_protocol::{DumpPage, ROOT_GROUP, RecoveryReport, RecoveryRun};

use super::oracle::Claims;
use super::workload::History;
use super::{SECOND, Site};
use crate::failure::Failure;
use crate::world::{Crash, FaultAction, NodeIndex};

/// Every copy in some stores.
type Copies = BTreeSet<(StoreId, BlobName)>;

impl Site {
    /// Of every group, the root last.
    pub(super) async fn dump(&self) -> Result<Vec<DumpPage>, AdminError> {
        let (client, mut pages) = (self.client(&self.members), Vec::new());
        let ticket = self.env.random("dump").bits();
        let shards = client.list_shards().await?.shards;
        for group in shards
            .iter()
            .map(|it| GroupId(it.summary.shard))
            .chain([ROOT_GROUP])
        {
            let mut reader = DumpReader::new(group, ticket);
            while let Some(page) = client.read_dump(&mut reader).await? {
                pages.push(page);
            }
        }
        Ok(pages)
    }

    async fn copies(&self) -> Result<Copies, Failure> {
        let mut all = Copies::new();
        for member in &self.members {
            let list = |node: hedgerow_node::Node| async move {
                let mut copies = Vec::new();
                for store in node.stores() {
                    let names = store.list(None, 1 << 20).await.ok()?;
                    copies.extend(names.into_iter().map(|name| (store.id(), name)));
                }
                Some(copies)
            };
            let attempt = async || {
                self.on((*member, 10 * SECOND), list)
                    .await
                    .flatten()
                    .ok_or("it is down")
            };
            all.extend(self.until("listing blobs", attempt).await?);
        }
        Ok(all)
    }

    fn restart_members(&self) {
        for member in &self.members {
            self.world.restart_if_down(*member);
        }
    }

    /// Has a survivor lose power at one of its next `calls` disk calls.
    fn ambush(&self, calls: u64, random: &mut Random) {
        let node = self.members[random.index(self.members.len())];
        let calls = 1 + random.below(calls);
        (self.world).apply(&FaultAction::CrashAfterCalls(node, calls, Crash::RESET));
    }

    /// Plans or applies once, at `coordinator`.
    async fn attempt(
        &self,
        coordinator: NodeIndex,
        run: &RecoveryRun,
        dump: &[DumpPage],
    ) -> Result<RecoveryReport, AdminError> {
        self.restart_members();
        let (client, nonce) = (
            self.client(&[coordinator]),
            self.env.random("recovery").bits(),
        );
        for page in dump {
            client.stage_dump(nonce, page.clone()).await?;
        }
        let run = RecoveryRun {
            nonce,
            ..run.clone()
        };
        client.recover(&run, |_| {}).await
    }

    /// Plans, applies, and starts the survivors again. Also returns the copies that they had.
    pub(super) async fn recover(
        &self,
        victims: &[NodeIndex],
        dump: &[DumpPage],
        random: &mut Random,
    ) -> Result<(RecoveryReport, Copies), Failure> {
        self.cluster.rescue().in_recovery_mode.extend(&self.members);
        for member in &self.members {
            self.world
                .crash(*member, [Crash::KILL, Crash::RESET][random.index(2)]);
        }
        self.restart_members();
        let kept = self.copies().await?;
        let coordinator = self.members[random.index(self.members.len())];
        let mut run = RecoveryRun {
            lost: victims
                .iter()
                .map(|victim| self.world.spec(*victim).name)
                .collect(),
            survivors: self
                .members
                .iter()
                .map(|member| self.cluster.address(*member))
                .collect(),
            ..RecoveryRun::default()
        };
        let plan = self
            .until("planning", || self.attempt(coordinator, &run, dump))
            .await?;
        run.applies = true;
        for _ in 0..random.below(4) {
            self.ambush([10, 100, 400][random.index(3)], random);
            drop(self.attempt(coordinator, &run, dump).await);
        }
        let report = self
            .until("applying", || self.attempt(coordinator, &run, dump))
            .await?;
        if (&plan.disks, &plan.groups) != (&report.disks, &report.groups) {
            let text = format!("the plan was {plan:?}, and the report is {report:?}");
            return Err(Failure::correctness("plan", text));
        }
        self.cluster.rescue().in_recovery_mode.clear();
        for member in &self.members {
            self.world.crash(*member, Crash::RESET);
        }
        for _ in 0..random.below(4) {
            self.restart_members();
            self.ambush(150, random);
            self.env.sleep(2 * SECOND).await;
        }
        // An ambush that has not been sprung ends with its incarnation.
        for member in &self.members {
            self.world.crash(*member, Crash::KILL);
        }
        let client = self.client(&self.members);
        let serves = async || {
            self.restart_members();
            let status = client.status().await.map_err(|error| error.message)?;
            let is_up =
                |node: &NodeIndex| self.cluster.node(*node).is_some_and(|it| it.is_serving());
            let is_whole =
                status.held && status.silent_groups.is_empty() && self.members.iter().all(is_up);
            is_whole
                .then_some(())
                .ok_or_else(|| status.warnings.join("; "))
        };
        self.until("starting the survivors", serves).await?;
        Ok((report, kept))
    }

    /// The victims are started with their disks. Each must halt, also at its next start.
    pub(super) async fn bring_back(&self, victims: &[NodeIndex]) -> Result<(), Failure> {
        for _ in 0..2 {
            for victim in victims {
                self.world.restart_if_down(*victim);
            }
            let has_halted =
                |node: &NodeIndex| matches!(self.world.halted(*node), Some(HaltReason::Removed(_)));
            let halted = async || {
                victims
                    .iter()
                    .all(has_halted)
                    .then_some(())
                    .ok_or("some still run")
            };
            self.until("halting the former nodes", halted).await?;
        }
        Ok(())
    }

    /// Gives up what only `victim` held, and removes it once a spare has joined.
    pub(super) async fn accept_loss(
        &mut self,
        history: &History,
        victim: NodeIndex,
    ) -> Result<Claims, Failure> {
        let (client, name) = (self.client(&self.members), self.world.spec(victim).name);
        self.add_spares(1);
        let accept = || client.accept_loss(std::slice::from_ref(&name), |_| {});
        self.until("accepting the loss", accept).await?;
        self.until("removing the node", || client.remove_node(&name))
            .await?;
        let mut claims = Claims::exact();
        for label in history.labels() {
            let list = async || match client.damaged_ranges(&label).await {
                Err(error) if error.code == ErrorCode::NotFound => Ok(Vec::new()),
                other => other,
            };
            claims.add_ranges(&label, self.until("listing the damage", list).await?);
        }
        Ok(claims)
    }

    fn add_spares(&mut self, count: usize) {
        for spare in (self.disaster.nodes..).map(NodeIndex).take(count) {
            if !self.members.contains(&spare) {
                self.cluster.rescue().seeds.insert(spare, self.members[0]);
                self.cluster.start_one(spare);
                self.members.push(spare);
            }
        }
    }

    /// Joins a spare for each victim, and waits for every copy.
    pub(super) async fn grow(&mut self, victims: usize) -> Result<(), Failure> {
        self.add_spares(victims);
        self.settle().await
    }

    /// All of `kept` must still be there, and only the finish ends the hold.
    pub(super) async fn finish(&self, kept: &Copies) -> Result<(), Failure> {
        self.env.sleep(45 * SECOND).await;
        if let Some((store, name)) = kept.difference(&self.copies().await?).next() {
            let text = format!("{store} has deleted {name} before the finish");
            return Err(Failure::correctness("hold", text));
        }
        let client = self.client(&self.members);
        self.until("finishing", || client.finish_recovery()).await?;
        // The workload has overwritten some.
        let is_freed = async || match self.copies().await {
            Ok(copies) if kept.is_empty() || !kept.is_subset(&copies) => Ok(()),
            _ => Err("every blob is still there"),
        };
        self.until("freeing space", is_freed).await
    }
}
