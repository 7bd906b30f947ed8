//! The NBD gateway: each exported disk is an export under its own name.
//!
//! NBD's only login is a certificate. A disk that demands one has a URL of the scheme `nbds`, and
//! another disk is not exported if it demands an initiator name or a login.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use hedgerow_env::Env;
use hedgerow_nbd::NbdServer;
use hedgerow_protocol::{DiskRecord, RefusedHost, TlsDemand};
use hedgerow_proxy::{VolumeCatalog, Volumes};

use super::{Gateway, catalog, reachable};
use crate::config::{NbdConfig, NodeConfig};
use crate::error::RolesError;

const SERVICE: &str = "nbd";

/// Starts the server.
pub(crate) async fn start(
    env: &Env,
    node: &NodeConfig,
    config: &NbdConfig,
    volumes: &Volumes,
) -> Result<Arc<dyn Gateway>, RolesError> {
    let catalog = catalog(volumes, &config.exports);
    let server = NbdServer::start(env, &config.listen, Arc::new(catalog.clone())).await?;
    let own = || reachable(server.address(), &node.advertise);
    let address = config.advertise.clone().unwrap_or_else(own);
    if node.iscsi.is_none() {
        // A change of reservations waits only for the holders that have a portal.
        volumes.set_portal(address.clone(), Some(Vec::new()));
    }
    Ok(Arc::new(NbdGateway {
        address,
        server,
        catalog,
        has_tls: env.host_tls().is_some(),
    }))
}

struct NbdGateway {
    server: NbdServer,
    address: String,
    catalog: VolumeCatalog,
    has_tls: bool,
}

impl Gateway for NbdGateway {
    fn service(&self) -> &'static str {
        SERVICE
    }

    fn address(&self) -> &str {
        &self.address
    }

    fn exports(&self, names: Option<&[String]>) -> Vec<(DiskRecord, String)> {
        let export = |record: DiskRecord| {
            let scheme = match self.catalog.rules(&record.name)?.nbd_demand()? {
                TlsDemand::None => SERVICE,
                _ if self.has_tls => "nbds",
                _ => return None,
            };
            let url = format!("{scheme}://{}/{}", self.address, record.name);
            Some((record, url))
        };
        let records = self.catalog.narrowed(names).records();
        records.into_iter().filter_map(export).collect()
    }

    fn refused_hosts(&self) -> Vec<RefusedHost> {
        self.catalog.refused_hosts(SERVICE)
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.server.stop())
    }
}
