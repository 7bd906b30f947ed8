//! [`RecoveryMode`]: a node that runs no replica and no role, and only takes part in a recovery.
//!
//! Invariants: an apply takes effect with the coordinator's record, which is durable before any survivor
//! is told; until all are, the coordinator does not start normally, and a repeated apply only tells them.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_disk::Recovery;
use hedgerow_env::{ClusterId, Env, StoreId, event};
use hedgerow_net::GroupClient;
use hedgerow_pages::recovery::{Coordinator, StagedDumps, call};
use hedgerow_pages::repair::Salvage;
use hedgerow_protocol::{
    DumpPage, Inventory, NodeRecord, RecoveryAnswer, RecoveryCall, RecoveryPhase, RecoveryRecord,
    RecoveryReply, RecoveryReport, RecoveryRequest, RecoveryRun,
};

use super::{copies, record};
use crate::bootstrap::contacts;
use crate::stores::Stores;

/// A request for a run is answered after this long, or at its end.
const POLL: Duration = Duration::from_millis(250);

/// The newest run.
#[derive(Default)]
struct Job {
    nonce: Option<u64>,
    progress: String,
    outcome: Option<Result<RecoveryReport, String>>,
}

/// A node that was started with `--recovery`.
pub(crate) struct RecoveryMode {
    env: Env,
    stores: Arc<Stores>,
    groups: GroupClient,
    own: NodeRecord,
    cluster: ClusterId,
    seeds: Vec<String>,
    salvage: Salvage,
    job: Arc<Mutex<Job>>,
    /// With the nonce of the run that they are for. Locked for the whole of a run.
    dumps: tokio::sync::Mutex<(u64, StagedDumps)>,
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

impl RecoveryMode {
    /// `found` is what the recovery of the system store has found.
    pub(crate) async fn open(
        (env, groups): (&Env, &GroupClient),
        (stores, found): (&Arc<Stores>, Recovery),
        own: NodeRecord,
        seeds: Vec<String>,
    ) -> Arc<Self> {
        let journal = stores.system().journal().clone();
        Arc::new(Self {
            salvage: Salvage::open(stores.state_files(), journal, found).await,
            env: env.clone(),
            stores: Arc::clone(stores),
            groups: groups.clone(),
            own,
            cluster: stores.cluster().expect("checked at the start"),
            seeds,
            job: Arc::default(),
            dumps: tokio::sync::Mutex::default(),
        })
    }

    fn job(&self) -> MutexGuard<'_, Job> {
        self.job.lock().expect("no panic under this lock")
    }

    /// The recovery that it has been told of, and has not entered.
    fn applied(&self) -> Option<RecoveryRecord> {
        record::read(&self.stores).filter(|record| record.phase != RecoveryPhase::Held)
    }

    /// Answers the coordinator.
    pub(crate) async fn answer_node(&self, call: RecoveryCall) -> Result<RecoveryAnswer, String> {
        let open = |id: StoreId| {
            let found = self.stores.all().into_iter().find(|store| store.id() == id);
            found.ok_or_else(|| format!("store {id} is not open"))
        };
        match call {
            RecoveryCall::Inventory => Ok(RecoveryAnswer::Inventory(Some(Box::new(
                self.inventory().await,
            )))),
            RecoveryCall::Rows { group, from } => match self.salvage.rows(group, from).await {
                Ok(rows) => Ok(RecoveryAnswer::Rows(rows)),
                Err(error) => Err(format!("{error}. Another run leaves a damaged replica out")),
            },
            RecoveryCall::Containers { store, after } => {
                copies::containers(&open(store)?, after).await.map_err(text)
            }
            RecoveryCall::Copies { store, after } => {
                copies::copies(&open(store)?, after).await.map_err(text)
            }
            RecoveryCall::Headers { store, names } => {
                copies::headers(&open(store)?, &names).await.map_err(text)
            }
            RecoveryCall::Damaged { store, after } => {
                copies::damaged(&open(store)?, after).await.map_err(text)
            }
            RecoveryCall::Level => Ok(RecoveryAnswer::Level(self.stores.seen_level())),
            RecoveryCall::Enter(new) => {
                if (self.applied()).is_some_and(|own| own.coordinator.node == self.own.node) {
                    return Err("it has applied another recovery".into());
                }
                record::write(&self.stores, &new).await.map_err(text)?;
                self.tell_applied();
                Ok(RecoveryAnswer::Entered)
            }
            RecoveryCall::Dump(_) => Err("it is in recovery mode".into()),
        }
    }

    fn tell_applied(&self) {
        let text = "the recovery is applied: restart this node without --recovery";
        event!(self.env, Warn, "node", "{text}");
    }

    async fn inventory(&self) -> Inventory {
        let root = contacts::known_root(&self.stores).unwrap_or_default();
        let mut addresses = [self.seeds.clone(), self.stores.contacts()].concat();
        addresses.extend(root.members.into_iter().map(|member| member.address));
        addresses.extend(self.salvage.nodes().await.into_iter().map(|it| it.address));
        let closed = self
            .stores
            .pools()
            .into_iter()
            .filter(|it| it.store().is_none());
        Inventory {
            record: self.own.clone(),
            closed_pools: closed.map(|it| it.listed.config.directory).collect(),
            replicas: self.salvage.replicas(),
            addresses,
            applied: self.applied(),
        }
    }

    /// Answers an operator, whose `credential` has this serial number.
    pub(crate) async fn answer(
        self: &Arc<Self>,
        request: RecoveryRequest,
        credential: Option<u128>,
    ) -> Result<RecoveryReply, String> {
        match request {
            RecoveryRequest::Run(run) => self.poll(run, credential).await,
            RecoveryRequest::Stage { nonce, page } => self.stage(nonce, page).await,
            RecoveryRequest::Report => self.stored_report().await.map(RecoveryReply::Report),
            RecoveryRequest::Finish | RecoveryRequest::Dump { .. } => Err(format!(
                "restart {} without --recovery first",
                self.own.name
            )),
        }
    }

    async fn stored_report(&self) -> Result<RecoveryReport, String> {
        record::read_report(&self.env, &self.stores.metadata_directory()).await
    }

    async fn stage(&self, nonce: u64, page: DumpPage) -> Result<RecoveryReply, String> {
        let mut dumps = self.dumps.lock().await;
        if std::mem::replace(&mut dumps.0, nonce) != nonce {
            dumps.1.clear().await;
        }
        let files = self.stores.state_files();
        (dumps.1.add(&files, self.cluster, page).await).map_err(text)?;
        Ok(RecoveryReply::Done)
    }

    /// Begins `run` unless one is under way, and tells how far it is.
    async fn poll(
        self: &Arc<Self>,
        run: RecoveryRun,
        credential: Option<u128>,
    ) -> Result<RecoveryReply, String> {
        let nonce = Some(run.nonce);
        {
            let mut job = self.job();
            if job.nonce != nonce && (job.nonce.is_none() || job.outcome.is_some()) {
                (job.nonce, job.outcome) = (nonce, None);
                let this = Arc::clone(self);
                self.env.spawn("recovery", async move {
                    let outcome = Box::pin(this.run(&run, credential)).await;
                    this.job().outcome = Some(outcome);
                });
            }
        }
        self.env.sleep(POLL).await;
        let job = self.job();
        match &job.outcome {
            Some(outcome) if job.nonce == nonce => outcome.clone().map(RecoveryReply::Report),
            _ if job.nonce == nonce => Ok(RecoveryReply::Running(job.progress.clone())),
            _ => Ok(RecoveryReply::Running(format!(
                "an earlier run is {}",
                job.progress
            ))),
        }
    }

    async fn run(
        &self,
        run: &RecoveryRun,
        credential: Option<u128>,
    ) -> Result<RecoveryReport, String> {
        let is_own = |record: &RecoveryRecord| record.coordinator.node == self.own.node;
        if let Some(record) = self.applied().filter(is_own).filter(|_| run.applies) {
            self.announce(record, &run.lost).await?;
            return self.stored_report().await;
        }
        let mut dumps = self.dumps.lock().await;
        if dumps.0 != run.nonce {
            dumps.1.clear().await;
        }
        let job = Arc::clone(&self.job);
        let progress = move |text| job.lock().expect("no panic under this lock").progress = text;
        let (files, own) = (self.stores.state_files(), (self.own.clone(), self.cluster));
        let coordinator = Coordinator::new(files, self.groups.clone(), own, Box::new(progress));
        let outcome = coordinator.run(run, &dumps.1, credential).await;
        dumps.1.clear().await;
        let (report, record) = outcome.map_err(text)?;
        if let Some(record) = record {
            let directory = self.stores.metadata_directory();
            (record::write_report(&self.env, &directory, &report).await).map_err(text)?;
            record::write(&self.stores, &record).await.map_err(text)?;
            self.announce(record, &[]).await?;
        }
        Ok(report)
    }

    /// Tells the other survivors, but for those that were `lost` meanwhile.
    async fn announce(&self, mut record: RecoveryRecord, lost: &[String]) -> Result<(), String> {
        let phase = std::mem::replace(&mut record.phase, RecoveryPhase::Applied);
        let RecoveryPhase::Announcing(others) = phase else {
            return Ok(());
        };
        for node in others.iter().filter(|node| !lost.contains(&node.name)) {
            self.job().progress = format!("telling {}", node.name);
            let told = call(&self.groups, node, RecoveryCall::Enter(record.clone())).await;
            told.map_err(|error| {
                format!(
                    "the recovery is applied, but not yet everywhere: {error}. Start that node with \
                     --recovery, or add it to --lost, and run `hedgerow recover apply` again"
                )
            })?;
        }
        record::write(&self.stores, &record).await.map_err(text)?;
        self.tell_applied();
        Ok(())
    }
}
