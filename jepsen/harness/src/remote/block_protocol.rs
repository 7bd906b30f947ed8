//! [`BlockProtocol`]: how clients reach the scratch disk of a running cluster.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{bail, ensure};
use clap::ValueEnum;
use futures_util::future::join_all;
use hedgerow_env::{Env, StreamKind};
use hedgerow_jepsen::run::TestPlan;
use hedgerow_jepsen::run::workload::WorkloadPlan;
use hedgerow_jepsen_clients::DeviceUrl;
use serde_json::Value as Json;

/// The largest block of a disk that is served over NVMe/TCP.
const NVME_BLOCK_BYTES_MAX: u32 = 4096;
/// Each client has a host NQN of 43 bytes, and a disk's list of initiators holds 2,048 bytes.
const NVME_CLIENTS_MAX: u32 = 40;
/// A portal that takes longer to accept a connection is down, or out of reach.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(ValueEnum, Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum BlockProtocol {
    #[default]
    Iscsi,
    Nvme,
    Nbd,
}

impl BlockProtocol {
    /// The scheme of its URLs, which is also its table in a node's configuration.
    pub(super) fn scheme(self) -> &'static str {
        match self {
            Self::Iscsi => "iscsi",
            Self::Nvme => "nvme",
            Self::Nbd => "nbd",
        }
    }

    /// The block size of a plan that is drawn, if the protocol does not serve every size.
    pub(super) fn block_size(self) -> Option<u32> {
        (self == Self::Nvme).then_some(NVME_BLOCK_BYTES_MAX)
    }

    /// Refuses a plan that cannot run over this protocol.
    pub(super) fn check(self, plan: &TestPlan) -> anyhow::Result<()> {
        let (WorkloadPlan::Block(block) | WorkloadPlan::Snapshot(block)) = &plan.workload else {
            bail!("--protocol is for the workloads block and snapshot: leave it out");
        };
        if self == Self::Nvme {
            ensure!(
                block.block_size <= NVME_BLOCK_BYTES_MAX,
                "--protocol nvme needs a block size of 512 or 4096"
            );
            ensure!(
                plan.clients.concurrency <= NVME_CLIENTS_MAX,
                "--protocol nvme takes a --concurrency of at most {NVME_CLIENTS_MAX}"
            );
        }
        Ok(())
    }

    /// This protocol's URLs of `disk`, which is an answer of the API.
    pub(super) fn paths(self, disk: &Json) -> Vec<DeviceUrl> {
        let urls = disk["urls"].as_array().into_iter().flatten();
        let is_own = |url: &&str| url.split(':').next() == Some(self.scheme());
        let own = urls.filter_map(Json::as_str).filter(is_own);
        own.filter_map(|url| url.parse().ok()).collect()
    }
}

/// The addresses from which this machine reaches `paths`. There is at least one.
pub(super) async fn source_addresses(
    env: &Env,
    paths: &[DeviceUrl],
) -> anyhow::Result<BTreeSet<IpAddr>> {
    let sources = paths.iter().map(|path| async move {
        let connecting = env.network().connect(path.address(), StreamKind::Client);
        let stream = env.timeout(CONNECT_TIMEOUT, connecting).await.ok()?.ok()?;
        let source: SocketAddr = stream.local_address.parse().ok()?;
        Some(source.ip().to_canonical())
    });
    let sources = BTreeSet::from_iter(join_all(sources).await.into_iter().flatten());
    let portals = Vec::from_iter(paths.iter().map(DeviceUrl::address)).join(", ");
    ensure!(!sources.is_empty(), "no connection to any of {portals}");
    Ok(sources)
}
