//! The gateways of a node: the servers of client protocols in front of its disks and shares.
//!
//! A gateway is one file here that implements [`Gateway`], and for block disks one line in
//! [`start_all`].

pub(crate) mod iscsi;
pub(crate) mod nbd;
pub(crate) mod nfs;
pub(crate) mod nvme;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use hedgerow_env::{Env, HostTls, VirtualDiskId};
use hedgerow_protocol::{ConfiguredExports, DiskRecord, ExportedNames, RefusedHost};
use hedgerow_proxy::{VolumeCatalog, Volumes};

use crate::config::nfs::NfsConfig;
use crate::config::nvme::NvmeConfig;
use crate::config::{Exports, NodeConfig};
use crate::error::RolesError;

/// A running server of one client protocol.
pub(crate) trait Gateway: Send + Sync {
    /// The name of the service, which is also the scheme of its URLs.
    fn service(&self) -> &'static str;

    /// Where clients reach it: `host:port`.
    fn address(&self) -> &str;

    /// The disks that it exports now, each with its URL; with `names`, only those.
    fn exports(&self, names: Option<&[String]>) -> Vec<(DiskRecord, String)>;

    /// Waits up to `timeout` until `exports` is up to date, unless [`Volumes`] sees to that.
    fn refresh(&self, _timeout: Duration) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Its clients that [`Volumes`] does not know of, by disk.
    fn clients(&self) -> Vec<(VirtualDiskId, String)> {
        Vec::new()
    }

    /// Its connected hosts that the next feature level would refuse.
    fn refused_hosts(&self) -> Vec<RefusedHost> {
        Vec::new()
    }

    /// Stops accepting clients and ends their sessions.
    fn stop(&self) -> BoxFuture<'_, ()>;
}

/// Starts the gateways of block disks. iSCSI is first: scripts take a disk's first URL for it.
pub(crate) async fn start_all(
    env: &Env,
    (config, nvme): (&NodeConfig, Option<&NvmeConfig>),
    (volumes, groups): (&Volumes, &hedgerow_net::GroupClient),
) -> Result<Vec<Arc<dyn Gateway>>, RolesError> {
    let mut all = Vec::new();
    volumes.set_exclusion_reader(hedgerow_iscsi::exclusion_of);
    if let Some(portal) = &config.iscsi {
        all.push(iscsi::start(env, config, portal, volumes).await?);
    } else if config.nbd.is_none() {
        volumes.withdraw_portal();
    }
    if let Some(server) = &config.nbd {
        all.push(nbd::start(env, config, server, volumes).await?);
    }
    if let (Some(server), Some(portal)) = (nvme, &config.iscsi) {
        all.push(nvme::start(env, (config, portal), server, (volumes, groups)).await?);
    }
    Ok(all)
}

/// What the gateways of this configuration export. NVMe/TCP serves the disks of iSCSI.
pub(crate) fn configured_exports(
    config: &NodeConfig,
    nfs: Option<&NfsConfig>,
) -> ConfiguredExports {
    let add = |names: &mut ExportedNames, exports: Option<&Exports>| match exports {
        Some(Exports::All) => names.add(None),
        Some(Exports::Names(some)) => names.add(Some(some.as_slice())),
        None => {}
    };
    let mut all = ConfiguredExports::default();
    add(&mut all.disks, config.iscsi.as_ref().map(|it| &it.exports));
    add(&mut all.disks, config.nbd.as_ref().map(|it| &it.exports));
    add(&mut all.shares, nfs.map(|it| &it.exports));
    all
}

/// The connected hosts whose certificates the next feature level would refuse. A refused handshake
/// closes every disk and share to the host.
pub(crate) fn refused_certificates(env: &Env) -> impl Iterator<Item = RefusedHost> + use<> {
    let all = env.host_tls().map(HostTls::refused_certificates);
    all.into_iter().flatten().map(|refused| {
        let address = refused.address.parse::<std::net::SocketAddr>();
        RefusedHost {
            disk: "*".into(),
            host: address.map_or(refused.address, |it| it.ip().to_canonical().to_string()),
            protocol: refused.protocol.name().into(),
            reason: refused.reason,
        }
    })
}

/// The view of `volumes` for a gateway that is configured to export `exports`.
fn catalog(volumes: &Volumes, exports: &Exports) -> VolumeCatalog {
    match exports {
        Exports::All => volumes.catalog(|_| true),
        Exports::Names(names) => {
            let names: BTreeSet<String> = names.iter().cloned().collect();
            volumes.catalog(move |name| names.contains(name))
        }
    }
}

/// Where clients reach a server that listens at `listening`. One that listens at every address is
/// at the host of the node's `advertised` address.
pub(crate) fn reachable(listening: &str, advertised: &str) -> String {
    let host = advertised.rsplit_once(':').map(|(host, _)| host);
    match (listening.parse::<std::net::SocketAddr>(), host) {
        (Ok(address), Some(host)) if address.ip().is_unspecified() => {
            format!("{host}:{}", address.port())
        }
        _ => listening.to_owned(),
    }
}
