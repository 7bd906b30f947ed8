//! The clients of Hedgerow's own tests, and what a test asks of a cluster before it begins.
//!
//! Invariants: everything outside enters through `Env`, so the same clients work on processes and
//! in the simulator; an answer that was not seen is of unknown outcome.
//!
//! Does not: start or hurt nodes (targets do), or judge (`hedgerow-jepsen` does).

mod clones;
mod device;
mod device_url;
mod disks;
mod formation;
mod iscsi;
mod nvme;
mod operator;
mod registers;
mod services;
mod shares;
mod snapshots;

use std::sync::Arc;

use hedgerow_env::Env;
use hedgerow_iscsi::target_name;
use hedgerow_jepsen::run::workload::{BlockPlan, WorkloadPlan};
use hedgerow_jepsen::run::{Client, Incident, TargetError};
use hedgerow_net::Rpc;

use clones::CloneClients;
pub use device::{Device, DeviceAccess, DeviceClient, INITIATOR_NAME};
pub use device_url::DeviceUrl;
use disks::{DiskClient, DiskClients};
use formation::Formation;
pub use nvme::{HOST_NQN_STEM, NvmeHosts};
pub use operator::Operator;
pub use services::Services;
pub use shares::{NfsExport, NfsUrl, ShareClients};

use iscsi::{BlockClient, BlockClients, Portals, WrongAnswers};
use registers::RegisterClient;
use snapshots::AdminSnapshots;
pub use snapshots::{SnapshotClients, SnapshotService};

/// The disk of the workloads `block`, `snapshot` and `cas-register`, and the share of `share`.
pub const DISK: &str = "jepsen";

/// Copies of each block, where there are nodes for them.
const REPLICATION_FACTOR: u16 = 3;

/// Where a node answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ends {
    /// Its RPC address.
    pub rpc: String,
    /// Its iSCSI portal.
    pub portal: String,
}

/// Waits until `nodes` nodes are one cluster with the one at `address`.
///
/// # Errors
/// The cluster did not form.
pub async fn await_cluster(
    env: &Env,
    rpc: &Rpc,
    address: &str,
    nodes: u16,
) -> Result<(), TargetError> {
    Formation { env, rpc, address }.wait(nodes).await
}

fn block_clients(env: &Env, ends: &[Ends], plan: BlockPlan, has_registers: bool) -> BlockClients {
    BlockClients {
        env: env.clone(),
        portals: Portals::new(ends.iter().map(|end| end.portal.clone()).collect()),
        target_name: Arc::from(target_name(DISK).expect("a plain name")),
        block_size: plan.block_size,
        plan: Arc::new(plan),
        wrong_answers: WrongAnswers::default(),
        has_registers,
    }
}

/// Makes the clients of a test.
pub enum Clients {
    /// Of the workloads `block` and `cas-register`.
    Block(BlockClients),
    /// Of the workload `disk-lifecycle`.
    Disks(DiskClients),
    /// Of the workload `snapshot`.
    Snapshots(BlockClients, SnapshotClients<AdminSnapshots>),
    /// Of the workload `clones`.
    Clones(CloneClients),
}

impl Clients {
    /// Waits until the nodes at `ends` are one cluster and prepares it for `workload`. The last
    /// `spares` of them are not there yet.
    ///
    /// # Errors
    /// The cluster did not form, or the workload is none of its own.
    pub async fn prepare(
        env: &Env,
        rpc: &Rpc,
        (ends, spares): (&[Ends], u16),
        workload: &WorkloadPlan,
    ) -> Result<Self, TargetError> {
        Self::prepare_with(env, rpc, (ends, spares), workload, Services::default()).await
    }

    /// As [`Clients::prepare`], for disks that have `services`.
    ///
    /// # Errors
    /// As [`Clients::prepare`].
    pub async fn prepare_with(
        env: &Env,
        rpc: &Rpc,
        (ends, spares): (&[Ends], u16),
        workload: &WorkloadPlan,
        services: Services,
    ) -> Result<Self, TargetError> {
        let all = u16::try_from(ends.len()).expect("a test has few nodes");
        let nodes = all.saturating_sub(spares);
        let replication_factor = u8::try_from(nodes.min(REPLICATION_FACTOR)).expect("few copies");
        let Some(first) = ends.first() else {
            return Err(TargetError("a cluster has a node".to_owned()));
        };
        let formation = Formation {
            env,
            rpc,
            address: &first.rpc,
        };
        formation.wait(nodes).await?;
        formation.open_new_disks().await?;
        let formation = &formation;
        let blocks = |block: BlockPlan, has_registers: bool| async move {
            formation
                .create_disk(DISK, (&block, has_registers), replication_factor, services)
                .await?;
            Ok::<_, TargetError>(block_clients(env, ends, block, has_registers))
        };
        match workload {
            WorkloadPlan::Block(block) => Ok(Self::Block(blocks(block.clone(), false).await?)),
            WorkloadPlan::CasRegister(plan) => {
                Ok(Self::Block(blocks(registers::disk_of(*plan), true).await?))
            }
            WorkloadPlan::Snapshot(block) => {
                let service = AdminSnapshots::new(env, rpc, ends);
                let snapshots = SnapshotClients::new(env, service, block.block_size);
                Ok(Self::Snapshots(
                    blocks(block.clone(), false).await?,
                    snapshots,
                ))
            }
            WorkloadPlan::Clones(block) => {
                let blocks = block_clients(env, ends, block.clone(), false);
                let copies_max = u8::try_from(nodes).unwrap_or(u8::MAX);
                let clients = CloneClients::new(blocks, rpc, ends, copies_max, services);
                Ok(Self::Clones(clients))
            }
            WorkloadPlan::DiskLifecycle(_) => Ok(Self::Disks(DiskClients {
                env: env.clone(),
                rpc: rpc.clone(),
                addresses: ends.iter().map(|end| end.rpc.clone()).collect(),
                replication_factor,
                services,
            })),
            WorkloadPlan::S3(_) | WorkloadPlan::Share(_) => Err(TargetError(format!(
                "the workload {} needs real processes",
                workload.name()
            ))),
        }
    }

    /// Answers that clients got and must not get, whatever strikes: defects.
    #[must_use]
    pub fn wrong_answers(&self) -> Vec<Incident> {
        let known = match self {
            Self::Block(shared) | Self::Snapshots(shared, _) => shared.wrong_answers.known(),
            Self::Clones(shared) => shared.blocks.wrong_answers.known(),
            Self::Disks(_) => Vec::new(),
        };
        let incident = |text| Incident {
            node: "iscsi".to_owned(),
            text,
            defect: true,
        };
        known.into_iter().map(incident).collect()
    }

    /// The number of the node whose portal most clients use, if they use one.
    #[must_use]
    pub fn used_node(&self) -> Option<u16> {
        match self {
            Self::Block(shared) if shared.has_registers => None,
            Self::Block(shared) | Self::Snapshots(shared, _) => {
                u16::try_from(shared.portals.chosen()).ok()
            }
            Self::Disks(_) | Self::Clones(_) => None,
        }
    }

    /// A new client for `process`.
    #[must_use]
    pub fn client(&self, process: u64) -> Box<dyn Client> {
        match self {
            Self::Block(shared) if shared.has_registers => {
                Box::new(RegisterClient(BlockClient::new(shared.clone(), process)))
            }
            Self::Block(shared) => Box::new(BlockClient::new(shared.clone(), process)),
            Self::Clones(shared) => Box::new(shared.clone()),
            Self::Disks(shared) => Box::new(DiskClient::new(shared.clone(), process)),
            Self::Snapshots(blocks, shared) => {
                let blocks = BlockClient::new(blocks.clone(), process);
                shared.client(Box::new(blocks), process)
            }
        }
    }
}
