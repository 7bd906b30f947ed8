//! [`Remote`]: storage that already runs, and an operator's commands, as the runner's target.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use hedgerow_env::{BoxFuture, Env, event};
use hedgerow_jepsen::run::workload::WorkloadPlan;
use hedgerow_jepsen::run::{
    Client, Fault, Incident, NodeNames, Operation, ScanSettings, Struck, Target, TargetError,
    TestPlan,
};
use hedgerow_jepsen_clients::{
    Device, DeviceAccess, DeviceUrl, HOST_NQN_STEM, NfsExport, NvmeHosts, ShareClients,
    SnapshotClients,
};

use super::fault_file::FaultFile;
use super::nemesis::Nemesis;
use super::scratch::{Scratch, new_name};
use super::snapshots::RestSnapshots;
use super::{Address, layout, options, share};
use crate::options::Options;
use crate::s3::{Features, S3Clients};

/// The most nodes of a plan, and the racks that a drawn one has.
const NODES_MAX: usize = 15;
const RACKS_MAX: u16 = 3;

/// What is tested.
pub(super) enum Storage {
    Cluster(Box<Scratch>),
    Device(Arc<Device>),
    Export(Box<NfsExport>),
    Bucket(Arc<S3Clients>),
}

impl Storage {
    /// Reaches the storage without changing it, and fits `plan` to it.
    pub(super) async fn open(
        env: &Env,
        options: &Options,
        address: &Address,
        file: &FaultFile,
        plan: &mut TestPlan,
    ) -> anyhow::Result<Self> {
        let remote = &options.remote;
        let storage = match address {
            Address::Cluster => {
                ensure!(
                    matches!(plan.workload, WorkloadPlan::S3(_)) != remote.s3_endpoint.is_empty(),
                    "on a running cluster, --workload s3 and --s3-endpoint URL go together"
                );
                let scratch = Scratch::open(env, options, file).await?;
                // For the report, and for a replay in the simulator.
                if let Some(nodes) = scratch.nodes.filter(|_| plan.faults.is_empty()) {
                    plan.nodes = u16::try_from(nodes.clamp(1, NODES_MAX))?;
                    plan.racks = plan.nodes.min(RACKS_MAX);
                }
                Self::Cluster(Box::new(scratch))
            }
            Address::Device(url) => Self::Device(Arc::new(device(env, options, url, plan).await?)),
            Address::Export(url) => Self::Export(Box::new(share::export(env, url, plan).await?)),
            Address::Bucket { path, endpoint } => {
                let (endpoints, access) =
                    (remote.endpoints(endpoint.as_ref())?, remote.s3_access()?);
                let path = format!("{path}/{}", new_name(env));
                let clients = S3Clients::at(env, &path, &endpoints, &access, true)?;
                clients.reach().await?;
                event!(
                    env,
                    Info,
                    "jepsen",
                    "the test's objects are below s3://{path}/"
                );
                Self::Bucket(Arc::new(clients))
            }
        };
        plan.check()?;
        Ok(storage)
    }
}

async fn device(
    env: &Env,
    options: &Options,
    url: &DeviceUrl,
    plan: &mut TestPlan,
) -> anyhow::Result<Device> {
    let access = DeviceAccess {
        paths: vec![url.clone()],
        chap: options::chap(),
        is_hedgerow: false,
    };
    let hosts = NvmeHosts::new(HOST_NQN_STEM, plan.clients.concurrency);
    let device = Device::open_as(env, access, hosts)
        .await
        .map_err(|why| anyhow!(why))?;
    let WorkloadPlan::Block(block) = &mut plan.workload else {
        unreachable!("the workload was checked");
    };
    let (sector, size) = (device.sector_bytes, device.size_bytes);
    if options.plan.is_none() && options.replay.is_none() {
        let native = [512, 4096, 65_536].into_iter().find(|size| *size >= sector);
        let block_size = options.block_size.or(native).unwrap_or(block.block_size);
        layout::fit(block, block_size, size)?;
    }
    let (block_size, needed) = (block.block_size, block.disk_bytes);
    ensure!(
        block_size >= sector && needed <= size,
        "the test needs {needed} bytes in blocks of {block_size}; {url} has {size} in blocks of \
         {sector}"
    );
    Ok(device)
}

enum Clients {
    Blocks(Arc<Device>),
    Snapshots(Arc<Device>, SnapshotClients<RestSnapshots>),
    Share(ShareClients),
    Objects(Arc<S3Clients>, Features),
}

pub(super) struct Remote {
    env: Env,
    storage: Storage,
    nemesis: Arc<Nemesis>,
    workload: WorkloadPlan,
    concurrency: u32,
    /// For the scan for misdirected writes.
    pub(super) scan_time: Duration,
    clients: OnceLock<Clients>,
    /// What the teardown could not undo or remove; `None` before it.
    left: Mutex<Option<Vec<String>>>,
}

impl Remote {
    pub(super) fn new(env: &Env, storage: Storage, nemesis: Arc<Nemesis>, plan: &TestPlan) -> Self {
        Self {
            env: env.clone(),
            storage,
            nemesis,
            workload: plan.workload.clone(),
            concurrency: plan.clients.concurrency,
            scan_time: Duration::ZERO,
            clients: OnceLock::new(),
            left: Mutex::default(),
        }
    }

    pub(super) fn is_torn_down(&self) -> bool {
        (self.left.lock().expect("no panic under this lock")).is_some()
    }

    /// What the teardown left, each after a semicolon.
    pub(super) fn left_behind(&self) -> String {
        let left = self.left.lock().expect("no panic under this lock");
        let texts = left.iter().flatten();
        texts.map(|text| format!("; {text}")).collect()
    }

    async fn prepare(&self) -> anyhow::Result<Clients> {
        Ok(match (&self.storage, &self.workload) {
            (Storage::Cluster(scratch), WorkloadPlan::Block(plan)) => {
                Clients::Blocks(Arc::new(scratch.disk(plan, self.concurrency).await?))
            }
            (Storage::Cluster(scratch), WorkloadPlan::Snapshot(plan)) => {
                let device = Arc::new(scratch.disk(plan, self.concurrency).await?);
                let clients = SnapshotClients::new(&self.env, scratch.snapshots(), plan.block_size);
                Clients::Snapshots(device, clients)
            }
            (Storage::Cluster(scratch), WorkloadPlan::Share(plan)) => {
                Clients::Share(scratch.share(self.concurrency, plan.keys).await?)
            }
            (Storage::Cluster(scratch), _) => {
                Clients::Objects(Arc::new(scratch.bucket().await?), Features::ALL)
            }
            (Storage::Device(device), WorkloadPlan::Block(plan)) => {
                let cleared = device.clear(plan).await.map_err(|why| anyhow!(why));
                cleared.context("writing zeros to the test's blocks")?;
                Clients::Blocks(Arc::clone(device))
            }
            (Storage::Export(export), WorkloadPlan::Share(plan)) => {
                let prepared = export.prepare(self.concurrency, plan.keys).await;
                Clients::Share(prepared.map_err(|why| anyhow!(why))?)
            }
            (Storage::Device(_) | Storage::Export(_), _) => {
                unreachable!("the workload was checked")
            }
            (Storage::Bucket(clients), _) => {
                Clients::Objects(Arc::clone(clients), clients.probe().await?)
            }
        })
    }

    fn share_clients(&self) -> Option<&ShareClients> {
        match self.clients.get()? {
            Clients::Share(clients) => Some(clients),
            _ => None,
        }
    }

    /// Answers that no server may give, whatever strikes.
    fn defects(&self) -> Vec<Incident> {
        (self.share_clients()).map_or_else(Vec::new, ShareClients::wrong_answers)
    }

    async fn clean_up(&self) -> Vec<String> {
        let mut left = self.nemesis.heal().await;
        left.extend(self.nemesis.logs.collect(&self.nemesis).await);
        match (&self.storage, &self.workload) {
            (Storage::Cluster(scratch), _) => left.extend(scratch.remove().await),
            (Storage::Export(export), WorkloadPlan::Share(plan)) => {
                left.extend(export.remove(self.share_clients(), plan.keys).await.err());
            }
            (Storage::Bucket(clients), WorkloadPlan::S3(plan)) => {
                let removed = clients.remove(plan.keys).await;
                left.extend(removed.err().map(|error| format!("{error:#}")));
            }
            _ => {}
        }
        for text in &left {
            event!(self.env, Error, "jepsen", "{text}");
        }
        left
    }
}

fn failed(error: anyhow::Error) -> TargetError {
    TargetError(format!("{error:#}"))
}

impl Target for Remote {
    fn node_names(&self) -> NodeNames {
        self.nemesis.file.node_names()
    }

    fn name(&self) -> &'static str {
        match self.storage {
            Storage::Cluster(_) => "cluster",
            Storage::Device(_) => "device",
            Storage::Export(_) => "export",
            Storage::Bucket(_) => "bucket",
        }
    }

    fn set_up<'a>(&'a self, _plan: &'a TestPlan) -> BoxFuture<'a, Result<(), TargetError>> {
        Box::pin(async move {
            (self.nemesis.logs.mark(&self.nemesis).await).map_err(failed)?;
            let clients = self.prepare().await.map_err(failed)?;
            assert!(self.clients.set(clients).is_ok(), "a target is set up once");
            Ok(())
        })
    }

    fn client(&self, process: u64) -> Box<dyn Client> {
        match (self.clients.get(), &self.workload) {
            (Some(Clients::Blocks(device)), WorkloadPlan::Block(plan)) => {
                Box::new(device.client(plan, process))
            }
            (Some(Clients::Snapshots(device, clients)), WorkloadPlan::Snapshot(plan)) => {
                clients.client(Box::new(device.client(plan, process)), process)
            }
            (Some(Clients::Share(clients)), _) => clients.client(process),
            (Some(Clients::Objects(clients, _)), _) => clients.client(process),
            _ => unreachable!("clients are made after the set-up"),
        }
    }

    fn scan_settings(&self) -> ScanSettings {
        let mut settings = ScanSettings::default();
        settings.time = self.scan_time;
        match &self.storage {
            Storage::Device(device) => settings.device_bytes = Some(device.size_bytes),
            _ => settings.is_blank = true,
        }
        settings
    }

    fn substitute(&self, operation: &Operation) -> Option<Operation> {
        match self.clients.get()? {
            Clients::Objects(_, features) => features.substitute(operation),
            Clients::Blocks(_) | Clients::Snapshots(..) | Clients::Share(_) => None,
        }
    }

    fn begin<'a>(&'a self, fault: &'a Fault) -> BoxFuture<'a, Result<(), TargetError>> {
        Box::pin(async move { self.nemesis.begin(fault).await.map_err(failed) })
    }

    fn end<'a>(&'a self, fault: &'a Fault) -> BoxFuture<'a, Struck> {
        Box::pin(self.nemesis.end(fault))
    }

    fn verifies_faults(&self) -> bool {
        false
    }

    fn has_defect(&self) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(!self.defects().is_empty()))
    }

    fn heal(&self) -> BoxFuture<'_, Result<(), TargetError>> {
        Box::pin(async move {
            let left = self.nemesis.heal().await;
            (left.is_empty().then_some(())).ok_or_else(|| TargetError(left.join("; ")))
        })
    }

    /// Only starts to undo the faults: the caller tears down once the verdict is written.
    fn abort(&self) -> BoxFuture<'_, Vec<Incident>> {
        self.nemesis.begin_healing();
        Box::pin(std::future::ready(Vec::new()))
    }

    fn tear_down(&self) -> BoxFuture<'_, Vec<Incident>> {
        Box::pin(async move {
            let known = self.left.lock().expect("no panic under this lock").clone();
            let left = match known {
                Some(left) => left,
                None => self.clean_up().await,
            };
            *self.left.lock().expect("no panic under this lock") = Some(left.clone());
            // Another program's log may have the same words for something that it survives.
            let is_hedgerow = matches!(self.storage, Storage::Cluster(_));
            let crashes = (self.nemesis.logs.crashes().into_iter()).filter(|_| is_hedgerow);
            let incident = |text| Incident {
                node: "teardown".to_owned(),
                text,
                defect: false,
            };
            (self.defects().into_iter())
                .chain(crashes)
                .chain(left.into_iter().chain(self.nemesis.killed()).map(incident))
                .collect()
        })
    }
}
