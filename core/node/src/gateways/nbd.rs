//! The NBD gateway: each exported disk is an export under its own name.
//!
//! NBD has no login, so a disk that demands an initiator name or CHAP is not exported.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use hedgerow_env::{Env, event};
use hedgerow_nbd::NbdServer;
use hedgerow_protocol::DiskRecord;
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
    for warning in node.warnings() {
        event!(env, Warn, SERVICE, "{warning}");
    }
    let catalog = catalog(volumes, &config.exports);
    let server = NbdServer::start(env, &config.listen, Arc::new(catalog.clone())).await?;
    let own = || reachable(server.address(), &node.advertise);
    Ok(Arc::new(NbdGateway {
        address: config.advertise.clone().unwrap_or_else(own),
        server,
        catalog,
    }))
}

struct NbdGateway {
    server: NbdServer,
    address: String,
    catalog: VolumeCatalog,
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
            let url = format!("{SERVICE}://{}/{}", self.address, record.name);
            (record, url)
        };
        self.catalog
            .narrowed(names)
            .records_without_login()
            .into_iter()
            .map(export)
            .collect()
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.server.stop())
    }
}
